//! Backups of the disk tier, and restoring to another partition count.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli},
    http, programs, wait,
};
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tollgate_backup::{PointInTime, archive::Archive, target::Directory};
use tollgate_sys::clock;

const SCHEMA: &str = "
    CREATE TABLE pays (who VARCHAR(8) NOT NULL, id BIGINT NOT NULL, device BIGINT, at TIMESTAMP NOT NULL,
        label VARCHAR(8));
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX of_who ON pays (who, at);
    CREATE INDEX of_device ON pays (device, at);
    CREATE STREAM notes PARTITION ON COLUMN who (who BIGINT NOT NULL);
    CREATE VIEW noted AS SELECT who, COUNT(*) AS n FROM notes GROUP BY who;";

const POLICY: &str = r#"
    policy = 'pay'
    event = { table = 'pays', time = 'at', id = 'id', label = 'label' }
    entities = { user = 'who', phone = 'device' }
    http.path = '/pay'
    lists.watched = 'device'
    penalties.heat = { of = 'user', lasts = '7d' }
    otherwise.action = 'PASS'
    let = { seen = 'phone.pays.within("1h").size()', points = 'user.heat' }
    [[rule]]
    name = 'count'
    when = 'device in lists.watched'
    reason = '{seen} {points}'
    give = { heat = 1 }
    action = 'REVIEW'"#;

fn prepare(partitions: u16, dynamic_sections: String) -> Server {
    let keys = "compiled_schemas = false";
    let sections = "[snapshot]\ninline_bytes = 0\n";
    Server::prepare(&Settings { partitions, keys, sections, dynamic_sections, ..Settings::default() })
}

fn start(sections: String) -> Server {
    let mut server = prepare(4, sections);
    server.restart();
    deploy(&server);
    server
}

fn deploy(server: &Server) {
    server.post_ok("/api/v1/packs/p", &json!({ "files": { "schema.sql": SCHEMA, "pay.toml": POLICY } }));
    server.post_ok(
        "/api/v1/lists/watched",
        &json!({ "put": [{ "entry": 0 }, { "entry": 1 }, { "entry": 2 }] }),
    );
}

/// Decides or retries payments, and checks that each saw the list and all earlier payments and penalties.
fn pay(server: &Server, ids: Range<u32>) -> Vec<Json> {
    let decide = |id: u32| {
        let reply =
            server.post_ok("/pay", &json!({ "who": (id % 10).to_string(), "id": id, "device": id % 3 }));
        assert_eq!(reply["reasons"][0], format!("{} {}", id / 3, id / 10), "{reply}");
        reply
    };
    ids.map(decide).collect()
}

/// Returns the rows, and the responses and explanations of the first `count` payments.
fn answers(server: &Server, count: u32) -> Vec<Json> {
    for who in 0..5 {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: k{who}");
        let reply = http::post_with(
            server.http,
            "/api/v1/procedures/NOTES.insert",
            &headers,
            &json!({ "parameters": [who] }).to_string(),
        );
        assert_eq!(reply.expect("a response").status, 200);
    }

    let queries = ["SELECT * FROM pays ORDER BY id", "SELECT * FROM noted ORDER BY who"];
    let mut all = Vec::from(queries.map(|sql| server.post_ok("/api/v1/sql", &json!({ "sql": sql }))));
    for id in 0..count {
        let id = tollgate_rules::hex(&tollgate_rules::decision_id("PAYS", &id.to_string()));
        let reply = http::get(server.http, &format!("/api/v1/decisions/{id}")).expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.body);
        all.push(reply.json());
    }

    [all, pay(server, 0..count)].concat()
}

fn flush(server: &Server) {
    server.post_ok("/api/v1/admin/snapshot", &json!({}));
}

fn wait_for_backup(leader: &Server) {
    let now_us = Some(clock::wall_us());
    let status = || http::get(leader.http, "/api/v1/admin/backup").expect("a response").json();
    wait::until_true(|| status()["status"]["last_success_us"].as_i64() > now_us).expect("a backup");
}

fn back_up(server: &Server) -> PathBuf {
    programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));
    server.data_directory().with_file_name("copy")
}

fn restore(from: &Path, partitions: u16, options: &[&str]) -> Server {
    let mut server = prepare(partitions, String::new());
    let mut command =
        server.command(&["restore", "--data-dir", "data", "--partitions", &partitions.to_string()]);
    programs::run(command.arg(from).args(options));
    server.restart();
    server
}

/// Returns the inode of each piece of a data file.
fn data_pieces(backup: &Path) -> BTreeMap<PathBuf, u64> {
    let entries = fs::read_dir(backup.join("pieces")).expect("a backup").flatten();
    let entries = entries.filter(|entry| entry.file_name().to_string_lossy().contains(".sst-"));
    entries.map(|entry| (entry.path(), entry.metadata().expect("a file").ino())).collect()
}

#[test]
fn data_files_are_copied_once_verified_and_repaired() {
    let server = start(String::new());
    for ids in [0..10, 10..20] {
        pay(&server, ids);
        flush(&server);
    }
    let backup = back_up(&server);
    let first = data_pieces(&backup);

    pay(&server, 20..30);
    flush(&server);
    let expected = answers(&server, 30);
    let second = data_pieces(&back_up(&server));
    let (reused, new): (Vec<_>, Vec<_>) = second.keys().partition(|path| first.contains_key(*path));
    assert!(!reused.is_empty() && !new.is_empty() && reused.iter().all(|path| first[*path] == second[*path]));

    // Only the newest snapshots use the new files, so the restore falls back to the previous ones.
    for path in new.iter() {
        fs::write(path, "corrupt").unwrap();
    }
    assert_eq!(answers(&restore(&backup, 4, &[]), 30), expected);

    for path in reused.iter() {
        fs::remove_file(path).unwrap();
    }
    let output = server.command(&["restore", "copy"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains(".sst"), "{output:?}");

    let restored = restore(&back_up(&server), 4, &[]);
    assert_eq!(data_pieces(&backup).len(), second.len());
    assert_eq!(answers(&restored, 30), expected);
    pay(&restored, 30..40);
}

#[test]
fn answers_survive_changing_the_partition_count() {
    let backup = tempfile::tempdir().unwrap();
    let server = start(format!("[backup]\nto = {:?}\nevery_ms = 100\n", backup.path()));
    let pay_and_flush = |ids| {
        pay(&server, ids);
        flush(&server);

        // A snapshot is uploaded after one backup, and is part of the next.
        for _ in 0..2 {
            wait_for_backup(&server);
        }
    };

    pay_and_flush(0..15);
    pay(&server, 15..20);
    let expected = answers(&server, 20);
    let until = PointInTime(clock::wall_us()).to_string();
    for ids in [20..25, 25..30, 30..35] {
        pay_and_flush(ids);
    }

    let wide = restore(backup.path(), 64, &["--until", &until]);
    assert_eq!(answers(&wide, 20), expected);

    pay(&wide, 20..30);
    let expected = answers(&wide, 30);
    let mut narrow = restore(&back_up(&wide), 4, &[]);
    assert_eq!(answers(&narrow, 30), expected);

    pay(&narrow, 30..40);
    narrow.kill();
    narrow.restart();
    pay(&narrow, 35..45);

    narrow.kill();
    narrow.change_config("partitions = 4", "partitions = 8");
    narrow.spawn();
    narrow.wait_for_log("--data-dir <NEW_DIR> --partitions 8");
}

#[test]
fn logs_of_successive_leaders_restore_as_one() {
    let backup = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&Settings {
        partitions: 4,
        keys: "compiled_schemas = false",
        sections: "[snapshot]\ninline_bytes = 0\n",
        dynamic_sections: format!("[backup]\nto = {:?}\nevery_ms = 100\n", backup.path()),
        ..Settings::default()
    });
    let first = cluster.leader();
    deploy(&cluster.nodes[first]);

    let mut points = Vec::new();
    for count in [10, 20, 30] {
        if !points.is_empty() {
            cluster.fail_over();
        }

        let leader = cluster.leader();
        let leader = &cluster.nodes[leader];
        pay(leader, count - 10..count - 5);
        flush(leader);
        pay(leader, count - 5..count);
        points.push((count, answers(leader, count), PointInTime(clock::wall_us()).to_string()));
        wait_for_backup(leader);
    }
    drop(cluster);

    let target = Directory::open_for_read(backup.path()).unwrap();
    let archive = Archive::open(&target).unwrap();
    assert!(archive.backups().last().unwrap().segments().any(|file| file.splice.is_some()));

    for (count, expected, until) in points {
        let restored = restore(backup.path(), 4, &["--until", &until]);
        assert_eq!(answers(&restored, count), expected);
        pay(&restored, count..count + 1);
    }
}

#[test]
fn erasure_between_two_backups_leaves_no_gap() {
    let backup = tempfile::tempdir().unwrap();
    let server = start(format!("[backup]\nto = {:?}\nevery_ms = '10m'\n", backup.path()));
    pay(&server, 0..10);
    let expected = answers(&server, 10);
    let until = PointInTime(clock::wall_us()).to_string();

    run_cli(&server, &["rules", "erase", "p", "user", "3"]);
    assert_eq!(answers(&restore(backup.path(), 4, &["--until", &until]), 10), expected);
}
