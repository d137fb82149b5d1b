//! A snapshot of the rows of one key in a time span, which can be read over many transactions.
//!
//! A scan normally resumes at a timestamp. Among rows with the same timestamp, no position survives writes,
//! flushes and rollbacks. A snapshot is unaffected by them, so its reader applies later writes as if it had
//! already read all rows. It retains the table's data files, so it must be read or dropped promptly.

use super::{DiskRows, format::Position};
use crate::{
    chunks::{ChunkId, ChunkPages},
    history::TimeColumn,
    local_timeline::LocalTimeline,
};
use std::ops::RangeInclusive;
use tollgate_schema::row::RowRef;

#[derive(Debug)]
pub(crate) struct SpanSnapshot {
    key: Box<[u8]>,
    time: TimeColumn,
    times: RangeInclusive<i64>,
    /// The number of rows to omit at the start.
    skipped_rows: usize,
    /// The rows on disk, and the position at which to resume.
    disk: Option<(Box<DiskRows>, Position)>,
    /// The rows in memory, and the unread chunks, newest first.
    memory: Option<(ChunkPages, Vec<ChunkId>)>,
}

impl SpanSnapshot {
    /// Captures the rows of a clustered timeline within `times`, except for the first `skipped_rows`.
    pub(crate) fn new(
        local: LocalTimeline<'_, '_>,
        times: RangeInclusive<i64>,
        skipped_rows: usize,
    ) -> SpanSnapshot {
        assert!(!local.is_scattered(), "an index has no snapshots");

        let history = local.table.history();
        let chunks = history.chunks_within(history.keying.probe_encoded(local.key), &times);
        let memory = (!chunks.is_empty()).then(|| (history.chunk_pages().freeze(), chunks));
        let disk = local.table.disk.as_ref().map(|disk| (disk.freeze(), Position::first(*times.start())));
        SpanSnapshot { key: local.key.into(), time: history.time, times, skipped_rows, disk, memory }
    }

    /// Visits about `rows_left` more rows, and returns whether they were the last. Rows with the same
    /// timestamp have the order of [`LocalTimeline::scan`].
    pub(crate) fn read(&mut self, rows_left: &mut usize, mut visit: impl FnMut(RowRef<'_>)) -> bool {
        let mut consume = |row: RowRef<'_>, rows_left: &mut usize| {
            if self.skipped_rows > 0 {
                self.skipped_rows -= 1;
            } else {
                *rows_left = rows_left.saturating_sub(1);
                visit(row);
            }
        };

        if let Some((disk, first)) = self.disk.take() {
            let next = disk.find_from(&self.key, first, |block, index| {
                if *rows_left == 0 || !self.times.contains(&block.time_us(index)) {
                    return Some(block.position(index));
                }

                consume(block.row(index), rows_left);
                None
            });
            if let Some(next) = next.filter(|next| self.times.contains(&next.time_us)) {
                self.disk = Some((disk, next));
                return false;
            }
        }

        let Some((pages, chunks)) = &mut self.memory else { return true };
        while *rows_left > 0
            && let Some(chunk) = chunks.pop()
        {
            for stored in pages.chunk(chunk).rows.chunks_exact(pages.row_width()) {
                if self.times.contains(&self.time.read(stored)) {
                    consume(pages.row(stored), rows_left);
                }
            }
        }

        chunks.is_empty()
    }
}
