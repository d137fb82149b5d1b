//! Tests for expiry by cutoff, against a store that deletes each expired row.

use crate::flusher::Flusher;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IteratorRandom};
use std::{ops::Bound::Unbounded, sync::Arc};
use tollgate_schema::{
    ddl,
    row::{RowBuf, RowRef},
    value::Value,
};
use tollgate_storage::{Store, dynamic};

/// The key, the TTL column and its offset of each table: histories that expire by their timestamp or by
/// another column, and keyed tables in key or time order.
const TABLES: [(&str, &str, usize); 6] = [
    ("", "at", 8),
    ("", "seen", 16),
    ("", "at", 8),
    (", PRIMARY KEY (k, n)", "at", 8),
    (", PRIMARY KEY (k, n)", "seen", 16),
    (", PRIMARY KEY (k, n)", "at", 8),
];
const HISTORIES: u16 = 3;

fn new_store() -> Store {
    let mut text = String::new();
    for (number, (key, column, _)) in TABLES.iter().enumerate() {
        text += &format!(
            "CREATE TABLE t{number} (k BIGINT NOT NULL, at TIMESTAMP, seen TIMESTAMP, n BIGINT NOT NULL{key})
                USING TTL 1 SECONDS ON COLUMN {column};
            PARTITION TABLE t{number} ON COLUMN k;
            CREATE INDEX by_k{number} ON t{number} (k, at);
            CREATE INDEX by_n{number} ON t{number} (n, at);"
        );
    }

    text += "CREATE INDEX in_order ON t4 (at);
        CREATE UNIQUE INDEX once ON t4 (k, seen);
        CREATE VIEW counts (k, total) AS SELECT k, COUNT(*) FROM t5 GROUP BY k;

        CREATE VIEW sums (n, total, latest) AS SELECT n, SUM(k), MAX(seen) FROM t2 GROUP BY n;";
    Store::new(Arc::new(ddl::parse(&text).unwrap()))
}

fn sorted<'a>(rows: impl Iterator<Item = RowRef<'a>>) -> Vec<&'a [u8]> {
    let mut images = Vec::from_iter(rows.map(|row| row.fixed));
    images.sort_unstable();
    images
}

fn all_rows(store: &Store, table: u16) -> Vec<RowBuf> {
    store.stream_rows(table).map(|row| row.row().to_buf()).collect()
}

/// Makes one random change to both stores. The cutoff sometimes moves back, and rows arrive behind it.
fn change(store: &mut Store, model: &mut Store, now: i64, random: &mut SmallRng) {
    let table = random.random_range(0..TABLES.len() as u16);

    match random.random_range(0..10) {
        0 => {
            let cutoff = now - random.random_range(5..40);
            let rows_max = random.random_range(1..9);
            while !store.expire(table, cutoff, rows_max).is_complete {}

            for row in all_rows(model, table) {
                if (i64::MIN + 1..cutoff).contains(&row.as_ref().integer(TABLES[usize::from(table)].2, 8)) {
                    dynamic::delete_row(model, table, row.as_ref()).unwrap();
                }
            }
        }
        1 => {
            if let Some(row) = all_rows(model, table).into_iter().choose(random) {
                assert!(dynamic::delete_row(store, table, row.as_ref()).unwrap());
                dynamic::delete_row(model, table, row.as_ref()).unwrap();
            }
        }
        _ => {
            let [at, seen] = [(); 2].map(|()| match random.random_range(0..60) {
                0 if now > 60 => Value::Null,
                age @ 0..30 => Value::Timestamp((now - age) / 3 * 3),
                _ => Value::Timestamp(now),
            });
            let numbers = if table < HISTORIES { 2 } else { 20 };
            let row = [
                Value::BigInt(random.random_range(0..3)),
                at,
                seen,
                Value::BigInt(random.random_range(0..numbers)),
            ];
            assert_eq!(
                dynamic::insert(store, table, &row, 0).is_ok(),
                dynamic::insert(model, table, &row, 0).is_ok()
            );
        }
    }
}

fn compare(store: &Store, model: &Store, now: i64, random: &mut SmallRng) {
    assert_eq!(store.state_digest(), model.state_digest());

    let table = random.random_range(0..TABLES.len() as u16);
    assert_eq!(store.count(table), model.count(table));
    assert_eq!(store.freeze().table_digest(table), model.freeze().table_digest(table));
    assert_eq!(store.freeze().lasting_digest(table, 999_999), model.freeze().lasting_digest(table, 999_999));
    let [found, expected] =
        [store, model].map(|store| sorted(store.index_range(table, 1, Unbounded, Unbounded)));
    assert_eq!(found, expected);

    for table in 0..HISTORIES {
        let key = random.random_range(0..4);
        let from_us = if random.random() { i64::MIN } else { now - random.random_range(0..50) };
        let until_us = now - random.random_range(0..20);
        let is_within = |row: &RowRef<'_>| (from_us..=until_us).contains(&row.integer(8, 8));
        let expected = Vec::from_iter(model.history(table, key).filter(is_within));

        let window = store.history(table, key).since(from_us).up_to(until_us);
        let mut visited = Vec::new();
        window.visit(|row| {
            visited.push(row);
            true
        });
        assert_eq!(visited, expected);
        assert_eq!(Vec::from_iter(window), expected);
        assert_eq!(window.len(), expected.len());
    }
}

#[test]
fn cutoff_equals_deleting_each_row_on_every_replica() {
    let seeds = if std::env::var_os("TOLLGATE_NIGHTLY").is_some() { 200 } else { 10 };

    for seed in 0..seeds {
        let mut random = SmallRng::seed_from_u64(seed);
        let [mut leader, mut follower, mut model] = [(); 3].map(|()| new_store());
        let [mut leader_disk, mut follower_disk] = [seed, !seed].map(Flusher::new);

        for now in -50..120 {
            let leader_mark = leader.mark();
            let model_mark = model.mark();
            for _ in 0..2 {
                for _ in 0..8 {
                    change(&mut leader, &mut model, now, &mut random);
                }
                leader_disk.step(&mut leader);
            }

            if random.random_ratio(1, 5) {
                leader_disk.without_reads(|| leader.rollback_to(leader_mark));
                model.rollback_to(model_mark);
            }

            leader.release_to(leader.mark());
            follower.apply(&leader.take_effects()).unwrap();
            follower_disk.step(&mut follower);
            if random.random_ratio(1, 30) {
                follower = follower_disk.reload(&follower);
            }

            compare(&leader, &model, now, &mut random);
            compare(&follower, &model, now, &mut random);
        }
    }
}

fn insert(store: &mut Store, table: u16, time_us: i64) {
    let time = Value::Timestamp(time_us);
    let row = [Value::BigInt(time_us % 10), time.clone(), time, Value::BigInt(time_us)];
    dynamic::insert(store, table, &row, 0).unwrap();
}

#[test]
fn expiry_neither_reads_nor_logs_rows() {
    for table in [0, 1, 3, 4] {
        let mut store = new_store();
        let mut flusher = Flusher::new(0);
        for time_us in 0..3000 {
            insert(&mut store, table, time_us);
        }
        flusher.evict(&mut store);
        insert(&mut store, table, -1);
        store.take_effects();

        let reads = flusher.disk.reads();
        let expired = store.expire(table, 2005, 10);
        assert_eq!((expired.rows, expired.is_complete), (2006, true));
        assert_eq!(store.effect_bytes(), 10);
        assert_eq!(store.expired_bytes(), 2005 * 32);

        flusher.spill(&mut store);
        assert_eq!(store.memory()[usize::from(table)].rows, 995);
        assert_eq!(flusher.disk.reads(), reads);
        assert_eq!(store.count(table), 995);

        store.expire(table, 2005, 10);
        assert_eq!(store.effect_bytes(), 10, "a cutoff that changes nothing is not logged");
    }
}

#[test]
fn estimate_subtracts_a_deleted_and_expired_row_once() {
    // The view makes expiry delete each row before it applies the cutoff.
    let table = 2;
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    for time_us in 0..100 {
        insert(&mut store, table, time_us);
    }
    flusher.evict(&mut store);

    let start = store.mark();
    assert!(store.expire(table, 40, 100).is_complete);
    assert_eq!(store.estimated_count(table), 60);

    store.rollback_to(start);
    assert_eq!(store.estimated_count(table), 100);
}

#[test]
fn recent_windows_read_nothing_after_flushes() {
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    flusher.cache.set_capacity(100_000);

    // A row from the future must not hold the boundary there after a restart.
    insert(&mut store, 0, 1 << 50);
    store = flusher.reload(&store);

    for time_us in 0..5000 {
        insert(&mut store, 0, time_us);
        if time_us % 100 == 99 {
            flusher.spill(&mut store);
        }
    }

    for (key, rows) in [(1, 20), (77, 0)] {
        assert_eq!(store.uncached_times(0, &Value::BigInt(key), 4800..=5000), None);
        assert_eq!(flusher.without_reads(|| store.history(0, key).since(4800).len()), rows);
    }

    assert!(flusher.cache.stats().bytes < 50_000);
    assert_eq!(store.history(0, 1).len(), 500);
}
