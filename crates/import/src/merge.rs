//! Orders the records of a topic's partitions by their timestamps.
//!
//! The brokers deliver a backlog in large pieces, one partition at a time. In that order, the windows of an
//! entity that occurs in several partitions, such as a merchant, would lack most of its earlier events.

use std::{cmp::Reverse, collections::BinaryHeap};

/// The age from which a partition's last record suggests that a backlog follows it. Recent records are not
/// ordered, because waiting for the other partitions would delay every decision.
pub(crate) const BACKLOG_AGE_MS: i64 = tollgate_rules::runtime::backlog::BACKLOG_AGE_US / 1000;

/// The longest wait for a partition that delivers neither a record nor its end, such as one without a leader.
const WAIT_MS_MAX: i64 = 10_000;

/// The result of polling one partition.
pub(crate) enum Polled<R> {
    Record {
        record: R,
        timestamp_ms: i64,
    },
    /// The partition has no further records for now.
    End,
    /// Nothing has been fetched.
    Pending,
}

struct Partition<R> {
    /// The next record.
    head: Option<R>,
    is_at_end: bool,
    /// The timestamp of the last record that was polled, or the time at which the end was. It is 0 at first.
    timestamp_ms: i64,
    /// The time at which the partition was first found without a record or its end.
    pending_since_ms: Option<i64>,
}

/// A merge of partitions, which are identified by their indexes. It preserves the order within each.
pub(crate) struct Merge<R> {
    partitions: Vec<Partition<R>>,
    /// The timestamp and index of each partition that has a head.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
}

impl<R> Partition<R> {
    /// Returns whether records that are older than those of other partitions may be on their way.
    fn blocks(&self, now_ms: i64) -> bool {
        let is_awaited = self.pending_since_ms.is_some_and(|since_ms| now_ms - since_ms < WAIT_MS_MAX);
        is_awaited && self.timestamp_ms < now_ms - BACKLOG_AGE_MS
    }
}

impl<R> Merge<R> {
    pub(crate) fn new(count: usize) -> Merge<R> {
        let partition =
            |_| Partition { head: None, is_at_end: false, timestamp_ms: 0, pending_since_ms: None };
        Merge { partitions: (0..count).map(partition).collect(), heads: BinaryHeap::new() }
    }

    /// Polls the partitions whose next record is unknown.
    ///
    /// # Errors
    ///
    /// Returns the error of `poll`.
    pub(crate) fn fetch<E>(
        &mut self,
        now_ms: i64,
        mut poll: impl FnMut(usize) -> Result<Polled<R>, E>,
    ) -> Result<(), E> {
        (0..self.partitions.len()).try_for_each(|index| self.refill(index, now_ms, &mut poll))
    }

    /// Passes the available records to `accept` with their timestamps, oldest first, while it returns true.
    /// Records after `until_ms` remain.
    ///
    /// # Errors
    ///
    /// Returns the error of `poll`.
    pub(crate) fn drain<E>(
        &mut self,
        (now_ms, until_ms): (i64, i64),
        mut poll: impl FnMut(usize) -> Result<Polled<R>, E>,
        mut accept: impl FnMut(R, i64) -> bool,
    ) -> Result<(), E> {
        self.fetch(now_ms, &mut poll)?;
        if self.partitions.iter().any(|partition| partition.blocks(now_ms)) {
            return Ok(());
        }

        while let Some(&Reverse((timestamp_ms, index))) = self.heads.peek()
            && timestamp_ms <= until_ms
        {
            self.heads.pop();
            let record = self.partitions[index].head.take().expect("the partition has a head");
            let has_space = accept(record, if timestamp_ms == 0 { now_ms } else { timestamp_ms });

            self.refill(index, now_ms, &mut poll)?;
            if !has_space || self.partitions[index].blocks(now_ms) {
                break;
            }
        }

        Ok(())
    }

    fn refill<E>(
        &mut self,
        index: usize,
        now_ms: i64,
        poll: &mut impl FnMut(usize) -> Result<Polled<R>, E>,
    ) -> Result<(), E> {
        let partition = &mut self.partitions[index];
        while partition.head.is_none() {
            match poll(index)? {
                Polled::Record { record, timestamp_ms } => {
                    // A record from the future would hold up its partition while any other has a backlog.
                    let is_future = timestamp_ms > now_ms + BACKLOG_AGE_MS;
                    let timestamp_ms =
                        if is_future { partition.timestamp_ms } else { timestamp_ms.min(now_ms) };
                    *partition = Partition {
                        head: Some(record),
                        is_at_end: false,
                        timestamp_ms,
                        pending_since_ms: None,
                    };
                    self.heads.push(Reverse((timestamp_ms, index)));
                }
                Polled::End => {
                    partition.is_at_end = true;
                    partition.timestamp_ms = now_ms;
                    partition.pending_since_ms = None;
                }
                Polled::Pending if partition.is_at_end => break,
                Polled::Pending => {
                    partition.pending_since_ms.get_or_insert(now_ms);
                    break;
                }
            }
        }

        Ok(())
    }

    /// Returns whether all records of a partition have been passed on, as of the last poll.
    pub(crate) fn is_at_end(&self, index: usize) -> bool {
        self.partitions[index].is_at_end
    }

    /// Returns whether a partition has delivered nothing for so long that the others continue without it.
    pub(crate) fn has_straggler(&self, now_ms: i64) -> bool {
        let mut pending = self.partitions.iter().filter_map(|partition| partition.pending_since_ms);
        pending.any(|since_ms| now_ms - since_ms >= WAIT_MS_MAX)
    }

    /// Returns the time before which all records have been passed on, or 0 if it is unknown.
    pub(crate) fn clock_ms(&self, now_ms: i64) -> i64 {
        let unfinished = self.partitions.iter().filter(|partition| !partition.is_at_end);
        unfinished.map(|partition| partition.timestamp_ms).min().unwrap_or(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::VecDeque, convert::Infallible};

    const NOW_MS: i64 = 1_000_000;

    /// Drains up to 7 records, each of which is its own timestamp. `None` in a queue is the partition's end.
    fn drain(merge: &mut Merge<i64>, queues: &mut [VecDeque<Option<i64>>], now_ms: i64) -> Vec<i64> {
        let poll = |index: usize| {
            Ok::<_, Infallible>(match queues[index].pop_front() {
                Some(Some(timestamp_ms)) => Polled::Record { record: timestamp_ms, timestamp_ms },
                Some(None) => Polled::End,
                None => Polled::Pending,
            })
        };

        let mut records = Vec::new();
        let accept = |record, _| {
            records.push(record);
            records.len() < 7
        };
        merge.drain((now_ms, i64::MAX), poll, accept).unwrap();
        records
    }

    #[test]
    fn backlog_is_sorted_however_it_is_fetched() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut logs = vec![VecDeque::new(); 5];
        for timestamp_ms in 1..=500 {
            logs[random.random_range(0..4)].push_back(Some(timestamp_ms));
        }
        for log in &mut logs {
            log.push_back(None);
        }

        let mut merge = Merge::new(5);
        let mut queues = vec![VecDeque::new(); 5];
        let mut merged = Vec::new();
        for _ in 0..1000 {
            let index = random.random_range(0..5);
            let fetched = logs[index].len().min(random.random_range(0..40));
            queues[index].extend(logs[index].drain(..fetched));

            merged.extend(drain(&mut merge, &mut queues, NOW_MS));
            assert!(merged.len() == 500 || merge.clock_ms(NOW_MS) <= merged.len() as i64 + 1);
        }

        assert_eq!(merged, Vec::from_iter(1..=500));
        assert_eq!(merge.clock_ms(NOW_MS), NOW_MS);
    }

    #[test]
    fn recent_records_do_not_wait() {
        let mut queues =
            [VecDeque::from([Some(NOW_MS - 9)]), VecDeque::from([Some(NOW_MS - 8), Some(i64::MAX)])];
        assert_eq!(drain(&mut Merge::new(2), &mut queues, NOW_MS), [NOW_MS - 9, NOW_MS - 8, i64::MAX]);
    }

    #[test]
    fn future_timestamp_does_not_hold_up_its_partition() {
        let mut queues = [
            VecDeque::from([Some(1), Some(i64::MAX), Some(3), None]),
            VecDeque::from([Some(2), Some(4), None]),
        ];
        assert_eq!(drain(&mut Merge::new(2), &mut queues, NOW_MS), [1, i64::MAX, 2, 3, 4]);
    }

    #[test]
    fn silent_partition_delays_the_others_only_once() {
        let mut merge = Merge::new(2);
        let mut queues = [VecDeque::new(), VecDeque::from([Some(1), Some(2), None])];
        assert_eq!(drain(&mut merge, &mut queues, NOW_MS), [0; 0]);
        assert_eq!(drain(&mut merge, &mut queues, NOW_MS + WAIT_MS_MAX), [1, 2]);
        assert_eq!(merge.clock_ms(NOW_MS), 0);
    }
}
