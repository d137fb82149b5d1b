//! Chunk storage for history tables. A chunk holds consecutive rows of one key on a copy-on-write page.
//!
//! Each chunk has an 8-byte header followed by space for 2, 4, 8, ... or 64 rows, oldest first. The header
//! contains:
//!
//! - the ID of the key's next older chunk (`u48`),
//! - the row count (`u8`), which is 0 for a free chunk,
//! - the approximate number of rows in older chunks (`u8`), used to size the next chunk.
//!
//! All chunks on a page belong to the same size class. A stored row consists of its fixed part, followed by
//! its tail location if the table has variable-length columns.

use crate::{
    PageVisitor,
    cow::{CowPages, DIRECTORY_PAGES, page_bytes},
    cpu_cache::{LINE, prefetch_line, prefetch_lines, prefetch_many_lines, prefetched_pages},
    free_slots::FreeSlots,
    id_table::{ID_BITS, Id},
    tails::Tails,
};
use std::{ops::Range, sync::Arc};
use tollgate_schema::row::{HISTORY_ROW_BYTES_MAX, RowRef, TAIL_REF_BYTES};

/// Page size. It is small because a write to a page shared with a read snapshot copies the whole page (see
/// `docs/DESIGN.md`).
pub(crate) const PAGE_BYTES: usize = page_bytes(8 << 10);

const CLASSES: usize = 6;
const CAPACITY_MAX: usize = 64;
const HEADER: usize = 8;
const _: () = assert!((PAGE_BYTES - HEADER) / 2 == HISTORY_ROW_BYTES_MAX);

/// Offsets in the header: the number of rows, and the saturating number of rows in older chunks.
const LEN_OFFSET: usize = 6;
const ROWS_BEFORE_OFFSET: usize = 7;

/// The address of a chunk: 3 bits for its class, then its page, then its index on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkId(pub(crate) u64);

/// The null chunk ID. Its size class does not exist.
pub(crate) const NO_CHUNK: ChunkId = ChunkId((1 << ID_BITS) - 1);

/// Number of page bits in a chunk ID, enough to address 512 GiB per size class. When a class runs out of
/// addresses, chunks are allocated from the other classes.
const PAGE_BITS: u32 = ID_BITS - 3 - POSITION_BITS;
const POSITION_BITS: u32 = 9;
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

/// Length of a short history scan. Most scans read no more rows than this.
pub(crate) const FEW_ROWS: usize = 4;

/// Maximum number of cache lines to prefetch before a chunk's row count is known.
const PREFETCH_LINES_MAX: usize = 8;

impl ChunkId {
    #[inline]
    fn class(self) -> usize {
        (self.0 >> (PAGE_BITS + POSITION_BITS)) as usize
    }

    #[inline]
    fn page(self) -> u32 {
        (self.0 >> POSITION_BITS) as u32 & (PAGES_MAX - 1)
    }

    #[inline]
    fn position(self) -> usize {
        (self.0 & ((1 << POSITION_BITS) - 1)) as usize
    }

    fn new(class: usize, page: u32, position: usize) -> ChunkId {
        debug_assert!(page < PAGES_MAX, "the page number would overflow into the size class");
        debug_assert!(position < 1 << POSITION_BITS, "the position would overflow into the page number");

        ChunkId(
            (class as u64) << (PAGE_BITS + POSITION_BITS)
                | u64::from(page) << POSITION_BITS
                | position as u64,
        )
    }
}

/// The row data of a history table, which read snapshots share.
#[derive(Debug)]
pub(crate) struct ChunkPages {
    classes: [ClassPages; CLASSES],
    tails: Option<Tails>,
    fixed_width: usize,
    row_width: usize,
    pub(crate) count: u64,
    pub(crate) layout_version: LayoutVersion,
}

/// A version of the chunk layout. It stays the same as long as rows are only inserted or expired and no row
/// moves to another chunk.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayoutVersion(Arc<()>);

impl LayoutVersion {
    /// Starts a new version that differs from all clones. This costs nothing if there are no clones.
    pub(crate) fn bump(&mut self) {
        Arc::make_mut(&mut self.0);
    }
}

impl PartialEq for LayoutVersion {
    fn eq(&self, other: &LayoutVersion) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The position of a page directory within a history table.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DirectoryNumber {
    class: usize,
    directory: usize,
}

type ChunkPage = [u8; PAGE_BYTES];

#[derive(Debug)]
struct ClassPages {
    pages: CowPages<ChunkPage>,
    /// Rows per chunk.
    capacity: usize,
    /// Bytes per chunk.
    size: usize,
    chunks_per_page: usize,
}

/// A borrowed chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) older: ChunkId,
    /// The stored rows, oldest first.
    pub(crate) rows: &'a [u8],
}

/// The chunk pages of a history table and their allocator.
#[derive(Debug)]
pub(crate) struct Chunks {
    pub(crate) pages: ChunkPages,
    free: [FreeSlots<ChunkId>; CLASSES],
    /// The first never-used chunk of each class, as a page number and a position on the page.
    next: [(u32, usize); CLASSES],
}

impl ChunkPages {
    fn new(fixed_width: usize, has_tails: bool) -> ChunkPages {
        let row_width = fixed_width + if has_tails { TAIL_REF_BYTES } else { 0 };
        let capacity_max = ((PAGE_BYTES - HEADER) / row_width).min(CAPACITY_MAX);
        assert!(capacity_max >= 2, "rows of {fixed_width} bytes do not fit in a chunk");

        let classes = std::array::from_fn(|class| {
            // With wide rows, the larger classes all have the greatest capacity that fits on a page.
            let capacity = (2 << class).min(capacity_max);
            let size = HEADER + capacity * row_width;
            let chunks_per_page = (PAGE_BYTES / size).min(1 << POSITION_BITS);
            ClassPages { pages: CowPages::default(), capacity, size, chunks_per_page }
        });

        let tails = has_tails.then(Tails::default);
        let layout_version = LayoutVersion::default();
        ChunkPages { classes, tails, fixed_width, row_width, count: 0, layout_version }
    }

    #[inline(always)]
    fn bytes(&self, id: ChunkId) -> &[u8] {
        let class = &self.classes[id.class()];
        &class.pages.page(id.page())[id.position().wrapping_mul(class.size)..][..class.size]
    }

    #[inline(always)]
    pub(crate) fn chunk(&self, id: ChunkId) -> Chunk<'_> {
        self.chunk_in(self.bytes(id))
    }

    #[inline(always)]
    fn chunk_in<'a>(&self, bytes: &'a [u8]) -> Chunk<'a> {
        let (header, body) = bytes.split_first_chunk::<HEADER>().expect("a chunk has a header");
        let header = u64::from_le_bytes(*header);
        let rows = &body[..usize::from((header >> (8 * LEN_OFFSET)) as u8).wrapping_mul(self.row_width)];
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

    /// Returns the row count of the first chunk when `left` rows are split into chunks of increasing size.
    /// Only the first chunk may be partially filled.
    pub(crate) fn first_chunk_rows(&self, left: usize) -> usize {
        // The newest rows fill the largest chunks, and each class passes its remainder to the next smaller.
        let mut remaining = left;
        for class in self.classes.iter().rev() {
            if remaining >= class.capacity {
                remaining %= class.capacity;
                if remaining == 0 {
                    return class.capacity;
                }
            }
        }

        remaining
    }

    /// Resolves a stored row into its fixed part and tail.
    #[inline(always)]
    pub(crate) fn row<'a>(&'a self, stored: &'a [u8]) -> RowRef<'a> {
        let (fixed, location) = stored.split_at(self.fixed_width);
        let tail = match (&self.tails, location.first_chunk()) {
            (Some(tails), Some(location)) => tails.get(*location),
            _ => &[],
        };
        RowRef { fixed, tail }
    }

    /// Iterates over the non-empty chunks.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ChunkId, Chunk<'_>)> {
        self.classes.iter().enumerate().flat_map(move |(class, class_pages)| {
            let pages = class_pages.pages.iter();
            let ids = pages.flat_map(move |(page, _)| {
                (0..class_pages.chunks_per_page).map(move |position| ChunkId::new(class, page, position))
            });
            ids.map(|id| (id, self.chunk(id))).filter(|(_, chunk)| !chunk.rows.is_empty())
        })
    }

    /// Implements [`TablePages::visit`](crate::TablePages::visit) for history tables.
    pub(crate) fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        let mut rows = Vec::new();
        for class in &self.classes {
            for page in prefetched_pages(class.pages.iter()) {
                rows.clear();
                for chunk in page.chunks_exact(class.size).take(class.chunks_per_page) {
                    let mut rest = &chunk[HEADER..];
                    for _ in 0..chunk[LEN_OFFSET] {
                        let (stored, after) = rest.split_at(self.row_width);
                        rows.push(self.row(stored));
                        rest = after;
                    }
                }
                visit(&mut rows)?;
            }
        }

        Ok(())
    }

    fn on_page(&self, class: usize, page: u32) -> impl Iterator<Item = RowRef<'_>> {
        let positions = 0..self.classes[class].chunks_per_page;
        let chunks = positions.map(move |position| self.chunk(ChunkId::new(class, page, position)));
        let rows = chunks.flat_map(|chunk| chunk.rows.chunks_exact(self.row_width));
        rows.map(|stored| self.row(stored))
    }

    /// Iterates over `(class, page, rows)` for the pages that changed since the snapshot `before`, or for all
    /// pages if it is `None`.
    pub(crate) fn changed_since<'a>(
        &'a self,
        before: Option<&'a ChunkPages>,
    ) -> impl Iterator<Item = (usize, u32, impl Iterator<Item = RowRef<'a>>)> {
        self.classes.iter().enumerate().flat_map(move |(class, class_pages)| {
            let changed = class_pages.pages.changed_since(before.map(|before| &before.classes[class].pages));
            changed.map(move |(page, _)| (class, page, self.on_page(class, page)))
        })
    }

    /// Calls `visit` for each chunk that changed since the snapshot `before`, with the ranges of differing
    /// rows in the old and the new chunk. If the link to the older chunk changed, the ranges cover all rows.
    pub(crate) fn visit_differences(
        &self,
        before: &ChunkPages,
        visit: &mut dyn FnMut(ChunkId, Range<usize>, Range<usize>),
    ) {
        for (class, class_pages) in self.classes.iter().enumerate() {
            let pages_before = &before.classes[class].pages;
            for (page, _) in class_pages.pages.changed_since(Some(pages_before)) {
                let is_new = pages_before.get(page).is_none();
                for position in 0..class_pages.chunks_per_page {
                    let id = ChunkId::new(class, page, position);
                    let current = self.chunk(id);
                    let previous =
                        if is_new { Chunk { older: NO_CHUNK, rows: &[] } } else { before.chunk(id) };
                    let (old, new) = self.changed_ranges(current, before, previous);
                    if !(old.is_empty() && new.is_empty()) {
                        visit(id, old, new);
                    }
                }
            }
        }
    }

    /// Returns the old and new row ranges of a chunk, excluding their common prefix and suffix.
    fn changed_ranges(
        &self,
        current: Chunk<'_>,
        before: &ChunkPages,
        previous: Chunk<'_>,
    ) -> (Range<usize>, Range<usize>) {
        let width = self.row_width;
        let old = previous.rows.len() / width;
        let new = current.rows.len() / width;
        if current.older != previous.older {
            return (0..old, 0..new);
        }

        // A stored row holds only the location of its tail, and a location can be reused.
        let is_same = |(old, new): &(&[u8], &[u8])| {
            old == new
                && match (&self.tails, &before.tails, new[self.fixed_width..].first_chunk()) {
                    (Some(current), Some(before), Some(location)) => {
                        current.is_unchanged_since(before, *location)
                    }
                    _ => true,
                }
        };

        let pairs = previous.rows.chunks_exact(width).zip(current.rows.chunks_exact(width));
        let prefix = pairs.take_while(is_same).count();

        // Exclude the prefix, so that repeated rows cannot count toward both the prefix and the suffix.
        let previous = &previous.rows[prefix * width..];
        let current = &current.rows[prefix * width..];
        let pairs = previous.rchunks_exact(width).zip(current.rchunks_exact(width));
        let suffix = pairs.take_while(is_same).count();

        (prefix..old - suffix, prefix..new - suffix)
    }

    pub(crate) fn freeze(&self) -> ChunkPages {
        self.freeze_with(|_, pages| pages.freeze())
    }

    /// Builds a snapshot by calling `freeze` for each size class in order.
    fn freeze_with(
        &self,
        mut freeze: impl FnMut(usize, &CowPages<ChunkPage>) -> CowPages<ChunkPage>,
    ) -> ChunkPages {
        let classes = std::array::from_fn(|class| {
            let class_pages = &self.classes[class];
            ClassPages { pages: freeze(class, &class_pages.pages), ..*class_pages }
        });
        let tails = self.tails.as_ref().map(Tails::freeze);
        ChunkPages { classes, tails, layout_version: self.layout_version.clone(), ..*self }
    }

    /// Returns the newest chunk of each key, which is the one that no other chunk links to.
    pub(crate) fn heads(&self) -> Vec<ChunkId> {
        let mut referenced: Vec<u64> = self.iter().map(|(_, chunk)| chunk.older.0).collect();
        referenced.retain(|older| *older != NO_CHUNK.0);
        referenced.sort_unstable();

        let mut referenced = referenced.into_iter().peekable();
        // `iter` yields chunks in ascending ID order.
        let ids = self.iter().map(|(id, _)| id);
        ids.filter(|id| referenced.next_if_eq(&id.0).is_none()).collect()
    }

    /// Iterates over the keys, yielding the rows of each in time order.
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

    /// Returns whether a page is unchanged since the snapshot `before`.
    pub(crate) fn is_unchanged_since(&self, before: &ChunkPages, class: usize, page: u32) -> bool {
        self.classes[class].pages.is_unchanged_since(&before.classes[class].pages, page)
    }

    /// Prefetches the header of an existing chunk.
    #[inline]
    pub(crate) fn prefetch_header(&self, id: ChunkId) {
        prefetch_line(self.bytes(id).as_ptr());
    }

    /// Prefetches a chunk's header and first row, which contains its key and oldest timestamp.
    #[inline(always)]
    pub(crate) fn prefetch_oldest(&self, id: ChunkId) {
        prefetch_lines(self.bytes(id)[..HEADER + self.fixed_width].as_ptr_range());
    }

    /// Prefetches the newest `wanted` rows of a chunk and its next free slot. The header should already be
    /// cached.
    ///
    /// If the chunk has too few rows, also prefetches the header of the older chunk, and returns its ID and
    /// the number of rows still wanted.
    #[inline(always)]
    pub(crate) fn prefetch_newest(&self, id: ChunkId, wanted: usize) -> Option<(ChunkId, usize)> {
        let bytes = self.bytes(id);
        let Chunk { older, rows } = self.chunk_in(bytes);
        let count = usize::from(bytes[LEN_OFFSET]);
        let end = rows.as_ptr_range().end;
        let first = end.wrapping_sub(wanted.min(count).wrapping_mul(self.row_width));
        let lines = first..end.wrapping_add(self.row_width);

        if wanted > FEW_ROWS {
            prefetch_many_lines(lines);
        } else {
            prefetch_lines(lines);
        }

        if wanted <= count || older == NO_CHUNK {
            return None;
        }
        self.prefetch_header(older);
        Some((older, wanted - count))
    }

    /// Like [`ChunkPages::chunk`], but starts prefetching the rows before reading the header.
    #[inline(always)]
    pub(crate) fn prefetched_chunk(&self, id: ChunkId) -> Chunk<'_> {
        let bytes = self.bytes(id);
        prefetch_lines(bytes[..bytes.len().min(PREFETCH_LINES_MAX * LINE)].as_ptr_range());
        // Scans start at the newest row, which is at the end of a full chunk.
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
        self.pages.freeze()
    }

    /// Snapshots enough page directories for about `rows` rows, starting at `from`. Also returns the next
    /// directory, if any. The snapshot supports only [`ChunkPages::visit`].
    pub(crate) fn freeze_part(
        &self,
        from: DirectoryNumber,
        rows: u64,
    ) -> (ChunkPages, Option<DirectoryNumber>) {
        let directory_rows = DIRECTORY_PAGES * PAGE_BYTES / self.pages.row_width;
        let mut left = rows.div_ceil(directory_rows as u64).max(1) as usize;
        let mut next = None;
        let part = self.pages.freeze_with(|class, pages| {
            let first = if class == from.class { from.directory } else { 0 };
            let end = if class < from.class { 0 } else { pages.directories().min(first + left) };
            left -= end - first;
            if class >= from.class && end < pages.directories() {
                // Resume in the first class that was cut short. The later ones had no budget left.
                next.get_or_insert(DirectoryNumber { class, directory: end });
            }

            if first < end { pages.freeze_part(first..end) } else { CowPages::default() }
        });

        (part, next)
    }

    /// Appends a row to a chunk. Returns `false` if the chunk is full.
    #[inline]
    pub(crate) fn push(&mut self, id: ChunkId, row: RowRef<'_>) -> bool {
        debug_assert_eq!(row.fixed.len(), self.pages.fixed_width, "the row has the table's layout");

        let width = self.pages.row_width;
        let class = &mut self.pages.classes[id.class()];
        let offset = id.position() * class.size;
        let chunk = &mut class.pages.page_mut(id.page())[offset..offset + class.size];
        let len = usize::from(chunk[LEN_OFFSET]);
        if len == class.capacity {
            return false;
        }

        chunk[LEN_OFFSET] += 1;
        let slot = &mut chunk[HEADER + len * width..][..width];
        write_row(slot, row, &mut self.pages.tails);
        self.pages.count += 1;
        true
    }

    /// Inserts a row at `position`, shifting the following rows. The chunk must not be full.
    pub(crate) fn insert(&mut self, id: ChunkId, position: usize, row: RowRef<'_>) {
        let width = self.pages.row_width;
        let chunk = self.bytes_mut(id);
        let len = usize::from(chunk[LEN_OFFSET]);
        assert!(position <= len, "position {position} is out of range for a chunk of {len} rows");

        chunk[LEN_OFFSET] += 1;
        let rows = &mut chunk[HEADER..HEADER + (len + 1) * width];
        rows.copy_within(position * width..len * width, (position + 1) * width);

        let offset = id.position() * self.pages.classes[id.class()].size + HEADER + position * width;
        let page = self.pages.classes[id.class()].pages.page_mut(id.page());
        write_row(&mut page[offset..offset + width], row, &mut self.pages.tails);
        self.pages.count += 1;
    }

    /// Removes a row and returns the number of remaining rows. The caller must unlink and release a chunk
    /// that becomes empty.
    pub(crate) fn remove(&mut self, id: ChunkId, position: usize) -> usize {
        let width = self.pages.row_width;
        let fixed = self.pages.fixed_width;
        let chunk = self.bytes_mut(id);
        let len = usize::from(chunk[LEN_OFFSET]);
        assert!(position < len, "position {position} is out of range for a chunk of {len} rows");

        chunk[LEN_OFFSET] -= 1;
        let rows = &mut chunk[HEADER..HEADER + len * width];
        // Read the tail's location before the shift overwrites it.
        let tail = rows[position * width + fixed..(position + 1) * width].first_chunk().copied();
        rows.copy_within((position + 1) * width.., position * width);
        if let Some(location) = tail
            && let Some(tails) = &mut self.pages.tails
        {
            tails.remove(location);
        }

        self.pages.count -= 1;
        len - 1
    }

    /// Allocates an empty chunk that links to `older` and is preceded by about `rows_before` rows.
    ///
    /// Uses the largest class with a capacity of at most `rows_wanted`, or else the smallest class. Falls
    /// back to the other classes if that class has run out of addresses.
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
        header[LEN_OFFSET] = 0;
        header[ROWS_BEFORE_OFFSET] = u8::try_from(rows_before).unwrap_or(u8::MAX);
        Some(id)
    }

    /// Allocates the next never-used chunk of a class.
    fn extend(&mut self, class: usize) -> Option<ChunkId> {
        let class_pages = &mut self.pages.classes[class];
        let (mut page, mut position) = self.next[class];
        if position == class_pages.chunks_per_page {
            page += 1;
            position = 0;
        }
        if page == PAGES_MAX {
            return None;
        }
        if position == 0 {
            // A zeroed header has no rows, so scans skip the chunks that are not allocated yet.
            class_pages.pages.set(page, [0; PAGE_BYTES]);
        }

        self.next[class] = (page, position + 1);
        Some(ChunkId::new(class, page, position))
    }

    /// Adds an empty chunk to the free list.
    pub(crate) fn release(&mut self, id: ChunkId) {
        assert!(self.pages.chunk(id).rows.is_empty(), "chunk {id:?} is not empty");
        self.free[id.class()].push(id, id.page());
    }

    /// Moves up to half of a chunk's rows to a new chunk before it, leaving space in both. Returns the new
    /// chunk and the number of rows moved.
    pub(crate) fn split(&mut self, id: ChunkId) -> Option<(ChunkId, usize)> {
        let width = self.pages.row_width;
        let new = self.allocate(self.pages.capacity(id), self.pages.chunk(id).older, self.rows_before(id))?;
        let rows = self.pages.chunk(id).rows;
        let len = rows.len() / width;
        // `allocate` may have fallen back to a smaller class.
        let half = (len / 2).min(self.pages.capacity(new) - 1);
        let moved = rows[..half * width].to_vec();

        self.pages.layout_version.bump();
        // The rows take their tail locations along, so the tails themselves stay in place.
        let chunk = self.bytes_mut(new);
        chunk[LEN_OFFSET] = half as u8;
        chunk[HEADER..HEADER + moved.len()].copy_from_slice(&moved);

        let chunk = self.bytes_mut(id);
        write_older(chunk, new);
        chunk[LEN_OFFSET] = (len - half) as u8;
        chunk[HEADER..].copy_within(half * width..len * width, 0);
        Some((new, half))
    }

    /// Returns the approximate number of rows in older chunks, saturating at 255.
    pub(crate) fn rows_before(&self, id: ChunkId) -> usize {
        self.pages.bytes(id)[ROWS_BEFORE_OFFSET].into()
    }

    pub(crate) fn set_older(&mut self, id: ChunkId, older: ChunkId) {
        debug_assert_ne!(id, older, "a chunk cannot link to itself");
        write_older(self.bytes_mut(id), older);
    }

    fn bytes_mut(&mut self, id: ChunkId) -> &mut [u8] {
        let class = &mut self.pages.classes[id.class()];
        let offset = id.position() * class.size;
        &mut class.pages.page_mut(id.page())[offset..offset + class.size]
    }

    /// Returns the bytes allocated for chunks and for tails.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64) {
        let classes = self.free.iter().zip(&self.pages.classes);
        let chunks = classes.map(|(free, class)| free.allocated_bytes(&class.pages)).sum();
        (chunks, self.pages.tails.as_ref().map_or(0, Tails::allocated_bytes))
    }

    pub(crate) fn reusable_bytes(&self) -> u64 {
        let classes = self.free.iter().zip(&self.pages.classes);
        let chunks: u64 =
            classes.map(|(free, class)| free.reusable_bytes(class.chunks_per_page, class.size)).sum();
        chunks + self.pages.tails.as_ref().map_or(0, Tails::reusable_bytes)
    }

    pub(crate) fn release_pages(&mut self) {
        for (free, class) in self.free.iter_mut().zip(&mut self.pages.classes) {
            free.release_pages(&mut class.pages, class.chunks_per_page);
        }
        if let Some(tails) = &mut self.pages.tails {
            tails.release_pages();
        }
    }
}

fn write_older(header: &mut [u8], older: ChunkId) {
    header[..LEN_OFFSET].copy_from_slice(&older.0.to_le_bytes()[..LEN_OFFSET]);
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
