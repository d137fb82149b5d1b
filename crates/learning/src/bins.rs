//! Discretizes columns, so that a single scan of the examples evaluates every condition on a column.

use crate::{
    estimates::Truth,
    sample::{Example, Scale},
};
use std::collections::BTreeMap;

/// The bin of missing values.
pub(crate) const MISSING: u8 = 0;

/// The first bin of other values: the numbers below all thresholds, or the categories without a bin.
const REST: u8 = 1;

/// The number of thresholds that are taken from the distribution of fraud.
const FRAUD_QUANTILES: usize = 32;

/// The quantiles of all events that are also thresholds, because fraud tends to be extreme.
const QUANTILES: [f64; 12] = [0.0001, 0.001, 0.01, 0.1, 0.25, 0.5, 0.75, 0.9, 0.99, 0.999, 0.9999, 1.0];

const CATEGORIES_MAX: usize = 100;

/// A comparison of a column. Only [`Test::Missing`] matches a missing value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Test {
    AtLeast(f32),
    Below(f32),
    Is(f32),
    IsNot(f32),
    Missing,
}

/// A test of the column at an index.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Condition {
    pub column: usize,
    pub test: Test,
}

impl Condition {
    pub fn matches(&self, example: &Example) -> bool {
        let value = example.values[self.column];
        match self.test {
            Test::AtLeast(threshold) => value >= threshold,
            Test::Below(threshold) => value < threshold,
            Test::Is(category) => value == category,
            Test::IsNot(category) => value != category && !value.is_nan(),
            Test::Missing => value.is_nan(),
        }
    }
}

/// Rounds to two significant digits, which keeps rules readable and avoids fitting noise.
pub(crate) fn round(value: f32) -> f32 {
    format!("{value:.1e}").parse().unwrap_or(value)
}

/// The totals of some examples.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The weight of the fraud.
    pub(crate) fraud: f64,
    /// The weight of the fraud and the genuine events.
    pub(crate) known: f64,
    /// The weight of all events.
    pub(crate) all: f64,
    /// The number of fraudulent examples.
    pub(crate) support: f64,
}

impl Totals {
    pub(crate) fn of(example: &Example) -> Totals {
        let support = f64::from(example.truth == Truth::Fraud);
        let known = if example.truth.is_fraud().is_some() { example.weight } else { 0.0 };
        Totals { fraud: support * known, known, all: example.weight, support }
    }

    /// Adds `other` `factor` times.
    #[inline]
    pub(crate) fn plus(self, other: &Totals, factor: f64) -> Totals {
        Totals {
            fraud: self.fraud + other.fraud * factor,
            known: self.known + other.known * factor,
            all: self.all + other.all * factor,
            support: self.support + other.support * factor,
        }
    }
}

/// A discretized column.
pub(crate) struct BinnedColumn {
    pub(crate) scale: Scale,
    /// The lower bound or the category of each bin after [`REST`], in ascending order.
    edges: Vec<f32>,
    /// The bin of each example.
    bins: Vec<u8>,
}

impl BinnedColumn {
    /// Discretizes a column of `examples`, with bins that suit the examples at `rows`.
    pub(crate) fn new(examples: &[Example], rows: &[u32], column: usize, scale: Scale) -> BinnedColumn {
        let values = Vec::from_iter(examples.iter().map(|example| example.values[column]));
        let selected = rows.iter().map(|row| (values[*row as usize], &examples[*row as usize]));
        let present = || selected.clone().filter(|(value, _)| !value.is_nan());
        let frauds = present().filter(|(_, example)| example.truth == Truth::Fraud).map(|(value, _)| value);

        let mut edges = match scale {
            Scale::Number => thresholds(frauds.collect(), present().map(|(value, _)| value).collect()),
            Scale::Category => categories(frauds),
        };
        edges.sort_by(f32::total_cmp);
        edges.dedup();

        let bin = |value: &f32| {
            let reached = edges.partition_point(|edge| edge <= value);
            match scale {
                _ if value.is_nan() => MISSING,
                Scale::Category if edges[..reached].last() != Some(value) => REST,
                _ => REST + reached as u8,
            }
        };
        BinnedColumn { scale, bins: values.iter().map(bin).collect(), edges }
    }

    /// Returns the totals of each bin for the examples at `rows`.
    pub(crate) fn histogram(&self, rows: &[u32], totals: &[Totals]) -> Vec<Totals> {
        let mut histogram = vec![Totals::default(); self.edges.len() + 2];
        for &row in rows {
            let bin = &mut histogram[usize::from(self.bins[row as usize])];
            *bin = bin.plus(&totals[row as usize], 1.0);
        }
        histogram
    }

    /// Visits each test with the totals of the examples that match it.
    pub(crate) fn visit_tests(&self, histogram: &[Totals], mut visit: impl FnMut(Test, Totals)) {
        let present = &histogram[usize::from(REST)..];
        let all = present.iter().fold(Totals::default(), |sum, bin| sum.plus(bin, 1.0));
        let mut below = present[0];

        for (edge, bin) in self.edges.iter().zip(&present[1..]) {
            match self.scale {
                Scale::Number => {
                    visit(Test::AtLeast(*edge), all.plus(&below, -1.0));
                    visit(Test::Below(*edge), below);
                    below = below.plus(bin, 1.0);
                }
                Scale::Category => visit(Test::Is(*edge), *bin),
            }
        }

        // These come last, so that `Is` wins a tie in a column with two values.
        for (edge, bin) in self.edges.iter().zip(&present[1..]).filter(|_| self.scale == Scale::Category) {
            visit(Test::IsNot(*edge), all.plus(bin, -1.0));
        }
        visit(Test::Missing, histogram[usize::from(MISSING)]);
    }
}

fn thresholds(mut frauds: Vec<f32>, mut all: Vec<f32>) -> Vec<f32> {
    let quantile = |values: &mut [f32], fraction: f64| {
        let index = (values.len().checked_sub(1)? as f64 * fraction) as usize;
        Some(round(*values.select_nth_unstable_by(index, f32::total_cmp).1))
    };

    let fractions = (0..=FRAUD_QUANTILES).map(|step| step as f64 / FRAUD_QUANTILES as f64);
    let mut found = Vec::from_iter(fractions.filter_map(|fraction| quantile(&mut frauds, fraction)));
    found.extend(QUANTILES.iter().filter_map(|fraction| quantile(&mut all, *fraction)));
    found
}

/// Returns the categories with the most fraud.
fn categories(frauds: impl Iterator<Item = f32>) -> Vec<f32> {
    let mut counts = BTreeMap::<u32, u32>::new();
    for category in frauds.filter(|category| *category >= 0.0) {
        *counts.entry(category as u32).or_default() += 1;
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts.iter().take(CATEGORIES_MAX).map(|(category, _)| *category as f32).collect()
}
