//! Write tracking: records which rows of a table are written, and returns them on request.

use crate::{
    RowId, Store,
    table::Body,
    written::{RowCounts, WrittenRow, WrittenRows},
};
use tollgate_schema::catalog::TableId;

impl Store {
    /// Starts recording which rows of a keyed table or heap are written.
    pub fn watch(&mut self, table: TableId) {
        self.track_writes(table, usize::MAX);
    }

    pub(crate) fn track_writes(&mut self, table: TableId, count_max: usize) {
        self.table_mut(table).rows_mut().rows.pages.written = Some(Box::new(WrittenRows::new(count_max)));
    }

    /// Starts recording writes, and treats every existing row as written.
    pub(crate) fn track_all_as_written(&mut self, table: TableId, count_max: usize) {
        self.track_writes(table, count_max);
        self.written_mut(table).expect("tracking was just enabled").unlisted_page = Some(0);
    }

    /// Returns up to `counts.written` distinct written rows, followed by about `counts.unlisted` rows from
    /// pages that have not been copied yet.
    ///
    /// Also returns an upper bound on the number of rows on the remaining pages. Returns `None` if writes are
    /// not being recorded.
    pub(crate) fn take_some_written(
        &mut self,
        table: TableId,
        counts: RowCounts,
    ) -> Option<(Vec<WrittenRow>, usize)> {
        let written = self.written_mut(table)?;
        let mut rows = written.take(counts.written);
        let count = rows.len().saturating_add(counts.unlisted);
        let listed = written.count();
        let mut unlisted_page = written.unlisted_page;
        let stored = &self.table(table).rows().rows;

        // Move on to uncopied pages only once the queue of written rows is empty. Otherwise the queue would
        // keep growing until all pages are copied.
        while listed == 0
            && rows.len() < count
            && let Some(from_page) = unlisted_page
        {
            unlisted_page = None;
            if let Some((page, on_page)) = stored.pages.pages_from(from_page).next() {
                rows.extend(on_page.map(|(id, _)| WrittenRow { id, has_new_tail: true }));
                unlisted_page = Some(page + 1);
            }
        }

        let unlisted = unlisted_page.map_or(0, |page| stored.slots_from(page));
        self.written_mut(table)?.unlisted_page = unlisted_page;
        Some((rows, unlisted))
    }

    /// Returns the distinct rows that were written since the last call and still exist. The result is empty
    /// if the table is not watched.
    pub fn take_written(&mut self, table: TableId) -> Vec<RowId> {
        let Some(written) = self.written_mut(table).filter(|written| written.count() > 0) else {
            return Vec::new();
        };

        let written = written.take(usize::MAX);
        let pages = &self.table(table).rows().rows.pages;
        written.iter().filter(|row| pages.contains(row.id)).map(|row| RowId(row.id)).collect()
    }

    pub(crate) fn written_mut(&mut self, table: TableId) -> Option<&mut WrittenRows> {
        match &mut self.tables.get_mut(usize::from(table))?.body {
            Body::Rows(rows) => rows.rows.pages.written.as_deref_mut(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use std::sync::Arc;
    use tollgate_schema::{ddl, value::Value};

    const DDL: &str = "CREATE TABLE a (k INTEGER NOT NULL, n INTEGER, PRIMARY KEY (k)); \
                       CREATE TABLE b (k INTEGER NOT NULL, PRIMARY KEY (k));";

    fn watched_store() -> Store {
        let mut store = Store::new(Arc::new(ddl::parse(DDL).expect("a schema")));
        store.watch(0);
        store
    }

    fn row(key: i32, number: i32) -> [Value; 2] {
        [Value::Integer(key), Value::Integer(number)]
    }

    /// Returns the keys of the written rows.
    fn written(store: &mut Store) -> Vec<Value> {
        let rows = store.take_written(0);
        let def = store.catalog().table(0);
        rows.into_iter()
            .map(|id| tollgate_schema::record::decode_row(def, store.row(0, id)).swap_remove(0))
            .collect()
    }

    #[test]
    fn take_written_returns_existing_rows_once() {
        let mut store = watched_store();
        let mut replica = watched_store();
        for key in 1..=3 {
            dynamic::insert(&mut store, 0, &row(key, 0), 0).expect("a new key");
        }
        dynamic::insert(&mut store, 1, &[Value::Integer(7)], 0).expect("a new key");
        dynamic::upsert(&mut store, 0, &row(1, 5), &[], 0).expect("a row");
        dynamic::delete(&mut store, 0, &[Value::Integer(2)]).expect("a row");
        assert_eq!(written(&mut store), [Value::Integer(1), Value::Integer(3)]);
        assert_eq!(written(&mut store), []);
        assert!(store.take_written(1).is_empty());

        replica.apply(&store.take_effects()).expect("the effects are valid");
        assert_eq!(written(&mut replica), [Value::Integer(1), Value::Integer(3)]);

        let mark = store.mark();
        dynamic::insert(&mut store, 0, &row(9, 0), 0).expect("a new key");
        store.rollback_to(mark);

        let id = store.find_int(0, 3).expect("the row exists");
        let fixed = store.row(0, id).fixed.to_vec();
        store.update_fixed(0, id, &fixed).expect("a row");
        assert_eq!(written(&mut store), [Value::Integer(3)]);
    }
}
