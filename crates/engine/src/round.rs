//! The encoding of a *round*: one log entry with the blocks that the leader proposed together. A round
//! commits atomically, which makes multi-partition transactions atomic.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | format version |
//! | 2 | number of partitions in the database |
//! | 4 + n | length n, then the [receipts](crate::forwarding) |
//!
//! The blocks follow in ascending partition order:
//!
//! | Bytes | Field |
//! |---|---|
//! | 2 | partition |
//! | 1 | 1 if the replicas compare digests after this block, otherwise 0 |
//! | 4 + n | length n, then the [block](crate::block) |
//!
//! Integers are little-endian.

use crate::call::PartitionId;
use bytes::{Buf, Bytes};
use tollgate_cluster::{LAYOUT_VERSION, UnsupportedVersion, check_layout};

const HEADER_BYTES: usize = 3;
const PART_HEADER_BYTES: usize = 7;

/// One partition's part of a round.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    pub partition: PartitionId,
    /// Whether the replicas compare digests of the partition after this block.
    pub needs_digest: bool,
    pub block: Bytes,
}

/// An error decoding a round.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RoundError {
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
    #[error(
        "the log has {found} partitions, but identity.toml specifies {expected}, so the files are from \
         different nodes; restore a backup (`tollgate restore`, docs/operations/backup.md)"
    )]
    Partitions { found: u16, expected: u16 },
    #[error("malformed round: it is truncated or its partitions are out of order")]
    Malformed,
}

/// An encoder of rounds.
pub struct RoundWriter(Vec<u8>);

impl RoundWriter {
    /// Starts a round with encoded receipts. `capacity` is its estimated size in bytes.
    pub fn new(partitions: u16, capacity: usize, receipts: &[u8]) -> RoundWriter {
        let length = u32::try_from(receipts.len()).expect("receipts fit in a WAL record");

        let mut bytes = Vec::with_capacity(capacity);
        bytes.push(LAYOUT_VERSION as u8);
        bytes.extend_from_slice(&partitions.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(receipts);
        RoundWriter(bytes)
    }

    /// Adds the block that `write` appends.
    pub fn add(&mut self, partition: PartitionId, needs_digest: bool, write: impl FnOnce(&mut Vec<u8>)) {
        let bytes = &mut self.0;
        bytes.extend_from_slice(&partition.to_le_bytes());
        bytes.push(u8::from(needs_digest));
        // The length is filled in once the block has been written.
        bytes.extend_from_slice(&[0; 4]);

        let start = bytes.len();
        write(bytes);
        let length = u32::try_from(bytes.len() - start).expect("a block fits in a WAL record");
        bytes[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }

    pub fn finish(self) -> Bytes {
        self.0.into()
    }
}

/// Returns the encoded receipts of a round.
pub fn receipts(round: &[u8]) -> &[u8] {
    round.get(HEADER_BYTES..).and_then(split_receipts).unwrap_or_default().0
}

fn split_receipts(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = bytes.try_get_u32_le().ok()?;
    bytes.split_at_checked(length as usize)
}

/// Decodes a round. The blocks reference `bytes` without copying.
///
/// # Errors
///
/// Fails if the round is malformed, has an unsupported version, or was written for a different number of
/// partitions.
pub fn decode(bytes: &Bytes, partitions: u16) -> Result<Vec<Part>, RoundError> {
    let [version, low, high, ref body @ ..] = bytes[..] else { return Err(RoundError::Malformed) };
    check_layout(version.into())?;
    let found = u16::from_le_bytes([low, high]);
    if found != partitions {
        return Err(RoundError::Partitions { found, expected: partitions });
    }

    let (_, mut rest) = split_receipts(body).ok_or(RoundError::Malformed)?;
    let mut parts: Vec<Part> = Vec::new();
    while rest.len() >= PART_HEADER_BYTES {
        let partition = rest.get_u16_le();
        let flag = rest.get_u8();
        let length = rest.get_u32_le() as usize;

        // Strictly ascending order also rules out two blocks for one partition.
        let first = parts.last().map_or(0, |last| last.partition + 1);
        if !(first..partitions).contains(&partition) || flag > 1 || length > rest.len() {
            return Err(RoundError::Malformed);
        }

        parts.push(Part { partition, needs_digest: flag == 1, block: bytes.slice_ref(&rest[..length]) });
        rest.advance(length);
    }

    if rest.is_empty() { Ok(parts) } else { Err(RoundError::Malformed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENCODED: &[u8] = b"\x11\x04\0\0\0\0\0\x01\0\0\x02\0\0\0ab\x03\0\x01\x01\0\0\0c";

    #[test]
    fn round_matches_golden_bytes_and_round_trips() {
        let part = |partition, needs_digest, block: &'static str| Part {
            partition,
            needs_digest,
            block: block.into(),
        };

        let parts = vec![part(1, false, "ab"), part(3, true, "c")];
        let mut writer = RoundWriter::new(4, 0, &[]);
        for part in &parts {
            writer.add(part.partition, part.needs_digest, |out| out.extend_from_slice(&part.block));
        }

        assert_eq!(writer.finish(), ENCODED);
        assert_eq!(decode(&ENCODED.into(), 4), Ok(parts));
    }

    #[test]
    fn receipts_precede_blocks() {
        let header = |receipts: &[u8]| RoundWriter::new(4, 0, receipts).finish();
        assert_eq!(header(b""), ENCODED[..7]);
        assert_eq!(header(b"xyz"), b"\x11\x04\0\x03\0\0\0xyz"[..]);

        let round = Bytes::from([&header(b"xyz")[..], &ENCODED[7..]].concat());
        assert_eq!(receipts(&round), b"xyz");
        assert_eq!(decode(&round, 4), decode(&ENCODED.into(), 4));
        assert_eq!(decode(&round.slice(..9), 4), Err(RoundError::Malformed));
    }

    #[test]
    fn invalid_rounds_are_rejected() {
        assert_eq!(decode(&ENCODED.into(), 2), Err(RoundError::Partitions { found: 4, expected: 2 }));
        assert_eq!(decode(&vec![9, 4, 0].into(), 4), Err(RoundError::Version(UnsupportedVersion(9))));
        assert_eq!(decode(&ENCODED[..ENCODED.len() - 1].into(), 4), Err(RoundError::Malformed));
        assert_eq!(decode(&[ENCODED, &ENCODED[7..]].concat().into(), 4), Err(RoundError::Malformed));
    }
}
