//! A hash table from keys to numbers, which does not hold the keys: the row behind a number has its
//! key. Knows nothing of rows.
//!
//! An entry is eight bytes, the key's 32-bit *tag* (a hash) and the number, found by linear probing from the
//! place that the tag's upper bits say. Keys of at most 32 bits have tags of their own, so that their entry
//! is found without looking at the row. The table is cut into segments by the tag's first bits: growing
//! copies one segment, not all. An entry omits those bits, which leaves [`ID_BITS`] for the number.

use std::{hint::select_unpredictable, marker::PhantomData};

/// A search looks at so many entries at once. Nearly all end there.
pub(crate) const NEAR: usize = 4;

const SEGMENT_BITS: u32 = 6;
const SEGMENTS: usize = 1 << SEGMENT_BITS;

/// The first size of a segment that holds anything.
const SEGMENT_CAPACITY_MIN: usize = 4;

/// The number that no row has.
pub(crate) const NO_ID: u32 = u32::MAX;

pub(crate) const ID_BITS: u32 = 32 + SEGMENT_BITS;
const ID_MASK: u64 = (1 << ID_BITS) - 1;
const EMPTY: u64 = ID_MASK;

/// A number of at most [`ID_BITS`] bits.
pub(crate) trait Id: Copy {
    fn from_bits(bits: u64) -> Self;
    fn bits(self) -> u64;
}

impl Id for u32 {
    #[inline(always)]
    fn from_bits(bits: u64) -> u32 {
        bits as u32
    }

    #[inline(always)]
    fn bits(self) -> u64 {
        self.into()
    }
}

/// Numbers by tag; several may have one tag.
#[derive(Debug)]
pub(crate) struct IdTable<I = u32> {
    segments: Box<[Segment; SEGMENTS]>,
    id: PhantomData<I>,
}

#[derive(Debug, Default)]
struct Segment {
    /// Tag in the upper bits, number in the lower; a power of two of them, or none.
    entries: Box<[u64]>,
    len: usize,
}

/// The tag of an integer: its own when the integer has 32 bits.
#[inline]
pub(crate) fn integer_tag(key: i64) -> u32 {
    // Zero for integers of 32 bits: there the upper half repeats the lower one's sign.
    let upper = (key >> 32) as u32 ^ (key as i32 >> 31) as u32;
    mix(key as u32 ^ upper.wrapping_mul(0x9E37_79B9))
}

/// The tag of any bytes.
#[inline]
pub(crate) fn bytes_tag(key: &[u8]) -> u32 {
    (bytes_hash(key) >> 32) as u32
}

/// A hash of any bytes, the same on every machine.
#[inline]
pub(crate) fn bytes_hash(bytes: &[u8]) -> u64 {
    let mut hash = 0xCBF2_9CE4_8422_2325u64 ^ bytes.len() as u64;
    let mut chunks = bytes.chunks_exact(8);
    for chunk in &mut chunks {
        hash = fold(hash ^ u64::from_le_bytes(chunk.try_into().expect("eight bytes")));
    }
    let rest = chunks.remainder();
    let last = match bytes.last_chunk() {
        Some(word) => u64::from_le_bytes(*word).unbounded_shr(64 - 8 * rest.len() as u32),
        None => rest.iter().rfold(0, |last, byte| last << 8 | u64::from(*byte)),
    };
    fold(fold(hash ^ last))
}

/// A one-to-one mixing of 32 bits.
#[inline]
fn mix(mut x: u32) -> u32 {
    x = (x ^ x >> 16).wrapping_mul(0x7FEB_352D);
    x = (x ^ x >> 15).wrapping_mul(0x846C_A68B);
    x ^ x >> 16
}

/// The two halves of a 128-bit product, folded.
#[inline]
fn fold(x: u64) -> u64 {
    let product = u128::from(x ^ 0x9E37_79B9_7F4A_7C15) * u128::from(0xD6E8_FEB8_6659_FD93u64);
    (product >> 64) as u64 ^ product as u64
}

impl<I> Default for IdTable<I> {
    fn default() -> Self {
        IdTable { segments: Box::new(std::array::from_fn(|_| Segment::default())), id: PhantomData }
    }
}

impl<I: Id> IdTable<I> {
    /// The number with that tag for which `is_it` says yes.
    #[inline(always)]
    pub(crate) fn find(&self, tag: u32, mut is_it: impl FnMut(I) -> bool) -> Option<I> {
        let segment = self.segment(tag);
        let at = segment.position(
            tag,
            #[inline(always)]
            |id| is_it(I::from_bits(id)),
        )?;
        Some(I::from_bits(segment.entries[at] & ID_MASK))
    }

    /// Adds a number.
    pub(crate) fn insert(&mut self, tag: u32, id: I) {
        self.segment_mut(tag).insert(tag, id.bits());
    }

    /// Takes a number out that is there.
    pub(crate) fn remove(&mut self, tag: u32, id: I) {
        let segment = self.segment_mut(tag);
        let at = segment.position(tag, |other| other == id.bits()).expect("the number is there");
        segment.remove(at);
    }

    /// Puts a number in the place of another that is there.
    pub(crate) fn replace(&mut self, tag: u32, old: I, new: I) {
        let segment = self.segment_mut(tag);
        let at = segment.position(tag, |other| other == old.bits()).expect("the number is there");
        segment.entries[at] = entry(tag, new.bits());
    }

    /// Every number, in no promised order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = I> {
        let entries = self.segments.iter().flat_map(|segment| &segment.entries);
        entries.filter(|entry| **entry != EMPTY).map(|entry| I::from_bits(entry & ID_MASK))
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let entries: usize = self.segments.iter().map(|segment| segment.entries.len()).sum();
        (entries * size_of::<u64>() + size_of::<[Segment; SEGMENTS]>()) as u64
    }

    /// Where the search for a tag begins, for prefetching.
    #[inline]
    pub(crate) fn address(&self, tag: u32) -> Option<*const u64> {
        let segment = self.segment(tag);
        (!segment.entries.is_empty()).then(|| &raw const segment.entries[segment.home(tag)])
    }

    #[inline]
    fn segment(&self, tag: u32) -> &Segment {
        &self.segments[(tag >> (32 - SEGMENT_BITS)) as usize]
    }

    #[inline]
    fn segment_mut(&mut self, tag: u32) -> &mut Segment {
        &mut self.segments[(tag >> (32 - SEGMENT_BITS)) as usize]
    }
}

#[inline]
fn entry(tag: u32, id: u64) -> u64 {
    assert!(id < ID_MASK, "{id} does not fit an entry");
    u64::from(tag) << ID_BITS | id
}

impl Segment {
    #[inline]
    fn home(&self, tag: u32) -> usize {
        // The bits after the segment's, as many as there are entries.
        (u64::from(tag << SEGMENT_BITS).wrapping_mul(self.entries.len() as u64) >> 32) as usize
    }

    #[inline(always)]
    fn position(&self, tag: u32, mut is_it: impl FnMut(u64) -> bool) -> Option<usize> {
        if self.entries.is_empty() {
            return None;
        }
        let mask = self.entries.len() - 1;
        let mut at = self.home(tag);
        let tag = tag & (u32::MAX >> SEGMENT_BITS);
        // The processor can't guess how far from its home an entry lies, so this look has no branch.
        if let Some(near) = self.entries.get(at..at + NEAR) {
            let nearer =
                |found, step: usize| select_unpredictable((near[step] >> ID_BITS) as u32 == tag, step, found);
            at += (0..NEAR).rfold(0, nearer);
        }
        loop {
            let entry = self.entries[at & mask];
            if entry == EMPTY {
                return None;
            }
            if (entry >> ID_BITS) as u32 == tag && is_it(entry & ID_MASK) {
                return Some(at & mask);
            }
            at += 1;
        }
    }

    fn insert(&mut self, tag: u32, id: u64) {
        // At three quarters a search that finds looks at 2.5 entries, one that finds nothing at 8.5.
        if (self.len + 1) * 4 > self.entries.len() * 3 {
            self.grow_to((self.entries.len() * 2).max(SEGMENT_CAPACITY_MIN));
        }
        self.place(entry(tag, id));
        self.len += 1;
    }

    fn place(&mut self, entry: u64) {
        let mask = self.entries.len() - 1;
        let mut at = self.home((entry >> ID_BITS) as u32);
        while self.entries[at] != EMPTY {
            at = (at + 1) & mask;
        }
        self.entries[at] = entry;
    }

    #[cold]
    fn grow_to(&mut self, capacity: usize) {
        if capacity <= self.entries.len() {
            return;
        }
        let old = std::mem::replace(&mut self.entries, vec![EMPTY; capacity].into_boxed_slice());
        for entry in old {
            if entry != EMPTY {
                self.place(entry);
            }
        }
    }

    /// Empties a place, and moves up the entries after it that would not be found any more.
    fn remove(&mut self, mut hole: usize) {
        let mask = self.entries.len() - 1;
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let entry = self.entries[at];
            if entry == EMPTY {
                break;
            }
            let home = self.home((entry >> ID_BITS) as u32);
            // It may move when the hole lies between its home and its place.
            if at.wrapping_sub(home) & mask >= at.wrapping_sub(hole) & mask {
                self.entries[hole] = entry;
                hole = at;
            }
        }
        self.entries[hole] = EMPTY;
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{Rng, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn integers_of_32_bits_have_tags_of_their_own() {
        let keys = (-70_000..70_000).chain(i64::from(i32::MIN)..-2_147_400_000).chain(2_147_400_000..1 << 31);
        let mut tags: Vec<u32> = keys.map(integer_tag).collect();
        let count = tags.len();
        tags.sort_unstable();
        tags.dedup();
        assert_eq!(tags.len(), count);
    }

    #[test]
    fn tags_of_bytes_differ_in_length_and_order() {
        let tags = [&b""[..], b"\0", b"\0\0", b"ab", b"ba", b"abcdefgh", b"abcdefgh\0"].map(bytes_tag);
        for (i, tag) in tags.iter().enumerate() {
            assert!(!tags[..i].contains(tag));
        }
    }

    #[test]
    fn it_holds_what_a_map_holds() {
        let mut random = SmallRng::seed_from_u64(11);
        let mut table = IdTable::<u32>::default();
        let mut model = BTreeMap::<u32, u32>::new();
        // Few tags, so that runs are long and wrap around; keys are told apart by number.
        for step in 0..60_000 {
            let id = random.random_range(0..3000u32);
            let tag = mix(id % 700) & 0x0FFF_FFFF;
            let there = model.contains_key(&id);
            assert_eq!(table.find(tag, |other| other == id), there.then_some(id));
            match random.random_range(0..4) {
                0 if there => {
                    table.remove(tag, id);
                    model.remove(&id);
                }
                1 if there => table.replace(tag, id, id),
                _ if !there && step % 5 != 0 => {
                    table.insert(tag, id);
                    model.insert(id, tag);
                }
                _ => {}
            }
        }
        let mut ids: Vec<u32> = table.ids().collect();
        ids.sort_unstable();
        assert_eq!(ids, model.keys().copied().collect::<Vec<_>>());
        for (&id, &tag) in &model {
            assert_eq!(table.find(tag, |other| other == id), Some(id));
            table.remove(tag, id);
        }
        assert_eq!(table.ids().count(), 0);
    }
}
