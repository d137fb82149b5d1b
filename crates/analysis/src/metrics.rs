//! Metrics for reports and backtests: rule performance, and the differences between two versions.

use crate::evidence::Evidence;
use crate::ranking::{ScoredEvent, UNSCORED};
use crate::results::{
    Accuracy, ActionChange, ControlGroupTotals, DetectionMetrics, ExampleEvent, LabelTotal,
    OutcomePerformance, PolicyPerformance, RulePerformance, RulesetComparison, UnknownEvents,
};
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap, hash::BuildHasher};
use tollgate_casework::{explanation::numeric, responses::Numeric};
use tollgate_learning::estimates::{Counts, Truth};
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{
    Policy,
    model::{DecisionId, iso, outcome_name, text_of},
    runtime::stored_decision::StoredDecision,
};
use tollgate_schema::{
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::{Decimal, Value, convert},
};

const EXAMPLES_MAX: usize = 5;

/// A decided event with its label and amount.
pub(crate) struct Sample<'a> {
    pub(crate) policy: &'a Policy,
    id: &'a DecisionId,
    decision: &'a StoredDecision<'a>,
    label: Option<&'a str>,
    evidence: Evidence,
    money: Decimal,
}

impl<'a> Sample<'a> {
    /// Creates a sample. The decision's event must already have the policy's column layout.
    pub(crate) fn new(
        policy: &'a Policy,
        id: &'a DecisionId,
        decision: &'a StoredDecision<'a>,
        label: Option<&'a str>,
        evidence: Evidence,
    ) -> Sample<'a> {
        let money = match policy.event.money.map(|money| convert(&decision.event[money], Type::Decimal)) {
            Some(Ok(Value::Decimal(money))) => money,
            _ => Decimal(0),
        };
        Sample { policy, id, decision, label, evidence, money }
    }

    fn is_fraud(&self) -> bool {
        self.evidence.truth == Truth::Fraud
    }

    pub(crate) fn unscored(&self) -> ScoredEvent {
        ScoredEvent {
            score: UNSCORED,
            money: self.money.to_f64(),
            entity: FxBuildHasher.hash_one(text_of(&self.decision.event[self.policy.home()])),
            day: self.decision.at_us.div_euclid(MICROS_PER_DAY) as i32,
            evidence: self.evidence,
        }
    }

    fn entity_key(&self) -> String {
        self.decision.event[self.policy.home()].to_string()
    }
}

/// The earliest few events by decision time, regardless of insertion order.
#[derive(Default, Serialize, Deserialize)]
struct Examples(#[serde(with = "pairs")] BTreeMap<(i64, DecisionId), ExampleEvent>);

impl Examples {
    fn add(&mut self, sample: &Sample<'_>) {
        let Sample { policy, id, decision, label, .. } = *sample;
        let sort_key = (decision.decided_us, *id);
        if self.0.len() == EXAMPLES_MAX {
            let Some(last) = self.0.last_entry().filter(|last| *last.key() > sort_key) else { return };
            last.remove();
        }

        let event_id = policy.event.id.and_then(|id| text_of(&decision.event[id]));
        let id = event_id.map_or_else(|| decision.public_id(id), String::from);
        let at = iso(decision.at_us);

        self.0.insert(
            sort_key,
            ExampleEvent { id, about: sample.entity_key(), at, label: label.map(String::from) },
        );
    }

    fn merge(&mut self, other: Examples) {
        self.0.extend(other.0);
        while self.0.len() > EXAMPLES_MAX {
            self.0.pop_last();
        }
    }

    fn to_vec(&self) -> Vec<ExampleEvent> {
        self.0.values().cloned().collect()
    }
}

/// An event count and total amount.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Total {
    events: u64,
    money: i128,
}

impl Total {
    fn add(&mut self, sample: &Sample<'_>) {
        self.events += 1;
        self.money = self.money.saturating_add(sample.money.0);
    }

    fn merge(&mut self, other: Total) {
        self.events += other.events;
        self.money = self.money.saturating_add(other.money);
    }

    fn money(self) -> Option<Numeric> {
        Decimal::from_unscaled(self.money).and_then(|money| numeric(&Value::Decimal(money)))
    }
}

/// Totals for a set of events and for its fraudulent subset.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct FraudTotals {
    all: Total,
    frauds: Total,
    counts: Counts,
}

impl FraudTotals {
    fn add(&mut self, sample: &Sample<'_>) {
        self.all.add(sample);
        self.counts.add(sample.evidence.truth, sample.evidence.weight());
        if sample.is_fraud() {
            self.frauds.add(sample);
        }
    }

    fn merge(&mut self, other: FraudTotals) {
        self.all.merge(other.all);
        self.frauds.merge(other.frauds);
        self.counts.merge(other.counts);
    }

    fn metrics(self, overall: FraudTotals) -> DetectionMetrics {
        DetectionMetrics {
            hits: self.all.events,
            money: self.all.money(),
            fraud_money: self.frauds.money(),
            frauds_missed: overall.frauds.events - self.frauds.events,
            accuracy: Accuracy::new(&self.counts, &overall.counts),
        }
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct RuleMetrics {
    hits: FraudTotals,
    /// The number of matched events that were not accepted.
    pub(crate) declines: u64,
    /// The number of fraudulent events that no other rule caught.
    unique_catches: u64,
    /// The time of the last match that is not known to be genuine.
    pub(crate) last_possible_fraud_us: Option<i64>,
}

/// The performance metrics of one policy version.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Scorecard {
    all: FraudTotals,
    declined: FraudTotals,
    control_group: FraudTotals,
    unknown: UnknownEvents,
    /// The totals of each outcome by currency code, which is empty if the policy declares none.
    outcomes: BTreeMap<String, [FraudTotals; Outcome::ALL.len()]>,
    reviews: u64,
    /// The days that had events.
    days: FxHashSet<i64>,
    /// The timestamps of the first and last events.
    pub(crate) times_us: Option<(i64, i64)>,
    pub(crate) rules: FxHashMap<String, RuleMetrics>,
    /// The reason templates by rule name.
    reasons: FxHashMap<String, Option<String>>,
    minor_units: Option<bool>,
    missed: Examples,
}

impl Scorecard {
    pub(crate) fn add(&mut self, sample: &Sample<'_>, outcome: Outcome, rules: &[Cow<'_, str>]) {
        // A future-dated event must not extend the period.
        let at_us = sample.decision.at_us.min(sample.decision.decided_us);
        let day = at_us.div_euclid(MICROS_PER_DAY);
        if self.times_us.is_none_or(|(_, last_us)| last_us.div_euclid(MICROS_PER_DAY) != day) {
            self.days.insert(day);
        }

        let (first_us, last_us) = self.times_us.unwrap_or((at_us, at_us));
        self.times_us = Some((first_us.min(at_us), last_us.max(at_us)));
        self.all.add(sample);
        match sample.evidence.truth {
            Truth::Stopped => self.unknown.stopped += 1,
            Truth::InReview => self.unknown.in_review += 1,
            Truth::Recent => self.unknown.recent += 1,
            Truth::Genuine | Truth::Fraud => {}
        }
        if sample.decision.is_in_control_group() {
            self.control_group.add(sample);
        }

        self.minor_units = sample.policy.event.money.map(|_| sample.policy.event.has_minor_units);
        let currency = sample.policy.event.currency_of(&sample.decision.event).unwrap_or_default();
        match self.outcomes.get_mut(&*currency) {
            Some(totals) => totals[outcome as usize].add(sample),
            None => self.outcomes.entry(currency.into_owned()).or_default()[outcome as usize].add(sample),
        }

        self.reviews += u64::from(outcome == Outcome::Review);
        if outcome != Outcome::Accept {
            self.declined.add(sample);
        } else if sample.is_fraud() {
            self.missed.add(sample);
        }

        let is_adverse = |name: &&Cow<'_, str>| {
            let known = sample.policy.logic.rules.iter().find(|rule| rule.name == **name);
            known.is_none_or(|rule| sample.policy.logic.is_adverse(rule))
        };
        let catchers: Vec<_> = rules.iter().filter(|name| sample.is_fraud() && is_adverse(name)).collect();

        for name in rules {
            let rule = self.rules.entry(name.to_string()).or_default();
            rule.hits.add(sample);
            rule.declines += u64::from(outcome != Outcome::Accept);
            rule.unique_catches += u64::from(catchers == [name]);
            if sample.evidence.truth != Truth::Genuine {
                rule.last_possible_fraud_us = rule.last_possible_fraud_us.max(Some(at_us));
            }
        }
    }

    fn merge(&mut self, other: Scorecard) {
        let Scorecard { all, declined, control_group, unknown, outcomes, reviews, days, .. } = other;
        self.all.merge(all);
        self.declined.merge(declined);
        self.control_group.merge(control_group);
        self.unknown.stopped += unknown.stopped;
        self.unknown.in_review += unknown.in_review;
        self.unknown.recent += unknown.recent;
        self.reviews += reviews;
        self.days.extend(days);

        let times_us = self.times_us.into_iter().chain(other.times_us);
        self.times_us = times_us.reduce(|left, right| (left.0.min(right.0), left.1.max(right.1)));
        self.reasons.extend(other.reasons);
        self.minor_units = self.minor_units.or(other.minor_units);
        self.missed.merge(other.missed);

        for (currency, totals) in outcomes {
            let known = self.outcomes.entry(currency).or_default();
            known.iter_mut().zip(totals).for_each(|(known, totals)| known.merge(totals));
        }

        for (name, RuleMetrics { hits, declines, unique_catches, last_possible_fraud_us }) in other.rules {
            let rule = self.rules.entry(name).or_default();
            rule.hits.merge(hits);
            rule.declines += declines;
            rule.unique_catches += unique_catches;
            rule.last_possible_fraud_us = rule.last_possible_fraud_us.max(last_possible_fraud_us);
        }
    }

    pub(crate) fn decisions(&self) -> u64 {
        self.all.all.events
    }

    /// Returns the length of the period in days, without the days that had no events.
    pub(crate) fn period_days(&self) -> f64 {
        let span_us = self.times_us.map_or(0, |(first_us, last_us)| last_us.saturating_sub(first_us));
        // Do not extrapolate from less than one day of data.
        (span_us as f64 / MICROS_PER_DAY as f64).min(self.days.len() as f64).max(1.0)
    }

    pub(crate) fn frauds(&self) -> u64 {
        self.all.frauds.events
    }

    pub(crate) fn rule(&self, name: &str) -> RuleMetrics {
        self.rules.get(name).copied().unwrap_or_default()
    }

    /// Adds all rules of a policy, so that those that never matched are reported too.
    pub(crate) fn include(&mut self, policy: &Policy) {
        for rule in &policy.logic.rules {
            self.rules.entry(rule.name.clone()).or_default();
            self.reasons.insert(rule.name.clone(), rule.reason_template.clone());
        }
    }

    pub(crate) fn result(&self) -> PolicyPerformance {
        let rules =
            self.rules.iter().collect::<BTreeMap<_, _>>().into_iter().map(|(name, rule)| RulePerformance {
                metrics: rule.hits.metrics(self.all),
                rule: name.clone(),
                reason: self.reasons.get(name).cloned().flatten(),
                frauds_alone: rule.unique_catches,
            });

        let outcomes = self.outcomes.iter().flat_map(|(currency, totals)| {
            Outcome::ALL.into_iter().zip(totals).map(move |(outcome, totals)| OutcomePerformance {
                outcome: outcome_name(outcome).to_owned(),
                currency: (!currency.is_empty()).then(|| currency.clone()),
                decisions: totals.all.events,
                money: totals.all.money(),
                frauds: totals.frauds.events,
                fraud_money: totals.frauds.money(),
                unknown: totals.counts.unknown.count,
            })
        });

        let (first_us, last_us) = self.times_us.unzip();
        PolicyPerformance {
            from: first_us.map(iso),
            to: last_us.map(iso),
            decisions: self.decisions(),
            frauds: self.frauds(),
            fraud_money: self.all.frauds.money(),
            genuine: self.all.counts.genuine.count,
            unknown: self.unknown,
            control_group: (self.control_group.all.events > 0).then(|| ControlGroupTotals {
                decisions: self.control_group.all.events,
                money: self.control_group.all.money(),
                frauds: self.control_group.frauds.events,
                fraud_money: self.control_group.frauds.money(),
            }),
            declined: self.declined.metrics(self.all),
            outcomes: outcomes.filter(|totals| totals.decisions > 0).collect(),
            minor_units: self.minor_units,
            reviews_a_day: (self.reviews as f64 / self.period_days() * 10.0).round() / 10.0,
            rules: rules.collect(),
            missed: self.missed.to_vec(),
        }
    }
}

/// The events whose action would change from one value to another.
#[derive(Default, Serialize, Deserialize)]
struct Change {
    total: Total,
    #[serde(with = "pairs")]
    by_label: BTreeMap<Option<String>, Total>,
    entities: FxHashSet<String>,
    examples: Examples,
}

/// A comparison of the actual decisions with the results of other rules on the same events.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) before: Scorecard,
    pub(crate) after: Scorecard,
    #[serde(with = "pairs")]
    changes: BTreeMap<(String, String), Change>,
}

impl Comparison {
    pub(crate) fn add(
        &mut self,
        sample: &Sample<'_>,
        outcome: Outcome,
        action: &str,
        rules: &[Cow<'_, str>],
    ) {
        let (original_outcome, original_action) = sample.decision.ruling();
        self.before.add(sample, original_outcome, &sample.decision.evaluation.rules);
        self.after.add(sample, outcome, rules);

        if original_action != action {
            let change = self.changes.entry((original_action.to_string(), action.to_string())).or_default();
            change.total.add(sample);
            change.by_label.entry(sample.label.map(str::to_string)).or_default().add(sample);
            change.entities.insert(sample.entity_key());
            change.examples.add(sample);
        }
    }

    /// Adds the comparison of other events.
    pub(crate) fn merge(&mut self, other: Comparison) {
        self.before.merge(other.before);
        self.after.merge(other.after);

        for (actions, Change { total, by_label, entities, examples }) in other.changes {
            let change = self.changes.entry(actions).or_default();
            change.total.merge(total);
            change.entities.extend(entities);
            change.examples.merge(examples);
            for (label, total) in by_label {
                change.by_label.entry(label).or_default().merge(total);
            }
        }
    }

    pub(crate) fn result(&self) -> RulesetComparison {
        let changes = self.changes.iter().map(|((from, to), change)| {
            let labels = change.by_label.iter().map(|(label, total)| LabelTotal {
                label: label.clone(),
                decisions: total.events,
                money: total.money(),
            });

            ActionChange {
                from: from.clone(),
                to: to.clone(),
                decisions: change.total.events,
                money: change.total.money(),
                entities: change.entities.len(),
                labels: labels.collect(),
                examples: change.examples.to_vec(),
            }
        });

        RulesetComparison {
            before: self.before.result(),
            after: self.after.result(),
            changes: changes.collect(),
        }
    }
}

/// Serializes a map as a list, because the keys of a JSON object must be strings.
mod pairs {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::collections::BTreeMap;

    pub(super) fn serialize<S: Serializer>(
        map: &BTreeMap<impl Serialize, impl Serialize>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(super) fn deserialize<'d, K: Deserialize<'d> + Ord, V: Deserialize<'d>, D: Deserializer<'d>>(
        deserializer: D,
    ) -> Result<BTreeMap<K, V>, D::Error> {
        Vec::<(K, V)>::deserialize(deserializer).map(BTreeMap::from_iter)
    }
}
