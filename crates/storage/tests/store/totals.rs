//! Tests that cached running totals follow the writes to a keyed table.

use crate::tiered::sum_of_n;
use std::sync::Arc;
use tollgate_schema::{ddl, value::Value};
use tollgate_storage::{Store, Timeline, dynamic};

/// Returns whether the totals were cached, and the sum of `n` over all rows.
fn read_total(store: &Store) -> (bool, i128) {
    let timeline = Timeline { stores: &[store], table: 0, index: Some(0), key: &Value::BigInt(1) };
    let is_cached = timeline.has_totals(&sum_of_n());
    let totals = timeline.totals(&sum_of_n(), &[-1, 999], usize::MAX).unwrap();

    (is_cached, totals[1] - totals[0])
}

#[test]
fn cached_totals_follow_in_place_update_and_its_rollback() {
    let text = "CREATE TABLE t (id BIGINT NOT NULL PRIMARY KEY, n BIGINT, k BIGINT NOT NULL, at TIMESTAMP);
        CREATE INDEX by_k ON t (k, at)";
    let mut store = Store::new(Arc::new(ddl::parse(text).unwrap()));
    for id in 0..1000 {
        dynamic::insert(&mut store, 0, &[id, 1, 1, id].map(Value::BigInt), 0).unwrap();
    }
    assert_eq!(read_total(&store), (false, 1000));

    let mark = store.mark();
    let id = store.find_int(0, 500).unwrap();
    store.update_fixed(0, id, [500, 43, 1, 500].map(i64::to_le_bytes).as_flattened()).unwrap();
    assert_eq!(read_total(&store), (true, 1042));

    store.rollback_to(mark);
    assert_eq!(read_total(&store), (true, 1000));
}
