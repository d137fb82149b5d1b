//! Storage for *tails*, the variable-length values of rows, in size-classed slots on copy-on-write pages.
//!
//! A stored row ends with an 8-byte *location* that holds the tail's address and length. Reading or updating
//! the fixed part therefore never touches the tail.
//!
//! Slots are often reused immediately, so a location also includes a version, which advances with each
//! snapshot. This allows two snapshots to be compared without reading their tails.

use crate::{
    cow::{CowPages, page_bytes},
    free_slots::FreeSlots,
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tollgate_schema::row::TAIL_REF_BYTES;

/// Usable size of a tail page. It is larger than a row page because slots can exceed 4 KiB.
const PAGE_BYTES: usize = page_bytes(16 << 10);

/// The slot size of each class, in steps of 16 bytes at first and then growing geometrically.
const SIZES: [usize; 26] = [
    16, 32, 48, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896, 1024, 1280,
    1536, 1792, 2048, 3264, 5440,
];

/// Every size is a multiple of this.
const SIZE_STEP: usize = 16;

/// The smallest class that fits a length, indexed by the length in units of `SIZE_STEP`.
const CLASS_OF_STEPS: [u8; SIZES[SIZES.len() - 1] / SIZE_STEP + 1] = {
    let mut classes = [0; _];
    let mut steps = 0;
    let mut class = 0;
    while steps < classes.len() {
        if SIZES[class] < steps * SIZE_STEP {
            class += 1;
        }
        classes[steps] = class as u8;
        steps += 1;
    }

    classes
};

/// The class of tails that are longer than any slot.
const LARGE: usize = 31;
const _: () = assert!(SIZES.len() <= LARGE && SIZES[SIZES.len() - 1] * 3 <= PAGE_BYTES);

/// The bit fields of a location, from the lowest: length, slot, page, and the low 16 bits of the version. The
/// length determines the class. Once a class has used its 512 GiB, further tails are stored as large tails.
const LEN_BITS: u32 = 13;
const SLOT_BITS: u32 = 10;
const PAGE_BITS: u32 = 25;
const PAGES_MAX: u32 = 1 << PAGE_BITS;
const _: () = assert!(PAGE_BYTES / SIZES[0] < 1 << SLOT_BITS);

/// The length value that marks a large tail.
const LARGE_LEN: usize = (1 << LEN_BITS) - 1;
const _: () = assert!(SIZES[SIZES.len() - 1] < LARGE_LEN);

#[inline]
fn class_of(len: usize) -> usize {
    CLASS_OF_STEPS.get(len.div_ceil(SIZE_STEP)).map_or(LARGE, |class| usize::from(*class))
}

/// Large tails per page.
const LARGE_PER_PAGE: usize = 255;

type LargePage = [Option<Arc<[u8]>>; LARGE_PER_PAGE];

/// The location and version of a tail, and its length unless it is a large tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TailLocation {
    class: usize,
    page: u32,
    slot: usize,
    len: usize,
    version: u16,
}

#[derive(Debug, Default)]
pub(crate) struct Tails {
    classes: [Class; SIZES.len()],
    large: CowPages<LargePage>,
    /// The free list of large slots. `large_used` counts the slots ever allocated.
    large_free: Vec<u32>,
    large_used: u32,
    /// A counter that each snapshot increments. It is atomic so that several threads can read a snapshot.
    version: AtomicU64,
}

#[derive(Clone, Debug, Default)]
struct Class {
    pages: CowPages<[u8; PAGE_BYTES]>,
    /// The free `(page, slot)` pairs.
    free: FreeSlots<(u32, u16)>,
    /// With `next_slot`, the position of the first never-used slot.
    next_page: u32,
    next_slot: usize,
}

impl TailLocation {
    #[inline]
    fn read(bytes: [u8; TAIL_REF_BYTES]) -> TailLocation {
        let bits = u64::from_le_bytes(bytes);
        let len = bits as usize & LARGE_LEN;
        TailLocation {
            class: class_of(len),
            page: (bits >> (LEN_BITS + SLOT_BITS)) as u32 & (PAGES_MAX - 1),
            slot: (bits >> LEN_BITS) as usize & ((1 << SLOT_BITS) - 1),
            len,
            version: (bits >> (LEN_BITS + SLOT_BITS + PAGE_BITS)) as u16,
        }
    }

    fn bytes(self) -> [u8; TAIL_REF_BYTES] {
        debug_assert_eq!(self.class, class_of(self.len), "`read` derives the class from the length");
        debug_assert!(self.slot < 1 << SLOT_BITS, "the slot would overflow into the page number");

        let page = u64::from(self.version) << PAGE_BITS | u64::from(self.page);
        ((page << SLOT_BITS | self.slot as u64) << LEN_BITS | self.len as u64).to_le_bytes()
    }
}

impl Class {
    /// Allocates a slot, or returns `None` if the class has run out of addresses.
    #[inline]
    fn allocate(&mut self, size: usize) -> Option<(u32, usize)> {
        if let Some((page, slot)) = self.free.pop(|(page, _)| page) {
            return Some((page, slot.into()));
        }

        if (self.next_slot + 1) * size > PAGE_BYTES {
            self.next_page += 1;
            self.next_slot = 0;
        }
        if self.next_page == PAGES_MAX {
            return None;
        }
        if self.next_slot == 0 {
            self.add_page();
        }

        self.next_slot += 1;
        Some((self.next_page, self.next_slot - 1))
    }

    #[cold]
    fn add_page(&mut self) {
        self.pages.set(self.next_page, [0; PAGE_BYTES]);
    }
}

impl Clone for Tails {
    fn clone(&self) -> Tails {
        Tails {
            classes: self.classes.clone(),
            large: self.large.clone(),
            large_free: self.large_free.clone(),
            large_used: self.large_used,
            version: AtomicU64::new(self.version.load(Ordering::Relaxed)),
        }
    }
}

impl Tails {
    /// Returns a read-only snapshot and starts a new version.
    pub(crate) fn freeze(&self) -> Tails {
        let class = |class: &Class| Class { pages: class.pages.freeze(), ..Class::default() };
        Tails {
            classes: std::array::from_fn(|index| class(&self.classes[index])),
            large: self.large.freeze(),
            version: AtomicU64::new(self.version.fetch_add(1, Ordering::Relaxed)),
            ..Tails::default()
        }
    }

    /// Returns the tail at `location`, without touching its memory unless it is large.
    #[inline]
    pub(crate) fn get(&self, location: [u8; TAIL_REF_BYTES]) -> &[u8] {
        let TailLocation { class, page, slot, len, .. } = TailLocation::read(location);
        if class == LARGE {
            return self.large.page(page)[slot].as_deref().expect("the tail exists");
        }

        let offset = slot * SIZES[class];
        &self.classes[class].pages.page(page)[offset..offset + len]
    }

    /// Returns whether the tail at `location` is the same in the snapshot `before`, which must also use that
    /// location. Changes made through [`Tails::get_mut`] may go undetected.
    #[inline]
    pub(crate) fn is_unchanged_since(&self, before: &Tails, location: [u8; TAIL_REF_BYTES]) -> bool {
        let version = self.version.load(Ordering::Relaxed);
        let versions_since = version.saturating_sub(before.version.load(Ordering::Relaxed));

        // A location stores only 16 version bits, so compare the contents if the version may have wrapped
        // around.
        let versions_ago = (version as u16).wrapping_sub(TailLocation::read(location).version);
        u64::from(versions_ago) >= versions_since || self.get(location) == before.get(location)
    }

    /// Returns whether versions still fit in 16 bits. If so, equal locations imply equal tails across
    /// snapshots, except for changes made through [`Tails::get_mut`].
    pub(crate) fn has_exact_versions(&self) -> bool {
        self.version.load(Ordering::Relaxed) <= u64::from(u16::MAX)
    }

    /// Returns the tail at `location` for modification in place.
    pub(crate) fn get_mut(&mut self, location: [u8; TAIL_REF_BYTES]) -> &mut [u8] {
        let TailLocation { class, page, slot, len, .. } = TailLocation::read(location);
        if class == LARGE {
            return Arc::make_mut(self.large.page_mut(page)[slot].as_mut().expect("the tail exists"));
        }

        let offset = slot * SIZES[class];
        &mut self.classes[class].pages.page_mut(page)[offset..offset + len]
    }

    /// Stores a tail and returns its location.
    pub(crate) fn insert(&mut self, tail: &[u8]) -> [u8; TAIL_REF_BYTES] {
        let len = tail.len();
        let version = *self.version.get_mut() as u16;
        let class = class_of(len);
        if let Some(&size) = SIZES.get(class) {
            let size_class = &mut self.classes[class];
            if let Some((page, slot)) = size_class.allocate(size) {
                let offset = slot * size;
                size_class.pages.page_mut(page)[offset..offset + len].copy_from_slice(tail);
                return TailLocation { class, page, slot, len, version }.bytes();
            }
        }

        self.insert_large(tail)
    }

    #[cold]
    fn insert_large(&mut self, tail: &[u8]) -> [u8; TAIL_REF_BYTES] {
        let number = self.large_free.pop().unwrap_or_else(|| {
            self.large_used += 1;
            self.large_used - 1
        });
        let page = number / LARGE_PER_PAGE as u32;
        let slot = number as usize % LARGE_PER_PAGE;

        if self.large.get(page).is_none() {
            self.large.set(page, [const { None }; LARGE_PER_PAGE]);
        }

        debug_assert!(self.large.page(page)[slot].is_none(), "the slot is free");
        self.large.page_mut(page)[slot] = Some(Arc::from(tail));
        let version = *self.version.get_mut() as u16;
        TailLocation { class: LARGE, page, slot, len: LARGE_LEN, version }.bytes()
    }

    /// Frees the tail at `location`.
    pub(crate) fn remove(&mut self, location: [u8; TAIL_REF_BYTES]) {
        let TailLocation { class, page, slot, .. } = TailLocation::read(location);
        if class == LARGE {
            self.large.page_mut(page)[slot] = None;
            self.large_free.push(page * LARGE_PER_PAGE as u32 + slot as u32);
        } else {
            // The bytes stay in place, so that a page shared with a snapshot is not copied.
            self.classes[class].free.push((page, slot as u16), page);
        }
    }

    /// Replaces the tail at `location` and returns the new location.
    pub(crate) fn replace(&mut self, location: [u8; TAIL_REF_BYTES], tail: &[u8]) -> [u8; TAIL_REF_BYTES] {
        // Keeping the location keeps its version, so snapshot comparisons see no change.
        if self.get(location) == tail {
            return location;
        }
        self.remove(location);
        self.insert(tail)
    }

    pub(crate) fn reusable_bytes(&self) -> u64 {
        self.classes
            .iter()
            .zip(SIZES)
            .map(|(class, size)| class.free.reusable_bytes(PAGE_BYTES / size, size))
            .sum()
    }

    pub(crate) fn release_pages(&mut self) {
        for (class, size) in self.classes.iter_mut().zip(SIZES) {
            class.free.release_pages(&mut class.pages, PAGE_BYTES / size);
        }
    }

    /// Returns the bytes allocated for pages and large tails.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        let class = |class: &Class| class.free.allocated_bytes(&class.pages);
        let large = self.large.iter().flat_map(|(_, page)| page).flatten();
        let large = large.map(|tail| (tail.len() as u64 + 16).next_multiple_of(16)).sum::<u64>();
        self.classes.iter().map(class).sum::<u64>() + large + self.large.allocated_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn tail_uses_smallest_fitting_slot() {
        let mut tails = Tails::default();
        for len in 0..SIZES[SIZES.len() - 1] + 2 {
            let location = tails.insert(&vec![7; len]);
            assert_eq!(
                TailLocation::read(location).class,
                SIZES.iter().position(|size| len <= *size).unwrap_or(LARGE)
            );
            tails.remove(location);
        }
    }

    #[test]
    fn random_operations_match_model() {
        let mut random = SmallRng::seed_from_u64(9);
        let mut tails = Tails::default();
        let mut model: BTreeMap<[u8; TAIL_REF_BYTES], Vec<u8>> = BTreeMap::new();
        let mut frozen = Vec::new();

        for step in 0..6000u32 {
            let length = match random.random_range(0..10) {
                0 => random.random_range(0..20_000),
                1 => 5440 + random.random_range(0..2),
                _ => random.random_range(0..300),
            };

            let tail = vec![step as u8; length];
            let any = model.range([random.random(); TAIL_REF_BYTES]..).next().map(|(location, _)| *location);
            match (random.random_range(0..6), any) {
                (0 | 1, Some(location)) => {
                    tails.remove(location);
                    model.remove(&location);
                }
                (3, Some(location)) => {
                    tails.get_mut(location).fill(step as u8);
                    model.insert(location, vec![step as u8; model[&location].len()]);
                }
                (2, Some(location)) => {
                    model.remove(&location);
                    model.insert(tails.replace(location, &tail), tail);
                }
                _ => assert_eq!(model.insert(tails.insert(&tail), tail), None),
            }

            if step % 2000 == 1000 {
                frozen.push((tails.freeze(), model.clone()));
            }
        }

        frozen.push((tails, model));
        for (tails, model) in &frozen {
            for (location, tail) in model {
                assert_eq!(tails.get(*location), tail);
            }
        }
    }

    #[test]
    fn exhausted_class_falls_back_to_large_tails() {
        let mut tails = Tails::default();
        let class = &mut tails.classes[class_of(5000)];
        class.next_page = PAGES_MAX - 1;
        class.pages.start_at(class.next_page);

        let locations = [0, 1, 2, 3, 4].map(|byte| tails.insert(&[byte; 5000]));
        assert_eq!(
            locations.map(|location| TailLocation::read(location).class == LARGE),
            [false, false, false, true, true]
        );
        assert!((0..).zip(locations).all(|(byte, location)| tails.get(location) == [byte; 5000]));
    }
}
