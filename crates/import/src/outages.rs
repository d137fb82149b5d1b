//! Tracks the partitions whose leaders are unreachable. This module reads no clock.
//!
//! Such a partition delivers nothing, just like one that has no new records. The import's clock must not pass
//! the records that it may have.

use std::collections::BTreeMap;
use tollgate_procedures::builtin::imports::PartitionOffset;

#[derive(Default)]
pub(crate) struct Outages {
    partitions: BTreeMap<i32, Outage>,
    /// The time at which the last check started, or 0 before the first.
    checked_us: i64,
}

struct Outage {
    since_us: i64,
    /// The partition's offset when its leader last failed to answer.
    next_offset: i64,
}

impl Outages {
    /// Records a check that started at `started_us`, and found the `ends` of the reachable partitions.
    pub(crate) fn record(&mut self, offsets: &[PartitionOffset], ends: &[PartitionOffset], started_us: i64) {
        let since_us = std::mem::replace(&mut self.checked_us, started_us);

        for &PartitionOffset { partition, next_offset, .. } in offsets {
            let Some(end) = ends.iter().find(|end| end.partition == partition) else {
                let outage = self.partitions.entry(partition).or_insert(Outage { since_us, next_offset });
                outage.next_offset = next_offset;
                continue;
            };

            // The reader has connections of its own, which can take longer to recover.
            let has_moved =
                self.partitions.get(&partition).is_some_and(|outage| outage.next_offset != next_offset);
            if has_moved || next_offset >= end.next_offset {
                self.partitions.remove(&partition);
            }
        }
    }

    /// Returns the time from which records may be missing, if any are.
    pub(crate) fn since_us(&self) -> Option<i64> {
        self.partitions.values().map(|outage| outage.since_us).min()
    }

    /// Forgets the outages. A new reader waits for the first answer from each partition anyway.
    pub(crate) fn clear(&mut self) {
        self.partitions.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(next_offsets: &[i64]) -> Vec<PartitionOffset> {
        let offset = |(partition, next_offset): (i32, &i64)| PartitionOffset {
            partition,
            next_offset: *next_offset,
            leader_epoch: None,
            starts_at_us: None,
        };
        (0..).zip(next_offsets).map(offset).collect()
    }

    #[test]
    fn outage_lasts_until_the_reader_has_recovered() {
        let mut outages = Outages::default();
        let checks: [(&[i64], &[i64], Option<i64>); 7] = [
            (&[5, 5], &[5, 9], None),
            (&[5, 6], &[5], Some(1)),
            (&[6, 7], &[6], Some(1)),
            (&[6, 7], &[6, 9], Some(1)),
            (&[6, 8], &[6, 9], None),
            (&[6, 9], &[], Some(5)),
            (&[6, 9], &[6, 9], None),
        ];

        for (time_us, (stored, ends, expected)) in (1..).zip(checks) {
            outages.record(&offsets(stored), &offsets(ends), time_us);
            assert_eq!(outages.since_us(), expected, "at {time_us}");
        }
    }
}
