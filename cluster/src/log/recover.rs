//! Startup recovery: rebuilds the state of each Raft group from the write-ahead log, without copying entry
//! payloads.
//!
//! An invalid last record is truncated. Any other corruption is an error that names its location.

use super::{
    batch::{GroupAppend, LogStart, Position},
    error::LogError,
    format,
    index::{Location, LogIndex},
    metadata::LogMetadata,
    receipt::ReceiptFile,
    scan::{self, SegmentFile, Tail},
    segment::{SparePool, parse_spare_name, segment_name},
    writer::{LogConfig, LogWriter},
};
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, HardState};
use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::Arc,
};
use tollgate_disk::Disk;

/// The recovered log of one Raft group.
#[derive(Clone)]
pub struct RecoveredGroup {
    /// The Raft group ID.
    pub group: u32,
    pub(crate) state: GroupReplay,
    pub(crate) index: Arc<LogIndex>,
}

impl RecoveredGroup {
    /// Returns the start of the group's log, or `None` for a new group.
    #[must_use]
    pub fn start(&self) -> Option<&LogStart> {
        self.state.start.as_ref()
    }

    /// Returns the index of the last entry, or the start index if the log is empty.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.state.last_index()
    }

    /// Returns whether the group had several members at any point of this log.
    pub fn has_peers(&self) -> bool {
        self.start().is_some_and(|start| !start.members.is_single_member())
            || self.state.entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal)
    }

    /// Returns the stored commit index. Later entries may also be committed.
    #[must_use]
    pub fn committed_index(&self) -> u64 {
        self.state.hard_state.commit
    }

    /// Returns the term at `index`, or `None` if that is neither an entry nor the log start.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.state.term_of(index)
    }

    /// Returns the index and payload of each data entry in order, skipping Raft no-ops and membership
    /// changes.
    pub fn blocks(&self) -> impl Iterator<Item = (u64, &Bytes)> {
        let is_block = |entry: &&Entry| entry.entry_type == EntryType::EntryNormal && !entry.data.is_empty();
        self.state.entries.iter().filter(is_block).map(|entry| (entry.index, &entry.data))
    }

    /// Returns the index, term and payload of every entry in order, including uncommitted ones. Intended for
    /// tools and tests.
    pub fn entries(&self) -> impl Iterator<Item = (u64, u64, &Bytes)> {
        self.state.entries.iter().map(|entry| (entry.index, entry.term, &entry.data))
    }
}

/// The state of a group, rebuilt by replaying records.
#[derive(Debug, Default, Clone)]
pub(crate) struct GroupReplay {
    pub(crate) start: Option<LogStart>,
    pub(crate) hard_state: HardState,
    /// All entries after `start`, in order.
    pub(crate) entries: VecDeque<Entry>,
    /// Upper bound of the entries that may have been acknowledged and then lost with a truncated tail.
    pub(crate) vote_floor: Option<Position>,
}

impl GroupReplay {
    pub(crate) fn last_index(&self) -> u64 {
        let start = self.start.as_ref().map_or(0, |start| start.index);
        self.entries.back().map_or(start, |entry| entry.index)
    }

    /// Returns the term at `index`, or `None` if that is neither an entry nor the log start.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        let start = self.start.as_ref()?;
        if index == start.index {
            return Some(start.term);
        }

        let position = index.checked_sub(start.index + 1)?;
        self.entries.get(usize::try_from(position).ok()?).map(|entry| entry.term)
    }

    /// Checks that the entries begin directly after the log start and reach the commit index.
    pub(super) fn check(&self) -> Result<(), String> {
        let start = self.start.as_ref().map_or(0, |start| start.index);
        if let Some(first) = self.entries.front().filter(|first| first.index != start + 1) {
            return Err(format!("entries {} to {} are missing", start + 1, first.index - 1));
        }

        let commit = self.hard_state.commit;
        let last_index = self.last_index();
        if commit > last_index {
            return Err(format!("entries up to {commit} are committed, but the log ends at {last_index}"));
        }

        Ok(())
    }

    /// Applies one part of a record. Fails if an entry is at or before the log start.
    pub(super) fn apply(&mut self, part: GroupAppend) -> Result<(), String> {
        if let Some(start) = part.start {
            if start.reset {
                self.entries.clear();
            }
            while self.entries.front().is_some_and(|entry| entry.index <= start.index) {
                self.entries.pop_front();
            }
            self.start = Some(start);
        }

        let start_index = self.start.as_ref().map_or(0, |start| start.index);
        for entry in part.entries {
            if entry.index <= start_index {
                return Err(format!("entry {} is not after the log start at {start_index}", entry.index));
            }

            // The log is append-only, so a repeated index means that a new leader replaced those entries.
            while self.entries.back().is_some_and(|last| last.index >= entry.index) {
                self.entries.pop_back();
            }

            if entry.index != self.last_index() + 1 {
                // The missing entries were in a removed segment. A later record moves the log start past this
                // gap.
                self.entries.clear();
            }

            self.entries.push_back(entry);
        }

        if let Some(hard_state) = part.hard_state {
            self.hard_state = hard_state;
        }

        Ok(())
    }
}

/// The replayed state of all groups.
#[derive(Default)]
pub(super) struct LogReplay(BTreeMap<u32, GroupReplay>);

impl LogReplay {
    /// Returns the groups for inspection. Their index is empty, so they cannot read entries from disk.
    pub(super) fn into_recovered(self) -> Vec<RecoveredGroup> {
        let recovered = |(group, state)| RecoveredGroup { group, state, index: Arc::default() };
        self.0.into_iter().map(recovered).collect()
    }

    /// Applies the parts of the record at `offset` of a segment.
    pub(super) fn apply(
        &mut self,
        parts: Vec<GroupAppend>,
        segment: &SegmentFile,
        offset: u64,
    ) -> Result<(), LogError> {
        for part in parts {
            let group = part.group;
            self.0.entry(group).or_default().apply(part).map_err(|reason| {
                LogError::corrupt(&segment.path, offset, format!("group {group}: {reason}"))
            })?;
        }
        Ok(())
    }

    /// Checks each group once all records are read.
    pub(super) fn check(&self, segments: &[SegmentFile]) -> Result<(), LogError> {
        for (number, group) in &self.0 {
            let first_segment = segments.first().expect("a log with groups has at least one segment");
            group.check().map_err(|reason| {
                LogError::corrupt(&first_segment.path, 0, format!("group {number}: {reason}"))
            })?;
        }
        Ok(())
    }
}

/// Recovery statistics, for logging and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Segments read.
    pub segments: usize,
    /// Records read.
    pub records: u64,
    /// Bytes of segments read.
    pub bytes: u64,
    /// File name and offset of a torn write that was truncated.
    pub torn: Option<(String, u64)>,
}

/// An open log: its writer and the recovered state of each group.
pub struct OpenedLog {
    /// The writer, to be moved to the log thread.
    pub writer: LogWriter,
    /// Recovery statistics.
    pub report: RecoveryReport,
    groups: LogReplay,
    index: Arc<LogIndex>,
}

impl OpenedLog {
    /// Returns the IDs of the recovered groups that have not been taken yet.
    #[must_use]
    pub fn groups(&self) -> Vec<u32> {
        self.groups.0.keys().copied().collect()
    }

    /// Removes and returns a group's recovered state, which is empty for a new group.
    pub fn take_group(&mut self, group: u32) -> RecoveredGroup {
        let state = self.groups.0.remove(&group).unwrap_or_default();
        RecoveredGroup { group, state, index: self.index.clone() }
    }
}

/// Opens and recovers the write-ahead log in `directory`, creating the directory if necessary.
///
/// # Errors
///
/// Fails on I/O errors, corruption, an unsupported format version, or segments of another database.
pub fn open(disk: Arc<dyn Disk>, directory: &Path, config: LogConfig) -> Result<OpenedLog, LogError> {
    open_checked(disk, directory, config, 0, |_| Ok(()))
}

/// Opens the log like [`open`], but first passes the last index of `group` to `check`.
///
/// # Errors
///
/// Fails like [`open`], or with the error of `check`. In that case, the files are unchanged.
pub fn open_checked<E: From<LogError>>(
    disk: Arc<dyn Disk>,
    directory: &Path,
    config: LogConfig,
    group: u32,
    check: impl FnOnce(u64) -> Result<(), E>,
) -> Result<OpenedLog, E> {
    disk.create_dir(directory).map_err(LogError::io("create", directory))?;
    let segments = scan::read_segments(&*disk, directory)?;
    if let Some(segment) =
        segments.iter().find(|segment| segment.header.database.conflicts_with(config.database))
    {
        return Err(LogError::OtherDatabase { path: segment.path.clone() }.into());
    }

    let index = Arc::new(LogIndex::default());
    let mut groups = LogReplay::default();
    let mut metadata = LogMetadata::new(index.clone());
    for segment in &segments {
        // Recovered entries point into the mapped file, so it must never be recycled.
        metadata.add_segment(segment.header.number, true);
    }

    // The first record that no later one proves to be durable.
    let mut unsynced = None;
    let tail = scan::scan(&segments, &mut |segment, record| {
        let position = record.location;
        let parts = format::decode_payload(&record.payload)
            .map_err(|reason| LogError::corrupt(&segment.path, position.offset, reason))?;
        let location = Location { segment: position.segment, offset: position.offset };
        if position.sequence.checked_sub(1) == Some(position.synced) {
            unsynced = Some(location);
        }

        metadata.add_record(location, position.sequence, record.end());

        for part in &parts {
            metadata.add_part(part, location);
        }

        groups.apply(parts, segment, position.offset)
    })?;

    // A gap is an error only now, because any later record could have moved the log start past it.
    groups.check(&segments)?;
    check(groups.0.get(&group).map_or(0, |state| state.last_index()))?;

    if let Some(last) = segments.last() {
        // The newest segment may have no valid record, but its header still continues the sequence.
        metadata.last_sequence = metadata.last_sequence.max(last.header.first_sequence - 1);
    }

    let report = RecoveryReport {
        segments: segments.len(),
        records: metadata.last_sequence,
        bytes: segments.iter().map(|segment| segment.bytes.len() as u64).sum(),
        torn: tail.as_ref().filter(|tail| tail.torn).map(|tail| (segment_name(tail.segment), tail.offset)),
    };

    // The receipt must record a torn tail before `reopen_segments` truncates it.
    let mut receipt = None;
    if let Some(group) = config.replicated_group {
        let mut file = ReceiptFile::open(&*disk, directory, group)?;
        file.recover(groups.0.get_mut(&group), metadata.last_sequence, report.torn.is_some())?;
        receipt = Some(file);
    }
    reopen_segments(&*disk, &segments, tail.as_ref(), unsynced, &index)?;
    drop(segments);

    let spares = Arc::new(SparePool::new(disk.clone(), directory.to_path_buf()));
    for name in disk.list(directory).map_err(LogError::io("list", directory))? {
        if let Some(number) = parse_spare_name(&name) {
            spares.adopt(number, config.segment_bytes)?;
        }
    }

    while spares.ready_count() < config.spares_at_open {
        spares.begin(disk.clone(), config.segment_bytes)?.fill()?;
    }

    let writer = LogWriter::new(config, metadata, spares, receipt);
    Ok(OpenedLog { writer, report, groups, index })
}

/// Opens the segments, adds them to the index, and truncates the last one at the end of the log.
///
/// Truncation frees unused space and removes a torn write. It is not required for correctness, because the
/// next segment's header records where the log continues.
fn reopen_segments(
    disk: &dyn Disk,
    segments: &[SegmentFile],
    tail: Option<&Tail>,
    unsynced: Option<Location>,
    index: &LogIndex,
) -> Result<(), LogError> {
    for segment in segments {
        let number = segment.header.number;
        let file = disk.open(&segment.path).map_err(LogError::io("open", &segment.path))?;
        if let Some(tail) = tail
            && tail.segment == number
        {
            if tail.offset < segment.bytes.len() as u64 {
                file.set_len(tail.offset).map_err(LogError::io("truncate", &segment.path))?;
            }

            // Recovered records count as durable, but a killed process may have left them in the page cache.
            // After a failed sync they are marked clean there, so a sync alone would skip them.
            if let Some(first) = unsynced.filter(|first| first.segment == number) {
                let end = segment.bytes.len().min(tail.offset as usize);
                let records = segment.bytes[first.offset as usize..end].to_vec();
                file.write_at(first.offset, &records).map_err(LogError::io("write", &segment.path))?;
            }
            file.sync().map_err(LogError::io("sync", &segment.path))?;
        }

        index.add_segment(number, file);
    }

    Ok(())
}
