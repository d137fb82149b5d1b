//! Page-level access to the rows of a table, in the live store or in a read snapshot.
//!
//! This lets a caller scan a snapshot on another thread and then validate the result cheaply in a
//! transaction. Rows on unchanged pages are still current, so only changed pages need to be scanned again.

use crate::{
    PageVisitor, ReadSnapshot, Store,
    chunks::ChunkPages,
    history::TimeColumn,
    read_snapshot::Contents,
    rows::RowPages,
    table::{Body, Table},
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The identifier of a page within a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageNumber {
    /// The chunk size class for a history table, otherwise 0.
    class: usize,
    page: u32,
}

/// The row pages of one table, borrowed from a store or read snapshot.
#[derive(Clone, Copy, Debug)]
pub struct TablePages<'a>(pub(crate) Pages<'a>);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Pages<'a> {
    Rows(&'a RowPages),
    History(&'a ChunkPages, TimeColumn),
}

impl Store {
    /// Returns the row pages of a table.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view, or has disk rows. See [`Store::reader`].
    pub fn pages(&self, table: TableId) -> TablePages<'_> {
        assert!(self.disk(table).is_none(), "table {table} has rows on disk");
        self.table(table).pages()
    }
}

impl Table {
    pub(crate) fn pages(&self) -> TablePages<'_> {
        match &self.body {
            Body::Rows(rows) => TablePages(Pages::Rows(&rows.rows.pages)),
            Body::History(history) => TablePages(Pages::History(history.chunk_pages(), history.time)),
            Body::Stream(_) | Body::View | Body::Runs(_) => panic!("page access requires a table"),
        }
    }
}

impl ReadSnapshot {
    /// Returns the row pages of a table.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view, has disk rows, or was excluded by [`ReadSnapshot::narrow`].
    pub fn pages(&self, table: TableId) -> TablePages<'_> {
        assert!(self.disk(table).is_none(), "table {table} has rows on disk");
        self.tables[usize::from(table)].pages()
    }
}

impl Contents {
    pub(crate) fn pages(&self) -> TablePages<'_> {
        match self {
            Contents::Rows(rows) => TablePages(Pages::Rows(rows)),
            Contents::History(history) => TablePages(Pages::History(&history.pages, history.time)),
            Contents::Stream(_) | Contents::View { .. } | Contents::Runs(_) | Contents::Absent => {
                panic!("page access requires a table")
            }
        }
    }
}

impl TablePages<'_> {
    /// Visits all rows on the pages that changed since the snapshot `before`, stopping at the first error.
    /// Deleting a row counts as a change to its page. If `before` is `None`, visits all rows.
    ///
    /// # Panics
    ///
    /// May panic if `before` belongs to a different table.
    pub fn visit_changed<E>(
        self,
        before: Option<TablePages<'_>>,
        visit: &mut dyn FnMut(PageNumber, RowRef<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        match self.0 {
            Pages::Rows(now) => {
                for (page, mut rows) in now.changed_since(before.map(TablePages::rows)) {
                    rows.try_for_each(|(_, row)| visit(PageNumber { class: 0, page }, row))?;
                }
            }
            Pages::History(now, _) => {
                for (class, page, mut rows) in now.changed_since(before.map(TablePages::history)) {
                    rows.try_for_each(|row| visit(PageNumber { class, page }, row))?;
                }
            }
        }

        Ok(())
    }

    /// Returns whether a page is unchanged since the snapshot `before`.
    ///
    /// # Panics
    ///
    /// May panic if `before` belongs to a different table.
    pub fn is_unchanged_since(self, before: TablePages<'_>, PageNumber { class, page }: PageNumber) -> bool {
        match self.0 {
            Pages::Rows(now) => now.is_unchanged_since(before.rows(), page),
            Pages::History(now, _) => now.is_unchanged_since(before.history(), class, page),
        }
    }
}

impl<'a> TablePages<'a> {
    /// Visits the rows page by page, stopping at the first error. For a history table this is several times
    /// faster than scanning key by key, which misses the cache on every chunk.
    pub fn visit<E>(self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        match self.0 {
            Pages::Rows(pages) => pages.visit(visit),
            Pages::History(pages, _) => pages.visit(visit),
        }
    }

    fn rows(self) -> &'a RowPages {
        let Pages::Rows(rows) = self.0 else { panic!("expected the pages of a keyed table or heap") };
        rows
    }

    fn history(self) -> &'a ChunkPages {
        let Pages::History(history, _) = self.0 else { panic!("expected the pages of a history table") };
        history
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeSet, convert::Infallible, sync::Arc};
    use tollgate_schema::{ddl, record, row::RowBuf, value::Value};

    const DDL: &str = "
        CREATE TABLE keyed (id INTEGER NOT NULL, at TIMESTAMP, name VARCHAR(20), PRIMARY KEY (id));
        CREATE TABLE heap (id INTEGER NOT NULL, at TIMESTAMP, name VARCHAR(20));
        CREATE TABLE history (id INTEGER NOT NULL, at TIMESTAMP, name VARCHAR(20));
        PARTITION TABLE history ON COLUMN id;
        CREATE INDEX by_id ON history (id, at)";

    fn image(table: &tollgate_schema::catalog::TableDef, id: i32, at_us: i64, name: String) -> RowBuf {
        let mut row = RowBuf::default();
        let values = [Value::Integer(id), Value::Timestamp(at_us), Value::Varchar(name)];
        record::encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).unwrap();
        row
    }

    #[test]
    fn unchanged_and_changed_pages_cover_all_rows() {
        let mut random = SmallRng::seed_from_u64(3);
        for table in [0, 1, 2] {
            let mut store = Store::new(Arc::new(ddl::parse(DDL).unwrap()));
            let def = store.catalog().table(table).clone();
            let mut rows = Vec::new();
            for id in 0..6000 {
                let row = image(&def, if table == 2 { id % 500 } else { id }, id.into(), format!("n{id}"));
                store.insert(table, row.as_ref()).unwrap();
                rows.push(row);
            }

            for changes in [0, 1, 30, 3000] {
                let before = store.freeze();
                for number in 0..changes {
                    let old = rows.swap_remove(random.random_range(0..rows.len()));
                    if table == 0 {
                        let key = [record::column_value(&def, old.as_ref(), 0)];
                        assert!(dynamic::delete(&mut store, table, &key).unwrap());
                    } else {
                        assert!(store.delete_equal(table, old.as_ref()).unwrap());
                    }

                    if random.random() {
                        let id = record::column_value(&def, old.as_ref(), 0).as_integer().unwrap() as i32;
                        let row = image(&def, id, 7, format!("m{changes}.{number}"));
                        store.insert(table, row.as_ref()).unwrap();
                        rows.push(row);
                    }
                }

                let now = store.pages(table);
                let then = before.pages(table);
                let mut found = BTreeSet::new();
                let mut visited = 0;
                let mut add = |row: RowRef<'_>| {
                    assert!(found.insert((row.fixed.to_vec(), row.tail.to_vec())), "row visited twice");
                };

                then.visit_changed::<Infallible>(None, &mut |page, row| {
                    if now.is_unchanged_since(then, page) {
                        add(row);
                    }
                    Ok(())
                })
                .unwrap();

                now.visit_changed::<Infallible>(Some(then), &mut |page, row| {
                    assert!(!now.is_unchanged_since(then, page));
                    visited += 1;
                    add(row);
                    Ok(())
                })
                .unwrap();

                assert_eq!(found.len(), rows.len());
                assert!(rows.iter().all(|row| found.contains(&(row.fixed.clone(), row.tail.clone()))));
                assert!(visited <= changes * 1000, "{visited} rows for {changes} changes");
            }
        }
    }
}
