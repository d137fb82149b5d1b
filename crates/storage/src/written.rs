//! Which rows of a table were written, for whoever tells others of them or keeps a copy of the table. Never
//! knows who that is.

use std::collections::VecDeque;

/// A row that was inserted, changed or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrittenRow {
    pub(crate) id: u32,
    /// Its strings may be others than before.
    pub(crate) has_new_tail: bool,
}

/// How many rows of a table a copy lacks, or is to take in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// Those that were written since the copy began.
    pub written: usize,
    /// Those on pages that it has not come to yet.
    pub unlisted: usize,
}

impl RowCounts {
    pub const ALL: RowCounts = RowCounts { written: usize::MAX, unlisted: usize::MAX };
}

/// Rows in the order in which they were written; some of them more than once.
#[derive(Debug, Default)]
pub(crate) struct WrittenRows {
    /// In parts, for one long list would be copied while calls wait, whenever it grows.
    parts: VecDeque<Vec<WrittenRow>>,
    count: usize,
    count_max: usize,
    /// All rows from this page on count as written, without being in the list.
    pub(crate) unlisted_page: Option<u32>,
}

const PART_ROWS: usize = 4096;

impl WrittenRows {
    /// `count_max`: how many it remembers before it gives up, in case nobody asks any more.
    pub(crate) fn new(count_max: usize) -> WrittenRows {
        WrittenRows { count_max, ..WrittenRows::default() }
    }

    /// Returns whether writes to that page have to be pushed.
    pub(crate) fn lists(&self, page: u32) -> bool {
        self.unlisted_page.is_none_or(|unlisted| page < unlisted)
    }

    /// Whether it has the row now; otherwise it is full, and of no more use.
    pub(crate) fn push(&mut self, row: WrittenRow) -> bool {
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

    /// Takes out the first so many, or all if there are fewer. Each row is among them once, in the order of
    /// the numbers.
    pub(crate) fn take(&mut self, count: usize) -> Vec<WrittenRow> {
        let mut rows = Vec::new();
        while let Some(part) = self.parts.front_mut().filter(|_| rows.len() < count) {
            let some = part.len().min(count - rows.len());
            rows.extend(part.drain(..some));
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
        self.count -= rows.len();
        rows.sort_unstable_by_key(|row| row.id);
        rows.dedup_by(|row, kept| {
            kept.has_new_tail |= row.has_new_tail && row.id == kept.id;
            row.id == kept.id
        });
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rows_are_taken_first_until_there_are_too_many() {
        let row = |id: usize, has_new_tail| WrittenRow { id: id as u32, has_new_tail };
        let mut written = WrittenRows::new(3 * PART_ROWS);
        for number in 0..3 * PART_ROWS {
            assert!(written.push(row(number % 5000, false)));
            assert!(written.push(row(number % 5000, number == 5001)), "the same row once more");
        }
        assert!(!written.push(row(9, false)));
        let first = written.take(PART_ROWS + 9);
        assert!(first.iter().copied().eq((0..PART_ROWS + 9).map(|id| row(id, id == 5001))));
        assert_eq!(written.count(), 2 * PART_ROWS - 9);
        let rest = written.take(usize::MAX);
        assert!(rest.iter().copied().eq((0..5000).map(|id| row(id, id == 1))), "each once");
        assert_eq!((written.count(), written.take(9)), (0, Vec::new()));
    }
}
