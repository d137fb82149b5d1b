//! Tests that a write which fails after changing a table or materialized view restores both.

use crate::corrupt_input::{STREAM, write};
use std::sync::Arc;
use tollgate_schema::{ddl, record::decode_row, value::Value};
use tollgate_storage::{
    Store, WriteError,
    dynamic::{self, DynamicError},
};

fn store_with(schema: &str, rows: &[[i64; 3]]) -> Store {
    let mut store = Store::new(Arc::new(ddl::parse(schema).unwrap()));
    for row in rows {
        insert(&mut store, *row).unwrap();
    }

    store
}

fn insert(store: &mut Store, row: [i64; 3]) -> Result<(), DynamicError> {
    dynamic::insert(store, 0, &row.map(Value::BigInt), 0)
}

/// Checks that `action` fails with `error`, and changes neither the data nor the undo log and effects.
fn check_rejected<T>(
    store: &mut Store,
    error: WriteError,
    action: impl FnOnce(&mut Store) -> Result<T, DynamicError>,
) {
    let state = (store.state_digest(), store.mark());
    assert_eq!(action(store).err(), Some(error.into()));
    assert_eq!((store.state_digest(), store.mark()), state);
}

fn sorted_rows(store: &Store, view: u16) -> Vec<Vec<i64>> {
    let rows = store.scan(view).map(|row| decode_row(store.catalog().table(view), row.row()));
    let integers = |row: Vec<Value>| Vec::from_iter(row.iter().map(|value| value.as_integer().unwrap()));
    let mut rows = Vec::from_iter(rows.map(integers));

    rows.sort();
    rows
}

const KEYED: &str = "CREATE TABLE t (k BIGINT NOT NULL PRIMARY KEY, g BIGINT, n BIGINT);
    CREATE VIEW counts AS SELECT g, COUNT(*) FROM t GROUP BY g;
    CREATE VIEW sums AS SELECT g, SUM(n), MIN(n) FROM t GROUP BY g";

#[test]
fn update_that_overflows_the_old_group_is_rolled_back() {
    let mut store = store_with(KEYED, &[[1, 0, -5], [2, 0, i64::MAX], [3, 0, 3]]);
    let move_negative_term =
        |store: &mut Store| dynamic::update(store, 0, &[Value::BigInt(1)], &[1, 1, -5].map(Value::BigInt), 0);

    check_rejected(&mut store, WriteError::SumOverflow { view: 2 }, move_negative_term);

    assert_eq!(dynamic::delete(&mut store, 0, &[Value::BigInt(3)]), Ok(true));
    assert_eq!(move_negative_term(&mut store), Ok(true));
    assert_eq!(sorted_rows(&store, 2), [[0, i64::MAX, i64::MAX], [1, -5, -5]]);
}

#[test]
fn sum_that_equals_the_null_sentinel_overflows() {
    let mut store = store_with(KEYED, &[[1, 0, i64::MIN + 2]]);

    check_rejected(&mut store, WriteError::SumOverflow { view: 2 }, |store| insert(store, [2, 0, -2]));

    insert(&mut store, [2, 0, -1]).unwrap();
    assert_eq!(sorted_rows(&store, 2), [[0, i64::MIN + 1, i64::MIN + 2]]);
}

#[test]
fn history_delete_that_overflows_a_sum_restores_the_row_order() {
    let schema = "CREATE TABLE t (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, n BIGINT);
        PARTITION TABLE t ON COLUMN k;
        CREATE INDEX clustering ON t (k, at);
        CREATE VIEW sums AS SELECT at, SUM(n) FROM t GROUP BY at";
    let mut store = store_with(schema, &[1, -5, i64::MAX, 3].map(|number| [1, 7, number]));
    let negative_term = store.history(0, 1).nth(2).unwrap().to_buf();

    check_rejected(&mut store, WriteError::SumOverflow { view: 1 }, |store| {
        Ok(store.delete_equal(0, negative_term.as_ref())?)
    });

    let numbers = Vec::from_iter(store.history(0, 1).map(|row| row.integer(16, 8)));
    assert_eq!(numbers, [3, i64::MAX, -5, 1]);
}

#[test]
fn append_to_a_stream_without_offsets_restores_its_views() {
    let schema = "CREATE STREAM s PARTITION ON COLUMN k (k BIGINT NOT NULL, g BIGINT, n BIGINT);
        CREATE VIEW totals AS SELECT k, COUNT(*), SUM(n), MAX(n) FROM s GROUP BY k";
    let original = store_with(schema, &[[1, 0, 5]]);

    // A stream section starts with the table ID and the first offset. Leave one offset unused.
    let mut sections = write(&original);
    let (_, bytes) = sections.iter_mut().find(|(kind, _)| *kind == STREAM).unwrap();
    bytes[2..10].copy_from_slice(&(i64::MAX - 2).to_le_bytes());
    let mut store = Store::load(original.catalog().clone(), sections).unwrap();
    insert(&mut store, [1, 0, 6]).unwrap();

    for key in [1, 2] {
        check_rejected(&mut store, WriteError::Full { table: 0 }, |store| insert(store, [key, 0, 9]));
    }

    assert_eq!(sorted_rows(&store, 1), [[1, 2, 11, 6]]);
}
