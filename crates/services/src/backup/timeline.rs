//! Which moments a log and its snapshots can go back to, and where the log has to end for one of them. Pure.
//!
//! The log has the changes of all partitions in one order, and a transaction over several of them in one
//! record. So every beginning of it is a state that there was: that of a moment ends before the first change
//! that came later. In a log of layout 1 each partition has a group of its own; since then all follow one.
//! There the log ends at an entry, for a member that catches up writes minutes of them into one record.

use super::PointInTime;
use bytes::Bytes;
use tollgate_cluster::{
    consensus::{FOUNDER, GROUP},
    log::{GroupAppend, LogStart, Membership, SnapshotMeta},
    replica::FOUNDING_INDEX,
    snapshot::SnapshotHeader,
};
use tollgate_engine::{block, round};

/// The reason a point in time cannot be restored.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum TimelineError {
    #[error("the log and the snapshots go back to {}", PointInTime(*.earliest_us))]
    TooEarly { earliest_us: i64 },
    #[error("there is no usable snapshot of partition {0}, and the log does not go back to its beginning")]
    NoSnapshot(u32),
    #[error("record {0} of the log has what is no block: {1}")]
    Block(u64, block::BlockError),
    #[error("record {0} of the log: {1}")]
    Round(u64, round::RoundError),
}

/// Reads the log once, record by record.
pub(crate) struct Timeline {
    until_us: i64,
    /// Time of the last change so far, at or before `until_us`.
    moment_us: Option<i64>,
    /// The record at which the log of all partitions began last; 0 in layout 1.
    first_sequence: u64,
    last_sequence: u64,
    /// A later change was seen.
    ended: bool,
    /// See [`Plan::end_index`].
    end_index: u64,
    /// Time of the latest change so far.
    seen_us: Option<i64>,
    /// When the first partition was made, empty.
    made_us: i64,
    partitions: Vec<PartitionTimeline>,
    refusal: Option<TimelineError>,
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
    /// The last entry before the end.
    last_index: u64,
    vote: GroupAppend,
    /// The earliest restorable time.
    from_us: Option<i64>,
}

/// How to make the state of a moment.
#[derive(Debug)]
pub struct Plan {
    /// Time of the last change in it.
    pub moment_us: i64,
    pub earliest_us: i64,
    /// The first and the last record of the log that are in it.
    pub first_sequence: u64,
    pub last_sequence: u64,
    /// The first entry that is too late. Earlier records may have entries from there on, which it replaced.
    end_index: u64,
    /// By partition.
    pub bases: Vec<Base>,
}

impl Plan {
    /// The entries of a record that are in it. `beginnings`: its own.
    pub fn entries(&self, beginnings: &[GroupAppend], parts: &[GroupAppend]) -> Vec<GroupAppend> {
        let within = |part: &GroupAppend| {
            let start = beginnings.iter().find(|beginning| beginning.group == part.group)?.start()?;
            part.between(start.index, self.end_index)
        };
        parts.iter().filter_map(within).collect()
    }

    /// What the log of each group begins with: it goes back as far as any of its partitions needs.
    pub fn beginnings(&self) -> Vec<GroupAppend> {
        let mut parts: Vec<_> = self.bases.iter().map(|base| base.beginning.clone()).collect();
        parts.sort_by_key(|part| (part.group, part.start().map(|start| start.index)));
        parts.dedup_by_key(|part| part.group);
        parts
    }
}

/// What a partition begins from.
#[derive(Debug)]
pub struct Base {
    pub snapshot: Option<SnapshotMeta>,
    /// What its log begins with.
    pub beginning: GroupAppend,
}

impl Timeline {
    /// `snapshots`: all that are whole, of any partition. `made_us`: when the data began, with nothing.
    /// `until_us`: changes up to then are wanted.
    pub(crate) fn new(
        partitions: u16,
        snapshots: Vec<SnapshotHeader>,
        made_us: i64,
        until_us: Option<i64>,
    ) -> Timeline {
        let course = |group: u32| {
            let mut snapshots: Vec<_> =
                snapshots.iter().filter(|head| head.group == group).cloned().collect();
            snapshots.sort_by_key(|head| head.meta.index);
            PartitionTimeline { snapshots, ..PartitionTimeline::default() }
        };
        Timeline {
            until_us: until_us.unwrap_or(i64::MAX),
            moment_us: None,
            first_sequence: 0,
            last_sequence: 0,
            ended: false,
            end_index: u64::MAX,
            seen_us: None,
            made_us,
            partitions: (0..u32::from(partitions)).map(course).collect(),
            refusal: None,
        }
    }

    /// The next record.
    pub(crate) fn record(&mut self, sequence: u64, parts: &[GroupAppend]) {
        if self.is_settled() {
            return;
        }
        for part in parts {
            for (index, data) in part.blocks() {
                if let Err(refusal) = self.see(sequence, part.group, data) {
                    self.refusal.get_or_insert(refusal);
                }
                match self.seen_us > Some(self.until_us) {
                    _ if self.ended || part.group != GROUP => {}
                    true => self.end_index = self.end_index.min(index),
                    false => self.moment_us = self.seen_us,
                }
            }
        }
        let is_late = self.seen_us > Some(self.until_us);
        // The last entry of this record that counts, if any does.
        let last_index =
            (!self.ended && (!is_late || self.end_index < u64::MAX)).then_some(self.end_index - 1);
        self.ended |= is_late;
        if last_index.is_some() {
            self.last_sequence = sequence;
        }
        if !self.ended {
            self.moment_us = self.seen_us;
        }
        for part in parts {
            // The log begins anew behind an upgrade, and behind snapshots of another node.
            let is_anew = self.first_sequence == 0 || part.start().is_some_and(|start| start.reset);
            if part.group == GROUP && is_anew {
                self.first_sequence = sequence;
                for course in &mut self.partitions {
                    *course = PartitionTimeline {
                        snapshots: std::mem::take(&mut course.snapshots),
                        ..PartitionTimeline::default()
                    };
                }
            }
            for (partition, course) in (0..).zip(&mut self.partitions) {
                if part.group == if self.first_sequence == 0 { partition } else { GROUP } {
                    course.part(part, last_index, self.seen_us);
                }
            }
        }
    }

    /// Notes the times of the blocks in an entry.
    fn see(&mut self, sequence: u64, group: u32, data: &Bytes) -> Result<(), TimelineError> {
        let blocks = if group == GROUP {
            let parts = round::decode(data, self.partitions.len() as u16);
            parts
                .map_err(|error| TimelineError::Round(sequence, error))?
                .into_iter()
                .map(|part| part.block)
                .collect()
        } else {
            vec![data.clone()]
        };
        for block in &blocks {
            let block = block::decode(block).map_err(|error| TimelineError::Block(sequence, error))?;
            self.seen_us = self.seen_us.max(Some(block.timestamp_us));
        }
        Ok(())
    }

    /// Time of the latest change that was read.
    pub(crate) fn seen_us(&self) -> Option<i64> {
        self.seen_us
    }

    /// Whether the rest of the log changes nothing.
    pub(crate) fn is_settled(&self) -> bool {
        let is_settled =
            |course: &PartitionTimeline| course.from_us.is_some() || course.is_from_the_founding();
        self.ended && self.partitions.iter().all(is_settled)
    }

    /// All of the log was read, or enough.
    pub(crate) fn finish(mut self) -> Result<Plan, TimelineError> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        let mut earliest_us = i64::MIN;
        for (group, course) in (0..).zip(&mut self.partitions) {
            let from_us = course.finish(self.made_us).ok_or(TimelineError::NoSnapshot(group))?;
            earliest_us = earliest_us.max(from_us);
        }
        if self.until_us < earliest_us {
            return Err(TimelineError::TooEarly { earliest_us });
        }
        let until_us = self.until_us;
        let bases: Vec<_> = self.partitions.iter().map(|course| course.base(until_us)).collect();
        let newest = |(course, base): (&PartitionTimeline, &Base)| {
            let index = base.snapshot.as_ref()?.index;
            course.snapshots.iter().find(|head| head.meta.index == index).map(|head| head.state_us)
        };
        // Without a change behind them, the snapshots are what there is.
        let snapshots_us = self.partitions.iter().zip(&bases).filter_map(newest).max();
        let moment_us = self.moment_us.max(snapshots_us).unwrap_or(earliest_us);
        Ok(Plan {
            moment_us,
            earliest_us,
            first_sequence: self.first_sequence,
            last_sequence: self.last_sequence,
            end_index: self.end_index,
            bases,
        })
    }
}

impl PartitionTimeline {
    fn part(&mut self, part: &GroupAppend, last_wanted: Option<u64>, seen_us: Option<i64>) {
        if let Some(start) = part.start() {
            self.origin.get_or_insert_with(|| start.clone());
            self.start_index = self.start_index.max(start.index);
        }
        // A later vote is as good: terms only grow.
        if part.has_vote() {
            self.vote = part.beginning(LogStart::default());
        }
        let Some((first, last)) = part.span() else { return };
        if self.first_index.is_none() {
            self.first_index = Some(first);
            self.last_index = first - 1;
        }
        if let Some(last_wanted) = last_wanted {
            self.last_index = last.min(last_wanted);
        }
        let Some(oldest) = self.oldest().filter(|_| self.from_us.is_none()) else { return };
        if oldest.meta.index < first {
            self.from_us = Some(oldest.state_us);
        } else if oldest.meta.index <= last {
            self.from_us = Some(oldest.state_us).max(seen_us);
        }
    }

    /// The oldest snapshot with all of the log behind it.
    fn oldest(&self) -> Option<&SnapshotHeader> {
        let first = self.first_index?;
        self.snapshots.iter().find(|head| head.meta.index + 1 >= first)
    }

    /// Whether the log has all there ever was.
    fn is_from_the_founding(&self) -> bool {
        let first = self.first_index;
        self.origin
            .as_ref()
            .is_some_and(|origin| origin.index <= FOUNDING_INDEX && first == Some(origin.index + 1))
    }

    /// The earliest moment it can go back to, if to any.
    fn finish(&mut self, made_us: i64) -> Option<i64> {
        if self.first_index.is_none() {
            // Nothing was changed since the snapshot that the log was cut for.
            self.first_index = Some(self.start_index + 1);
            self.last_index = self.start_index;
            self.from_us = self.oldest().map(|oldest| oldest.state_us);
        }
        if self.is_from_the_founding() { Some(made_us) } else { self.from_us }
    }

    /// From the newest snapshot that has nothing later in it.
    fn base(&self, until_us: i64) -> Base {
        let first = self.first_index.expect("it was set when the log ended");
        let usable = |head: &&SnapshotHeader| {
            let index = head.meta.index;
            index + 1 >= first && index <= self.last_index && head.state_us <= until_us
        };
        let snapshot = self.snapshots.iter().rev().find(usable).map(|head| head.meta.clone());
        let (index, term) = match (&snapshot, &self.origin) {
            (Some(meta), _) => (meta.index, meta.term),
            (None, Some(origin)) => (origin.index, origin.term),
            (None, None) => unreachable!("without a snapshot the log has its beginning"),
        };
        // What is restored is a node alone, whatever cluster wrote it.
        let start = LogStart { reset: true, index, term, members: Membership::of_voters(&[FOUNDER]) };
        Base { snapshot, beginning: self.vote.beginning(start) }
    }
}

#[cfg(test)]
mod tests;
