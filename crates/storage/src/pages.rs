//! The rows of a table page by page, of the store or frozen, and which pages changed in between. Whoever
//! looked for rows in a frozen view on another thread knows so in a transaction, at little cost, which of
//! them are still there as they were, and where he has to look again.

use crate::{
    PageVisitor, ReadSnapshot, Store,
    chunks::ChunkPages,
    history::TimeColumn,
    read_snapshot::Contents,
    rows::RowPages,
    table::{Body, Table},
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// A page of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageNumber {
    /// Of a history's chunks.
    class: usize,
    page: u32,
}

/// The pages of one table's rows, borrowed from the store or from a frozen view.
#[derive(Clone, Copy, Debug)]
pub struct TablePages<'a>(pub(crate) Pages<'a>);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Pages<'a> {
    Rows(&'a RowPages),
    History(&'a ChunkPages, TimeColumn),
}

impl Store {
    /// # Panics
    /// If it is a stream or a view.
    pub fn pages(&self, table: TableId) -> TablePages<'_> {
        self.table(table).pages()
    }
}

impl Table {
    pub(crate) fn pages(&self) -> TablePages<'_> {
        match &self.body {
            Body::Rows(rows) => TablePages(Pages::Rows(&rows.rows.pages)),
            Body::History(history) => TablePages(Pages::History(history.chunk_pages(), history.time)),
            Body::Stream(_) | Body::View | Body::Runs(_) => panic!("only tables are read by pages"),
        }
    }
}

impl ReadSnapshot {
    /// # Panics
    /// If it is a stream or a view.
    pub fn pages(&self, table: TableId) -> TablePages<'_> {
        self.tables[usize::from(table)].pages()
    }
}

impl Contents {
    pub(crate) fn pages(&self) -> TablePages<'_> {
        match self {
            Contents::Rows(rows) => TablePages(Pages::Rows(rows)),
            Contents::History(history) => TablePages(Pages::History(&history.pages, history.time)),
            Contents::Stream(_) | Contents::View { .. } | Contents::Runs(_) | Contents::Absent => {
                panic!("only tables are read by pages")
            }
        }
    }
}

impl TablePages<'_> {
    /// Shows every row of the pages that changed since `before` was frozen, until `visit` fails; without
    /// `before` every row there is. A row that has been deleted since changed its page, too.
    ///
    /// # Panics
    /// If `before` is of another table.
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

    /// Whether a page still has the rows that it had when `before` was frozen.
    ///
    /// # Panics
    /// If `before` is of another table.
    pub fn is_as_before(self, before: TablePages<'_>, PageNumber { class, page }: PageNumber) -> bool {
        match self.0 {
            Pages::Rows(now) => now.is_as_before(before.rows(), page),
            Pages::History(now, _) => now.is_as_before(before.history(), class, page),
        }
    }
}

impl<'a> TablePages<'a> {
    /// Shows the rows of one page after the other, until `visit` fails. For a history that is several times
    /// quicker than key by key, which waits for memory at each chunk.
    pub fn visit<E>(self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        match self.0 {
            Pages::Rows(pages) => pages.visit(visit),
            Pages::History(pages, _) => pages.visit(visit),
        }
    }

    fn rows(self) -> &'a RowPages {
        let Pages::Rows(rows) = self.0 else { panic!("these are pages of a history") };
        rows
    }

    fn history(self) -> &'a ChunkPages {
        let Pages::History(history, _) = self.0 else { panic!("these are pages of no history") };
        history
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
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

    /// What is left of a frozen view's rows, and what is on changed pages, are together what is there.
    #[test]
    fn rows_of_pages_as_before_and_of_changed_pages_are_all_rows() {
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
                let (now, then) = (store.pages(table), before.pages(table));
                let mut found = BTreeSet::new();
                let mut looked_at = 0;
                let mut add = |row: RowRef<'_>| {
                    assert!(found.insert((row.fixed.to_vec(), row.tail.to_vec())), "a row is met once");
                };
                then.visit_changed::<Infallible>(None, &mut |page, row| {
                    if now.is_as_before(then, page) {
                        add(row);
                    }
                    Ok(())
                })
                .unwrap();
                now.visit_changed::<Infallible>(Some(then), &mut |page, row| {
                    assert!(!now.is_as_before(then, page));
                    looked_at += 1;
                    add(row);
                    Ok(())
                })
                .unwrap();
                assert_eq!(found.len(), rows.len());
                assert!(rows.iter().all(|row| found.contains(&(row.fixed.clone(), row.tail.clone()))));
                assert!(looked_at <= changes * 1000, "{looked_at} rows for {changes} changes");
            }
        }
    }
}
