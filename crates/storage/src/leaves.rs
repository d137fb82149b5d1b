//! An ordered set of fixed-width index entries, stored in 4 KiB leaves under a directory of lower bounds.
//!
//! The set is optimized for entries that arrive in ascending order for each value of the first column, such
//! as the events of one key. For such inserts, a full leaf is split at the insertion point instead of in
//! the middle. A *finger* caches the most recently used leaf for each value of the first column.

use crate::cpu_cache::{LINE, prefetch_line};
use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
};

/// Maximum entry size, in bytes.
pub(crate) const ENTRY_MAX: usize = 39;

const LEAF_BYTES: usize = 4096;
const FINGERS: usize = 256;

/// A zero-padded entry. Padding preserves the sort order.
type Padded = [u8; ENTRY_MAX + 1];

/// A bound greater than every entry.
const ABOVE_ALL: Padded = [0xFF; ENTRY_MAX + 1];

#[derive(Clone, Debug)]
pub(crate) struct Leaves {
    width: usize,
    /// Entries per leaf.
    capacity: usize,
    leaves: Vec<Leaf>,
    free: Vec<u32>,
    /// Leaf numbers by lower bound. The bound of the first leaf is always all zeros.
    directory: BTreeMap<Padded, u32>,
    /// The number of leading entry bytes that select a finger.
    finger_bytes: usize,
    fingers: Box<[u32; FINGERS]>,
    /// The result of the last directory lookup, tried when a finger is stale.
    latest: u32,
}

#[derive(Clone, Debug)]
struct Leaf {
    bytes: Box<[u8]>,
    len: usize,
    /// The position of the last insert.
    last_position: usize,
    /// The exclusive upper bound, which is the next leaf's lower bound.
    high: Padded,
}

fn pad(entry: &[u8]) -> Padded {
    let mut padded = [0; ENTRY_MAX + 1];
    padded[..entry.len()].copy_from_slice(entry);
    padded
}

/// Returns `left < right`. Most entries differ in their first 16 bytes, which are compared without `memcmp`.
#[inline(always)]
fn is_less(left: &[u8], right: &[u8]) -> bool {
    debug_assert_eq!(left.len(), right.len(), "only entries of one width are compared");

    // The two words may overlap. This is harmless: if the first words are equal, so is the overlap.
    let number = |entry: &[u8]| {
        let entry = &entry[..entry.len().min(16)];
        let first = u64::from_be_bytes(*entry.first_chunk()?);
        let last = u64::from_be_bytes(*entry.last_chunk()?);
        Some(u128::from(first) << 64 | u128::from(last))
    };

    match (number(left), number(right)) {
        (Some(first), Some(second)) if first != second || left.len() <= 16 => first < second,
        _ => left < right,
    }
}

impl Leaf {
    #[inline]
    fn entry(&self, position: usize, width: usize) -> &[u8] {
        &self.bytes[position * width..(position + 1) * width]
    }

    /// Returns whether this is the last leaf. Only `ABOVE_ALL` has a nonzero final byte.
    #[inline]
    fn is_last(&self) -> bool {
        self.high[ENTRY_MAX] == 0xFF
    }

    /// Returns `true` if `entry` definitely belongs in this leaf.
    #[inline]
    fn covers(&self, entry: &[u8]) -> bool {
        // A leaf does not store its lower bound, so its first entry stands in for it.
        let is_below = is_less(entry, &self.high[..entry.len()]) || self.is_last();
        is_below && self.len > 0 && !is_less(entry, self.entry(0, entry.len()))
    }

    /// Returns the first position for which `is_before` is false, using a branchless binary search.
    #[inline]
    fn partition_point(&self, width: usize, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let mut low = 0;
        let mut size = self.len;
        while size > 1 {
            let middle = low + size / 2;
            low = std::hint::select_unpredictable(is_before(self.entry(middle, width)), middle, low);
            size -= size / 2;
        }

        low + usize::from(size == 1 && is_before(self.entry(low, width)))
    }

    /// Returns the insertion position for `entry`.
    ///
    /// The positions just after the last insert are tried first, because entries usually come from several
    /// interleaved connections that are each in order.
    #[inline]
    fn position_of(&self, entry: &[u8]) -> usize {
        const NEAR: usize = 8;
        let is_before = |position| position < self.len && is_less(self.entry(position, entry.len()), entry);

        if is_before(self.last_position)
            && let Some(position) =
                (self.last_position + 1..).take(NEAR).find(|&position| !is_before(position))
        {
            return position;
        }
        self.partition_point(entry.len(), |other| is_less(other, entry))
    }

    /// Appends a packed entry if it definitely belongs at the end and all 16 bytes fit.
    ///
    /// The last entry is read as 16 bytes, which may include stale bytes after it. These can only make it
    /// look larger, so an entry is never appended out of order.
    #[inline]
    fn append(&mut self, entry: u128, width: usize) -> Option<()> {
        let number = |bytes: &[u8]| bytes.first_chunk().copied().map(u128::from_be_bytes);
        let last = &mut self.bytes[self.len.checked_sub(1)? * width..];
        if entry <= number(last)? || entry >= number(&self.high)? {
            return None;
        }

        *last[width..].first_chunk_mut()? = entry.to_be_bytes();
        prefetch_line(last.as_ptr().wrapping_add(LINE));
        self.last_position = self.len;
        self.len += 1;
        Some(())
    }

    #[inline]
    fn insert(&mut self, position: usize, entry: &[u8]) {
        debug_assert!(position <= self.len, "a leaf has no gaps");

        let start = position * entry.len();
        let end = self.len * entry.len();
        if start < end {
            self.bytes.copy_within(start..end, start + entry.len());
        }

        self.bytes[start..start + entry.len()].copy_from_slice(entry);
        self.len += 1;
        self.last_position = position;
    }
}

impl Leaves {
    /// Creates a set of `width`-byte entries whose first `finger_bytes` bytes select a finger.
    pub(crate) fn new(width: usize, finger_bytes: usize) -> Leaves {
        assert!(
            width <= ENTRY_MAX && finger_bytes <= width,
            "invalid entry width {width} or finger width {finger_bytes}"
        );

        let mut leaves = Leaves {
            width,
            capacity: LEAF_BYTES / width,
            leaves: Vec::new(),
            free: Vec::new(),
            directory: BTreeMap::new(),
            finger_bytes,
            fingers: Box::new([0; FINGERS]),
            latest: 0,
        };

        let first = leaves.allocate(ABOVE_ALL);
        leaves.directory.insert([0; ENTRY_MAX + 1], first);
        leaves
    }

    pub(crate) fn width(&self) -> usize {
        self.width
    }

    fn allocate(&mut self, high: Padded) -> u32 {
        let bytes = vec![0; self.capacity * self.width].into_boxed_slice();
        let leaf = Leaf { bytes, len: 0, last_position: 0, high };
        match self.free.pop() {
            Some(number) => {
                self.leaves[number as usize] = leaf;
                number
            }
            None => {
                self.leaves.push(leaf);
                (self.leaves.len() - 1) as u32
            }
        }
    }

    #[inline]
    fn finger(&self, entry: &[u8]) -> usize {
        let mut hash = 0u32;
        for byte in &entry[..self.finger_bytes] {
            hash = hash.wrapping_mul(0x0101_6B2D) ^ u32::from(*byte);
        }
        (hash ^ hash >> 8) as usize % FINGERS
    }

    /// Returns the number of the leaf for `entry`, and updates its finger.
    #[inline]
    fn leaf_of(&mut self, entry: &[u8]) -> usize {
        let finger = self.finger(entry);
        if !self.leaves[self.fingers[finger] as usize].covers(entry) {
            if !self.leaves[self.latest as usize].covers(entry) {
                self.latest = self.floor(entry).1;
            }
            self.fingers[finger] = self.latest;
        }

        self.fingers[finger] as usize
    }

    /// Returns the lower bound and number of the last leaf that starts at or before `entry`.
    fn floor(&self, entry: &[u8]) -> (&Padded, u32) {
        let (low, number) =
            self.directory.range(..=pad(entry)).next_back().expect("the first leaf has the minimum bound");
        (low, *number)
    }

    /// Prefetches the leaf for `entry`.
    pub(crate) fn prefetch(&self, entry: &[u8]) {
        let leaf = &self.leaves[self.floor(entry).1 as usize];
        for line in leaf.bytes[..leaf.len * self.width].chunks(LINE) {
            prefetch_line(line.as_ptr());
        }
    }

    /// Adds an entry unless it is already present.
    pub(crate) fn insert(&mut self, entry: &[u8]) {
        assert!(entry.len() == self.width, "entry has {} bytes, expected {}", entry.len(), self.width);

        let number = self.leaf_of(entry);
        let width = self.width;
        let leaf = &mut self.leaves[number];
        let position = leaf.position_of(entry);
        // The entry at `position` is not less than the new one, so if it is not greater either, it is equal.
        if position < leaf.len && !is_less(entry, leaf.entry(position, width)) {
            return;
        }

        if leaf.len < self.capacity {
            leaf.insert(position, entry);
        } else {
            self.split(number, position, entry);
        }
    }

    /// Like `insert`, for an entry packed into the upper bytes of a `u128`. Appending to the finger's leaf
    /// takes only two comparisons and one write.
    #[inline]
    pub(crate) fn insert_packed(&mut self, entry: u128) {
        let width = self.width;
        let bytes = entry.to_be_bytes();
        let finger = self.finger(&bytes);
        if self.leaves[self.fingers[finger] as usize].append(entry, width).is_none() {
            self.insert(&bytes[..width]);
        }
    }

    /// Splits a full leaf and inserts `entry`.
    #[cold]
    fn split(&mut self, number: usize, position: usize, entry: &[u8]) {
        let width = self.width;
        let leaf = &mut self.leaves[number];
        debug_assert_eq!(leaf.len, self.capacity, "only a full leaf is split");

        // Split at the insertion point if the inserts look sequential, and otherwise in the middle.
        let in_order = position == leaf.len || position == leaf.last_position + 1;
        let cut = if in_order { position } else { leaf.len / 2 };
        let high = leaf.high;
        let moved = leaf.bytes[cut * width..leaf.len * width].to_vec();
        leaf.len = cut;

        let low = if moved.is_empty() { pad(entry) } else { pad(&moved[..width]) };
        leaf.high = low;
        let new = self.allocate(high);
        let right = &mut self.leaves[new as usize];
        right.bytes[..moved.len()].copy_from_slice(&moved);
        right.len = moved.len() / width;
        self.directory.insert(low, new);

        if moved.is_empty() {
            right.insert(0, entry);
            let finger = self.finger(entry);
            self.fingers[finger] = new;
        } else if position <= cut {
            self.leaves[number].insert(position, entry);
        } else {
            right.insert(position - cut, entry);
        }
    }

    /// Removes an entry, which must exist.
    pub(crate) fn remove(&mut self, entry: &[u8]) {
        let number = self.leaf_of(entry);
        let width = self.width;
        let leaf = &mut self.leaves[number];
        let position = leaf.partition_point(width, |other| is_less(other, entry));
        assert!(position < leaf.len && leaf.entry(position, width) == entry, "index entry not found");

        leaf.bytes.copy_within((position + 1) * width..leaf.len * width, position * width);
        leaf.len -= 1;
        // No insert looks sequential after this, and `last_position + 1` does not overflow.
        leaf.last_position = usize::MAX - 1;
        // Try only when crossing the threshold, so that a failed merge is not repeated on every delete.
        if leaf.len == 0 || leaf.len == self.capacity / 4 {
            let low = *self.floor(entry).0;
            self.merge(low, number);
        }
    }

    /// Merges an empty or underfull leaf with its successor, if their entries fit.
    fn merge(&mut self, low: Padded, number: usize) {
        let high = self.leaves[number].high;
        if self.leaves[number].is_last() {
            // The last leaf has no successor. Remove it if it is empty, unless it is the only leaf.
            if self.leaves[number].len == 0 && self.directory.len() > 1 {
                self.directory.remove(&low);
                let before = *self.directory.last_key_value().expect("another leaf remains").1;
                self.leaves[before as usize].high = ABOVE_ALL;
                self.release(number);
            }
            return;
        }

        let next = self.directory[&high] as usize;
        debug_assert_ne!(next, number, "a leaf's upper bound is above its lower bound");
        let width = self.width;
        let len = self.leaves[number].len;
        let next_len = self.leaves[next].len;

        // Leave some space, so that the next few inserts do not split the merged leaf again.
        if len > 0 && len + next_len > self.capacity * 3 / 4 {
            return;
        }

        let moved = std::mem::take(&mut self.leaves[next].bytes);
        self.directory.remove(&high);
        let next_high = self.leaves[next].high;
        let leaf = &mut self.leaves[number];
        leaf.bytes[len * width..(len + next_len) * width].copy_from_slice(&moved[..next_len * width]);
        leaf.len = len + next_len;
        leaf.high = next_high;
        self.release(next);
    }

    fn release(&mut self, number: usize) {
        // Fingers may still point to this leaf, but an empty leaf covers no entry.
        let leaf = &mut self.leaves[number];
        leaf.bytes = Box::default();
        leaf.len = 0;
        self.free.push(number as u32);
    }

    /// Bulk-loads an empty set from entries in ascending order.
    pub(crate) fn fill<E: AsRef<[u8]>>(&mut self, entries: impl Iterator<Item = E>) {
        assert!(self.directory.len() == 1 && self.leaves[0].len == 0, "bulk loading requires an empty set");

        let mut number = 0;
        for entry in entries {
            let entry = entry.as_ref();
            if self.leaves[number].len == self.capacity {
                let low = pad(entry);
                self.leaves[number].high = low;
                number = self.allocate(ABOVE_ALL) as usize;
                self.directory.insert(low, number as u32);
            }

            let leaf = &mut self.leaves[number];
            leaf.insert(leaf.len, entry);
        }
    }

    /// Iterates over the entries starting at `from`. An exclusive bound also excludes entries that start with
    /// it.
    pub(crate) fn range(&self, from: Bound<&[u8]>) -> LeavesRange<'_> {
        let mut start = [0; ENTRY_MAX + 1];
        let is_before: &dyn Fn(&[u8]) -> bool = match from {
            Bound::Unbounded => &|_| false,
            Bound::Included(bound) => &move |entry| entry < bound,
            Bound::Excluded(bound) => &move |entry| entry < bound || entry.starts_with(bound),
        };

        if let Bound::Included(bound) | Bound::Excluded(bound) = from {
            if matches!(from, Bound::Excluded(_)) {
                // Padding with 0xFF finds the last leaf that can hold entries with this prefix.
                start = ABOVE_ALL;
            }
            let length = bound.len().min(ENTRY_MAX);
            start[..length].copy_from_slice(&bound[..length]);
        }

        let (_, number) =
            self.directory.range(..=start).next_back().expect("the first leaf has the minimum bound");
        self.range_in(*number as usize, is_before)
    }

    /// Iterates over the entries at or above `from`, which must not be longer than an entry. `leaf` is a hint
    /// for the first leaf, and is updated for the next call.
    #[inline]
    pub(crate) fn range_near(&self, from: &[u8], leaf: &mut usize) -> LeavesRange<'_> {
        let from = &pad(from)[..self.width];
        if !self.leaves.get(*leaf).is_some_and(|leaf| leaf.covers(from)) {
            *leaf = self.floor(from).1 as usize;
        }
        self.range_in(*leaf, |entry| is_less(entry, from))
    }

    #[inline]
    fn range_in(&self, leaf: usize, is_before: impl Fn(&[u8]) -> bool) -> LeavesRange<'_> {
        let leaf = &self.leaves[leaf];
        let position = leaf.partition_point(self.width, is_before);
        LeavesRange { leaves: self, leaf, entries: &leaf.bytes[position * self.width..leaf.len * self.width] }
    }

    /// Iterates in reverse over the entries below `end`, or over all entries if it is `None`.
    pub(crate) fn before(&self, end: Option<&[u8]>) -> ReverseLeaves<'_> {
        let mut earlier = self.directory.range(..=end.map_or(ABOVE_ALL, pad));
        let leaf =
            &self.leaves[*earlier.next_back().expect("the first leaf has the minimum bound").1 as usize];
        let position = leaf.partition_point(self.width, |entry| end.is_none_or(|end| entry < end));
        ReverseLeaves { leaves: self, earlier, entries: &leaf.bytes[..position * self.width] }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let leaves =
            self.leaves.capacity() * size_of::<Leaf>() + self.directory.len() * self.capacity * self.width;
        // B-tree nodes are about two-thirds full.
        let directory = self.directory.len() * (size_of::<Padded>() + size_of::<u32>()) * 3 / 2;
        (leaves + directory + FINGERS * size_of::<u32>()) as u64
    }
}

/// A forward iterator over the entries in the leaves.
#[derive(Clone, Debug)]
pub(crate) struct LeavesRange<'a> {
    leaves: &'a Leaves,
    leaf: &'a Leaf,
    /// The remaining entries of the current leaf.
    entries: &'a [u8],
}

impl<'a> Iterator for LeavesRange<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let width = self.leaves.width;
        while self.entries.is_empty() {
            // The last leaf's upper bound is not in the directory, which ends the scan.
            self.leaf = &self.leaves.leaves[*self.leaves.directory.get(&self.leaf.high)? as usize];
            self.entries = &self.leaf.bytes[..self.leaf.len * width];
        }

        let (entry, rest) = self.entries.split_at(width);
        self.entries = rest;
        Some(entry)
    }
}

/// A reverse iterator over the entries in the leaves.
#[derive(Debug)]
pub(crate) struct ReverseLeaves<'a> {
    leaves: &'a Leaves,
    earlier: btree_map::Range<'a, Padded, u32>,
    /// The remaining entries of the current leaf.
    entries: &'a [u8],
}

impl<'a> Iterator for ReverseLeaves<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let width = self.leaves.width;
        while self.entries.is_empty() {
            let leaf = &self.leaves.leaves[*self.earlier.next_back()?.1 as usize];
            self.entries = &leaf.bytes[..leaf.len * width];
        }
        self.entries.split_off(self.entries.len() - width..)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    /// Asserts that the entries match the model, each leaf is within its bounds, and only a sole leaf is
    /// empty.
    fn check(leaves: &Leaves, model: &BTreeSet<Vec<u8>>) {
        assert!(leaves.range(Bound::Unbounded).eq(model.iter().map(Vec::as_slice)));

        let lows: Vec<_> = leaves.directory.iter().collect();
        for (index, (low, number)) in lows.iter().enumerate() {
            let leaf = &leaves.leaves[**number as usize];
            assert!(leaf.len > 0 || lows.len() == 1, "unexpected empty leaf");
            assert!(leaf.len == 0 || pad(leaf.entry(0, leaves.width)) >= **low);
            assert_eq!(leaf.high, lows.get(index + 1).map_or(ABOVE_ALL, |(low, _)| **low));
            assert!(leaf.len == 0 || pad(leaf.entry(leaf.len - 1, leaves.width)) < leaf.high);
        }

        assert_eq!(lows.len() + leaves.free.len(), leaves.leaves.len());
    }

    fn entry(first: u8, second: u32, width: usize) -> Vec<u8> {
        let mut entry = vec![first];
        entry.extend_from_slice(&second.to_be_bytes());
        entry.resize(width, 0xFF);
        entry
    }

    #[test]
    fn random_operations_match_model() {
        let mut random = SmallRng::seed_from_u64(5);
        for (round, width) in [(0u32, 5), (1, 14), (2, 39), (3, 39), (6, 14), (9, 16)] {
            let mut leaves = Leaves::new(width, 1);
            let mut model = BTreeSet::new();
            for step in 0..20_000u32 {
                // Insert in ascending, random or descending order.
                let second = match round % 3 {
                    0 => step,
                    1 => random.random_range(0..30_000),
                    _ => u32::MAX - step,
                };

                let new = entry(random.random_range(0..5) * 63 + 3, second, width);
                for _ in 0..2 {
                    if width <= 16 && random.random() {
                        leaves.insert_packed(u128::from_be_bytes(*pad(&new).first_chunk().unwrap()));
                    } else {
                        leaves.insert(&new);
                    }
                }

                model.insert(new);
                // Deletes become more frequent as the test progresses.
                if random.random_range(0..20_000) < step {
                    let from = entry(random.random(), random.random(), width);
                    let Some(old) = model.range(from..).next().cloned() else { continue };
                    leaves.remove(&old);
                    model.remove(&old);
                }

                if step % 997 == 0 {
                    check(&leaves, &model);
                }
            }

            check(&leaves, &model);
            let mut filled = Leaves::new(width, 1);
            filled.fill(model.iter());
            check(&filled, &model);

            while let Some(old) = model.pop_first() {
                leaves.remove(&old);
                filled.remove(&old);
            }

            check(&leaves, &model);
            check(&filled, &model);
        }
    }

    #[test]
    fn range_starts_at_lower_bound() {
        let mut random = SmallRng::seed_from_u64(6);
        let mut leaves = Leaves::new(5, 1);
        let mut model = BTreeSet::new();
        for _ in 0..5000 {
            let new = entry(random.random_range(0..4) * 85, random.random_range(0..1 << 20), 5);
            leaves.insert(&new);
            model.insert(new);
        }

        for _ in 0..500 {
            let mut bound = entry(random.random_range(0..4) * 85, random.random_range(0..1 << 20), 5);
            bound.truncate(random.random_range(0..7));
            let included = model.iter().filter(|entry| entry.as_slice() >= bound.as_slice());
            assert!(leaves.range(Bound::Included(&bound)).eq(included.map(Vec::as_slice)));

            let excluded = model
                .iter()
                .filter(|entry| entry.as_slice() > bound.as_slice() && !entry.starts_with(&bound));
            assert!(leaves.range(Bound::Excluded(&bound)).eq(excluded.map(Vec::as_slice)));
        }
    }

    #[test]
    fn interleaved_sequential_inserts_fill_leaves() {
        let mut leaves = Leaves::new(14, 1);
        for second in 0..20_000 {
            for first in 0..10 {
                leaves.insert(&entry(first, second, 14));
            }
        }

        let used = leaves.leaves.len() - leaves.free.len();
        let needed = 200_000 / (LEAF_BYTES / 14);
        assert!(used <= needed + 2 * 10 + 1, "used {used} leaves, expected about {needed}");
    }
}
