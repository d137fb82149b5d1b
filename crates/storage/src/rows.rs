//! Rows of fixed width on copy-on-write pages, found by their number; their strings are elsewhere. A row too
//! wide for a page is elsewhere altogether, in front of its strings. Knows nothing of columns.

use crate::{
    PageVisitor,
    cow::{CowPages, page_bytes},
    cpu_cache::{pages_ahead, prefetch_bytes, prefetch_line},
    free_slots::FreeSlots,
    tails::Tails,
    written::{WrittenRow, WrittenRows},
};
use tollgate_schema::row::{RowRef, TAIL_PLACE_BYTES};

/// Of a page of rows.
const PAGE_BYTES: usize = page_bytes(4096);

pub(crate) type BytesPage = [u8; PAGE_BYTES];

/// A row's place on its page is told in 8 bits.
const PAGE_ROWS_MAX: usize = 255;

/// Row numbers stay below this, so that neither they nor the end of their page directory overflow.
const IDS_END: u32 = u32::MAX << 16;

/// The part of a table of rows that is frozen.
#[derive(Debug)]
pub(crate) struct RowPages {
    pages: CowPages<BytesPage>,
    tails: Option<Tails>,
    /// Of the fixed part on the page.
    width: usize,
    /// Of the fixed part in front of the tail. Either this or `width` is 0.
    width_away: usize,
    /// Of what is on the page: the fixed part and the tail's place.
    stored_width: usize,
    rows_per_page: u32,
    /// The low bits of a row's number, which index its page. Using no more than needed gives a table over
    /// two billion numbers, however wide its rows are.
    place_bits: u32,
    count: u64,
    /// What was written to, if somebody wants to know; nobody does of frozen pages.
    pub(crate) written: Option<Box<WrittenRows>>,
}

/// A table of rows.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) pages: RowPages,
    /// Numbers of deleted rows; the last one is used first, so that an undone delete finds its number again.
    free: FreeSlots<u32>,
    /// The number after the highest ever used.
    next: u32,
}

impl RowPages {
    fn new(width: usize, has_tails: bool) -> RowPages {
        // A row takes its width and a bit.
        let rows_per_page = |stored_width: usize| PAGE_BYTES * 8 / (stored_width * 8 + 1);
        let stored_width = width + if has_tails { TAIL_PLACE_BYTES } else { 0 };
        let (width, width_away, stored_width) = match rows_per_page(stored_width) {
            0 => (0, width, TAIL_PLACE_BYTES),
            _ => (width, 0, stored_width),
        };
        let rows_per_page = rows_per_page(stored_width).min(PAGE_ROWS_MAX) as u32;
        RowPages {
            pages: CowPages::default(),
            tails: (has_tails || width_away > 0).then(Tails::default),
            width,
            width_away,
            stored_width,
            rows_per_page,
            place_bits: rows_per_page.next_power_of_two().ilog2(),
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

    /// Everything that writes to a row says so. `has_new_tail`: its strings may be others.
    #[inline]
    fn wrote(&mut self, id: u32, has_new_tail: bool) {
        if self.written.is_some() {
            self.remember(WrittenRow { id, has_new_tail });
        }
    }

    #[cold]
    fn remember(&mut self, row: WrittenRow) {
        let page = self.page_of(row.id);
        self.written.take_if(|written| written.lists(page) && !written.push(row));
    }

    #[inline(always)]
    fn page_of(&self, id: u32) -> u32 {
        id.wrapping_shr(self.place_bits)
    }

    #[inline(always)]
    fn place_of(&self, id: u32) -> u32 {
        id & !u32::MAX.wrapping_shl(self.place_bits)
    }

    /// Whether there is a row of that number, which was one before.
    pub(crate) fn has(&self, id: u32) -> bool {
        is_live(self.pages.page(self.page_of(id)), self.place_of(id))
    }

    /// A row that is there. Its fixed part is as wide as the pages' rows are.
    #[inline]
    pub(crate) fn row(&self, id: u32) -> RowRef<'_> {
        let (number, place) = (self.page_of(id), self.place_of(id));
        let page = self.pages.page(number);
        debug_assert!(is_live(page, place), "row {id} is not there");
        self.row_at(page, place)
    }

    #[inline]
    fn row_at<'a>(&'a self, page: &'a BytesPage, place: u32) -> RowRef<'a> {
        let at = place as usize * self.stored_width;
        let (fixed, place) = page[at..at + self.stored_width].split_at(self.width);
        let tail = match (&self.tails, place.first_chunk()) {
            (Some(tails), Some(place)) => tails.get(*place),
            _ => &[],
        };
        if self.width_away > 0 { self.row_away(tail) } else { RowRef { fixed, tail } }
    }

    /// A row that is too wide for a page, from what is in the place of its tail.
    #[cold]
    fn row_away<'a>(&self, stored: &'a [u8]) -> RowRef<'a> {
        let (fixed, tail) = stored.split_at(self.width_away);
        RowRef { fixed, tail }
    }

    /// The fixed part of a row that is there.
    #[inline(always)]
    pub(crate) fn fixed(&self, id: u32) -> &[u8] {
        if self.width == 0 {
            return self.fixed_away(id);
        }
        let page = self.pages.page(self.page_of(id));
        debug_assert!(is_live(page, self.place_of(id)), "row {id} is not there");
        let at = self.place_of(id) as usize * self.stored_width;
        &page[at..at + self.width]
    }

    /// The fixed part of a row that is there, to be changed.
    #[inline]
    pub(crate) fn fixed_mut(&mut self, id: u32) -> &mut [u8] {
        self.wrote(id, false);
        if self.width == 0 {
            return self.fixed_away_mut(id);
        }
        let place = self.place_of(id);
        let page = self.pages.page_mut(self.page_of(id));
        debug_assert!(is_live(page, place), "row {id} is not there");
        let at = place as usize * self.stored_width;
        &mut page[at..at + self.width]
    }

    #[cold]
    fn fixed_away(&self, id: u32) -> &[u8] {
        self.row(id).fixed
    }

    #[cold]
    fn fixed_away_mut(&mut self, id: u32) -> &mut [u8] {
        let place = self.tail_place(id);
        // Whoever looks for changes looks at the page with the row's place.
        self.pages.page_mut(self.page_of(id));
        match &mut self.tails {
            Some(tails) if self.width_away > 0 => &mut tails.get_mut(place)[..self.width_away],
            _ => &mut [],
        }
    }

    /// Where the tail of a row that is there is, in a table that has tails.
    fn tail_place(&self, id: u32) -> [u8; TAIL_PLACE_BYTES] {
        let at = self.place_of(id) as usize * self.stored_width + self.width;
        *self.pages.page(self.page_of(id))[at..].first_chunk().expect("a row ends with its tail's place")
    }

    /// Replaces the strings of a row that is there.
    pub(crate) fn set_tail(&mut self, id: u32, tail: &[u8]) {
        self.wrote(id, true);
        let whole;
        let tail = match self.width_away {
            0 => tail,
            _ => {
                whole = [self.fixed(id), tail].concat();
                &whole
            }
        };
        let (number, place) = (self.page_of(id), self.place_of(id));
        if let Some(tails) = &mut self.tails {
            let page = self.pages.page_mut(number);
            let at = place as usize * self.stored_width + self.width;
            let place = page[at..].first_chunk_mut().expect("a row ends with its tail's place");
            *place = tails.replace(*place, tail);
        }
    }

    /// The rows with their numbers, in the numbers' order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, RowRef<'_>)> {
        self.pages.iter().flat_map(move |(number, page)| self.on_page(number, page))
    }

    /// As [`TablePages::visit`](crate::TablePages::visit).
    pub(crate) fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        let mut rows = Vec::new();
        pages_ahead(self.pages.iter()).try_for_each(|page| {
            rows.clear();
            rows.extend(self.on_page(0, page).map(|(_, row)| row));
            visit(&mut rows)
        })
    }

    /// The rows page by page, from a page on.
    pub(crate) fn pages_from(
        &self,
        number: u32,
    ) -> impl Iterator<Item = (u32, impl Iterator<Item = (u32, RowRef<'_>)>)> {
        self.pages.iter_from(number).map(|(number, page)| (number, self.on_page(number, page)))
    }

    /// The rows of each page that is not as it was in `before`, frozen pages of the same table; without it of
    /// all pages.
    pub(crate) fn changed_since<'a>(
        &'a self,
        before: Option<&'a RowPages>,
    ) -> impl Iterator<Item = (u32, impl Iterator<Item = (u32, RowRef<'a>)>)> {
        let changed = self.pages.changed_since(before.map(|before| &before.pages));
        changed.map(|(number, page)| (number, self.on_page(number, page)))
    }

    /// Shows each place that is not as it was in `before`, frozen pages of the same table: its number, the
    /// row that was there and the one that is, and whether these have the same strings, at the same place.
    pub(crate) fn visit_differences<'a>(
        &'a self,
        before: &'a RowPages,
        visit: &mut dyn FnMut(u32, [Option<RowRef<'a>>; 2], bool),
    ) {
        let mut pages = self.pages.changed_since(Some(&before.pages)).peekable();
        while let Some((number, page)) = pages.next() {
            if let Some((next, page)) = pages.peek() {
                let both = [Some(*page), before.pages.get(*next)];
                both.into_iter().flatten().for_each(|page| prefetch_bytes(page));
            }
            let page_before = before.pages.get(number);
            let changed = match page_before {
                Some(page_before) if self.pages_tell_all() => self.changed_places(page, page_before),
                _ => SlotSet::ALL,
            };
            for place in changed.iter(self.rows_per_page) {
                let old = page_before.filter(|page| is_live(page, place));
                let new = Some(page).filter(|page| is_live(page, place));
                let (is_same_fixed, is_same_tail) = match (old, new) {
                    (Some(old), Some(new)) => self.is_same_row(new, before, old, place),
                    (None, None) => continue,
                    _ => (false, false),
                };
                if !(is_same_fixed && is_same_tail) {
                    let old = old.map(|page| before.row_at(page, place));
                    let new = new.map(|page| self.row_at(page, place));
                    visit(number << self.place_bits | place, [old, new], is_same_tail);
                }
            }
        }
    }

    /// Whether rows whose bytes on the page are as before are as before.
    fn pages_tell_all(&self) -> bool {
        self.width_away == 0 && self.tails.as_ref().is_none_or(Tails::places_tell_all)
    }

    /// Places whose bytes may differ, and some beside them: bytes are compared many at a time, for mostly one
    /// row of a page has changed.
    fn changed_places(&self, page: &BytesPage, page_before: &BytesPage) -> SlotSet {
        const STEP: usize = 64;
        let mut places = SlotSet::default();
        let (live, live_before) = (live_bits(page), live_bits(page_before));
        let bits = live.iter().zip(live_before).rev().map(|(now, before)| now ^ before);
        bits.zip(&mut places.0).for_each(|(changed, places)| *places = changed);
        let rows = self.rows_per_page as usize * self.stored_width;
        let steps = page[..rows].chunks(STEP).zip(page_before[..rows].chunks(STEP));
        for (step, (now, before)) in steps.enumerate() {
            if now != before {
                let last = (step * STEP + now.len() - 1) / self.stored_width;
                (step * STEP / self.stored_width..=last).for_each(|place| places.add(place));
            }
        }
        places
    }

    /// Whether a row's fixed part on the page is the same on both, and whether its strings are. A row that is
    /// away from the page is all strings here.
    fn is_same_row(
        &self,
        page: &BytesPage,
        before: &RowPages,
        page_before: &BytesPage,
        place: u32,
    ) -> (bool, bool) {
        let at = place as usize * self.stored_width;
        let [now, then] =
            [page, page_before].map(|page| page[at..at + self.stored_width].split_at(self.width));
        let is_same_tail = now.1 == then.1
            && match (&self.tails, &before.tails, now.1.first_chunk()) {
                (Some(now), Some(before), Some(place)) if self.width_away > 0 => {
                    now.get(*place) == before.get(*place)
                }
                (Some(now), Some(before), Some(place)) => now.is_as_before(before, *place),
                _ => true,
            };
        (now.0 == then.0, is_same_tail)
    }

    /// Where a row's number is among those of all places, without those that no row can have.
    pub(crate) fn place_index(&self, id: u32) -> usize {
        self.page_of(id) as usize * self.rows_per_page as usize + self.place_of(id) as usize
    }

    /// Whether a page is as it was in `before`.
    pub(crate) fn is_as_before(&self, before: &RowPages, number: u32) -> bool {
        self.pages.is_as_before(&before.pages, number)
    }

    fn on_page<'a>(
        &'a self,
        number: u32,
        page: &'a BytesPage,
    ) -> impl Iterator<Item = (u32, RowRef<'a>)> + use<'a> {
        let live = (0..self.rows_per_page).filter(move |place| is_live(page, *place));
        live.map(move |place| (number << self.place_bits | place, self.row_at(page, place)))
    }

    /// Asks for the fixed part of a row, which may be gone.
    #[inline]
    pub(crate) fn prefetch(&self, id: u32) {
        let at = self.place_of(id) as usize * self.stored_width;
        let Some(page) = self.pages.get(self.page_of(id)) else { return };
        // A row may begin on one line and end on the next.
        prefetch_line(page.as_ptr().wrapping_add(at));
        prefetch_line(page.as_ptr().wrapping_add(at + self.stored_width).wrapping_sub(1));
    }
}

/// A bit set of the slots in a page.
#[derive(Clone, Copy, Default)]
struct SlotSet([u8; PLACE_BYTES]);

const PLACE_BYTES: usize = PAGE_ROWS_MAX.div_ceil(8);

impl SlotSet {
    const ALL: SlotSet = SlotSet([0xFF; PLACE_BYTES]);

    fn add(&mut self, place: usize) {
        self.0[place / 8] |= 1 << (place % 8);
    }

    /// Those below `end`.
    fn iter(self, end: u32) -> impl Iterator<Item = u32> {
        let bytes = (0..).step_by(8).zip(self.0).filter(|(_, byte)| *byte != 0);
        let places = bytes.flat_map(|(first, byte)| {
            (0..8).filter(move |bit| byte >> bit & 1 == 1).map(move |bit| first + bit)
        });
        places.take_while(move |place| *place < end)
    }
}

/// The bits of rows that are there, the first rows' last.
fn live_bits(page: &BytesPage) -> &[u8; PLACE_BYTES] {
    page.last_chunk().expect("a page is longer")
}

/// The bitmap of rows that are there is at the page's end.
#[inline]
fn is_live(page: &BytesPage, place: u32) -> bool {
    page[PAGE_BYTES - 1 - place as usize / 8] >> (place % 8) & 1 == 1
}

impl Rows {
    pub(crate) fn new(width: usize, has_tails: bool) -> Rows {
        Rows { pages: RowPages::new(width, has_tails), free: FreeSlots::default(), next: 0 }
    }

    /// Adds a row and says its number, `None` when there is none left.
    pub(crate) fn insert(&mut self, row: RowRef<'_>) -> Option<u32> {
        let id = match self.free.pop(|id| self.pages.page_of(id)) {
            Some(id) => id,
            None => self.extend()?,
        };
        let pages = &mut self.pages;
        pages.wrote(id, true);
        let (number, place) = (pages.page_of(id), pages.place_of(id));
        let page = pages.pages.page_mut(number);
        debug_assert!(!is_live(page, place), "row {id} is there already");
        page[PAGE_BYTES - 1 - place as usize / 8] |= 1 << (place % 8);
        let at = place as usize * pages.stored_width;
        if let Some(tails) = &mut pages.tails {
            let tail = match pages.width_away {
                0 => tails.insert(row.tail),
                _ => tails.insert(&[row.fixed, row.tail].concat()),
            };
            page[at + pages.width..][..TAIL_PLACE_BYTES].copy_from_slice(&tail);
        }
        if pages.width_away == 0 {
            page[at..at + pages.width].copy_from_slice(row.fixed);
        }
        pages.count += 1;
        Some(id)
    }

    /// How many rows there are at most from that page on.
    pub(crate) fn places_from(&self, page: u32) -> usize {
        self.pages
            .place_index(self.next)
            .saturating_sub(self.pages.place_index(page << self.pages.place_bits))
    }

    /// A number never used before.
    fn extend(&mut self) -> Option<u32> {
        let pages = &mut self.pages;
        if pages.place_of(self.next) == pages.rows_per_page {
            self.next = (pages.page_of(self.next) + 1) << pages.place_bits;
        }
        let number = pages.page_of(self.next);
        if number == pages.page_of(IDS_END) {
            return None;
        }
        if pages.place_of(self.next) == 0 {
            pages.pages.set(number, [0; PAGE_BYTES]);
        }
        self.next += 1;
        Some(self.next - 1)
    }

    /// Takes out a row that is there.
    pub(crate) fn remove(&mut self, id: u32) {
        self.pages.wrote(id, true);
        let (number, place) = (self.pages.page_of(id), self.pages.place_of(id));
        let page = self.pages.pages.page_mut(number);
        assert!(is_live(page, place), "row {id} is not there");
        page[PAGE_BYTES - 1 - place as usize / 8] &= !(1 << (place % 8));
        let tail = self.pages.tails.is_some().then(|| self.pages.tail_place(id));
        if let (Some(tails), Some(tail)) = (&mut self.pages.tails, tail) {
            tails.remove(tail);
        }
        self.pages.count -= 1;
        self.free.push(id, number);
    }

    /// Bytes of fixed parts and of tails, as allocated.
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
        self.pages.tails.iter_mut().for_each(Tails::release_pages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::row::RowBuf;

    /// On a page, in front of their tails, and by themselves.
    #[test]
    fn rows_of_any_width_come_back_as_they_are_changed() {
        for (width, has_tails) in
            [(0, true), (4071, true), (4072, true), (4079, false), (4080, false), (300_000, true)]
        {
            let mut rows = Rows::new(width, has_tails);
            let tail = |byte: u8, len: usize| if has_tails { vec![byte; len] } else { Vec::new() };
            let mut model: Vec<(u32, RowBuf)> = Vec::new();
            for byte in 0..9u8 {
                let row = RowBuf { fixed: vec![byte; width], tail: tail(byte, usize::from(byte)) };
                model.push((rows.insert(row.as_ref()).expect("there is room"), row));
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
    fn rows_of_any_width_have_two_billion_numbers() {
        for width in [4, 31, 1300, 4000] {
            let (mut rows, fixed) = (Rows::new(width, false), vec![7; width]);
            rows.next = IDS_END - 512;
            rows.pages.pages.start_at(rows.pages.page_of(rows.next));
            let ids: Vec<u32> =
                std::iter::from_fn(|| rows.insert(RowRef { fixed: &fixed, tail: &[] })).collect();
            assert!(rows.pages.place_index(ids[0]) > 2_000_000_000, "{width}");
            assert!(rows.pages.iter().map(|(id, _)| id).eq(ids));
        }
    }
}
