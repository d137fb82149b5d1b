//! The queue of written rows behind write tracking, used for change notifications and online table copies.

use std::collections::VecDeque;

/// A row that was inserted, changed or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrittenRow {
    pub(crate) id: u32,
    /// Whether the tail may have changed.
    pub(crate) has_new_tail: bool,
}

/// Row counts for an incremental table copy, used both as a batch limit and to report the remaining work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// Rows written since the copy started.
    pub written: usize,
    /// Rows on pages that the copy has not reached yet.
    pub unlisted: usize,
}

impl RowCounts {
    pub const ALL: RowCounts = RowCounts { written: usize::MAX, unlisted: usize::MAX };
}

/// A queue of rows in write order. A row may appear more than once.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenRows {
    /// Fixed-size segments. Growing a single large vector would copy it while calls are blocked.
    parts: VecDeque<Vec<WrittenRow>>,
    count: usize,
    count_max: usize,
    /// All rows from this page on count as written, without being in the list.
    pub(crate) unlisted_page: Option<u32>,
}

const PART_ROWS: usize = 4096;

impl WrittenRows {
    /// Creates a queue of at most `count_max` rows. The limit bounds memory if the queue is never drained.
    pub(crate) fn new(count_max: usize) -> WrittenRows {
        WrittenRows { count_max, ..WrittenRows::default() }
    }

    /// Returns whether writes to `page` must be queued.
    pub(crate) fn tracks_page(&self, page: u32) -> bool {
        self.unlisted_page.is_none_or(|unlisted| page < unlisted)
    }

    /// Queues a row. Returns `false` if the queue is full, in which case it is incomplete and must be
    /// discarded.
    pub(crate) fn push(&mut self, row: WrittenRow) -> bool {
        // Merging consecutive writes to one row is cheap. `take` removes the other duplicates.
        if let Some(last) = self.parts.back_mut().and_then(|part| part.last_mut())
            && last.id == row.id
        {
            last.has_new_tail |= row.has_new_tail;
            return true;
        }

        if self.count == self.count_max {
            return false;
        }

        self.count += 1;
        match self.parts.back_mut() {
            Some(part) if part.len() < PART_ROWS => part.push(row),
            _ => {
                let mut part = Vec::with_capacity(PART_ROWS);
                part.push(row);
                self.parts.push_back(part);
            }
        }

        true
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Removes up to `count` of the oldest entries and returns them deduplicated and sorted by row ID.
    pub(crate) fn take(&mut self, count: usize) -> Vec<WrittenRow> {
        let mut rows = Vec::new();
        while rows.len() < count
            && let Some(part) = self.parts.front_mut()
        {
            let taken = part.len().min(count - rows.len());
            rows.extend(part.drain(..taken));
            if part.is_empty() {
                self.parts.pop_front();
            }
        }

        self.count -= rows.len();
        debug_assert_eq!(self.count == 0, self.parts.is_empty(), "no part is empty");

        rows.sort_unstable_by_key(|row| row.id);
        rows.dedup_by(|row, retained| {
            let is_duplicate = row.id == retained.id;
            if is_duplicate {
                retained.has_new_tail |= row.has_new_tail;
            }
            is_duplicate
        });
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_fifo_and_bounded() {
        let row = |id: usize, has_new_tail| WrittenRow { id: id as u32, has_new_tail };
        let mut written = WrittenRows::new(3 * PART_ROWS);
        for number in 0..3 * PART_ROWS {
            assert!(written.push(row(number % 5000, false)));
            assert!(written.push(row(number % 5000, number == 5001)), "a repeated row should be merged");
        }

        assert!(!written.push(row(9, false)));

        let first = written.take(PART_ROWS + 9);
        assert!(first.iter().copied().eq((0..PART_ROWS + 9).map(|id| row(id, id == 5001))));
        assert_eq!(written.count(), 2 * PART_ROWS - 9);

        let rest = written.take(usize::MAX);
        assert!(rest.iter().copied().eq((0..5000).map(|id| row(id, id == 1))), "rows should be deduplicated");
        assert_eq!((written.count(), written.take(9)), (0, Vec::new()));
    }
}
