//! Totals over the events of an entity.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::model::{Policy, iso, outcome_name};
use utoipa::ToSchema;

/// Totals over an entity's retained events. Personal amounts and labels are omitted unless you have the
/// PERSONAL permission.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct EntityTotals {
    /// False if only some of the events were read. Counts are then lower bounds.
    pub complete: bool,
    pub events: u64,
    /// The number of events with the outcome `reject` or `block`.
    pub declined: u64,
    /// The number of events with the outcome `review`.
    pub reviewed: u64,
    /// The number of events with a fraud label.
    pub fraud: u64,
    /// The time of the oldest event that was read.
    pub first_seen: Option<String>,
    /// The time of the newest event that was read.
    pub last_seen: Option<String>,
    pub actions: Vec<EntityActionTotal>,
    /// The number of events with each label.
    pub labels: BTreeMap<String, u64>,
    pub amounts: Vec<EntityAmount>,
}

/// The number of an entity's events with one action.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityActionTotal {
    pub action: String,
    /// The category of the action, if known.
    pub outcome: Option<String>,
    pub events: u64,
}

/// The sums of an entity's amounts in one policy and currency, in the units of the event column.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityAmount {
    /// The policy, as `pack.policy`.
    pub policy: String,
    pub currency: Option<String>,
    pub total: f64,
    pub declined: f64,
    pub fraud: f64,
}

/// The values of one event that count toward the totals.
pub(crate) struct EventFacts {
    pub(crate) action: String,
    pub(crate) outcome: Outcome,
    pub(crate) label: Option<String>,
    pub(crate) amount: Option<f64>,
    pub(crate) currency: Option<String>,
}

impl EntityTotals {
    /// Returns the complete totals of no events.
    pub fn empty() -> EntityTotals {
        EntityTotals { complete: true, ..EntityTotals::default() }
    }

    pub(crate) fn add(&mut self, policy: &Policy, event: EventFacts) {
        let is_declined = matches!(event.outcome, Outcome::Reject | Outcome::Block);
        let is_fraud = policy.event.is_fraud(event.label.as_deref());

        self.events += 1;
        self.declined += u64::from(is_declined);
        self.reviewed += u64::from(event.outcome == Outcome::Review);
        self.fraud += u64::from(is_fraud);

        if !event.action.is_empty() {
            let outcome = (event.outcome != Outcome::None).then(|| outcome_name(event.outcome).to_string());
            self.add_action(EntityActionTotal { action: event.action, outcome, events: 1 });
        }
        if let Some(label) = event.label {
            *self.labels.entry(label).or_default() += 1;
        }

        if let Some(total) = event.amount {
            let declined = if is_declined { total } else { 0.0 };
            let fraud = if is_fraud { total } else { 0.0 };
            let policy = policy.id.full_name.clone();
            self.add_amount(EntityAmount { policy, currency: event.currency, total, declined, fraud });
        }
    }

    pub(crate) fn set_times(&mut self, first_us: i64, last_us: i64) {
        self.first_seen = Some(iso(first_us));
        self.last_seen = Some(iso(last_us));
    }

    /// Adds the totals of other events.
    pub fn merge(&mut self, other: EntityTotals) {
        self.complete &= other.complete;
        self.events += other.events;
        self.declined += other.declined;
        self.reviewed += other.reviewed;
        self.fraud += other.fraud;
        self.first_seen = self.first_seen.take().into_iter().chain(other.first_seen).min();
        self.last_seen = self.last_seen.take().max(other.last_seen);

        for action in other.actions {
            self.add_action(action);
        }
        for amount in other.amounts {
            self.add_amount(amount);
        }
        for (label, events) in other.labels {
            *self.labels.entry(label).or_default() += events;
        }
    }

    fn add_action(&mut self, new: EntityActionTotal) {
        match self
            .actions
            .binary_search_by(|known| (&known.action, &known.outcome).cmp(&(&new.action, &new.outcome)))
        {
            Ok(index) => self.actions[index].events += new.events,
            Err(index) => self.actions.insert(index, new),
        }
    }

    fn add_amount(&mut self, new: EntityAmount) {
        match self
            .amounts
            .binary_search_by(|known| (&known.policy, &known.currency).cmp(&(&new.policy, &new.currency)))
        {
            Ok(index) => {
                let known = &mut self.amounts[index];
                known.total = sum(known.total, new.total);
                known.declined = sum(known.declined, new.declined);
                known.fraud = sum(known.fraud, new.fraud);
            }
            Err(index) => self.amounts.insert(index, new),
        }
    }
}

/// Adds two amounts. The result is finite and has eight decimal places, so that 0.1 + 0.2 is 0.3.
fn sum(left: f64, right: f64) -> f64 {
    let sum = (left + right).clamp(f64::MIN, f64::MAX);
    if sum.fract() == 0.0 { sum } else { (sum * 1e8).round() / 1e8 }
}
