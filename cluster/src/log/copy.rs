//! Log access for backups and the scrub: pinned segment files, and a reader for their copies.
//!
//! A copied segment ends exactly at its last record. It cannot contain a torn write, so any invalid data is
//! corruption.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use tollgate_disk::DiskFile;

use super::batch::GroupAppend;
use super::format::{self, RECORD_ALIGN, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader};
use super::index::{Location, LogIndex};
use super::segment::{parse_segment_name, segment_name};
use crate::{UnsupportedVersion, check_layout};

/// An open segment file. Its first `bytes` bytes do not change while the [`LogFiles`] value exists, even if
/// the file is removed.
pub struct LogFile {
    /// The segment's number.
    pub number: u64,
    /// The end offset of the last record.
    pub bytes: u64,
    /// The open file.
    pub file: Arc<dyn DiskFile>,
}

impl LogFile {
    /// Verifies the header and every record, one at a time. `reader` reads the file from its start.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` or `UnexpectedEof` if the segment is corrupt.
    pub fn verify(&self, reader: &mut dyn Read) -> io::Result<()> {
        let corrupt = |offset: u64| {
            io::Error::new(io::ErrorKind::InvalidData, format!("invalid data at offset {offset}"))
        };
        let mut header = [0; SEGMENT_HEADER_BYTES as usize];
        reader.read_exact(&mut header)?;
        SegmentHeader::decode(&header).map_err(|_| corrupt(0))?;

        let mut offset = SEGMENT_HEADER_BYTES;
        while offset < self.bytes {
            let mut header = [0; RECORD_HEADER_BYTES];
            reader.read_exact(&mut header)?;
            let length = format::record_len(&header).filter(|&length| length as u64 <= self.bytes - offset);
            let length = length.ok_or_else(|| corrupt(offset))?;

            let mut record = header.to_vec();
            record.resize(length.next_multiple_of(RECORD_ALIGN as usize), 0);
            reader.read_exact(&mut record[RECORD_HEADER_BYTES..])?;
            record.truncate(length);

            let decoded = format::decode_record_exact(self.number, offset, &Bytes::from(record));
            offset = decoded.ok_or_else(|| corrupt(offset))?.end();
        }

        Ok(())
    }
}

/// A point-in-time view of the durable log, ending at a record boundary.
pub struct LogFiles {
    /// Consecutive segments, oldest first.
    pub segments: Vec<LogFile>,
    /// Each group's ID and the index after which its log starts.
    pub starts: Vec<(u32, u64)>,
    pub(super) index: Arc<LogIndex>,
    /// Guard that prevents the writer from recycling segment files.
    pub(super) _pin: Arc<()>,
}

impl LogFiles {
    /// Returns the segment number and offset of the record that contains a committed entry, or `None` if
    /// these files lack it.
    pub fn locate(&self, group: u32, index: u64) -> Option<(u64, u64)> {
        let Location { segment, offset } = self.index.location(group, index)?;
        let is_pinned = self.segments.iter().any(|file| file.number == segment && offset < file.bytes);
        is_pinned.then_some((segment, offset))
    }
}

/// Returns the file name of a segment.
#[must_use]
pub fn segment_file_name(number: u64) -> String {
    segment_name(number)
}

/// Parses the segment number from a file name.
#[must_use]
pub fn segment_of_file(name: &str) -> Option<u64> {
    parse_segment_name(name)
}

/// A reader of copied segments that checks that each segment continues the previous one.
#[derive(Debug, Default)]
pub struct CopiedLog {
    /// The expected segment number and first sequence number of the next segment.
    next: Option<(u64, u64)>,
}

/// The reason that a copied segment is unreadable.
#[derive(Debug, thiserror::Error)]
pub enum CopiedLogError {
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
    #[error(
        "found segment {} starting at record {}, expected segment {} starting at record {}",
        .found.0, .found.1, .expected.0, .expected.1
    )]
    Gap { found: (u64, u64), expected: (u64, u64) },
    #[error("{0}")]
    Corrupt(String),
}

impl CopiedLog {
    /// Reads the next segment and calls `visit` with the sequence number and parts of each record.
    ///
    /// # Errors
    ///
    /// Returns the first problem. All records before it have been visited.
    pub fn read(
        &mut self,
        segment: &Bytes,
        visit: &mut dyn FnMut(u64, Vec<GroupAppend>),
    ) -> Result<(), CopiedLogError> {
        let header =
            SegmentHeader::decode(segment).map_err(|reason| CopiedLogError::Corrupt(reason.to_string()))?;
        check_layout(header.version)?;

        let found = (header.number, header.first_sequence);
        if let Some(expected) = self.next
            && found != expected
        {
            return Err(CopiedLogError::Gap { found, expected });
        }

        self.read_records(header.number, segment, SEGMENT_HEADER_BYTES, header.first_sequence, visit)
    }

    /// Like [`CopiedLog::read`], but switches to another log, at the record at `offset` of segment `number`.
    /// The bytes of `segment` before that offset are ignored.
    pub fn read_from(
        &mut self,
        number: u64,
        segment: &Bytes,
        offset: u64,
        visit: &mut dyn FnMut(u64, Vec<GroupAppend>),
    ) -> Result<(), CopiedLogError> {
        let first = format::decode_record(number, segment, offset)
            .ok_or_else(|| CopiedLogError::Corrupt(format!("the record at offset {offset} is corrupt")))?;
        self.read_records(number, segment, offset, first.location.sequence, visit)
    }

    fn read_records(
        &mut self,
        number: u64,
        segment: &Bytes,
        mut offset: u64,
        mut sequence: u64,
        visit: &mut dyn FnMut(u64, Vec<GroupAppend>),
    ) -> Result<(), CopiedLogError> {
        while offset < segment.len() as u64 {
            let record = format::decode_record(number, segment, offset)
                .filter(|record| record.location.sequence == sequence)
                .ok_or_else(|| {
                    CopiedLogError::Corrupt(format!("record {sequence} at offset {offset} is corrupt"))
                })?;

            visit(sequence, format::decode_payload(&record.payload).map_err(CopiedLogError::Corrupt)?);
            offset = record.end();
            sequence += 1;
        }

        self.next = Some((number + 1, sequence));
        Ok(())
    }
}
