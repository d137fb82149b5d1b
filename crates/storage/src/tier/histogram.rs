//! The distribution of a table's disk rows over its time column.
//!
//! It lets row counts and digests follow a cutoff without reading the rows that expire.

use super::NEVER;
use std::sync::{Arc, OnceLock};

const BUCKETS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Histogram {
    /// A bucket grows only within an aligned interval of `2^shift` time units.
    pub(super) shift: u32,
    /// Disjoint buckets in time order.
    pub(super) buckets: Vec<Bucket>,
}

/// The rows whose time is in `first..=last`.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) rows: u64,
    /// Whether a cutoff has split the bucket, which makes `rows` an estimate.
    pub(super) is_estimate: bool,
    /// An upper bound on the rows' history timestamps, which need not be the time column.
    pub(super) newest_us: i64,
    /// The sum of the row hashes. A split or a layout change resets it, and the next digest computes it.
    pub(super) digest: Arc<OnceLock<u64>>,
}

impl Bucket {
    /// Estimates the number of rows at or after `cutoff`, assuming that they are evenly spaced.
    fn rows_from(&self, cutoff: i64) -> u64 {
        if cutoff <= self.first {
            return self.rows;
        }

        let remaining = u128::from(self.last.abs_diff(cutoff)) + 1;
        let width = u128::from(self.last.abs_diff(self.first)) + 1;
        (u128::from(self.rows) * remaining).div_ceil(width) as u64
    }

    fn add_to_digest(&mut self, hash: u64) {
        // The cell may be shared with an earlier version of the table, which is still being read.
        if let Some(digest) = Arc::make_mut(&mut self.digest).get_mut() {
            *digest = digest.wrapping_add(hash);
        }
    }

    fn absorb(&mut self, later: &Bucket) {
        self.last = later.last;
        self.rows += later.rows;
        self.is_estimate |= later.is_estimate;
        self.newest_us = self.newest_us.max(later.newest_us);

        match later.digest.get() {
            Some(digest) => self.add_to_digest(*digest),
            None => self.digest = Arc::default(),
        }
    }
}

impl Histogram {
    /// Returns the position of the first bucket that ends at or after `time`.
    pub(super) fn position(&self, time: i64) -> usize {
        self.buckets.partition_point(|bucket| bucket.last < time)
    }

    /// Returns the buckets that may have rows at or after `time`.
    pub(super) fn since(&self, time: i64) -> &[Bucket] {
        &self.buckets[self.position(time)..]
    }

    /// Estimates the number of rows at or after `cutoff`.
    pub(super) fn rows_from(&self, cutoff: i64) -> u64 {
        self.since(cutoff).iter().map(|bucket| bucket.rows_from(cutoff)).fold(0, u64::saturating_add)
    }

    /// Returns whether the time column may be NULL in some row.
    pub(super) fn has_nulls(&self) -> bool {
        self.buckets.last().is_some_and(|bucket| bucket.last == NEVER)
    }

    /// Counts a row. `history_us` is its history timestamp, if the table has one.
    pub(super) fn add(&mut self, time: i64, history_us: i64, hash: u64) {
        let bucket = self.bucket_for(time);
        bucket.first = bucket.first.min(time);
        bucket.last = bucket.last.max(time);
        bucket.rows += 1;
        bucket.newest_us = bucket.newest_us.max(history_us);
        bucket.add_to_digest(hash);

        while self.buckets.len() > BUCKETS_MAX {
            self.shift += 1;
            self.buckets.dedup_by(|later, earlier| {
                let is_merged = earlier.first >> self.shift == later.last >> self.shift;
                if is_merged {
                    earlier.absorb(later);
                }
                is_merged
            });
        }
    }

    fn bucket_for(&mut self, time: i64) -> &mut Bucket {
        let position = self.position(time);
        let is_near = |other: i64| other >> self.shift == time >> self.shift;

        if self.buckets.get(position).is_some_and(|next| next.first <= time || is_near(next.last)) {
            return &mut self.buckets[position];
        }
        if position > 0 && is_near(self.buckets[position - 1].first) {
            return &mut self.buckets[position - 1];
        }

        let digest = Arc::new(0.into());
        let empty =
            Bucket { first: time, last: time, rows: 0, is_estimate: false, newest_us: i64::MIN, digest };
        self.buckets.insert(position, empty);
        &mut self.buckets[position]
    }

    /// Discounts a row that was added before.
    pub(super) fn remove(&mut self, time: i64, hash: u64) {
        let position = self.position(time);
        let bucket = &mut self.buckets[position];
        debug_assert!(bucket.first <= time, "every row is in a bucket");

        bucket.rows = bucket.rows.saturating_sub(1);
        bucket.add_to_digest(hash.wrapping_neg());
        if bucket.rows == 0 && !bucket.is_estimate {
            self.buckets.remove(position);
        }
    }

    /// Discounts all rows before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: i64) {
        self.buckets.drain(..self.position(cutoff));

        if let Some(split) = self.buckets.first_mut().filter(|bucket| bucket.first < cutoff) {
            split.rows = split.rows_from(cutoff);
            split.first = cutoff;
            split.is_estimate = true;
            split.digest = Arc::default();
        }

        // A shorter TTL needs narrower buckets. They widen again as rows are added.
        if self.buckets.len() < BUCKETS_MAX / 4 {
            self.shift = 0;
        }
    }
}
