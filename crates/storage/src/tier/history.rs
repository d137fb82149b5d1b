//! Reads of one key's history across both tiers, through the resident rows and the segment cache.
//!
//! Among rows with the same timestamp, those on disk were inserted before those in memory.

use super::{
    ALL_TIMES, Direction, DiskError, DiskRows, RowStream,
    block::{KeyRows, RowBlock},
    format::{Key, Position},
};
use crate::{
    RowCow,
    chunks::FEW_ROWS,
    history::{MemoryHistory, ScanEnd},
    index::Index,
    key,
    local_timeline::{LocalTimeline, with_time},
    table::Table,
};
use std::{
    cell::Cell,
    ops::{Bound, Range, RangeInclusive},
};
use tollgate_schema::row::RowRef;

/// An iterator over the rows of one key in a history table, newest first.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    memory: MemoryHistory<'a>,
    disk: Option<DiskHistory<'a>>,
    /// The earliest timestamp to return.
    from_us: i64,
}

/// A backward cursor over the disk rows of one key.
#[derive(Clone, Copy, Debug)]
struct DiskHistory<'a> {
    rows: &'a DiskRows,
    /// The remaining rows of the current block.
    part: KeyRows<'a>,
    /// The rows of `part` from this index on are known to be live.
    live_from: usize,
    /// The start of the current segment, which can lie between rows with the same timestamp.
    segment_start: Option<&'a Position>,
}

/// Adjacent rows of a chunk or block, oldest first.
struct Run<'a> {
    stored: &'a [u8],
    width: usize,
    /// The block and the index at which the run ends, unless the rows are in a chunk.
    block: Option<(&'a RowBlock, usize)>,
}

impl<'a> DiskHistory<'a> {
    /// Creates a cursor without looking up the key, because the unflushed rows may be all that is needed.
    #[inline(never)]
    fn new(rows: &'a DiskRows, key: &[u8], until_us: i64) -> DiskHistory<'a> {
        let (_, key) = rows.pinned_keys.push(Key::from(key));
        let part = rows.table.resident().end_of(key).up_to(until_us).since(rows.earliest_us());
        DiskHistory { rows, part, live_from: part.end, segment_start: None }
    }

    #[inline(never)]
    fn for_integer(rows: &'a DiskRows, key: i64) -> DiskHistory<'a> {
        let column_type = rows.table.clustering[0].column_type;
        let mut buffer = [0; 8];
        let encoded = &mut buffer[..column_type.fixed_width().expect("the key is an integer")];
        key::encode_fixed(&key.to_le_bytes(), column_type, encoded);
        DiskHistory::new(rows, encoded, i64::MAX)
    }

    #[inline(always)]
    fn narrow(self, part: KeyRows<'a>) -> DiskHistory<'a> {
        DiskHistory { part, live_from: self.live_from.clamp(part.first, part.end), ..self }
    }

    /// Returns an upper bound on the timestamps of the remaining rows, or `None` if there are none.
    #[inline(always)]
    fn latest_us(self) -> Option<i64> {
        if self.part.is_empty() {
            self.part.older_us
        } else {
            Some(self.part.block.time_us(self.part.end - 1))
        }
    }

    /// Moves to the next live row at or after `from_us`. Returns `None` if there is none.
    #[inline(never)]
    fn skip_deleted(mut self, from_us: i64) -> Option<DiskHistory<'a>> {
        while self.part.end == self.live_from {
            if self.part.is_empty() {
                let from_us = from_us.max(self.rows.earliest_us());
                let until_us = self.part.older_us.filter(|older_us| *older_us >= from_us)?;

                let table = &*self.rows.table;
                let part = if table.resident().covers(until_us) {
                    table.resident().rows_of(self.part.key)
                } else {
                    let last = Position::last(until_us);
                    let last = self.segment_start.map_or(Some(last), |start| start.offset(-1))?.min(last);

                    // Pinning keeps the rows valid for `'a`, even if the cache evicts the segment.
                    let (_, segment) =
                        self.rows.pinned_segments.push(table.segment(self.part.key, from_us, last));
                    self.segment_start = Some(&segment.from);
                    segment.rows().through(last)
                };

                self.part = part.up_to(until_us).since(from_us);
                self.live_from = self.part.end;
            } else {
                let live = self.part.last_live_run(&self.rows.tombstones);
                self.part.end = live.end;
                self.live_from = live.start;
            }
        }

        Some(self)
    }
}

impl<'a> History<'a> {
    #[inline(always)]
    pub(crate) fn in_memory(memory: MemoryHistory<'a>) -> History<'a> {
        History { memory, disk: None, from_us: i64::MIN }
    }

    /// Skips the rows later than `time_us` without reading all of them.
    #[inline(always)]
    pub fn up_to(self, time_us: i64) -> History<'a> {
        let disk = self.disk.map(|disk| disk.narrow(disk.part.up_to(time_us)));
        History { memory: self.memory.up_to(time_us), disk, ..self }
    }

    /// Omits the rows earlier than `from_us`. Unlike stopping at the first such row, this never reads it from
    /// disk.
    #[inline(always)]
    pub fn since(self, from_us: i64) -> History<'a> {
        let disk = self.disk.map(|disk| disk.narrow(disk.part.since(from_us)));
        let disk = disk.filter(|disk| disk.latest_us().is_some());
        History { disk, from_us: self.from_us.max(from_us), ..self }
    }

    /// Calls `visit` for each row until it returns `false`. This is faster than iterating, because long scans
    /// prefetch whole chunks.
    #[inline]
    pub fn visit(self, visit: impl FnMut(RowRef<'a>) -> bool) {
        self.visit_runs::<true>(visit);
    }

    /// Like [`History::visit`], but passes empty tails. This is much faster if the strings are not needed.
    #[inline(always)]
    pub fn visit_without_strings(self, visit: impl FnMut(RowRef<'a>) -> bool) {
        self.visit_runs::<false>(visit);
    }

    /// Both tiers share one loop, so that `visit` has a single call site and is inlined.
    #[inline(always)]
    fn visit_runs<const WITH_TAILS: bool>(self, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        // Only `merged` has its address taken, so `memory` can stay in registers.
        let mut memory = self.memory;
        let mut merged = self.disk.map(|_| self);
        let pages = memory.pages;
        let fixed_width = memory.pages.fixed_width();
        let mut short_scan_bytes = FEW_ROWS * pages.row_width();

        loop {
            let Run { mut stored, width, mut block } = if let Some(merged) = &mut merged {
                let Some(run) = merged.next_run() else { return };
                run
            } else {
                // Most scans stop after a few rows, so whole chunks are prefetched only beyond those.
                let Some(stored) = memory.next_chunk_from(self.from_us, short_scan_bytes == 0) else {
                    return;
                };
                short_scan_bytes = short_scan_bytes.saturating_sub(stored.len());
                Run { stored, width: pages.row_width(), block: None }
            };

            while let Some(offset) = stored.len().checked_sub(width) {
                let row = match &mut block {
                    _ if !WITH_TAILS => RowRef { fixed: &stored[offset..][..fixed_width], tail: &[] },
                    None => pages.row(&stored[offset..]),
                    Some((block, index)) => {
                        *index -= 1;
                        RowRef { fixed: &stored[offset..], tail: block.tail(*index) }
                    }
                };
                if !visit(row) {
                    return;
                }
                stored = &stored[..offset];
            }
        }
    }

    /// Consumes the next rows of either tier.
    #[inline(never)]
    fn next_run(&mut self) -> Option<Run<'a>> {
        let pages = self.memory.pages;
        if let Some((block, run)) = self.next_disk_run(usize::MAX).filter(|(_, run)| !run.is_empty()) {
            let end = run.end;
            let stored = block.prefetched_fixed(run);
            return Some(Run { stored, width: pages.fixed_width(), block: Some((block, end)) });
        }

        let disk_us = self.disk.and_then(DiskHistory::latest_us).unwrap_or(i64::MIN);
        let stored = self.memory.next_chunk_from(disk_us.max(self.from_us), true)?;
        Some(Run { stored, width: pages.row_width(), block: None })
    }

    /// Consumes up to `rows_max` disk rows that are newer than the next row in memory. Returns `None` if no
    /// rows are left on disk.
    #[inline(always)]
    fn next_disk_run(&mut self, rows_max: usize) -> Option<(&'a RowBlock, Range<usize>)> {
        // Work on a copy, because taking the address of `self` would keep all of it out of registers.
        let disk = self.disk?;
        let memory_us = self.memory.next_time();

        // Advancing may read the disk, so wait until the rows in memory are no longer the newest.
        if disk.part.end == disk.live_from && memory_us < disk.latest_us() {
            self.disk = disk.skip_deleted(self.from_us);
        }

        let DiskHistory { part, live_from, .. } = self.disk.as_mut()?;
        let end = part.end;

        // On equal timestamps the row in memory is the newer one, so the run stops before them.
        let first_newer = memory_us.map_or(0, |time_us| part.index_after(time_us));
        part.end = first_newer.max(*live_from).max(end.saturating_sub(rows_max));
        Some((part.block, part.end..end))
    }

    /// Returns the number of remaining rows. This reads those that are on disk.
    pub fn len(&self) -> usize {
        let mut rest = *self;
        std::iter::from_fn(|| rest.next_run()).map(|run| run.stored.len() / run.width).sum()
    }

    pub fn is_empty(&self) -> bool {
        let mut rest = *self;
        rest.next().is_none()
    }
}

impl<'a> Iterator for History<'a> {
    type Item = RowRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RowRef<'a>> {
        if self.disk.is_some()
            && let Some((block, run)) = self.next_disk_run(1)
            && !run.is_empty()
        {
            return Some(block.row(run.start));
        }

        let row = self.memory.next()?;
        (self.from_us == i64::MIN || self.memory.time.read(row.fixed) >= self.from_us).then_some(row)
    }
}

impl Table {
    /// Returns the history of an integer key.
    #[inline(always)]
    pub(crate) fn history_of(&self, key: i64) -> History<'_> {
        let history = self.history();
        let Some(probe) = history.keying.probe_integer(key) else {
            return History::in_memory(history.empty());
        };

        let disk = self.disk.as_deref().map(|disk| DiskHistory::for_integer(disk, key));
        History { memory: history.rows_of(probe), disk, from_us: i64::MIN }
    }

    /// Returns the rows of an encoded key at or before `until_us`.
    #[inline]
    pub(crate) fn history_up_to(&self, key: &[u8], until_us: i64) -> History<'_> {
        let history = self.history();
        let probe = history.keying.probe_encoded(key);
        let memory =
            if until_us == i64::MAX { history.rows_of(probe) } else { history.up_to(probe, until_us) };
        let disk = self.disk.as_deref().map(|disk| DiskHistory::new(disk, key, until_us));
        History { memory, disk, from_us: i64::MIN }
    }
}

impl DiskRows {
    /// Passes the live rows of a key from `first` on to `find`, oldest first, until it returns a value. Each
    /// row is given as an index into a block. Pins nothing.
    pub(super) fn find_from<T>(
        &self,
        key: &[u8],
        first: Position,
        mut find: impl FnMut(&RowBlock, usize) -> Option<T>,
    ) -> Option<T> {
        let resident = self.table.resident();
        let mut next = first.max(Position::first(self.earliest_us()));

        loop {
            let segment =
                (!resident.covers(next.time_us)).then(|| self.table.segment(key, next.time_us, next));
            let mut rows = self.rows_in(segment.as_deref(), key);
            rows.first = next.offset(-1).map_or(rows.first, |previous| rows.index_after_position(previous));

            let found = rows.live(&self.tombstones).find_map(|index| find(rows.block, index));
            if found.is_some() {
                return found;
            }

            next = segment?.to.min(Position::last(resident.older_us?)).offset(1)?;
        }
    }
}

impl<'a> LocalTimeline<'a, '_> {
    /// Implements [`Timeline::visit_ties`](crate::Timeline::visit_ties). Returns whether it visited all rows.
    pub(crate) fn visit_ties(&self, time_us: i64, mut visit: impl FnMut(RowRef<'a>) -> bool) -> bool {
        let disk = self.table.disk.as_deref();
        let pin = |row: RowCow<'a>| match row {
            RowCow::Stored(row) => row,
            computed => disk.expect("the row is from disk").pin(computed),
        };
        if let Some(index) = self.index {
            return self.index_rows(index, time_us..=time_us, Direction::Forward).map(pin).all(visit);
        }

        let wants_more = Cell::new(true);
        let admits = |other_us: i64| other_us == time_us && wants_more.get();
        if let Some(disk) = disk {
            disk.find_from(self.key, Position::first(time_us), |block, index| {
                if !admits(block.time_us(index)) {
                    return Some(());
                }

                wants_more.set(visit(pin(RowCow::Computed(block.row(index).to_buf()))));
                None
            });
        }

        let history = self.table.history();
        let probe = history.keying.probe_encoded(self.key);
        history.scan(probe, time_us - 1, admits, &mut 0, |_, row| wants_more.set(visit(row)));
        wants_more.get()
    }

    /// Streams the rows of both tiers through the timeline's index.
    pub(crate) fn index_rows(
        &self,
        index: &'a Index,
        times: RangeInclusive<i64>,
        direction: Direction,
    ) -> RowStream<'a> {
        let from = with_time(self.key, *times.start());
        let to = with_time(self.key, *times.end());
        self.table.index_rows(index, [Bound::Included(&from), Bound::Included(&to)], ALL_TIMES, direction)
    }

    /// Visits the disk rows that `cutoff` would hide, with their timestamps. Reads only the blocks that can
    /// hold such rows. Returns `false` if there are more than `rows_left`.
    pub(crate) fn visit_expiring(
        &self,
        disk: &DiskRows,
        cutoff: i64,
        rows_left: &mut usize,
        mut visit: impl FnMut(i64, RowRef<'_>),
    ) -> bool {
        let columns = self.index.map_or(&disk.table.clustering[..], Index::columns);
        let bounds = [Bound::Included(self.key); 2];
        let in_memory = Box::new(std::iter::empty());
        let time = self.columns().time;

        let visit_all = || {
            for row in disk.index_range(columns, bounds, i64::MIN..=cutoff - 1, Direction::Forward, in_memory)
            {
                if *rows_left == 0 {
                    return false;
                }

                *rows_left -= 1;
                visit(time.read(row.row().fixed), row.row());
            }

            true
        };

        // The caller then discards its cached window, so an unreadable file does not stop expiry.
        DiskError::catch(visit_all).unwrap_or(false)
    }

    /// Implements [`LocalTimeline::scan`] for a table with disk rows. Pins nothing.
    pub(crate) fn scan_tiers(
        &self,
        disk: &DiskRows,
        after_us: i64,
        mut end: ScanEnd,
        hint: &mut usize,
        visit: &mut dyn FnMut(i64, RowRef<'_>),
    ) -> i64 {
        let Some(first_us) = after_us.checked_add(1) else { return i64::MAX };
        if let Some(index) = self.index {
            let time = self.columns().time;
            for row in self.index_rows(index, first_us..=i64::MAX, Direction::Forward) {
                let time_us = time.read(row.row().fixed);
                if !end.admits(time_us) {
                    return time_us;
                }
                visit(time_us, row.row());
            }
            return i64::MAX;
        }

        let history = self.table.history();
        let probe = history.keying.probe_encoded(self.key);

        // A lower bound on the timestamp of the next row in memory.
        let mut memory_us = first_us;
        let next_us = disk.find_from(self.key, Position::first(first_us), |block, index| {
            let time_us = block.time_us(index);

            // First visit the rows in memory that precede this disk row.
            if memory_us < time_us {
                let admits = |other_us| other_us < time_us && end.admits(other_us);
                memory_us = history.scan(probe, memory_us - 1, admits, hint, &mut *visit);
            }
            if memory_us < time_us || !end.admits(time_us) {
                return Some(memory_us.min(time_us));
            }

            visit(time_us, block.row(index));
            None
        });

        next_us
            .unwrap_or_else(|| history.scan(probe, memory_us - 1, |time_us| end.admits(time_us), hint, visit))
    }
}
