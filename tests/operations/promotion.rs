//! The silence of a restored copy until it is promoted. Webhooks and import offsets are tested with their
//! features.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli, transfer},
    http, lake, programs, wait,
};
use serde_json::{Value as Json, json};
use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};
use tollgate_backup::PointInTime;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// Returns settings with a continuous backup and a Parquet export, which both write below `outside`.
fn settings(outside: &Path) -> Settings {
    let export = lake::export("lake", outside.join("lake").to_str().unwrap(), "");
    lake::settings(format!("{export}[backup]\nto = {:?}\nevery_ms = 100\n", outside.join("backup")))
}

fn get(server: &Server, path: &str) -> Json {
    http::get(server.http, &format!("/api/v1/{path}")).unwrap().json()
}

/// Waits for a backup that starts after this call, and returns a time that it covers.
fn wait_for_backup(server: &Server) -> i64 {
    let now_us = clock::wall_us();
    let is_done = || get(server, "admin/backup")["status"]["last_success_us"].as_i64() > Some(now_us);
    wait::until_true(is_done).expect("a backup succeeds");
    now_us
}

/// Runs and stops a database that exports and backs up three events. Returns a time in its backup.
fn run_original(outside: &Path) -> i64 {
    let mut original = Server::with(&settings(outside));
    assert!(run_cli(&original, &["promote"]).contains("nothing changed"));

    lake::add_events(&original, 0..3);
    lake::wait_for_events(&original, "lake", 3);
    let covered_us = wait_for_backup(&original);
    assert!(original.stop().success());
    covered_us
}

fn restore(server: &Server, outside: &Path, options: &[&str]) {
    let mut command = server.command(&["restore", "--data-dir", "data"]);
    let output = programs::run(command.arg(outside.join("backup")).args(options));
    assert!(output.contains("the copy waits to be promoted"), "{output}");
}

fn files(outside: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths = lake::files_in(outside);
    paths.sort();
    Vec::from_iter(paths.into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())))
}

fn assert_waiting(server: &Server) {
    let is_waiting = |health: &Json| health["awaits_promotion"] == true && health["status"] == "degraded";
    wait::until_matches(|| get(server, "health"), is_waiting).expect("the health check reports the wait");
    assert!(run_cli(server, &["status"]).contains("until you run `tollgate promote`"));
    assert!(http::get(server.http, "/metrics").unwrap().body.contains("\ntollgate_awaits_promotion 1\n"));
}

#[test]
fn restored_copy_is_silent_across_restarts_and_catches_up_when_promoted() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    run_original(outside);
    let before = files(outside);

    let mut copy = Server::prepare(&settings(outside));
    restore(&copy, outside, &[]);
    for id in 3..5 {
        copy.restart();
        assert_waiting(&copy);
        lake::add_events(&copy, id..id + 1);

        // Together, the pauses exceed the ten intervals after which another node may take over the backup.
        wait::pause(Duration::from_millis(700));
        copy.kill();
    }
    assert!(files(outside) == before, "the copy wrote to a destination");

    copy.restart();
    assert!(run_cli(&copy, &["promote"]).starts_with("promoted"));
    lake::wait_for_events(&copy, "lake", 5);
    wait_for_backup(&copy);

    copy.kill();
    copy.restart();
    assert_eq!(get(&copy, "health")["awaits_promotion"], false);
    wait_for_backup(&copy);

    // The backup contains the promotion, which must not apply to the next copy.
    let mut next = Server::prepare(&settings(outside));
    restore(&next, outside, &[]);
    next.restart();
    assert_waiting(&next);
    assert_eq!(next.volt_sql("SELECT COUNT(*) FROM events"), Some(Value::BigInt(5)));
}

#[test]
fn restored_copy_does_not_contact_the_brokers_of_its_exports() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    run_original(outside);

    let broker = TcpListener::bind("127.0.0.1:0").unwrap();
    broker.set_nonblocking(true).unwrap();
    let address = broker.local_addr().unwrap();
    let export = format!("[[export]]\nname = \"far\"\nbrokers = \"{address}\"\nstreams = [\"events\"]\n");

    let mut copy = Server::prepare(&lake::settings(export));
    restore(&copy, outside, &[]);
    copy.restart();
    lake::add_events(&copy, 3..5);
    assert_waiting(&copy);
    wait::pause(Duration::from_secs(1));
    assert!(broker.accept().is_err(), "the copy connected to the broker");

    run_cli(&copy, &["promote"]);
    wait::until_true(|| broker.accept().is_ok()).expect("the export starts");
}

#[test]
fn manual_backup_of_a_copy_replaces_no_other_backup() {
    let outside = tempfile::tempdir().unwrap();
    let location = outside.path().join("backup");
    let back_up = |server: &Server, location: &Path| {
        let mut command = server.command(&["backup", "--url", &server.http.to_string()]);
        command.arg(location).output().unwrap()
    };

    let original = Server::with(&lake::settings(String::new()));
    assert!(back_up(&original, &location).status.success());
    let before = files(&location);

    let mut copy = Server::prepare(&lake::settings(String::new()));
    restore(&copy, outside.path(), &[]);
    copy.restart();
    assert_waiting(&copy);

    let refusal = String::from_utf8(back_up(&copy, &location).stderr).unwrap();
    assert!(refusal.contains("is a restored copy") && files(&location) == before, "{refusal}");
    assert!(back_up(&copy, &outside.path().join("empty")).status.success());

    run_cli(&copy, &["promote"]);
    assert!(back_up(&copy, &location).status.success());
}

#[test]
fn continuous_backup_starts_again_in_a_replaced_directory() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    let server = Server::with(&settings(outside));
    wait_for_backup(&server);

    std::fs::rename(outside.join("backup"), outside.join("old")).unwrap();
    lake::add_events(&server, 0..3);
    wait_for_backup(&server);

    let mut copy = Server::prepare(&settings(outside));
    drop(server);
    restore(&copy, outside, &[]);
    copy.restart();
    assert_eq!(copy.volt_sql("SELECT COUNT(*) FROM events"), Some(Value::BigInt(3)));
}

#[test]
fn point_in_time_and_repartitioned_copies_await_promotion() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    let until = PointInTime(run_original(outside)).to_string();

    for (partitions, options) in [(2, ["--until", &until]), (3, ["--partitions", "3"])] {
        let mut copy = Server::prepare(&Settings { partitions, ..settings(outside) });
        restore(&copy, outside, &options);
        copy.restart();
        assert_waiting(&copy);
    }
}

#[test]
fn erasure_does_not_wait_for_the_withheld_backup() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    run_original(outside);

    let mut copy = Server::prepare(&settings(outside));
    restore(&copy, outside, &[]);
    copy.restart();

    let schema = "CREATE TABLE pays (who VARCHAR(9) NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9) NOT NULL);
        PARTITION TABLE pays ON COLUMN who; CREATE INDEX pays_of_payer ON pays (who, at);";
    let policy = "policy = 'pay'\nevent = { table = 'pays', time = 'at', id = 'id' }\n\
        entities = { payer = 'who' }\nhttp = { path = '/pay' }\notherwise = { action = 'PASS' }";
    copy.post_ok("/api/v1/packs/shop", &json!({ "files": { "schema.sql": schema, "pay.toml": policy } }));
    copy.post_ok("/pay", &json!({ "who": "ann", "id": "1" }));

    run_cli(&copy, &["rules", "erase", "shop", "payer", "ann"]);
    assert_eq!(copy.volt_sql("SELECT COUNT(*) FROM pays"), Some(Value::BigInt(0)));
    assert_waiting(&copy);
}

#[test]
fn cluster_founded_from_a_restore_is_silent_across_failovers() {
    let outside = tempfile::tempdir().unwrap();
    let outside = outside.path();
    run_original(outside);
    let before = files(outside);

    let mut cluster = Cluster::prepare(3, &settings(outside));
    restore(&cluster.nodes[0], outside, &[]);
    cluster.bootstrap();
    cluster.fail_over();

    // Only the first node has the restored directory.
    if cluster.leader() == 0 {
        transfer(&cluster.nodes[0], "1");
    }
    let leader = cluster.leader();
    lake::add_events(&cluster.nodes[leader], 3..5);
    cluster.nodes.iter().for_each(assert_waiting);
    assert!(files(outside) == before, "the copy wrote to a destination");

    assert!(run_cli(&cluster.nodes[0], &["promote"]).starts_with("promoted"));
    lake::wait_for_events(&cluster.nodes[leader], "lake", 5);

    // The restored directory does not silence the cluster again.
    transfer(&cluster.nodes[0], "0");
    wait_for_backup(&cluster.nodes[0]);
    for node in &cluster.nodes {
        wait::until_true(|| get(node, "health")["awaits_promotion"] == false).expect("every node notices");
    }
}
