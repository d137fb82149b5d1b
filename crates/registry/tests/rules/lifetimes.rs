//! Tests that a decision, its label and its review expire with the event's row, according to the table's
//! current TTL.

use super::*;
use tollgate_casework::search::indexer::IndexStep;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_rules::runtime::{
    labels::{EventLabel, Label},
    retention,
};
use tollgate_schema::{decision_tables::DecisionTable, record::column_value};
use tollgate_storage::typed::Access;

const HOUR_US: i64 = 3_600_000_000;
const DAY_US: i64 = 24 * HOUR_US;

/// Returns a database with a 30-day TTL and one labeled event that was `age_us` old on arrival.
fn with_event(action: &str, age_us: i64) -> Database {
    let mut pack = pack_of(&["size > 5"]);
    pack.files[0].1 = pack.files[0].1.replace(
        "action VARCHAR",
        "due TIMESTAMP, closed TIMESTAMP, settled TIMESTAMP, label VARCHAR(8), action VARCHAR",
    );
    pack.files[1].1 = pack.files[1].1.replace(
        "time = 'at'",
        "time = 'at', time_mode = 'replay', id = 'kind', label = 'label', later = ['settled']",
    );
    pack.files[1].1 = pack.files[1].1.replace("STOP", action) + "[review]\na_day = 1";

    let registry = Registry::new()
        .with_factory(tollgate_casework::PROCEDURES)
        .pack(&pack)
        .unwrap_or_else(|error| panic!("{error}"));
    let mut database = Database::new(registry.bind(registry.catalog().clone()));
    let at = Value::Timestamp(database.now_us - age_us);
    let due = Value::Timestamp(database.now_us + 50 * DAY_US);
    database.call("things", (1, at, 6, 1, "first", due)).unwrap();

    let policy = PolicyName { pack: "things".to_string(), policy: "things".to_string() };
    let labels = vec![EventLabel::new("first", Some("fraud"))];
    assert!(database.call_system(&Label { policy, column: None, labels }).unwrap().unknown.is_empty());
    database
}

fn alter(database: &mut Database, ddl: &str) {
    let change = SchemaChange::by_ddl(database.registry(), ddl, database.now_us);
    database.change(change.unwrap_or_else(|error| panic!("{error}")).0);

    let catalog = database.catalog();
    let labels = catalog.decision_table_of(DecisionTable::Labels, "THINGS").unwrap();
    let is_paused = retention::is_rebasing(database.partition_of(1).store(), labels);
    assert_eq!(is_paused, ddl.contains("ON COLUMN") && !ddl.ends_with("ON COLUMN at"), "{ddl}");

    for partition in 0..4 {
        while database.call_system_in(partition, &IndexStep { work: 8 }).unwrap() {}
    }
    assert!(!retention::is_rebasing(database.partition_of(1).store(), labels));
}

/// Returns whether each decision, label and review row will have expired `time_us` from now.
fn expired_after(database: &mut Database, time_us: i64) -> Vec<bool> {
    let catalog = database.catalog();
    let now_us = database.now_us + time_us;
    let tx = database.partition_of(1);

    let mut expired = Vec::new();
    for table in DecisionTable::ALL.into_iter().flat_map(|kind| catalog.decision_tables(kind)) {
        let definition = catalog.table(table);
        let ttl = definition.ttl.as_ref().unwrap();
        for row in tx.store().scan(table) {
            let base = column_value(definition, row.row(), ttl.column);
            expired.push(matches!(base, Value::Timestamp(base_us) if base_us < ttl.cutoff(now_us)));
        }
    }

    expired
}

#[test]
fn changing_the_period_rewrites_no_decision() {
    let mut database = with_event("REVIEW", 0);
    let rows = |database: &Database| DecisionTable::ALL.map(|kind| database.table(kind.name()));
    let before = rows(&database);

    for change in ["ALTER USING TTL 2 DAYS ON COLUMN at", "ALTER USING TTL 90 DAYS ON COLUMN at", "DROP TTL"]
    {
        alter(&mut database, &format!("ALTER TABLE things {change}"));
        assert_eq!(rows(&database), before, "{change}");
    }
}

#[test]
fn retention_follows_ttl_changes() {
    for (ddl, days) in [
        ("ALTER TABLE things ADD COLUMN other INTEGER", Some(30)),
        ("ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at", Some(400)),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN at", Some(2)),
        ("ALTER TABLE things DROP TTL", None),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN due", Some(52)),
        // The TTL column is NULL, so the row never expires.
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN closed", None),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN settled", None),
        ("ALTER TABLE things DROP TTL; DROP PACK things", None),
        // Once the table is dropped, its last TTL applies.
        ("DROP PACK things; DROP TABLE things", Some(30)),
    ] {
        let mut database = with_event("REVIEW", 0);
        alter(&mut database, ddl);
        let end_us = days.unwrap_or(10_000) * DAY_US;
        assert_eq!(expired_after(&mut database, end_us - HOUR_US), [false; 3], "{ddl}");
        assert_eq!(expired_after(&mut database, end_us + HOUR_US), [days.is_some(); 3], "{ddl}");
    }
}

#[test]
fn retention_follows_the_table_across_renames() {
    for (ttl, days) in [("400 DAYS", 400), ("2 DAYS", 2)] {
        let mut database = with_event("REVIEW", 0);
        let mut pack = database.catalog().packs[0].clone();
        pack.name = "items".to_string();
        for (_, text) in &mut pack.files {
            *text = text.replace("policy = 'things'", "policy = 'items'").replace("30 DAYS", ttl);
        }

        alter(&mut database, "DROP PACK things");
        let change = SchemaChange::by_pack(database.registry(), &pack, database.now_us);
        database.change(change.unwrap().0);
        assert_eq!(expired_after(&mut database, days * DAY_US - HOUR_US), [false; 3], "{ttl}");
        assert_eq!(expired_after(&mut database, days * DAY_US + HOUR_US), [true; 3], "{ttl}");
    }
}

#[test]
fn decision_for_an_expired_event_is_retained_briefly_for_retries() {
    let mut database = with_event("STOP", 100 * DAY_US);
    assert_eq!(expired_after(&mut database, HOUR_US / 2), [false; 2]);
    assert_eq!(expired_after(&mut database, 2 * HOUR_US), [true; 2]);
}
