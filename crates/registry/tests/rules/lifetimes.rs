//! A decision, its label and its review stay as long as the event's row, by the TTL that its table has now.

use super::*;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_rules::runtime::labels::{EventLabel, Label};
use tollgate_storage::typed::Access;

const HOUR_US: i64 = 3_600_000_000;
const DAY_US: i64 = 24 * HOUR_US;

/// One event in a table with a TTL of 30 days. It was so old when it came, and got a label.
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
    let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
    let mut database = Database::new(registry.over(registry.catalog().clone()));
    let at = Value::Timestamp(database.now_us - age_us);
    let due = Value::Timestamp(database.now_us + 50 * DAY_US);
    database.call("things", (1, at, 6, 1, "first", due)).expect("a decision");
    let policy = PolicyName { pack: "things".to_string(), policy: "things".to_string() };
    let labels = vec![EventLabel { id: "first".to_string(), label: Some("fraud".to_string()) }];
    assert!(database.call_own(&Label { policy, column: None, labels }).expect("a label").unknown.is_empty());
    database
}

fn alter(database: &mut Database, ddl: &str) {
    let change = SchemaChange::by_ddl(database.registry(), ddl, database.now_us);
    database.change(change.unwrap_or_else(|error| panic!("{error}")).0);
}

/// Whether each row of those tables has expired after so much time.
fn expired_after(database: &mut Database, time_us: i64) -> Vec<bool> {
    let (registry, cutoff_us) = (database.registry().over(database.catalog()), database.now_us + time_us);
    let tx = database.partition_of(1);
    let store = tx.store();
    let of_table = |name: &str| {
        let table = store.catalog().find(name).expect("it is the server's own");
        let lifetimes = DecisionRetention::of(table, store, registry.policies(), registry.catalog())
            .expect("it is about decisions");
        store.scan(table).map(move |row| lifetimes.has_expired(row.row(), cutoff_us))
    };
    ["TOLLGATE_DECISIONS", "TOLLGATE_LABELS", "TOLLGATE_REVIEWS"].into_iter().flat_map(of_table).collect()
}

#[test]
fn they_follow_each_change_of_the_ttl() {
    for (ddl, days) in [
        ("ALTER TABLE things ADD COLUMN other INTEGER", Some(30)),
        ("ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at", Some(400)),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN at", Some(2)),
        ("ALTER TABLE things DROP TTL", None),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN due", Some(52)),
        // The row has no such time, and so it stays.
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN closed", None),
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN settled", None),
        // Without a policy they go by the TTL of their time.
        ("ALTER TABLE things DROP TTL; DROP PACK things", Some(30)),
    ] {
        let mut database = with_event("REVIEW", 0);
        alter(&mut database, ddl);
        let end_us = days.unwrap_or(10_000) * DAY_US;
        assert_eq!(expired_after(&mut database, end_us - HOUR_US), [false; 3], "{ddl}");
        assert_eq!(expired_after(&mut database, end_us + HOUR_US), [days.is_some(); 3], "{ddl}");
    }
}

#[test]
fn they_follow_their_table_to_a_policy_and_a_pack_of_other_names() {
    for (ttl, days) in [("400 DAYS", 400), ("2 DAYS", 2)] {
        let mut database = with_event("REVIEW", 0);
        let mut pack = database.catalog().packs[0].clone();
        pack.name = "items".to_string();
        for (_, text) in &mut pack.files {
            *text = text.replace("policy = 'things'", "policy = 'items'").replace("30 DAYS", ttl);
        }
        alter(&mut database, "DROP PACK things");
        let change = SchemaChange::by_pack(database.registry(), &pack, database.now_us);
        database.change(change.expect("a sound pack").0);
        assert_eq!(expired_after(&mut database, days * DAY_US - HOUR_US), [false; 3], "{ttl}");
        assert_eq!(expired_after(&mut database, days * DAY_US + HOUR_US), [true; 3], "{ttl}");
    }
}

#[test]
fn an_event_that_is_older_than_the_ttl_is_known_to_whoever_tries_again() {
    let mut database = with_event("STOP", 100 * DAY_US);
    assert_eq!(expired_after(&mut database, HOUR_US / 2), [false; 2]);
    assert_eq!(expired_after(&mut database, 2 * HOUR_US), [true; 2]);
}
