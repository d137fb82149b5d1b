//! The encoding of a *block*: the effects of a batch of transactions on one partition.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | format version |
//! | 4 | fingerprint of the catalog that the effects refer to, little-endian |
//! | 8 | partition time after the block, in microseconds since the Unix epoch, little-endian |
//! | 4 | number of transactions, little-endian |
//! | rest | effects (see `docs/internals/storage-format.md`) |

use bytes::Bytes;
use tollgate_cluster::{LAYOUT_VERSION, UnsupportedVersion, check_layout};

const VERSION: u8 = LAYOUT_VERSION as u8;
const HEADER_BYTES: usize = 17;

/// A decoded block.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    /// The fingerprint of the catalog at the start of the block.
    pub catalog: u32,
    pub timestamp_us: i64,
    pub transactions: u32,
    pub effects: Bytes,
}

/// An error decoding a block.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum BlockError {
    #[error("a block of {0} bytes is shorter than its header")]
    Short(usize),
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
}

/// Reserves a block header at the end of `out`. Append the effects, then call [`finish`].
pub fn begin(out: &mut Vec<u8>) {
    out.extend_from_slice(&[0; HEADER_BYTES]);
}

/// Fills in the header that [`begin`] reserved. `out` must start at that header.
pub fn finish(out: &mut [u8], catalog: u32, timestamp_us: i64, transactions: u32) {
    out[0] = VERSION;
    out[1..5].copy_from_slice(&catalog.to_le_bytes());
    out[5..13].copy_from_slice(&timestamp_us.to_le_bytes());
    out[13..17].copy_from_slice(&transactions.to_le_bytes());
}

/// Decodes a block. Its effects reference `bytes` without copying.
///
/// # Errors
///
/// Fails if the header is truncated or the version is unsupported.
pub fn decode(bytes: &Bytes) -> Result<Block, BlockError> {
    if bytes.len() < HEADER_BYTES {
        return Err(BlockError::Short(bytes.len()));
    }
    check_layout(bytes[0].into())?;

    let read_u32 =
        |offset: usize| u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"));
    Ok(Block {
        catalog: read_u32(1),
        timestamp_us: i64::from_le_bytes(bytes[5..13].try_into().expect("eight bytes")),
        transactions: read_u32(13),
        effects: bytes.slice(HEADER_BYTES..),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_round_trips() {
        let mut bytes = Vec::new();
        begin(&mut bytes);
        bytes.extend_from_slice(b"effects");
        finish(&mut bytes, 7, -5, 3);

        let bytes = Bytes::from(bytes);
        let block = decode(&bytes).expect("valid block");
        let effects = Bytes::from_static(b"effects");
        assert_eq!(block, Block { catalog: 7, timestamp_us: -5, transactions: 3, effects });
    }

    #[test]
    fn short_block_and_unknown_version_are_rejected() {
        for length in 0..HEADER_BYTES {
            assert_eq!(decode(&Bytes::from(vec![VERSION; length])), Err(BlockError::Short(length)));
        }

        assert_eq!(
            decode(&Bytes::from(vec![9; HEADER_BYTES])),
            Err(BlockError::Version(UnsupportedVersion(9)))
        );
    }
}
