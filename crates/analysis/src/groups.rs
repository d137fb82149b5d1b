//! Sums the matches of a decision search by the value of a field.

use crate::{
    evidence::{Evidence, LabelClock},
    results::Accuracy,
};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use tollgate_casework::{explanation::numeric, responses::Numeric, search::merge::Hit};
use tollgate_learning::estimates::Counts;
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::{Policies, model::scaled_amount, runtime::stored_decision::StoredDecision};
use tollgate_schema::value::{Decimal, Value};
use utoipa::ToSchema;

/// The approximate memory of a group without its value and amounts, including spare capacity.
const GROUP_BYTES: usize = 400;

/// The count by which groups are ranked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupOrder {
    #[default]
    Decisions,
    Declined,
    Reviewed,
    Frauds,
}

/// The totals of a set of decisions.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupTotals {
    pub decisions: u64,
    /// The number with the outcome `reject` or `block`.
    pub declined: u64,
    /// The number with the outcome `review`.
    pub reviewed: u64,
    /// The number of imported events without an action.
    pub undecided: u64,
    /// The sums by policy and currency. The list is empty if amounts are masked.
    pub amounts: Vec<GroupAmount>,
    /// The eventual outcomes, or null if labels are masked. The precision is the group's fraud rate, and the
    /// recall is its share of the fraud in all groups.
    pub accuracy: Option<Accuracy>,
}

/// The sum of one policy's amounts in one currency, in the units of its money column.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupAmount {
    /// The policy, as `pack.name`.
    pub policy: String,
    pub currency: Option<String>,
    /// The sum, or null on overflow.
    pub amount: Option<Numeric>,
}

/// The decisions in which a field has one value.
#[derive(Debug, Serialize, ToSchema)]
pub struct FieldGroup {
    /// The value as text, or null if it is missing.
    pub value: Option<String>,
    #[serde(flatten)]
    pub totals: GroupTotals,
}

#[derive(Default)]
struct Sums {
    counts: Counts,
    outcomes: [u64; Outcome::ALL.len()],
    /// The scaled amounts, each with an index into [`Groups::units`].
    amounts: Vec<(usize, i128)>,
}

impl Sums {
    fn add(&mut self, evidence: Evidence, outcome: Outcome, amount: Option<(usize, i128)>) {
        self.counts.add(evidence.truth, evidence.weight());
        self.outcomes[outcome as usize] += 1;

        let Some((unit, amount)) = amount else { return };
        match self.amounts.iter_mut().find(|(known, _)| *known == unit) {
            Some((_, sum)) => *sum = sum.saturating_add(amount),
            None => self.amounts.push((unit, amount)),
        }
    }

    fn count(&self, order: GroupOrder) -> u64 {
        let of = |outcome: Outcome| self.outcomes[outcome as usize];
        match order {
            GroupOrder::Decisions => self.counts.events(),
            GroupOrder::Declined => of(Outcome::Reject) + of(Outcome::Block),
            GroupOrder::Reviewed => of(Outcome::Review),
            GroupOrder::Frauds => self.counts.frauds.count,
        }
    }
}

/// An accumulator of exact totals for every value. The caller limits its [size](Groups::bytes).
pub struct Groups {
    clock: LabelClock,
    /// The policy and currency of each kind of amount.
    units: Vec<(String, Option<String>)>,
    all: Sums,
    by_value: FxHashMap<Option<String>, Sums>,
    bytes: usize,
}

impl Groups {
    /// Creates an accumulator for labels that are read at `now_us`.
    pub fn new(now_us: i64) -> Groups {
        Groups {
            clock: LabelClock { now_us, delay_us: None },
            units: Vec::new(),
            all: Sums::default(),
            by_value: FxHashMap::default(),
            bytes: 0,
        }
    }

    /// Adds a match of a search that groups by a field.
    ///
    /// # Errors
    ///
    /// Fails if the decision is corrupt, or if its policy is not among `policies`.
    pub fn add(&mut self, policies: &Policies, hit: Hit) -> Result<(), Abort> {
        let mut decision = StoredDecision::read(&hit.decision)?;
        let policy = policies.get(&decision.pack, &decision.policy);
        let policy =
            policy.ok_or_else(|| Abort::user("a policy was removed during the search; try again"))?;
        decision.adapt_to(&policy.event);

        let evidence = Evidence::new(policy, &decision, hit.label.as_deref(), self.clock);
        let outcome = decision.evaluation.outcome;
        let amount = policy.event.money.map(|money| {
            let currency = policy.event.currency_of(&decision.event);
            (self.unit(&policy.id.full_name, currency.as_deref()), scaled_amount(&decision.event[money]))
        });
        self.all.add(evidence, outcome, amount);

        let sums = self.by_value.entry(hit.group).or_insert_with_key(|value| {
            self.bytes += GROUP_BYTES + value.as_ref().map_or(0, String::len);
            Sums::default()
        });
        let capacity = sums.amounts.capacity();
        sums.add(evidence, outcome, amount);
        self.bytes += (sums.amounts.capacity() - capacity) * size_of::<(usize, i128)>();

        Ok(())
    }

    fn unit(&mut self, policy: &str, currency: Option<&str>) -> usize {
        let known = self.units.iter().position(|unit| unit.0 == policy && unit.1.as_deref() == currency);
        known.unwrap_or_else(|| {
            self.units.push((policy.to_string(), currency.map(String::from)));
            self.units.len() - 1
        })
    }

    /// Returns the approximate memory of the groups.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of decisions in all groups.
    pub fn decisions(&self) -> u64 {
        self.all.counts.events()
    }

    /// Returns the number of groups.
    pub fn count(&self) -> usize {
        self.by_value.len()
    }

    /// Returns the totals of all groups together.
    pub fn total(&self) -> GroupTotals {
        self.totals(&self.all)
    }

    /// Returns the `limit` largest groups. Ties are ordered by the number of decisions, and then by value.
    pub fn top(&self, order: GroupOrder, limit: usize) -> Vec<FieldGroup> {
        let ranks = self
            .by_value
            .iter()
            .map(|(value, sums)| (Reverse((sums.count(order), sums.count(GroupOrder::Decisions))), value));

        let mut ranks = Vec::from_iter(ranks);
        if limit < ranks.len() {
            ranks.select_nth_unstable(limit);
            ranks.truncate(limit);
        }
        ranks.sort_unstable();

        let group = |value: &Option<String>| FieldGroup {
            value: value.clone(),
            totals: self.totals(&self.by_value[value]),
        };
        ranks.into_iter().map(|(_, value)| group(value)).collect()
    }

    fn totals(&self, sums: &Sums) -> GroupTotals {
        let mut amounts = sums.amounts.clone();
        amounts.sort_unstable_by_key(|(unit, _)| &self.units[*unit]);

        let amounts = amounts.into_iter().map(|(unit, sum)| {
            let (policy, currency) = self.units[unit].clone();
            let amount = Decimal::from_unscaled(sum).and_then(|sum| numeric(&Value::Decimal(sum)));
            GroupAmount { policy, currency, amount }
        });

        GroupTotals {
            decisions: sums.count(GroupOrder::Decisions),
            declined: sums.count(GroupOrder::Declined),
            reviewed: sums.count(GroupOrder::Reviewed),
            undecided: sums.outcomes[Outcome::None as usize],
            amounts: amounts.collect(),
            accuracy: Some(Accuracy::new(&sums.counts, &self.all.counts)),
        }
    }
}
