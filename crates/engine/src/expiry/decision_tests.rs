//! Tests that decisions on disk expire by the current TTL of their own event table.

use super::{Expiry, Retention};
use tollgate_registry::{Registry, schema_change::SchemaChange, testing::Database};
use tollgate_rules::tiering::tiered_tables;
use tollgate_schema::{catalog::PackDef, timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

const EVENTS: usize = 250;
const RETENTION: Retention = Retention { stream_rows: 1, sessions_us: 1, exports: Vec::new() };

fn pack(name: &str, action: &str) -> PackDef {
    let schema = format!(
        "CREATE TABLE {name} (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, id BIGINT NOT NULL)
         USING TTL 30 DAYS ON COLUMN at;
         PARTITION TABLE {name} ON COLUMN k; CREATE INDEX {name}_of_k ON {name} (k, at);"
    );
    let policy = format!(
        "policy = '{name}'\nentities.u = 'k'\notherwise.action = 'PASS'\nreview.a_day = 1
         event = {{ table = '{name}', time = 'at', id = 'id' }}
         rule = [{{ name = 'rare', when = 'id < 0', action = 'REVIEW' }},
                 {{ name = 'common', when = 'id >= 0', action = '{action}' }}]"
    );

    PackDef { name: name.into(), files: vec![("p.toml".into(), policy), ("schema.sql".into(), schema)] }
}

/// Returns a database whose rows are on disk. All `refunds` have reviews, and no `pays` do.
fn database(disk: &mut MemoryDisk) -> Database {
    let registry =
        Registry::new().pack(&pack("pays", "STOP")).unwrap().pack(&pack("refunds", "REVIEW")).unwrap();
    let mut database = Database::new(registry.bind(registry.catalog().clone()));
    for id in 0..EVENTS as i64 {
        for policy in ["pays", "refunds"] {
            database.call(policy, (1, Value::Timestamp(database.next_us()), id)).unwrap();
        }
    }

    let tables = tiered_tables(&database.catalog(), database.registry().policies());
    for store in database.stores_mut() {
        let options = FlushOptions { tables: &tables, bytes_min: 0, cache: &SegmentCache::new(0) };
        store.install(store.freeze().flush(options, disk).unwrap());
    }

    database
}

fn set_ttl(database: &mut Database, table: &str, days: i64) {
    let ddl = format!("ALTER TABLE {table} ALTER USING TTL {days} DAYS ON COLUMN at");
    database.change(SchemaChange::by_ddl(database.registry(), &ddl, database.now_us).unwrap().0);
}

/// Runs expiry for a few ticks on a later day, and returns the number of bytes that it logs.
fn expire(database: &mut Database, day: i64) -> usize {
    let now_us = database.now_us + day * MICROS_PER_DAY;
    let mut bytes = 0;

    for store in database.stores_mut() {
        let mut expiry = Expiry::new(store.catalog());
        let before = store.effect_bytes();
        for tick in 0..5 {
            expiry.run(store, now_us + tick, &RETENTION);
        }
        bytes += store.effect_bytes() - before;
    }

    bytes
}

#[test]
fn a_shorter_ttl_expires_decisions_without_reading_or_logging_them() {
    let mut disk = MemoryDisk::default();
    let mut database = database(&mut disk);
    let reads = disk.reads();

    set_ttl(&mut database, "pays", 2);
    assert!(expire(&mut database, 3) < 100);
    assert_eq!(disk.reads(), reads);

    let tables = ["TOLLGATE_DECISIONS_OF_PAYS", "TOLLGATE_DECISIONS_OF_REFUNDS", "TOLLGATE_REVIEWS"];
    assert_eq!(tables.map(|table| database.table(table).rows.len()), [0, EVENTS, EVENTS]);
}

#[test]
fn reviews_and_cases_last_until_a_longer_ttl_ends() {
    let mut database = database(&mut MemoryDisk::default());
    let tables = ["DECISIONS", "REVIEW_TIMES", "REVIEWS", "CASE_REVIEWS", "CASES", "CASE_COUNTS"];
    let counts =
        |database: &Database| tables.map(|table| database.table(&format!("TOLLGATE_{table}")).rows.len());

    set_ttl(&mut database, "refunds", 60);
    expire(&mut database, 59);
    assert_eq!(counts(&database), [EVENTS, EVENTS, EVENTS, EVENTS, 3, 1]);

    expire(&mut database, 61);
    assert_eq!(counts(&database), [0; 6]);
}

#[test]
fn decisions_wait_for_the_backlog_and_the_owed_cutoff_of_their_events() {
    let mut pack = pack("pays", "STOP");
    pack.files[0].1 = pack.files[0]
        .1
        .replace("entities.u = 'k'", "entities = { u = 'k', v = 'id' }")
        .replace("id < 0", r#"v.pays.within("1d").size() > 5"#);
    pack.files[1].1 = pack.files[1].1.replace("COLUMN at", "COLUMN at BATCH_SIZE 100");
    pack.files[1].1.push_str("CREATE INDEX pays_of_id ON pays (id, at);");

    let mut database = Database::new(Registry::new());
    database.change(SchemaChange::by_pack(database.registry(), &pack, 0).unwrap().0);
    for id in 0..1_250_i64 {
        database.call("pays", (1, Value::Timestamp(database.next_us()), id)).unwrap();
    }

    let counts =
        |database: &Database| ["PAYS", "TOLLGATE_DECISIONS"].map(|table| database.table(table).rows.len());
    expire(&mut database, 31);
    assert_eq!(counts(&database), [1_150, 1_150]);

    // The IDs have all expired, so the other tables must follow.
    let ddl = "ALTER TABLE pays ALTER USING TTL 400 DAYS ON COLUMN at BATCH_SIZE 100";
    database.change(SchemaChange::by_ddl(database.registry(), ddl, database.now_us).unwrap().0);
    assert_eq!(counts(&database), [150, 1_150]);
    for expected in [[50, 1_150], [0, 0]] {
        expire(&mut database, 31);
        assert_eq!(counts(&database), expected);
    }

    database.call("pays", (1, Value::Timestamp(database.next_us()), 0)).unwrap();
    expire(&mut database, 31);
    assert_eq!(counts(&database), [1, 1], "the owed cutoff no longer applies");
}
