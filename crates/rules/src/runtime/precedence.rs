//! What becomes of rules that hit and disagree: whose action counts, and who loses. A rule loses in one of
//! two ways. It is *overruled* if it wanted another outcome than the decision has, and *waived* if it is
//! against an event that an allowing rule lets past it. Decisions, what they write and their explanations all
//! ask here. Never knows: why a rule hit.

use crate::model::{Precedence, Rule, RuleLogic};
use tollgate_procedures::transaction::Outcome;

/// How a decision came out, as far as that says who has lost.
#[derive(Clone, Copy)]
pub(crate) struct Ruling<'a> {
    logic: &'a RuleLogic,
    outcome: Outcome,
    /// Among the rules that hit.
    strongest: Precedence,
}

impl Ruling<'_> {
    /// Whether a rule that hit has lost, in either way.
    pub(crate) fn has_lost(self, rule: &Rule) -> bool {
        self.is_overruled(rule) || self.outcome == Outcome::Accept && self.is_waived(rule)
    }

    /// Whether a rule may stand for the decision. One that is not against the event explains no refusal.
    pub(crate) fn speaks_for_it(self, rule: &Rule) -> bool {
        !self.has_lost(rule) && (self.outcome == Outcome::Accept || self.logic.is_against(rule))
    }

    /// Whether a rule that hit writes what it says. Who is allowed past a rule is not punished by it, and
    /// whom a final rule stops gains nothing; a plain rule that another one overrules still writes.
    pub(crate) fn lets_write(self, rule: &Rule) -> bool {
        match rule.precedence {
            Precedence::Plain => !self.is_waived(rule),
            Precedence::Allow => self.strongest != Precedence::Final || !self.is_overruled(rule),
            Precedence::Final => true,
        }
    }

    fn is_overruled(self, rule: &Rule) -> bool {
        rule.action.as_ref().is_some_and(|action| self.logic.outcome(action) != self.outcome)
    }

    fn is_waived(self, rule: &Rule) -> bool {
        self.strongest == Precedence::Allow && self.logic.is_against(rule)
    }
}

/// Of a decision with that outcome, in which those rules have hit.
pub(crate) fn ruling<'p, 'r>(
    logic: &'p RuleLogic,
    hits: impl Iterator<Item = &'r Rule>,
    outcome: Outcome,
) -> Ruling<'p> {
    Ruling { logic, outcome, strongest: hits.map(|rule| rule.precedence).max().unwrap_or_default() }
}
