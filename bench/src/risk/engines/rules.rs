//! Generates random rules in an engine-independent form.

use super::payments::{COLUMNS, FIELDS, Payment, WINDOWS, field_name};
use crate::transit::random::Random;

/// A rule that matches when all of its conditions hold.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) conditions: [Condition; 3],
}

/// The condition `field >= limit`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Condition {
    pub(crate) field: usize,
    pub(crate) limit: i64,
}

impl Rule {
    pub(crate) fn matches(&self, payment: &Payment) -> bool {
        self.conditions.iter().all(|condition| payment.fields[condition.field] >= condition.limit)
    }

    /// Formats the conditions as pattern constraints, which have the same syntax in DRL and EPL.
    pub(crate) fn constraints(&self) -> String {
        let format_condition =
            |condition: &Condition| format!("{} >= {}", field_name(condition.field), condition.limit);
        self.conditions.iter().map(format_condition).collect::<Vec<_>>().join(", ")
    }
}

/// Generates `count` rules. Each tests one column, one window count and one window sum.
pub(crate) fn rules(seed: u64, count: usize, payments: &[Payment]) -> Vec<Rule> {
    let mut random = Random::new(seed);
    let sorted: Vec<Vec<i64>> = (0..FIELDS)
        .map(|field| {
            let mut values: Vec<i64> = payments.iter().map(|payment| payment.fields[field]).collect();
            values.sort_unstable();
            values
        })
        .collect();

    let mut rule = |number: usize| {
        let mut window = || COLUMNS.len() + 2 * random.below(WINDOWS.len() as u32) as usize;
        let fields = [number % COLUMNS.len(), window(), window() + 1];
        Rule { conditions: fields.map(|field| condition(field, &sorted[field], &mut random)) }
    };
    (0..count).map(&mut rule).collect()
}

/// Picks a limit that 2% to 30% of the payments reach, so that about 1% of the rules match a payment.
fn condition(field: usize, sorted: &[i64], random: &mut Random) -> Condition {
    let quantile = 0.7 + 0.28 * f64::from(random.below(1_000)) / 1_000.0;
    let limit = sorted[(quantile * (sorted.len() - 1) as f64) as usize];
    Condition { field, limit: limit.max(1) }
}
