//! Decoded copies of history rows that are on disk, packed for scanning.

use super::{
    DiskError, DiskTable, NEVER, SegmentCache,
    format::{Key, Position},
    tombstones::Tombstones,
};
use crate::{
    cpu_cache::prefetch_lines,
    expiry::time_of,
    history::{TimeColumn, partition_point},
    key::KeyColumn,
};
use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tollgate_schema::row::RowRef;

/// The size of the newest rows of a run that a scan prefetches.
const PREFETCH_BYTES: usize = 1024;

/// The number of rows that are compared with the cutoff at a time. The reader may need only the first.
const CHECKED_ROWS_MAX: usize = 64;

/// The rows of one or more keys. Those of each key are adjacent and in time order.
#[derive(Debug)]
pub(super) struct RowBlock {
    fixed_width: usize,
    timestamp: TimeColumn,
    time_column: Option<KeyColumn>,
    /// The lowest value of the table's time column.
    oldest: i64,
    len: usize,
    fixed: Vec<u8>,
    tails: Vec<u8>,
    /// The offset of each tail, and the end of the last. Empty if the rows have no tails.
    tail_offsets: Vec<u32>,
    /// The first index, flush and ordinal of each run of rows that have the same flush and ordinal.
    serials: Vec<[u32; 3]>,
    /// The memory that is charged to `cache`.
    pub(super) bytes: usize,
    cache: Arc<SegmentCache>,
}

pub(super) fn image_bytes(row: RowRef<'_>) -> usize {
    row.fixed.len() + row.tail.len()
}

/// Frees the spare capacity of a vector. The allocator does not shrink a block that stays at least half full,
/// so this copies it, unless it is so large that the copy would cause a spike.
fn trim<T: Copy>(items: &mut Vec<T>) {
    const COPIED_BYTES_MAX: usize = 16 << 20;

    if items.len() < items.capacity() && size_of_val(&items[..]) <= COPIED_BYTES_MAX {
        *items = Vec::from(items.as_slice());
    } else {
        items.shrink_to_fit();
    }
}

impl RowBlock {
    pub(super) fn new(table: &DiskTable) -> RowBlock {
        RowBlock {
            fixed_width: table.shape.layout.fixed_width,
            timestamp: table.history_timestamp().expect("the table is a history"),
            time_column: table.metadata.time,
            oldest: NEVER,
            len: 0,
            fixed: Vec::new(),
            tails: Vec::new(),
            tail_offsets: if table.shape.layout.tail_columns > 0 { vec![0] } else { Vec::new() },
            serials: Vec::new(),
            bytes: 0,
            cache: table.cache.shared.clone(),
        }
    }

    pub(super) fn push(&mut self, Position { flush, ordinal, .. }: Position, row: RowRef<'_>) {
        self.fixed.extend_from_slice(row.fixed);
        if !self.tail_offsets.is_empty() {
            self.tails.extend_from_slice(row.tail);
            let Ok(end) = self.tails.len().try_into() else {
                DiskError("the cached rows of a table exceed 4 GiB".into()).raise()
            };
            self.tail_offsets.push(end);
        }

        if self.serials.last().is_none_or(|last| last[1..] != [flush, ordinal]) {
            self.serials.push([self.len as u32, flush, ordinal]);
        }

        self.oldest = self.oldest.min(time_of(row, self.time_column));
        self.len += 1;
    }

    /// Completes the block, and charges it and `overhead_bytes` to the cache until it is dropped.
    pub(super) fn finish(&mut self, overhead_bytes: usize) {
        trim(&mut self.fixed);
        trim(&mut self.tails);
        trim(&mut self.tail_offsets);
        trim(&mut self.serials);

        let lookup_bytes = size_of_val(&self.tail_offsets[..]) + size_of_val(&self.serials[..]);
        self.bytes = overhead_bytes + self.fixed.len() + self.tails.len() + lookup_bytes;
        self.cache.bytes.fetch_add(self.bytes as u64, Relaxed);
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline(always)]
    pub(super) fn time_us(&self, index: usize) -> i64 {
        self.timestamp.read(&self.fixed[index * self.fixed_width..])
    }

    pub(super) fn position(&self, index: usize) -> Position {
        self.position_in(self.serial_run(index), index)
    }

    fn serial_run(&self, index: usize) -> usize {
        self.serials.partition_point(|[first, ..]| *first as usize <= index).saturating_sub(1)
    }

    fn position_in(&self, run: usize, index: usize) -> Position {
        let [_, flush, ordinal] = self.serials[run];
        Position { time_us: self.time_us(index), flush, ordinal }
    }

    /// Returns the fixed parts of `rows` for a backward scan.
    pub(super) fn prefetched_fixed(&self, rows: Range<usize>) -> &[u8] {
        let fixed = &self.fixed[rows.start * self.fixed_width..rows.end * self.fixed_width];
        prefetch_lines(fixed[fixed.len().saturating_sub(PREFETCH_BYTES)..].as_ptr_range());
        fixed
    }

    #[inline(always)]
    pub(super) fn tail(&self, index: usize) -> &[u8] {
        let Some(&[from, to]) = self.tail_offsets.get(index..index + 2) else { return &[] };
        &self.tails[from as usize..to as usize]
    }

    #[inline(always)]
    pub(super) fn row(&self, index: usize) -> RowRef<'_> {
        RowRef { fixed: &self.fixed[index * self.fixed_width..][..self.fixed_width], tail: self.tail(index) }
    }

    fn is_expired(&self, index: usize, cutoff: i64) -> bool {
        self.oldest < cutoff && time_of(self.row(index), self.time_column) < cutoff
    }
}

impl Drop for RowBlock {
    fn drop(&mut self) {
        self.cache.bytes.fetch_sub(self.bytes as u64, Relaxed);
    }
}

/// The disk rows of one key in a time range, including those deleted or expired since the last flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyRows<'a> {
    pub(super) key: &'a [u8],
    pub(super) block: &'a RowBlock,
    pub(super) first: usize,
    pub(super) end: usize,
    /// The latest timestamp that earlier rows of the key can have, or `None` if there are none.
    pub(super) older_us: Option<i64>,
}

impl<'a> KeyRows<'a> {
    #[inline(always)]
    pub(super) fn is_empty(self) -> bool {
        self.first == self.end
    }

    /// Returns the index of the first row after `time_us`.
    #[inline(always)]
    pub(super) fn index_after(self, time_us: i64) -> usize {
        if self.is_empty() || self.block.time_us(self.end - 1) <= time_us {
            return self.end;
        }

        let is_earlier = |offset| self.block.time_us(self.first + offset) <= time_us;
        self.first + partition_point(self.end - self.first, is_earlier)
    }

    #[inline(always)]
    pub(super) fn up_to(self, time_us: i64) -> KeyRows<'a> {
        KeyRows { end: self.index_after(time_us), older_us: self.older_us.min(Some(time_us)), ..self }
    }

    #[inline(always)]
    pub(super) fn since(self, time_us: i64) -> KeyRows<'a> {
        let first = time_us.checked_sub(1).map_or(self.first, |before_us| self.index_after(before_us));
        KeyRows { first, older_us: self.older_us.filter(|older_us| *older_us >= time_us), ..self }
    }

    /// Returns the index of the first row after `position`.
    pub(super) fn index_after_position(self, position: Position) -> usize {
        if position == Position::last(position.time_us) {
            return self.index_after(position.time_us);
        }

        let is_earlier = |offset| self.block.position(self.first + offset) <= position;
        self.first + partition_point(self.end - self.first, is_earlier)
    }

    /// Omits the rows after `position`.
    pub(super) fn through(self, position: Position) -> KeyRows<'a> {
        KeyRows { end: self.index_after_position(position), ..self }
    }

    pub(super) fn locator(self, index: usize) -> Key {
        self.block.position(index).locator(self.key, time_of(self.block.row(index), self.block.time_column))
    }

    /// Returns whether no row is deleted or expired. A `false` result may be conservative.
    pub(super) fn is_intact(self, tombstones: &Tombstones) -> bool {
        self.block.oldest >= tombstones.cutoff && self.last_deleted(tombstones).is_none()
    }

    /// Iterates over the indexes of the live rows.
    pub(super) fn live(self, tombstones: &Tombstones) -> impl DoubleEndedIterator<Item = usize> {
        let last_deleted = self.last_deleted(tombstones);

        (self.first..self.end).filter(move |&index| {
            !self.block.is_expired(index, tombstones.cutoff)
                && (Some(index) > last_deleted || !tombstones.contains(&self.locator(index)))
        })
    }

    /// Iterates over the live rows and their positions.
    pub(super) fn live_rows(self, tombstones: &Tombstones) -> impl Iterator<Item = (Position, RowRef<'a>)> {
        let block = self.block;
        let mut run = block.serial_run(self.first);

        self.live(tombstones).map(move |index| {
            while block.serials.get(run + 1).is_some_and(|[first, ..]| *first as usize <= index) {
                run += 1;
            }
            (block.position_in(run, index), block.row(index))
        })
    }

    /// Returns a range of live rows that no live row follows. If it is empty, it skips at least one row.
    pub(super) fn last_live_run(self, tombstones: &Tombstones) -> Range<usize> {
        debug_assert!(!self.is_empty(), "there is a row to examine");

        let undeleted_from = self.last_deleted(tombstones).map_or(self.first, |index| index + 1);
        if undeleted_from == self.end {
            let end = self.end - self.deleted_run(tombstones);
            return end..end;
        }
        if self.block.oldest >= tombstones.cutoff {
            return undeleted_from..self.end;
        }

        let first = undeleted_from.max(self.end.saturating_sub(CHECKED_ROWS_MAX));
        let is_expired = |index: &usize| self.block.is_expired(*index, tombstones.cutoff);
        let end = (first..self.end).rfind(|index| !is_expired(index)).map_or(first, |live| live + 1);
        let start = (first..end).rfind(is_expired).map_or(first, |expired| expired + 1);
        start..end
    }

    /// Returns the index of the last row that has a tombstone.
    fn last_deleted(self, tombstones: &Tombstones) -> Option<usize> {
        if self.is_empty() || tombstones.len() == 0 {
            return None;
        }

        // The nearest tombstone may belong to another key, or to an older row of this one.
        let nearest = tombstones.floor(&self.locator(self.end - 1))?;
        let deleted = Position::decode(nearest, self.key)?;
        let is_at_or_before = |offset| self.block.position(self.first + offset) <= deleted;
        Some(self.first + partition_point(self.end - self.first, is_at_or_before).checked_sub(1)?)
    }

    /// Returns the number of consecutive rows at the end that have tombstones. There must be at least one.
    fn deleted_run(self, tombstones: &Tombstones) -> usize {
        // Every tombstone belongs to a row, so a run has no gap if it has as many tombstones as rows.
        let locator = |distance| self.locator(self.end - 1 - distance);
        let last = locator(0);
        let is_in_run = |distance| tombstones.before(&last, distance) == Some(&locator(distance));

        // A single delete is the common case, and needs no binary search.
        let len = self.end - self.first;
        if len == 1 || !is_in_run(1) { 1 } else { partition_point(len, is_in_run) }
    }
}
