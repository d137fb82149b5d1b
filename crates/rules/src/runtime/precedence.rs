//! Resolves conflicts between matched rules, for decisions, side effects and explanations.
//!
//! A matched rule can be overridden in two ways. It is *overruled* if its action has a different outcome than
//! the decision. It is *waived* if it is adverse and an `allow` rule matched.

use crate::model::{Precedence, Rule, RuleLogic};
use tollgate_procedures::transaction::Outcome;

/// The properties of a decision that determine which rules were overridden.
#[derive(Clone, Copy)]
pub struct Resolution<'a> {
    logic: &'a RuleLogic,
    outcome: Outcome,
    /// The highest precedence among the matched rules.
    strongest: Precedence,
}

impl Resolution<'_> {
    /// Returns whether a matched rule was overruled or waived.
    pub fn is_overridden(self, rule: &Rule) -> bool {
        self.is_overruled(rule) || self.outcome == Outcome::Accept && self.is_waived(rule)
    }

    /// Returns whether a rule can be cited as a reason for the outcome. Only adverse rules can explain a
    /// decline.
    pub fn explains_outcome(self, rule: &Rule) -> bool {
        !self.is_overridden(rule) && (self.outcome == Outcome::Accept || self.logic.is_adverse(rule))
    }

    /// Returns whether a matched rule's side effects apply. They are skipped for waived rules, and for
    /// `allow` rules that a final rule overrules. They still apply for a plain rule that is overruled but not
    /// waived.
    pub(crate) fn allows_side_effects(self, rule: &Rule) -> bool {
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
        self.strongest == Precedence::Allow && self.logic.is_adverse(rule)
    }
}

/// Returns the resolution for a decision with the given matched rules and outcome.
pub fn resolve<'p, 'r>(
    logic: &'p RuleLogic,
    hits: impl Iterator<Item = &'r Rule>,
    outcome: Outcome,
) -> Resolution<'p> {
    Resolution { logic, outcome, strongest: hits.map(|rule| rule.precedence).max().unwrap_or_default() }
}
