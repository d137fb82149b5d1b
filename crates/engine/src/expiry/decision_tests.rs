//! Tests that copies, reviews, decisions and IDs follow the expiry of their event table.

use super::{Expiry, Retention};
use tollgate_registry::{Registry, schema_change::SchemaChange, testing::Database};
use tollgate_rules::tiering::tiered_tables;
use tollgate_schema::{catalog::PackDef, timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

const EVENTS: usize = 250;
const RETENTION: Retention =
    Retention { stream_rows: 1, sessions_us: 1, exports: Vec::new(), webhook_backlog_rows: 1 };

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

fn alter(database: &mut Database, ddl: &str) {
    database.change(SchemaChange::by_ddl(database.registry(), ddl, database.now_us).unwrap().0);
}

fn set_ttl(database: &mut Database, table: &str, days: i64) {
    alter(database, &format!("ALTER TABLE {table} ALTER USING TTL {days} DAYS ON COLUMN at"));
}

/// Runs expiry for a few ticks on a later day, and returns the number of bytes that it logs.
fn expire(database: &mut Database, day: i64) -> usize {
    run_ticks(database, day, 5)
}

fn run_ticks(database: &mut Database, day: i64, ticks: i64) -> usize {
    let start_us = database.now_us + day * MICROS_PER_DAY;
    let policies = database.registry().policies().clone();
    let mut stores = Vec::from_iter(database.stores_mut());
    let mut states = Vec::from_iter(stores.iter().map(|store| Expiry::new(store.catalog())));
    for state in &mut states {
        state.sync_policies(&policies);
    }

    let before: usize = stores.iter().map(|store| store.effect_bytes()).sum();

    for now_us in start_us..start_us + ticks {
        Expiry::run_global(&mut Vec::from_iter(&mut states), &mut stores, now_us);
        for (state, store) in states.iter_mut().zip(&mut stores) {
            state.run(store, now_us, &RETENTION);
        }
    }

    stores.iter().map(|store| store.effect_bytes()).sum::<usize>() - before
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
fn decisions_wait_for_their_reviews() {
    let mut database = database(&mut MemoryDisk::default());
    run_ticks(&mut database, 31, 1);

    // The decision of the last expired review is exactly at the cutoff.
    let tables = ["REFUNDS", "TOLLGATE_REVIEWS", "TOLLGATE_DECISIONS_OF_REFUNDS"];
    assert_eq!(tables.map(|table| database.table(table).rows.len()), [0, 150, 151]);
}

#[test]
fn decisions_do_not_wait_for_corrupt_reviews() {
    let mut disk = MemoryDisk::default();
    let mut database = database(&mut disk);
    disk.fail_reads(true);
    expire(&mut database, 31);

    disk.fail_reads(false);
    let tables = ["REFUNDS", "TOLLGATE_REVIEWS", "TOLLGATE_DECISIONS_OF_REFUNDS"];
    assert_eq!(tables.map(|table| database.table(table).rows.len()), [0, EVENTS, 0]);
}

#[test]
fn decisions_with_outdated_base_times_last_as_long_as_any_event() {
    let add_column = "ALTER TABLE pays ADD COLUMN seen TIMESTAMP DEFAULT NOW";
    let move_ttl = "ALTER TABLE pays ALTER USING TTL 30 DAYS ON COLUMN seen";

    for changes in [[add_column, move_ttl, "DROP PACK pays"], ["DROP PACK pays", add_column, move_ttl]] {
        let mut database = database(&mut MemoryDisk::default());
        database.now_us += 20 * MICROS_PER_DAY;
        for ddl in changes {
            alter(&mut database, ddl);
        }

        for (day, rows) in [(29, EVENTS), (31, 0)] {
            expire(&mut database, day);
            let tables = ["PAYS", "TOLLGATE_DECISIONS_OF_PAYS"];
            assert_eq!(tables.map(|table| database.table(table).rows.len()), [rows; 2], "{changes:?}");
        }
    }
}

#[test]
fn derived_rows_follow_their_events_through_a_backlog_and_a_longer_ttl() {
    let mut pack = pack("pays", "STOP");
    pack.files[0].1 = pack.files[0]
        .1
        .replace("entities.u = 'k'", "entities = { u = 'k', v = 'id' }")
        .replace("id < 0", r#"v.pays.within("1d").size() > 5"#);
    pack.files[1].1 = pack.files[1].1.replace("COLUMN at", "COLUMN at BATCH_SIZE 100");
    pack.files[1].1.push_str("CREATE INDEX pays_of_id ON pays (id, at);");

    let mut database = Database::new(Registry::new());
    database.change(SchemaChange::by_pack(database.registry(), &pack, 0).unwrap().0);
    for id in 0..EVENTS as i64 {
        database.call("pays", (1, Value::Timestamp(database.next_us()), id)).unwrap();
    }

    let catalog = database.catalog();
    let pays = catalog.find("PAYS").unwrap();
    let copy = catalog.table(catalog.copies_of(pays).next().unwrap()).name.as_str();
    let ids = catalog.table(catalog.decision_ids_of(pays).unwrap()).name.as_str();
    let counts = |database: &Database| {
        ["PAYS", copy, "TOLLGATE_DECISIONS", ids].map(|table| database.table(table).rows.len())
    };
    expire(&mut database, 31);
    assert_eq!(counts(&database), [150; 4]);

    // An event that is older than the last cutoff is retained like any other.
    set_ttl(&mut database, "pays", 400);
    database.call("PAYS.insert", (1, Value::Timestamp(database.now_us - MICROS_PER_DAY), 0)).unwrap();
    expire(&mut database, 31);
    assert_eq!(counts(&database), [151, 151, 150, 150]);

    expire(&mut database, 401);
    assert_eq!(counts(&database), [0; 4]);
}

#[test]
fn rows_outlive_a_ttl_only_while_late_events_can_reach_them() {
    // The table has a TTL of 30 days.
    for (window, max_age, delay_hours) in [("30d", "", 24), ("30d", ", max_age = '2h'", 2), ("29d", "", 0)] {
        let mut pack = pack("pays", "STOP");
        let policy = &mut pack.files[0].1;
        *policy = policy.replace("'id >= 0'", &format!("\"u.pays.within('{window}').size() > 0\""));
        *policy = policy.replace("id = 'id'", &format!("id = 'id'{max_age}"));

        let registry = Registry::new().pack(&pack).unwrap();
        let mut database = Database::new(registry.bind(registry.catalog().clone()));
        let first_us = database.next_us();
        database.call("pays", (1, Value::Timestamp(first_us), 1)).unwrap();

        let removal_us = first_us + 30 * MICROS_PER_DAY + delay_hours * MICROS_PER_DAY / 24;
        for (now_us, rows) in [(removal_us - 1_000_000, 1), (removal_us + 1_000_000, 0)] {
            database.now_us = now_us;
            expire(&mut database, 0);
            assert_eq!(database.table("pays").rows.len(), rows, "{window}{max_age}");
        }
    }
}
