//! Backups of a node that works, and data directories made of them: all that was acknowledged, all partitions
//! of one moment, only what is new copied, no damage believed.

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
use tollgate_client::{Connection, http};
use tollgate_registry::Registry;
use tollgate_schema::value::Value;
use tollgate_services::backup::{
    PointInTime,
    archive::Archive,
    offline::{self, Contents},
    protocol::Request,
    restore::Restorable,
    save::{self, BackupSummary},
    target::Directory,
};
use tollgate_sys::clock;

const PARTITIONS: u16 = 3;
const DDL: &str = "
    CREATE TABLE taps (card INTEGER NOT NULL, number BIGINT NOT NULL, note VARCHAR(2000), PRIMARY KEY (card, number));
    PARTITION TABLE taps ON COLUMN card;
    CREATE TABLE rules (id INTEGER NOT NULL, PRIMARY KEY (id));";

fn registry() -> Registry {
    Registry::new().schema("test", DDL, []).unwrap()
}

/// A node on a data directory.
fn start(data: &Path) -> Node {
    Node::start(config(data, PARTITIONS), Arc::new(registry())).unwrap()
}

fn connect(node: &Node) -> Connection {
    Connection::open(&node.volt_address.into()).unwrap()
}

fn snapshot(node: &Node) {
    node.take_snapshot().expect("it is asked").expect("it succeeds");
}

/// Adds a rule: a transaction over all partitions.
fn add_rule(connection: &mut Connection, id: i64) {
    let answer = connection.call("RULES.insert", &[Value::Integer(id as i32)]).unwrap();
    assert!(answer.is_success(), "{}", answer.status_text);
}

fn add_tap(connection: &mut Connection, number: i64) {
    let note = Value::Varchar("x".repeat(500));
    let row = [Value::Integer((number % 50) as i32), Value::BigInt(number), note];
    let answer = connection.call("TAPS.insert", &row).unwrap();
    assert!(answer.is_success(), "{}", answer.status_text);
}

/// A backup of which at most so many bytes arrive.
fn back_up(node: &Node, target: &Path, keep_s: u64, bytes_max: u64) -> anyhow::Result<BackupSummary> {
    let address = node.http_address.into();
    let mut ask = |request: &Request| {
        let answer = http::post(&address, "/api/v1/admin/backup", &serde_json::to_vec(request)?)?;
        Ok(Box::new(answer.take(bytes_max)) as Box<dyn Read>)
    };
    save::run(&Directory::to_write(target)?, Some(keep_s), &mut ask, &mut ())
}

fn restore(target: &Path, data: &Path, until_us: Option<i64>) -> anyhow::Result<Contents> {
    let target = Directory::to_read(target)?;
    let archive = Archive::open(&target)?;
    let restorable = Restorable::verify(&archive, until_us, &mut ())?;
    assert_eq!(restorable.damaged, Vec::<String>::new());
    restorable.write(data, &mut ())
}

/// The rows of a table in each partition.
fn rows(connection: &mut Connection, table: &str) -> Vec<i64> {
    let parameters = [Value::Varchar("TABLE".to_string()), Value::Integer(0)];
    let answer = connection.call("@Statistics", &parameters).unwrap().into_first_table();
    let of_table = answer.rows.iter().filter(|row| answer.text(row, "TABLE_NAME") == Some(table));
    of_table.map(|row| answer.integer(row, "TUPLE_COUNT").unwrap()).collect()
}

fn number(connection: &mut Connection, sql: &str) -> i64 {
    let answer = connection.call("@AdHoc", &[Value::Varchar(sql.to_string())]).unwrap().into_first_table();
    answer.rows[0][0].as_integer().unwrap_or(0)
}

#[test]
fn a_backup_under_load_is_of_one_moment_and_has_all_that_was_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let node = start(&path("data"));
    let (taps, rules, stop) = (AtomicI64::new(0), AtomicI64::new(0), AtomicBool::new(false));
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
            let went_on =
                wait::until(|| (done().0 > before.0 + 50 && done().1 > before.1 + 50).then_some(()));
            assert!(went_on.is_some(), "the node serves");
            let before = done();
            saved.push(back_up(&node, &path("backup"), 3600, u64::MAX).unwrap());
            snapshot(&node);
            let contents = restore(&path("backup"), &path(&format!("restored-{round}")), None).unwrap();
            assert!(contents.rows >= (before.0 + before.1) as u64 && contents.tables == 2, "{contents:?}");
        }
        stop.store(true, Ordering::Relaxed);
        assert!(saved[1].new_bytes < saved[1].bytes, "what was there is not copied again: {saved:?}");
        assert_eq!(saved[2].backups, 3);
    });
    node.stop();

    let node = start(&path("restored-3"));
    let mut connection = connect(&node);
    let rules = rows(&mut connection, "RULES");
    assert!(
        rules.len() == usize::from(PARTITIONS) && rules.iter().all(|count| *count == rules[0]),
        "{rules:?}"
    );
    let (count, last) = ("SELECT COUNT(*) FROM taps", "SELECT MAX(number) FROM taps");
    let (count, last) = (number(&mut connection, count), number(&mut connection, last));
    assert_eq!(count, last + 1, "one after the other was made, none is missing");
    // And it goes on, with backups of its own beside those it came from.
    add_rule(&mut connection, 1_000_000);
    back_up(&node, &path("backup"), 3600, u64::MAX).unwrap();
    node.stop();
    restore(&path("backup"), &path("again"), None).unwrap();
}

/// A moment after all that was answered and before all that comes.
fn moment_between() -> i64 {
    let moment_us = clock::wall_us();
    wait::until(|| (clock::wall_us() > moment_us).then_some(moment_us)).unwrap()
}

#[test]
fn a_restore_goes_back_to_any_moment_between_backups() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let before_us = clock::wall_us() - 1_000_000;
    let node = start(&path("data"));
    let mut connection = connect(&node);
    let (mut moments, mut taken) = (Vec::new(), 0);
    for rule in 0..24 {
        add_rule(&mut connection, rule);
        add_tap(&mut connection, rule);
        moments.push((moment_between(), 2 * (rule as u64 + 1)));
        match rule % 8 {
            2 | 4 | 6 => snapshot(&node),
            7 => {
                taken += 1;
                assert_eq!(back_up(&node, &path("backup"), 3600, u64::MAX).unwrap().backups, taken);
            }
            _ => {}
        }
    }
    node.stop();
    for (place, &(moment_us, rows)) in moments.iter().enumerate().step_by(3) {
        let restored =
            restore(&path("backup"), &path(&format!("restored-{place}")), Some(moment_us)).unwrap();
        assert_eq!(restored.rows, rows, "after {} rules", place + 1);
    }
    let refused = |until_us| {
        let error = restore(&path("backup"), &path("refused"), Some(until_us)).unwrap_err();
        assert!(!path("refused").exists(), "nothing was written");
        error.to_string()
    };
    assert!(refused(before_us).contains("there is every moment from"));
    assert!(refused(clock::wall_us()).contains("reaches up to"));
    let error = restore(&path("backup"), &path("restored-0"), None).unwrap_err().to_string();
    assert!(error.contains("is not empty"), "{error}");

    // The end of what was restored is the end of its log: nothing later is left in it.
    let node = start(&path("restored-12"));
    let mut connection = connect(&node);
    assert_eq!(rows(&mut connection, "RULES"), [13; PARTITIONS as usize]);
    add_rule(&mut connection, 13);
    node.stop();
}

/// A directory with a node's backup of thirty rows, and the moment after the first twenty.
fn one_backup() -> (TempDir, PathBuf, Node, i64) {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory.path().join("data"));
    let mut connection = connect(&node);
    (0..20).for_each(|number| add_tap(&mut connection, number));
    let moment_us = moment_between();
    snapshot(&node);
    (20..30).for_each(|number| add_tap(&mut connection, number));
    let target = directory.path().join("backup");
    back_up(&node, &target, 0, u64::MAX).unwrap();
    (directory, target, node, moment_us)
}

#[test]
fn a_flipped_bit_in_a_backup_is_found() {
    let (_directory, target, node, moment_us) = one_backup();
    node.stop();
    let files = |folder: &str| fs::read_dir(target.join(folder)).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<PathBuf> = files("pieces").chain(files("backups")).collect();
    assert!(files.len() > usize::from(PARTITIONS) + 1);
    for path in files {
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 4;
        fs::write(&path, &flipped).unwrap();
        let directory = Directory::to_read(&target).unwrap();
        let archive = Archive::open(&directory).unwrap();
        let found = match Restorable::verify(&archive, None, &mut ()) {
            // The log has what the damaged snapshot had.
            Ok(restorable) => restorable.damaged.join(" "),
            Err(error) => format!("{error:#}"),
        };
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(found.contains(name), "{name}: {found}");
        if name.contains(".log") {
            flipped[whole.len() / 2] ^= 4;
            flipped[whole.len() - 9] ^= 4;
            fs::write(&path, &flipped).unwrap();
            assert!(Restorable::verify(&archive, None, &mut ()).is_err());
            let before = Restorable::verify(&archive, Some(moment_us), &mut ()).unwrap();
            assert!(before.plan.moment_us <= moment_us, "what comes later does not matter");
        }
        fs::write(&path, &whole).unwrap();
    }
}

#[test]
fn a_backup_that_was_cut_off_leaves_the_one_before_and_goes_on() {
    let (directory, target, node, _) = one_backup();
    let mut connection = connect(&node);
    (30..600).for_each(|number| add_tap(&mut connection, number));
    snapshot(&node);
    let error = back_up(&node, &target, 0, 250_000).unwrap_err();
    let error = format!("{error:#}");
    assert!(error.contains("Run the command again") && error.contains("the connection ended"), "{error}");
    assert_eq!(restore(&target, &directory.path().join("before"), None).unwrap().rows, 30);

    let held = |directory: &Directory| Archive::open(directory).unwrap().held(&mut ()).unwrap().files;
    let held: u64 = held(&Directory::to_read(&target).unwrap()).iter().map(|file| file.bytes()).sum();
    let saved = back_up(&node, &target, 0, u64::MAX).unwrap();
    assert!(saved.new_bytes <= saved.bytes - held.min(100_000), "{saved:?}, {held} bytes were there");
    assert_eq!(
        (saved.backups, restore(&target, &directory.path().join("after"), None).unwrap().rows),
        (1, 600)
    );
    node.stop();

    // Another node's backups have no place beside them.
    let other = start(&directory.path().join("other"));
    let error = back_up(&other, &target, 0, u64::MAX).unwrap_err().to_string();
    assert!(error.contains("another node's data"), "{error}");
    other.stop();
}

/// Files of a backup's pieces.
fn pieces(target: &Path) -> Vec<PathBuf> {
    fs::read_dir(target.join("pieces")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn what_is_damaged_or_missing_in_a_backup_is_copied_again() {
    let (directory, target, node, _) = one_backup();
    let mut connection = connect(&node);
    add_tap(&mut connection, 30);
    let first = back_up(&node, &target, 3600, u64::MAX).unwrap();
    assert_eq!(first.damaged, Vec::<String>::new());
    let damages: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| {
            let mut content = fs::read(path).unwrap();
            let middle = content.len() / 2;
            content[middle] ^= 4;
            fs::write(path, content).unwrap();
        },
        |path| fs::OpenOptions::new().append(true).open(path).unwrap().set_len(1).unwrap(),
    ];
    let (all, mut rows) = (pieces(&target), 31);
    assert!(all.iter().filter(|path| path.to_str().unwrap().contains(".log-")).count() > 1, "{all:?}");
    for (place, path) in all.iter().enumerate() {
        damages[place % damages.len()](path);
        if place % 2 == 0 {
            add_tap(&mut connection, rows);
            rows += 1;
        }
        let saved = back_up(&node, &target, 3600, u64::MAX).unwrap();
        let name = path.file_name().unwrap().to_str().unwrap();
        let [damaged] = &saved.damaged[..] else { panic!("{name}: {saved:?}") };
        assert!(damaged.contains(name) && damaged.contains("copied again from the node"), "{damaged}");
        let restored = |name: &str, until_us| {
            restore(&target, &directory.path().join(format!("{name}-{place}")), until_us).unwrap().rows
        };
        assert_eq!(restored("newest", None), rows as u64, "{name}");
        assert_eq!(restored("first", Some(first.taken_us)), 31, "the backups before have it again, too");
    }
    node.stop();
}

#[test]
fn a_moment_that_is_not_there_is_answered_with_all_that_are() {
    let (directory, target, node, _) = one_backup();
    let mut connection = connect(&node);
    let first = back_up(&node, &target, 3600, u64::MAX).unwrap();
    // The log goes on in another segment, and the first is let go.
    (30..2500).for_each(|number| add_tap(&mut connection, number));
    for number in 2500..2503 {
        snapshot(&node);
        add_tap(&mut connection, number);
    }
    let second = back_up(&node, &target, 3600, u64::MAX).unwrap();
    node.stop();
    let refused = restore(&target, &directory.path().join("refused"), Some(1)).unwrap_err().to_string();
    let ends = [&first, &second].map(|saved| format!(" to {}", PointInTime(saved.taken_us)));
    assert!(ends.iter().all(|end| refused.contains(end)), "{ends:?} in {refused}");
    assert_eq!(refused.matches("from ").count(), 2, "{refused}");
}

/// Whoever copies files by hand gets them one directory after the other.
#[test]
fn a_copy_of_a_running_nodes_files_is_of_one_moment_or_refused() {
    let (directory, _, node, _) = one_backup();
    let mut connection = connect(&node);
    let copy = |folder: &str, to: &str| {
        let (from, to) = (directory.path().join("data").join(folder), directory.path().join(to).join(folder));
        fs::create_dir_all(&to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    };
    let look = |name: &str| offline::look(&directory.path().join(name), PARTITIONS);
    copy("snapshots", "older-snapshots");
    copy("log", "older-log");
    (30..40).for_each(|number| add_tap(&mut connection, number));
    copy("log", "older-snapshots");
    assert_eq!(look("older-snapshots").unwrap().rows, 40, "the log has what the snapshots lack");

    snapshot(&node);
    copy("snapshots", "older-log");
    assert!(look("older-log").is_err(), "a snapshot is ahead of the log");

    copy("snapshots", "cut-log");
    for number in 40..43 {
        snapshot(&node);
        add_tap(&mut connection, number);
    }
    copy("log", "cut-log");
    assert!(look("cut-log").is_err(), "the log was cut for later snapshots");
    node.stop();
}
