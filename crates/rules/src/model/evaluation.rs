//! The result of evaluating an event.

use super::texts::Texts;
use std::borrow::Cow;
use tollgate_cel::Observations;
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::value::Value;

/// The score when too few rules could be evaluated.
pub const NO_SCORE: i16 = -1;

/// The level that corresponds to [`NO_SCORE`].
pub(crate) const NO_LEVEL: &str = "UNKNOWN";

/// The result of evaluating an event. Strings borrow from the policy where possible.
#[derive(Clone, Debug, PartialEq)]
pub struct Evaluation<'a> {
    pub outcome: Outcome,
    pub action: Cow<'a, str>,
    /// A value from 0 to 100 or [`NO_SCORE`], or `None` if the policy does not compute a score.
    pub score: Option<i16>,
    pub level: Option<Cow<'a, str>>,
    pub severity: Option<Cow<'a, str>>,
    /// The percentage of rules that could be evaluated.
    pub coverage: i8,
    /// The names of the rules that matched.
    pub rules: Vec<Cow<'a, str>>,
    pub reasons: Texts,
    pub advice: Texts,
    /// The customer-facing message.
    pub customer: Option<Cow<'a, str>>,
}

/// An event and the stored values that the rules read for it.
pub struct ObservedEvent<'a> {
    pub event: &'a [Value],
    pub at_us: i64,
    pub observations: &'a Observations,
}

/// Returns the display name of an outcome.
pub fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::None => "none",
        Outcome::Accept => "accept",
        Outcome::Review => "review",
        Outcome::Reject => "reject",
        Outcome::Block => "block",
    }
}
