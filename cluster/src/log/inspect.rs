//! Read-only inspection of a log directory, for `tollgate log inspect` and `tollgate log verify`.

use std::path::Path;

use raft::eraftpb::EntryType;
use tollgate_disk::Disk;

use super::batch::GroupAppend;
use super::error::LogError;
use super::format::{self, RawRecord};
use super::recover::{LogReplay, RecoveredGroup};
use super::scan::{self, SegmentFile};
use super::segment::segment_name;

/// A summary of a segment file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The database that wrote the segment.
    pub database: crate::DatabaseId,
    /// The file name.
    pub file: String,
    /// The segment number.
    pub number: u64,
    /// The sequence number of the first record.
    pub first_sequence: u64,
    /// The file size.
    pub bytes: u64,
}

/// A summary of a record, which holds one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordSummary {
    /// File name of its segment.
    pub file: String,
    /// Offset in the segment, in bytes.
    pub offset: u64,
    /// The sequence number.
    pub sequence: u64,
    /// The payload size.
    pub payload_bytes: usize,
    /// The parts of the batch.
    pub groups: Vec<GroupSummary>,
}

/// A group's part of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSummary {
    /// The Raft group ID.
    pub group: u32,
    /// `(reset, index, term)`, if the part sets the start of the group's log.
    pub start: Option<(bool, u64, u64)>,
    /// `(term, vote, commit)`, if the part contains a hard state.
    pub hard_state: Option<(u64, u64, u64)>,
    /// The entries in the part.
    pub entries: Vec<EntrySummary>,
}

/// A summary of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntrySummary {
    /// Index in the group's log.
    pub index: u64,
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Whether the entry is a membership change.
    pub membership: bool,
    /// The payload size.
    pub data_bytes: usize,
}

/// Totals of a log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogReport {
    /// The segments, oldest first.
    pub segments: Vec<SegmentSummary>,
    /// The number of valid records.
    pub records: u64,
    /// The number of entries in those records.
    pub entries: u64,
    /// File name and offset of a torn write after the last valid record.
    pub torn: Option<(String, u64)>,
}

/// A log that passes recovery.
pub struct ValidLog {
    /// Summary statistics.
    pub report: LogReport,
    /// The recovered state of each group.
    pub groups: Vec<RecoveredGroup>,
}

/// Calls `visit` for each record in order, then returns the totals.
///
/// # Errors
///
/// Fails with the same error as recovery if the log is corrupt or unreadable.
pub fn inspect(
    disk: &dyn Disk,
    directory: &Path,
    visit: &mut dyn FnMut(RecordSummary),
) -> Result<LogReport, LogError> {
    read(disk, directory, visit).map(|log| log.report)
}

/// Reads the whole log and runs the same checks as recovery.
///
/// # Errors
///
/// Fails if the log is corrupt or unreadable.
pub fn verify(disk: &dyn Disk, directory: &Path) -> Result<ValidLog, LogError> {
    read(disk, directory, &mut |_| ())
}

fn read(
    disk: &dyn Disk,
    directory: &Path,
    visit: &mut dyn FnMut(RecordSummary),
) -> Result<ValidLog, LogError> {
    let segments = scan::read_segments(disk, directory)?;
    let mut report = LogReport {
        segments: segments
            .iter()
            .map(|segment| SegmentSummary {
                database: segment.header.database,
                file: segment_name(segment.header.number),
                number: segment.header.number,
                first_sequence: segment.header.first_sequence,
                bytes: segment.bytes.len() as u64,
            })
            .collect(),
        ..LogReport::default()
    };

    let mut groups = LogReplay::default();
    let tail = scan::scan(&segments, &mut |segment, record| {
        let parts = format::decode_payload(&record.payload)
            .map_err(|reason| LogError::corrupt(&segment.path, record.location.offset, reason))?;
        let summary = summarize(segment, &record, &parts);
        report.records += 1;
        report.entries += parts.iter().map(|part| part.entries.len() as u64).sum::<u64>();
        groups.apply(parts, segment, record.location.offset)?;
        visit(summary);
        Ok(())
    })?;

    groups.check(&segments)?;
    report.torn = tail.filter(|tail| tail.torn).map(|tail| (segment_name(tail.segment), tail.offset));
    Ok(ValidLog { report, groups: groups.into_recovered() })
}

fn summarize(segment: &SegmentFile, record: &RawRecord, parts: &[GroupAppend]) -> RecordSummary {
    let groups = parts
        .iter()
        .map(|part| GroupSummary {
            group: part.group,
            start: part.start.as_ref().map(|start| (start.reset, start.index, start.term)),
            hard_state: part.hard_state.as_ref().map(|state| (state.term, state.vote, state.commit)),
            entries: part
                .entries
                .iter()
                .map(|entry| EntrySummary {
                    index: entry.index,
                    term: entry.term,
                    membership: entry.entry_type == EntryType::EntryConfChangeV2,
                    data_bytes: entry.data.len(),
                })
                .collect(),
        })
        .collect();

    RecordSummary {
        file: segment_name(segment.header.number),
        offset: record.location.offset,
        sequence: record.location.sequence,
        payload_bytes: record.payload.len(),
        groups,
    }
}
