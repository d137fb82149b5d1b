//! Which rows of a table were written, for whoever tells others of them or keeps a copy of the table. Never
//! knows who that is.

use std::collections::VecDeque;

use super::{RowId, Store, table::Body};
use crate::catalog::TableId;

/// A row that was inserted, changed or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WrittenRow {
    pub(super) id: u32,
    /// Its strings may be others than before.
    pub(super) has_new_tail: bool,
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
pub(super) struct WrittenRows {
    /// In parts, for one long list would be copied while calls wait, whenever it grows.
    parts: VecDeque<Vec<WrittenRow>>,
    count: usize,
    count_max: usize,
    /// All rows from this page on count as written, without being in the list.
    unlisted_page: Option<u32>,
}

const PART_ROWS: usize = 4096;

impl WrittenRows {
    /// `count_max`: how many it remembers before it gives up, in case nobody asks any more.
    pub(super) fn new(count_max: usize) -> WrittenRows {
        WrittenRows { count_max, ..WrittenRows::default() }
    }

    /// Returns whether writes to that page have to be pushed.
    pub(super) fn lists(&self, page: u32) -> bool {
        self.unlisted_page.is_none_or(|unlisted| page < unlisted)
    }

    /// Whether it has the row now; otherwise it is full, and of no more use.
    pub(super) fn push(&mut self, row: WrittenRow) -> bool {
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

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Takes out the first so many, or all if there are fewer. Each row is among them once, in the order of
    /// the numbers.
    pub(super) fn take(&mut self, count: usize) -> Vec<WrittenRow> {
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

impl Store {
    /// From now on it is remembered which rows of a keyed table or a heap are written.
    pub fn watch(&mut self, table: TableId) {
        self.remember_written(table, usize::MAX);
    }

    pub(super) fn remember_written(&mut self, table: TableId, count_max: usize) {
        self.table_mut(table).rows_mut().rows.pages.written = Some(Box::new(WrittenRows::new(count_max)));
    }

    /// The same, and every row that is there now counts as written, too.
    pub(super) fn remember_all_as_written(&mut self, table: TableId, count_max: usize) {
        self.remember_written(table, count_max);
        self.written_mut(table).expect("it was just made").unlisted_page = Some(0);
    }

    /// Takes out so many written rows, each once, and the unlisted ones of whole pages. Says how many at most
    /// are left beside the list. `None`: nothing is remembered.
    pub(super) fn take_some_written(
        &mut self,
        table: TableId,
        counts: RowCounts,
    ) -> Option<(Vec<WrittenRow>, usize)> {
        let written = self.written_mut(table)?;
        let mut rows = written.take(counts.written);
        let count = rows.len().saturating_add(counts.unlisted);
        let (listed, mut unlisted_page) = (written.count(), written.unlisted_page);
        let all = &self.table(table).rows().rows;
        // Listed rows go first, or their list would grow for as long as there are others.
        while let Some(page) = unlisted_page.filter(|_| listed == 0 && rows.len() < count) {
            unlisted_page = all.pages.pages_from(page).next().map(|(page, on_page)| {
                rows.extend(on_page.map(|(id, _)| WrittenRow { id, has_new_tail: true }));
                page + 1
            });
        }
        let unlisted = unlisted_page.map_or(0, |page| all.places_from(page));
        self.written_mut(table)?.unlisted_page = unlisted_page;
        Some((rows, unlisted))
    }

    /// The rows of a watched table that were written since this was last called, each once, as far as they
    /// are there. None of a table that nobody watches.
    pub fn take_written(&mut self, table: TableId) -> Vec<RowId> {
        let Some(written) = self.written_mut(table).filter(|written| written.count() > 0) else {
            return Vec::new();
        };
        let written = written.take(usize::MAX);
        let pages = &self.table(table).rows().rows.pages;
        written.iter().filter(|row| pages.has(row.id)).map(|row| RowId(row.id)).collect()
    }

    pub(super) fn written_mut(&mut self, table: TableId) -> Option<&mut WrittenRows> {
        match &mut self.tables.get_mut(usize::from(table))?.body {
            Body::Rows(rows) => rows.rows.pages.written.as_deref_mut(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ddl, dynamic, value::Value};
    use std::sync::Arc;

    const DDL: &str = "CREATE TABLE a (k INTEGER NOT NULL, n INTEGER, PRIMARY KEY (k)); \
                       CREATE TABLE b (k INTEGER NOT NULL, PRIMARY KEY (k));";

    fn watching() -> Store {
        let mut store = Store::new(Arc::new(ddl::parse(DDL).expect("a schema")));
        store.watch(0);
        store
    }

    fn row(k: i32, n: i32) -> [Value; 2] {
        [Value::Integer(k), Value::Integer(n)]
    }

    /// The keys of what was written.
    fn written(store: &mut Store) -> Vec<Value> {
        let rows = store.take_written(0);
        let def = store.catalog().table(0);
        rows.into_iter().map(|id| crate::record::decode_row(def, store.row(0, id)).swap_remove(0)).collect()
    }

    #[test]
    fn rows_that_were_written_are_told_once_if_they_are_there() {
        let (mut store, mut replica) = (watching(), watching());
        for n in 1..=3 {
            dynamic::insert(&mut store, 0, &row(n, 0), 0).expect("a new key");
        }
        dynamic::insert(&mut store, 1, &[Value::Integer(7)], 0).expect("a new key");
        dynamic::upsert(&mut store, 0, &row(1, 5), &[], 0).expect("a row");
        dynamic::delete(&mut store, 0, &[Value::Integer(2)]).expect("a row");
        assert_eq!(written(&mut store), [Value::Integer(1), Value::Integer(3)]);
        assert_eq!(written(&mut store), []);
        assert!(store.take_written(1).is_empty());
        replica.apply(&store.take_effects()).expect("our own effects");
        assert_eq!(written(&mut replica), [Value::Integer(1), Value::Integer(3)]);

        let mark = store.mark();
        dynamic::insert(&mut store, 0, &row(9, 0), 0).expect("a new key");
        store.rollback_to(mark);
        let id = store.find_int(0, 3).expect("it is there");
        let fixed = store.row(0, id).fixed.to_vec();
        store.update_fixed(0, id, &fixed).expect("a row");
        assert_eq!(written(&mut store), [Value::Integer(3)]);
    }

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
