//! Incremental table scans that tolerate writes between steps. Expiry uses them when no index can find the
//! expired rows.
//!
//! Each step covers whole pages, so its cost is bounded and the only state is a page cursor.

use crate::{Store, chunks::PAGE_BYTES, table::Body};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The size of a history page in units of 4 KiB.
const HISTORY_PAGE_WEIGHT: usize = PAGE_BYTES.div_ceil(4096);

/// The position at which a sweep resumes. A row that does not move is visited once per sweep. A row that
/// moves may be visited again or missed, so callers that must find every row sweep repeatedly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SweepCursor {
    /// The size class of a history's chunks.
    class: usize,
    page: u32,
}

impl Store {
    /// Visits the rows on the next `pages_max` pages until `visit` returns `false`. Pages are counted in
    /// units of 4 KiB, rounded up to whole pages. See [`Store::sweep_disk`] for the rows on disk.
    ///
    /// Returns the cursor for the next call, or `None` at the end of the table. If `visit` stops early, the
    /// next call starts again at the beginning of that page.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view.
    pub fn sweep(
        &self,
        table: TableId,
        from: SweepCursor,
        pages_max: usize,
        visit: &mut dyn FnMut(RowRef<'_>) -> bool,
    ) -> Option<SweepCursor> {
        match &self.table(table).body {
            Body::Rows(rows) => {
                for (visited, (page, mut rows)) in rows.rows.pages.pages_from(from.page).enumerate() {
                    if visited == pages_max || !rows.all(|(_, row)| visit(row)) {
                        return Some(SweepCursor { class: 0, page });
                    }
                }
            }
            Body::History(history) => {
                let pages_max = pages_max.div_ceil(HISTORY_PAGE_WEIGHT);
                let pages = history.chunk_pages().pages_from(from.class, from.page);
                for (visited, (class, page, mut rows)) in pages.enumerate() {
                    if visited == pages_max || !rows.all(&mut *visit) {
                        return Some(SweepCursor { class, page });
                    }
                }
            }
            Body::Stream(_) | Body::View | Body::Runs(_) => panic!("cannot sweep a stream or view"),
        }

        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use std::{collections::BTreeMap, sync::Arc};
    use tollgate_schema::{ddl, record, value::Value};

    const DDL: &str = "
        CREATE TABLE keyed (id INTEGER NOT NULL, name VARCHAR(9), PRIMARY KEY (id));
        CREATE TABLE heap (id INTEGER NOT NULL, name VARCHAR(9));
        CREATE TABLE history (key INTEGER NOT NULL, at TIMESTAMP, id INTEGER, name VARCHAR(9));
        PARTITION TABLE history ON COLUMN key;
        CREATE INDEX by_key ON history (key, at)";

    fn filled(rows: i32) -> Store {
        let mut store = Store::new(Arc::new(ddl::parse(DDL).unwrap()));
        for id in 0..rows {
            let name = Value::Varchar(format!("{id:05}"));
            for table in [0, 1] {
                dynamic::insert(&mut store, table, &[Value::Integer(id), name.clone()], 0).unwrap();
            }

            let row = [Value::Integer(id * id % 97), Value::Timestamp(id.into()), Value::Integer(id), name];
            dynamic::insert(&mut store, 2, &row, 0).unwrap();
        }

        store
    }

    /// Sweeps the whole table and returns how often each row was visited.
    fn full_sweep(store: &Store, table: TableId, pages_max: usize) -> BTreeMap<String, u32> {
        let mut visits = BTreeMap::new();
        let mut cursor = SweepCursor::default();
        let mut steps = 0;
        loop {
            let next = store.sweep(table, cursor, pages_max, &mut |row| {
                let name = record::decode_row(store.catalog().table(table), row).pop().unwrap();
                *visits.entry(name.to_string()).or_insert(0) += 1;
                true
            });

            steps += 1;
            match next {
                Some(next) => {
                    assert_ne!(next, cursor, "the sweep made no progress");
                    cursor = next;
                }
                None => break,
            }
        }

        assert!(steps > 1 || visits.is_empty(), "{steps} steps");
        visits
    }

    #[test]
    fn sweep_visits_each_row_once() {
        let store = filled(5000);
        for table in 0..3 {
            for pages_max in [1, 7] {
                let visits = full_sweep(&store, table, pages_max);
                assert_eq!(visits.len(), 5000, "table {table}");
                assert!(visits.values().all(|times| *times == 1), "table {table}");
            }
        }
        assert_eq!(full_sweep(&filled(0), 0, 1).len(), 0);
    }

    #[test]
    fn repeated_sweeps_find_all_rows_while_deleting() {
        for table in [0, 1, 2] {
            let mut store = filled(3000);
            let def = store.catalog().table(table).clone();
            let id_column = def.column("ID").unwrap();
            let mut cursor = SweepCursor::default();
            let mut sweeps = 0;

            while sweeps < 3 {
                let mut found = Vec::new();
                let next = store.sweep(table, cursor, 4, &mut |row| {
                    let id = record::column_value(&def, row, id_column).as_integer().unwrap();
                    if id % 3 != 0 {
                        found.push(row.to_buf());
                    }
                    found.len() < 50
                });

                for row in &found {
                    match table {
                        0 => {
                            let key = [record::column_value(&def, row.as_ref(), 0)];
                            assert!(dynamic::delete(&mut store, table, &key).unwrap());
                        }
                        _ => assert!(store.delete_equal(table, row.as_ref()).unwrap()),
                    }
                }

                if next.is_none() {
                    sweeps += 1;
                }
                cursor = next.unwrap_or_default();
            }

            assert_eq!(store.count(table), 1000, "table {table}");
        }
    }
}
