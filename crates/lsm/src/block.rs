//! Blocks of consecutive entries, which are the unit of compression, reading and caching.
//!
//! Each field of the entries is stored in its own column, so that similar bytes are adjacent. Keys and rows
//! repeat the entry's time, which compresses poorly, so it is stored once along with its positions.

use crate::encoding::{put_bytes, put_number, put_time, take_bytes, take_length, take_time};
use std::{cell::RefCell, io};
use tollgate_storage::tier::{Change, TIME_BYTES, encode_time, time_of_key};
use zstd::bulk::{Compressor, Decompressor};

/// The zstd level of a flush. Its files are usually merged soon, so speed matters more than size.
pub(crate) const FLUSH_LEVEL: i32 = 1;
/// The zstd level of a merge or purge.
pub(crate) const COMPACTION_LEVEL: i32 = 3;
/// Size of the entries below which a block is not compressed. That includes the blocks that are kept small
/// for lookups, because decompressing one would take several times as long as reading it.
const COMPRESSED_BYTES_MIN: usize = 6 << 10;
/// Length of the start of a key or value that is searched for the time.
const SEARCHED_BYTES: usize = 512;
const COLUMNS: usize = 8;

thread_local! {
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// An encoder of blocks.
#[derive(Default)]
pub(crate) struct BlockBuilder {
    columns: [Vec<u8>; COLUMNS],
    entries: usize,
    /// The total size of the keys and values.
    pub(crate) raw_bytes: usize,
    /// The current key without its times.
    key: Vec<u8>,
    previous_key: Vec<u8>,
    previous_time: i64,
}

impl BlockBuilder {
    pub(crate) fn push(&mut self, entry: Change<'_>) {
        let [shared_lens, suffix_lens, prefix_lens, value_lens, positions, times, suffixes, values] =
            &mut self.columns;
        let time = time_of_key(entry.key);
        put_time(times, time, self.previous_time);
        self.previous_time = time;

        self.key.clear();
        remove_time(&entry.key[..entry.key.len() - TIME_BYTES], encode_time(time), &mut self.key, positions);
        let shared = self.key.iter().zip(&self.previous_key).take_while(|(new, old)| new == old).count();
        put_number(shared_lens, shared as u64);
        put_number(suffix_lens, (self.key.len() - shared) as u64);
        put_number(prefix_lens, entry.prefix_len as u64);
        suffixes.extend_from_slice(&self.key[shared..]);
        std::mem::swap(&mut self.key, &mut self.previous_key);

        let start = values.len();
        remove_time(entry.value.unwrap_or_default(), time.to_le_bytes(), values, positions);
        put_number(value_lens, entry.value.map_or(0, |_| values.len() - start + 1) as u64);

        self.entries += 1;
        self.raw_bytes += raw_bytes(entry);
    }

    /// Appends the block to `output`, and starts the next one.
    pub(crate) fn finish(&mut self, compressor: &mut Compressor<'_>, output: &mut Vec<u8>) -> io::Result<()> {
        let is_small = self.raw_bytes < COMPRESSED_BYTES_MIN;
        let mut encoded = Vec::with_capacity(self.raw_bytes + 64);
        put_number(&mut encoded, std::mem::take(&mut self.entries) as u64);
        put_number(&mut encoded, std::mem::take(&mut self.raw_bytes) as u64);
        for column in &mut self.columns {
            put_bytes(&mut encoded, column);
            column.clear();
        }
        self.previous_key.clear();
        self.previous_time = 0;

        if is_small {
            put_number(output, 0);
            output.extend(encoded);
        } else {
            put_number(output, encoded.len() as u64);
            output.extend(compressor.compress(&encoded)?);
        }
        Ok(())
    }
}

/// Returns the uncompressed size of an entry.
#[inline]
pub(crate) fn raw_bytes(entry: Change<'_>) -> usize {
    entry.key.len() + entry.value.map_or(0, <[u8]>::len)
}

/// Copies `bytes` without the occurrences of `time` in either byte order, and records the distance to each.
#[inline]
fn remove_time(bytes: &[u8], time: [u8; TIME_BYTES], output: &mut Vec<u8>, positions: &mut Vec<u8>) {
    let searched = &bytes[..bytes.len().min(SEARCHED_BYTES)];
    let other_order = reversed(time);
    let is_time = |window: &[u8]| window == time || window == other_order;
    let mut start = 0;
    while let Some(distance) = searched[start..].windows(TIME_BYTES).position(is_time) {
        let is_reversed = !searched[start + distance..].starts_with(&time);
        put_number(positions, 1 + 2 * distance as u64 + u64::from(is_reversed));
        output.extend_from_slice(&bytes[start..][..distance]);
        start += distance + TIME_BYTES;
    }

    positions.push(0);
    output.extend_from_slice(&bytes[start..]);
}

/// Reverses [`remove_time`].
#[inline]
fn restore_time(
    mut bytes: &[u8],
    time: [u8; TIME_BYTES],
    output: &mut Vec<u8>,
    positions: &mut &[u8],
) -> Option<()> {
    while let Some(position) = take_length(positions)?.checked_sub(1) {
        output.extend_from_slice(bytes.split_off(..position / 2)?);
        output.extend_from_slice(&if position % 2 == 1 { reversed(time) } else { time });
    }

    output.extend_from_slice(bytes);
    Some(())
}

#[inline]
fn reversed(time: [u8; TIME_BYTES]) -> [u8; TIME_BYTES] {
    u64::from_le_bytes(time).to_be_bytes()
}

/// A decoded block.
pub(crate) struct Block {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

/// The location of an entry in a decoded block.
struct Slot {
    start: u32,
    key_end: u32,
    end: u32,
    prefix_len: u16,
    has_value: bool,
}

impl Block {
    /// Decodes a block whose checksum has been verified.
    pub(crate) fn decode(mut stored: &[u8]) -> Option<Block> {
        match take_length(&mut stored)? {
            0 => Block::decode_columns(stored),
            length => {
                let encoded = DECOMPRESSOR.with_borrow_mut(|context| context.decompress(stored, length));
                Block::decode_columns(&encoded.ok()?)
            }
        }
    }

    fn decode_columns(mut encoded: &[u8]) -> Option<Block> {
        let entries = take_length(&mut encoded)?;
        let mut slots = Vec::with_capacity(entries);
        let mut bytes = Vec::with_capacity(take_length(&mut encoded)?);
        let mut columns = [&[][..]; COLUMNS];
        for column in &mut columns {
            *column = take_bytes(&mut encoded)?;
        }

        let [shared_lens, suffix_lens, prefix_lens, value_lens, positions, times, suffixes, values] =
            &mut columns;
        let mut key = Vec::new();
        let mut time = 0;
        for _ in 0..entries {
            let start = bytes.len() as u32;
            time = take_time(times, time)?;
            key.truncate(take_length(shared_lens)?);
            key.extend_from_slice(suffixes.split_off(..take_length(suffix_lens)?)?);
            restore_time(&key, encode_time(time), &mut bytes, positions)?;
            bytes.extend_from_slice(&encode_time(time));

            let key_end = bytes.len() as u32;
            let value_len = take_length(value_lens)?.checked_sub(1);
            restore_time(
                values.split_off(..value_len.unwrap_or(0))?,
                time.to_le_bytes(),
                &mut bytes,
                positions,
            )?;

            let prefix_len = take_length(prefix_lens)? as u16;
            slots.push(Slot {
                start,
                key_end,
                end: bytes.len() as u32,
                prefix_len,
                has_value: value_len.is_some(),
            });
        }

        Some(Block { bytes, slots })
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(crate) fn key(&self, position: usize) -> &[u8] {
        self.key_of(&self.slots[position])
    }

    #[inline]
    fn key_of(&self, slot: &Slot) -> &[u8] {
        &self.bytes[slot.start as usize..slot.key_end as usize]
    }

    #[inline]
    pub(crate) fn entry(&self, position: usize) -> Change<'_> {
        let slot = &self.slots[position];
        let value = slot.has_value.then(|| &self.bytes[slot.key_end as usize..slot.end as usize]);
        Change { key: self.key_of(slot), prefix_len: slot.prefix_len.into(), value }
    }

    /// Returns the number of keys that are less than `key`.
    pub(crate) fn rank(&self, key: &[u8]) -> usize {
        self.slots.partition_point(|slot| self.key_of(slot) < key)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Block>() + self.bytes.len() + size_of_val(&self.slots[..])
    }
}
