//! A stratified sample of bounded size. Fraud is rare, so it is sampled separately from other events.

use crate::estimates::Truth;

/// The bound on the values of the events that are not fraud.
const VALUES_MAX: usize = 8 << 20;
const EXAMPLES_MAX: usize = 160_000;

/// The factor by which the bound on fraudulent events is lower.
const FRAUD_DIVISOR: usize = 8;

/// The way in which conditions can compare a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// The values are ordered.
    Number,
    /// The values are integers that identify categories. Negative ones are never named in a condition.
    Category,
}

/// An event to learn from.
#[derive(Clone, Debug)]
pub struct Example {
    pub at_us: i64,
    pub truth: Truth,
    /// The number of events that this one represents.
    pub weight: f64,
    /// The value of each column, or NaN if it is missing.
    pub values: Box<[f32]>,
}

#[derive(Clone)]
struct Stratum {
    /// The examples, each with the highest level at which it is sampled.
    examples: Vec<(u32, Example)>,
    capacity: usize,
    /// The sampling rate is one in `2^level`.
    level: u32,
}

/// A sample that halves its rate whenever it is full.
#[derive(Clone)]
pub struct Sampler {
    /// The events that are not fraud, and those that are.
    strata: [Stratum; 2],
}

/// Returns the level of an event, which is at least `n` with probability `2^-n`. This is SplitMix64's mixer.
fn level_of(key: u64) -> u32 {
    let mut mixed = key.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    (mixed ^ (mixed >> 31)).leading_zeros()
}

impl Sampler {
    pub fn new(columns: usize) -> Sampler {
        let capacity = (VALUES_MAX / columns.max(1)).min(EXAMPLES_MAX);
        let stratum = |capacity| Stratum { examples: Vec::new(), capacity, level: 0 };
        Sampler { strata: [stratum(capacity), stratum(capacity / FRAUD_DIVISOR)] }
    }

    /// Starts at the rates that suit these numbers of events, so that few are evaluated and then discarded.
    pub fn expect(&mut self, others: usize, frauds: usize) {
        for (stratum, count) in self.strata.iter_mut().zip([others, frauds]) {
            stratum.level = count.div_ceil(stratum.capacity).next_power_of_two().ilog2();
        }
    }

    /// Returns the number of events that an event would represent, or `None` if it is not sampled. `key` is
    /// any number that differs between events.
    pub fn admits(&self, key: u64, is_fraud: bool) -> Option<f64> {
        let level = self.strata[usize::from(is_fraud)].level;
        (level_of(key) >= level).then_some((1_u64 << level) as f64)
    }

    /// Adds an event that [`Sampler::admits`].
    pub fn add(&mut self, key: u64, example: Example) {
        let stratum = &mut self.strata[usize::from(example.truth == Truth::Fraud)];
        debug_assert!(level_of(key) >= stratum.level, "the event is not in the sample");

        stratum.examples.push((level_of(key), example));
        if stratum.examples.len() > stratum.capacity {
            stratum.level += 1;
            stratum.examples.retain(|(level, _)| *level >= stratum.level);
        }
    }

    /// Returns the examples in time order, with their weights scaled to represent all events.
    pub fn finish(self) -> Vec<Example> {
        let mut all = Vec::new();
        for Stratum { examples, level, .. } in self.strata {
            let scale = (1_u64 << level) as f64;
            all.extend(examples.into_iter().map(|(_, it)| Example { weight: it.weight * scale, ..it }));
        }

        all.sort_by_key(|example| example.at_us);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_bounded_and_represents_all_events() {
        // Many columns make the bound small.
        let mut sampler = Sampler::new(VALUES_MAX / 4000);
        for key in 0..100_000 {
            let truth = if key % 1000 == 0 { Truth::Fraud } else { Truth::Genuine };
            if sampler.admits(key, truth == Truth::Fraud).is_some() {
                sampler.add(key, Example { at_us: key as i64, truth, weight: 1.0, values: Box::new([]) });
            }
        }

        let examples = sampler.finish();
        let weight: f64 = examples.iter().map(|example| example.weight).sum();
        assert!(examples.len() <= 4200 && (95_000.0..105_000.0).contains(&weight), "{weight}");
        assert_eq!(examples.iter().filter(|example| example.truth == Truth::Fraud).count(), 100);
    }
}
