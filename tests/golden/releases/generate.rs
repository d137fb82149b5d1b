//! Writes the database of the current version. Run this once for each release, with the final code:
//!
//! ```sh
//! cargo test --workspace --test all -- --ignored write_release_fixture
//! ```
//!
//! The database is filled in three rounds, an hour apart. The first two end with a snapshot, which moves
//! rows to data files. The third exists only in the write-ahead log, and has not been exported.

use super::{CUSTOMERS, Database, directory};
use crate::support::{
    faults, programs,
    security::{PASSWORD, add_user_with, administer},
    wait,
};
use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{CommitMode, Consumer as _},
};
use serde_json::json;
use std::{fs, path::Path, process::Command};
use tollgate_procedures::builtin;

/// A table with every storage type, and the kinds of objects that a pack does not have.
const DDL: &str = "
CREATE TABLE notes (round INTEGER PRIMARY KEY, tiny TINYINT, small SMALLINT, big BIGINT, ratio FLOAT,
  exact NUMERIC(6, 2), words VARCHAR(20), octets BYTEA, day DATE, flag BOOLEAN);
CREATE VIEW note_totals AS SELECT words, COUNT(*) AS notes, SUM(big) AS total FROM notes GROUP BY words;
CREATE PROCEDURE add_note(p_round integer) LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO notes VALUES (p_round, -1, NULL, 1099511627776, -0.5, 12.34, 'Zoë', '\\x00ff', '2020-02-29', true);
END
$$";

/// Tables that must have rows in data files.
const TABLES_ON_DISK: [&str; 7] = [
    "PAYMENTS",
    "LOGINS",
    "TOLLGATE_TIMERS",
    "TOLLGATE_LEDGERS",
    "TOLLGATE_CASES",
    "TOLLGATE_SEARCH_BLOCKS",
    "TOLLGATE_TOTALS",
];

#[test]
#[ignore = "writes to the source tree; run it by name for a release"]
fn write_release_fixture() {
    let release = directory().join(env!("CARGO_PKG_VERSION"));
    let is_written = release.join("builtin.sql").exists();
    assert!(!is_written, "{} exists; delete it only if that version is unpublished", release.display());

    let mut database = Database::prepare(2);
    database.start(0);
    let api_key = create_objects(&database);
    database.add_export_and_import();

    for round in 0..3 {
        if round == 2 {
            database.server.change_config("every_ms = 500", "every_ms = '10m'");
        }

        assert!(database.server.stop().success());
        database.start(1 + round);
        fill(&database, round);
        if round < 2 {
            database.wait_for_export();
            flush(&database, if round == 0 { &[] } else { &TABLES_ON_DISK });
        }
    }

    assert_eq!(database.exported_payments(), 16, "the last round must await its export");
    database.run("backup backup");
    database.server.kill();
    faults::simulate_reboot(&database.server);

    fs::create_dir_all(&release).unwrap();
    fs::write(release.join("api-key"), api_key + "\n").unwrap();
    fs::write(release.join("builtin.sql"), builtin::tables::DDL).unwrap();
    for name in ["data", "backup", "lake"] {
        archive(&database.path(""), name, &release);
    }
}

/// Creates the objects that exist once, and returns the secret of the API key.
fn create_objects(database: &Database) -> String {
    database.server.post_ok("/api/v1/users/admin", &json!({ "password": PASSWORD, "roles": ["admin"] }));
    database.sql(DDL);

    let files = tollgate_node::settings::packs::read(&directory().join("shop")).unwrap().files;
    let files = serde_json::Map::from_iter(files.into_iter().map(|(name, text)| (name, text.into())));
    database.post("/api/v1/packs/shop", &json!({ "files": files, "note": "first version" }));

    let draft = json!({ "files": { "pay.toml": "unfinished" }, "base": "1" });
    administer(&database.server, "PUT", "/api/v1/packs/shop/drafts/idea", &draft);
    database.post("/subjects/notes-value/versions", &json!({ "schema": "\"string\"" }));

    // Nothing listens on this port, so the messages remain undelivered.
    let webhook = json!({ "name": "verdicts", "url": "http://127.0.0.1:1/", "events": ["review.closed"] });
    database.post("/api/v1/webhooks", &webhook);

    let mut key = database.post("/api/v1/api-keys", &json!({ "name": "monitor", "roles": ["admin"] }));
    serde_json::from_value(key["key"].take()).unwrap()
}

/// Adds one round of data. For each customer, that is a login, a small payment with a fraud label, and a
/// large payment, which opens a review, gives a penalty and sets a timer.
fn fill(database: &Database, round: i64) {
    database.produce_logins(4 * (round + 1));
    for customer in CUSTOMERS {
        let small = format!("{customer}-small-{round}");
        database.pay(customer, &small, 100);
        database.pay(customer, &format!("{customer}-large-{round}"), 1000);
        database.post("/api/v1/packs/shop/policies/pay/labels", &json!({ "labels": [[small, "fraud"]] }));
    }

    let verdict = json!({ "id": format!("alice-large-{round}"), "state": "closed", "verdict": "genuine" });
    database.post("/api/v1/packs/shop/policies/pay/reviews", &verdict);
    database.wait_for("webhooks/verdicts", "/retrying", &(round + 1).into());

    let entries = json!([
        { "entry": format!("permanent-{round}"), "reason": "chargeback" },
        { "entry": format!("temporary-{round}"), "until": "2020-01-02 00:00:00" },
    ]);
    database.post("/api/v1/lists/blocked", &json!({ "put": entries }));
    database.post("/api/v1/comments?type=customer&key=alice", &json!({ "text": format!("call {round}") }));
    add_user_with(&database.server, &format!("reader{round}"), &["SQLREAD"]);
    assert_eq!(database.add_note(round).reply.status, 200);

    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("logins", 0, Offset::Offset(round + 1)).unwrap();
    database.consumer().commit(&offsets, CommitMode::Sync).unwrap();
}

/// Takes snapshots until each of `tables` has rows in data files. The indexer fills some in the background.
fn flush(database: &Database, tables: &[&str]) {
    let in_memory = || {
        database.post("/api/v1/admin/snapshot", &json!({}));
        let status = database.get("status");
        let all = status["storage"]["tables"].as_array().unwrap();
        let is_on_disk =
            |name: &&&str| all.iter().any(|table| table["name"] == **name && table["disk_rows"] != 0);
        Vec::from_iter(tables.iter().filter(|name| !is_on_disk(name)))
    };

    assert!(wait::until_matches(in_memory, Vec::is_empty).is_some(), "not on disk: {:?}", in_memory());
}

/// Archives the directory `name`, without the files that only reserve disk space.
pub(super) fn archive(parent: &Path, name: &str, release: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args(["--exclude=reserve", "--exclude=spare-*", "--file"])
        .arg(release.join(format!("{name}.tar.gz")));
    programs::run(tar.arg(name).current_dir(parent));
}
