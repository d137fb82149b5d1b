//! An index from log entries to the records that contain them on disk.
//!
//! The log thread updates it, and a `LogView` uses it to read entries that are no longer cached. This is the
//! only state that they share, and the lock is never held during I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use raft::eraftpb::Entry;
use rustc_hash::FxHashMap;
use tollgate_disk::DiskFile;

use super::format::{self, RECORD_HEADER_BYTES};

/// The location of a record on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) segment: u64,
    pub(super) offset: u64,
}

/// Consecutive entries of one group stored in the same record, from `first_index` up to the next run.
#[derive(Debug, Clone, Copy)]
struct Run {
    first_index: u64,
    location: Location,
}

struct EntryLocation {
    location: Location,
    file: Arc<dyn DiskFile>,
    indexes: Range<u64>,
}

#[derive(Default)]
struct Inner {
    groups: FxHashMap<u32, VecDeque<Run>>,
    files: BTreeMap<u64, Arc<dyn DiskFile>>,
}

/// Shared map from (group, index) to the record on disk.
#[derive(Default)]
pub(crate) struct LogIndex(Mutex<Inner>);

impl LogIndex {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("log index mutex poisoned")
    }

    pub(super) fn add_segment(&self, segment: u64, file: Arc<dyn DiskFile>) {
        self.inner().files.insert(segment, file);
    }

    /// Returns the open file of a segment, if the segment exists.
    pub(super) fn file(&self, segment: u64) -> Option<Arc<dyn DiskFile>> {
        self.inner().files.get(&segment).cloned()
    }

    pub(super) fn remove_segment(&self, segment: u64) {
        self.inner().files.remove(&segment);
    }

    /// Records that entries from `first_index` onward are at `location`, replacing their previous locations.
    pub(super) fn add(&self, group: u32, first_index: u64, location: Location) {
        let mut inner = self.inner();
        let runs = inner.groups.entry(group).or_default();
        // A new leader can overwrite an uncommitted suffix. The old entries stay on disk, unreferenced.
        while runs.back().is_some_and(|run| run.first_index >= first_index) {
            runs.pop_back();
        }

        runs.push_back(Run { first_index, location });
    }

    /// Removes the runs that contain no entry after `index`.
    pub(super) fn compact(&self, group: u32, index: u64) {
        let mut inner = self.inner();
        let Some(runs) = inner.groups.get_mut(&group) else { return };
        // A run ends where the next one starts, so the last run is always retained.
        while runs.get(1).is_some_and(|next| next.first_index <= index + 1) {
            runs.pop_front();
        }
    }

    /// Removes all entries of a group.
    pub(super) fn clear(&self, group: u32) {
        self.inner().groups.remove(&group);
    }

    /// Returns the record that contains an entry, and the range of entry indexes for which that record is
    /// still current.
    fn locate(&self, group: u32, index: u64) -> Option<EntryLocation> {
        let inner = self.inner();
        let runs = inner.groups.get(&group)?;
        let after = runs.partition_point(|run| run.first_index <= index);
        let run = runs.get(after.checked_sub(1)?)?;
        let file = inner.files.get(&run.location.segment)?.clone();
        let end = runs.get(after).map_or(u64::MAX, |next| next.first_index);
        debug_assert!((run.first_index..=end).contains(&index), "the runs are sorted by their first index");
        Some(EntryLocation { location: run.location, file, indexes: run.first_index..end })
    }

    /// Returns the location of the record that contains an entry.
    pub(super) fn location(&self, group: u32, index: u64) -> Option<Location> {
        self.locate(group, index).map(|entry| entry.location)
    }

    /// Reads the record that contains entry `index` and returns the group's entries in it, except overwritten
    /// ones.
    pub(super) fn read(&self, group: u32, index: u64) -> Result<Vec<Entry>, String> {
        let EntryLocation { location, file, indexes } = self
            .locate(group, index)
            .ok_or_else(|| format!("entry {index} of group {group} not found in the log"))?;
        let with_location =
            |problem: &str| format!("{problem} (segment {}, offset {})", location.segment, location.offset);

        let mut header = [0u8; RECORD_HEADER_BYTES];
        file.read_at(location.offset, &mut header).map_err(|error| with_location(&error.to_string()))?;
        let record_bytes =
            format::record_len(&header).ok_or_else(|| with_location("invalid record header"))?;
        let mut record = vec![0u8; record_bytes];
        file.read_at(location.offset, &mut record).map_err(|error| with_location(&error.to_string()))?;

        let record = format::decode_record_exact(location.segment, location.offset, &Bytes::from(record))
            .ok_or_else(|| with_location("record checksum mismatch"))?;

        let mut entries: Vec<Entry> = Vec::new();
        for part in format::decode_payload(&record.payload)?.into_iter().filter(|part| part.group == group) {
            if let Some(first) = part.entries.first() {
                entries.retain(|entry| entry.index < first.index); // later parts overwrite earlier ones
            }
            entries.extend(part.entries);
        }

        // A later record may have overwritten the last entries of this one.
        entries.retain(|entry| indexes.contains(&entry.index));
        Ok(entries)
    }
}
