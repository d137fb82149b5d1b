//! Snapshots of a running server: recovery from corrupt snapshots, log compaction, and database identity
//! checks.

use crate::support::{Server, ad_hoc, http, line, wait};
use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};
use tollgate_schema::value::Value;

const CARDS: i32 = 40;

fn take_snapshot(server: &Server) {
    let reply = server.post("/api/v1/admin/snapshot", "");
    assert_eq!(reply.status, 200, "{}", reply.body);
}

/// Recharges each card by `round` cents.
fn recharge(server: &Server, round: i32) {
    let mut connection = server.connect();
    for card in 1..=CARDS {
        let arguments = [Value::Integer(card), Value::Integer(round), Value::SmallInt(1)];
        assert_eq!(line::succeed(&mut connection, "RechargeCard", &arguments), Some(Value::BigInt(0)));
    }
}

/// Returns the total balance and the total recharge count of all cards.
fn sums(server: &Server) -> Vec<Option<Value>> {
    let mut connection = server.connect();
    let queries =
        ["SELECT SUM(balance) FROM cards", "SELECT SUM(rechargecount) FROM card_export_stats"].into_iter();
    queries.map(|sql| ad_hoc::value(&mut connection, sql)).collect()
}

fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.to_str().is_some_and(|path| path.ends_with(suffix)))
        .collect();

    found.sort();
    found
}

/// Returns the newest snapshot of each partition.
fn newest_snapshots(server: &Server) -> Vec<PathBuf> {
    let found = files(&server.data_directory().join("snapshots"), ".snapshot");
    let by_group: BTreeMap<String, PathBuf> = found
        .into_iter()
        .map(|path| (path.file_name().unwrap().to_str().unwrap()[..8].to_string(), path))
        .collect();
    by_group.into_values().collect()
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn many_schema_changes_trigger_a_snapshot_across_restarts() {
    let status = |server: &Server| http::get(server.http, "/api/v1/status").unwrap().json();
    let create_roles = |server: &Server, numbers: Range<u32>| {
        let mut connection = server.connect();
        for number in numbers {
            ad_hoc::value(&mut connection, &format!("CREATE ROLE role_{number}"));
        }
    };

    let mut server = Server::start();
    create_roles(&server, 0..60);
    assert_eq!(status(&server)["snapshots"]["taken"], 0);

    // The replayed changes count, too.
    server.kill();
    server.restart();
    create_roles(&server, 60..110);
    server.wait_for_log("snapshot taken");

    // The count starts again, so no further snapshot is due.
    wait::pause(Duration::from_secs(2));
    assert_eq!(status(&server)["snapshots"]["taken"], 1);
}

#[test]
fn corrupt_newest_snapshot_loses_no_data() {
    let mut server = Server::start();
    line::load(&server);
    let mut connection = server.connect();
    for card in 1..=CARDS {
        line::new_card(&mut connection, card, 1000);
    }
    drop(connection);

    for round in 1..=3 {
        recharge(&server, round);
        take_snapshot(&server);
    }
    recharge(&server, 4);
    let before = sums(&server);
    assert_eq!(before[1], Some(Value::BigInt(i64::from(4 * CARDS))));
    server.kill();

    let newest = newest_snapshots(&server);
    let [flipped, truncated, emptied, missing] = &newest[..] else {
        panic!("expected four partitions: {newest:?}")
    };

    let mut bytes = fs::read(flipped).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(flipped, &bytes).unwrap();

    let length = fs::metadata(truncated).unwrap().len();
    fs::OpenOptions::new().write(true).open(truncated).unwrap().set_len(length - 1).unwrap();
    fs::write(emptied, b"").unwrap();
    fs::remove_file(missing).unwrap();

    server.restart();
    assert_eq!(sums(&server), before);

    for path in [flipped, truncated, emptied] {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_report =
            |line: &str| ["ERROR", "a snapshot is corrupt", name].iter().all(|part| line.contains(part));
        let reported = wait::until_true(|| server.log().lines().any(is_report));
        assert!(reported.is_some(), "{name} in {}", server.log());
    }
    let metrics = http::get(server.http, "/metrics").unwrap().body;
    assert!(metrics.contains("\ntollgate_recovery_snapshots_refused 3\n"), "{metrics}");

    // The next snapshot replaces the corrupt files.
    take_snapshot(&server);
    server.kill();
    server.restart();
    assert_eq!(sums(&server), before);
    let metrics = http::get(server.http, "/metrics").unwrap().body;
    assert!(metrics.contains("\ntollgate_recovery_snapshots_refused 0\n"), "{metrics}");
    assert_eq!(files(&server.data_directory().join("snapshots"), "").len(), 2 * newest.len());
}

/// All partitions share one log, so an idle partition must not prevent compaction.
#[test]
fn snapshots_of_idle_server_compact_log() {
    let mut server = Server::start();
    line::load(&server);
    assert!(server.stop().success());

    // Restarting opens a second segment, which receives no transactions.
    server.restart();
    let segments = |server: &Server| {
        let logs = files(&server.data_directory().join("log"), ".log");
        logs.into_iter().filter(|path| !path.to_str().unwrap().contains("spare")).count()
    };
    assert_eq!(segments(&server), 2);

    take_snapshot(&server);
    assert_eq!(segments(&server), 2, "the log must be retained while there is only one snapshot");

    // The second snapshot allows the log to be compacted up to the first snapshot. The compaction takes
    // effect with the next log write.
    take_snapshot(&server);
    take_snapshot(&server);
    assert_eq!(segments(&server), 1);
}

/// The two databases have identical histories, so their files differ only in the database ID.
#[test]
fn verification_fails_without_the_snapshot_directory() {
    let mut server = Server::start();
    for round in 1..=3 {
        recharge(&server, round);
        take_snapshot(&server);
    }
    assert!(server.stop().success());

    let verify = || server.command(&["log", "verify", "data"]).output().unwrap();
    assert!(verify().status.success());

    fs::remove_dir_all(server.data_directory().join("snapshots")).unwrap();
    assert!(!verify().status.success());
}

#[test]
fn log_and_snapshots_of_another_database_are_rejected() {
    let [mut node, other] = [(); 2].map(|()| {
        let mut server = Server::start();
        take_snapshot(&server);
        assert!(server.stop().success());
        server
    });

    let swap = |node: &Server, name: &str| {
        let here = node.data_directory().join(name);
        let there = other.data_directory().join(name);
        let aside = here.with_extension("aside");
        fs::rename(&here, &aside).unwrap();
        fs::rename(&there, &here).unwrap();
        fs::rename(&aside, &there).unwrap();
    };

    for (name, expected) in
        [("log", "belongs to a different database"), ("snapshots", "belongs to another database")]
    {
        swap(&node, name);
        node.spawn();
        assert!(!node.wait_for_exit().success());

        let is_report = |line: &str| line.contains(&format!("/{name}/")) && line.contains(expected);
        assert!(node.log().lines().any(is_report), "{}", node.log());

        let verified = node.command(&["log", "verify", "data"]).output().unwrap();
        assert!(!verified.status.success(), "{verified:?}");
        assert!(is_report(&String::from_utf8_lossy(&verified.stderr)), "{verified:?}");
        swap(&node, name);
    }

    node.restart();
}
