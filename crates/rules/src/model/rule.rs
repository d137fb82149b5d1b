//! A single rule, with its precedence, side effects and guard.

use super::sources::{EntityPath, LedgerKind};
use serde::{Deserialize, Serialize};
use tollgate_cel::ExpressionId;
use tollgate_schema::value::Value;

/// A compiled rule.
#[derive(Debug)]
pub struct Rule {
    pub name: String,
    /// The source text of the condition.
    pub when: String,
    pub points: i64,
    pub action: Option<String>,
    pub advice: Option<String>,
    pub condition: ExpressionId,
    pub reason: Option<ExpressionId>,
    /// The source text of the reason, with its placeholders.
    pub reason_template: Option<String>,
    pub customer: Option<ExpressionId>,
    pub severity: Option<ExpressionId>,
    /// The index of its scoring group.
    pub group: Option<usize>,
    /// The index of the first-hit decision table that contains this rule, if any.
    pub first_hit_table: Option<usize>,
    pub precedence: Precedence,
    pub(crate) side_effects: Vec<SideEffect>,
    pub guard: Option<Guard>,
}

impl Rule {
    /// Returns whichever of `current` and `next` determines the action. Folding this over the matched rules
    /// yields the first rule with the highest precedence among those that have an action.
    #[inline(always)]
    pub fn deciding<'r>(current: Option<&'r Rule>, next: &'r Rule) -> Option<&'r Rule> {
        let wins = next.action.is_some() && current.is_none_or(|other| other.precedence < next.precedence);
        if wins { Some(next) } else { current }
    }

    /// Returns the guard, unless it has expired or demoted the rule.
    pub(crate) fn active_guard(&self, now_us: i64) -> Option<Guard> {
        self.guard.filter(|guard| !guard.is_demoted && now_us < guard.until_us)
    }

    pub fn is_demoted(&self) -> bool {
        self.guard.is_some_and(|guard| guard.is_demoted)
    }

    /// Returns whether this rule has a higher precedence than `other`, or the same one and comes first.
    pub(crate) fn outranks(&self, other: &Rule) -> bool {
        self.precedence > other.precedence || self.precedence == other.precedence && is_before(self, other)
    }

    /// Returns whether this rule follows `other` in the same first-hit decision table.
    pub(crate) fn is_later_row_than(&self, other: &Rule) -> bool {
        in_same_table(other, self) && is_before(other, self)
    }
}

/// The precedence of a rule's action, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Precedence {
    #[default]
    Plain,
    /// Overrides plain rules and the score.
    Allow,
    /// Cannot be overridden or suppressed.
    Final,
}

/// A temporary limit on how many events a new or changed rule may decline before it is demoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The expected number of declines by this rule per million decisions.
    pub per_million: u32,
    pub until_us: i64,
    pub is_demoted: bool,
}

/// Returns whether both rules are rows of the same first-hit decision table.
pub(crate) fn in_same_table(rule: &Rule, other: &Rule) -> bool {
    rule.first_hit_table.is_some() && rule.first_hit_table == other.first_hit_table
}

pub(crate) fn is_before(rule: &Rule, other: &Rule) -> bool {
    rule.condition.position() < other.condition.position()
}

/// A side effect of a rule. Indexes refer to the policy's entities and lists, the entity's ledgers, and the
/// event's values.
#[derive(Debug)]
pub(crate) enum SideEffect {
    AddPoints { entity: usize, ledger: usize, points: i64, counterpart: Option<usize>, kind: LedgerKind },
    List { list: usize, value: usize, duration_us: i64 },
    Set { entity: usize, column: usize, name: String, value: Value },
}

impl SideEffect {
    pub(crate) fn is_reward(&self) -> bool {
        matches!(self, SideEffect::AddPoints { kind: LedgerKind::Reward, .. })
    }

    /// Returns whether it writes only to the event's partition.
    pub(crate) fn is_local(&self, entities: &[EntityPath]) -> bool {
        match self {
            SideEffect::AddPoints { entity, .. } | SideEffect::Set { entity, .. } => {
                entities[*entity].is_home
            }
            SideEffect::List { .. } => false,
        }
    }

    /// Returns the index of the event value that identifies its target.
    pub(crate) fn key(&self, entities: &[EntityPath]) -> usize {
        match self {
            SideEffect::AddPoints { entity, .. } | SideEffect::Set { entity, .. } => entities[*entity].value,
            SideEffect::List { value, .. } => *value,
        }
    }
}
