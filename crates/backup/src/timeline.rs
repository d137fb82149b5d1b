//! Point-in-time recovery planning: finds the earliest restorable time, and the snapshots and log range for a
//! target time. This module performs no I/O.
//!
//! The log totally orders the changes of all partitions, and a multi-partition transaction is a single
//! record. Every log prefix is therefore a consistent state. A restore stops before the first change after
//! the target time.
//!
//! The log is cut between entries, because a member that is catching up can write minutes of entries in one
//! record.

use crate::PointInTime;
use bytes::Bytes;
use std::ops::Range;
use tollgate_cluster::{
    consensus::FOUNDER,
    log::{GroupAppend, LogStart, Membership, SnapshotMeta},
    replica::FOUNDING_INDEX,
    snapshot::SnapshotHeader,
};
use tollgate_disk::DataFile;
use tollgate_engine::{block, round};

/// The reason a point in time cannot be restored.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum TimelineError {
    #[error("the earliest restorable time is {}", PointInTime(*.earliest_us))]
    TooEarly { earliest_us: i64 },
    #[error("partition {0} has no usable snapshot, and the start of the log is no longer available")]
    NoSnapshot(u32),
    #[error("log record {0} contains an invalid block: {1}")]
    Block(u64, block::BlockError),
    #[error("log record {0}: {1}")]
    Round(u64, round::RoundError),
}

/// A builder that derives a [`Plan`] from a single pass over the log records.
pub(crate) struct Timeline {
    until_us: i64,
    /// Time of the last change so far, at or before `until_us`.
    last_change_us: Option<i64>,
    /// Sequence number of the record at which the log last started or was reset.
    first_sequence: u64,
    last_sequence: u64,
    /// Whether a change after `until_us` has been seen.
    ended: bool,
    /// See [`Plan::end_index`].
    end_index: u64,
    /// Time of the latest change so far.
    seen_us: Option<i64>,
    /// The creation time of the database.
    created_us: i64,
    /// The time after the previous chain of backups for which this log has not shown any change.
    gap_us: Option<Range<i64>>,
    partitions: Vec<PartitionTimeline>,
    failure: Option<TimelineError>,
}

/// The snapshots and log range available for one partition.
#[derive(Default)]
struct PartitionTimeline {
    /// The usable snapshots, oldest first.
    snapshots: Vec<SnapshotHeader>,
    /// The first start position recorded in the log. `start_index` is the latest one.
    origin: Option<LogStart>,
    start_index: u64,
    /// The index of the first available entry.
    first_index: Option<u64>,
    /// The index of the last entry to restore.
    last_index: u64,
    vote: GroupAppend,
    /// The earliest restorable time.
    from_us: Option<i64>,
}

/// The snapshots and log range that reproduce the state at a point in time.
#[derive(Debug)]
pub struct Plan {
    /// Timestamp of the last restored change.
    pub last_change_us: i64,
    /// The earliest time that can be restored from the same files.
    pub earliest_us: i64,
    /// Sequence number of the first log record to restore.
    pub first_sequence: u64,
    /// Sequence number of the last log record to restore.
    pub last_sequence: u64,
    /// Index of the first entry after the target time. Earlier records may contain overwritten entries at or
    /// above this index, which are also excluded.
    end_index: u64,
    /// The starting point of each partition.
    pub bases: Vec<Base>,
}

impl Plan {
    /// Returns the entries of a log record that the restore includes.
    pub fn entries(&self, parts: &[GroupAppend]) -> Vec<GroupAppend> {
        let start = self.start_record().start().expect("a start record resets the log");
        parts.iter().filter_map(|part| part.between(start.index, self.end_index)).collect()
    }

    /// Returns the initial record of the log, positioned at the lowest index that any partition needs.
    pub fn start_record(&self) -> &GroupAppend {
        let records = self.bases.iter().map(|base| &base.start_record);
        records
            .min_by_key(|record| record.start().map(|start| start.index))
            .expect("a database has partitions")
    }
}

/// The starting point for restoring one partition.
#[derive(Debug)]
pub struct Base {
    pub snapshot: Option<SnapshotMeta>,
    /// The snapshot's data files.
    pub data_files: Vec<DataFile>,
    /// The initial record of the partition's log.
    pub start_record: GroupAppend,
}

impl Timeline {
    /// Creates a timeline for restoring to `until_us`, or to the end of the log if it is `None`. `snapshots`
    /// holds the intact snapshots of all partitions, and `created_us` is the database's creation time.
    pub(crate) fn new(
        partitions: u16,
        snapshots: Vec<SnapshotHeader>,
        created_us: i64,
        until_us: Option<i64>,
    ) -> Timeline {
        let timeline = |group: u32| {
            let mut snapshots: Vec<_> =
                snapshots.iter().filter(|header| header.group == group).cloned().collect();
            snapshots.sort_by_key(|header| header.meta.index);
            PartitionTimeline { snapshots, ..PartitionTimeline::default() }
        };

        Timeline {
            until_us: until_us.unwrap_or(i64::MAX),
            last_change_us: None,
            first_sequence: 0,
            last_sequence: 0,
            ended: false,
            end_index: u64::MAX,
            seen_us: None,
            created_us,
            gap_us: None,
            partitions: (0..u32::from(partitions)).map(timeline).collect(),
            failure: None,
        }
    }

    /// Declares that the log does not continue the backup taken at the start of `gap_us`. The log then covers
    /// the gap only from its first change in it.
    ///
    /// The log of a restored node reaches back to before the gap, but lacks the transactions that the restore
    /// undid. It would present the restored state as the state at the times when the old node was running.
    pub(crate) fn after_gap(self, gap_us: Option<Range<i64>>) -> Timeline {
        Timeline { gap_us, ..self }
    }

    /// Processes the next log record.
    pub(crate) fn record(&mut self, sequence: u64, parts: &[GroupAppend]) {
        if self.is_resolved() {
            return;
        }

        for part in parts {
            for (index, data) in part.blocks() {
                if let Err(failure) = self.track_timestamps(sequence, data) {
                    self.failure.get_or_insert(failure);
                }

                if self.ended {
                    continue;
                }
                if self.seen_us > Some(self.until_us) {
                    self.end_index = self.end_index.min(index);
                } else {
                    self.last_change_us = self.seen_us;
                }
            }
        }

        let is_late = self.seen_us > Some(self.until_us);
        // The highest index to restore from this record, or `None` if the record is excluded.
        let last_index = (!self.ended).then_some(self.end_index - 1);
        self.ended |= is_late;
        if last_index.is_some() {
            self.last_sequence = sequence;
        }
        if !self.ended {
            self.last_change_us = self.seen_us;
        }

        for part in parts {
            // The log is reset after installing snapshots from another node.
            let is_reset = self.first_sequence == 0 || part.start().is_some_and(|start| start.reset);
            if is_reset {
                self.first_sequence = sequence;
                for timeline in &mut self.partitions {
                    *timeline = PartitionTimeline {
                        snapshots: std::mem::take(&mut timeline.snapshots),
                        ..PartitionTimeline::default()
                    };
                }
            }

            for timeline in &mut self.partitions {
                timeline.add_part(part, last_index, self.seen_us);
            }
        }
    }

    /// Advances `seen_us` to the latest block timestamp in an entry.
    fn track_timestamps(&mut self, sequence: u64, data: &Bytes) -> Result<(), TimelineError> {
        let parts = round::decode(data, self.partitions.len() as u16)
            .map_err(|error| TimelineError::Round(sequence, error))?;
        for part in parts {
            let block = block::decode(&part.block).map_err(|error| TimelineError::Block(sequence, error))?;
            self.seen_us = self.seen_us.max(Some(block.timestamp_us));

            if let Some(gap_us) = self.gap_us.as_mut().filter(|gap_us| block.timestamp_us > gap_us.start) {
                gap_us.end = gap_us.end.min(block.timestamp_us);
            }
        }
        Ok(())
    }

    /// Returns the time of the latest change read so far.
    pub(crate) fn seen_us(&self) -> Option<i64> {
        self.seen_us
    }

    /// Returns whether the plan is determined, so that the rest of the log can be skipped.
    pub(crate) fn is_resolved(&self) -> bool {
        let is_resolved =
            |timeline: &PartitionTimeline| timeline.from_us.is_some() || timeline.has_complete_log();
        self.ended && self.partitions.iter().all(is_resolved)
    }

    /// Builds the plan. Call this at the end of the log or once `is_resolved` returns `true`.
    pub(crate) fn finish(mut self) -> Result<Plan, TimelineError> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }

        let mut earliest_us = i64::MIN;
        for (group, timeline) in (0..).zip(&mut self.partitions) {
            let from_us = timeline.finish(self.created_us).ok_or(TimelineError::NoSnapshot(group))?;
            earliest_us = earliest_us.max(from_us);
        }

        if let Some(gap_us) = self.gap_us.as_ref().filter(|gap_us| earliest_us <= gap_us.start) {
            earliest_us = gap_us.end;
        }

        if self.until_us < earliest_us {
            return Err(TimelineError::TooEarly { earliest_us });
        }

        let bases: Vec<_> = self.partitions.iter().map(|timeline| timeline.base(self.until_us)).collect();
        let newest = |(timeline, base): (&PartitionTimeline, &Base)| {
            let index = base.snapshot.as_ref()?.index;
            timeline.snapshots.iter().find(|header| header.meta.index == index).map(|header| header.state_us)
        };

        // If no change follows the snapshots, they determine the restored time.
        let snapshots_us = self.partitions.iter().zip(&bases).filter_map(newest).max();
        let last_change_us = self.last_change_us.max(snapshots_us).unwrap_or(earliest_us);
        Ok(Plan {
            last_change_us,
            earliest_us,
            first_sequence: self.first_sequence,
            last_sequence: self.last_sequence,
            end_index: self.end_index,
            bases,
        })
    }
}

impl PartitionTimeline {
    fn add_part(&mut self, part: &GroupAppend, last_wanted: Option<u64>, seen_us: Option<i64>) {
        if let Some(start) = part.start() {
            self.origin.get_or_insert_with(|| start.clone());
            self.start_index = self.start_index.max(start.index);
        }

        // Restoring a Raft vote that was cast after the target time is safe, because terms only increase.
        if part.has_vote() {
            self.vote = part.reset_keeping_vote(LogStart::default());
        }

        let Some((first, last)) = part.span() else { return };
        if self.first_index.is_none() {
            self.first_index = Some(first);
            self.last_index = first - 1;
        }
        if let Some(last_wanted) = last_wanted {
            self.last_index = last.min(last_wanted);
        }

        if self.from_us.is_some() {
            return;
        }
        let Some(oldest) = self.oldest() else { return };
        if oldest.meta.index < first {
            self.from_us = Some(oldest.state_us);
        } else if oldest.meta.index <= last {
            self.from_us = Some(oldest.state_us).max(seen_us);
        }
    }

    /// Returns the oldest snapshot from which the log continues without a gap.
    fn oldest(&self) -> Option<&SnapshotHeader> {
        let first = self.first_index?;
        self.snapshots.iter().find(|header| header.meta.index + 1 >= first)
    }

    /// Returns whether the log goes back to the creation of the database.
    fn has_complete_log(&self) -> bool {
        let first = self.first_index;
        self.origin
            .as_ref()
            .is_some_and(|origin| origin.index <= FOUNDING_INDEX && first == Some(origin.index + 1))
    }

    /// Returns the partition's earliest restorable time, if there is one.
    fn finish(&mut self, created_us: i64) -> Option<i64> {
        if self.first_index.is_none() {
            // There have been no changes since the log was compacted.
            self.first_index = Some(self.start_index + 1);
            self.last_index = self.start_index;
            self.from_us = self.oldest().map(|oldest| oldest.state_us);
        }

        if self.has_complete_log() { Some(created_us) } else { self.from_us }
    }

    /// Returns the starting point, using the newest snapshot that has no changes after `until_us`.
    fn base(&self, until_us: i64) -> Base {
        let first = self.first_index.expect("`finish` sets first_index");
        let usable = |header: &&SnapshotHeader| {
            let index = header.meta.index;
            index + 1 >= first && index <= self.last_index && header.state_us <= until_us
        };
        let header = self.snapshots.iter().rev().find(usable);
        let snapshot = header.map(|header| header.meta.clone());
        let data_files = header.map(|header| header.files.clone()).unwrap_or_default();

        let (index, term) = match (&snapshot, &self.origin) {
            (Some(meta), _) => (meta.index, meta.term),
            (None, Some(origin)) => (origin.index, origin.term),
            (None, None) => unreachable!("a partition without a snapshot has a complete log"),
        };

        // The restored node is always standalone, even if the backup came from a cluster.
        let start = LogStart { reset: true, index, term, members: Membership::from_voters(&[FOUNDER]) };
        Base { snapshot, data_files, start_record: self.vote.reset_keeping_vote(start) }
    }
}

#[cfg(test)]
mod tests;
