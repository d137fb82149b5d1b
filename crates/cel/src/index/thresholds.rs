//! How many of some numbers a value reaches, mostly told by one look into a table. Knows nothing of
//! conditions.
//!
//! The numbers from the lowest threshold to the highest are cut into buckets of equal width. There are more
//! buckets than thresholds, so most of them have one or none. Only the others are searched. Most values
//! reach no threshold at all, so those below the lowest have a bucket of their own, as those above all have.

use std::hint::select_unpredictable;

/// There are at most so many buckets for each threshold.
const BUCKETS_PER_THRESHOLD: u64 = 4;

#[derive(Debug)]
pub(super) struct Thresholds {
    sorted: Vec<i64>,
    lowest: i64,
    /// A bucket is `1 << shift` wide, but for the first and the last.
    shift: u32,
    buckets: Vec<Bucket>,
}

#[derive(Debug)]
struct Bucket {
    /// How many thresholds are below it, and how many in it.
    below: u32,
    within: u32,
    /// The first that is not below it. The last bucket has the highest, which all of its values reach.
    next: i64,
}

impl Thresholds {
    /// `sorted`: ascending, at least one.
    pub(super) fn new(sorted: Vec<i64>) -> Thresholds {
        let (lowest, highest) = (sorted[0], sorted[sorted.len() - 1]);
        let span = highest.abs_diff(lowest);
        let shift = u64::BITS - (span / (BUCKETS_PER_THRESHOLD * sorted.len() as u64)).leading_zeros();
        let mut end = 0;
        let bucket = |number: u64| {
            let below = end;
            end += sorted[below..].iter().take_while(|it| it.abs_diff(lowest) >> shift == number).count();
            Bucket { below: below as u32, within: (end - below) as u32, next: sorted[below] }
        };
        let first = Bucket { below: 0, within: 0, next: lowest };
        let last = Bucket { below: sorted.len() as u32 - 1, within: 1, next: highest };
        let buckets = [first].into_iter().chain((0..=span >> shift).map(bucket)).chain([last]).collect();
        Thresholds { sorted, lowest, shift, buckets }
    }

    /// How many thresholds are not above the value.
    #[inline(always)]
    pub(super) fn reached_by(&self, value: i64) -> usize {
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
        fn a_value_reaches_what_a_count_says(all in prop::collection::btree_set(number(), 1..8), any in number()) {
            let thresholds = Thresholds::new(all.iter().copied().collect());
            let near = all.iter().flat_map(|one| [one.saturating_sub(1), *one, one.saturating_add(1)]);
            for value in near.chain([any]) {
                prop_assert_eq!(thresholds.reached_by(value), all.range(..=value).count());
            }
        }
    }
}
