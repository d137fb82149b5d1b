//! End-to-end checksums of log entries.
//!
//! The leader computes the checksum when it proposes an entry, and followers verify it on receipt. Each log
//! writer verifies it again after computing the record checksum, so the data is never unprotected.
//!
//! The checksum is sent in the entry's `context` field.

use bytes::Bytes;
use raft::eraftpb::Entry;

fn compute(entry: &Entry) -> [u8; 4] {
    let header = [entry.term, entry.index, entry.entry_type as u64].map(u64::to_le_bytes);
    crc32c::crc32c_append(crc32c::crc32c(header.as_flattened()), &entry.data).to_le_bytes()
}

/// Adds a checksum unless the entry has one.
pub(crate) fn add(entry: &mut Entry) {
    if entry.context.is_empty() {
        entry.context = Bytes::copy_from_slice(&compute(entry));
    }
}

/// Returns whether the entry has a matching checksum, as every entry from a peer must.
pub(crate) fn is_valid(entry: &Entry) -> bool {
    entry.context[..] == compute(entry)
}

/// Returns whether the entry has a checksum that does not match. A local entry has none if Raft, a standalone
/// node or a restore created it.
pub(crate) fn is_corrupt(entry: &Entry) -> bool {
    !entry.context.is_empty() && !is_valid(entry)
}
