//! The strings of rows, away from their fixed parts: slots of a few sizes on copy-on-write pages of their
//! own. Knows nothing of what is in a tail.
//!
//! A stored row ends with its tail's *place*, eight bytes: where it is and how long. So reading a row finds
//! its strings' address without touching them, and an update of the fixed part copies none. A place also
//! tells between which frozen views the tail was put there: a slot is often used again at once, and whoever
//! compares two views need not look at the strings.

use crate::{
    cow::{CowPages, page_bytes},
    free_slots::FreeSlots,
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tollgate_schema::row::TAIL_PLACE_BYTES;

/// Of a page of slots: wider than a page of rows, as a slot may be.
const PAGE_BYTES: usize = page_bytes(16 << 10);

/// Sizes of slots: steps of 16 bytes, then of an eighth to a quarter.
const SIZES: [usize; 26] = [
    16, 32, 48, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896, 1024, 1280,
    1536, 1792, 2048, 3264, 5440,
];

/// Every size is a multiple of this.
const SIZE_STEP: usize = 16;

/// The smallest class with room for so many steps.
const CLASS_OF_STEPS: [u8; SIZES[SIZES.len() - 1] / SIZE_STEP + 1] = {
    let (mut classes, mut steps, mut class) = ([0; _], 0, 0);
    while steps < classes.len() {
        class += (SIZES[class] < steps * SIZE_STEP) as usize;
        classes[steps] = class as u8;
        steps += 1;
    }
    classes
};

/// The class of tails that are longer than any slot.
const LARGE: usize = 31;
const _: () = assert!(SIZES.len() <= LARGE && SIZES[SIZES.len() - 1] * 3 <= PAGE_BYTES);

/// A place holds, from its lowest bits: the length, the slot on the page, the page, and the last 16 bits of
/// the version. The length determines the class. Tails beyond the 512 GiB of a class are stored as large.
const LEN_BITS: u32 = 13;
const SLOT_BITS: u32 = 10;
const PAGE_BITS: u32 = 25;
const PAGES_MAX: u32 = 1 << PAGE_BITS;
const _: () = assert!(PAGE_BYTES / SIZES[0] < 1 << SLOT_BITS);

/// The length in the place of a large tail.
const LARGE_LEN: usize = (1 << LEN_BITS) - 1;
const _: () = assert!(SIZES[SIZES.len() - 1] < LARGE_LEN);

#[inline]
fn class_of(len: usize) -> usize {
    CLASS_OF_STEPS.get(len.div_ceil(SIZE_STEP)).map_or(LARGE, |class| usize::from(*class))
}

/// Large tails of a page.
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
    /// Pages and slots of large tails that were taken out, and the number of those ever used.
    large_free: Vec<u32>,
    large_used: u32,
    /// Each frozen view ends one. Atomic so that a frozen copy may be read on several threads.
    version: AtomicU64,
}

#[derive(Debug, Default)]
struct Class {
    pages: CowPages<[u8; PAGE_BYTES]>,
    /// Page and slot.
    free: FreeSlots<(u32, u16)>,
    /// Of the slot after the last one ever used.
    next_page: u32,
    next_slot: usize,
}

impl TailLocation {
    #[inline]
    fn read(bytes: [u8; TAIL_PLACE_BYTES]) -> TailLocation {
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

    fn bytes(self) -> [u8; TAIL_PLACE_BYTES] {
        let page = u64::from(self.version) << PAGE_BITS | u64::from(self.page);
        ((page << SLOT_BITS | self.slot as u64) << LEN_BITS | self.len as u64).to_le_bytes()
    }
}

impl Class {
    /// A slot that is not in use; `None` when there is none left.
    #[inline]
    fn allocate(&mut self, size: usize) -> Option<(u32, usize)> {
        if let Some((page, slot)) = self.free.pop(|(page, _)| page) {
            return Some((page, slot.into()));
        }
        if (self.next_slot + 1) * size > PAGE_BYTES {
            (self.next_page, self.next_slot) = (self.next_page + 1, 0);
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

impl Tails {
    /// A copy to be read.
    pub(crate) fn freeze(&self) -> Tails {
        let class = |class: &Class| Class { pages: class.pages.freeze(), ..Class::default() };
        Tails {
            classes: std::array::from_fn(|n| class(&self.classes[n])),
            large: self.large.freeze(),
            version: AtomicU64::new(self.version.fetch_add(1, Ordering::Relaxed)),
            ..Tails::default()
        }
    }

    /// The tail at that place. Does not look at the tail itself, unless it is large.
    #[inline]
    pub(crate) fn get(&self, place: [u8; TAIL_PLACE_BYTES]) -> &[u8] {
        let TailLocation { class, page, slot, len, .. } = TailLocation::read(place);
        if class == LARGE {
            return self.large.page(page)[slot].as_deref().expect("the tail is there");
        }
        let at = slot * SIZES[class];
        &self.classes[class].pages.page(page)[at..at + len]
    }

    /// Whether the tail at that place is what it was in `before`, a frozen view that has one at the same
    /// place. Not for those that [`Tails::get_mut`] changes.
    #[inline]
    pub(crate) fn is_as_before(&self, before: &Tails, place: [u8; TAIL_PLACE_BYTES]) -> bool {
        let version = self.version.load(Ordering::Relaxed);
        let versions_since = version.saturating_sub(before.version.load(Ordering::Relaxed));
        // A place tells only the last bits. Those of a tail put there since may be those of one long before.
        let versions_ago = (version as u16).wrapping_sub(TailLocation::read(place).version);
        u64::from(versions_ago) >= versions_since || self.get(place) == before.get(place)
    }

    /// Whether the same place means the same tail here and in any frozen view: as long as places tell whole
    /// versions. Not for tails that [`Tails::get_mut`] changes.
    pub(crate) fn places_tell_all(&self) -> bool {
        self.version.load(Ordering::Relaxed) <= u64::from(u16::MAX)
    }

    /// The tail at that place, to be changed.
    pub(crate) fn get_mut(&mut self, place: [u8; TAIL_PLACE_BYTES]) -> &mut [u8] {
        let TailLocation { class, page, slot, len, .. } = TailLocation::read(place);
        if class == LARGE {
            return Arc::make_mut(self.large.page_mut(page)[slot].as_mut().expect("the tail is there"));
        }
        let at = slot * SIZES[class];
        &mut self.classes[class].pages.page_mut(page)[at..at + len]
    }

    /// Adds a tail and says its place.
    pub(crate) fn insert(&mut self, tail: &[u8]) -> [u8; TAIL_PLACE_BYTES] {
        let (len, version) = (tail.len(), *self.version.get_mut() as u16);
        let class = class_of(len);
        if let Some(&size) = SIZES.get(class) {
            let of = &mut self.classes[class];
            if let Some((page, slot)) = of.allocate(size) {
                let at = slot * size;
                of.pages.page_mut(page)[at..at + len].copy_from_slice(tail);
                return TailLocation { class, page, slot, len, version }.bytes();
            }
        }
        self.insert_large(tail)
    }

    #[cold]
    fn insert_large(&mut self, tail: &[u8]) -> [u8; TAIL_PLACE_BYTES] {
        let number = self.large_free.pop().unwrap_or_else(|| {
            self.large_used += 1;
            self.large_used - 1
        });
        let (page, slot) = (number / LARGE_PER_PAGE as u32, number as usize % LARGE_PER_PAGE);
        if self.large.get(page).is_none() {
            self.large.set(page, [const { None }; LARGE_PER_PAGE]);
        }
        self.large.page_mut(page)[slot] = Some(Arc::from(tail));
        let version = *self.version.get_mut() as u16;
        TailLocation { class: LARGE, page, slot, len: LARGE_LEN, version }.bytes()
    }

    /// Takes out the tail at that place.
    pub(crate) fn remove(&mut self, place: [u8; TAIL_PLACE_BYTES]) {
        let TailLocation { class, page, slot, .. } = TailLocation::read(place);
        if class == LARGE {
            self.large.page_mut(page)[slot] = None;
            self.large_free.push(page * LARGE_PER_PAGE as u32 + slot as u32);
        } else {
            self.classes[class].free.push((page, slot as u16), page);
        }
    }

    /// Puts a tail in the place of another, and says its place.
    pub(crate) fn replace(&mut self, place: [u8; TAIL_PLACE_BYTES], tail: &[u8]) -> [u8; TAIL_PLACE_BYTES] {
        if self.get(place) == tail {
            return place;
        }
        self.remove(place);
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

    /// What pages and large tails take.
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

    use rand::{Rng, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn a_tail_takes_the_smallest_slot_that_it_fits() {
        let mut tails = Tails::default();
        for len in 0..SIZES[SIZES.len() - 1] + 2 {
            let place = tails.insert(&vec![7; len]);
            assert_eq!(
                TailLocation::read(place).class,
                SIZES.iter().position(|size| len <= *size).unwrap_or(LARGE)
            );
            tails.remove(place);
        }
    }

    #[test]
    fn tails_are_where_they_were_put() {
        let mut random = SmallRng::seed_from_u64(9);
        let mut tails = Tails::default();
        let mut model: BTreeMap<[u8; TAIL_PLACE_BYTES], Vec<u8>> = BTreeMap::new();
        let mut frozen = Vec::new();
        for step in 0..6000u32 {
            let length = match random.random_range(0..10) {
                0 => random.random_range(0..20_000),
                1 => 5440 + random.random_range(0..2),
                _ => random.random_range(0..300),
            };
            let tail = vec![step as u8; length];
            let any = model.range([random.random(); TAIL_PLACE_BYTES]..).next().map(|(place, _)| *place);
            match (random.random_range(0..6), any) {
                (0 | 1, Some(place)) => {
                    tails.remove(place);
                    model.remove(&place);
                }
                (3, Some(place)) => {
                    tails.get_mut(place).fill(step as u8);
                    model.insert(place, vec![step as u8; model[&place].len()]);
                }
                (2, Some(place)) => {
                    model.remove(&place);
                    model.insert(tails.replace(place, &tail), tail);
                }
                _ => assert_eq!(model.insert(tails.insert(&tail), tail), None),
            }
            if step % 2000 == 1000 {
                frozen.push((tails.freeze(), model.clone()));
            }
        }
        frozen.push((tails, model));
        for (tails, model) in &frozen {
            for (place, tail) in model {
                assert_eq!(tails.get(*place), tail);
            }
        }
    }

    #[test]
    fn an_exhausted_class_overflows_into_large_tails() {
        let mut tails = Tails::default();
        let class = &mut tails.classes[class_of(5000)];
        class.next_page = PAGES_MAX - 1;
        class.pages.start_at(class.next_page);
        let places = [0, 1, 2, 3, 4].map(|byte| tails.insert(&[byte; 5000]));
        assert_eq!(
            places.map(|place| TailLocation::read(place).class == LARGE),
            [false, false, false, true, true]
        );
        assert!((0..).zip(places).all(|(byte, place)| tails.get(place) == [byte; 5000]));
    }
}
