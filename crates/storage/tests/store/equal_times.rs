//! Tests that updates preserve the insertion order of history rows with equal timestamps.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_schema::{
    catalog::Catalog,
    ddl,
    record::{decode_row, encode_row},
    row::RowBuf,
    value::Value,
};
use tollgate_storage::{
    Store,
    dynamic::{self, RowChange},
};

/// A key, a timestamp and a note.
type Row = (i32, i64, String);

fn catalog() -> Arc<Catalog> {
    let text = "CREATE TABLE t (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, note VARCHAR(200));
        PARTITION TABLE t ON COLUMN k; CREATE INDEX history ON t (k, at); CREATE INDEX notes ON t (note, at);";
    Arc::new(ddl::parse(text).expect("valid DDL"))
}

fn values((key, at, note): &Row) -> Vec<Value> {
    vec![Value::Integer(*key), Value::Timestamp(*at), Value::from(note.as_str())]
}

fn image(store: &Store, row: &Row) -> RowBuf {
    let mut image = RowBuf::default();
    encode_row(store.catalog().table(0), &values(row), 0, &mut image.fixed, &mut image.tail).expect("a row");
    image
}

fn oldest_first(store: &Store, key: i32) -> Vec<Vec<Value>> {
    let rows = store.history(0, key.into()).map(|row| decode_row(store.catalog().table(0), row));
    Vec::from_iter(rows).into_iter().rev().collect()
}

fn check(store: &Store, model: &[Row]) {
    for key in 0..2 {
        let mut rows: Vec<_> = model.iter().filter(|row| row.0 == key).collect();
        rows.sort_by_key(|row| row.1);
        assert_eq!(oldest_first(store, key), Vec::from_iter(rows.into_iter().map(values)));
    }
}

#[test]
fn updates_preserve_row_order_on_all_replicas() {
    let catalog = catalog();
    let mut random = SmallRng::seed_from_u64(1);
    let mut leader = Store::new(catalog.clone());
    let mut follower = Store::new(catalog);
    let mut model: Vec<Row> = Vec::new();

    for _ in 0..300 {
        let row =
            (random.random_range(0..2), random.random_range(0..4), random.random_range(0..9).to_string());
        dynamic::insert(&mut leader, 0, &values(&row), 0).unwrap();
        model.push(row);

        // Like a SQL statement, change either all or none of a set of identical rows.
        let notes: u32 = random.random_range(0..1 << 9);
        let changed = |(key, at, note): &Row| {
            let note: u32 = note.parse().unwrap();
            (*key, *at, if notes >> note & 1 == 1 { 9 } else { note }.to_string())
        };

        let next: Vec<Row> = model.iter().map(changed).collect();
        let changes = model.iter().zip(&next).filter(|(old, new)| old != new);
        let changes: Vec<_> = changes
            .map(|(old, new)| RowChange { old: image(&leader, old), new: Some(image(&leader, new)) })
            .collect();

        let mark = leader.mark();
        dynamic::change_rows(&mut leader, 0, &changes).unwrap();
        check(&leader, &next);
        if random.random_bool(0.9) {
            leader.rollback_to(mark);
        } else {
            model = next;
        }

        follower.apply(&leader.take_effects()).unwrap();
        for store in [&leader, &follower] {
            check(store, &model);
        }
    }
}

#[test]
fn update_does_not_rewrite_large_runs_of_equal_timestamps() {
    let mut store = Store::new(catalog());
    let row = |number: usize| (0, 0, format!("{number:0100}"));
    for number in 0..1_000 {
        dynamic::insert(&mut store, 0, &values(&row(number)), 0).unwrap();
    }

    // Rows with a different timestamp must still keep their order.
    let [first, second, changed] = ["a", "b", "c"].map(|note| (0, -1, note.to_string()));
    for row in [&first, &second] {
        dynamic::insert(&mut store, 0, &values(row), 0).unwrap();
    }

    store.take_effects();
    let change = |old, new| RowChange { old: image(&store, old), new: Some(image(&store, new)) };
    let old = row(0);
    let new = row(1_000);
    let changes = [change(&old, &new), change(&first, &changed)];

    dynamic::change_rows(&mut store, 0, &changes).unwrap();
    assert!(store.take_effects().len() < 400);
    check(&store, &(1..=1_000).map(row).chain([changed, second]).collect::<Vec<_>>());
}
