//! Opens the released databases, checks what [`generate`](super::generate) stored, and continues their work.

use super::{CUSTOMERS, Database, directory};
use crate::support::{http, postgres_client::PostgresClient, programs, security::PASSWORD, wait};
use rdkafka::{Message as _, Offset, TopicPartitionList, consumer::Consumer as _};
use serde_json::{Value as Json, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tollgate_procedures::builtin;
use tollgate_schema::ddl;

/// Returns the directories of all releases.
pub(super) fn releases() -> Vec<PathBuf> {
    let paths = fs::read_dir(directory()).unwrap().map(|entry| entry.unwrap().path());
    let releases = Vec::from_iter(paths.filter(|path| path.join("builtin.sql").exists()));
    assert!(releases.iter().any(|release| release.ends_with("0.1.0")), "the first release is missing");
    releases
}

/// Prepares a server with the release's Parquet export, and with its `data` or `backup` directory.
fn extract(release: &Path, name: &str, partitions: u16) -> Database {
    let database = Database::prepare(partitions);
    database.add_export_and_import();
    for name in [name, "lake"] {
        let archive = release.join(format!("{name}.tar.gz"));
        programs::run(Command::new("tar").arg("-xzf").arg(archive).current_dir(database.path("")));
    }

    database
}

#[test]
fn released_data_directories_open() {
    for release in releases() {
        let database = extract(&release, "data", 2);
        database.run("log verify data");
        check(database, &release);
    }
}

#[test]
fn released_backups_restore() {
    for release in releases() {
        let database = extract(&release, "backup", 2);
        database.run("restore backup --data-dir data");
        check(database, &release);
    }
}

#[test]
fn released_backups_restore_with_more_partitions() {
    for release in releases() {
        let database = extract(&release, "backup", 3);
        database.run("restore backup --data-dir data --partitions 3");
        check(database, &release);
    }
}

fn check(mut database: Database, release: &Path) {
    database.start(6);
    let is_restored = database.path("data/restore-id").exists();
    assert_eq!(database.post("/api/v1/admin/promote", &json!({}))["was_awaited"], is_restored);

    check_tables(&database);
    check_decisions(&database);
    check_casework(&database);
    check_accounts(&database, release);
    check_topics(&database);
    check_new_events(&database);

    // The second start recovers from files of both versions. By then, the timers are due.
    database.post("/api/v1/admin/snapshot", &json!({}));
    database.server.kill();
    database.start(48);
    check_timers(&database);

    let entries = pluck(&database.get("lists/blocked")["entries"], "entry");
    assert_eq!(entries, json!(["permanent-0", "permanent-1", "permanent-2"]));

    let decision = database.pay("alice", "alice-later", 1);
    assert!(decision["spent"] == 3301 && decision["followed_up"] == true, "{decision}");
}

/// Returns one field of each object in an array.
fn pluck(objects: &Json, field: &str) -> Json {
    objects.as_array().unwrap().iter().map(|object| object[field].clone()).collect()
}

fn check_tables(database: &Database) {
    let payments =
        "SELECT action, COUNT(*), SUM(cents), COUNT(label) FROM payments GROUP BY action ORDER BY action";
    assert_eq!(database.sql(payments), json!([["APPROVE", 12, 1200, 12], ["REVIEW", 12, 12000, 3]]));

    let note = |round| {
        json!([round, -1, null, 1_u64 << 40, -0.5, "12.34", "Zoë", "00FF", 1_582_934_400_000_000_u64, true])
    };
    assert_eq!(database.sql("SELECT * FROM notes ORDER BY round"), Json::from_iter((0..3).map(note)));

    // A retry gets the stored response. Running the call again would violate the primary key.
    for round in 0..3 {
        assert_eq!(database.add_note(round).header("idempotent-replayed: "), "true");
    }
    assert_eq!(database.add_note(3).reply.status, 200);
    assert_eq!(database.sql("SELECT * FROM note_totals"), json!([["Zoë", 4, 4_u64 << 40]]));
}

fn check_decisions(database: &Database) {
    for round in 0..3 {
        let id = format!("bob-large-{round}");
        let decision = database.get(&format!("decisions/{id}"));
        assert_eq!(decision["reasons"], json!(["Large payment"]), "{decision}");
        assert_eq!(pluck(&decision["rules"], "hit"), json!([false, true]), "{decision}");
        assert_eq!(decision["features"]["spent"], 1100 * round + 100, "{decision}");

        let retry = database.pay("bob", &id, 1000);
        assert_eq!([&retry["id"], &retry["spent"]], [&decision["id"], &decision["features"]["spent"]]);
    }

    let frauds = database.get("decisions?entity=carol&label=fraud");
    assert_eq!(
        pluck(&frauds["decisions"], "event"),
        json!(["carol-small-2", "carol-small-1", "carol-small-0"])
    );

    let logins = database.get("decisions?policy=login&entity=dave&entity_type=customer");
    assert_eq!(pluck(&logins["decisions"], "action"), json!(["APPROVE", "APPROVE", "APPROVE"]));

    let totals = &database.get("decisions/totals")["rows"][0];
    assert_eq!([&totals["count"], &totals["labeled"], &totals["fraud"]], [36, 15, 12], "{totals}");

    let verified = database.run("rules verify shop");
    assert!(verified.contains("shop.pay: 24 decisions, 0 differ"), "{verified}");
    assert_eq!(pluck(&database.get("packs/shop/history")["history"], "note"), json!(["first version"]));
    assert_eq!(database.get("packs/shop/drafts/idea")["files"]["pay.toml"], "unfinished");
}

fn check_casework(database: &Database) {
    let entries = &database.get("lists/blocked")["entries"];
    assert_eq!(pluck(entries, "reason"), json!(["chargeback", "chargeback", "chargeback", null, null, null]));
    assert_eq!(entries[5]["until"], "2020-01-02T00:00:00.000000Z");

    assert_eq!(pluck(&database.get("cases")["cases"], "pending_count"), json!([3, 3, 3]));
    let closed = database.get("cases?status=closed");
    assert_eq!(pluck(&closed["cases"], "verdict"), json!(["genuine", "genuine", "genuine"]));

    let comments = database.get("comments?type=customer&key=alice");
    assert_eq!(pluck(&comments["comments"], "text"), json!(["call 0", "call 1", "call 2"]));

    let webhook = database.get("webhooks/verdicts");
    assert!(webhook["url"] == "http://127.0.0.1:1/" && webhook["retrying"] == 3, "{webhook}");
}

fn check_accounts(database: &Database, release: &Path) {
    for round in 0..3 {
        let name = format!("reader{round}");
        let mut client = PostgresClient::log_in(database.server.postgres, &name, PASSWORD).unwrap();
        assert!(client.query("SELECT words FROM notes").contains("Zoë"));
        assert!(client.query("DELETE FROM notes").starts_with("E 42501"));
    }

    let key = fs::read_to_string(release.join("api-key")).unwrap();
    let status = |key: &str| {
        http::get_with(database.server.http, "/api/v1/users", &format!("Authorization: Bearer {key}"))
            .unwrap()
            .status
    };
    assert_eq!([status(key.trim_end()), status("wrong")], [200, 401]);

    let audit = database.get("audit?from=0&limit=1000");
    assert!(audit.to_string().contains("reader0"), "{audit}");
    database.run("audit verify");
}

fn check_topics(database: &Database) {
    let consumer = database.consumer();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset("logins", 0, Offset::Stored).unwrap();
    consumer.assign(&partitions).unwrap();

    // The group resumes at its committed offset.
    for offset in 3..12 {
        let record = consumer.poll(wait::TIMEOUT).expect("a record arrives").unwrap();
        let event: Json = serde_json::from_slice(record.payload().unwrap()).unwrap();
        assert_eq!((record.offset(), event), (offset as i64, json!({ "account": CUSTOMERS[offset % 4] })));
    }

    let schema =
        database.server.request(&database.server.credentials, "GET", "/subjects/notes-value/versions/1", "");
    assert_eq!(schema.unwrap().json()["schema"], "\"string\"");
}

/// Checks that new decisions see the old history, and that the import and the export continue.
fn check_new_events(database: &Database) {
    for (customer, earlier) in CUSTOMERS.into_iter().zip(0..) {
        let mut decision = database.pay(customer, &format!("{customer}-new"), 1);
        decision["id"].take();

        let expected = json!({
            "id": null, "action": "APPROVE", "spent": 3300, "card_uses": 24 + earlier, "frauds": 3, "logins": 3,
            "heat": 30, "followed_up": false,
        });
        assert_eq!(decision, expected, "{customer}");
    }

    assert_eq!(database.pay("temporary-0", "blocked", 1)["action"], "BLOCK");

    // Logins have no ID, so an import that lost its position would repeat them.
    database.produce_logins(16);
    let logins = database.sql("SELECT action, COUNT(*) FROM logins GROUP BY action ORDER BY action");
    assert_eq!(logins, json!([["APPROVE", 12], ["REJECT", 4]]));

    database.wait_for_export();
    assert_eq!(database.exported_payments(), 29);
}

/// Waits until the delayed rule has run for each large payment.
fn check_timers(database: &Database) {
    let findings = || {
        let rows = |partition| database.get(&format!("streams/TOLLGATE_FINDINGS?partition={partition}"));
        let count = |partition| rows(partition)["rows"].as_array().unwrap().len();
        (0..database.server.partitions).map(count).sum::<usize>()
    };

    assert_eq!(wait::until_matches(findings, |count| *count >= 12), Some(12));
}

/// The databases have no rows in some system tables, so this compares the definitions. A server would lose
/// the values of a renamed column, and would panic if it read an old table that lacks a new column.
#[test]
fn released_system_tables_are_unchanged() {
    let current = builtin::catalog();
    for release in releases() {
        let released = ddl::parse(&fs::read_to_string(release.join("builtin.sql")).unwrap()).unwrap();
        for (position, table) in released.tables.iter().enumerate() {
            assert!(
                current.tables.get(position) == Some(table),
                "{} differs from {}; append a new table to schema/builtin.sql instead",
                table.name,
                release.display()
            );
        }
    }
}
