//! Tests for the cost of unique indexes, stored views and schema changes on tables with disk rows.
//! `random_work` and `prepared_changes` check their results.

use crate::flusher::{Flusher, sections};
use std::sync::Arc;
use tollgate_schema::{catalog::Catalog, ddl, record, row::RowBuf, value::Value};
use tollgate_storage::{CatalogChangeError, Store, UniqueKey, WriteError, tier::ScanReason};

const ROWS: i64 = 200;
const KEYS: [&str; 2] = ["", ", PRIMARY KEY (card, at)"];
const DUPLICATE: WriteError = WriteError::Duplicate { table: 0, key: UniqueKey::Unique(0) };

fn new_store(key: &str) -> Store {
    let text = format!(
        "CREATE TABLE pays (card BIGINT NOT NULL, at TIMESTAMP NOT NULL, id BIGINT,
            CONSTRAINT once UNIQUE (card, id){key});
        PARTITION TABLE pays ON COLUMN card;
        CREATE INDEX of_card ON pays (card, at);
        CREATE VIEW totals AS SELECT card, COUNT(*), SUM(id), MAX(id) FROM pays GROUP BY card"
    );
    let mut store = Store::new(Arc::new(ddl::parse(&text).unwrap()));
    for id in 0..ROWS {
        pay(&mut store, id, id).unwrap();
    }

    store
}

fn spilled_store(key: &str) -> (Store, Flusher) {
    let mut store = new_store(key);
    let mut flusher = Flusher::new(0);
    flusher.evict(&mut store);
    assert_eq!(store.memory()[0].disk_rows, ROWS as u64);

    (store, flusher)
}

fn pay(store: &mut Store, at: i64, id: i64) -> Result<(), WriteError> {
    let table = store.catalog().table(0);
    let values = Vec::from_iter(table.columns.iter().map(|column| match column.name.as_str() {
        "AT" => Value::Timestamp(at),
        "ID" => Value::BigInt(id),
        _ => Value::BigInt(1),
    }));

    let mut row = RowBuf::default();
    record::encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).unwrap();
    store.insert(0, row.as_ref())
}

fn changed(store: &Store, statement: &str) -> Arc<Catalog> {
    let mut catalog = (**store.catalog()).clone();
    ddl::change(&mut catalog, statement).unwrap();
    Arc::new(catalog)
}

#[test]
fn restart_and_new_column_keep_views_without_reading_rows() {
    for key in KEYS {
        let (store, mut flusher) = spilled_store(key);
        let mut expected = new_store(key);
        let next = changed(&store, "ALTER TABLE pays ADD COLUMN extra BIGINT DEFAULT 7 BEFORE id");

        let reads = flusher.disk.reads();
        let mut store = flusher.reload(&store);
        store.change_catalog(&next, 0).unwrap();
        assert_eq!((flusher.disk.reads(), store.memory()[0].disk_rows), (reads, ROWS as u64));

        expected.change_catalog(&next, 0).unwrap();
        for store in [&mut store, &mut expected] {
            assert_eq!([5, ROWS].map(|id| pay(store, ROWS, id)), [Err(DUPLICATE), Ok(())]);
        }
        assert_eq!(store.state_digest(), expected.state_digest());
    }
}

#[test]
fn changes_announce_their_scans_and_roll_back_without_reads() {
    let changes = [
        ("ALTER TABLE pays ADD COLUMN extra BIGINT", None),
        ("ALTER TABLE pays DROP CONSTRAINT once", None),
        ("CREATE INDEX by_id ON pays (id)", None),
        ("DROP VIEW totals", None),
        ("DROP TABLE pays CASCADE", None),
        ("CREATE VIEW ids AS SELECT id, COUNT(*) FROM pays GROUP BY id", Some(ScanReason::View)),
        ("ALTER TABLE pays ADD CHECK (id >= 0)", Some(ScanReason::Check)),
        ("CREATE UNIQUE INDEX again ON pays (id, card)", Some(ScanReason::UniqueIndex)),
        ("DROP VIEW totals; ALTER TABLE pays ALTER COLUMN id INTEGER", Some(ScanReason::Rewrite)),
    ];

    for (key, (statement, reason)) in KEYS.into_iter().flat_map(|key| changes.map(|change| (key, change))) {
        let (mut store, mut flusher) = spilled_store(key);
        let next = changed(&store, statement);
        let scans = flusher.without_reads(|| store.disk_scans(&next));
        assert_eq!(Vec::from_iter(scans.iter().map(|scan| scan.reason)), reason.as_slice(), "{statement}");

        let digest = store.state_digest();
        let mark = store.mark();
        let reads = flusher.disk.reads();
        store.change_catalog(&next, 0).unwrap();
        assert!(reason.is_some() || flusher.disk.reads() == reads, "{statement}");

        assert!(store.install(flusher.flush(&store.freeze()).unwrap()));
        flusher.without_reads(|| store.rollback_to(mark));
        assert_eq!(store.state_digest(), digest, "{statement}");

        let reads = flusher.disk.reads();
        assert_eq!(pay(&mut store, ROWS, 5), Err(DUPLICATE));
        assert!(flusher.disk.reads() - reads < 20, "the unique index is still on disk after {statement}");
    }
}

#[test]
fn new_unique_index_finds_a_duplicate_in_the_other_tier() {
    for at in [5, ROWS] {
        let (mut store, _) = spilled_store("");
        let constrained = store.catalog().clone();
        store.change_catalog(&changed(&store, "ALTER TABLE pays DROP CONSTRAINT once"), 0).unwrap();
        pay(&mut store, at, 5).unwrap();
        assert_eq!(store.change_catalog(&constrained, 0), Err(CatalogChangeError::Write(DUPLICATE)));
    }
}

#[test]
fn load_rejects_a_new_view_over_disk_rows() {
    let (store, mut flusher) = spilled_store("");
    let snapshot = store.freeze();
    let flush = flusher.flush(&snapshot).unwrap();
    let load = |statement| {
        let disk = Some((flush.trees(), flusher.cache.clone()));
        Store::load_tiered(changed(&store, statement), sections(&snapshot, &flush), disk)
    };

    let error = load("CREATE VIEW ids AS SELECT id, COUNT(*) FROM pays GROUP BY id").err().unwrap();
    assert!(error.to_string().ends_with("a view over a table with disk rows is missing"), "{error}");

    let loaded = load("CREATE TABLE t (n BIGINT); CREATE VIEW v AS SELECT n, COUNT(*) FROM t GROUP BY n");
    assert_eq!(loaded.unwrap().count(0), ROWS as u64);
}

#[test]
fn scan_reasons_describe_the_change() {
    for (reason, expected) in [
        (ScanReason::Check, "validating the constraints of PAYS"),
        (ScanReason::View, "building a materialized view over PAYS"),
        (ScanReason::UniqueIndex, "building a unique index on PAYS"),
        (ScanReason::Rewrite, "changing the key, a column type or the TTL column of PAYS"),
    ] {
        assert_eq!(format!("{reason} PAYS"), expected);
    }
}
