//! Row storage on copy-on-write pages, addressed by row ID.
//!
//! Pages hold the fixed-width part of each row. Variable-length values are stored separately, in the row's
//! *tail*. A fixed part that is too wide for a page is stored out of line, in front of the tail.

use crate::{
    PageVisitor,
    cow::{CowPages, page_bytes},
    cpu_cache::{prefetch_bytes, prefetch_line, prefetched_pages},
    free_slots::FreeSlots,
    tails::Tails,
    written::{WrittenRow, WrittenRows},
};
use tollgate_schema::row::{RowRef, TAIL_REF_BYTES};

/// Usable size of a row page.
const PAGE_BYTES: usize = page_bytes(4096);

pub(crate) type BytesPage = [u8; PAGE_BYTES];

/// Maximum rows per page, so that a slot number fits in 8 bits.
const PAGE_ROWS_MAX: usize = 255;

/// Exclusive upper bound on row IDs, chosen so that neither IDs nor page directory bounds overflow.
const IDS_END: u32 = u32::MAX << 16;

/// The row data of a table, which read snapshots share.
#[derive(Clone, Debug)]
pub(crate) struct RowPages {
    pages: CowPages<BytesPage>,
    tails: Option<Tails>,
    /// The size of the fixed part if it is stored on the page, otherwise 0.
    width: usize,
    /// The size of the fixed part if it is stored out of line, otherwise 0.
    external_width: usize,
    /// The size of a slot: the inline fixed part plus the tail location.
    stored_width: usize,
    rows_per_page: u32,
    /// The number of low row ID bits that select a slot. Using as few as possible gives every table more than
    /// two billion row IDs, regardless of row width.
    slot_bits: u32,
    count: u64,
    /// The written rows, if write tracking is enabled. Always `None` in a snapshot.
    pub(crate) written: Option<Box<WrittenRows>>,
}

/// The row pages of a table and their slot allocator.
#[derive(Clone, Debug)]
pub(crate) struct Rows {
    pub(crate) pages: RowPages,
    /// The IDs of deleted rows. They are reused in LIFO order, so rolling back a delete restores the same ID.
    free: FreeSlots<u32>,
    /// One past the highest ID ever used.
    next: u32,
}

impl RowPages {
    fn new(width: usize, has_tails: bool) -> RowPages {
        // Each row needs a slot and one bit in the live bitmap.
        let rows_per_page = |stored_width: usize| PAGE_BYTES * 8 / (stored_width * 8 + 1);
        let stored_width = width + if has_tails { TAIL_REF_BYTES } else { 0 };
        let (width, external_width, stored_width) = match rows_per_page(stored_width) {
            // Not even one row fits on a page, so the slot holds only a location.
            0 => (0, width, TAIL_REF_BYTES),
            _ => (width, 0, stored_width),
        };
        let rows_per_page = rows_per_page(stored_width).min(PAGE_ROWS_MAX) as u32;

        RowPages {
            pages: CowPages::default(),
            tails: (has_tails || external_width > 0).then(Tails::default),
            width,
            external_width,
            stored_width,
            rows_per_page,
            slot_bits: rows_per_page.next_power_of_two().ilog2(),
            count: 0,
            written: None,
        }
    }

    pub(crate) fn freeze(&self) -> RowPages {
        let tails = self.tails.as_ref().map(Tails::freeze);
        RowPages { pages: self.pages.freeze(), tails, written: None, ..*self }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Records a write if tracking is enabled. Every method that modifies a row must call this, setting
    /// `has_new_tail` if the tail may have changed.
    #[inline]
    fn track_write(&mut self, id: u32, has_new_tail: bool) {
        if self.written.is_some() {
            self.record_write(WrittenRow { id, has_new_tail });
        }
    }

    #[cold]
    fn record_write(&mut self, row: WrittenRow) {
        let page = self.page_of(row.id);
        let Some(written) = &mut self.written else { return };

        // An incomplete list is useless, so tracking stops when the list is full.
        if written.tracks_page(page) && !written.push(row) {
            self.written = None;
        }
    }

    #[inline(always)]
    fn page_of(&self, id: u32) -> u32 {
        id.wrapping_shr(self.slot_bits)
    }

    #[inline(always)]
    fn slot_of(&self, id: u32) -> u32 {
        id & !u32::MAX.wrapping_shl(self.slot_bits)
    }

    /// Returns whether the row exists. `id` must have been allocated at some point.
    pub(crate) fn contains(&self, id: u32) -> bool {
        is_live(self.pages.page(self.page_of(id)), self.slot_of(id))
    }

    /// Returns a row, which must exist.
    #[inline]
    pub(crate) fn row(&self, id: u32) -> RowRef<'_> {
        let number = self.page_of(id);
        let slot = self.slot_of(id);
        let page = self.pages.page(number);
        debug_assert!(is_live(page, slot), "row {id} does not exist");
        self.row_at(page, slot)
    }

    #[inline]
    fn row_at<'a>(&'a self, page: &'a BytesPage, slot: u32) -> RowRef<'a> {
        let offset = slot as usize * self.stored_width;
        let (fixed, location) = page[offset..offset + self.stored_width].split_at(self.width);
        let tail = match (&self.tails, location.first_chunk()) {
            (Some(tails), Some(location)) => tails.get(*location),
            _ => &[],
        };
        if self.external_width > 0 { self.external_row(tail) } else { RowRef { fixed, tail } }
    }

    /// Splits an out-of-line row into its fixed part and tail.
    #[cold]
    fn external_row<'a>(&self, stored: &'a [u8]) -> RowRef<'a> {
        let (fixed, tail) = stored.split_at(self.external_width);
        RowRef { fixed, tail }
    }

    /// Returns the fixed part of an existing row.
    #[inline(always)]
    pub(crate) fn fixed(&self, id: u32) -> &[u8] {
        if self.width == 0 {
            return self.external_fixed(id);
        }

        let page = self.pages.page(self.page_of(id));
        debug_assert!(is_live(page, self.slot_of(id)), "row {id} does not exist");

        let offset = self.slot_of(id) as usize * self.stored_width;
        &page[offset..offset + self.width]
    }

    /// Returns the fixed part of an existing row for writing.
    #[inline]
    pub(crate) fn fixed_mut(&mut self, id: u32) -> &mut [u8] {
        self.track_write(id, false);
        if self.width == 0 {
            return self.external_fixed_mut(id);
        }

        let slot = self.slot_of(id);
        let page = self.pages.page_mut(self.page_of(id));
        debug_assert!(is_live(page, slot), "row {id} does not exist");

        let offset = slot as usize * self.stored_width;
        &mut page[offset..offset + self.width]
    }

    #[cold]
    fn external_fixed(&self, id: u32) -> &[u8] {
        self.row(id).fixed
    }

    #[cold]
    fn external_fixed_mut(&mut self, id: u32) -> &mut [u8] {
        let location = self.tail_location(id);
        // Mark the row's page as written, because change detection examines only row pages.
        self.pages.page_mut(self.page_of(id));
        match &mut self.tails {
            Some(tails) if self.external_width > 0 => &mut tails.get_mut(location)[..self.external_width],
            _ => &mut [],
        }
    }

    /// Returns the tail location of an existing row. The table must have tails.
    fn tail_location(&self, id: u32) -> [u8; TAIL_REF_BYTES] {
        let offset = self.slot_of(id) as usize * self.stored_width + self.width;
        *self.pages.page(self.page_of(id))[offset..].first_chunk().expect("a row ends with its tail location")
    }

    /// Replaces the tail of an existing row.
    pub(crate) fn set_tail(&mut self, id: u32, tail: &[u8]) {
        self.track_write(id, true);
        let whole;
        let tail = match self.external_width {
            0 => tail,
            _ => {
                whole = [self.fixed(id), tail].concat();
                &whole
            }
        };

        let number = self.page_of(id);
        let slot = self.slot_of(id);
        if let Some(tails) = &mut self.tails {
            let page = self.pages.page_mut(number);
            let offset = slot as usize * self.stored_width + self.width;
            let location = page[offset..].first_chunk_mut().expect("a row ends with its tail location");
            *location = tails.replace(*location, tail);
        }
    }

    /// Iterates over the rows and their IDs, in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, RowRef<'_>)> {
        self.pages.iter().flat_map(move |(number, page)| self.on_page(number, page))
    }

    /// Implements [`TablePages::visit`](crate::TablePages::visit) for keyed tables and heaps.
    pub(crate) fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        let mut rows = Vec::new();
        for page in prefetched_pages(self.pages.iter()) {
            rows.clear();
            rows.extend(self.on_page(0, page).map(|(_, row)| row));
            visit(&mut rows)?;
        }
        Ok(())
    }

    /// Iterates over the pages and their rows, starting at page `number`.
    pub(crate) fn pages_from(
        &self,
        number: u32,
    ) -> impl Iterator<Item = (u32, impl Iterator<Item = (u32, RowRef<'_>)>)> {
        self.pages.iter_from(number).map(|(number, page)| (number, self.on_page(number, page)))
    }

    /// Iterates over the pages that changed since the snapshot `before`, or over all pages if it is `None`.
    pub(crate) fn changed_since<'a>(
        &'a self,
        before: Option<&'a RowPages>,
    ) -> impl Iterator<Item = (u32, impl Iterator<Item = (u32, RowRef<'a>)>)> {
        let changed = self.pages.changed_since(before.map(|before| &before.pages));
        changed.map(|(number, page)| (number, self.on_page(number, page)))
    }

    /// Calls `visit` for each slot that changed since the snapshot `before`. The arguments are the row ID,
    /// the old and new rows, and whether the tail is unchanged.
    pub(crate) fn visit_differences<'a>(
        &'a self,
        before: &'a RowPages,
        visit: &mut dyn FnMut(u32, [Option<RowRef<'a>>; 2], bool),
    ) {
        let mut pages = self.pages.changed_since(Some(&before.pages)).peekable();
        while let Some((number, page)) = pages.next() {
            if let Some((next, page)) = pages.peek() {
                prefetch_bytes(*page);
                if let Some(page_before) = before.pages.get(*next) {
                    prefetch_bytes(page_before);
                }
            }

            let page_before = before.pages.get(number);
            let changed = match page_before {
                Some(page_before) if self.is_page_comparison_exact() => self.changed_slots(page, page_before),
                _ => SlotSet::ALL,
            };

            // With few rows per page, row data extends into the bitmap area and can set bits beyond the last
            // slot.
            for slot in changed.iter(self.rows_per_page) {
                let old = page_before.filter(|page| is_live(page, slot));
                let new = is_live(page, slot).then_some(page);
                let (is_same_fixed, is_same_tail) = match (old, new) {
                    (Some(old), Some(new)) => self.is_same_row(new, before, old, slot),
                    (None, None) => continue,
                    _ => (false, false),
                };

                if !(is_same_fixed && is_same_tail) {
                    let old = old.map(|page| before.row_at(page, slot));
                    let new = new.map(|page| self.row_at(page, slot));
                    visit(number << self.slot_bits | slot, [old, new], is_same_tail);
                }
            }
        }
    }

    /// Returns whether unchanged slot bytes imply an unchanged row.
    fn is_page_comparison_exact(&self) -> bool {
        self.external_width == 0 && self.tails.as_ref().is_none_or(Tails::has_exact_versions)
    }

    /// Returns a superset of the slots that changed. Pages are compared in 64-byte blocks, because typically
    /// only one row differs.
    fn changed_slots(&self, page: &BytesPage, page_before: &BytesPage) -> SlotSet {
        const STEP: usize = 64;

        // A delete changes only the bitmap, so start with the slots whose live bit differs.
        let mut slots = SlotSet::default();
        let live = live_bits(page);
        let live_before = live_bits(page_before);
        let bits = live.iter().zip(live_before).rev().map(|(now, before)| now ^ before);
        for (changed, byte) in bits.zip(&mut slots.0) {
            *byte = changed;
        }

        let rows = self.rows_per_page as usize * self.stored_width;
        let steps = page[..rows].chunks(STEP).zip(page_before[..rows].chunks(STEP));
        for (step, (now, before)) in steps.enumerate() {
            if now != before {
                let last = (step * STEP + now.len() - 1) / self.stored_width;
                for slot in step * STEP / self.stored_width..=last {
                    slots.add(slot);
                }
            }
        }

        slots
    }

    /// Compares a slot on two versions of a page and returns `(same fixed part, same tail)`. An out-of-line
    /// fixed part counts as part of the tail.
    fn is_same_row(
        &self,
        page: &BytesPage,
        before: &RowPages,
        page_before: &BytesPage,
        slot: u32,
    ) -> (bool, bool) {
        let offset = slot as usize * self.stored_width;
        let (fixed, location) = page[offset..offset + self.stored_width].split_at(self.width);
        let (old_fixed, old_location) = page_before[offset..offset + self.stored_width].split_at(self.width);

        let is_same_tail = location == old_location
            && match (&self.tails, &before.tails, location.first_chunk()) {
                // An out-of-line fixed part is changed in place, which does not advance its version.
                (Some(now), Some(before), Some(location)) if self.external_width > 0 => {
                    now.get(*location) == before.get(*location)
                }
                (Some(now), Some(before), Some(location)) => now.is_unchanged_since(before, *location),
                _ => true,
            };

        (fixed == old_fixed, is_same_tail)
    }

    /// Maps a row ID to a dense index, removing the unused IDs at the end of each page.
    pub(crate) fn dense_index(&self, id: u32) -> usize {
        self.page_of(id) as usize * self.rows_per_page as usize + self.slot_of(id) as usize
    }

    /// Returns whether a page is unchanged since the snapshot `before`.
    pub(crate) fn is_unchanged_since(&self, before: &RowPages, number: u32) -> bool {
        self.pages.is_unchanged_since(&before.pages, number)
    }

    fn on_page<'a>(
        &'a self,
        number: u32,
        page: &'a BytesPage,
    ) -> impl Iterator<Item = (u32, RowRef<'a>)> + use<'a> {
        let live = (0..self.rows_per_page).filter(move |slot| is_live(page, *slot));
        live.map(move |slot| (number << self.slot_bits | slot, self.row_at(page, slot)))
    }

    /// Prefetches the fixed part of a row, which may have been deleted.
    #[inline]
    pub(crate) fn prefetch(&self, id: u32) {
        let offset = self.slot_of(id) as usize * self.stored_width;
        let Some(page) = self.pages.get(self.page_of(id)) else { return };
        // A row can straddle two cache lines.
        prefetch_line(page.as_ptr().wrapping_add(offset));
        prefetch_line(page.as_ptr().wrapping_add(offset + self.stored_width).wrapping_sub(1));
    }
}

/// A bit set of the slots in a page.
#[derive(Clone, Copy, Default)]
struct SlotSet([u8; BITMAP_BYTES]);

const BITMAP_BYTES: usize = PAGE_ROWS_MAX.div_ceil(8);

impl SlotSet {
    const ALL: SlotSet = SlotSet([0xFF; BITMAP_BYTES]);

    fn add(&mut self, slot: usize) {
        self.0[slot / 8] |= 1 << (slot % 8);
    }

    /// Iterates over the slots in the set that are below `end`.
    fn iter(self, end: u32) -> impl Iterator<Item = u32> {
        let bytes = (0..).step_by(8).zip(self.0).filter(|(_, byte)| *byte != 0);
        let slots = bytes.flat_map(|(first, byte)| {
            (0..8).filter(move |bit| byte >> bit & 1 == 1).map(move |bit| first + bit)
        });
        slots.take_while(move |slot| *slot < end)
    }
}

/// Returns the bitmap of occupied slots. Its last byte covers the first slots.
fn live_bits(page: &BytesPage) -> &[u8; BITMAP_BYTES] {
    page.last_chunk().expect("a page is larger than its bitmap")
}

/// Returns whether a slot is occupied, according to the bitmap at the end of the page.
#[inline]
fn is_live(page: &BytesPage, slot: u32) -> bool {
    page[PAGE_BYTES - 1 - slot as usize / 8] >> (slot % 8) & 1 == 1
}

impl Rows {
    pub(crate) fn new(width: usize, has_tails: bool) -> Rows {
        Rows { pages: RowPages::new(width, has_tails), free: FreeSlots::default(), next: 0 }
    }

    /// Inserts a row and returns its ID, or `None` if row IDs are exhausted.
    pub(crate) fn insert(&mut self, row: RowRef<'_>) -> Option<u32> {
        let id = match self.free.pop(|id| self.pages.page_of(id)) {
            Some(id) => id,
            None => self.extend()?,
        };
        let pages = &mut self.pages;

        pages.track_write(id, true);
        let number = pages.page_of(id);
        let slot = pages.slot_of(id);
        let page = pages.pages.page_mut(number);
        debug_assert!(!is_live(page, slot), "row {id} already exists");

        page[PAGE_BYTES - 1 - slot as usize / 8] |= 1 << (slot % 8);
        let offset = slot as usize * pages.stored_width;
        if let Some(tails) = &mut pages.tails {
            let tail = match pages.external_width {
                0 => tails.insert(row.tail),
                _ => tails.insert(&[row.fixed, row.tail].concat()),
            };
            page[offset + pages.width..][..TAIL_REF_BYTES].copy_from_slice(&tail);
        }

        if pages.external_width == 0 {
            page[offset..offset + pages.width].copy_from_slice(row.fixed);
        }

        pages.count += 1;
        Some(id)
    }

    /// Returns an upper bound on the number of rows on `page` and all later pages.
    pub(crate) fn slots_from(&self, page: u32) -> usize {
        self.pages.dense_index(self.next).saturating_sub(self.pages.dense_index(page << self.pages.slot_bits))
    }

    /// Allocates the next never-used row ID.
    fn extend(&mut self) -> Option<u32> {
        let pages = &mut self.pages;
        // Skip the IDs between the last slot of a page and the first of the next.
        if pages.slot_of(self.next) == pages.rows_per_page {
            self.next = (pages.page_of(self.next) + 1) << pages.slot_bits;
        }

        let number = pages.page_of(self.next);
        if number == pages.page_of(IDS_END) {
            return None;
        }
        if pages.slot_of(self.next) == 0 {
            pages.pages.set(number, [0; PAGE_BYTES]);
        }

        self.next += 1;
        Some(self.next - 1)
    }

    /// Removes a row, which must exist.
    pub(crate) fn remove(&mut self, id: u32) {
        self.pages.track_write(id, true);
        let number = self.pages.page_of(id);
        let slot = self.pages.slot_of(id);
        let page = self.pages.pages.page_mut(number);
        assert!(is_live(page, slot), "row {id} does not exist");

        page[PAGE_BYTES - 1 - slot as usize / 8] &= !(1 << (slot % 8));
        let tail = self.pages.tails.is_some().then(|| self.pages.tail_location(id));
        if let Some(tail) = tail
            && let Some(tails) = &mut self.pages.tails
        {
            tails.remove(tail);
        }

        self.pages.count -= 1;
        self.free.push(id, number);
    }

    /// Returns the bytes allocated for fixed parts and for tails.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64) {
        (
            self.free.allocated_bytes(&self.pages.pages),
            self.pages.tails.as_ref().map_or(0, Tails::allocated_bytes),
        )
    }

    pub(crate) fn reusable_bytes(&self) -> u64 {
        let rows = self.free.reusable_bytes(self.pages.rows_per_page as usize, self.pages.stored_width);
        rows + self.pages.tails.as_ref().map_or(0, Tails::reusable_bytes)
    }

    pub(crate) fn release_pages(&mut self) {
        self.free.release_pages(&mut self.pages.pages, self.pages.rows_per_page as usize);
        if let Some(tails) = &mut self.pages.tails {
            tails.release_pages();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::row::RowBuf;

    /// Covers inline rows, and out-of-line rows with and without tails.
    #[test]
    fn rows_of_any_width_round_trip_after_updates() {
        for (width, has_tails) in
            [(0, true), (4071, true), (4072, true), (4079, false), (4080, false), (300_000, true)]
        {
            let mut rows = Rows::new(width, has_tails);
            let tail = |byte: u8, len: usize| if has_tails { vec![byte; len] } else { Vec::new() };
            let mut model: Vec<(u32, RowBuf)> = Vec::new();
            for byte in 0..9u8 {
                let row = RowBuf { fixed: vec![byte; width], tail: tail(byte, usize::from(byte)) };
                model.push((rows.insert(row.as_ref()).expect("the table is not full"), row));
            }

            let frozen = rows.pages.freeze();
            let before = model.clone();
            for (id, row) in &mut model {
                row.fixed.fill(100);
                rows.pages.fixed_mut(*id).fill(100);
                if *id % 2 == 0 {
                    row.tail = tail(200, 7);
                    rows.pages.set_tail(*id, &row.tail);
                }
            }

            rows.remove(model.remove(4).0);
            let check = |pages: &RowPages, model: &[(u32, RowBuf)]| {
                assert!(
                    pages.iter().eq(model.iter().map(|(id, row)| (*id, row.as_ref()))),
                    "{width} {has_tails}"
                );
                assert!(model.iter().all(|(id, row)| pages.fixed(*id) == row.fixed));
            };

            check(&rows.pages, &model);
            check(&frozen, &before);
        }
    }

    #[test]
    fn rows_of_any_width_have_two_billion_ids() {
        for width in [4, 31, 1300, 4000] {
            let mut rows = Rows::new(width, false);
            let fixed = vec![7; width];
            rows.next = IDS_END - 512;
            rows.pages.pages.start_at(rows.pages.page_of(rows.next));

            let ids: Vec<u32> =
                std::iter::from_fn(|| rows.insert(RowRef { fixed: &fixed, tail: &[] })).collect();
            assert!(rows.pages.dense_index(ids[0]) > 2_000_000_000, "{width}");
            assert!(rows.pages.iter().map(|(id, _)| id).eq(ids));
        }
    }
}
