//! Computes the rank of a value among sorted thresholds, usually with a single table lookup.
//!
//! The range from the lowest to the highest threshold is divided into equal-width buckets. Most buckets
//! contain at most one threshold, and only the others need a binary search. Two extra buckets cover the
//! values below and above the range, since most values are below every threshold.

use std::hint::select_unpredictable;

/// The maximum ratio of buckets to thresholds.
const BUCKETS_PER_THRESHOLD: u64 = 4;

#[derive(Debug)]
pub(super) struct Thresholds {
    sorted: Vec<i64>,
    lowest: i64,
    /// The base-2 logarithm of the bucket width. The first and last buckets are unbounded.
    shift: u32,
    buckets: Vec<Bucket>,
}

#[derive(Debug)]
struct Bucket {
    /// The number of thresholds below the bucket.
    below: u32,
    /// The number of thresholds in the bucket.
    within: u32,
    /// The first threshold that is not below the bucket. The last bucket stores the highest threshold.
    next: i64,
}

impl Thresholds {
    /// Builds the table. `sorted` must be non-empty and in ascending order.
    pub(super) fn new(sorted: Vec<i64>) -> Thresholds {
        let lowest = sorted[0];
        let highest = sorted[sorted.len() - 1];
        let span = highest.abs_diff(lowest);
        let shift = u64::BITS - (span / (BUCKETS_PER_THRESHOLD * sorted.len() as u64)).leading_zeros();

        let mut end = 0;
        let bucket = |number: u64| {
            let below = end;
            end += sorted[below..]
                .iter()
                .take_while(|threshold| threshold.abs_diff(lowest) >> shift == number)
                .count();
            Bucket { below: below as u32, within: (end - below) as u32, next: sorted[below] }
        };

        let first = Bucket { below: 0, within: 0, next: lowest };
        let last = Bucket { below: sorted.len() as u32 - 1, within: 1, next: highest };
        let buckets = [first].into_iter().chain((0..=span >> shift).map(bucket)).chain([last]).collect();
        Thresholds { sorted, lowest, shift, buckets }
    }

    /// Returns the number of thresholds less than or equal to `value`.
    #[inline(always)]
    pub(super) fn rank(&self, value: i64) -> usize {
        let widths = (value.wrapping_sub(self.lowest) as u64).wrapping_shr(self.shift) as usize;
        let number = widths.min(self.buckets.len().wrapping_sub(2)).wrapping_add(1);
        let bucket = &self.buckets[select_unpredictable(value < self.lowest, 0, number)];
        let below = bucket.below as usize;
        if bucket.within <= 1 {
            return below + usize::from(bucket.next <= value);
        }

        below + self.sorted[below..][..bucket.within as usize].partition_point(|other| *other <= value)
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
        fn rank_matches_naive_count(all in prop::collection::btree_set(number(), 1..8), any in number()) {
            let thresholds = Thresholds::new(all.iter().copied().collect());
            let near = all.iter().flat_map(|key| [key.saturating_sub(1), *key, key.saturating_add(1)]);
            for value in near.chain([any]) {
                prop_assert_eq!(thresholds.rank(value), all.range(..=value).count());
            }
        }
    }
}
