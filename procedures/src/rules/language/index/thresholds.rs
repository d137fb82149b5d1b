//! How many of some numbers a value reaches, mostly told by one look into a table. Knows nothing of
//! conditions.
//!
//! The numbers from the lowest threshold to the highest are cut into buckets of equal width. There are more
//! buckets than thresholds, so most of them have one or none. Only the others are searched.

/// There are at most so many buckets for each threshold, and two more: below all and above all.
const BUCKETS_PER_THRESHOLD: u64 = 4;

#[derive(Debug)]
pub(super) struct Thresholds {
    sorted: Vec<i64>,
    lowest: i64,
    /// A bucket is `1 << shift` wide.
    shift: u32,
    /// How many thresholds the first value of each bucket reaches, and the value behind the last bucket.
    buckets: Vec<u32>,
}

impl Thresholds {
    /// `sorted`: ascending, at least one.
    pub(super) fn new(sorted: Vec<i64>) -> Thresholds {
        let lowest = sorted[0];
        let span = sorted[sorted.len() - 1].abs_diff(lowest);
        let shift = u64::BITS - (span / (BUCKETS_PER_THRESHOLD * sorted.len() as u64)).leading_zeros();
        let reached = |value: i128| sorted.partition_point(|other| i128::from(*other) <= value) as u32;
        let first_of = |bucket: i128| i128::from(lowest) + (bucket << shift);
        let buckets = (-1..=i128::from(span >> shift) + 2).map(|bucket| reached(first_of(bucket))).collect();
        Thresholds { sorted, lowest, shift, buckets }
    }

    /// How many thresholds are not above the value.
    #[inline(always)]
    pub(super) fn reached_by(&self, value: i64) -> usize {
        let above = (value.wrapping_sub(self.lowest) as u64 >> self.shift) as usize;
        let above = above.min(self.buckets.len().wrapping_sub(3)).wrapping_add(1);
        let bucket = std::hint::select_unpredictable(value < self.lowest, 0, above);
        let (least, most) = (self.buckets[bucket] as usize, self.buckets[bucket + 1] as usize);
        if most <= least + 1 {
            // No bucket ends before the lowest threshold, so there is one to ask, and nothing to guess.
            return most - usize::from(value < self.sorted[most - 1]);
        }
        least + self.sorted[least..most].partition_point(|other| *other <= value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![4 => -40..40_i64, 2 => -9_000..9_000_i64, 1 => any::<i64>(), 1 => Just(i64::MIN), 1 => Just(i64::MAX)]
    }

    proptest! {
        #[test]
        fn a_value_reaches_what_a_count_says(all in prop::collection::btree_set(number(), 1..8), any in number()) {
            let thresholds = Thresholds::new(all.iter().copied().collect());
            let near = all.iter().flat_map(|one| [one.saturating_sub(1), *one, one.saturating_add(1)]);
            for value in near.chain([any]) {
                prop_assert_eq!(thresholds.reached_by(value), all.range(..=value).count());
            }
        }
    }
}
