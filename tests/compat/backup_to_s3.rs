//! Tests manual and continuous backups against an S3 server that verifies request signatures. The scenarios
//! inject crashes, outages and failovers, and then check the backup by restoring it.

use crate::{
    compat::tools::Service,
    support::{Server, Settings, cluster::Cluster, http, line, programs, wait},
};
use serde_json::Value as Json;
use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
};
use tempfile::TempDir;
use tollgate_backup::{PointInTime, archive::Archive, restore::Restorable, target};
use tollgate_config::S3Config;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

const SMALL_SEGMENTS: &str = "[log]\nsegment_bytes = \"1MiB\"\n";

/// An S3 server, with a temporary directory for credentials and restored data.
struct Store {
    service: Service,
    directory: TempDir,
}

impl Store {
    fn credentials_file(&self) -> PathBuf {
        self.directory.path().join("credentials")
    }

    fn write_credentials(&self, secret_key: &str) {
        let key_id = &self.service.startup_values[0];
        let text = format!("[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret_key}\n");
        fs::write(self.credentials_file(), text).unwrap();
    }

    fn config(&self) -> S3Config {
        let endpoint = format!("http://{}", self.service.address);
        S3Config { endpoint, credentials_file: self.credentials_file(), ..S3Config::default() }
    }

    /// Returns the settings for a node that backs up continuously to `prefix`.
    fn settings(&self, prefix: &str, keep: &str) -> Settings {
        let S3Config { endpoint, credentials_file, .. } = self.config();
        let backup_config = format!(
            "[backup]\nto = \"s3://copies/{prefix}\"\nevery_ms = \"200ms\"\nkeep_ms = {keep:?}\n\
             [backup.s3]\nendpoint = {endpoint:?}\ncredentials_file = {credentials_file:?}\n"
        );

        Settings {
            partitions: 2,
            sections: SMALL_SEGMENTS,
            dynamic_sections: backup_config,
            ..Settings::default()
        }
    }

    /// Controls fault injection. See `object_store.py` for the actions.
    fn gate(&self, action: &str) -> String {
        http::get(self.service.address, &format!("/_gate/{action}")).unwrap().body
    }

    /// Returns a `tollgate` command with the S3 credentials in its environment.
    fn command(&self, server: &Server, arguments: &[&str]) -> Command {
        let mut command = server.command(arguments);
        command.env("AWS_ENDPOINT_URL", self.config().endpoint).env_remove("AWS_SESSION_TOKEN");
        command.envs(
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(&self.service.startup_values),
        );
        command
    }

    fn target(&self, prefix: &str) -> Box<dyn target::Target> {
        target::open_for_read(&format!("s3://copies/{prefix}").parse().unwrap(), &self.config()).unwrap()
    }

    /// Restores to `until_us`, or to the latest backup, and returns the number of rows.
    fn restored_rows(&self, prefix: &str, until_us: Option<i64>) -> u64 {
        let target = self.target(prefix);
        let data = tempfile::tempdir_in(&self.directory).unwrap();
        let archive = Archive::open(&*target).unwrap();
        let restorable = Restorable::verify(&archive, until_us, &mut ()).unwrap();
        assert_eq!(restorable.corrupt, Vec::<String>::new());
        restorable.write(data.path(), &mut ()).unwrap().rows
    }

    /// Returns whether the store is withholding the response to the write selected by `hold/N`.
    fn is_held(&self) -> bool {
        self.gate("holds") == "true"
    }

    fn wait_until_held(&self) {
        wait::until_true(|| self.is_held()).expect("timed out waiting for the held write");
    }
}

/// The number of acknowledged card inserts.
#[derive(Default)]
struct Cards(u64);

impl Cards {
    /// Inserts a card. Returns a timestamp between this insert and the next, and the new row count.
    fn add(&mut self, server: &Server) -> (i64, u64) {
        self.0 += 1;
        line::new_card(&mut server.connect(), self.0 as i32, 100);
        let timestamp_us = clock::wall_us();
        wait::until_true(|| clock::wall_us() > timestamp_us).unwrap();
        (timestamp_us, self.0)
    }
}

fn snapshot(server: &Server) {
    assert_eq!(server.post("/api/v1/admin/snapshot", "").status, 200);
}

fn metric(server: &Server, name: &str) -> Option<f64> {
    let text = http::get(server.http, "/metrics").unwrap().body;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Waits until the node has backed up all acknowledged writes.
fn wait_for_backup(server: &Server) {
    wait_for_leaders_backup(std::slice::from_ref(server));
}

/// Waits until the leader has backed up all acknowledged writes. No other node may report a backup.
fn wait_for_leaders_backup(nodes: &[Server]) {
    let now_s = clock::wall_us() as f64 / 1e6;
    let last_success = |node| metric(node, "tollgate_backup_last_success_timestamp_seconds");
    let is_backed_up =
        || matches!(Vec::from_iter(nodes.iter().filter_map(last_success))[..], [at_s] if at_s > now_s);
    wait::until_true(is_backed_up).expect("timed out waiting for a backup");
}

fn wait_for_error(server: &Server, part: &str) {
    let status = || -> Json { http::get(server.http, "/api/v1/admin/backup").unwrap().json() };
    let found = wait::until(|| status()["status"]["error"].as_str()?.contains(part).then_some(()));
    assert!(found.is_some(), "{part} is not in {}", status());
    assert_eq!(metric(server, "tollgate_backup_failing"), Some(1.0));
}

fn run_failing(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// The scenarios share one S3 server because it takes seconds to start.
#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn s3_backups_are_restorable_after_faults() {
    let service = Service::start("object_store.py");
    let store = Store { service, directory: tempfile::tempdir().unwrap() };
    store.write_credentials(&store.service.startup_values[1]);

    kill_command_at_each_step(&store);
    kill_node_at_each_step(&store);
    recover_from_outage_and_bad_credentials(&store);
    continue_after_failover(&store);
    delete_expired_backups(&store);
}

fn kill_command_at_each_step(store: &Store) {
    let server = Server::with(&Settings { partitions: 2, sections: SMALL_SEGMENTS, ..Settings::default() });
    let mut cards = Cards::default();
    let http = server.http.to_string();
    let location = "s3://copies/by hand";
    let backup = || store.command(&server, &["backup", "--to", location, "--url", &http]);
    let (first_us, _) = cards.add(&server);
    programs::run(&mut backup());

    // The steps cover uploading the log, snapshots and manifest, and deleting the previous backup.
    let mut restored = 1;
    let mut was_complete = Vec::new();
    for step in 1..=6 {
        let (_, rows) = cards.add(&server);
        snapshot(&server);
        store.gate(&format!("hold/{step}"));

        let mut command = backup().stdout(Stdio::null()).spawn().unwrap();
        let held_or_exited = wait::until_true(|| store.is_held() || command.try_wait().unwrap().is_some());
        command.kill().unwrap();
        command.wait().unwrap();
        store.gate("open");

        let before = std::mem::replace(&mut restored, store.restored_rows("by hand", None));
        assert!(
            held_or_exited.is_some() && [before, rows].contains(&restored),
            "step {step}: {restored} rows"
        );

        was_complete.push(restored == rows);
        if step == 1 {
            let until = PointInTime(first_us).to_string();
            let restore = ["restore", "--from", location, "--data-dir", "first", "--until", &until];
            assert!(programs::run(&mut store.command(&server, &restore)).contains(": 1 row in 1 table"));
        }
    }
    assert!(was_complete.contains(&false) && was_complete.contains(&true), "{was_complete:?}");

    programs::run(&mut backup());
    assert_eq!(store.target("by hand").list("backups").unwrap().len(), 1);

    let error = run_failing(backup().env("AWS_SECRET_ACCESS_KEY", "hidden"));
    assert!(error.contains("check the credentials") && !error.contains("hidden"), "{error}");

    let error = run_failing(&mut store.command(&server, &["restore", "s3://copies/nothing"]));
    assert!(error.contains("no complete backup found in s3://copies/nothing"), "{error}");

    let target = store.target("by hand");
    let (name, _) =
        target.list("pieces").unwrap().into_iter().rfind(|(name, _)| name.contains(".log")).unwrap();
    target.put(&name, b"damaged").unwrap();
    let error = run_failing(&mut store.command(&server, &["restore", location]));
    assert!(error.contains(&format!("{name} in {location} is corrupt")), "{error}");
}

fn kill_node_at_each_step(store: &Store) {
    let mut server = Server::prepare(&store.settings("killed", "1h"));
    let mut cards = Cards::default();
    // Kill the node during its first backup.
    store.gate("hold/1");
    server.restart();
    store.wait_until_held();
    server.kill();
    store.gate("open");

    let mut restore_points = Vec::new();
    for step in 1..=8 {
        server.restart();
        restore_points.push(cards.add(&server));
        wait_for_backup(&server);

        store.gate(&format!("hold/{step}"));
        restore_points.push(cards.add(&server));
        snapshot(&server);
        store.wait_until_held();
        server.kill();
        store.gate("open");

        let rows = store.restored_rows("killed", None);
        assert!((cards.0 - 1..=cards.0).contains(&rows), "step {step}: {rows} rows of {}", cards.0);
    }

    server.restart();
    wait_for_backup(&server);
    for (timestamp_us, rows) in restore_points.into_iter().step_by(5) {
        assert_eq!(
            store.restored_rows("killed", Some(timestamp_us)),
            rows,
            "restore while the node is running"
        );
    }
    server.kill();

    // A restored node has all rows and, once promoted, continues to back up to the same location.
    fs::remove_dir_all(server.data_directory()).unwrap();
    programs::run(&mut store.command(&server, &["restore", "s3://copies/killed", "--data-dir", "data"]));
    server.restart();
    let count = [Value::Varchar("SELECT COUNT(*) FROM cards".to_string())];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(cards.0 as i64)));

    server.post_ok("/api/v1/admin/promote", "");
    cards.add(&server);
    wait_for_backup(&server);
    assert_eq!(store.restored_rows("killed", None), cards.0);
}

fn recover_from_outage_and_bad_credentials(store: &Store) {
    let server = Server::with(&store.settings("away", "1h"));
    let mut cards = Cards::default();
    wait_for_backup(&server);

    store.gate("away");
    wait_for_error(&server, "503 ServiceUnavailable");
    let (timestamp_us, _) = cards.add(&server);

    store.write_credentials("hidden");
    store.gate("open");
    wait_for_error(&server, "check the credentials");

    cards.add(&server);
    store.write_credentials(&store.service.startup_values[1]);
    wait_for_backup(&server);
    wait::until(|| metric(&server, "tollgate_backup_failing").filter(|value| *value == 0.0))
        .expect("backups did not recover");
    assert_eq!([Some(timestamp_us), None].map(|until_us| store.restored_rows("away", until_us)), [1, 2]);

    let log = server.wait_for_log("backup upload failed and will be retried");
    assert!(!log.contains("hidden"), "{log}");
    assert!(!log.contains(&store.service.startup_values[1]), "{log}");

    let other = Server::with(&store.settings("away", "1h"));
    wait_for_error(&other, "s3://copies/away contains backups of another database");
    let manual_backup = ["backup", "s3://copies/away", "--url", &server.http.to_string()];
    assert!(
        run_failing(&mut store.command(&server, &manual_backup))
            .contains("is used for a node's continuous backup")
    );
}

fn continue_after_failover(store: &Store) {
    let mut cluster = Cluster::start(&Settings { sections: "", ..store.settings("cluster", "1h") });
    let mut cards = Cards::default();
    let first = cluster.leader();
    let mut restore_points = vec![cards.add(&cluster.nodes[first])];
    wait_for_leaders_backup(&cluster.nodes);

    // The first leader acknowledges this insert but cannot back it up.
    store.gate("away");
    restore_points.push(cards.add(&cluster.nodes[first]));
    cluster.fail_over();
    store.gate("open");

    let second = cluster.leader();
    restore_points.push(cards.add(&cluster.nodes[second]));
    wait_for_leaders_backup(&cluster.nodes);
    drop(cluster);

    for (timestamp_us, rows) in restore_points {
        assert_eq!(store.restored_rows("cluster", Some(timestamp_us)), rows);
    }
}

fn delete_expired_backups(store: &Store) {
    let mut server = Server::with(&store.settings("short", "200ms"));
    let mut cards = Cards::default();
    let target = store.target("short");
    let pieces = || target.list("pieces").unwrap().into_iter().map(|(name, _)| name);
    cards.add(&server);
    snapshot(&server);

    let old =
        wait::until(|| pieces().find(|name| name.contains(".snapshot"))).expect("no snapshot was uploaded");
    for _ in 0..2 {
        cards.add(&server);
        snapshot(&server);
    }

    wait::until_true(|| pieces().all(|name| name != old)).expect("the old snapshot was not deleted");
    server.kill();
    assert_eq!(store.restored_rows("short", None), cards.0);
}
