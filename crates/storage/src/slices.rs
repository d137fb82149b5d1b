//! Sliced scans, which read a large history table on another thread, one partial snapshot at a time.
//!
//! A write has to copy a page only if the page is in the current slice. If the snapshot covered the whole
//! table, nearly every write would copy a page.
//!
//! A scan visits each row that existed at its start exactly once, unless the row expires. The scan may also
//! visit newer rows. It cannot continue after a row has been deleted or moved.

use crate::{
    PageVisitor, ReadSnapshot, Store, TablePages,
    chunks::{ChunkPages, DirectoryNumber, LayoutVersion},
    history::TimeColumn,
    pages::Pages,
    read_snapshot::Contents,
    table::Body,
};
use tollgate_schema::catalog::TableId;

/// The position at which a sliced scan resumes.
#[derive(Clone, Debug)]
pub struct SliceCursor {
    history: TableId,
    /// The approximate number of rows per slice.
    rows: u64,
    from: DirectoryNumber,
    /// The layout version at the start of the scan.
    layout_version: LayoutVersion,
}

/// A snapshot of part of a history table, with the rows in unspecified order.
#[derive(Debug)]
pub struct HistorySlice {
    pages: ChunkPages,
    time: TimeColumn,
    /// The start of the next slice, or `None` if this is the last.
    pub next: Option<SliceCursor>,
}

impl HistorySlice {
    /// Visits the rows page by page. See [`TablePages::visit`].
    pub fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        TablePages(Pages::History(&self.pages, self.time)).visit(visit)
    }
}

impl ReadSnapshot {
    /// Starts a sliced scan as of this snapshot, with about `rows` rows per slice. Returns `None` if the
    /// table is not a history table, has disk rows or fits in one slice.
    pub fn first_slice(&self, table: TableId, rows: u64) -> Option<SliceCursor> {
        let Contents::History(history) = &self.tables[usize::from(table)] else { return None };
        if history.count() <= rows || self.disk(table).is_some() {
            return None;
        }

        let layout_version = history.pages.layout_version.clone();
        Some(SliceCursor { history: table, rows, from: DirectoryNumber::default(), layout_version })
    }
}

impl Store {
    /// Takes a snapshot of the slice at `cursor`.
    ///
    /// Returns `None` if rows were deleted or moved since the scan started, or if the table was replaced.
    /// Continuing could then skip or repeat rows.
    pub fn freeze_slice(&self, cursor: &SliceCursor) -> Option<HistorySlice> {
        let Body::History(history) = &self.tables.get(usize::from(cursor.history))?.body else { return None };
        if history.chunk_pages().layout_version != cursor.layout_version {
            return None;
        }

        let (pages, next) = history.chunks.freeze_part(cursor.from, cursor.rows);
        let next = next.map(|from| SliceCursor { from, ..cursor.clone() });
        Some(HistorySlice { pages, time: history.time, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeSet, convert::Infallible, sync::Arc};
    use tollgate_schema::{ddl, record, row::RowBuf, value::Value};

    /// A history table with rows so wide that a few thousand fill several page directories.
    struct Events {
        store: Store,
        random: SmallRng,
        count: i64,
    }

    impl Events {
        fn new(seed: u64) -> Events {
            let filler: String = (0..60).map(|number| format!(", f{number} DECIMAL")).collect();
            let text = format!(
                "CREATE TABLE events (k INTEGER NOT NULL, at TIMESTAMP, id BIGINT, name VARCHAR(9){filler});
                PARTITION TABLE events ON COLUMN k; CREATE INDEX by_key ON events (k, at)"
            );
            let store = Store::new(Arc::new(ddl::parse(&text).unwrap()));
            let mut events = Events { store, random: SmallRng::seed_from_u64(seed), count: 0 };

            for _ in 0..6000 {
                events.add(0);
            }

            events
        }

        /// Inserts a row with a unique `id`.
        fn add(&mut self, lateness: i64) {
            let key = Value::Integer(self.random.random_range(0..500));
            let time = Value::Timestamp(self.count - lateness);
            let mut row = vec![key, time, Value::BigInt(self.count), Value::Varchar(self.count.to_string())];
            row.resize(64, Value::Null);
            dynamic::insert(&mut self.store, 0, &row, 0).unwrap();
            self.count += 1;
        }

        fn any_row(&mut self) -> RowBuf {
            self.store.scan(0).nth(self.random.random_range(0..5000)).unwrap().row().to_buf()
        }

        fn id(&self, row: tollgate_schema::row::RowRef<'_>) -> i64 {
            let values = record::decode_row(self.store.catalog().table(0), row);
            assert_eq!(values[2].to_string(), values[3].to_string(), "the tail belongs to a different row");
            values[2].as_integer().unwrap()
        }

        /// Scans the table, calling `between` after taking each slice. Returns the visited IDs, or `None` if
        /// the scan was invalidated.
        fn scan(&mut self, mut between: impl FnMut(&mut Events)) -> Option<BTreeSet<i64>> {
            let mut next = self.store.freeze().first_slice(0, 1);
            let mut visited = BTreeSet::new();
            let mut slices = 0;
            while let Some(cursor) = next {
                let slice = self.store.freeze_slice(&cursor)?;
                between(self);
                let Ok(()) = slice.visit::<Infallible>(&mut |rows| {
                    for row in rows.iter() {
                        assert!(visited.insert(self.id(*row)), "row visited twice");
                    }
                    Ok(())
                });

                next = slice.next;
                slices += 1;
            }

            assert!(slices > 3, "{slices} slices");
            Some(visited)
        }
    }

    #[test]
    fn scan_visits_each_row_once_despite_inserts_and_expiry() {
        let mut events = Events::new(1);
        let mut expired = BTreeSet::new();
        let visited = events.scan(|events| {
            for _ in 0..300 {
                events.add(0);
            }

            for _ in 0..20 {
                let row = events.any_row();
                expired.insert(events.id(row.as_ref()));
                assert!(events.store.delete_from_history(0, row.as_ref()).unwrap());
            }
        });

        let visited = visited.expect("no row has moved");
        assert!((0..6000).all(|id| visited.contains(&id) || expired.contains(&id)));
    }

    #[test]
    fn scan_is_invalidated_when_rows_may_have_moved() {
        let late = |events: &mut Events| {
            for _ in 0..50 {
                events.add(3000);
            }
        };
        let deleted = |events: &mut Events| {
            let row = events.any_row();
            assert!(events.store.delete_equal(0, row.as_ref()).unwrap());
        };
        let restored = |events: &mut Events| {
            let row = events.any_row();
            let mark = events.store.mark();
            assert!(events.store.delete_from_history(0, row.as_ref()).unwrap());
            events.store.rollback_to(mark);
        };

        let replaced = |events: &mut Events| events.store = Store::new(events.store.catalog().clone());
        let mut events = Events::new(2);
        for change in [late, deleted, restored, replaced] as [fn(&mut Events); 4] {
            assert!(events.scan(|_| {}).is_some());
            assert_eq!(events.scan(change), None);
        }

        assert!(events.store.freeze().first_slice(0, 1).is_none(), "a small table should not be sliced");
    }
}
