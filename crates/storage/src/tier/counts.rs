//! Row counts and digests of a table's live disk rows.

use super::{Direction, DiskRows, DiskTable, format::KeyRange, histogram::Bucket, time_of_key};
use crate::digest::row_hash;
use std::ops::RangeInclusive;

impl DiskRows {
    /// Returns the buckets that may have live rows.
    pub(super) fn buckets(&self) -> &[Bucket] {
        self.table.metadata.histogram.since(self.cutoff())
    }

    /// Returns `false` if there are certainly no rows.
    pub(crate) fn may_have_rows(&self) -> bool {
        !self.buckets().is_empty()
    }

    /// Returns the exact number of rows. Reads those in the buckets that a cutoff has split.
    pub(crate) fn count(&self) -> u64 {
        let count = |bucket: &Bucket| {
            if bucket.first >= self.cutoff() && !bucket.is_estimate {
                return bucket.rows;
            }

            let range =
                KeyRange { times: bucket.first.max(self.cutoff())..=bucket.last, ..KeyRange::default() };
            self.table.scan_rows(&range, Direction::Forward, |_, _| ()).count() as u64
        };

        self.buckets().iter().map(count).sum::<u64>() - self.tombstones.unexpired_len()
    }

    /// Estimates the number of rows without reading any. The result is exact if no row has expired.
    pub(crate) fn estimated_count(&self) -> u64 {
        self.table.metadata.histogram.rows_from(self.cutoff()).saturating_sub(self.tombstones.unexpired_len())
    }

    /// Returns the approximate size of the live row images.
    pub(crate) fn image_bytes(&self) -> u64 {
        self.table.metadata.bytes_of(self.estimated_count())
    }

    /// Returns the approximate size of the row images that have expired since the last flush.
    pub(crate) fn expired_bytes(&self) -> u64 {
        let metadata = &self.table.metadata;
        metadata.bytes.saturating_sub(metadata.bytes_of(metadata.histogram.rows_from(self.cutoff())))
    }

    /// Returns the sum of the hashes of the rows whose time is at least `from`.
    pub(crate) fn digest(&self, from: i64) -> u64 {
        let from = from.max(self.cutoff());
        let deleted = self.tombstones.iter().filter(|entry| time_of_key(entry.locator()) >= from);
        let hashes = deleted.map(|entry| row_hash(entry.row(&self.table).as_ref()));
        hashes.fold(self.table.digest(from), u64::wrapping_sub)
    }
}

impl DiskTable {
    /// Streams the time and hash of each row in `times`.
    fn hashes(&self, times: RangeInclusive<i64>) -> impl Iterator<Item = (i64, u64)> {
        self.scan_rows(&KeyRange { times, ..KeyRange::default() }, Direction::Forward, |locator, value| {
            (time_of_key(locator), row_hash(self.split(&self.image(value))))
        })
    }

    fn digest(&self, from: i64) -> u64 {
        let mut buckets = self.metadata.histogram.since(from);
        let mut digest = 0;
        if let [split, later @ ..] = buckets
            && split.first < from
        {
            digest = self.hashes(from..=split.last).map(|(_, hash)| hash).fold(0, u64::wrapping_add);
            buckets = later;
        }

        // Adjacent buckets share files, so their missing digests are computed in one scan.
        let is_missing = |bucket: &Bucket| bucket.digest.get().is_none();
        for run in buckets.chunk_by(|left, right| is_missing(left) && is_missing(right)) {
            let mut sums = vec![0u64; run.len()];
            if run.iter().any(is_missing) {
                for (time, hash) in self.hashes(run[0].first..=run[run.len() - 1].last) {
                    let sum = &mut sums[run.partition_point(|bucket| bucket.last < time)];
                    *sum = sum.wrapping_add(hash);
                }
            }

            for (bucket, sum) in run.iter().zip(sums) {
                digest = digest.wrapping_add(*bucket.digest.get_or_init(|| sum));
            }
        }

        digest
    }
}
