//! The outputs of a decision: response fields, stream rows and reviews.

use tollgate_procedures::{system_call::message, transaction::Outcome};
use tollgate_schema::{catalog::TableId, types::Type};

/// The response, streams and review queue of a policy.
#[derive(Debug)]
pub struct Outputs {
    /// The response fields, in order.
    pub response: Vec<(String, OutputField)>,
    /// The stream that receives a row for each decision, and the sources of its columns.
    pub publish: Option<(TableId, Vec<ColumnSource>)>,
    /// The stream that receives alerts, and the sources of its columns.
    pub alerts: Option<(TableId, Vec<ColumnSource>)>,
    /// Whether to alert when a late event would have changed an earlier decision.
    pub alerts_if_late: bool,
    /// The daily review capacity, or `None` if the policy has no review queue.
    pub reviews_per_day: Option<u32>,
    /// The time from a decision until its review is due.
    pub review_within_us: i64,
}

impl Outputs {
    /// Returns the result columns of the procedure, which exclude fields that the front end computes.
    pub(crate) fn response_columns(&self) -> impl Iterator<Item = (&str, OutputField)> {
        let members = self.response.iter().map(|(name, field)| (name.as_str(), *field));
        members.filter(|(_, field)| *field != OutputField::ReplyMillis)
    }

    /// Returns whether `columns` are the result columns of this version of the policy.
    pub fn has_response_columns<'a>(&self, columns: impl Iterator<Item = &'a str>) -> bool {
        self.response_columns().map(|(name, _)| name).eq(columns)
    }

    pub(crate) fn is_reviewed(&self, outcome: Outcome) -> bool {
        self.reviews_per_day.is_some() && outcome == Outcome::Review
    }
}

/// The source of a column's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnSource {
    /// One of the event's values.
    Value(usize),
    /// A field of the decision.
    Output(OutputField),
    /// The column's DEFAULT.
    Default,
}

/// An output field of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputField {
    /// One of the event's values.
    Value(usize),
    /// The key and type of a [`ComputedOutput`](super::ComputedOutput).
    Computed(i64, Type),
    Id,
    At,
    Score,
    Level,
    Action,
    Severity,
    /// The reasons of the rules that matched.
    Reasons,
    Advice,
    /// The customer-facing message.
    Customer,
    /// The names of the rules that matched.
    Rules,
    /// The percentage of rules that could be evaluated.
    Coverage,
    Ruleset,
    /// The call's latency in milliseconds, computed by the front end.
    ReplyMillis,
}

impl OutputField {
    pub(crate) const NAMES: [(&str, OutputField); 13] = [
        ("decision.id", OutputField::Id),
        ("decision.at", OutputField::At),
        ("decision.score", OutputField::Score),
        ("decision.level", OutputField::Level),
        ("decision.action", OutputField::Action),
        ("decision.severity", OutputField::Severity),
        ("decision.reasons", OutputField::Reasons),
        ("decision.advice", OutputField::Advice),
        ("decision.customer", OutputField::Customer),
        ("decision.rules", OutputField::Rules),
        ("decision.coverage", OutputField::Coverage),
        ("decision.ruleset", OutputField::Ruleset),
        ("reply.ms", OutputField::ReplyMillis),
    ];

    /// Returns whether the field is a list of strings.
    pub fn is_list(self) -> bool {
        matches!(self, OutputField::Reasons | OutputField::Advice | OutputField::Rules)
    }
}

message! {
    /// The state of a review.
    // The discriminant is stored in rows.
    #[derive(serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
    #[serde(rename_all = "lowercase")]
    enum ReviewState {
        Open,
        Claimed,
        Closed,
    }
}
