//! The snapshot file format: a fixed file header, a metadata block (the *head*), sections and a footer.
//!
//! These functions perform no I/O, and the decoders accept arbitrary input without panicking.

use bytes::Bytes;
use rkyv::rancor;
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};
use tollgate_disk::DataFile;

use super::{Section, SnapshotHeader};
use crate::log::{Membership, SnapshotMeta, read_u32, read_u64};
use crate::{DatabaseId, LAYOUT_VERSION, UnsupportedVersion, check_layout};

pub(super) const FILE_HEADER_BYTES: usize = 24;
pub(super) const SECTION_HEADER_BYTES: usize = 24;
pub(super) const FOOTER_BYTES: usize = 32;
pub(super) const ALIGN: u64 = 8;

const DATA_FILE_BYTES: usize = 20;
const FILE_MAGIC: [u8; 8] = *b"TOLLSNAP";
const SECTION_MAGIC: [u8; 4] = *b"TSEC";
const FOOTER_MAGIC: [u8; 8] = *b"TOLLDONE";

// The archived types. Do not modify them: add types for a new version instead.

#[derive(Archive, Serialize)]
struct SnapshotHeadV1<'a> {
    group: u32,
    index: u64,
    term: u64,
    members: MembersV1,
    created_us: i64,
    state_us: i64,
    #[rkyv(with = InlineAsBox)]
    manifest: &'a [u8],
}

#[derive(Archive, Serialize)]
struct MembersV1 {
    voters: Vec<u64>,
    voters_outgoing: Vec<u64>,
    learners: Vec<u64>,
    learners_next: Vec<u64>,
    auto_leave: bool,
}

/// The reason a snapshot file is unreadable.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum SnapshotFormatError {
    #[error(transparent)]
    Version(UnsupportedVersion),
    #[error("{0}")]
    Reason(String),
}

impl<T: Into<String>> From<T> for SnapshotFormatError {
    fn from(reason: T) -> Self {
        Self::Reason(reason.into())
    }
}

/// Encodes the file header and the metadata, padded to [`ALIGN`].
pub(super) fn encode_head(head: &SnapshotHeader) -> Vec<u8> {
    let members = &head.meta.members;
    let archive = SnapshotHeadV1 {
        group: head.group,
        index: head.meta.index,
        term: head.meta.term,
        members: MembersV1 {
            voters: members.voters.clone(),
            voters_outgoing: members.voters_outgoing.clone(),
            learners: members.learners.clone(),
            learners_next: members.learners_next.clone(),
            auto_leave: members.auto_leave,
        },
        created_us: head.created_us,
        state_us: head.state_us,
        manifest: &head.manifest,
    };

    let mut bytes = vec![0u8; FILE_HEADER_BYTES];
    bytes.extend((head.files.len() as u32).to_le_bytes());
    for file in &head.files {
        bytes.extend([file.id, file.bytes].into_iter().flat_map(u64::to_le_bytes));
        bytes.extend(file.crc.to_le_bytes());
    }

    // rkyv finds its root at the end of a buffer, so the archive must come last.
    let mut bytes = rkyv::api::high::to_bytes_in::<_, rancor::Panic>(&archive, bytes)
        .expect("serializing into a Vec cannot fail");
    let head_bytes = u32::try_from(bytes.len() - FILE_HEADER_BYTES).expect("a manifest is small");
    bytes[0..8].copy_from_slice(&FILE_MAGIC);
    bytes[8..12].copy_from_slice(&LAYOUT_VERSION.to_le_bytes());
    bytes[12..16].copy_from_slice(&head_bytes.to_le_bytes());

    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[0..16]), &bytes[FILE_HEADER_BYTES..]);
    bytes[16..20].copy_from_slice(&crc.to_le_bytes());

    // The database ID is covered by the footer's checksum.
    bytes[20..24].copy_from_slice(&head.database.0.to_le_bytes());
    let padded = bytes.len().next_multiple_of(ALIGN as usize);
    bytes.resize(padded, 0);
    bytes
}

pub(super) fn encode_section_header(kind: u32, data_bytes: u64, data_crc: u32) -> [u8; SECTION_HEADER_BYTES] {
    let mut header = [0u8; SECTION_HEADER_BYTES];
    header[0..4].copy_from_slice(&SECTION_MAGIC);
    header[4..8].copy_from_slice(&kind.to_le_bytes());
    header[8..16].copy_from_slice(&data_bytes.to_le_bytes());
    header[16..20].copy_from_slice(&data_crc.to_le_bytes());

    let crc = crc32c::crc32c(&header[0..20]);
    header[20..24].copy_from_slice(&crc.to_le_bytes());
    header
}

/// Encodes the footer. `headers_crc` is the CRC of the file header and all section headers.
pub(super) fn encode_footer(sections: u64, file_bytes: u64, headers_crc: u32) -> [u8; FOOTER_BYTES] {
    let mut footer = [0u8; FOOTER_BYTES];
    footer[0..8].copy_from_slice(&FOOTER_MAGIC);
    footer[8..16].copy_from_slice(&sections.to_le_bytes());
    footer[16..24].copy_from_slice(&file_bytes.to_le_bytes());

    let crc = crc32c::crc32c_append(headers_crc, &footer[0..24]);
    footer[24..28].copy_from_slice(&crc.to_le_bytes());
    footer
}

/// Decodes a whole file and verifies every checksum.
pub(super) fn decode_file(file: &Bytes) -> Result<(SnapshotHeader, Vec<Section>), SnapshotFormatError> {
    let (head, mut offset) = decode_head(file)?;
    let end =
        file.len().checked_sub(FOOTER_BYTES).filter(|&end| end >= offset).ok_or("the file is truncated")?;
    let footer = &file[end..];
    if !is_footer(footer) {
        return Err("the footer is missing".into());
    }

    // Each section verifies itself. The chained checksum also detects reordered or replaced sections.
    let mut headers_crc = crc32c::crc32c(&file[..FILE_HEADER_BYTES]);
    let mut sections = Vec::new();
    while offset < end {
        let (section, next) = decode_section(file, offset, end)?;
        headers_crc = crc32c::crc32c_append(headers_crc, &file[offset..offset + SECTION_HEADER_BYTES]);
        sections.push(section);
        offset = next;
    }

    if offset != end {
        return Err("the footer does not directly follow the last section".into());
    }

    check_footer(footer, file.len() as u64, sections.len() as u64, headers_crc)?;
    Ok((head, sections))
}

/// Returns whether the bytes at a section boundary are the start of the footer.
pub(super) fn is_footer(bytes: &[u8]) -> bool {
    bytes.starts_with(&FOOTER_MAGIC)
}

/// Checks the footer against the file's actual length, section count and header checksum.
pub(super) fn check_footer(
    footer: &[u8],
    file_bytes: u64,
    sections: u64,
    headers_crc: u32,
) -> Result<(), SnapshotFormatError> {
    if read_u64(footer, 16) != file_bytes {
        return Err("the file length does not match the footer".into());
    }
    if sections != read_u64(footer, 8) {
        return Err("the section count does not match the footer".into());
    }
    if crc32c::crc32c_append(headers_crc, &footer[0..24]) != read_u32(footer, 24) {
        return Err("footer checksum mismatch".into());
    }

    Ok(())
}

/// Returns the metadata length declared in the file header, without validating it.
pub(super) fn head_bytes(header: &[u8]) -> usize {
    read_u32(header, 12) as usize
}

/// Decodes the metadata and returns it with the offset of the first section.
pub(super) fn decode_head(file: &Bytes) -> Result<(SnapshotHeader, usize), SnapshotFormatError> {
    let header = file.get(..FILE_HEADER_BYTES).ok_or("the file header is truncated")?;
    if header[0..8] != FILE_MAGIC {
        return Err("the file does not begin with TOLLSNAP".into());
    }

    let end = FILE_HEADER_BYTES + head_bytes(header);
    let head = file.get(FILE_HEADER_BYTES..end).ok_or("the metadata is truncated")?;
    if crc32c::crc32c_append(crc32c::crc32c(&header[0..16]), head) != read_u32(header, 16) {
        return Err("metadata checksum mismatch".into());
    }

    // After the checksum, so that a corrupt version field counts as corruption and allows a fallback.
    check_layout(read_u32(header, 8)).map_err(SnapshotFormatError::Version)?;
    let (files, head) = decode_data_files(head).ok_or("the list of data files is truncated")?;
    let archive = rkyv::access::<ArchivedSnapshotHeadV1<'static>, rancor::Error>(head)
        .map_err(|error| format!("the metadata is not a valid SnapshotHeadV1: {error}"))?;

    let numbers = |members: &rkyv::vec::ArchivedVec<rkyv::rend::unaligned::u64_ule>| {
        members.iter().map(|member| member.to_native()).collect::<Vec<u64>>()
    };
    let head = SnapshotHeader {
        database: DatabaseId(read_u32(header, 20)),
        group: archive.group.to_native(),
        meta: SnapshotMeta {
            index: archive.index.to_native(),
            term: archive.term.to_native(),
            members: Membership {
                voters: numbers(&archive.members.voters),
                voters_outgoing: numbers(&archive.members.voters_outgoing),
                learners: numbers(&archive.members.learners),
                learners_next: numbers(&archive.members.learners_next),
                auto_leave: archive.members.auto_leave,
            },
        },
        created_us: archive.created_us.to_native(),
        state_us: archive.state_us.to_native(),
        manifest: Bytes::copy_from_slice(&archive.manifest), // copied to avoid pinning the mapping
        files,
    };

    Ok((head, end.next_multiple_of(ALIGN as usize)))
}

/// Decodes the list of data files and returns it with the rest of the metadata.
fn decode_data_files(head: &[u8]) -> Option<(Vec<DataFile>, &[u8])> {
    let (count, head) = head.split_first_chunk()?;
    let (list, rest) = head.split_at_checked(u32::from_le_bytes(*count) as usize * DATA_FILE_BYTES)?;
    let decode = |entry: &[u8; DATA_FILE_BYTES]| DataFile {
        id: read_u64(entry, 0),
        bytes: read_u64(entry, 8),
        crc: read_u32(entry, 16),
    };

    Some((list.as_chunks().0.iter().map(decode).collect(), rest))
}

/// Decodes the section at `offset` and returns it with the offset of the next one.
fn decode_section(file: &Bytes, offset: usize, end: usize) -> Result<(Section, usize), SnapshotFormatError> {
    let data_start = offset + SECTION_HEADER_BYTES;
    if data_start > end {
        return Err(format!("the section at offset {offset} is truncated").into());
    }

    let header = decode_section_header(&file[offset..data_start], offset as u64)?;
    let kind = header.kind;
    let data_end = usize::try_from(header.data_bytes)
        .ok()
        .and_then(|data_bytes| data_start.checked_add(data_bytes))
        .filter(|&data_end| data_end <= end)
        .ok_or_else(|| format!("the section of kind {kind} at offset {offset} is longer than the file"))?;

    let data = file.slice(data_start..data_end);
    if crc32c::crc32c(&data) != header.data_crc {
        return Err(header.checksum_error(offset as u64));
    }

    Ok((Section { kind, data }, data_end.next_multiple_of(ALIGN as usize)))
}

pub(super) struct SectionHeader {
    kind: u32,
    pub(super) data_bytes: u64,
    pub(super) data_crc: u32,
}

impl SectionHeader {
    /// Returns the error for a checksum mismatch in this section's data.
    pub(super) fn checksum_error(&self, offset: u64) -> SnapshotFormatError {
        let kind = self.kind;
        format!("checksum mismatch in the section of kind {kind} at offset {offset}").into()
    }
}

/// Decodes and verifies a section header. `offset` is used in the error message.
pub(super) fn decode_section_header(
    header: &[u8],
    offset: u64,
) -> Result<SectionHeader, SnapshotFormatError> {
    if header[0..4] != SECTION_MAGIC || crc32c::crc32c(&header[0..20]) != read_u32(header, 20) {
        return Err(format!("invalid section header at offset {offset}").into());
    }

    let kind = read_u32(header, 4);
    let data_bytes = read_u64(header, 8);
    Ok(SectionHeader { kind, data_bytes, data_crc: read_u32(header, 16) })
}

#[cfg(test)]
mod tests;
