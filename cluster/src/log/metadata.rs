//! Log metadata: the segments, their live contents, and the latest state of each group.
//!
//! Recovery updates it while reading and the writer while appending. Both use the same code, so they agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::eraftpb::HardState;
use rustc_hash::FxHashMap;

use super::batch::{GroupAppend, LogStart};
use super::format::SEGMENT_HEADER_BYTES;
use super::index::{Location, LogIndex};

/// The latest state of a group, which is repeated at the start of each segment.
#[derive(Debug, Clone, Default)]
pub(super) struct GroupState {
    pub(super) start: Option<LogStart>,
    pub(super) hard_state: Option<HardState>,
}

#[derive(Debug, Clone)]
pub(super) struct SegmentState {
    /// The end offset of the last record.
    pub(super) used_bytes: u64,
    /// The highest entry index in this segment, per group.
    last_index: FxHashMap<u32, u64>,
    /// Whether recovery memory-mapped the segment. If so, it must never be written again.
    pub(super) mapped: bool,
}

pub(super) struct LogMetadata {
    pub(super) segments: BTreeMap<u64, SegmentState>,
    pub(super) groups: BTreeMap<u32, GroupState>,
    pub(super) index: Arc<LogIndex>,
    /// The sequence number of the last record, or 0 if there is none.
    pub(super) last_sequence: u64,
}

impl LogMetadata {
    pub(super) fn new(index: Arc<LogIndex>) -> Self {
        Self { segments: BTreeMap::new(), groups: BTreeMap::new(), index, last_sequence: 0 }
    }

    pub(super) fn add_segment(&mut self, number: u64, mapped: bool) {
        let state =
            SegmentState { used_bytes: SEGMENT_HEADER_BYTES, last_index: FxHashMap::default(), mapped };
        let previous = self.segments.insert(number, state);
        assert!(previous.is_none(), "segment {number} was added twice");
    }

    /// Registers a record that starts at `location` and ends at offset `end`.
    pub(super) fn add_record(&mut self, location: Location, sequence: u64, end: u64) {
        let segment = self.segments.get_mut(&location.segment).expect("the record's segment is registered");
        debug_assert!(location.offset < end, "a record is never empty");
        segment.used_bytes = end;
        self.last_sequence = sequence;
    }

    /// Registers one part of the record at `location`. Returns whether segments may have become obsolete.
    pub(super) fn add_part(&mut self, part: &GroupAppend, location: Location) -> bool {
        let state = self.groups.entry(part.group).or_default();
        if let Some(hard_state) = &part.hard_state {
            state.hard_state = Some(hard_state.clone());
        }

        let mut has_start_moved = false;
        if let Some(start) = &part.start {
            has_start_moved =
                start.reset || state.start.as_ref().is_none_or(|previous| previous.index < start.index);
            state.start = Some(start.clone());
            if start.reset {
                self.index.clear(part.group);
                // Even entries beyond the new start are void, so they must not keep their segments alive.
                for segment in self.segments.values_mut() {
                    segment.last_index.remove(&part.group);
                }
            } else {
                self.index.compact(part.group, start.index);
            }
        }

        if let Some((first_index, last_index)) = part.span() {
            self.index.add(part.group, first_index, location);
            let segment =
                self.segments.get_mut(&location.segment).expect("the record's segment is registered");
            let highest = segment.last_index.entry(part.group).or_default();
            *highest = (*highest).max(last_index);
        }

        has_start_moved
    }

    /// Returns whether `part` changes its group's term or vote.
    pub(super) fn is_new_vote(&self, part: &GroupAppend) -> bool {
        let vote = |state: &HardState| (state.term, state.vote);
        let previous = self.groups.get(&part.group).and_then(|group| group.hard_state.as_ref()).map(vote);
        part.hard_state.as_ref().is_some_and(|state| Some(vote(state)) != previous)
    }

    /// Returns the oldest segment if it precedes segment `open` and no group needs its entries.
    pub(super) fn oldest_obsolete(&self, open: u64) -> Option<u64> {
        // Only the oldest segment qualifies, because recovery treats a gap as corruption.
        let (&number, segment) = self.segments.first_key_value()?;
        let needed = segment.last_index.iter().any(|(group, &last)| {
            self.groups
                .get(group)
                .and_then(|state| state.start.as_ref())
                .is_none_or(|start| last > start.index)
        });

        (number < open && !needed).then_some(number)
    }

    /// Returns parts with the current start and hard state of every group, to begin a new segment with.
    pub(super) fn state_checkpoint(&self) -> Vec<GroupAppend> {
        self.groups
            .iter()
            .map(|(&group, state)| GroupAppend {
                group,
                // Replaying the reset a second time would discard the entries appended since.
                start: state.start.clone().map(|start| LogStart { reset: false, ..start }),
                hard_state: state.hard_state.clone(),
                ..GroupAppend::default()
            })
            .collect()
    }
}
