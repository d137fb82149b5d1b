//! Detects truncated LZ4 frames, which the decoder accepts if they end on a block boundary. Only the block
//! lengths are inspected.
//!
//! The layout follows "LZ4 Frame Format Description", version 1.6.

use super::error::RecordsError;

const MAGIC: u32 = 0x184d_2204;
// These are bits of the flag byte that follows the magic number.
const BLOCK_CHECKSUM: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const DICTIONARY_ID: u8 = 1;
const CHECKSUM_BYTES: usize = 4;
/// The bit in a block's length that marks it as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;

/// Checks that the frame has its end mark and, if declared, its content checksum.
pub(super) fn check_complete(frame: &[u8]) -> Result<(), RecordsError> {
    let mut rest = frame;
    let magic = read_u32(&mut rest, "lz4 magic")?;
    if magic != MAGIC {
        return Err(RecordsError::Value { field: "lz4 magic", value: i64::from(magic) });
    }

    // The descriptor holds the flags, the maximum block size, optional fields and a checksum byte.
    let flags = *rest.first().ok_or(RecordsError::Truncated { field: "lz4 flags", needed: 1, left: 0 })?;
    let has = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    skip(&mut rest, 2 + has(CONTENT_SIZE, 8) + has(DICTIONARY_ID, 4) + 1, "lz4 descriptor")?;
    loop {
        let length = read_u32(&mut rest, "lz4 block length")?;
        if length == 0 {
            return skip(&mut rest, has(CONTENT_CHECKSUM, CHECKSUM_BYTES), "lz4 content checksum");
        }

        let length = (length & !UNCOMPRESSED) as usize;
        skip(&mut rest, length, "lz4 block")?;
        skip(&mut rest, has(BLOCK_CHECKSUM, CHECKSUM_BYTES), "lz4 block checksum")?;
    }
}

fn skip(rest: &mut &[u8], bytes: usize, field: &'static str) -> Result<(), RecordsError> {
    let left = rest.len();
    *rest = rest.get(bytes..).ok_or(RecordsError::Truncated { field, needed: bytes, left })?;
    Ok(())
}

fn read_u32(rest: &mut &[u8], field: &'static str) -> Result<u32, RecordsError> {
    let truncated = RecordsError::Truncated { field, needed: 4, left: rest.len() };
    let (bytes, after) = rest.split_first_chunk().ok_or(truncated)?;
    *rest = after;
    Ok(u32::from_le_bytes(*bytes))
}
