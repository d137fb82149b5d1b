//! An external sort, which keeps the memory of an analysis independent of the number of events.
//!
//! A [`Sorter`] buffers entries and writes each full buffer to a temporary tree. Disk errors unwind with a
//! [`DiskError`], like reads of a table's disk rows.

use std::{borrow::Cow, num::NonZeroUsize, rc::Rc, sync::Arc};
use tollgate_storage::tier::{
    Batch, Change, DiskError, DiskTree, DiskWriter, MemoryDisk, NEVER, Scan, encode_time,
};

/// Temporary storage for an analysis.
pub trait Scratch {
    /// Creates a writer of trees that are deleted when they are dropped.
    fn create(&self) -> Box<dyn DiskWriter>;
    /// Returns the size at which a buffer is written to a tree. An analysis has several buffers.
    fn buffer_bytes(&self) -> usize;
    /// Allows throttling. It is called after every few microseconds of work.
    fn pace(&self) {}
}

/// Temporary storage without a disk.
pub struct MemoryScratch {
    pub buffer_bytes: usize,
}

impl MemoryScratch {
    /// Returns storage whose buffers never fill.
    pub fn unlimited() -> Rc<dyn Scratch> {
        Rc::new(MemoryScratch { buffer_bytes: usize::MAX })
    }
}

impl Scratch for MemoryScratch {
    fn create(&self) -> Box<dyn DiskWriter> {
        Box::new(MemoryDisk::default())
    }

    fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }
}

/// Maps a signed number to a key part with the same order.
pub(crate) fn ordered(number: i64) -> u64 {
    (number ^ i64::MIN).cast_unsigned()
}

/// Reverses [`ordered`].
pub(crate) fn signed(part: u64) -> i64 {
    part.cast_signed() ^ i64::MIN
}

/// Returns a key that consists of a decision ID and one more part.
pub(crate) fn id_key(id: &[u8], last: u64) -> [u64; 3] {
    let [high, low] = decode(id);
    [high, low, last]
}

fn encode<const N: usize>(key: [u64; N]) -> [[u8; 8]; N] {
    key.map(u64::to_be_bytes)
}

fn decode<const N: usize>(bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|part| u64::from_be_bytes(bytes.as_chunks().0[part]))
}

pub(crate) fn or_raise<T>(result: Result<T, DiskError>) -> T {
    result.unwrap_or_else(|error| error.raise())
}

#[derive(Default)]
struct Buffer<const N: usize> {
    /// The keys, each with the offset of its value unless that is empty.
    entries: Vec<([u64; N], Option<NonZeroUsize>)>,
    /// The values, each preceded by its length.
    values: Vec<u8>,
}

impl<const N: usize> Buffer<N> {
    fn value(&self, offset: Option<NonZeroUsize>) -> &[u8] {
        let (before, rest) = self.values.split_at(offset.map_or(0, usize::from));
        &rest[..before.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)]
    }

    fn sort(&mut self, scratch: &dyn Scratch) {
        let mut comparisons = 0_u8;
        self.entries.sort_unstable_by(|left, right| {
            comparisons = comparisons.wrapping_add(1);
            if comparisons == 0 {
                scratch.pace();
            }
            left.0.cmp(&right.0)
        });
        self.entries.dedup_by_key(|(key, _)| *key);
    }
}

/// A builder for a [`Sorted`] map.
pub(crate) struct Sorter<const N: usize> {
    scratch: Rc<dyn Scratch>,
    buffer: Buffer<N>,
    tree: Option<Arc<dyn DiskTree>>,
    inserts: u64,
}

impl<const N: usize> Sorter<N> {
    pub(crate) fn new(scratch: &Rc<dyn Scratch>) -> Sorter<N> {
        Sorter { scratch: scratch.clone(), buffer: Buffer::default(), tree: None, inserts: 0 }
    }

    /// Returns the number of inserts so far. As the last part of a key, it keeps ties in insertion order.
    pub(crate) fn inserts(&self) -> u64 {
        self.inserts
    }

    /// Adds an entry whose value is the concatenation of `parts`. Among entries with the same key, an
    /// arbitrary one is retained.
    pub(crate) fn insert(&mut self, key: [u64; N], parts: &[&[u8]]) {
        let Buffer { entries, values } = &mut self.buffer;
        let length = parts.iter().map(|part| part.len()).sum::<usize>();
        let mut offset = None;
        if length > 0 {
            values.extend((length as u32).to_le_bytes());
            offset = NonZeroUsize::new(values.len());
            for part in parts {
                values.extend_from_slice(part);
            }
        }

        entries.push((key, offset));
        self.inserts += 1;
        if size_of_val(&entries[..]) + values.len() > self.scratch.buffer_bytes() {
            self.spill();
        }
    }

    fn spill(&mut self) {
        let Sorter { scratch, buffer, tree, .. } = self;
        buffer.sort(&**scratch);

        let mut batch = Batch::default();
        let mut key = Vec::new();
        for (parts, offset) in &buffer.entries {
            scratch.pace();
            encode(*parts).as_flattened().clone_into(&mut key);
            key.extend(encode_time(NEVER));
            batch.push(Change {
                key: &key,
                prefix_len: size_of_val(parts),
                value: Some(buffer.value(*offset)),
            });
        }

        *buffer = Buffer::default();
        *tree = Some(or_raise(scratch.create().write(tree.as_ref(), i64::MIN, &batch)));
    }

    /// Moves all entries to a tree that other threads can read. Returns `None` if there are none.
    pub(crate) fn into_tree(mut self) -> Option<Arc<dyn DiskTree>> {
        if !self.buffer.entries.is_empty() {
            self.spill();
        }
        self.tree
    }

    pub(crate) fn finish(mut self) -> Sorted<N> {
        if self.tree.is_some() {
            self.spill();
        }

        self.buffer.sort(&*self.scratch);
        Sorted { sorter: self }
    }
}

/// An immutable ordered map from `N` integers to bytes, either in memory or in a temporary tree.
pub(crate) struct Sorted<const N: usize> {
    sorter: Sorter<N>,
}

/// An iterator over the entries of a [`Sorted`] map.
pub(crate) type Entries<'a, const N: usize> = Box<dyn Iterator<Item = ([u64; N], Cow<'a, [u8]>)> + 'a>;

impl<const N: usize> Sorted<N> {
    pub(crate) fn get(&self, key: [u64; N]) -> Option<Cow<'_, [u8]>> {
        if self.sorter.tree.is_some() {
            return self.with_prefix(&key).next().map(|(_, value)| value);
        }

        let buffer = &self.sorter.buffer;
        let index = buffer.entries.binary_search_by(|(known, _)| known.cmp(&key)).ok()?;
        Some(buffer.value(buffer.entries[index].1).into())
    }

    pub(crate) fn iter(&self) -> Entries<'_, N> {
        self.with_prefix(&[])
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    pub(crate) fn with_prefix(&self, prefix: &[u64]) -> Entries<'_, N> {
        let [first, last]: [[u64; N]; 2] =
            [0, u64::MAX].map(|rest| std::array::from_fn(|part| prefix.get(part).copied().unwrap_or(rest)));
        let Some(tree) = &self.sorter.tree else {
            let buffer = &self.sorter.buffer;
            let entries = &buffer.entries[buffer.entries.partition_point(|(key, _)| *key < first)..];
            let entries = &entries[..entries.partition_point(|(key, _)| *key <= last)];
            return Box::new(entries.iter().map(|(key, offset)| (*key, buffer.value(*offset).into())));
        };

        let start = encode(first);
        let from = start.as_flattened();
        let end = [encode(last).as_flattened(), &encode_time(NEVER), &[0]].concat();
        let mut cursor =
            tree.scan(&Scan { from, to: Some(&end), prefix: (first == last).then_some(from), ..Scan::ALL });
        let next = move || {
            self.sorter.scratch.pace();
            or_raise(cursor.next()).map(|(key, value)| (decode(key), value.to_vec().into()))
        };
        Box::new(std::iter::from_fn(next).fuse())
    }

    /// Replaces every key and sorts the entries again.
    pub(crate) fn map_keys(mut self, map: impl Fn([u64; N]) -> [u64; N]) -> Sorted<N> {
        if self.sorter.tree.is_none() {
            for (key, _) in self.sorter.buffer.entries.iter_mut() {
                *key = map(*key);
            }
            return self.sorter.finish();
        }

        let mut sorter = Sorter::new(&self.sorter.scratch);
        for (key, value) in self.iter() {
            sorter.insert(map(key), &[&value]);
        }

        sorter.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn matches_an_ordered_map_at_any_buffer_size(
            keys in prop::collection::vec([-3..3_i64, -3..3_i64], 0..40),
            buffer_bytes in 0..1000_usize,
        ) {
            let scratch: Rc<dyn Scratch> = Rc::new(MemoryScratch { buffer_bytes });
            let mut sorter = Sorter::new(&scratch);
            let mut model = BTreeMap::new();
            for key in keys {
                let value = vec![key[0] as u8; key[1].unsigned_abs() as usize];
                sorter.insert(key.map(i64::cast_unsigned), &[&value]);
                model.insert([key[1], key[0]].map(i64::cast_unsigned), value);
                prop_assert!(sorter.buffer.values.len() <= buffer_bytes);
            }

            let sorted = sorter.finish().map_keys(|[first, second]| [second, first]);
            for prefix in [&[][..], &[0], &[u64::MAX], &[1, u64::MAX]] {
                let expected = model.iter().filter(|(key, _)| key.starts_with(prefix));
                let expected = expected.map(|(key, value)| (*key, Cow::from(value)));
                prop_assert!(sorted.with_prefix(prefix).eq(expected));
            }
            prop_assert_eq!(sorted.get([1, 2]), model.get(&[1, 2]).map(Cow::from));
        }
    }
}
