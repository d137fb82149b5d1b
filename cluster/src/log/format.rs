//! The write-ahead log's on-disk format (see `docs/internals/storage-format.md`).
//!
//! These functions perform no I/O, and the decoders accept arbitrary input without panicking.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, HardState};
use rkyv::rancor;
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

use super::batch::{GroupAppend, LogStart, Membership};
use crate::DatabaseId;

pub(super) const SEGMENT_HEADER_BYTES: u64 = 64;
pub(super) const RECORD_HEADER_BYTES: usize = 32;
/// Records start at multiples of this.
pub(super) const RECORD_ALIGN: u64 = 8;
/// Maximum payload size of a record, well within the range of rkyv's 32-bit relative pointers.
pub(super) const PAYLOAD_BYTES_MAX: usize = 1 << 30;

const SEGMENT_MAGIC: [u8; 8] = *b"TOLLGLOG";
pub(super) const RECORD_MAGIC: [u8; 4] = *b"TGLR";

// The archived types. Do not modify them: add types for a new version instead.

#[derive(Archive, Serialize)]
struct BatchV1<'a> {
    groups: Vec<GroupV1<'a>>,
}

#[derive(Archive, Serialize)]
struct GroupV1<'a> {
    group: u32,
    start: Option<StartV1>,
    entries: Vec<EntryV1<'a>>,
    hard_state: Option<HardStateV1>,
}

#[derive(Archive, Serialize)]
struct StartV1 {
    reset: bool,
    index: u64,
    term: u64,
    members: MembersV1,
}

#[derive(Archive, Serialize)]
struct MembersV1 {
    voters: Vec<u64>,
    voters_outgoing: Vec<u64>,
    learners: Vec<u64>,
    learners_next: Vec<u64>,
    auto_leave: bool,
}

#[derive(Archive, Serialize)]
struct EntryV1<'a> {
    index: u64,
    term: u64,
    kind: u8,
    #[rkyv(with = InlineAsBox)]
    data: &'a [u8],
}

#[derive(Archive, Serialize)]
struct HardStateV1 {
    term: u64,
    vote: u64,
    commit: u64,
}

const KIND_BLOCK: u8 = 0;
const KIND_MEMBERSHIP: u8 = 1;

/// Maximum segment number, sequence number or log index. Larger values are treated as corruption, so
/// incrementing a decoded value cannot overflow.
pub(super) const COUNT_MAX: u64 = i64::MAX as u64;

/// The header of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) version: u32,
    pub(super) number: u64,
    pub(super) first_sequence: u64,
    pub(super) database: DatabaseId,
}

impl SegmentHeader {
    pub(super) fn encode(self) -> [u8; SEGMENT_HEADER_BYTES as usize] {
        let mut bytes = [0u8; SEGMENT_HEADER_BYTES as usize];
        bytes[0..8].copy_from_slice(&SEGMENT_MAGIC);
        bytes[8..12].copy_from_slice(&self.version.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.first_sequence.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.database.0.to_le_bytes());

        let crc = Self::crc(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes and validates the header at the start of a segment.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let Some(bytes) = bytes.get(..SEGMENT_HEADER_BYTES as usize) else {
            return Err("the segment is shorter than its header");
        };

        if bytes[0..8] != SEGMENT_MAGIC {
            return Err("the segment does not begin with TOLLGLOG");
        }
        if read_u32(bytes, 12) != Self::crc(bytes) {
            return Err("segment header checksum mismatch");
        }

        let number = read_u64(bytes, 16);
        let first_sequence = read_u64(bytes, 24);
        if number > COUNT_MAX {
            return Err("segment number is out of range");
        }
        if first_sequence == 0 || first_sequence > COUNT_MAX {
            return Err("first sequence number is out of range");
        }

        Ok(Self {
            version: read_u32(bytes, 8),
            number,
            first_sequence,
            database: DatabaseId(read_u32(bytes, 32)),
        })
    }

    fn crc(bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&bytes[0..12]), &bytes[16..64])
    }
}

/// The position and sequence number of a log record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) sequence: u64,
    /// The sequence number of the last record that was durable when this one was written.
    pub(super) synced: u64,
}

/// A record whose checksum matches.
#[derive(Debug, Clone)]
pub(super) struct RawRecord {
    pub(super) location: RecordLocation,
    pub(super) payload: Bytes,
}

impl RawRecord {
    /// Returns the offset of the next record in the segment.
    pub(super) fn end(&self) -> u64 {
        let end = self.location.offset + (RECORD_HEADER_BYTES + self.payload.len()) as u64;
        end.next_multiple_of(RECORD_ALIGN)
    }
}

/// Replaces the content of `buffer` with a padded record that contains `groups`.
///
/// Returns the payload size in bytes, as `Err` if it exceeds [`PAYLOAD_BYTES_MAX`].
pub(super) fn encode_record<'a>(
    groups: impl Iterator<Item = &'a GroupAppend>,
    location: RecordLocation,
    buffer: &mut Vec<u8>,
) -> Result<usize, usize> {
    debug_assert!(location.offset.is_multiple_of(RECORD_ALIGN), "recovery only searches aligned offsets");

    let batch = BatchV1 { groups: groups.map(archive_group).collect() };
    buffer.clear();
    // The header is filled in afterward, because it depends on the payload's size and checksum.
    buffer.resize(RECORD_HEADER_BYTES, 0);

    *buffer = rkyv::api::high::to_bytes_in::<_, rancor::Panic>(&batch, std::mem::take(buffer))
        .expect("serializing into a Vec cannot fail");

    let payload_bytes = buffer.len() - RECORD_HEADER_BYTES;
    if payload_bytes > PAYLOAD_BYTES_MAX {
        return Err(payload_bytes);
    }

    buffer[0..4].copy_from_slice(&RECORD_MAGIC);
    buffer[4..8].copy_from_slice(&(payload_bytes as u32).to_le_bytes());
    buffer[16..24].copy_from_slice(&location.sequence.to_le_bytes());
    buffer[24..32].copy_from_slice(&location.synced.to_le_bytes());

    let crc = record_crc(location.segment, location.offset, buffer);
    buffer[8..12].copy_from_slice(&crc.to_le_bytes());

    let padded = buffer.len().next_multiple_of(RECORD_ALIGN as usize);
    buffer.resize(padded, 0);
    Ok(payload_bytes)
}

/// Decodes the record at `offset`, or returns `None` if it is invalid. `segment_bytes` is the whole segment.
pub(super) fn decode_record(segment: u64, segment_bytes: &Bytes, offset: u64) -> Option<RawRecord> {
    let start = usize::try_from(offset).ok()?;
    let header = segment_bytes.get(start..start.checked_add(RECORD_HEADER_BYTES)?)?;
    let record_bytes = record_len(header.try_into().expect("slice has the header's length"))?;
    let end = start.checked_add(record_bytes)?;
    if end > segment_bytes.len() {
        return None;
    }

    decode_record_exact(segment, offset, &segment_bytes.slice(start..end))
}

/// Decodes a record that was read from `offset` of a segment. `record` must contain exactly the header and
/// payload, without padding.
pub(super) fn decode_record_exact(segment: u64, offset: u64, record: &Bytes) -> Option<RawRecord> {
    let header: &[u8; RECORD_HEADER_BYTES] = record.get(..RECORD_HEADER_BYTES)?.try_into().ok()?;
    if record_len(header)? != record.len() || read_u32(header, 8) != record_crc(segment, offset, record) {
        return None;
    }

    let location =
        RecordLocation { segment, offset, sequence: read_u64(header, 16), synced: read_u64(header, 24) };
    Some(RawRecord { location, payload: record.slice(RECORD_HEADER_BYTES..) })
}

/// Returns the record length declared by `header`, or `None` if the header is implausible. Does not verify
/// the checksum.
pub(super) fn record_len(header: &[u8; RECORD_HEADER_BYTES]) -> Option<usize> {
    let payload_bytes = read_u32(header, 4) as usize;
    (header[0..4] == RECORD_MAGIC && payload_bytes <= PAYLOAD_BYTES_MAX)
        .then_some(RECORD_HEADER_BYTES + payload_bytes)
}

/// Returns whether `bytes` begin with the remains of record `sequence`, as opposed to unused space or a stale
/// record in a recycled segment. The result is correct even if one header field is corrupt.
pub(super) fn is_remnant_of(sequence: u64, bytes: &[u8]) -> bool {
    let has_magic = bytes.starts_with(&RECORD_MAGIC);
    if bytes.len() < RECORD_HEADER_BYTES {
        return has_magic;
    }

    let found = read_u64(bytes, 16);
    let synced = read_u64(bytes, 24);
    if has_magic {
        // An intact header always has `synced < found`, so a corrupt sequence number rarely looks stale.
        let is_stale = synced < found && found < sequence;
        !is_stale
    } else {
        // If the magic is the corrupt field, both numbers must be the expected ones.
        found == sequence && synced == sequence - 1
    }
}

/// Decodes the parts in a record's payload. Entry data references the payload without copying.
pub(super) fn decode_payload(payload: &Bytes) -> Result<Vec<GroupAppend>, String> {
    let batch = rkyv::access::<ArchivedBatchV1<'static>, rancor::Error>(payload)
        .map_err(|error| format!("the record's payload is not a BatchV1: {error}"))?;
    batch.groups.iter().map(|group| restore_group(group, payload)).collect()
}

fn archive_group(group: &GroupAppend) -> GroupV1<'_> {
    GroupV1 {
        group: group.group,
        start: group.start.as_ref().map(|start| StartV1 {
            reset: start.reset,
            index: start.index,
            term: start.term,
            members: MembersV1 {
                voters: start.members.voters.clone(),
                voters_outgoing: start.members.voters_outgoing.clone(),
                learners: start.members.learners.clone(),
                learners_next: start.members.learners_next.clone(),
                auto_leave: start.members.auto_leave,
            },
        }),
        entries: group
            .entries
            .iter()
            .map(|entry| EntryV1 {
                index: entry.index,
                term: entry.term,
                kind: match entry.entry_type {
                    EntryType::EntryNormal => KIND_BLOCK,
                    EntryType::EntryConfChangeV2 => KIND_MEMBERSHIP,
                    EntryType::EntryConfChange => unreachable!("only ConfChangeV2 is ever proposed"),
                },
                data: &entry.data,
            })
            .collect(),
        hard_state: group.hard_state.as_ref().map(|state| HardStateV1 {
            term: state.term,
            vote: state.vote,
            commit: state.commit,
        }),
    }
}

fn restore_group(group: &ArchivedGroupV1<'static>, payload: &Bytes) -> Result<GroupAppend, String> {
    let numbers = |members: &rkyv::vec::ArchivedVec<rkyv::rend::unaligned::u64_ule>| {
        members.iter().map(|member| member.to_native()).collect::<Vec<u64>>()
    };
    let check_range = |index: u64| {
        if index <= COUNT_MAX { Ok(index) } else { Err(format!("index {index} is out of range")) }
    };

    if let Some(start) = group.start.as_ref() {
        check_range(start.index.to_native())?;
    }

    let start = group.start.as_ref().map(|start| LogStart {
        reset: start.reset,
        index: start.index.to_native(),
        term: start.term.to_native(),
        members: Membership {
            voters: numbers(&start.members.voters),
            voters_outgoing: numbers(&start.members.voters_outgoing),
            learners: numbers(&start.members.learners),
            learners_next: numbers(&start.members.learners_next),
            auto_leave: start.members.auto_leave,
        },
    });

    let mut entries = Vec::with_capacity(group.entries.len());
    for entry in group.entries.iter() {
        let entry_type = match entry.kind {
            KIND_BLOCK => EntryType::EntryNormal,
            KIND_MEMBERSHIP => EntryType::EntryConfChangeV2,
            other => return Err(format!("invalid EntryV1.kind {other} (expected 0 or 1)")),
        };

        let data = if entry.data.is_empty() { Bytes::new() } else { payload.slice_ref(&entry.data) };
        entries.push(Entry {
            index: check_range(entry.index.to_native())?,
            term: entry.term.to_native(),
            entry_type,
            data,
            ..Entry::default()
        });
    }

    let hard_state = group.hard_state.as_ref().map(|state| HardState {
        term: state.term.to_native(),
        vote: state.vote.to_native(),
        commit: state.commit.to_native(),
        ..HardState::default()
    });
    Ok(GroupAppend { group: group.group.to_native(), ready_number: 0, start, entries, hard_state })
}

/// Computes the CRC of a record, including its location. `record` is the header and payload without padding.
fn record_crc(segment: u64, offset: u64, record: &[u8]) -> u32 {
    // Including the location invalidates the old records in a recycled segment file.
    let crc = crc32c::crc32c(&segment.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &offset.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &record[0..8]);
    crc32c::crc32c_append(crc, &record[12..])
}

pub(crate) fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("slice has 4 bytes"))
}

pub(crate) fn read_u64(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("slice has 8 bytes"))
}

#[cfg(test)]
mod tests;
