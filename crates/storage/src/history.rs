//! A table whose rows lie together by key, in the order of their time: rows with equal times in the order
//! they came. Knows nothing of indexes and views.

mod searches;

use crate::{
    chunks::{Chunk, ChunkId, ChunkPages, Chunks, FEW_ROWS, NO_CHUNK},
    cpu_cache::prefetch_many_lines,
    directories::{Directories, Directory},
    id_table::IdTable,
    keying::{Keying, Probe},
};
use tollgate_schema::row::RowRef;

/// A key with fewer rows is not worth counting its chunks for a directory.
const DIRECTORY_ROWS_MIN: usize = 256;

/// Each key's newest chunk, and from there the older ones.
#[derive(Debug)]
pub(crate) struct HistoryRows {
    pub(crate) chunks: Chunks,
    heads: IdTable<ChunkId>,
    directories: Directories,
    pub(crate) keying: Keying,
    pub(crate) time: TimeColumn,
}

/// Where a row has its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeColumn {
    pub(crate) offset: usize,
}

impl TimeColumn {
    /// The time of a row, stored or not.
    #[inline]
    pub(crate) fn of(self, fixed: &[u8]) -> i64 {
        i64::from_le_bytes(
            fixed[self.offset..self.offset + 8].try_into().expect("a timestamp is eight bytes"),
        )
    }
}

/// Where a scan by rising time ends: at a time, or behind the rows of some more times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanEnd {
    pub(crate) until_us: i64,
    pub(crate) more_times: usize,
}

impl ScanEnd {
    /// Whether the scan goes on to the next row, which has that time.
    #[inline]
    pub(crate) fn admits(&mut self, time_us: i64) -> bool {
        if time_us > self.until_us && self.more_times > 0 {
            *self = ScanEnd { until_us: time_us, more_times: self.more_times - 1 };
        }
        time_us <= self.until_us
    }
}

/// A place between rows: before the row `place` of the chunk, or at the chunk's end.
#[derive(Clone, Copy, Debug)]
struct Position {
    chunk: ChunkId,
    place: usize,
}

/// The rows of a key in a history, newest first.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    pages: &'a ChunkPages,
    /// The rows of the present chunk that are still to come.
    rows: &'a [u8],
    older: ChunkId,
    time: TimeColumn,
}

impl<'a> History<'a> {
    /// From the newest row of that chunk on.
    #[inline]
    pub(crate) fn new(pages: &'a ChunkPages, head: ChunkId, time: TimeColumn) -> History<'a> {
        if head == NO_CHUNK {
            return History { pages, rows: &[], older: NO_CHUNK, time };
        }
        let Chunk { older, rows } = pages.chunk(head);
        History { pages, rows, older, time }
    }

    /// The rows whose time in microseconds is not later than that. Passes over the others by chunks.
    #[inline]
    pub fn up_to(self, time_us: i64) -> History<'a> {
        // Most events are the newest of their key.
        match self.rows.len().checked_sub(self.pages.row_width()) {
            Some(newest) if self.time.of(&self.rows[newest..]) <= time_us => self,
            _ => self.without_later(time_us),
        }
    }

    /// The rows for as long as they have that time.
    #[inline]
    pub(crate) fn of_time(self, time_us: i64) -> impl Iterator<Item = RowRef<'a>> {
        self.take_while(move |row| self.time.of(row.fixed) == time_us)
    }

    fn without_later(mut self, time_us: i64) -> History<'a> {
        let width = self.pages.row_width();
        while !self.is_empty() && (self.rows.is_empty() || self.time.of(self.rows) > time_us) {
            self.rows = &[];
            if self.older == NO_CHUNK {
                return self;
            }
            Chunk { older: self.older, rows: self.rows } = self.pages.chunk(self.older);
        }
        let rows = self.rows;
        let place = partition_point(rows.len() / width, |i| self.time.of(&rows[i * width..]) <= time_us);
        self.rows = &rows[..place * width];
        self
    }

    /// Shows the rows for as long as `visit` returns true. It is quicker than the iterator: a walk that turns
    /// out to be long asks for all rows of a chunk at once.
    #[inline]
    pub fn visit(self, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        self.visit_stored(|stored| visit(self.pages.row(stored)));
    }

    /// The same with empty tails: to find a row's strings takes longer than all else.
    #[inline(always)]
    pub fn visit_without_strings(self, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        let width = self.pages.fixed_width();
        self.visit_stored(
            #[inline(always)]
            |stored| visit(RowRef { fixed: &stored[..width], tail: &[] }),
        );
    }

    #[inline(always)]
    fn visit_stored(self, mut visit: impl FnMut(&'a [u8]) -> bool) {
        let History { pages, mut rows, mut older, .. } = self;
        let width = pages.row_width();
        let mut few_bytes = FEW_ROWS * width;
        loop {
            few_bytes = few_bytes.saturating_sub(rows.len());
            while let Some(at) = rows.len().checked_sub(width) {
                if !visit(&rows[at..]) {
                    return;
                }
                rows = &rows[..at];
            }
            if older == NO_CHUNK {
                return;
            }
            Chunk { older, rows } = if few_bytes > 0 { pages.chunk(older) } else { pages.whole_chunk(older) };
        }
    }

    /// How many rows are still to come. Looks at each chunk, not at each row.
    pub fn len(&self) -> usize {
        let mut bytes = self.rows.len();
        let mut next = self.older;
        while next != NO_CHUNK {
            let Chunk { older, rows } = self.pages.chunk(next);
            bytes += rows.len();
            next = older;
        }
        bytes / self.pages.row_width()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.older == NO_CHUNK
    }
}

impl<'a> Iterator for History<'a> {
    type Item = RowRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<RowRef<'a>> {
        if self.rows.is_empty() {
            if self.older == NO_CHUNK {
                return None;
            }
            Chunk { older: self.older, rows: self.rows } = self.pages.chunk(self.older);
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
    pub(crate) fn of(&self, probe: Probe<'_>) -> History<'_> {
        History::new(&self.chunks.pages, self.head(probe), self.time)
    }

    /// As [`History::up_to`], but a long history is searched.
    #[inline]
    pub(crate) fn up_to(&self, probe: Probe<'_>, time_us: i64) -> History<'_> {
        self.not_later(self.head(probe), time_us)
    }

    #[inline]
    fn not_later(&self, head: ChunkId, time_us: i64) -> History<'_> {
        History::new(&self.chunks.pages, self.shortcut(head, time_us), self.time).up_to(time_us)
    }

    /// A chunk of the key after which all rows are later than that.
    #[inline]
    fn shortcut(&self, head: ChunkId, time_us: i64) -> ChunkId {
        self.directory_for(head, time_us).map_or(head, |directory| directory[self.floor(directory, time_us)])
    }

    /// The key's directory, if it has one and that time lies before its newest chunk.
    #[inline]
    fn directory_for(&self, head: ChunkId, time_us: i64) -> Option<&Directory> {
        self.directories.get(head).filter(|_| self.oldest_time(head) > time_us)
    }

    /// The place of the last chunk that begins no later than that, or else of the first.
    fn floor(&self, directory: &Directory, time_us: i64) -> usize {
        directory.partition_point(|chunk| self.oldest_time(*chunk) <= time_us).saturating_sub(1)
    }

    /// The place of a chunk in its key's directory, if there is one.
    fn place_in_directory(&self, head: ChunkId, chunk: ChunkId) -> Option<usize> {
        let directory = self.directories.get(head)?;
        let last = self.floor(directory, self.oldest_time(chunk));
        Some(directory.range(..=last).rposition(|other| *other == chunk).expect("all chunks are listed"))
    }

    fn oldest_time(&self, chunk: ChunkId) -> i64 {
        self.time.of(self.chunks.pages.chunk(chunk).rows)
    }

    /// Shows a key's rows after a time, with their times, oldest first. Answers the time of the next row, or
    /// `i64::MAX`. `finger` is a guess at the place in the directory, and is left for the next.
    /// When it moves on by a chunk, a later one is prefetched.
    pub(crate) fn scan<'a>(
        &'a self,
        probe: Probe<'_>,
        after_us: i64,
        mut end: ScanEnd,
        finger: &mut usize,
        mut visit: impl FnMut(i64, RowRef<'a>),
    ) -> i64 {
        let (pages, head) = (&self.chunks.pages, self.head(probe));
        let mut short = Directory::new();
        let directory = self.directories.get(head).unwrap_or_else(|| {
            let mut chunk = head;
            while chunk != NO_CHUNK && self.newest_time(chunk) > after_us {
                short.push_front(chunk);
                chunk = pages.chunk(chunk).older;
            }
            &short
        });
        let has_begun =
            |place| directory.get(place).is_some_and(|chunk| self.oldest_time(*chunk) <= after_us);
        // A scan that goes on comes to one chunk after the other, and nobody has read those for long.
        if has_begun(*finger + 1) {
            *finger += 1;
            if let Some(soon) = directory.get(*finger + 2) {
                prefetch_many_lines(pages.chunk(*soon).rows.as_ptr_range());
            }
        }
        if !has_begun(*finger) || has_begun(*finger + 1) {
            *finger = self.floor(directory, after_us);
        }
        let width = pages.row_width();
        for chunk in directory.range(*finger..) {
            let rows = pages.chunk(*chunk).rows;
            let first = partition_point(rows.len() / width, |i| self.time.of(&rows[i * width..]) <= after_us);
            for stored in rows[first * width..].chunks_exact(width) {
                match self.time.of(stored) {
                    time_us if end.admits(time_us) => visit(time_us, pages.row(stored)),
                    time_us => return time_us,
                }
            }
        }
        i64::MAX
    }

    /// The rows of no key.
    pub(crate) fn none(&self) -> History<'_> {
        History::new(&self.chunks.pages, NO_CHUNK, self.time)
    }

    /// Each key's rows, newest first, the keys in no promised order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = History<'_>> {
        self.heads.ids().map(|head| History::new(&self.chunks.pages, head, self.time))
    }

    #[inline(always)]
    fn head(&self, probe: Probe<'_>) -> ChunkId {
        let pages = &self.chunks.pages;
        let oldest = |head| &pages.chunk(head).rows[..pages.row_width()];
        let head = match probe.is_integer() {
            true => self.heads.find(probe.tag, |head| probe.is(|| RowRef { fixed: oldest(head), tail: &[] })),
            false => self.heads.find(probe.tag, |head| probe.is(|| pages.row(oldest(head)))),
        };
        head.unwrap_or(NO_CHUNK)
    }

    /// The head of the row's key, and the key's tag.
    #[inline(always)]
    fn head_of_row(&self, row: RowRef<'_>) -> (ChunkId, u32) {
        let mut scratch = Vec::new();
        let probe = self.keying.probe_row(row, &mut scratch);
        (self.head(probe), probe.tag)
    }

    /// Adds a row after those of its key whose time is not later. Whether there was room.
    #[inline]
    pub(crate) fn insert(&mut self, row: RowRef<'_>) -> bool {
        let (head, tag) = self.head_of_row(row);
        if head == NO_CHUNK {
            return self.insert_first(tag, row);
        }
        let time = self.time.of(row.fixed);
        if time >= self.newest_time(head) {
            return self.chunks.push(head, row) || self.begin_chunk(tag, head, row);
        }
        self.insert_slowly(tag, head, row, 0)
    }

    /// Adds a row before so many rows of its key that have the same time.
    pub(crate) fn insert_before(&mut self, row: RowRef<'_>, equals_after: usize) -> bool {
        // It may be one that is put back, and in another chunk than it was in.
        self.chunks.pages.arrangement.end();
        match self.head_of_row(row) {
            (NO_CHUNK, tag) => self.insert_first(tag, row),
            (head, tag) => self.insert_slowly(tag, head, row, equals_after),
        }
    }

    #[inline]
    fn newest_time(&self, chunk: ChunkId) -> i64 {
        let rows = self.chunks.pages.chunk(chunk).rows;
        self.time.of(&rows[rows.len() - self.chunks.pages.row_width()..])
    }

    fn insert_first(&mut self, tag: u32, row: RowRef<'_>) -> bool {
        let Some(chunk) = self.chunks.allocate(0, NO_CHUNK, 0) else { return false };
        self.chunks.push(chunk, row);
        self.heads.insert(tag, chunk);
        true
    }

    #[cold]
    fn insert_slowly(&mut self, tag: u32, head: ChunkId, row: RowRef<'_>, equals_after: usize) -> bool {
        let Position { chunk, place } = self.position(head, self.time.of(row.fixed), equals_after);
        let pages = &self.chunks.pages;
        let len = pages.chunk(chunk).rows.len() / pages.row_width();
        if len < pages.capacity(chunk) {
            self.chunks.insert(chunk, place, row);
            return true;
        }
        if chunk == head && place == len {
            return self.begin_chunk(tag, head, row);
        }
        let listed = self.place_in_directory(head, chunk);
        let Some((older, half)) = self.chunks.split(chunk) else { return false };
        if let Some(listed) = listed {
            self.directories.change(head, |directory| directory.insert(listed, older));
        } else {
            self.directories.create(&self.chunks.pages, head);
        }
        if place <= half {
            self.chunks.insert(older, place, row);
        } else {
            self.chunks.insert(chunk, place - half, row);
        }
        true
    }

    /// A new head, for a row after all others of its key. Its size grows with the history, so that neither
    /// unused room nor headers weigh much.
    fn begin_chunk(&mut self, tag: u32, head: ChunkId, row: RowRef<'_>) -> bool {
        let rows = self.chunks.rows_before(head) + self.chunks.pages.capacity(head);
        let Some(new) = self.chunks.allocate(rows * 2 / 3, head, rows) else { return false };
        self.chunks.push(new, row);
        self.heads.replace(tag, head, new);
        if !self.directories.change(head, |directory| directory.push_back(new)) && rows >= DIRECTORY_ROWS_MIN
        {
            self.directories.create(&self.chunks.pages, new);
        }
        true
    }

    /// Where a row of that time goes so that `equals_after` rows of the same time come after it.
    fn position(&self, head: ChunkId, time: i64, mut equals_after: usize) -> Position {
        let pages = &self.chunks.pages;
        let width = pages.row_width();
        let mut chunk = self.shortcut(head, time);
        let mut rows = pages.chunk(chunk).rows;
        while self.time.of(rows) > time && pages.chunk(chunk).older != NO_CHUNK {
            chunk = pages.chunk(chunk).older;
            rows = pages.chunk(chunk).rows;
        }
        let mut place = partition_point(rows.len() / width, |i| self.time.of(&rows[i * width..]) <= time);
        while equals_after > 0 {
            if place == 0 {
                chunk = pages.chunk(chunk).older;
                assert!(chunk != NO_CHUNK, "the key has {equals_after} rows of this time too few");
                place = pages.chunk(chunk).rows.len() / width;
            }
            place -= 1;
            equals_after -= 1;
        }
        Position { chunk, place }
    }

    /// The rows of the row's key that have its time, the last first.
    pub(crate) fn like<'a>(&'a self, row: RowRef<'_>) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let time = self.time.of(row.fixed);
        self.not_later(self.head_of_row(row).0, time).of_time(time)
    }

    /// Adds a row after so many of its key that have the same time; whether there was room.
    pub(crate) fn insert_after(&mut self, row: RowRef<'_>, equals_before: usize) -> bool {
        match self.like(row).count() - equals_before {
            0 => self.insert(row),
            equals_after => self.insert_before(row, equals_after),
        }
    }

    /// Adds a row to those of its key that have the same time and lie in the order of their bytes; whether
    /// there was room.
    pub(crate) fn insert_in_order(&mut self, row: RowRef<'_>) -> bool {
        let is_after = |other: &RowRef<'_>| (other.fixed, other.tail) > (row.fixed, row.tail);
        match self.like(row).take_while(is_after).count() {
            0 => self.insert(row),
            equals_after => self.insert_before(row, equals_after),
        }
    }

    /// Takes out the row that comes after so many of its key that have the same time.
    pub(crate) fn remove_after(&mut self, row: RowRef<'_>, equals_before: usize) {
        let equals_after = self.like(row).count() - equals_before;
        let (head, tag) = self.head_of_row(row);
        let at = self.position(head, self.time.of(row.fixed), equals_after);
        self.remove_at(tag, head, at);
    }

    /// Takes out the last row of its key that has the row's time, which is there: undoes an insert.
    pub(crate) fn remove_last(&mut self, row: RowRef<'_>) {
        let (head, tag) = self.head_of_row(row);
        assert!(head != NO_CHUNK, "the key has rows");
        let at = self.position(head, self.time.of(row.fixed), 1);
        self.remove_at(tag, head, at);
    }

    /// Takes out the last row equal to that one. How many rows of the same time come after it; `None` when
    /// there is no such row.
    pub(crate) fn remove_equal(&mut self, row: RowRef<'_>) -> Option<usize> {
        let (head, tag) = self.head_of_row(row);
        let time = self.time.of(row.fixed);
        let not_later = self.not_later(head, time);
        for (equals_after, other) in not_later.enumerate() {
            if self.time.of(other.fixed) < time {
                return None;
            }
            if other == row {
                let at = self.position(head, time, equals_after + 1);
                self.remove_at(tag, head, at);
                return Some(equals_after);
            }
        }
        None
    }

    fn remove_at(&mut self, tag: u32, head: ChunkId, at: Position) {
        let Chunk { older, rows } = self.chunks.pages.chunk(at.chunk);
        // A chunk is found by its rows, so before the last of them goes.
        let is_last = rows.len() == self.chunks.pages.row_width();
        let listed = is_last.then(|| self.place_in_directory(head, at.chunk)).flatten();
        if self.chunks.remove(at.chunk, at.place) > 0 {
            return;
        }
        let mut newer = head;
        if let Some(listed) = listed {
            self.directories.change(head, |directory| {
                directory.remove(listed);
                newer = directory.get(listed).copied().unwrap_or(head);
            });
        }
        if at.chunk != head {
            while self.chunks.pages.chunk(newer).older != at.chunk {
                newer = self.chunks.pages.chunk(newer).older;
            }
            self.chunks.set_older(newer, older);
        } else if older == NO_CHUNK {
            self.heads.remove(tag, head);
        } else {
            self.heads.replace(tag, head, older);
        }
        self.chunks.release(at.chunk);
    }

    /// Adds rows of one key, in the order of time, at once. Whether there was room.
    pub(crate) fn load_key(&mut self, rows: &[RowRef<'_>]) -> bool {
        let (head, tag) = self.head_of_row(rows[0]);
        if head != NO_CHUNK {
            return rows.iter().all(|row| self.insert(*row));
        }
        let mut older = NO_CHUNK;
        let mut done = 0;
        // Small chunks first, as if they had grown, and room for some rows more: they will come.
        let wanted = rows.len() + rows.len() / 4;
        while done < rows.len() {
            let take = self.chunks.pages.first_of(wanted - done);
            let Some(chunk) = self.chunks.allocate(take, older, done) else { return false };
            let end = rows.len().min(done + take.min(self.chunks.pages.capacity(chunk)));
            for row in &rows[done..end] {
                self.chunks.push(chunk, *row);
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

    /// Bytes of rows, of tails, and of the table of keys.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64, u64) {
        let (rows, tails) = self.chunks.allocated_bytes();
        (rows, tails, self.heads.allocated_bytes() + self.directories.allocated_bytes())
    }

    /// All rows, by the pages they are on.
    pub(crate) fn chunk_pages(&self) -> &ChunkPages {
        &self.chunks.pages
    }

    #[inline]
    pub(crate) fn heads(&self) -> &IdTable<ChunkId> {
        &self.heads
    }
}

/// How many rows of its key come before a row and have the same time.
pub(crate) fn equals_before(pages: &ChunkPages, time: TimeColumn, chunk: ChunkId, place: usize) -> usize {
    let width = pages.row_width();
    let Chunk { mut older, rows } = pages.chunk(chunk);
    let time_us = time.of(&rows[place * width..]);
    let first_of = |rows: &[u8], len: usize| partition_point(len, |i| time.of(&rows[i * width..]) < time_us);
    let mut first = first_of(rows, place);
    let mut equals = place - first;
    while first == 0 && older != NO_CHUNK {
        let chunk = pages.chunk(older);
        let len = chunk.rows.len() / width;
        first = first_of(chunk.rows, len);
        equals += len - first;
        older = chunk.older;
    }
    equals
}

/// The first of `0..len` for which `is_before` says no; all after it say no too.
fn partition_point(len: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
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
