//! A hash table that maps keys to row or chunk IDs. It does not store the keys, since the rows contain them.
//!
//! An 8-byte entry holds the key's 32-bit hash (its *tag*) and the ID. Lookups probe linearly from a slot
//! chosen by the tag's upper bits. Integer keys of up to 32 bits have collision-free tags, so their lookups
//! never read the row.
//!
//! The top bits of the tag select a segment, and each segment is resized independently. Entries omit those
//! bits, which leaves [`ID_BITS`] bits for the ID.

use std::{hint::select_unpredictable, marker::PhantomData};

/// Number of entries that a lookup examines without branching. Nearly all lookups end within them.
pub(crate) const PROBE_WINDOW: usize = 4;

const SEGMENT_BITS: u32 = 6;
const SEGMENTS: usize = 1 << SEGMENT_BITS;

/// Initial capacity of a non-empty segment.
const SEGMENT_CAPACITY_MIN: usize = 4;

/// The null row ID.
pub(crate) const NO_ID: u32 = u32::MAX;

pub(crate) const ID_BITS: u32 = 32 + SEGMENT_BITS;
const ID_MASK: u64 = (1 << ID_BITS) - 1;
const EMPTY: u64 = ID_MASK;

/// An ID of at most [`ID_BITS`] bits.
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

/// A multimap from tags to IDs.
#[derive(Clone, Debug)]
pub(crate) struct IdTable<I = u32> {
    segments: Box<[Segment; SEGMENTS]>,
    id: PhantomData<I>,
}

#[derive(Clone, Debug, Default)]
struct Segment {
    /// Entries with the tag in the upper bits and the ID in the lower bits. The length is 0 or a power of
    /// two.
    entries: Box<[u64]>,
    len: usize,
}

/// Returns the tag of an integer key. Distinct 32-bit integers have distinct tags.
#[inline]
pub(crate) fn integer_tag(key: i64) -> u32 {
    // This is zero for 32-bit integers, whose upper half is the sign extension of the lower half.
    let upper = (key >> 32) as u32 ^ (key as i32 >> 31) as u32;
    mix(key as u32 ^ upper.wrapping_mul(0x9E37_79B9))
}

/// Returns the tag of an encoded key.
#[inline]
pub(crate) fn bytes_tag(key: &[u8]) -> u32 {
    (bytes_hash(key) >> 32) as u32
}

/// Returns a platform-independent hash of `bytes`.
#[inline]
pub(crate) fn bytes_hash(bytes: &[u8]) -> u64 {
    let mut hash = 0xCBF2_9CE4_8422_2325u64 ^ bytes.len() as u64;
    let (chunks, rest) = bytes.as_chunks();
    for chunk in chunks {
        hash = fold(hash ^ u64::from_le_bytes(*chunk));
    }

    let last = match bytes.last_chunk() {
        // One overlapping load reads the remainder. The shift drops the bytes that were already hashed.
        Some(word) => u64::from_le_bytes(*word).unbounded_shr(64 - 8 * rest.len() as u32),
        None => rest.iter().rfold(0, |last, byte| last << 8 | u64::from(*byte)),
    };
    fold(fold(hash ^ last))
}

/// Mixes 32 bits with a bijective function.
#[inline]
fn mix(mut x: u32) -> u32 {
    x = (x ^ x >> 16).wrapping_mul(0x7FEB_352D);
    x = (x ^ x >> 15).wrapping_mul(0x846C_A68B);
    x ^ x >> 16
}

/// Multiplies by a constant and XORs the two halves of the 128-bit product.
#[inline]
fn fold(x: u64) -> u64 {
    let product = u128::from(x ^ 0x9E37_79B9_7F4A_7C15) * u128::from(0xD6E8_FEB8_6659_FD93u64);
    (product >> 64) as u64 ^ product as u64
}

impl<I> Default for IdTable<I> {
    fn default() -> Self {
        let segments = Box::new(std::array::from_fn(|_| Segment::default()));
        IdTable { segments, id: PhantomData }
    }
}

impl<I: Id> IdTable<I> {
    /// Returns the first ID with `tag` for which `is_match` returns `true`.
    #[inline(always)]
    pub(crate) fn find(&self, tag: u32, mut is_match: impl FnMut(I) -> bool) -> Option<I> {
        let segment = self.segment(tag);
        let slot = segment.position(
            tag,
            #[inline(always)]
            |id| is_match(I::from_bits(id)),
        )?;
        Some(I::from_bits(segment.entries[slot] & ID_MASK))
    }

    pub(crate) fn insert(&mut self, tag: u32, id: I) {
        self.segment_mut(tag).insert(tag, id.bits());
    }

    /// Removes an ID, which must exist.
    pub(crate) fn remove(&mut self, tag: u32, id: I) {
        let segment = self.segment_mut(tag);
        let slot = segment.position(tag, |other| other == id.bits()).expect("the ID exists");
        segment.remove(slot);
    }

    /// Replaces the ID `old`, which must exist, with `new`.
    pub(crate) fn replace(&mut self, tag: u32, old: I, new: I) {
        let segment = self.segment_mut(tag);
        let slot = segment.position(tag, |other| other == old.bits()).expect("the ID exists");
        segment.entries[slot] = entry(tag, new.bits());
    }

    /// Iterates over all IDs in unspecified order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = I> {
        let entries = self.segments.iter().flat_map(|segment| &segment.entries);
        entries.filter(|entry| **entry != EMPTY).map(|entry| I::from_bits(entry & ID_MASK))
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let entries: usize = self.segments.iter().map(|segment| segment.entries.len()).sum();
        (entries * size_of::<u64>() + size_of::<[Segment; SEGMENTS]>()) as u64
    }

    /// Returns the address of the first slot probed for `tag`, for prefetching.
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
    assert!(id < ID_MASK, "ID {id} does not fit in an entry");
    // The shift drops the segment bits of the tag.
    u64::from(tag) << ID_BITS | id
}

impl Segment {
    #[inline]
    fn home(&self, tag: u32) -> usize {
        // Scale the tag bits below the segment bits to the number of slots.
        (u64::from(tag << SEGMENT_BITS).wrapping_mul(self.entries.len() as u64) >> 32) as usize
    }

    #[inline(always)]
    fn position(&self, tag: u32, mut is_match: impl FnMut(u64) -> bool) -> Option<usize> {
        if self.entries.is_empty() {
            return None;
        }

        let mask = self.entries.len() - 1;
        let mut slot = self.home(tag);
        let tag = tag & (u32::MAX >> SEGMENT_BITS);

        // The probe distance is unpredictable, so check the first slots without branching.
        if let Some(near) = self.entries.get(slot..slot + PROBE_WINDOW) {
            let nearer =
                |found, step: usize| select_unpredictable((near[step] >> ID_BITS) as u32 == tag, step, found);
            slot += (0..PROBE_WINDOW).rfold(0, nearer);
        }

        loop {
            let entry = self.entries[slot & mask];
            if entry == EMPTY {
                return None;
            }
            if (entry >> ID_BITS) as u32 == tag && is_match(entry & ID_MASK) {
                return Some(slot & mask);
            }

            slot += 1;
        }
    }

    fn insert(&mut self, tag: u32, id: u64) {
        // At a load factor of 3/4, a hit probes 2.5 entries on average and a miss probes 8.5.
        if (self.len + 1) * 4 > self.entries.len() * 3 {
            self.grow_to((self.entries.len() * 2).max(SEGMENT_CAPACITY_MIN));
        }

        self.store_entry(entry(tag, id));
        self.len += 1;
        debug_assert!(self.len < self.entries.len(), "a probe needs an empty slot to stop at");
    }

    fn store_entry(&mut self, entry: u64) {
        let mask = self.entries.len() - 1;
        let mut slot = self.home((entry >> ID_BITS) as u32);
        while self.entries[slot] != EMPTY {
            slot = (slot + 1) & mask;
        }

        self.entries[slot] = entry;
    }

    #[cold]
    fn grow_to(&mut self, capacity: usize) {
        debug_assert!(capacity.is_power_of_two(), "slots wrap around with a bit mask");

        let old = std::mem::replace(&mut self.entries, vec![EMPTY; capacity].into_boxed_slice());
        for entry in old {
            if entry != EMPTY {
                self.store_entry(entry);
            }
        }
    }

    /// Clears a slot, shifting back any following entries that would otherwise become unreachable.
    fn remove(&mut self, mut hole: usize) {
        debug_assert_ne!(self.entries[hole], EMPTY, "the slot is occupied");

        let mask = self.entries.len() - 1;
        let mut slot = hole;
        loop {
            slot = (slot + 1) & mask;
            let entry = self.entries[slot];
            if entry == EMPTY {
                break;
            }

            let home = self.home((entry >> ID_BITS) as u32);
            // An entry can move if the hole lies between its home slot and its current slot.
            if slot.wrapping_sub(home) & mask >= slot.wrapping_sub(hole) & mask {
                self.entries[hole] = entry;
                hole = slot;
            }
        }

        self.entries[hole] = EMPTY;
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn tags_of_32_bit_integers_do_not_collide() {
        let keys = (-70_000..70_000).chain(i64::from(i32::MIN)..-2_147_400_000).chain(2_147_400_000..1 << 31);
        let mut tags: Vec<u32> = keys.map(integer_tag).collect();
        let count = tags.len();
        tags.sort_unstable();
        tags.dedup();
        assert_eq!(tags.len(), count);
    }

    #[test]
    fn byte_tags_depend_on_length_and_order() {
        let tags = [&b""[..], b"\0", b"\0\0", b"ab", b"ba", b"abcdefgh", b"abcdefgh\0"].map(bytes_tag);
        for (index, tag) in tags.iter().enumerate() {
            assert!(!tags[..index].contains(tag));
        }
    }

    #[test]
    fn random_operations_match_model() {
        let mut random = SmallRng::seed_from_u64(11);
        let mut table = IdTable::<u32>::default();
        let mut model = BTreeMap::<u32, u32>::new();

        // Use few distinct tags, so that probe sequences are long and wrap around. The ID serves as the key.
        for step in 0..60_000 {
            let id = random.random_range(0..3000u32);
            let tag = mix(id % 700) & 0x0FFF_FFFF;
            let exists = model.contains_key(&id);
            assert_eq!(table.find(tag, |other| other == id), exists.then_some(id));

            match random.random_range(0..4) {
                0 if exists => {
                    table.remove(tag, id);
                    model.remove(&id);
                }
                1 if exists => table.replace(tag, id, id),
                _ if !exists && step % 5 != 0 => {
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
