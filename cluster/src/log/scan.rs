//! Scans log segments for valid records and distinguishes a torn tail from corruption.
//!
//! Recovery and inspection share this code. It never writes, and accepts arbitrary input without panicking.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use tollgate_disk::Disk;

use super::error::LogError;
use super::format::{self, RECORD_ALIGN, RawRecord, SEGMENT_HEADER_BYTES, SegmentHeader};
use super::segment::{parse_segment_name, segment_name};
use crate::check_layout;

/// A segment file and its header.
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    pub(super) header: SegmentHeader,
    pub(super) bytes: Bytes,
}

/// The end of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) segment: u64,
    /// The end offset of the last valid record.
    pub(super) offset: u64,
    /// Whether a torn or corrupt record follows.
    pub(super) torn: bool,
}

/// Opens all segments of a directory, oldest first, and checks that none is missing.
pub(super) fn read_segments(disk: &dyn Disk, directory: &Path) -> Result<Vec<SegmentFile>, LogError> {
    let names = disk.list(directory).map_err(LogError::io("list", directory))?;
    let mut segments: Vec<SegmentFile> = Vec::new();
    for number in names.iter().filter_map(|name| parse_segment_name(name)) {
        let path = directory.join(segment_name(number));
        let bytes = disk.read(&path).map_err(LogError::io("read", &path))?;
        let header = SegmentHeader::decode(&bytes).map_err(|reason| LogError::corrupt(&path, 0, reason))?;
        if let Err(error) = check_layout(header.version) {
            return Err(LogError::Version { path, error });
        }

        if header.number != number {
            return Err(LogError::corrupt(
                &path,
                16,
                format!(
                    "the header has segment number {}, which does not match the file name",
                    header.number
                ),
            ));
        }

        if let Some(previous) = segments.last() {
            if previous.header.number + 1 != number {
                let reason = format!("segment {} is missing", previous.header.number + 1);
                return Err(LogError::corrupt(&path, 0, reason));
            }

            if header.first_sequence < previous.header.first_sequence {
                return Err(LogError::corrupt(
                    &path,
                    24,
                    "the segment starts at a lower sequence number than the previous segment",
                ));
            }
        }

        segments.push(SegmentFile { path, header, bytes });
    }

    Ok(segments)
}

/// Calls `visit` for each record in order. Returns the end of the log, or `None` if there are no segments.
pub(super) fn scan(
    segments: &[SegmentFile],
    visit: &mut dyn FnMut(&SegmentFile, RawRecord) -> Result<(), LogError>,
) -> Result<Option<Tail>, LogError> {
    let mut tail = None;
    for (position, segment) in segments.iter().enumerate() {
        let next_first = segments.get(position + 1).map(|next| next.header.first_sequence);
        tail = Some(scan_segment(segment, next_first, visit)?);
    }
    Ok(tail)
}

fn scan_segment(
    segment: &SegmentFile,
    next_first: Option<u64>,
    visit: &mut dyn FnMut(&SegmentFile, RawRecord) -> Result<(), LogError>,
) -> Result<Tail, LogError> {
    let number = segment.header.number;
    let mut offset = SEGMENT_HEADER_BYTES;
    let mut expected = segment.header.first_sequence;

    // The next segment's header defines where this one ends, whatever bytes follow.
    while next_first.is_none_or(|next| expected < next) {
        match format::decode_record(number, &segment.bytes, offset) {
            Some(record) if record.location.sequence == expected => {
                offset = record.end();
                expected += 1;
                visit(segment, record)?;
            }
            _ => break,
        }
    }

    // A segment is synced before the next one is created, so only the last one can have a torn write.
    if let Some(next) = next_first {
        if expected < next {
            let reason =
                format!("record {expected} is invalid, but the next segment starts at record {next}");
            return Err(LogError::corrupt(&segment.path, offset, reason));
        }
        return Ok(Tail { segment: number, offset, torn: false });
    }

    let torn = check_tail(segment, offset, expected)?;
    Ok(Tail { segment: number, offset, torn })
}

/// Returns whether a torn write of record `missing` starts at offset `end`. Fails if a later record proves
/// that the missing one was durable, which means that the log is corrupt.
fn check_tail(segment: &SegmentFile, end: u64, missing: u64) -> Result<bool, LogError> {
    let bytes = &segment.bytes;
    let mut from = end;
    while let Some(record) = next_valid_record(segment.header.number, bytes, from) {
        from = record.end();
        // A later record alone proves nothing, because unsynced writes can reach the disk in any order.
        if record.location.synced >= missing {
            let offset = record.location.offset;
            let reason = format!(
                "record {missing} is invalid, but record {} at offset {offset} shows that it was durable",
                record.location.sequence
            );
            return Err(LogError::corrupt(&segment.path, end, reason));
        }
    }

    Ok(format::is_remnant_of(missing, bytes.get(end as usize..).unwrap_or_default()))
}

/// Returns the first valid record of a segment at or after offset `from`.
pub(super) fn next_valid_record(segment: u64, bytes: &Bytes, from: u64) -> Option<RawRecord> {
    memchr::memmem::find_iter(bytes.get(from as usize..)?, &format::RECORD_MAGIC)
        .map(|found| from + found as u64)
        .filter(|offset| offset.is_multiple_of(RECORD_ALIGN))
        .find_map(|offset| format::decode_record(segment, bytes, offset))
}
