//! History tables, whose rows are clustered by key and sorted by time.
//!
//! A hash table maps each key to its newest chunk (the *head*), and each chunk links to the next older one.
//! Rows with equal timestamps stay in insertion order.

mod searches;

use crate::{
    chunks::{Chunk, ChunkId, ChunkPages, Chunks, NO_CHUNK},
    cpu_cache::prefetch_many_lines,
    directories::{Directories, Directory},
    id_table::IdTable,
    keying::{Keying, Probe},
};
use std::ops::RangeInclusive;
use tollgate_schema::row::RowRef;

/// Minimum number of rows before a key is considered for a chunk directory.
const DIRECTORY_ROWS_MIN: usize = 256;

/// The rows of a history table, with the structures for finding them by key and time.
#[derive(Debug)]
pub(crate) struct HistoryRows {
    pub(crate) chunks: Chunks,
    heads: IdTable<ChunkId>,
    directories: Directories,
    pub(crate) keying: Keying,
    pub(crate) time: TimeColumn,
}

/// The location of the timestamp column in a row's fixed part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeColumn {
    pub(crate) offset: usize,
}

impl TimeColumn {
    /// Reads the timestamp from a row's fixed part.
    #[inline]
    pub(crate) fn read(self, fixed: &[u8]) -> i64 {
        i64::from_le_bytes(
            fixed[self.offset..self.offset + 8].try_into().expect("a timestamp is eight bytes"),
        )
    }
}

/// The number of rows with one timestamp after which a limited scan stops.
pub(crate) const TIES_MAX: usize = 1024;

/// The end of a forward scan: `until_us`, extended by `more_times` further distinct timestamps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanEnd {
    pub(crate) until_us: i64,
    pub(crate) more_times: usize,
    /// The number of rows after which the scan ends early, once it has finished the current timestamp.
    pub(crate) rows_max: usize,
    /// The number of rows after which the scan stops within a timestamp, and returns that timestamp.
    pub(crate) ties_max: usize,
    /// The timestamp of the last row, and the number of rows that had it.
    pub(crate) ties: (i64, usize),
}

impl ScanEnd {
    pub(crate) fn at(until_us: i64) -> ScanEnd {
        ScanEnd { until_us, more_times: 0, rows_max: usize::MAX, ties_max: usize::MAX, ties: (0, 0) }
    }

    /// Returns whether a scan that stopped before a row at `next_us` has reached `until_us`.
    pub(crate) fn is_reached(self, next_us: i64) -> bool {
        next_us > self.until_us || next_us == i64::MAX
    }

    /// Returns whether the scan includes the next row, whose timestamp is `time_us`.
    #[inline]
    pub(crate) fn admits(&mut self, time_us: i64) -> bool {
        if time_us > self.until_us && self.more_times > 0 {
            // Extending the end to this timestamp also admits its other rows.
            *self = ScanEnd { until_us: time_us, more_times: self.more_times - 1, ..*self };
        }
        if time_us > self.until_us {
            return false;
        }

        self.ties = (time_us, if self.ties.0 == time_us { self.ties.1 + 1 } else { 1 });
        if self.ties.1 > self.ties_max && time_us < i64::MAX {
            return false;
        }

        self.rows_max = self.rows_max.saturating_sub(1);
        if self.rows_max == 0 {
            *self = ScanEnd { until_us: time_us, more_times: 0, ..*self };
        }

        true
    }
}

/// An insertion point in a chunk: before the row at `index`, or at the end.
#[derive(Clone, Copy, Debug)]
struct Position {
    chunk: ChunkId,
    index: usize,
}

/// An iterator over the rows of one key that are in memory, newest first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryHistory<'a> {
    pub(crate) pages: &'a ChunkPages,
    /// The remaining rows of the current chunk.
    rows: &'a [u8],
    older: ChunkId,
    pub(crate) time: TimeColumn,
}

impl<'a> MemoryHistory<'a> {
    /// Creates an iterator that starts at the newest row of chunk `head`.
    #[inline(always)]
    pub(crate) fn new(pages: &'a ChunkPages, head: ChunkId, time: TimeColumn) -> MemoryHistory<'a> {
        if head == NO_CHUNK {
            return MemoryHistory { pages, rows: &[], older: NO_CHUNK, time };
        }
        let Chunk { older, rows } = pages.chunk(head);
        MemoryHistory { pages, rows, older, time }
    }

    /// Skips the rows later than `time_us`, a whole chunk at a time where possible.
    #[inline(always)]
    pub(crate) fn up_to(self, time_us: i64) -> MemoryHistory<'a> {
        // Most events are the newest of their key.
        match self.rows.len().checked_sub(self.pages.row_width()) {
            Some(newest) if self.time.read(&self.rows[newest..]) <= time_us => self,
            _ => self.skip_later(time_us),
        }
    }

    /// Yields rows while their timestamp equals `time_us`.
    #[inline]
    pub(crate) fn take_while_at(self, time_us: i64) -> impl Iterator<Item = RowRef<'a>> {
        self.take_while(move |row| self.time.read(row.fixed) == time_us)
    }

    /// Yields rows while their timestamp is at least `time_us`.
    pub(crate) fn take_from(self, time_us: i64) -> impl Iterator<Item = RowRef<'a>> {
        self.take_while(move |row| self.time.read(row.fixed) >= time_us)
    }

    /// Returns the timestamp of the next row.
    #[inline(always)]
    pub(crate) fn next_time(self) -> Option<i64> {
        let rows = match self.rows {
            [] if self.older == NO_CHUNK => return None,
            [] => self.pages.chunk(self.older).rows,
            rows => rows,
        };
        Some(self.time.read(&rows[rows.len() - self.pages.row_width()..]))
    }

    fn skip_later(mut self, time_us: i64) -> MemoryHistory<'a> {
        let width = self.pages.row_width();
        // A chunk's first row is its oldest. If even that is too late, the whole chunk is.
        while !self.is_empty() && (self.rows.is_empty() || self.time.read(self.rows) > time_us) {
            self.rows = &[];
            if self.older == NO_CHUNK {
                return self;
            }
            self = MemoryHistory::new(self.pages, self.older, self.time);
        }

        let rows = self.rows;
        let index =
            partition_point(rows.len() / width, |row| self.time.read(&rows[row * width..]) <= time_us);
        self.rows = &rows[..index * width];
        self
    }

    /// Consumes the remaining rows of the current chunk, or else those of the next one.
    #[inline(always)]
    fn next_chunk(&mut self, prefetches: bool) -> Option<&'a [u8]> {
        if !self.rows.is_empty() {
            return Some(std::mem::take(&mut self.rows));
        }

        let chunk = match self.older {
            NO_CHUNK => return None,
            older if prefetches => self.pages.prefetched_chunk(older),
            older => self.pages.chunk(older),
        };

        self.older = chunk.older;
        Some(chunk.rows)
    }

    /// Like [`MemoryHistory::next_chunk`], but leaves the rows before `time_us`.
    #[inline(always)]
    pub(crate) fn next_chunk_from(&mut self, time_us: i64, prefetches: bool) -> Option<&'a [u8]> {
        let rows = self.next_chunk(prefetches)?;
        if time_us == i64::MIN || self.time.read(rows) >= time_us {
            return Some(rows);
        }

        let width = self.pages.row_width();
        let earlier =
            partition_point(rows.len() / width, |row| self.time.read(&rows[row * width..]) < time_us);
        self.rows = &rows[..earlier * width];
        Some(&rows[earlier * width..]).filter(|later| !later.is_empty())
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.older == NO_CHUNK
    }
}

impl<'a> Iterator for MemoryHistory<'a> {
    type Item = RowRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RowRef<'a>> {
        if self.rows.is_empty() {
            if self.older == NO_CHUNK {
                return None;
            }

            let chunk = self.pages.chunk(self.older);
            debug_assert!(!chunk.rows.is_empty(), "a linked chunk has at least one row");
            self.older = chunk.older;
            self.rows = chunk.rows;
        }

        let (rest, stored) = self.rows.split_at(self.rows.len() - self.pages.row_width());
        self.rows = rest;
        Some(self.pages.row(stored))
    }
}

impl HistoryRows {
    pub(crate) fn new(fixed_width: usize, has_tails: bool, keying: Keying, time: TimeColumn) -> HistoryRows {
        HistoryRows {
            chunks: Chunks::new(fixed_width, has_tails),
            heads: IdTable::default(),
            directories: Directories::default(),
            keying,
            time,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.chunks.pages.count
    }

    #[inline(always)]
    pub(crate) fn rows_of(&self, probe: Probe<'_>) -> MemoryHistory<'_> {
        MemoryHistory::new(&self.chunks.pages, self.head(probe), self.time)
    }

    /// Like [`MemoryHistory::up_to`], but uses binary search if the key has a directory.
    #[inline]
    pub(crate) fn up_to(&self, probe: Probe<'_>, time_us: i64) -> MemoryHistory<'_> {
        self.rows_up_to(self.head(probe), time_us)
    }

    #[inline]
    fn rows_up_to(&self, head: ChunkId, time_us: i64) -> MemoryHistory<'_> {
        MemoryHistory::new(&self.chunks.pages, self.seek_chunk(head, time_us), self.time).up_to(time_us)
    }

    /// Returns the chunk at which to start searching for `time_us`. All rows in newer chunks are later than
    /// that.
    #[inline]
    fn seek_chunk(&self, head: ChunkId, time_us: i64) -> ChunkId {
        self.directory_for(head, time_us).map_or(head, |directory| directory[self.floor(directory, time_us)])
    }

    /// Returns the key's directory, if it has one and `time_us` precedes its newest chunk.
    #[inline]
    fn directory_for(&self, head: ChunkId, time_us: i64) -> Option<&Directory> {
        let directory = self.directories.get(head)?;
        (self.oldest_time(head) > time_us).then_some(directory)
    }

    /// Returns the index of the last chunk that starts at or before `time_us`, or 0 if there is none.
    fn floor(&self, directory: &Directory, time_us: i64) -> usize {
        directory.partition_point(|chunk| self.oldest_time(*chunk) <= time_us).saturating_sub(1)
    }

    /// Returns a chunk's index in its key's directory, or `None` if the key has no directory.
    fn directory_index(&self, head: ChunkId, chunk: ChunkId) -> Option<usize> {
        let directory = self.directories.get(head)?;
        // Several chunks can start at the same timestamp, so search backward from the last of them.
        let last = self.floor(directory, self.oldest_time(chunk));
        Some(directory.range(..=last).rposition(|other| *other == chunk).expect("all chunks are listed"))
    }

    fn oldest_time(&self, chunk: ChunkId) -> i64 {
        self.time.read(self.chunks.pages.chunk(chunk).rows)
    }

    /// Returns the chunks that may have rows of a key within `times`, newest first.
    pub(crate) fn chunks_within(&self, probe: Probe<'_>, times: &RangeInclusive<i64>) -> Vec<ChunkId> {
        let mut chunks = Vec::new();
        let mut chunk = self.seek_chunk(self.head(probe), *times.end());
        while chunk != NO_CHUNK && self.newest_time(chunk) >= *times.start() {
            if self.oldest_time(chunk) <= *times.end() {
                chunks.push(chunk);
            }
            chunk = self.chunks.pages.chunk(chunk).older;
        }

        chunks
    }

    /// Visits a key's rows after `after_us`, oldest first. Returns the first timestamp that `admits` rejects,
    /// or `i64::MAX`. `hint` is the likely directory index of the first chunk, and is updated for the next
    /// scan.
    pub(crate) fn scan<'a>(
        &'a self,
        probe: Probe<'_>,
        after_us: i64,
        mut admits: impl FnMut(i64) -> bool,
        hint: &mut usize,
        mut visit: impl FnMut(i64, RowRef<'a>),
    ) -> i64 {
        let pages = &self.chunks.pages;
        let head = self.head(probe);

        // A short history has no directory, so list the chunks that the scan needs.
        let mut temporary = Directory::new();
        let directory = self.directories.get(head).unwrap_or_else(|| {
            let mut chunk = head;
            while chunk != NO_CHUNK && self.newest_time(chunk) > after_us {
                temporary.push_front(chunk);
                chunk = pages.chunk(chunk).older;
            }
            &temporary
        });

        let starts_by =
            |index| directory.get(index).is_some_and(|chunk| self.oldest_time(*chunk) <= after_us);

        // Successive scans advance through chunks that are unlikely to be cached, so prefetch ahead.
        if starts_by(*hint + 1) {
            *hint += 1;
            if let Some(upcoming) = directory.get(*hint + 2) {
                prefetch_many_lines(pages.chunk(*upcoming).rows.as_ptr_range());
            }
        }

        if !starts_by(*hint) || starts_by(*hint + 1) {
            *hint = self.floor(directory, after_us);
        }

        let width = pages.row_width();
        for chunk in directory.range(*hint..) {
            let rows = pages.chunk(*chunk).rows;
            let first =
                partition_point(rows.len() / width, |row| self.time.read(&rows[row * width..]) <= after_us);
            for stored in rows[first * width..].chunks_exact(width) {
                let time_us = self.time.read(stored);
                if !admits(time_us) {
                    return time_us;
                }
                visit(time_us, pages.row(stored));
            }
        }

        i64::MAX
    }

    /// Returns an empty iterator.
    pub(crate) fn empty(&self) -> MemoryHistory<'_> {
        MemoryHistory::new(&self.chunks.pages, NO_CHUNK, self.time)
    }

    /// Iterates over the keys in unspecified order, yielding the rows of each, newest first.
    pub(crate) fn keys(&self) -> impl Iterator<Item = MemoryHistory<'_>> {
        self.heads.ids().map(|head| MemoryHistory::new(&self.chunks.pages, head, self.time))
    }

    #[inline(always)]
    fn head(&self, probe: Probe<'_>) -> ChunkId {
        let pages = &self.chunks.pages;
        let oldest = |head| &pages.chunk(head).rows[..pages.row_width()];
        // An integer key is in the fixed part, so the comparison can skip the tail lookup.
        let head = if probe.is_integer() {
            self.heads.find(probe.tag, |head| probe.matches(|| RowRef { fixed: oldest(head), tail: &[] }))
        } else {
            self.heads.find(probe.tag, |head| probe.matches(|| pages.row(oldest(head))))
        };

        head.unwrap_or(NO_CHUNK)
    }

    /// Returns the head chunk and the tag of the row's key.
    #[inline(always)]
    fn head_of_row(&self, row: RowRef<'_>) -> (ChunkId, u32) {
        let mut scratch = Vec::new();
        let probe = self.keying.probe_row(row, &mut scratch);
        (self.head(probe), probe.tag)
    }

    /// Inserts a row in time order, after any rows with the same timestamp. Returns `false` if the table is
    /// full.
    #[inline]
    pub(crate) fn insert(&mut self, row: RowRef<'_>) -> bool {
        let (head, tag) = self.head_of_row(row);
        if head == NO_CHUNK {
            return self.insert_first(tag, row);
        }

        let time = self.time.read(row.fixed);
        if time >= self.newest_time(head) {
            if self.chunks.push(head, row) {
                return true;
            }
            return self.begin_chunk(tag, head, row);
        }

        self.insert_out_of_order(tag, head, row, 0)
    }

    /// Inserts a row before the last `equals_after` rows with the same key and timestamp. Returns `false` if
    /// the table is full.
    pub(crate) fn insert_before(&mut self, row: RowRef<'_>, equals_after: usize) -> bool {
        // A row restored by a rollback may end up in a different chunk than before.
        self.chunks.pages.layout_version.bump();
        match self.head_of_row(row) {
            (NO_CHUNK, tag) => self.insert_first(tag, row),
            (head, tag) => self.insert_out_of_order(tag, head, row, equals_after),
        }
    }

    #[inline]
    fn newest_time(&self, chunk: ChunkId) -> i64 {
        let rows = self.chunks.pages.chunk(chunk).rows;
        self.time.read(&rows[rows.len() - self.chunks.pages.row_width()..])
    }

    fn insert_first(&mut self, tag: u32, row: RowRef<'_>) -> bool {
        let Some(chunk) = self.chunks.allocate(0, NO_CHUNK, 0) else { return false };
        let is_pushed = self.chunks.push(chunk, row);
        debug_assert!(is_pushed, "a new chunk has space");
        self.heads.insert(tag, chunk);
        true
    }

    #[cold]
    fn insert_out_of_order(&mut self, tag: u32, head: ChunkId, row: RowRef<'_>, equals_after: usize) -> bool {
        let Position { chunk, index } = self.position(head, self.time.read(row.fixed), equals_after);
        let pages = &self.chunks.pages;
        let len = pages.chunk(chunk).rows.len() / pages.row_width();
        debug_assert!(len <= pages.capacity(chunk), "a chunk never exceeds its capacity");

        if len < pages.capacity(chunk) {
            self.chunks.insert(chunk, index, row);
            return true;
        }
        if chunk == head && index == len {
            return self.begin_chunk(tag, head, row);
        }

        // The directory is searched by each chunk's oldest timestamp, which the split changes.
        let directory_index = self.directory_index(head, chunk);
        let Some((older, half)) = self.chunks.split(chunk) else { return false };
        if let Some(directory_index) = directory_index {
            self.directories.change(head, |directory| directory.insert(directory_index, older));
        } else {
            self.directories.create(&self.chunks.pages, head);
        }

        if index <= half {
            self.chunks.insert(older, index, row);
        } else {
            self.chunks.insert(chunk, index - half, row);
        }

        true
    }

    /// Appends a row in a new head chunk. Chunks grow with the history, which limits both unused space and
    /// header overhead.
    fn begin_chunk(&mut self, tag: u32, head: ChunkId, row: RowRef<'_>) -> bool {
        let rows = self.chunks.rows_before(head) + self.chunks.pages.capacity(head);
        let Some(new) = self.chunks.allocate(rows * 2 / 3, head, rows) else { return false };
        let is_pushed = self.chunks.push(new, row);
        debug_assert!(is_pushed, "a new chunk has space");
        self.heads.replace(tag, head, new);

        let has_directory = self.directories.change(head, |directory| directory.push_back(new));
        if !has_directory && rows >= DIRECTORY_ROWS_MIN {
            self.directories.create(&self.chunks.pages, new);
        }

        true
    }

    /// Returns the insertion point for `time` that is followed by `equals_after` rows with the same
    /// timestamp.
    fn position(&self, head: ChunkId, time: i64, mut equals_after: usize) -> Position {
        debug_assert_ne!(head, NO_CHUNK, "the key has rows");

        let pages = &self.chunks.pages;
        let width = pages.row_width();
        let mut chunk = self.seek_chunk(head, time);
        let mut rows = pages.chunk(chunk).rows;

        while self.time.read(rows) > time && pages.chunk(chunk).older != NO_CHUNK {
            chunk = pages.chunk(chunk).older;
            rows = pages.chunk(chunk).rows;
        }

        let mut index =
            partition_point(rows.len() / width, |row| self.time.read(&rows[row * width..]) <= time);

        // `index` is now after all rows with this timestamp. They may extend into older chunks.
        while equals_after > 0 {
            if index == 0 {
                chunk = pages.chunk(chunk).older;
                assert!(chunk != NO_CHUNK, "expected {equals_after} more rows with this key and timestamp");
                index = pages.chunk(chunk).rows.len() / width;
            }

            index -= 1;
            equals_after -= 1;
        }

        Position { chunk, index }
    }

    /// Iterates over the rows with the same key and timestamp as `row`, last first.
    pub(crate) fn rows_at_same_time<'a>(
        &'a self,
        row: RowRef<'_>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let time = self.time.read(row.fixed);
        self.rows_up_to(self.head_of_row(row).0, time).take_while_at(time)
    }

    /// Inserts a row after the first `equals_before` rows with the same key and timestamp. Returns `false` if
    /// the table is full.
    pub(crate) fn insert_after(&mut self, row: RowRef<'_>, equals_before: usize) -> bool {
        match self.rows_at_same_time(row).count() - equals_before {
            0 => self.insert(row),
            equals_after => self.insert_before(row, equals_after),
        }
    }

    /// Inserts a row, keeping the rows with the same key and timestamp in byte order. Returns `false` if the
    /// table is full.
    pub(crate) fn insert_in_order(&mut self, row: RowRef<'_>) -> bool {
        let is_after = |other: &RowRef<'_>| (other.fixed, other.tail) > (row.fixed, row.tail);
        match self.rows_at_same_time(row).take_while(is_after).count() {
            0 => self.insert(row),
            equals_after => self.insert_before(row, equals_after),
        }
    }

    /// Removes the row at position `equals_before` among those with the same key and timestamp as `row`.
    pub(crate) fn remove_after(&mut self, row: RowRef<'_>, equals_before: usize) {
        // This count includes the row itself, so the insertion point is directly before it.
        let equals_after = self.rows_at_same_time(row).count() - equals_before;
        let (head, tag) = self.head_of_row(row);
        let position = self.position(head, self.time.read(row.fixed), equals_after);
        self.remove_at(tag, head, position);
    }

    /// Undoes an insert by removing the last row with the same key and timestamp, which must exist.
    pub(crate) fn remove_last(&mut self, row: RowRef<'_>) {
        let (head, tag) = self.head_of_row(row);
        assert!(head != NO_CHUNK, "history key not found");
        let position = self.position(head, self.time.read(row.fixed), 1);
        self.remove_at(tag, head, position);
    }

    /// Removes the last row equal to `row`. Returns the number of following rows with the same timestamp, or
    /// `None` if there is no such row.
    pub(crate) fn remove_equal(&mut self, row: RowRef<'_>) -> Option<usize> {
        let (head, tag) = self.head_of_row(row);
        let time = self.time.read(row.fixed);
        let rows_up_to = self.rows_up_to(head, time);
        for (equals_after, other) in rows_up_to.enumerate() {
            if self.time.read(other.fixed) < time {
                return None;
            }

            if other == row {
                let position = self.position(head, time, equals_after + 1);
                self.remove_at(tag, head, position);
                return Some(equals_after);
            }
        }

        None
    }

    fn remove_at(&mut self, tag: u32, head: ChunkId, position: Position) {
        let Chunk { older, rows } = self.chunks.pages.chunk(position.chunk);
        // The directory is searched by row timestamp, so locate the chunk before removing its last row.
        let is_last = rows.len() == self.chunks.pages.row_width();
        let directory_index = if is_last { self.directory_index(head, position.chunk) } else { None };
        if self.chunks.remove(position.chunk, position.index) > 0 {
            return;
        }

        // Unlink the empty chunk. Without a directory, the search for its newer neighbor starts at the head.
        let mut newer = head;
        if let Some(directory_index) = directory_index {
            self.directories.change(head, |directory| {
                directory.remove(directory_index);
                newer = directory.get(directory_index).copied().unwrap_or(head);
            });
        }

        if position.chunk != head {
            while self.chunks.pages.chunk(newer).older != position.chunk {
                newer = self.chunks.pages.chunk(newer).older;
            }
            self.chunks.set_older(newer, older);
        } else if older == NO_CHUNK {
            self.heads.remove(tag, head);
        } else {
            self.heads.replace(tag, head, older);
        }

        self.chunks.release(position.chunk);
    }

    /// Bulk-loads the rows of one key, which must be sorted by time. Returns `false` if the table is full.
    pub(crate) fn load_key(&mut self, rows: &[RowRef<'_>]) -> bool {
        debug_assert!(
            rows.is_sorted_by_key(|row| self.time.read(row.fixed)),
            "rows are loaded in time order"
        );

        // The key already exists if its rows span several snapshot sections.
        let (head, tag) = self.head_of_row(rows[0]);
        if head != NO_CHUNK {
            return rows.iter().all(|row| self.insert(*row));
        }

        let mut older = NO_CHUNK;
        let mut done = 0;

        // Mimic incremental growth by starting with small chunks, and leave 25% free for future rows.
        let wanted = rows.len() + rows.len() / 4;
        while done < rows.len() {
            let take = self.chunks.pages.first_chunk_rows(wanted - done);
            let Some(chunk) = self.chunks.allocate(take, older, done) else { return false };
            // `allocate` may have fallen back to a smaller class.
            let end = rows.len().min(done + take.min(self.chunks.pages.capacity(chunk)));
            for row in &rows[done..end] {
                let is_pushed = self.chunks.push(chunk, *row);
                debug_assert!(is_pushed, "the rows were limited to the chunk's capacity");
            }

            older = chunk;
            done = end;
        }

        self.heads.insert(tag, older);
        if rows.len() >= DIRECTORY_ROWS_MIN {
            self.directories.create(&self.chunks.pages, older);
        }

        true
    }

    /// Returns the bytes allocated for rows, tails and lookup structures.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64, u64) {
        let (rows, tails) = self.chunks.allocated_bytes();
        (rows, tails, self.heads.allocated_bytes() + self.directories.allocated_bytes())
    }

    pub(crate) fn chunk_pages(&self) -> &ChunkPages {
        &self.chunks.pages
    }

    #[inline]
    pub(crate) fn heads(&self) -> &IdTable<ChunkId> {
        &self.heads
    }
}

/// Returns the number of rows with the same key and timestamp that precede a row.
pub(crate) fn equals_before(pages: &ChunkPages, time: TimeColumn, chunk: ChunkId, index: usize) -> usize {
    let width = pages.row_width();
    let Chunk { mut older, rows } = pages.chunk(chunk);
    let time_us = time.read(&rows[index * width..]);
    let first_equal =
        |rows: &[u8], len: usize| partition_point(len, |row| time.read(&rows[row * width..]) < time_us);
    let mut first = first_equal(rows, index);
    let mut equals = index - first;

    // A run that reaches the start of a chunk may continue in the older one.
    while first == 0 && older != NO_CHUNK {
        let chunk = pages.chunk(older);
        let len = chunk.rows.len() / width;
        first = first_equal(chunk.rows, len);
        equals += len - first;
        older = chunk.older;
    }

    equals
}

/// Returns the first index in `0..len` for which `is_before` is false. It must also be false for all later
/// indexes.
pub(crate) fn partition_point(len: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let mut low = 0;
    let mut high = len;
    while low < high {
        let middle = (low + high) / 2;
        if is_before(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }

    low
}

#[cfg(test)]
mod tests;
