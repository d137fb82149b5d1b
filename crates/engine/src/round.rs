//! A round: the blocks that one executor cut at one time, as one entry of the replicated log. It is committed
//! whole or not at all, and so is a transaction over several partitions.
//!
//! | bytes | what |
//! |---|---|
//! | 1 | format version: 3, or 4 with receipts (1 and 2 are those of a block) |
//! | 2 | how many partitions the database has, little-endian |
//! | 4 + n | in version 4: the length n, little-endian, then [receipts](crate::forwarding) |
//! | 2 | for each block, in ascending order: its partition, little-endian |
//! | 1 | 1 if the nodes compare their copies of the partition behind this block, else 0 |
//! | 4 | its length, little-endian |
//! | so many | the [block](crate::block) |

use crate::call::PartitionId;
use bytes::{Buf, Bytes};

const VERSION: u8 = 3;
const VERSION_WITH_RECEIPTS: u8 = 4;
const HEADER_BYTES: usize = 3;
const PART_HEADER_BYTES: usize = 7;

/// One partition's part of a round.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    pub partition: PartitionId,
    /// The nodes compare their copies of the partition behind this block.
    pub is_compared: bool,
    pub block: Bytes,
}

/// Why bytes are not a round that this node can apply.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RoundError {
    #[error(
        "round format version {0} is not known to this binary, which reads up to {VERSION_WITH_RECEIPTS}: start a newer one"
    )]
    Version(u8),
    #[error(
        "the log is that of {found} partitions, identity.toml says {expected}: these are files of different nodes. \
         Restore a backup (`tollgate restore`, docs/operations/backup.md)"
    )]
    Partitions { found: u16, expected: u16 },
    #[error("a round is cut short, or its partitions are not in order")]
    Malformed,
}

/// Puts a round together.
pub struct RoundWriter(Vec<u8>);

impl RoundWriter {
    /// `capacity`: about how many bytes it will have.
    pub fn new(partitions: u16, capacity: usize) -> RoundWriter {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.push(VERSION);
        bytes.extend_from_slice(&partitions.to_le_bytes());
        RoundWriter(bytes)
    }

    /// Starts a round with encoded receipts. Without any, it keeps the version that older nodes read.
    pub fn with_receipts<'a>(
        partitions: u16,
        capacity: usize,
        receipts: impl Iterator<Item = &'a [u8]>,
    ) -> RoundWriter {
        let RoundWriter(mut bytes) = RoundWriter::new(partitions, capacity);
        let start = HEADER_BYTES + 4;
        bytes.resize(start, 0);
        receipts.for_each(|receipts| bytes.extend_from_slice(receipts));
        match u32::try_from(bytes.len() - start).expect("receipts fit a record of the log") {
            0 => bytes.truncate(HEADER_BYTES),
            length => {
                bytes[0] = VERSION_WITH_RECEIPTS;
                bytes[HEADER_BYTES..start].copy_from_slice(&length.to_le_bytes());
            }
        }
        RoundWriter(bytes)
    }

    /// Adds the block that `write` appends.
    pub fn add(&mut self, partition: PartitionId, is_compared: bool, write: impl FnOnce(&mut Vec<u8>)) {
        let bytes = &mut self.0;
        bytes.extend_from_slice(&partition.to_le_bytes());
        bytes.extend_from_slice(&[u8::from(is_compared), 0, 0, 0, 0]);
        let start = bytes.len();
        write(bytes);
        let length = u32::try_from(bytes.len() - start).expect("a block fits a record of the log");
        bytes[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }

    pub fn finish(self) -> Bytes {
        self.0.into()
    }
}

/// Returns the encoded receipts of a round.
pub fn receipts(round: &[u8]) -> &[u8] {
    match round {
        [VERSION_WITH_RECEIPTS, _, _, rest @ ..] => split_receipts(rest).unwrap_or_default().0,
        _ => &[],
    }
}

fn split_receipts(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = bytes.try_get_u32_le().ok().filter(|&length| length > 0)?;
    bytes.split_at_checked(length as usize)
}

/// Decodes a round of a database with so many partitions; the blocks share `bytes`.
pub fn decode(bytes: &Bytes, partitions: u16) -> Result<Vec<Part>, RoundError> {
    let (found, mut rest) = match bytes[..] {
        [VERSION, low, high, ref rest @ ..] => (u16::from_le_bytes([low, high]), rest),
        [VERSION_WITH_RECEIPTS, low, high, ref rest @ ..] => {
            (u16::from_le_bytes([low, high]), split_receipts(rest).ok_or(RoundError::Malformed)?.1)
        }
        [version, ..] if !(VERSION..=VERSION_WITH_RECEIPTS).contains(&version) => {
            return Err(RoundError::Version(version));
        }
        _ => return Err(RoundError::Malformed),
    };
    if found != partitions {
        return Err(RoundError::Partitions { found, expected: partitions });
    }
    let mut parts: Vec<Part> = Vec::new();
    while rest.len() >= PART_HEADER_BYTES {
        let (partition, flag, length) = (rest.get_u16_le(), rest.get_u8(), rest.get_u32_le() as usize);
        let first = parts.last().map_or(0, |last| last.partition + 1);
        if !(first..partitions).contains(&partition) || flag > 1 || length > rest.len() {
            return Err(RoundError::Malformed);
        }
        parts.push(Part { partition, is_compared: flag == 1, block: bytes.slice_ref(&rest[..length]) });
        rest.advance(length);
    }
    if rest.is_empty() { Ok(parts) } else { Err(RoundError::Malformed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITTEN: &[u8] = b"\x03\x04\0\x01\0\0\x02\0\0\0ab\x03\0\x01\x01\0\0\0c";

    #[test]
    fn a_round_has_the_bytes_of_its_version_and_reads_back() {
        let part = |partition, is_compared, block: &'static str| Part {
            partition,
            is_compared,
            block: block.into(),
        };
        let parts = vec![part(1, false, "ab"), part(3, true, "c")];
        let mut writer = RoundWriter::new(4, 0);
        for part in &parts {
            writer.add(part.partition, part.is_compared, |out| out.extend_from_slice(&part.block));
        }
        assert_eq!(writer.finish(), WRITTEN);
        assert_eq!(decode(&WRITTEN.into(), 4), Ok(parts));
    }

    #[test]
    fn receipts_precede_the_blocks_and_only_they_change_the_version() {
        let header = |receipts: [&[u8]; 2]| RoundWriter::with_receipts(4, 0, receipts.into_iter()).finish();
        assert_eq!(header([b"", b""]), WRITTEN[..3]);
        assert_eq!(header([b"x", b"yz"]), b"\x04\x04\0\x03\0\0\0xyz"[..]);
        let round = Bytes::from([&header([b"x", b"yz"])[..], &WRITTEN[3..]].concat());
        assert_eq!(receipts(&round), b"xyz");
        assert_eq!(decode(&round, 4), decode(&WRITTEN.into(), 4));
        assert_eq!(decode(&round.slice(..9), 4), Err(RoundError::Malformed));
    }

    #[test]
    fn what_is_no_round_of_this_database_is_refused() {
        assert_eq!(decode(&WRITTEN.into(), 2), Err(RoundError::Partitions { found: 4, expected: 2 }));
        assert_eq!(decode(&vec![9, 4, 0].into(), 4), Err(RoundError::Version(9)));
        assert_eq!(decode(&WRITTEN[..WRITTEN.len() - 1].into(), 4), Err(RoundError::Malformed));
        assert_eq!(decode(&[WRITTEN, &WRITTEN[3..]].concat().into(), 4), Err(RoundError::Malformed));
    }
}
