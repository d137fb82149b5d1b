//! Samples the events that a policy accepts, with the values of its features, for learning rules.

use crate::{HistorySnapshot, Period, Progress, backtest::Backtest, replay::Replayed};
use rustc_hash::{FxHashMap, FxHashSet};
use tollgate_cel::budget;
use tollgate_learning::{
    estimates::Truth,
    sample::{Example, Sampler, Scale},
};
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::{
    CompiledCatalog, Policies, Policy,
    model::{ObservedEvent, Precedence, Rule},
};
use tollgate_schema::{timestamp::MICROS_PER_DAY, value::Value};

/// The number of values of a column that rules can name. The first ones to occur tend to be the most common.
const CATEGORIES_MAX: usize = 2000;

/// The longest value that a rule can name.
const CATEGORY_BYTES_MAX: usize = 64;

/// The values of a categorical column, numbered in order of appearance.
#[derive(Default)]
struct Categories {
    numbers: FxHashMap<String, usize>,
    values: Vec<Value>,
}

impl Categories {
    fn number(&mut self, value: Value) -> f32 {
        let text = value.to_string();
        if let Some(number) = self.numbers.get(&text) {
            return *number as f32;
        }
        if self.values.len() == CATEGORIES_MAX || text.len() > CATEGORY_BYTES_MAX {
            return -1.0;
        }

        self.numbers.insert(text, self.values.len());
        self.values.push(value);
        (self.values.len() - 1) as f32
    }
}

/// A sample in progress.
pub struct Examples<'p> {
    pub(crate) policy: &'p Policy,
    /// The index of each column among the policy's features.
    columns: Vec<(usize, Scale)>,
    categories: Vec<Categories>,
    has_faults: Vec<bool>,
    pub(crate) sampler: Sampler,
    /// The estimated number of events that the policy already sends to review.
    reviews: f64,
    exempt_frauds: f64,
    days: FxHashSet<i64>,
    times_us: Option<(i64, i64)>,
}

/// A finished sample of the accepted events.
pub struct Dataset {
    /// The examples in time order.
    pub examples: Vec<Example>,
    /// For each categorical column, the value of each category.
    pub categories: Vec<Vec<Value>>,
    /// Whether each column was ever missing through a fault of the event, which would make a rule on it
    /// match.
    pub has_faults: Vec<bool>,
    /// The estimated number of events that the policy already sends to review.
    pub reviews: f64,
    /// The estimated number of frauds that are left out because a rule vouches for them.
    pub exempt_frauds: f64,
    /// The length of the period, without the days that had no events. It is at least 1.
    pub days: f64,
}

impl<'p> Examples<'p> {
    /// Starts a sample with the given features of `policy` as its columns.
    pub fn new(policy: &'p Policy, columns: Vec<(usize, Scale)>) -> Examples<'p> {
        Examples {
            policy,
            categories: columns.iter().map(|_| Categories::default()).collect(),
            has_faults: vec![false; columns.len()],
            sampler: Sampler::new(columns.len()),
            columns,
            reviews: 0.0,
            exempt_frauds: 0.0,
            days: FxHashSet::default(),
            times_us: None,
        }
    }

    /// Adds an event if it is sampled. `key` must differ between events.
    pub(crate) fn add(&mut self, key: u64, event: &Replayed<'_>) -> Result<(), Abort> {
        let Replayed { policy, decision, evidence, evaluation, observations, .. } = *event;
        let Some(rate) = self.sampler.admits(key, evidence.truth == Truth::Fraud) else { return Ok(()) };
        if policy.id.name != self.policy.id.name {
            return Ok(());
        }

        // A future-dated event must not extend the period.
        let at_us = decision.at_us.min(decision.decided_us);
        let (first_us, last_us) = self.times_us.unwrap_or((at_us, at_us));
        self.times_us = Some((first_us.min(at_us), last_us.max(at_us)));
        self.days.insert(at_us.div_euclid(MICROS_PER_DAY));

        if evaluation.outcome == Outcome::Review {
            self.reviews += rate;
        }
        if evaluation.outcome != Outcome::Accept || evidence.weight() == 0.0 {
            return Ok(());
        }

        // A new rule would not stop an event that a rule accepts or subtracts points from.
        let logic = &policy.logic;
        let vouches = |rule: &&Rule| {
            let is_effective = logic.scoring.is_none() || rule.precedence != Precedence::Plain;
            rule.points < 0 || rule.action.is_some() && is_effective
        };
        if logic.rules.iter().filter(vouches).any(|rule| evaluation.rules.iter().any(|hit| *hit == rule.name))
        {
            self.exempt_frauds += if evidence.truth == Truth::Fraud { rate } else { 0.0 };
            return Ok(());
        }

        let observed = &ObservedEvent { event: &decision.event, at_us: decision.at_us, observations };
        let features = || {
            let values = Vec::from_iter(logic.feature_values(&decision.event, decision.at_us, observations));
            for (&(feature, _), has_faults) in self.columns.iter().zip(&mut self.has_faults) {
                *has_faults = *has_faults
                    || values[feature].is_null()
                        && logic.fault(logic.features[feature].expression, observed).is_some();
            }
            values
        };
        let features =
            budget::limit(budget::EVENT_STEPS, features).map_err(|error| Abort::user(error.to_string()))?;

        let columns = self.columns.iter().zip(&mut self.categories);
        let values = columns.map(|(&(feature, scale), categories)| match (&features[feature], scale) {
            (Value::Null, _) => f32::NAN,
            // Rules cannot tell an empty string from a missing one with `given`.
            (Value::Varchar(text), _) if text.is_empty() => f32::NAN,
            (value, Scale::Category) => categories.number(value.clone()),
            (Value::Float(number), _) => *number as f32,
            (Value::Decimal(number), _) => number.to_f64() as f32,
            (value, _) => value.as_integer().map_or(f32::NAN, |number| number as f32),
        });

        let values = values.collect();
        self.sampler.add(key, Example { at_us, truth: evidence.truth, weight: evidence.weight(), values });
        Ok(())
    }

    /// Samples a server's history. `catalog` must contain the policy. Returns the warnings of the replay.
    ///
    /// # Errors
    ///
    /// Fails like [`Backtest::run`].
    pub fn read_history(
        &mut self,
        snapshot: &HistorySnapshot<'_>,
        active: &Policies,
        catalog: &CompiledCatalog,
        period: Period,
        progress: &mut dyn Progress,
    ) -> Result<Vec<String>, Abort> {
        let pack = &self.policy.id.pack;
        let ranking = Default::default();
        let backtest =
            Backtest { pack, active, candidate: Some(catalog), reinstates: false, ranking, period };

        let mut keys = 0..;
        let mut add = |event: &Replayed<'_>| self.add(keys.next().unwrap_or_default(), event);
        Ok(backtest.replay(snapshot, progress, false, &mut |event, _| add(event))?.warnings)
    }

    pub fn finish(self) -> Dataset {
        let span_us = self.times_us.map_or(0, |(first_us, last_us)| last_us.saturating_sub(first_us));
        Dataset {
            examples: self.sampler.finish(),
            categories: self.categories.into_iter().map(|categories| categories.values).collect(),
            has_faults: self.has_faults,
            reviews: self.reviews,
            exempt_frauds: self.exempt_frauds,
            days: (span_us as f64 / MICROS_PER_DAY as f64).min(self.days.len() as f64).max(1.0),
        }
    }
}
