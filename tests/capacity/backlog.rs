//! A stream's backlog that exceeds the memory limit moves to disk, and is exported from there.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli, transfer},
    files, http, lake, programs, scale, wait,
};
use serde_json::json;
use std::{fs, path::Path};

const BATCH_ROWS: u64 = 100;

const MAKE_SCHEMA: &str = "echo 'CREATE STREAM events PARTITION ON COLUMN id EXPORT TO TARGET far
    (id INTEGER NOT NULL, words VARCHAR(10000 BYTES));' > lake.sql";

/// Returns the number of 10 kB rows. The nightly backlog is three times the memory limit.
fn rows() -> u64 {
    scale(3_000, 40_000)
}

fn settings(destination: Option<&Path>) -> Settings {
    let export = destination
        .map(|path| lake::export("far", path.to_str().expect("a UTF-8 path"), "file_bytes = '8MiB'"));
    let sections = "[limits]\nmemory_bytes = '128MiB'\nstream_rows = 1\n";
    Settings { sections, shell: MAKE_SCHEMA, ..lake::settings(export.unwrap_or_default()) }
}

fn fill(server: &Server) {
    for first in (0..rows()).step_by(BATCH_ROWS as usize) {
        let series = format!("GENERATE_SERIES({first}, {}) AS s(g)", first + BATCH_ROWS - 1);
        let insert = format!("INSERT INTO events SELECT g, REPEAT('xxxxxxxxxx', 1000) FROM {series}");

        // On a busy machine, the writes can outrun a flush.
        let reply =
            wait::until_matches(|| server.http_sql(&insert), |reply| !reply.body.contains("writes_refused"));
        let reply = reply.expect("the backlog leaves memory");
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    wait::until_true(|| has_data_files(server)).expect("the backlog moves to disk");
}

fn has_data_files(server: &Server) -> bool {
    !http::get(server.http, "/metrics").expect("a response").body.contains("tollgate_disk_tier_files 0\n")
}

/// Checks that every row is exported once, in full files, and that the data files are then removed.
fn check_export(server: &Server, destination: &Path) {
    let sum = |lines: &[&serde_json::Value], key: &str| {
        lines.iter().filter_map(|line| line[key].as_u64()).sum::<u64>()
    };
    lake::wait_for(server, "far", "EVENTS", |lines| {
        sum(lines, "rows") == rows() && sum(lines, "lag_rows") == 0
    });
    assert!(lake::files_in(destination).len() as u64 <= 15 + rows() / 500);

    wait::until_true(|| {
        server.post_ok("/api/v1/admin/snapshot", &json!({}));
        !has_data_files(server)
    })
    .expect("the backlog leaves the disk");
}

#[test]
fn backlog_of_unconfigured_target_survives_crash_and_backup() {
    let mut server = Server::with(&settings(None));
    fill(&server);
    server.kill();
    server.restart();

    let page = http::get(server.http, "/api/v1/streams/EVENTS?partition=0&limit=3").unwrap().json();
    assert_eq!((&page["first_offset"], &page["next_offset"]), (&json!(0), &json!(3)));
    programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));

    let destination = tempfile::tempdir().unwrap();
    let mut restored = Server::prepare(&Settings { partitions: 3, ..settings(Some(destination.path())) });
    let mut restore = restored.command(&["restore", "--data-dir", "data", "--partitions", "3"]);
    programs::run(restore.arg(server.data_directory().with_file_name("copy")));
    restored.restart();
    restored.post_ok("/api/v1/admin/promote", "");
    check_export(&restored, destination.path());
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn backlog_survives_snapshot_transfer_and_failover() {
    // A regular file in place of the destination blocks the export.
    let directory = tempfile::tempdir().unwrap();
    let destination = directory.path().join("lake");
    fs::write(&destination, "").unwrap();

    let mut cluster = Cluster::start(&settings(Some(&destination)));
    let leader = cluster.leader();
    let late = (leader + 1) % 3;
    cluster.nodes[late].kill();
    fill(&cluster.nodes[leader]);

    cluster.nodes[late].restart();
    cluster.fail_over();
    if cluster.leader() != late {
        transfer(&cluster.nodes[late], &late.to_string());
    }

    fs::remove_file(&destination).unwrap();
    check_export(&cluster.nodes[late], &destination);
}

#[test]
fn erasure_blanks_stream_rows_in_the_data_files() {
    let mut server = Server::with(&settings(None));
    let schema = "CREATE TABLE pays (who VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN who; CREATE INDEX of_who ON pays (who, at);
        CREATE STREAM outbox PARTITION ON COLUMN shop EXPORT TO TARGET far
            (shop INTEGER NOT NULL, who VARCHAR(20));";
    let policy = "policy = 'pays'\nevent = { table = 'pays', time = 'at' }\nentities.user = 'who'
        otherwise.action = 'PASS'";
    server.post_ok("/api/v1/packs/shop", &json!({ "files": { "schema.sql": schema, "pays.toml": policy } }));

    // Compression leaves these names intact, because they share no substring with other data.
    let erased = "QzXwVuKjHgFy";
    let retained = "MnBpLoRtGcWe";
    let insert = format!("INSERT INTO outbox VALUES (0, '{retained}'), (0, '{erased}'), (0, 'last')");
    server.post_ok("/api/v1/sql", &json!({ "sql": insert }));
    fill(&server);

    let is_on_disk = || {
        let metrics = http::get(server.http, "/metrics").expect("a response").body;
        metrics.contains("tollgate_table_disk_rows{table=\"OUTBOX\"} 2\n")
    };
    wait::until_true(is_on_disk).expect("the first two rows move to disk");
    assert!(run_cli(&server, &["rules", "erase", "shop", "user", erased]).contains("OUTBOX: 1 blanked"));

    server.kill();
    let contents = files::contents(&server.data_directory());
    assert!(!contents.contains(erased) && contents.contains(retained));

    server.restart();
    let result = server.post_ok("/api/v1/sql", &json!({ "sql": "SELECT who FROM outbox" }));
    assert_eq!(result["results"][0]["rows"], json!([[retained], [null], ["last"]]));
}
