//! Reads of one key's history across both tiers, through the segment cache.
//!
//! Among rows with the same timestamp, those on disk were inserted before those in memory.

use super::{Direction, DiskRows, RowStream, segment::Segment};
use crate::{
    chunks::FEW_ROWS,
    history::{MemoryHistory, ScanEnd},
    index::Index,
    key,
    local_timeline::{LocalTimeline, with_time},
    table::Table,
};
use std::ops::{Bound, Range, RangeInclusive};
use tollgate_schema::row::RowRef;

/// An iterator over the rows of one key in a history table, newest first.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    memory: MemoryHistory<'a>,
    disk: Option<DiskHistory<'a>>,
}

/// A backward cursor over the disk rows of one key.
#[derive(Clone, Copy, Debug)]
struct DiskHistory<'a> {
    rows: &'a DiskRows,
    segment: &'a Segment,
    /// The number of rows of the segment that remain.
    left: usize,
    /// The rows in `live_from..left` are known not to be deleted.
    live_from: usize,
}

/// Adjacent rows of a chunk or segment, oldest first.
struct Run<'a> {
    stored: &'a [u8],
    width: usize,
    /// The segment and the index at which the run ends, unless the rows are in memory.
    segment: Option<(&'a Segment, usize)>,
}

impl<'a> DiskHistory<'a> {
    #[inline(never)]
    fn new(rows: &'a DiskRows, key: &[u8], until_us: i64) -> DiskHistory<'a> {
        // Pinning keeps the rows valid for `'a`, even if the cache evicts the segment.
        let (_, segment) = rows.pinned_segments.push(rows.table.segment(key, until_us));
        let left = segment.count_up_to(until_us);
        let live_from = if rows.tombstones.len() == 0 { 0 } else { left };
        DiskHistory { rows, segment, left, live_from }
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
    fn up_to(self, time_us: i64) -> DiskHistory<'a> {
        if time_us < self.segment.from_us {
            return DiskHistory::new(self.rows, &self.segment.key, time_us);
        }
        let left = self.left.min(self.segment.count_up_to(time_us));
        DiskHistory { left, live_from: self.live_from.min(left), ..self }
    }

    /// Returns an upper bound on the timestamps of the remaining rows.
    #[inline(always)]
    fn latest_us(self) -> i64 {
        self.left.checked_sub(1).map_or(self.segment.from_us, |last| self.segment.time(last))
    }

    /// Moves to the next live row. Returns `None` if there is none.
    #[inline(never)]
    fn skip_deleted(mut self) -> Option<DiskHistory<'a>> {
        debug_assert!(self.live_from <= self.left, "the known live rows are among the remaining ones");

        while self.left == self.live_from {
            if self.left == 0 {
                // A key's oldest segment starts at `i64::MIN`, so an underflow marks the end.
                self = DiskHistory::new(self.rows, &self.segment.key, self.segment.from_us.checked_sub(1)?);
            }

            match self.segment.last_deleted(self.left, &self.rows.tombstones) {
                Some(index) if index + 1 == self.left => {
                    self.left -= self.segment.deleted_run(self.left, &self.rows.tombstones);
                    self.live_from = self.left;
                }
                deleted => self.live_from = deleted.map_or(0, |index| index + 1),
            }
        }

        Some(self)
    }
}

impl<'a> History<'a> {
    #[inline(always)]
    pub(crate) fn in_memory(memory: MemoryHistory<'a>) -> History<'a> {
        History { memory, disk: None }
    }

    /// Skips the rows later than `time_us` without reading all of them.
    #[inline(always)]
    pub fn up_to(self, time_us: i64) -> History<'a> {
        History { memory: self.memory.up_to(time_us), disk: self.disk.map(|disk| disk.up_to(time_us)) }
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
            let Run { mut stored, width, mut segment } = if let Some(merged) = &mut merged {
                let Some(run) = merged.next_run() else { return };
                run
            } else {
                // Most scans stop after a few rows, so whole chunks are prefetched only beyond those.
                let Some(stored) = memory.next_chunk(short_scan_bytes == 0) else { return };
                short_scan_bytes = short_scan_bytes.saturating_sub(stored.len());
                Run { stored, width: pages.row_width(), segment: None }
            };

            while let Some(offset) = stored.len().checked_sub(width) {
                let row = match &mut segment {
                    _ if !WITH_TAILS => RowRef { fixed: &stored[offset..][..fixed_width], tail: &[] },
                    None => pages.row(&stored[offset..]),
                    Some((segment, index)) => {
                        *index -= 1;
                        RowRef { fixed: &stored[offset..], tail: segment.tail(*index) }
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
        if let Some((segment, run)) = self.next_disk_run(usize::MAX).filter(|(_, run)| !run.is_empty()) {
            let end = run.end;
            let stored = segment.prefetched_fixed(run);
            return Some(Run { stored, width: pages.fixed_width(), segment: Some((segment, end)) });
        }

        let stored = self.memory.next_chunk_from(self.disk.map_or(i64::MIN, DiskHistory::latest_us));
        (!stored.is_empty()).then_some(Run { stored, width: pages.row_width(), segment: None })
    }

    /// Consumes up to `rows_max` disk rows that are newer than the next row in memory. Returns `None` if no
    /// rows are left on disk.
    #[inline(always)]
    fn next_disk_run(&mut self, rows_max: usize) -> Option<(&'a Segment, Range<usize>)> {
        // Pass a copy, because taking the address of `self` would keep all of it out of registers.
        let DiskHistory { rows, segment, left, live_from } = *self.disk.as_ref()?;
        let memory_us = self.memory.next_time();
        if left == live_from {
            let disk = DiskHistory { rows, segment, left, live_from };
            // Advancing may read the disk, so wait until the rows in memory are no longer the newest.
            if memory_us < Some(disk.latest_us()) {
                self.disk = disk.skip_deleted();
            }
        }

        let disk = self.disk.as_mut()?;
        let end = disk.left;
        // On equal timestamps the row in memory is the newer one, so the run stops before them.
        let first_newer = memory_us.map_or(0, |time_us| disk.segment.count_up_to(time_us));
        let first_allowed = disk.live_from.max(end.saturating_sub(rows_max));
        disk.left = first_newer.max(first_allowed).min(end);
        Some((disk.segment, disk.left..end))
    }

    /// Returns the number of remaining rows. This reads those that are on disk.
    pub fn len(&self) -> usize {
        let mut count = self.memory.len();
        let mut next = self.disk;
        while let Some(disk) = next.and_then(DiskHistory::skip_deleted) {
            count += disk.left - disk.live_from;
            next = Some(DiskHistory { left: disk.live_from, ..disk });
        }

        count
    }

    pub fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.disk.and_then(DiskHistory::skip_deleted).is_none()
    }
}

impl<'a> Iterator for History<'a> {
    type Item = RowRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RowRef<'a>> {
        if self.disk.is_none() {
            return self.memory.next();
        }

        match self.next_disk_run(1) {
            Some((segment, run)) if !run.is_empty() => Some(segment.row(run.start)),
            _ => self.memory.next(),
        }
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
        History { memory: history.rows_of(probe), disk }
    }

    /// Returns the rows of an encoded key at or before `until_us`.
    #[inline]
    pub(crate) fn history_up_to(&self, key: &[u8], until_us: i64) -> History<'_> {
        let history = self.history();
        let probe = history.keying.probe_encoded(key);
        let memory =
            if until_us == i64::MAX { history.rows_of(probe) } else { history.up_to(probe, until_us) };
        History { memory, disk: self.disk.as_deref().map(|disk| DiskHistory::new(disk, key, until_us)) }
    }
}

impl<'a> LocalTimeline<'a, '_> {
    /// Streams the rows of both tiers through the timeline's index.
    pub(crate) fn index_rows(
        &self,
        index: &'a Index,
        times: RangeInclusive<i64>,
        direction: Direction,
    ) -> RowStream<'a> {
        let from = with_time(self.key, *times.start());
        let to = with_time(self.key, *times.end());
        self.table.index_rows(index, [Bound::Included(&from), Bound::Included(&to)], direction)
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
        let mut next_us = Some(first_us);
        while let Some(from_us) = next_us.filter(|from_us| *from_us <= disk.table.metadata.newest_us) {
            let segment = disk.table.segment(self.key, from_us);
            for index in segment.live_rows(segment.count_up_to(from_us - 1), &disk.tombstones) {
                let time_us = segment.time(index);
                let row = segment.row(index);

                // First visit the rows in memory that precede this disk row.
                while memory_us < time_us {
                    let part = ScanEnd { until_us: end.until_us.min(time_us - 1), more_times: 0 };
                    memory_us = history.scan(probe, memory_us - 1, part, hint, &mut *visit);
                    if memory_us < time_us && !end.admits(memory_us) {
                        return memory_us;
                    }
                }

                if !end.admits(time_us) {
                    return time_us;
                }

                visit(time_us, row);
            }

            next_us = segment.to_us.checked_add(1);
        }

        history.scan(probe, memory_us - 1, end, hint, visit)
    }
}
