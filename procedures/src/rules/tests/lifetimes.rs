//! A decision, its label and its review stay as long as the event's row, by the TTL that its table has now.

use super::*;
use crate::{
    rules::labels::{EventLabel, Label},
    schema_change::SchemaChange,
};
use tollgate_schema::typed::Access;

const HOUR_US: i64 = 3_600_000_000;
const DAY_US: i64 = 24 * HOUR_US;

/// One event in a table with a TTL of 30 days. It was so old when it came, and got a label.
fn with_event(action: &str, age_us: i64) -> Database {
    let mut pack = pack_of(&["size > 5"]);
    pack.files[0].1 =
        pack.files[0].1.replace("action VARCHAR", "due TIMESTAMP, label VARCHAR(8), action VARCHAR");
    pack.files[1].1 = pack.files[1].1.replace("time = 'at'", "time = 'at', id = 'kind', label = 'label'");
    pack.files[1].1 = pack.files[1].1.replace("STOP", action) + "[review]\na_day = 1";
    let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
    let mut database = Database::new(registry.over(registry.catalog().clone()));
    let at = Value::Timestamp(database.now_us - age_us);
    database.call("things", (1, at, 6, 1, "first")).expect("a decision");
    let policy = PolicyName { pack: "things".to_string(), policy: "things".to_string() };
    let labels = vec![EventLabel { id: "first".to_string(), label: Some("fraud".to_string()) }];
    assert_eq!(database.call_own(&Label { policy, column: None, labels }).ok(), Some(Vec::new()));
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
        let lifetimes = Lifetimes::of(table, store, &registry).expect("it is about decisions");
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
        // The row has no such time, and so it stays.
        ("ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN due", None),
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
fn they_go_with_a_row_whose_ttl_counts_from_another_column() {
    let mut database = with_event("REVIEW", 0);
    alter(&mut database, "ALTER TABLE things ALTER USING TTL 2 DAYS ON COLUMN due");
    let (table, mut tx) = (database.catalog().find("things").expect("the table"), database.partition_of(1));
    let row = tx.store().history(table, 1).next().expect("the event's row").to_buf();
    assert_eq!(tx.store_mut().expire(table, row.as_ref()), Ok(true));
    assert_eq!(expired_after(&mut database, 3 * DAY_US), [true; 3]);
}

#[test]
fn an_event_that_is_older_than_the_ttl_is_known_to_whoever_tries_again() {
    let mut database = with_event("STOP", 100 * DAY_US);
    assert_eq!(expired_after(&mut database, HOUR_US / 2), [false; 2]);
    assert_eq!(expired_after(&mut database, 2 * HOUR_US), [true; 2]);
}
