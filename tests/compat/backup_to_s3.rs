//! Backups in an S3 server that checks signatures: by the command, and continuously by a node that is killed
//! at each step, loses its store, and loses its leadership. Each is proven by restoring it.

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
use tollgate_config::S3Config;
use tollgate_schema::value::Value;
use tollgate_services::backup::{PointInTime, archive::Archive, restore::Restorable, target};
use tollgate_sys::clock;

const SMALL: &str = "[log]\nsegment_bytes = \"1MiB\"\n";

/// The S3 server, and a directory for credentials and for what is restored.
struct Store {
    service: Service,
    directory: TempDir,
}

impl Store {
    fn credentials_file(&self) -> PathBuf {
        self.directory.path().join("credentials")
    }

    fn write_credentials(&self, secret_key: &str) {
        let key_id = &self.service.words[0];
        let text = format!("[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret_key}\n");
        fs::write(self.credentials_file(), text).unwrap();
    }

    fn config(&self) -> S3Config {
        let endpoint = format!("http://{}", self.service.address);
        S3Config { endpoint, credentials_file: self.credentials_file(), ..S3Config::default() }
    }

    /// Of a node that backs up to a prefix.
    fn settings(&self, prefix: &str, keep: &str) -> Settings {
        let S3Config { endpoint, credentials_file, .. } = self.config();
        let made = format!(
            "[backup]\nto = \"s3://copies/{prefix}\"\nevery_ms = \"200ms\"\nkeep_ms = {keep:?}\n\
             [backup.s3]\nendpoint = {endpoint:?}\ncredentials_file = {credentials_file:?}\n"
        );
        Settings { partitions: 2, more: SMALL, made, ..Settings::default() }
    }

    fn gate(&self, order: &str) -> String {
        http::get(self.service.address, &format!("/_gate/{order}")).unwrap().body
    }

    /// A command of the program, with the keys in its environment.
    fn command(&self, server: &Server, arguments: &[&str]) -> Command {
        let mut command = server.command(arguments);
        command.env("AWS_ENDPOINT_URL", self.config().endpoint).env_remove("AWS_SESSION_TOKEN");
        command.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(&self.service.words));
        command
    }

    fn target(&self, prefix: &str) -> Box<dyn target::Target> {
        target::to_read(&format!("s3://copies/{prefix}").parse().unwrap(), &self.config()).unwrap()
    }

    /// Restores a moment into a data directory; how many rows that has.
    fn restored_rows(&self, prefix: &str, until_us: Option<i64>) -> u64 {
        let (target, data) = (self.target(prefix), tempfile::tempdir_in(&self.directory).unwrap());
        let archive = Archive::open(&*target).unwrap();
        let restorable = Restorable::verify(&archive, until_us, &mut ()).unwrap();
        assert_eq!(restorable.damaged, Vec::<String>::new());
        restorable.write(data.path(), &mut ()).unwrap().rows
    }

    /// Whether the change has come that the gate was told to hold.
    fn is_held(&self) -> bool {
        self.gate("holds") == "true"
    }

    fn wait_until_held(&self) {
        wait::until(|| self.is_held().then_some(())).expect("the change comes");
    }
}

/// The cards that were acknowledged, each a row.
#[derive(Default)]
struct Cards(u64);

impl Cards {
    /// Adds one; a moment after it and before the next.
    fn add(&mut self, server: &Server) -> (i64, u64) {
        self.0 += 1;
        line::new_card(&mut server.connect(), self.0 as i32, 100);
        let moment_us = clock::wall_us();
        wait::until(|| (clock::wall_us() > moment_us).then_some((moment_us, self.0))).unwrap()
    }
}

fn snapshot(server: &Server) {
    assert_eq!(
        http::post(server.http, "/api/v1/admin/snapshot", "application/json", "").unwrap().status,
        200
    );
}

fn metric(server: &Server, name: &str) -> Option<f64> {
    let text = http::get(server.http, "/metrics").unwrap().body;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Waits until the node says that all that it has answered is in a backup.
fn wait_for_backup(server: &Server) {
    wait_for_leaders_backup(std::slice::from_ref(server));
}

/// The same of whichever leads; the others tell of no backup.
fn wait_for_leaders_backup(nodes: &[Server]) {
    let now_s = clock::wall_us() as f64 / 1e6;
    let last_success = |node| metric(node, "tollgate_backup_last_success_timestamp_seconds");
    let is_there =
        || matches!(Vec::from_iter(nodes.iter().filter_map(last_success))[..], [at_s] if at_s > now_s);
    wait::until(|| is_there().then_some(())).expect("a backup is made");
}

fn wait_for_error(server: &Server, part: &str) {
    let status = || -> Json { http::get(server.http, "/api/v1/admin/backup").unwrap().json() };
    let found = wait::until(|| status()["status"]["error"].as_str()?.contains(part).then_some(()));
    assert!(found.is_some(), "{part} is not in {}", status());
    assert_eq!(metric(server, "tollgate_backup_failing"), Some(1.0));
}

fn refusal(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// The server takes seconds to start, so all stories share one.
#[test]
fn backups_in_an_object_store_are_restored() {
    let service = Service::start("object_store.py");
    let store = Store { service, directory: tempfile::tempdir().unwrap() };
    store.write_credentials(&store.service.words[1]);
    the_command_is_killed_at_each_step(&store);
    a_node_is_killed_at_each_step(&store);
    the_store_is_away_and_refuses(&store);
    the_leader_dies(&store);
    what_is_too_old_goes(&store);
}

fn the_command_is_killed_at_each_step(store: &Store) {
    let server = Server::with(&Settings { partitions: 2, more: SMALL, ..Settings::default() });
    let (mut cards, http, place) = (Cards::default(), server.http.to_string(), "s3://copies/by hand");
    let backup = || store.command(&server, &["backup", "--to", place, "--http", &http]);
    let (first_us, _) = cards.add(&server);
    programs::run(&mut backup());
    // The pieces of the log and of snapshots, the manifest, and the removal of what was before.
    let (mut restored, mut was_listed) = (1, Vec::new());
    for step in 1..=6 {
        let (_, rows) = cards.add(&server);
        snapshot(&server);
        store.gate(&format!("hold/{step}"));
        let mut command = backup().stdout(Stdio::null()).spawn().unwrap();
        let is_over =
            wait::until(|| (store.is_held() || command.try_wait().unwrap().is_some()).then_some(()));
        command.kill().and_then(|()| command.wait()).unwrap();
        store.gate("open");
        let before = std::mem::replace(&mut restored, store.restored_rows("by hand", None));
        assert!(is_over.is_some() && [before, rows].contains(&restored), "step {step}: {restored} rows");
        was_listed.push(restored == rows);
        if step == 1 {
            let until = PointInTime(first_us).to_string();
            let restore = ["restore", "--from", place, "--data-dir", "first", "--until", &until];
            assert!(programs::run(&mut store.command(&server, &restore)).contains(": 1 rows in 1 tables"));
        }
    }
    assert!(was_listed.contains(&false) && was_listed.contains(&true), "{was_listed:?}");
    programs::run(&mut backup());
    assert_eq!(store.target("by hand").list("backups").unwrap().len(), 1);

    let error = refusal(backup().env("AWS_SECRET_ACCESS_KEY", "hidden"));
    assert!(error.contains("check the credentials") && !error.contains("hidden"), "{error}");
    let error = refusal(&mut store.command(&server, &["restore", "s3://copies/nothing"]));
    assert!(error.contains("there is no whole backup in s3://copies/nothing"), "{error}");
    let target = store.target("by hand");
    let (name, _) =
        target.list("pieces").unwrap().into_iter().rfind(|(name, _)| name.contains(".log")).unwrap();
    target.put(&name, b"damaged").unwrap();
    let error = refusal(&mut store.command(&server, &["restore", place]));
    assert!(error.contains(&format!("{name} in {place} is damaged")), "{error}");
}

fn a_node_is_killed_at_each_step(store: &Store) {
    let (mut server, mut cards) = (Server::prepare(&store.settings("killed", "1h")), Cards::default());
    // In its first backup.
    store.gate("hold/1");
    server.restart();
    store.wait_until_held();
    server.kill();
    store.gate("open");
    let mut moments = Vec::new();
    for step in 1..=8 {
        server.restart();
        moments.push(cards.add(&server));
        wait_for_backup(&server);
        store.gate(&format!("hold/{step}"));
        moments.push(cards.add(&server));
        snapshot(&server);
        store.wait_until_held();
        server.kill();
        store.gate("open");
        let rows = store.restored_rows("killed", None);
        assert!((cards.0 - 1..=cards.0).contains(&rows), "step {step}: {rows} rows of {}", cards.0);
    }
    server.restart();
    wait_for_backup(&server);
    for (moment_us, rows) in moments.into_iter().step_by(5) {
        assert_eq!(store.restored_rows("killed", Some(moment_us)), rows, "while the node goes on");
    }
    server.kill();

    // A node that is started on what was restored has it all, and goes on with the same backups.
    fs::remove_dir_all(server.data_directory()).unwrap();
    programs::run(&mut store.command(&server, &["restore", "s3://copies/killed", "--data-dir", "data"]));
    server.restart();
    let count = [Value::Varchar("SELECT COUNT(*) FROM cards".to_string())];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(cards.0 as i64)));
    cards.add(&server);
    wait_for_backup(&server);
    assert_eq!(store.restored_rows("killed", None), cards.0);
}

fn the_store_is_away_and_refuses(store: &Store) {
    let (server, mut cards) = (Server::with(&store.settings("away", "1h")), Cards::default());
    wait_for_backup(&server);
    store.gate("away");
    wait_for_error(&server, "503 ServiceUnavailable");
    let (moment_us, _) = cards.add(&server);
    store.write_credentials("hidden");
    store.gate("open");
    wait_for_error(&server, "check the credentials");
    cards.add(&server);
    store.write_credentials(&store.service.words[1]);
    wait_for_backup(&server);
    wait::until(|| metric(&server, "tollgate_backup_failing").filter(|is| *is == 0.0)).expect("all is well");
    assert_eq!([Some(moment_us), None].map(|until_us| store.restored_rows("away", until_us)), [1, 2]);
    let log = server.wait_for_log("there is no new backup");
    assert!(!log.contains("hidden"), "{log}");
    assert!(!log.contains(&store.service.words[1]), "{log}");

    let other = Server::with(&store.settings("away", "1h"));
    wait_for_error(&other, "s3://copies/away has backups of another node's data");
    let by_hand = ["backup", "s3://copies/away", "--http", &server.http.to_string()];
    assert!(refusal(&mut store.command(&server, &by_hand)).contains("has the continuous backup"));
}

fn the_leader_dies(store: &Store) {
    let mut cluster = Cluster::start(&Settings { more: "", ..store.settings("cluster", "1h") });
    let (mut cards, first) = (Cards::default(), cluster.leader());
    let mut moments = vec![cards.add(&cluster.nodes[first])];
    wait_for_leaders_backup(&cluster.nodes);
    // This one is in no backup of the node that answered it.
    store.gate("away");
    moments.push(cards.add(&cluster.nodes[first]));
    cluster.fail_over();
    store.gate("open");
    let second = cluster.leader();
    moments.push(cards.add(&cluster.nodes[second]));
    wait_for_leaders_backup(&cluster.nodes);
    drop(cluster);
    for (moment_us, rows) in moments {
        assert_eq!(store.restored_rows("cluster", Some(moment_us)), rows);
    }
}

fn what_is_too_old_goes(store: &Store) {
    let (mut server, mut cards) = (Server::with(&store.settings("short", "200ms")), Cards::default());
    let target = store.target("short");
    let pieces = || target.list("pieces").unwrap().into_iter().map(|(name, _)| name);
    cards.add(&server);
    snapshot(&server);
    let old = wait::until(|| pieces().find(|name| name.contains(".snapshot"))).expect("it is copied");
    for _ in 0..2 {
        cards.add(&server);
        snapshot(&server);
    }
    wait::until(|| pieces().all(|name| name != old).then_some(())).expect("the old snapshot goes");
    server.kill();
    assert_eq!(store.restored_rows("short", None), cards.0);
}
