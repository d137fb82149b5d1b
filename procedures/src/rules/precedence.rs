//! What becomes of rules that hit and disagree: whose action counts, and who loses. A rule loses in one of
//! two ways. It is *overruled* if it wanted another outcome than the decision has, and *waived* if it is
//! against an event that an allowing rule lets past it. Decisions, what they write and their explanations all
//! ask here. Never knows: why a rule hit.

use super::policy::{Policy, Rule};
use crate::transaction::Outcome;

/// Which action counts when several rules hit; the weakest stands first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Precedence {
    #[default]
    Plain,
    /// It beats plain rules and the score.
    Allow,
    /// Nothing beats it, and nobody can suppress it.
    Final,
}

impl Rule {
    /// Which rule's action counts, of the one that did so far and the next that hit: of the strongest, the
    /// first.
    #[inline(always)]
    pub(super) fn deciding<'r>(so_far: Option<&'r Rule>, next: &'r Rule) -> Option<&'r Rule> {
        let wins = next.action.is_some() && so_far.is_none_or(|other| other.precedence < next.precedence);
        if wins { Some(next) } else { so_far }
    }
}

/// How a decision came out, as far as that says who has lost.
#[derive(Clone, Copy)]
pub(super) struct Ruling<'a> {
    policy: &'a Policy,
    outcome: Outcome,
    /// Among the rules that hit.
    strongest: Precedence,
}

impl Ruling<'_> {
    /// Whether a rule that hit has lost, in either way.
    pub(super) fn has_lost(self, rule: &Rule) -> bool {
        self.is_overruled(rule) || self.outcome == Outcome::Accept && self.is_waived(rule)
    }

    /// Whether a rule may stand for the decision. One that is not against the event explains no refusal.
    pub(super) fn speaks_for_it(self, rule: &Rule) -> bool {
        !self.has_lost(rule) && (self.outcome == Outcome::Accept || self.policy.is_against(rule))
    }

    /// Whether a rule that hit writes what it says. Who is allowed past a rule is not punished by it, and
    /// whom a final rule stops gains nothing; a plain rule that another one overrules still writes.
    pub(super) fn lets_write(self, rule: &Rule) -> bool {
        match rule.precedence {
            Precedence::Plain => !self.is_waived(rule),
            Precedence::Allow => self.strongest != Precedence::Final || !self.is_overruled(rule),
            Precedence::Final => true,
        }
    }

    fn is_overruled(self, rule: &Rule) -> bool {
        rule.action.as_ref().is_some_and(|action| self.policy.outcome(action) != self.outcome)
    }

    fn is_waived(self, rule: &Rule) -> bool {
        self.strongest == Precedence::Allow && self.policy.is_against(rule)
    }
}

impl Policy {
    /// Of a decision with that outcome, in which those rules have hit.
    pub(super) fn ruling<'r>(&self, hits: impl Iterator<Item = &'r Rule>, outcome: Outcome) -> Ruling<'_> {
        Ruling {
            policy: self,
            outcome,
            strongest: hits.map(|rule| rule.precedence).max().unwrap_or_default(),
        }
    }

    /// To mute a rule must not make a decision stricter, nor let through what is final.
    pub(super) fn may_mute(&self, rule: &Rule) -> bool {
        let accepts = rule.action.as_ref().is_some_and(|action| self.outcome(action) == Outcome::Accept);
        let only_rewards = !self.is_against(rule)
            && !rule.consequences.is_empty()
            && rule.consequences.iter().all(|consequence| self.is_reward(consequence));
        rule.precedence == Precedence::Plain && rule.points >= 0 && !accepts && !only_rewards
    }

    /// Whether a rule speaks against the events that it hits; others only allow, or keep a ledger.
    pub(super) fn is_against(&self, rule: &Rule) -> bool {
        rule.points > 0 || rule.action.as_ref().is_some_and(|action| self.outcome(action) != Outcome::Accept)
    }
}
