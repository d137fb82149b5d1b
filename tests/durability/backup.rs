//! Online backup and restore: cross-partition consistency, point-in-time recovery, incremental copies and
//! corruption detection.

use crate::support::{node::config, wait};
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};
use tempfile::TempDir;
use tollgate::server::Node;
use tollgate_backup::{
    PointInTime,
    archive::Archive,
    offline::{self, Contents},
    protocol::Request,
    restore::Restorable,
    save::{self, BackupSummary},
    target::Directory,
};
use tollgate_client::{Connection, http};
use tollgate_registry::Registry;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

const PARTITIONS: u16 = 3;
const DDL: &str = "
    CREATE TABLE taps (card INTEGER NOT NULL, number BIGINT NOT NULL, note VARCHAR(2000), PRIMARY KEY (card, number));
    PARTITION TABLE taps ON COLUMN card;
    CREATE TABLE rules (id INTEGER NOT NULL, PRIMARY KEY (id));";

fn registry() -> Registry {
    Registry::new().schema("test", DDL, []).unwrap()
}

fn start(data: &Path) -> Node {
    Node::start(config(data, PARTITIONS), Arc::new(registry())).unwrap()
}

fn connect(node: &Node) -> Connection {
    Connection::open(&node.volt_address.into()).unwrap()
}

fn promote(node: &Node) {
    crate::support::http::post_ok(node.http_address, "/api/v1/admin/promote", "");
}

fn snapshot(node: &Node) {
    node.take_snapshot().expect("the snapshot succeeds");
}

/// Inserts into the replicated table, which requires a multi-partition transaction.
fn add_rule(connection: &mut Connection, id: i64) {
    let response = connection.call("RULES.insert", &[Value::Integer(id as i32)]).unwrap();
    assert!(response.is_success(), "{}", response.status_text);
}

fn add_tap(connection: &mut Connection, number: i64) {
    let note = Value::Varchar("x".repeat(500));
    let row = [Value::Integer((number % 50) as i32), Value::BigInt(number), note];
    let response = connection.call("TAPS.insert", &row).unwrap();
    assert!(response.is_success(), "{}", response.status_text);
}

/// Takes a backup, truncating the node's response after `bytes_max` bytes.
fn back_up(node: &Node, target: &Path, keep_s: u64, bytes_max: u64) -> anyhow::Result<BackupSummary> {
    let address = node.http_address.into();
    let mut send_request = |request: &Request| {
        let response = http::post(&address, "/api/v1/admin/backup", &serde_json::to_vec(request)?)?;
        Ok(Box::new(response.take(bytes_max)) as Box<dyn Read>)
    };
    save::run(&Directory::open_for_write(target)?, Some(keep_s), &mut send_request, &mut ())
}

fn restore(target: &Path, data: &Path, until_us: Option<i64>) -> anyhow::Result<Contents> {
    let target = Directory::open_for_read(target)?;
    let archive = Archive::open(&target)?;
    let restorable = Restorable::verify(&archive, until_us, &mut ())?;
    assert_eq!(restorable.corrupt, Vec::<String>::new());
    restorable.write(data, &mut ())
}

/// Returns the table's row count in each partition.
fn rows(connection: &mut Connection, table: &str) -> Vec<i64> {
    let parameters = [Value::Varchar("TABLE".to_string()), Value::Integer(0)];
    let response = connection.call("@Statistics", &parameters).unwrap().into_first_table();
    let table_rows = response.rows.iter().filter(|row| response.text(row, "TABLE_NAME") == Some(table));
    table_rows.map(|row| response.integer(row, "TUPLE_COUNT").unwrap()).collect()
}

fn query_integer(connection: &mut Connection, sql: &str) -> i64 {
    let response = connection.call("@AdHoc", &[Value::Varchar(sql.to_string())]).unwrap().into_first_table();
    response.rows[0][0].as_integer().unwrap_or(0)
}

#[test]
fn backup_under_load_is_consistent_and_complete() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let node = start(&path("data"));
    let taps = AtomicI64::new(0);
    let rules = AtomicI64::new(0);
    let stop = AtomicBool::new(false);

    let work = |done: &AtomicI64, call: fn(&mut Connection, i64)| {
        let mut connection = connect(&node);
        while !stop.load(Ordering::Relaxed) {
            call(&mut connection, done.load(Ordering::Relaxed));
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    let done = || (taps.load(Ordering::Relaxed), rules.load(Ordering::Relaxed));

    std::thread::scope(|scope| {
        scope.spawn(|| work(&taps, add_tap));
        scope.spawn(|| work(&rules, add_rule));
        let mut saved = Vec::new();
        for round in 1..=3 {
            let before = done();
            let progressed = wait::until_true(|| done().0 > before.0 + 50 && done().1 > before.1 + 50);
            assert!(progressed.is_some(), "the node stopped serving calls");

            let before = done();
            saved.push(back_up(&node, &path("backup"), 3600, u64::MAX).unwrap());
            snapshot(&node);

            let contents = restore(&path("backup"), &path(&format!("restored-{round}")), None).unwrap();
            assert!(contents.rows >= (before.0 + before.1) as u64 && contents.tables == 2, "{contents:?}");
        }

        stop.store(true, Ordering::Relaxed);
        assert!(saved[1].new_bytes < saved[1].bytes, "the second backup must be incremental: {saved:?}");
        assert_eq!(saved[2].backups, 3);
    });
    node.stop();

    let node = start(&path("restored-3"));
    let mut connection = connect(&node);
    let rules = rows(&mut connection, "RULES");
    assert!(
        matches!(rules[..], [first, 0, 0] if first > 0),
        "partition 0 stores a replicated table: {rules:?}"
    );

    let count = query_integer(&mut connection, "SELECT COUNT(*) FROM taps");
    let last = query_integer(&mut connection, "SELECT MAX(number) FROM taps");
    assert_eq!(count, last + 1, "sequential inserts must be restored without gaps");

    // The restored node accepts writes and, once promoted, can back up to the same destination.
    add_rule(&mut connection, 1_000_000);
    promote(&node);
    back_up(&node, &path("backup"), 3600, u64::MAX).unwrap();
    node.stop();
    restore(&path("backup"), &path("again"), None).unwrap();
}

/// Returns a timestamp that separates all completed transactions from all future ones.
fn timestamp_barrier() -> i64 {
    let timestamp_us = clock::wall_us();
    wait::until_true(|| clock::wall_us() > timestamp_us).unwrap();
    timestamp_us
}

#[test]
fn point_in_time_restore_between_backups() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let before_us = clock::wall_us() - 1_000_000;
    let node = start(&path("data"));
    let mut connection = connect(&node);
    let mut checkpoints = Vec::new();
    let mut backup_count = 0;

    for rule in 0..24 {
        add_rule(&mut connection, rule);
        add_tap(&mut connection, rule);
        checkpoints.push((timestamp_barrier(), 2 * (rule as u64 + 1)));
        match rule % 8 {
            2 | 4 | 6 => snapshot(&node),
            7 => {
                backup_count += 1;
                assert_eq!(back_up(&node, &path("backup"), 3600, u64::MAX).unwrap().backups, backup_count);
            }
            _ => {}
        }
    }
    node.stop();

    for (index, &(timestamp_us, rows)) in checkpoints.iter().enumerate().step_by(3) {
        let restored =
            restore(&path("backup"), &path(&format!("restored-{index}")), Some(timestamp_us)).unwrap();
        assert_eq!(restored.rows, rows, "after {} rules", index + 1);
    }

    let restore_error = |until_us| {
        let error = restore(&path("backup"), &path("refused"), Some(until_us)).unwrap_err();
        assert!(!path("refused").exists(), "a failed restore must not create the directory");
        error.to_string()
    };
    assert!(restore_error(before_us).contains("available ranges: from"));
    assert!(restore_error(clock::wall_us()).contains("the newest backup ends at"));

    let error = restore(&path("backup"), &path("restored-0"), None).unwrap_err().to_string();
    assert!(error.contains("is not empty"), "{error}");

    // The restored log must not contain entries after the recovery point.
    let node = start(&path("restored-12"));
    let mut connection = connect(&node);
    assert_eq!(rows(&mut connection, "RULES"), [13, 0, 0]);
    add_rule(&mut connection, 13);
    node.stop();
}

#[test]
fn restored_node_does_not_cover_the_time_that_its_restore_undid() {
    // Without a snapshot, the restored log goes back to the creation of the database.
    for takes_snapshot in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let back_up = |node: &Node| back_up(node, &path("backup"), 3600, u64::MAX).unwrap().taken_us;
        let insert = |node: &Node, id| {
            add_rule(&mut connect(node), id);
            timestamp_barrier()
        };

        let old = start(&path("old"));
        let restore_point_us = insert(&old, 1);
        if takes_snapshot {
            snapshot(&old);
        }

        let undone_us = insert(&old, 2);
        let old_end_us = back_up(&old);
        let uncovered_us = insert(&old, 3);
        old.stop();

        restore(&path("backup"), &path("new"), Some(restore_point_us)).unwrap();
        let new = start(&path("new"));
        promote(&new);
        let resumed_us = insert(&new, 4);
        back_up(&new);
        insert(&new, 5);
        back_up(&new);
        new.stop();

        let error = restore(&path("backup"), &path("refused"), Some(uncovered_us)).unwrap_err().to_string();
        assert!(error.contains(&format!("to {}, and from", PointInTime(old_end_us))), "{error}");

        for (until_us, highest_id) in [(restore_point_us, 1), (undone_us, 2), (resumed_us, 4)] {
            let data = path(&format!("restored-{highest_id}"));
            restore(&path("backup"), &data, Some(until_us)).unwrap();

            let node = start(&data);
            assert_eq!(query_integer(&mut connect(&node), "SELECT MAX(id) FROM rules"), highest_id);
            node.stop();
        }

        let target = Directory::open_for_read(&path("backup")).unwrap();
        let archive = Archive::open(&target).unwrap();
        let earliest_us = Restorable::verify(&archive, None, &mut ()).unwrap().plan.earliest_us;
        assert!(uncovered_us < earliest_us && earliest_us <= resumed_us, "{}", PointInTime(earliest_us));
    }
}

/// Starts a node, inserts 30 rows and takes a backup. Returns the temporary directory, the backup path, the
/// node and a timestamp after the first 20 rows.
fn node_with_backup() -> (TempDir, PathBuf, Node, i64) {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory.path().join("data"));
    let mut connection = connect(&node);
    for number in 0..20 {
        add_tap(&mut connection, number);
    }

    let timestamp_us = timestamp_barrier();
    snapshot(&node);
    for number in 20..30 {
        add_tap(&mut connection, number);
    }

    let target = directory.path().join("backup");
    back_up(&node, &target, 0, u64::MAX).unwrap();
    (directory, target, node, timestamp_us)
}

#[test]
fn verify_detects_flipped_bit() {
    let (_directory, target, node, timestamp_us) = node_with_backup();
    node.stop();
    let files = |subdirectory: &str| {
        fs::read_dir(target.join(subdirectory)).unwrap().map(|entry| entry.unwrap().path())
    };
    let files: Vec<PathBuf> = files("pieces").chain(files("backups")).collect();
    assert!(files.len() > usize::from(PARTITIONS) + 1);

    for path in files {
        let original = fs::read(&path).unwrap();
        let mut flipped = original.clone();
        flipped[original.len() / 2] ^= 4;
        fs::write(&path, &flipped).unwrap();

        let directory = Directory::open_for_read(&target).unwrap();
        let archive = Archive::open(&directory).unwrap();
        let found = match Restorable::verify(&archive, None, &mut ()) {
            // A corrupt snapshot is only a warning, because the log contains the same data.
            Ok(restorable) => restorable.corrupt.join(" "),
            Err(error) => format!("{error:#}"),
        };

        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(found.contains(name), "{name}: {found}");

        if name.contains(".log") {
            flipped[original.len() / 2] ^= 4;
            flipped[original.len() - 9] ^= 4;
            fs::write(&path, &flipped).unwrap();
            assert!(Restorable::verify(&archive, None, &mut ()).is_err());

            let before = Restorable::verify(&archive, Some(timestamp_us), &mut ()).unwrap();
            assert!(
                before.plan.last_change_us <= timestamp_us,
                "corruption after the recovery point must be ignored"
            );
        }

        fs::write(&path, &original).unwrap();
    }
}

#[test]
fn interrupted_backup_preserves_previous_and_resumes() {
    let (directory, target, node, _) = node_with_backup();
    let mut connection = connect(&node);
    for number in 30..600 {
        add_tap(&mut connection, number);
    }
    snapshot(&node);
    let error = back_up(&node, &target, 0, 250_000).unwrap_err();
    let error = format!("{error:#}");
    assert!(error.contains("run the command again") && error.contains("the connection closed"), "{error}");
    assert_eq!(restore(&target, &directory.path().join("before"), None).unwrap().rows, 30);

    let held =
        |directory: &Directory| Archive::open(directory).unwrap().reusable_files(&mut ()).unwrap().files;
    let held: u64 = held(&Directory::open_for_read(&target).unwrap()).iter().map(|file| file.bytes()).sum();
    let saved = back_up(&node, &target, 0, u64::MAX).unwrap();
    assert!(
        saved.new_bytes <= saved.bytes - held.min(100_000),
        "{saved:?}, {held} bytes were already stored"
    );
    assert_eq!(
        (saved.backups, restore(&target, &directory.path().join("after"), None).unwrap().rows),
        (1, 600)
    );
    node.stop();

    // A destination cannot be shared with another database.
    let other = start(&directory.path().join("other"));
    let error = back_up(&other, &target, 0, u64::MAX).unwrap_err().to_string();
    assert!(error.contains("backups of another database"), "{error}");
    other.stop();
}

/// Lists the data files in a backup directory.
fn pieces(target: &Path) -> Vec<PathBuf> {
    fs::read_dir(target.join("pieces")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn corrupt_or_missing_pieces_are_copied_again() {
    let (directory, target, node, _) = node_with_backup();
    let mut connection = connect(&node);
    add_tap(&mut connection, 30);

    let first = back_up(&node, &target, 3600, u64::MAX).unwrap();
    assert_eq!(first.corrupt, Vec::<String>::new());

    let corruptions: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| {
            let mut content = fs::read(path).unwrap();
            let middle = content.len() / 2;
            content[middle] ^= 4;
            fs::write(path, content).unwrap();
        },
        |path| fs::OpenOptions::new().append(true).open(path).unwrap().set_len(1).unwrap(),
    ];

    let all = pieces(&target);
    let mut rows = 31;
    assert!(all.iter().filter(|path| path.to_str().unwrap().contains(".log-")).count() > 1, "{all:?}");

    for (index, path) in all.iter().enumerate() {
        corruptions[index % corruptions.len()](path);
        if index % 2 == 0 {
            add_tap(&mut connection, rows);
            rows += 1;
        }

        let saved = back_up(&node, &target, 3600, u64::MAX).unwrap();
        let name = path.file_name().unwrap().to_str().unwrap();
        let [warning] = &saved.corrupt[..] else { panic!("{name}: {saved:?}") };
        assert!(warning.contains(name) && warning.contains("copied again from the node"), "{warning}");

        let restored = |name: &str, until_us| {
            restore(&target, &directory.path().join(format!("{name}-{index}")), until_us).unwrap().rows
        };
        assert_eq!(restored("newest", None), rows as u64, "{name}");
        assert_eq!(restored("first", Some(first.taken_us)), 31, "earlier backups must be repaired too");
    }

    node.stop();
}

#[test]
fn restore_out_of_range_lists_available_ranges() {
    let (directory, target, node, _) = node_with_backup();
    let mut connection = connect(&node);
    let first = back_up(&node, &target, 3600, u64::MAX).unwrap();

    // Roll over to a new log segment and compact the first, leaving a gap between the two backups.
    for number in 30..2500 {
        add_tap(&mut connection, number);
    }

    for number in 2500..2503 {
        snapshot(&node);
        add_tap(&mut connection, number);
    }

    let second = back_up(&node, &target, 3600, u64::MAX).unwrap();
    node.stop();
    let restore_error = restore(&target, &directory.path().join("refused"), Some(1)).unwrap_err().to_string();
    let ends = [&first, &second].map(|saved| format!(" to {}", PointInTime(saved.taken_us)));
    assert!(ends.iter().all(|end| restore_error.contains(end)), "{ends:?} in {restore_error}");
    assert_eq!(restore_error.matches("from ").count(), 2, "{restore_error}");
}

/// A manual copy of a running node's files captures the log and the snapshots at different times.
#[test]
fn manual_copy_is_consistent_or_rejected() {
    let (directory, _, node, _) = node_with_backup();
    let mut connection = connect(&node);
    let copy = |subdirectory: &str, to: &str| {
        let from = directory.path().join("data").join(subdirectory);
        let to = directory.path().join(to).join(subdirectory);
        fs::create_dir_all(&to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    };
    let inspect = |name: &str| offline::recover_and_count(&directory.path().join(name), PARTITIONS);

    copy("snapshots", "older-snapshots");
    copy("log", "older-log");
    for number in 30..40 {
        add_tap(&mut connection, number);
    }
    copy("log", "older-snapshots");
    assert_eq!(
        inspect("older-snapshots").unwrap().rows,
        40,
        "log replay must restore the rows missing from the snapshots"
    );

    snapshot(&node);
    copy("snapshots", "older-log");
    assert!(inspect("older-log").is_err(), "a snapshot is ahead of the log");

    copy("snapshots", "cut-log");
    for number in 40..43 {
        snapshot(&node);
        add_tap(&mut connection, number);
    }
    copy("log", "cut-log");
    assert!(inspect("cut-log").is_err(), "the log was compacted past these snapshots");
    node.stop();
}
