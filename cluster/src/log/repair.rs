//! Repairs a log whose corrupt records are no longer needed, by discarding everything up to the last of them.
//!
//! The result is an ordinary log, so recovery, backups and tools need no notion of a gap. A repair that is
//! interrupted by a crash is repeated at the next start.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use raft::eraftpb::HardState;
use tollgate_disk::Disk;

use super::batch::{GroupAppend, LogStart};
use super::error::LogError;
use super::format::{self, RawRecord, RecordLocation, SEGMENT_HEADER_BYTES, SegmentHeader};
use super::recover::GroupReplay;
use super::scan::next_valid_record;
use super::segment::{parse_segment_name, segment_name};
use super::view::SnapshotMeta;
use crate::DatabaseId;
use crate::LAYOUT_VERSION;

/// The retained part of a segment.
struct Segment {
    number: u64,
    /// Never empty.
    records: Vec<RawRecord>,
    /// The bytes after the last record. They are preserved so that recovery still detects a torn write.
    tail: Bytes,
}

/// A repair that is known to lose nothing.
pub struct Repair<'a> {
    disk: &'a dyn Disk,
    directory: PathBuf,
    database: DatabaseId,
    /// The records after the last corrupt one.
    suffix: Vec<Segment>,
    /// The new start of the log, to be added to its last record.
    compaction: GroupAppend,
}

impl<'a> Repair<'a> {
    /// Plans a repair without changing any file. `snapshot` is a position that verified snapshots of the
    /// entire state have reached. Returns `None` if `group` may need a corrupt or missing record.
    pub fn plan(
        disk: &'a dyn Disk,
        directory: &Path,
        database: DatabaseId,
        group: u32,
        snapshot: &SnapshotMeta,
    ) -> Result<Option<Self>, LogError> {
        let suffix = valid_suffix(disk, directory, database)?;
        let compaction = compaction(&suffix, group, snapshot);
        let directory = directory.to_path_buf();
        Ok(compaction.map(|compaction| Self { disk, directory, database, suffix, compaction }))
    }

    /// Rewrites the log durably.
    pub fn apply(self) -> Result<(), LogError> {
        let (first, later) = self.suffix.split_first().expect("a planned repair retains a record");

        // Record the new log start before removing the segments that precede it.
        if let Some(last) = later.last() {
            self.rewrite(last, Some(&self.compaction))?;
        }

        for number in segment_numbers(self.disk, &self.directory)?.take_while(|&number| number < first.number)
        {
            let path = self.directory.join(segment_name(number));
            self.disk.remove(&path).map_err(LogError::io("remove", &path))?;
            self.disk.sync_dir(&self.directory).map_err(LogError::io("remove", &path))?;
        }

        // This removes the corrupt records of the first retained segment, and so completes the repair.
        self.rewrite(first, later.is_empty().then_some(&self.compaction))
    }

    /// Replaces a segment file atomically, adding `extra` to its last record.
    fn rewrite(&self, segment: &Segment, extra: Option<&GroupAppend>) -> Result<(), LogError> {
        let number = segment.number;
        let first_sequence = segment.records[0].location.sequence;
        let path = self.directory.join(segment_name(number));
        let draft = self.directory.join("repair.tmp");

        let header =
            SegmentHeader { version: LAYOUT_VERSION, number, first_sequence, database: self.database };
        let mut content = header.encode().to_vec();
        let mut buffer = Vec::new();

        for (count, record) in (1..).zip(&segment.records) {
            let parts = format::decode_payload(&record.payload)
                .map_err(|reason| LogError::corrupt(&path, record.location.offset, reason))?;
            let extra = if count == segment.records.len() { extra } else { None };
            // The checksum covers the offset, so a record that moves must be encoded again.
            let location = RecordLocation { offset: content.len() as u64, ..record.location };
            format::encode_record(parts.iter().chain(extra), location, &mut buffer)
                .map_err(|bytes| LogError::TooLarge { bytes, limit_bytes: format::PAYLOAD_BYTES_MAX })?;
            content.extend_from_slice(&buffer);
        }
        content.extend_from_slice(&segment.tail);

        // Sync before the rename, so that a crash leaves either the old segment or the complete new one.
        let replace = || {
            let file = self.disk.create(&draft)?;
            file.write_at(0, &content)?;
            file.sync()?;
            self.disk.rename(&draft, &path)?;
            self.disk.sync_dir(&self.directory)
        };

        replace().map_err(LogError::io("rewrite", &path))
    }
}

fn segment_numbers(disk: &dyn Disk, directory: &Path) -> Result<impl Iterator<Item = u64>, LogError> {
    let names = disk.list(directory).map_err(LogError::io("list", directory))?;
    Ok(names.into_iter().filter_map(|name| parse_segment_name(&name)))
}

/// Returns the longest run of consecutive valid records that reaches the end of the log.
fn valid_suffix(disk: &dyn Disk, directory: &Path, database: DatabaseId) -> Result<Vec<Segment>, LogError> {
    let mut suffix = Vec::new();
    let mut next_number = 0;
    let mut next_sequence = 0;

    for number in segment_numbers(disk, directory)? {
        let path = directory.join(segment_name(number));
        let bytes = disk.read(&path).map_err(LogError::io("read", &path))?;
        let header = SegmentHeader::decode(&bytes).ok();
        // A file of another version or database is not corrupt, and must not be discarded.
        if header
            .is_some_and(|found| found.version != LAYOUT_VERSION || found.database.conflicts_with(database))
        {
            return Ok(Vec::new());
        }

        let beginning = header.map(|header| (header.number, header.first_sequence));
        if number != next_number || beginning != Some((number, next_sequence)) {
            suffix.clear();
        }

        let mut records = Vec::new();
        let mut offset = SEGMENT_HEADER_BYTES;
        // The search skips corrupt bytes, so a lost record shows up as a gap in the sequence.
        while let Some(record) = next_valid_record(number, &bytes, offset) {
            if record.location.sequence != next_sequence {
                suffix.clear();
                records.clear();
            }

            offset = record.end();
            next_sequence = record.location.sequence.wrapping_add(1);
            records.push(record);
        }

        if !records.is_empty() {
            suffix.push(Segment { number, records, tail: bytes.slice(bytes.len().min(offset as usize)..) });
        }

        next_number = number.wrapping_add(1);
    }

    Ok(suffix)
}

/// Returns the part that turns `suffix` into a complete log, or `None` if something would be missing.
fn compaction(suffix: &[Segment], group: u32, snapshot: &SnapshotMeta) -> Option<GroupAppend> {
    let mut log = GroupReplay::default();
    let mut is_end_known = false;
    let mut is_vote_known = false;
    for record in suffix.iter().flat_map(|segment| &segment.records) {
        for part in
            format::decode_payload(&record.payload).ok()?.into_iter().filter(|part| part.group == group)
        {
            // A discarded record may have held the newest entries. That is ruled out only if a retained
            // record appends an entry or resets the log.
            is_end_known |= !part.entries.is_empty() || part.start().is_some_and(|start| start.reset);
            is_vote_known |= part.has_vote();
            log.apply(part).ok()?;
        }
    }

    let SnapshotMeta { index, term, members } = snapshot.clone();
    let start = match log.start.clone() {
        // The entries between the snapshot and the log start are gone.
        Some(start) if start.index > index => return None,
        // Keeping the current start keeps the older snapshots usable.
        Some(start) if log.check().is_ok() => LogStart { reset: false, ..start },
        // The snapshot can become the start only if it lies on this log.
        _ if index > log.last_index() => return None,
        _ if log.entries.iter().any(|entry| entry.index == index && entry.term != term) => return None,
        _ => LogStart { reset: false, index, term, members },
    };

    // A snapshot contains only committed entries (invariant 9).
    let hard_state = HardState { commit: log.hard_state.commit.max(start.index), ..log.hard_state.clone() };
    let part =
        GroupAppend { group, start: Some(start), hard_state: Some(hard_state), ..GroupAppend::default() };
    // Try the result, so that a repair never produces a log that recovery would reject.
    log.apply(part.clone()).ok()?;
    (is_end_known && is_vote_known && log.check().is_ok()).then_some(part)
}
