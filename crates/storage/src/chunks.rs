//! Chunks: runs of a history's rows on copy-on-write pages. Knows nothing of keys and times.
//!
//! A chunk is a header of eight bytes - the older chunk of its key (`u48`), its rows (`u8`), and about how
//! many rows the older chunks hold (`u8`, a hint for the size of the next chunk) - and room for 2, 4, 8 ...
//! 64 rows, oldest first. A page holds chunks of one size. A free chunk has no rows. A stored row is its
//! fixed part, then the place of its tail if the table has tails.

use crate::{
    PageVisitor,
    cow::{CowPages, DIRECTORY_PAGES, page_bytes},
    cpu_cache::{LINE, pages_ahead, prefetch_line, prefetch_lines, prefetch_many_lines},
    free_slots::FreeSlots,
    id_table::{ID_BITS, Id},
    tails::Tails,
};
use std::{ops::Range, sync::Arc};
use tollgate_schema::row::{HISTORY_ROW_BYTES_MAX, RowRef, TAIL_PLACE_BYTES};

/// Small, because whoever writes to a page that a frozen view still has copies all of it (docs/DESIGN.md).
pub(crate) const PAGE_BYTES: usize = page_bytes(8 << 10);

const CLASSES: usize = 6;
const CAPACITY_MAX: usize = 64;
const HEADER: usize = 8;
const _: () = assert!((PAGE_BYTES - HEADER) / 2 == HISTORY_ROW_BYTES_MAX);

/// Offsets in the header: the number of rows, and the saturating number of rows in older chunks.
const LEN_AT: usize = 6;
const ROWS_BEFORE_AT: usize = 7;

/// The address of a chunk: 3 bits for its class, then its page, then its index on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkId(pub(crate) u64);

/// No chunk: of a class that does not exist.
pub(crate) const NO_CHUNK: ChunkId = ChunkId((1 << ID_BITS) - 1);

/// Addresses 512 GiB per class. An exhausted class borrows from the others.
const PAGE_BITS: u32 = ID_BITS - 3 - PLACE_BITS;
const PLACE_BITS: u32 = 9;
const PAGES_MAX: u32 = 1 << PAGE_BITS;

impl Id for ChunkId {
    #[inline(always)]
    fn from_bits(bits: u64) -> ChunkId {
        ChunkId(bits)
    }

    #[inline(always)]
    fn bits(self) -> u64 {
        self.0
    }
}

/// Most walks over a history end within so many rows.
pub(crate) const FEW_ROWS: usize = 4;

/// Beyond so many lines the header is worth waiting for.
const PREFETCH_LINES_MAX: usize = 8;

impl ChunkId {
    #[inline]
    fn class(self) -> usize {
        (self.0 >> (PAGE_BITS + PLACE_BITS)) as usize
    }

    #[inline]
    fn page(self) -> u32 {
        (self.0 >> PLACE_BITS) as u32 & (PAGES_MAX - 1)
    }

    #[inline]
    fn place(self) -> usize {
        (self.0 & ((1 << PLACE_BITS) - 1)) as usize
    }

    fn new(class: usize, page: u32, place: usize) -> ChunkId {
        ChunkId((class as u64) << (PAGE_BITS + PLACE_BITS) | u64::from(page) << PLACE_BITS | place as u64)
    }
}

/// The part of a history that is frozen.
#[derive(Debug)]
pub(crate) struct ChunkPages {
    classes: [ClassPages; CLASSES],
    tails: Option<Tails>,
    fixed_width: usize,
    row_width: usize,
    pub(crate) count: u64,
    pub(crate) arrangement: LayoutVersion,
}

/// A version of the chunk layout. Two versions are equal if rows were only inserted or expired between them,
/// and none moved to another chunk.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayoutVersion(Arc<()>);

impl LayoutVersion {
    /// Makes it differ from its clones, at no cost if there are none.
    pub(crate) fn end(&mut self) {
        Arc::make_mut(&mut self.0);
    }
}

impl PartialEq for LayoutVersion {
    fn eq(&self, other: &LayoutVersion) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A directory of pages among those of a history.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DirectoryNumber {
    class: usize,
    directory: usize,
}

type ChunkPage = [u8; PAGE_BYTES];

#[derive(Debug)]
struct ClassPages {
    pages: CowPages<ChunkPage>,
    /// Rows.
    capacity: usize,
    /// Of a chunk, in bytes.
    size: usize,
    places: usize,
}

/// A chunk, borrowed: its header and its rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) older: ChunkId,
    /// The stored rows, oldest first.
    pub(crate) rows: &'a [u8],
}

/// All chunks of a history.
#[derive(Debug)]
pub(crate) struct Chunks {
    pub(crate) pages: ChunkPages,
    free: [FreeSlots<ChunkId>; CLASSES],
    /// Of each class the chunk after the last one ever used, as page and place.
    next: [(u32, usize); CLASSES],
}

impl ChunkPages {
    fn new(fixed_width: usize, has_tails: bool) -> ChunkPages {
        let row_width = fixed_width + if has_tails { TAIL_PLACE_BYTES } else { 0 };
        let capacity_max = ((PAGE_BYTES - HEADER) / row_width).min(CAPACITY_MAX);
        assert!(capacity_max >= 2, "rows of {fixed_width} bytes do not fit a chunk");
        let classes = std::array::from_fn(|class| {
            let capacity = (2 << class).min(capacity_max);
            let size = HEADER + capacity * row_width;
            let places = (PAGE_BYTES / size).min(1 << PLACE_BITS);
            ClassPages { pages: CowPages::default(), capacity, size, places }
        });
        let (tails, arrangement) = (has_tails.then(Tails::default), LayoutVersion::default());
        ChunkPages { classes, tails, fixed_width, row_width, count: 0, arrangement }
    }

    /// The bytes of a chunk.
    #[inline(always)]
    fn bytes(&self, id: ChunkId) -> &[u8] {
        let class = &self.classes[id.class()];
        &class.pages.page(id.page())[id.place().wrapping_mul(class.size)..][..class.size]
    }

    #[inline(always)]
    pub(crate) fn chunk(&self, id: ChunkId) -> Chunk<'_> {
        self.chunk_in(self.bytes(id))
    }

    #[inline(always)]
    fn chunk_in<'a>(&self, bytes: &'a [u8]) -> Chunk<'a> {
        let (header, room) = bytes.split_first_chunk::<HEADER>().expect("a chunk has a header");
        let header = u64::from_le_bytes(*header);
        let rows = &room[..usize::from((header >> (8 * LEN_AT)) as u8).wrapping_mul(self.row_width)];
        Chunk { older: ChunkId(header & NO_CHUNK.0), rows }
    }

    #[inline]
    pub(crate) fn row_width(&self) -> usize {
        self.row_width
    }

    #[inline]
    pub(crate) fn fixed_width(&self) -> usize {
        self.fixed_width
    }

    #[inline]
    pub(crate) fn capacity(&self, id: ChunkId) -> usize {
        self.classes[id.class()].capacity
    }

    /// How many of `left` rows the first of their chunks takes, when the last chunk is the largest and only
    /// the first may not be full.
    pub(crate) fn first_of(&self, left: usize) -> usize {
        let mut take = left;
        for class in self.classes.iter().rev() {
            if take >= class.capacity {
                match take % class.capacity {
                    0 => return class.capacity,
                    rest => take = rest,
                }
            }
        }
        take
    }

    /// The row whose stored form this is.
    #[inline(always)]
    pub(crate) fn row<'a>(&'a self, stored: &'a [u8]) -> RowRef<'a> {
        let (fixed, place) = stored.split_at(self.fixed_width);
        let tail = match (&self.tails, place.first_chunk()) {
            (Some(tails), Some(place)) => tails.get(*place),
            _ => &[],
        };
        RowRef { fixed, tail }
    }

    /// Every chunk that has rows.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ChunkId, Chunk<'_>)> {
        self.classes.iter().enumerate().flat_map(move |(class, of)| {
            let pages = of.pages.iter();
            let ids =
                pages.flat_map(move |(page, _)| (0..of.places).map(move |p| ChunkId::new(class, page, p)));
            ids.map(|id| (id, self.chunk(id))).filter(|(_, chunk)| !chunk.rows.is_empty())
        })
    }

    /// The rows page by page, from a page of a class on: class, page and rows.
    pub(crate) fn pages_from(
        &self,
        class: usize,
        page: u32,
    ) -> impl Iterator<Item = (usize, u32, impl Iterator<Item = RowRef<'_>>)> {
        (class..CLASSES).flat_map(move |n| {
            let first = if n == class { page } else { 0 };
            let pages = self.classes[n].pages.iter_from(first);
            pages.map(move |(page, _)| (n, page, self.on_page(n, page)))
        })
    }

    /// As [`TablePages::visit`](crate::TablePages::visit).
    pub(crate) fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        let mut rows = Vec::new();
        for class in &self.classes {
            for page in pages_ahead(class.pages.iter()) {
                rows.clear();
                for chunk in page.chunks_exact(class.size).take(class.places) {
                    let mut rest = &chunk[HEADER..];
                    for _ in 0..chunk[LEN_AT] {
                        let stored;
                        (stored, rest) = rest.split_at(self.row_width);
                        rows.push(self.row(stored));
                    }
                }
                visit(&mut rows)?;
            }
        }
        Ok(())
    }

    fn on_page(&self, class: usize, page: u32) -> impl Iterator<Item = RowRef<'_>> {
        let places = 0..self.classes[class].places;
        let chunks = places.map(move |place| self.chunk(ChunkId::new(class, page, place)));
        let rows = chunks.flat_map(|chunk| chunk.rows.chunks_exact(self.row_width));
        rows.map(|stored| self.row(stored))
    }

    /// The rows of each page that is not as it was in `before`, frozen pages of the same history, or of all:
    /// class, page and rows.
    pub(crate) fn changed_since<'a>(
        &'a self,
        before: Option<&'a ChunkPages>,
    ) -> impl Iterator<Item = (usize, u32, impl Iterator<Item = RowRef<'a>>)> {
        self.classes.iter().enumerate().flat_map(move |(class, of)| {
            let changed = of.pages.changed_since(before.map(|before| &before.classes[class].pages));
            changed.map(move |(page, _)| (class, page, self.on_page(class, page)))
        })
    }

    /// Shows the rows of each chunk that are not where they were in `before`, frozen pages of the same
    /// history: their chunk, the places where other rows were, and the places where other rows are. The rows
    /// of a chunk with another one before it are all shown.
    pub(crate) fn visit_differences(
        &self,
        before: &ChunkPages,
        visit: &mut dyn FnMut(ChunkId, Range<usize>, Range<usize>),
    ) {
        for (class, of) in self.classes.iter().enumerate() {
            let pages_before = &before.classes[class].pages;
            for (page, _) in of.pages.changed_since(Some(pages_before)) {
                let is_new = pages_before.get(page).is_none();
                for id in (0..of.places).map(|place| ChunkId::new(class, page, place)) {
                    let now = self.chunk(id);
                    let then = if is_new { Chunk { older: NO_CHUNK, rows: &[] } } else { before.chunk(id) };
                    let (old, new) = self.different_places(now, before, then);
                    if !(old.is_empty() && new.is_empty()) {
                        visit(id, old, new);
                    }
                }
            }
        }
    }

    /// Leaves out the rows that two forms of a chunk begin and end with.
    fn different_places(
        &self,
        now: Chunk<'_>,
        before: &ChunkPages,
        then: Chunk<'_>,
    ) -> (Range<usize>, Range<usize>) {
        let width = self.row_width;
        let (old, new) = (then.rows.len() / width, now.rows.len() / width);
        if now.older != then.older {
            return (0..old, 0..new);
        }
        let is_same = |(old, new): &(&[u8], &[u8])| {
            old == new
                && match (&self.tails, &before.tails, new[self.fixed_width..].first_chunk()) {
                    (Some(now), Some(before), Some(place)) => now.is_as_before(before, *place),
                    _ => true,
                }
        };
        let pairs = then.rows.chunks_exact(width).zip(now.rows.chunks_exact(width));
        let first = pairs.take_while(is_same).count();
        let (then, now) = (&then.rows[first * width..], &now.rows[first * width..]);
        let pairs = then.rchunks_exact(width).zip(now.rchunks_exact(width));
        let last = pairs.take_while(is_same).count();
        (first..old - last, first..new - last)
    }

    /// The newest chunk of each key: those that no other chunk has before it.
    pub(crate) fn heads(&self) -> Vec<ChunkId> {
        let mut olders: Vec<u64> = self.iter().map(|(_, chunk)| chunk.older.0).collect();
        olders.retain(|older| *older != NO_CHUNK.0);
        olders.sort_unstable();
        let mut olders = olders.into_iter().peekable();
        // Chunks come by rising number.
        let ids = self.iter().map(|(id, _)| id);
        ids.filter(|id| olders.next_if_eq(&id.0).is_none()).collect()
    }

    /// Each key's rows in the order of time.
    pub(crate) fn keys_oldest_first(&self) -> impl Iterator<Item = impl Iterator<Item = RowRef<'_>>> {
        self.heads().into_iter().map(|head| {
            let mut chain = vec![head];
            let mut older = self.chunk(head).older;
            while older != NO_CHUNK {
                chain.push(older);
                older = self.chunk(older).older;
            }
            chain.into_iter().rev().flat_map(|chunk| {
                let rows = self.chunk(chunk).rows.chunks_exact(self.row_width);
                rows.map(|stored| self.row(stored))
            })
        })
    }

    /// Whether a page of a class is as it was in `before`.
    pub(crate) fn is_as_before(&self, before: &ChunkPages, class: usize, page: u32) -> bool {
        self.classes[class].pages.is_as_before(&before.classes[class].pages, page)
    }

    /// Asks for the header of a chunk that is there.
    #[inline]
    pub(crate) fn prefetch_header(&self, id: ChunkId) {
        prefetch_line(self.bytes(id).as_ptr());
    }

    /// Asks for a chunk's header and first row, which tell its key and how far back it reaches.
    #[inline(always)]
    pub(crate) fn prefetch_oldest(&self, id: ChunkId) {
        prefetch_lines(self.bytes(id)[..HEADER + self.fixed_width].as_ptr_range());
    }

    /// Asks for so many of the newest rows of a chunk whose header is here, for the place of the next, and
    /// for the header of the chunk before it. Answers that chunk and how many rows it is wanted for, if any.
    #[inline(always)]
    pub(crate) fn prefetch_newest(&self, id: ChunkId, wanted: usize) -> Option<(ChunkId, usize)> {
        let bytes = self.bytes(id);
        let (Chunk { older, rows }, count) = (self.chunk_in(bytes), usize::from(bytes[LEN_AT]));
        let end = rows.as_ptr_range().end;
        let first = end.wrapping_sub(wanted.min(count).wrapping_mul(self.row_width));
        let lines = first..end.wrapping_add(self.row_width);
        if wanted > FEW_ROWS {
            prefetch_many_lines(lines)
        } else {
            prefetch_lines(lines)
        }
        (wanted > count && older != NO_CHUNK).then(|| {
            self.prefetch_header(older);
            (older, wanted - count)
        })
    }

    /// As [`ChunkPages::chunk`], but it asks for the rows before the header says where the last one is.
    #[inline(always)]
    pub(crate) fn whole_chunk(&self, id: ChunkId) -> Chunk<'_> {
        let bytes = self.bytes(id);
        prefetch_lines(bytes[..bytes.len().min(PREFETCH_LINES_MAX * LINE)].as_ptr_range());
        prefetch_line(bytes.as_ptr_range().end.wrapping_sub(1));
        self.chunk_in(bytes)
    }
}

impl Chunks {
    pub(crate) fn new(fixed_width: usize, has_tails: bool) -> Chunks {
        Chunks {
            pages: ChunkPages::new(fixed_width, has_tails),
            free: Default::default(),
            next: [(0, 0); CLASSES],
        }
    }

    pub(crate) fn freeze(&self) -> ChunkPages {
        self.frozen(|_, pages| pages.freeze())
    }

    /// The pages from a directory on that have room for about so many rows, and where the others begin. They
    /// can only be [visited](ChunkPages::visit).
    pub(crate) fn freeze_part(
        &self,
        from: DirectoryNumber,
        rows: u64,
    ) -> (ChunkPages, Option<DirectoryNumber>) {
        let directory_rows = DIRECTORY_PAGES * PAGE_BYTES / self.pages.row_width;
        let (mut left, mut next) = (rows.div_ceil(directory_rows as u64).max(1) as usize, None);
        let part = self.frozen(|class, pages| {
            let first = if class == from.class { from.directory } else { 0 };
            let end = if class < from.class { 0 } else { pages.directories().min(first + left) };
            left -= end - first;
            if class >= from.class && end < pages.directories() {
                next.get_or_insert(DirectoryNumber { class, directory: end });
            }
            if first < end { pages.freeze_part(first..end) } else { CowPages::default() }
        });
        (part, next)
    }

    /// `freeze` is asked for one class after the other.
    fn frozen(
        &self,
        mut freeze: impl FnMut(usize, &CowPages<ChunkPage>) -> CowPages<ChunkPage>,
    ) -> ChunkPages {
        let classes = std::array::from_fn(|class| {
            let of = &self.pages.classes[class];
            ClassPages { pages: freeze(class, &of.pages), ..*of }
        });
        let tails = self.pages.tails.as_ref().map(Tails::freeze);
        ChunkPages { classes, tails, arrangement: self.pages.arrangement.clone(), ..self.pages }
    }

    /// Adds a row at the end of a chunk; whether there was room.
    #[inline]
    pub(crate) fn push(&mut self, id: ChunkId, row: RowRef<'_>) -> bool {
        let stored = self.pages.row_width;
        let class = &mut self.pages.classes[id.class()];
        let at = id.place() * class.size;
        let chunk = &mut class.pages.page_mut(id.page())[at..at + class.size];
        let len = usize::from(chunk[LEN_AT]);
        if len == class.capacity {
            return false;
        }
        chunk[LEN_AT] += 1;
        let slot = &mut chunk[HEADER + len * stored..][..stored];
        write_row(slot, row, &mut self.pages.tails);
        self.pages.count += 1;
        true
    }

    /// Puts a row at that place of a chunk that has room, and moves the ones after it.
    pub(crate) fn insert(&mut self, id: ChunkId, place: usize, row: RowRef<'_>) {
        let stored = self.pages.row_width;
        let chunk = self.bytes_mut(id);
        let len = usize::from(chunk[LEN_AT]);
        assert!(place <= len, "place {place} of a chunk of {len}");
        chunk[LEN_AT] += 1;
        let rows = &mut chunk[HEADER..HEADER + (len + 1) * stored];
        rows.copy_within(place * stored..len * stored, (place + 1) * stored);
        let at = id.place() * self.pages.classes[id.class()].size + HEADER + place * stored;
        let page = self.pages.classes[id.class()].pages.page_mut(id.page());
        write_row(&mut page[at..at + stored], row, &mut self.pages.tails);
        self.pages.count += 1;
    }

    /// Takes a row out of a chunk and says how many are left. A chunk left empty is still to be unlinked and
    /// freed.
    pub(crate) fn remove(&mut self, id: ChunkId, place: usize) -> usize {
        let stored = self.pages.row_width;
        let fixed = self.pages.fixed_width;
        let chunk = self.bytes_mut(id);
        let len = usize::from(chunk[LEN_AT]);
        assert!(place < len, "place {place} of a chunk of {len}");
        chunk[LEN_AT] -= 1;
        let rows = &mut chunk[HEADER..HEADER + len * stored];
        let tail = rows[place * stored + fixed..(place + 1) * stored].first_chunk().copied();
        rows.copy_within((place + 1) * stored.., place * stored);
        if let (Some(place), Some(tails)) = (tail, &mut self.pages.tails) {
            tails.remove(place);
        }
        self.pages.count -= 1;
        len - 1
    }

    /// A new chunk without rows, before which come `older` and about `rows_before` rows. Of the largest class
    /// with room for at most `rows_wanted`, or the smallest; of any other if that class has no address left.
    pub(crate) fn allocate(
        &mut self,
        rows_wanted: usize,
        older: ChunkId,
        rows_before: usize,
    ) -> Option<ChunkId> {
        let fitting = |class: &usize| self.pages.classes[*class].capacity <= rows_wanted;
        let class = (0..CLASSES).rev().find(fitting).unwrap_or(0);
        let mut classes = (class..CLASSES).chain((0..class).rev());
        let id =
            classes.find_map(|class| self.free[class].pop(ChunkId::page).or_else(|| self.extend(class)))?;
        let header = self.bytes_mut(id);
        write_older(header, older);
        header[LEN_AT] = 0;
        header[ROWS_BEFORE_AT] = u8::try_from(rows_before).unwrap_or(u8::MAX);
        Some(id)
    }

    /// A chunk never used before.
    fn extend(&mut self, class: usize) -> Option<ChunkId> {
        let of = &mut self.pages.classes[class];
        let (mut page, mut place) = self.next[class];
        if place == of.places {
            (page, place) = (page + 1, 0);
        }
        if page == PAGES_MAX {
            return None;
        }
        if place == 0 {
            of.pages.set(page, [0; PAGE_BYTES]);
        }
        self.next[class] = (page, place + 1);
        Some(ChunkId::new(class, page, place))
    }

    /// Gives back a chunk without rows.
    pub(crate) fn release(&mut self, id: ChunkId) {
        assert!(self.pages.chunk(id).rows.is_empty(), "chunk {id:?} has rows");
        self.free[id.class()].push(id, id.page());
    }

    /// Moves up to half of a chunk's rows to a new chunk before it, leaving space in both. Returns the new
    /// chunk and the number of rows moved.
    pub(crate) fn split(&mut self, id: ChunkId) -> Option<(ChunkId, usize)> {
        let stored = self.pages.row_width;
        let new = self.allocate(self.pages.capacity(id), self.pages.chunk(id).older, self.rows_before(id))?;
        let rows = self.pages.chunk(id).rows;
        let len = rows.len() / stored;
        let half = (len / 2).min(self.pages.capacity(new) - 1);
        let moved = rows[..half * stored].to_vec();
        self.pages.arrangement.end();
        let chunk = self.bytes_mut(new);
        chunk[LEN_AT] = half as u8;
        chunk[HEADER..HEADER + moved.len()].copy_from_slice(&moved);
        let chunk = self.bytes_mut(id);
        write_older(chunk, new);
        chunk[LEN_AT] = (len - half) as u8;
        chunk[HEADER..].copy_within(half * stored..len * stored, 0);
        Some((new, half))
    }

    /// About how many rows the chunks before this one hold, up to 255.
    pub(crate) fn rows_before(&self, id: ChunkId) -> usize {
        self.pages.bytes(id)[ROWS_BEFORE_AT].into()
    }

    pub(crate) fn set_older(&mut self, id: ChunkId, older: ChunkId) {
        write_older(self.bytes_mut(id), older);
    }

    fn bytes_mut(&mut self, id: ChunkId) -> &mut [u8] {
        let class = &mut self.pages.classes[id.class()];
        let at = id.place() * class.size;
        &mut class.pages.page_mut(id.page())[at..at + class.size]
    }

    /// Bytes of chunks and of tails, as allocated.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64) {
        let classes = self.free.iter().zip(&self.pages.classes);
        let chunks = classes.map(|(free, class)| free.allocated_bytes(&class.pages)).sum();
        (chunks, self.pages.tails.as_ref().map_or(0, Tails::allocated_bytes))
    }

    pub(crate) fn reusable_bytes(&self) -> u64 {
        let classes = self.free.iter().zip(&self.pages.classes);
        let chunks: u64 = classes.map(|(free, class)| free.reusable_bytes(class.places, class.size)).sum();
        chunks + self.pages.tails.as_ref().map_or(0, Tails::reusable_bytes)
    }

    pub(crate) fn release_pages(&mut self) {
        for (free, class) in self.free.iter_mut().zip(&mut self.pages.classes) {
            free.release_pages(&mut class.pages, class.places);
        }
        self.pages.tails.iter_mut().for_each(Tails::release_pages);
    }
}

fn write_older(header: &mut [u8], older: ChunkId) {
    header[..LEN_AT].copy_from_slice(&older.0.to_le_bytes()[..LEN_AT]);
}

#[inline]
fn write_row(stored: &mut [u8], row: RowRef<'_>, tails: &mut Option<Tails>) {
    stored[..row.fixed.len()].copy_from_slice(row.fixed);
    if let Some(tails) = tails {
        stored[row.fixed.len()..].copy_from_slice(&tails.insert(row.tail));
    }
}

#[cfg(test)]
impl Chunks {
    /// Skips addresses as if they were in use, so that each class has only `pages_left` pages.
    pub(crate) fn skip_addresses(&mut self, pages_left: [u32; CLASSES]) {
        for (class, left) in pages_left.into_iter().enumerate() {
            self.next[class] = (PAGES_MAX - left, 0);
            self.pages.classes[class].pages.start_at(PAGES_MAX - left);
        }
    }
}
