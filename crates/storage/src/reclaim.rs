//! Returns the memory of deleted rows to the allocator. The contents of the store do not change.

use crate::{
    Store,
    table::{Body, Table},
    undo::shrink,
    view::View,
};

impl Store {
    /// Frees empty pages and oversized buffers. The work is proportional to the deletes since the last call.
    pub fn release_memory(&mut self) {
        for table in &mut self.tables {
            table.release_pages();
        }
        for view in self.views.iter_mut().flatten() {
            view.release_pages();
        }

        self.release_pins();
        self.undo.shrink();
        shrink(&mut self.effects);
    }
}

impl Table {
    pub(crate) fn release_pages(&mut self) {
        match &mut self.body {
            Body::Rows(rows) => rows.rows.release_pages(),
            Body::History(history) => history.chunks.release_pages(),
            Body::Stream(_) | Body::View | Body::Runs(_) => {}
        }
    }

    /// Returns the free space in the pages of this table, or in those of `view` if it is a view.
    pub(crate) fn reusable_bytes(&self, view: Option<&View>) -> u64 {
        match (&self.body, view) {
            (Body::Rows(rows), _) => rows.rows.reusable_bytes(),
            (Body::History(history), _) => history.chunks.reusable_bytes(),
            (_, Some(view)) => view.rows.reusable_bytes(),
            _ => 0,
        }
    }
}

impl View {
    pub(crate) fn release_pages(&mut self) {
        self.rows.release_pages();
        self.values.rows.release_pages();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use std::sync::Arc;
    use tollgate_schema::{ddl, value::Value};

    const DDL: &str = "
        CREATE TABLE keyed (id INTEGER NOT NULL, at TIMESTAMP, text VARCHAR(999), PRIMARY KEY (id));
        CREATE TABLE history (id INTEGER NOT NULL, at TIMESTAMP, text VARCHAR(999));
        PARTITION TABLE history ON COLUMN id;
        CREATE INDEX by_id ON history (id, at)";

    #[test]
    fn releasing_pages_preserves_snapshots_and_rollback() {
        for table in [0, 1] {
            let mut store = Store::new(Arc::new(ddl::parse(DDL).unwrap()));
            for id in 0..5000 {
                let row = [Value::Integer(id), Value::Timestamp(1), Value::Varchar(format!("{id:500}"))];
                dynamic::insert(&mut store, table, &row, 0).unwrap();
            }

            let mut rows: Vec<_> = store.scan(table).map(|row| row.row().to_buf()).collect();
            rows.sort_by(|left, right| left.tail.cmp(&right.tail));

            let mark = store.mark();
            let frozen = store.freeze();
            let full = store.memory()[usize::from(table)];
            let digest = frozen.table_digest(table);

            let [half, empty] = [0, 1].map(|first| {
                for row in rows.iter().skip(first).step_by(2) {
                    assert!(dynamic::delete_row(&mut store, table, row.as_ref()).unwrap());
                }
                store.release_memory();
                store.memory()[usize::from(table)]
            });
            assert!(half.reusable_bytes > full.copied_bytes() * 2 / 5, "{half:?}");
            assert!(
                empty.row_bytes < full.row_bytes / 2 && empty.tail_bytes < full.tail_bytes / 10,
                "{empty:?}"
            );

            store.rollback_to(mark);
            assert_eq!([frozen.table_digest(table), store.freeze().table_digest(table)], [digest; 2]);
            assert_eq!(store.memory()[usize::from(table)].reusable_bytes, 0);
        }
    }
}
