//! Writes the bank of the current version, or of the executable that `RELEASED_TOLLGATE` names:
//!
//! ```sh
//! cargo test --workspace --test all -- --ignored write_release_fixture
//! ```
//!
//! The first two rounds end with a snapshot, which moves rows to data files. The third exists only in the
//! write-ahead log. The servers are killed while a deployment is pending.

use super::{
    CELL, FIRST_RELEASE, ROUNDS, VISITS, get, home, observe, order, prepare_cluster, prepare_node, requests,
    set_boot_time, settings, sql, time_of, transfer, withdraw,
};
use crate::{
    golden::releases::{directory, generate::archive},
    support::{
        Server, Settings,
        faults::{self, Fault},
        programs, wait,
    },
};
use serde_json::{Value as Json, json};
use std::{
    env, fs,
    path::{Path, PathBuf},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const DDL: &str = "
CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL, branch INTEGER);
PARTITION TABLE accounts ON COLUMN id;
CREATE TABLE journal (account BIGINT NOT NULL, at TIMESTAMP NOT NULL, memo VARCHAR(16), cents BIGINT NOT NULL);
PARTITION TABLE journal ON COLUMN account;
CREATE INDEX journal_of_account ON journal (account, at);
ALTER TABLE journal SET TIERED;
CREATE TABLE task_runs (task VARCHAR(16) NOT NULL);
CREATE TABLE leftovers (id BIGINT PRIMARY KEY);
PARTITION TABLE leftovers ON COLUMN id;
CREATE PROCEDURE deposit PARTITION ON TABLE accounts COLUMN id AS BEGIN
  UPDATE accounts SET balance = balance + $2 WHERE id = $1;
  INSERT INTO journal (account, at, cents) VALUES ($1, NOW, $2);
  SELECT balance FROM accounts WHERE id = $1;
END;
CREATE PROCEDURE move_money PARTITION ON TABLE accounts COLUMN id AS BEGIN
  UPDATE accounts SET balance = balance - $3 WHERE id = $1;
  UPDATE accounts SET balance = balance + $3 WHERE id = $2;
  INSERT INTO journal (account, at, cents) VALUES ($1, NOW, $3);
END;
CREATE PROCEDURE collect_fee AS BEGIN
  UPDATE accounts SET balance = balance - 1 WHERE id = $1;
  UPDATE accounts SET balance = balance + 1 WHERE id = 9;
  SELECT balance FROM accounts WHERE id = 9;
END;
CREATE PROCEDURE count_run AS INSERT INTO task_runs VALUES (?);
CREATE DIRECTED PROCEDURE sweep AS DELETE FROM leftovers;
CREATE TASK hourly ON SCHEDULE EVERY 1 HOURS PROCEDURE count_run WITH ('hourly');
CREATE TASK weekly ON SCHEDULE EVERY 7 DAYS PROCEDURE count_run WITH ('weekly');
CREATE TASK sweeper ON SCHEDULE EVERY 1 HOURS PROCEDURE sweep RUN ON PARTITIONS";

/// Changes to tables whose rows are already on disk.
const ALTERATIONS: &str = "
ALTER TABLE transfers ADD COLUMN channel VARCHAR(8) DEFAULT 'web';
ALTER TABLE journal DROP COLUMN memo;
ALTER TABLE journal ADD COLUMN currency VARCHAR(3) DEFAULT 'EUR' NOT NULL;
ALTER TABLE accounts ALTER COLUMN branch TYPE BIGINT;
ALTER STREAM decided ADD COLUMN remark VARCHAR(8)";

/// Prefixes of the tables that must have rows in data files.
const TABLES_ON_DISK: [&str; 6] =
    ["TRANSFERS", "TAPS", "JOURNAL", "VISITS", "TOLLGATE_COPY_", "TOLLGATE_DECISIONS_OF_TRANSFERS"];

const BACKUP: &str = "[backup]\nto = 'backup'\nevery_ms = '200ms'\n";

#[test]
#[ignore = "writes to the source tree; run it by name for a release"]
fn write_release_fixture_of_standalone_node() {
    let output = create_output("standalone");
    let mut servers = [prepare_node(released_settings(), BACKUP)];
    set_boot_time(&servers, 60);
    servers[0].restart();

    create_objects(&servers[0]);
    for round in 0..ROUNDS {
        fill(&servers, round);
    }
    hold_deployment(&servers);

    let [server] = &mut servers;
    record(server, &output);
    server.pause();
    archive(&home(server), "backup", &output);
    server.resume();

    // The backup has a backfill that has not begun. Stop the one in the data directory halfway.
    faults::set(server, Fault::None);
    let progress = wait::until_matches(|| pending(server), |pending| pending["rows_done"] != 0).unwrap();
    server.kill();
    assert!(progress["rows_done"].as_u64().is_some_and(|rows| rows < VISITS as u64 / 2), "{progress}");

    archive_data(server, &output);
}

#[test]
#[ignore = "writes to the source tree; run it by name for a release"]
fn write_release_fixture_of_cluster() {
    let output = create_output("cluster");
    let shared = tempfile::tempdir().unwrap();
    let backup = BACKUP.replace("'backup'", &format!("{:?}", shared.path().join("backup")));
    let mut cluster = prepare_cluster(released_settings(), &backup);

    // Members store the addresses of their peers, so these must not be ports that tests use.
    for (address, port) in cluster.peer_ports.iter().zip(31_001..) {
        for node in &cluster.nodes {
            node.change_config(&address.to_string(), &format!("127.0.0.1:{port}"));
        }
    }
    set_boot_time(&cluster.nodes, 60);
    cluster.bootstrap();

    create_objects(&cluster.nodes[0]);
    for round in 0..ROUNDS {
        // The backup then continues the log of an earlier leader.
        if round == ROUNDS - 1 {
            let leader = cluster.leader();
            wait_for_backup(&cluster.nodes[leader]);
            cluster.fail_over();
            cluster.leader();
        }
        fill(&cluster.nodes, round);
    }
    hold_deployment(&cluster.nodes);

    let leader = cluster.leader();
    record(&cluster.nodes[leader], &output);
    for node in &mut cluster.nodes {
        node.kill();
    }

    archive(shared.path(), "backup", &output);
    for (name, node) in cluster.nodes.iter().enumerate() {
        // A member rejects a copy of a directory that has this file.
        fs::remove_file(node.data_directory().join("birth")).unwrap();

        let member = output.join(name.to_string());
        fs::create_dir(&member).unwrap();
        archive_data(node, &member);
    }
}

#[test]
#[ignore = "writes to the source tree; run it by name for a release"]
fn write_release_fixture_of_cell() {
    let output = create_output("cell");
    let mut servers = [prepare_node(released_settings(), CELL)];
    set_boot_time(&servers, 60);

    let [server] = &mut servers;
    server.restart();
    run(server, "deploy", &pack("branch"));
    for round in 0..2 {
        if round == 1 {
            server.post_ok("/api/v1/admin/snapshot", &json!({}));
        }
        for account in 0..8 {
            withdraw(server, account, &format!("{account}-{round}"));
        }
    }

    server.kill();
    archive_data(server, &output);
}

fn released_settings() -> Settings {
    let settings = settings(2);
    let program = env::var_os("RELEASED_TOLLGATE").map_or(settings.program.clone(), PathBuf::from);
    Settings { program, ..settings }
}

fn create_output(name: &str) -> PathBuf {
    let output = directory().join(VERSION).join("bank").join(name);
    assert!(!output.exists(), "{} exists; delete it only if that version is unpublished", output.display());

    fs::create_dir_all(&output).unwrap();
    output
}

fn pack(name: &str) -> PathBuf {
    directory().join("bank/packs").join(name)
}

/// Runs `tollgate rules ACTION` for a pack.
fn run(server: &Server, action: &str, pack: &Path) {
    programs::run(server.command(&["rules", action, "--url", &server.http.to_string()]).arg(pack));
}

/// Returns the files of a pack's active version, with a replacement in one of them.
fn edited_files(server: &Server, pack: &str, file: &str, [from, to]: [&str; 2]) -> Json {
    let mut files = server.post_ok(&format!("/api/v1/packs/{pack}/pull"), &json!({}))["files"].take();
    let text = files[file].as_str().unwrap();
    assert!(text.contains(from), "{text}");

    files[file] = text.replace(from, to).into();
    json!({ "files": files })
}

fn create_objects(server: &Server) {
    sql(server, DDL);
    sql(server, "INSERT INTO accounts SELECT n, 1000, n FROM generate_series(0, 9) AS g(n)");
    sql(server, "INSERT INTO leftovers SELECT n FROM generate_series(0, 9) AS g(n)");

    run(server, "deploy", &pack("bank"));
    let shadow = edited_files(server, "bank", "transfer.toml", ["risk > 0.5", "risk > 0.1"]);
    server.post_ok("/api/v1/packs/bank/shadow", &shadow);

    run(server, "deploy", &pack("visits"));
    let numbers = format!("generate_series(1, {VISITS}) AS g(n)");
    sql(server, &format!("INSERT INTO visits SELECT MOD(n, 100), NOW, 1 FROM {numbers}"));

    if VERSION == FIRST_RELEASE {
        run(server, "deploy", &pack("legacy"));
        assert_eq!(order(server, "/checkout", "bought", 600), "APPROVE");
        assert_eq!(order(server, "/payout", "paid", 100), "REVIEW");
    }
}

/// Adds one round of data through the first node.
fn fill(nodes: &[Server], round: usize) {
    let server = &nodes[0];
    for request in requests(round) {
        request.send(server);
    }

    let import = json!({
        "columns": ["account", "id", "at", "device", "cents", "action", "label"],
        "rows": [["frank", format!("imported-{round}"), time_of(round, 20), "shared", 7, "APPROVE", "fraud"]],
        "label_delay": "1m",
    });
    assert_eq!(server.post_ok("/api/v1/packs/bank/policies/transfer/import", &import)["imported"], 1);

    // Rules see Bob's labels only from the next day on.
    let labels = json!([
        [format!("alice-{round}"), "fraud"],
        [format!("bob-{round}"), "fraud", "2020-01-02T12:00:00Z"],
    ]);
    server.post_ok("/api/v1/packs/bank/policies/transfer/labels", &json!({ "labels": labels }));
    edit_events(server, round);

    if round == 0 {
        transfer("mallory", "erased", &time_of(0, 40), 100).send(server);
        flush(nodes);
        sql(server, ALTERATIONS);
    }
    if round == 1 {
        let subject = json!({ "entity": "customer", "key": "mallory" });
        let erased = server.post("/api/v1/packs/bank/erase", &subject);
        assert!(erased.status == 200 && !erased.body.contains("\"error\""), "{}", erased.body);
        flush(nodes);
    }
}

/// Changes events with SQL, which leaves their decisions as they are.
fn edit_events(server: &Server, round: usize) {
    let at = time_of(round, 30);
    for statement in [
        format!("UPDATE transfers SET cents = 150, label = 'fraud' WHERE id = 'carol-{round}'"),
        format!("DELETE FROM transfers WHERE id = 'dave-{round}'"),
        format!(
            "INSERT INTO transfers (account, id, at, device, cents) \
             VALUES ('dave', 'inserted-{round}', '{at}', 'shared', 1)"
        ),
    ] {
        let changed = server.post_ok("/api/v1/sql", &json!({ "sql": statement }));
        assert_eq!(changed["results"][0]["changed_rows"], 1, "{statement}");
    }
}

/// Takes snapshots until each node has the rows of [`TABLES_ON_DISK`] in data files.
fn flush(nodes: &[Server]) {
    for node in nodes {
        let in_memory = || {
            node.post_ok("/api/v1/admin/snapshot", &json!({}));
            let status = get(node, "status");
            let tables = status["storage"]["tables"].as_array().unwrap();
            let on_disk = tables.iter().filter(|table| table["disk_rows"] != 0);
            let names = Vec::from_iter(on_disk.map(|table| table["name"].as_str().unwrap()));

            let is_missing = |prefix: &&str| !names.iter().any(|name| name.starts_with(prefix));
            Vec::from_iter(TABLES_ON_DISK.into_iter().filter(is_missing))
        };

        assert!(wait::until_matches(in_memory, Vec::is_empty).is_some(), "not on disk: {:?}", in_memory());
    }
}

fn pending(server: &Server) -> Json {
    get(server, "packs/visits/pending")["pending"].take()
}

/// Deploys rules that need an entity copy, whose backfill then waits for disk space.
fn hold_deployment(nodes: &[Server]) {
    for node in nodes {
        faults::set(node, Fault::TightDiskSpace);
    }

    let deployment = edited_files(&nodes[0], "visits", "visit.toml", ["customer.visits", "seller.visits"]);
    assert_eq!(nodes[0].post("/api/v1/packs/visits", &deployment).status, 202);
    assert_eq!(pending(&nodes[0])["phase"], "waiting for disk space");
}

/// Stores the leader's responses, with one on each line, and waits until its backup is complete.
fn record(leader: &Server, output: &Path) {
    let observed = observe(leader);
    let lines = observed.as_object().unwrap().iter().map(|entry| format!("{}\n", json!(entry)));
    fs::write(output.join("responses.jsonl"), String::from_iter(lines)).unwrap();

    wait_for_backup(leader);
}

fn wait_for_backup(leader: &Server) {
    let now_us = get(leader, "health")["timestamp_us"].as_i64();
    let backed_up_us = || get(leader, "admin/backup")["status"]["last_success_us"].as_i64();
    wait::until_true(|| backed_up_us() > now_us).expect("the backup catches up");
}

fn archive_data(server: &Server, output: &Path) {
    faults::simulate_reboot(server);
    archive(&home(server), "data", output);
}
