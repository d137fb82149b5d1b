//! A data directory of the first version that others have data of: taps, a recharge, a Kafka topic with a
//! reader and a schema, half of it in snapshots and half in the log of a server that was killed. Every later
//! server opens it, with the same rows.

use crate::support::{http, node::config};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate::{product_registry, server::Node};
use tollgate_client::Connection;
use tollgate_schema::value::Value;
use tollgate_services::backup::{archive::Archive, restore::Restorable, target::Directory};

fn golden(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

/// Writes a copy that a server may change.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry").path();
        let target = to.join(entry.file_name().expect("a name"));
        if entry.is_dir() {
            copy(&entry, &target);
        } else {
            fs::copy(&entry, &target).expect("it is copied");
            fs::set_permissions(&target, Permissions::from_mode(0o600)).expect("it is ours");
        }
    }
}

fn start(data: &Path) -> Node {
    let node = Node::start(config(data, 2), Arc::new(product_registry()));
    node.expect("it reads what its predecessors wrote")
}

/// All rows of all tables that clients see, as text.
fn rows(node: &Node) -> String {
    let mut connection = Connection::open(&node.volt_address.into()).expect("the server listens");
    let mut ask = |procedure: &str, parameter: String| {
        let answer = connection.call(procedure, &[Value::Varchar(parameter)]).expect("an answer");
        assert!(answer.is_success(), "{}", answer.status_text);
        answer.into_first_table()
    };
    let tables = ask("@SystemCatalog", "TABLES".to_string());
    let mut out = String::new();
    for table in &tables.rows {
        let name = tables.text(table, "TABLE_NAME").expect("a name");
        out += &format!("{name}\n");
        let rows = ask("@AdHoc", format!("SELECT * FROM {name}")).rows;
        let line = |row: &Vec<Value>| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ");
        let mut lines: Vec<String> = rows.iter().map(line).collect();
        lines.sort_unstable();
        out.extend(lines.iter().map(|line| format!("  {line}\n")));
    }
    out
}

#[test]
fn a_data_directory_of_version_1_opens() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    copy(&golden("data-v1"), &data);
    // What was recovered is found again, from what the first of the two starts wrote.
    for _ in 0..2 {
        let node = start(&data);
        expect_test::expect_file!["data-v1.rows"].assert_eq(&rows(&node));
        assert_eq!(http::get(node.http_address, "/subjects").expect("an answer").body, r#"["notes-value"]"#);
        node.take_snapshot().expect("it is asked").expect("it succeeds");
        node.stop();
    }
}

fn check_rows(data: &Path) {
    let node = start(data);
    expect_test::expect_file!["data-v1.rows"].assert_eq(&rows(&node));
    node.stop();
}

#[test]
fn an_upgrade_that_was_cut_short_goes_on() {
    let directory = tempfile::tempdir().expect("a directory");
    let [whole, cut] = ["whole", "cut"].map(|name| directory.path().join(name));
    [&whole, &cut].into_iter().for_each(|data| copy(&golden("data-v1"), data));
    start(&whole).stop();
    // The first partition had its new snapshot, the second not yet.
    let names = fs::read_dir(whole.join("snapshots")).unwrap().map(|entry| entry.unwrap().file_name());
    let first = names
        .map(|name| Path::new("snapshots").join(name))
        .filter(|file| !cut.join(file).exists())
        .min()
        .unwrap();
    fs::copy(whole.join(&first), cut.join(&first)).unwrap();
    check_rows(&cut);
}

#[test]
fn a_backup_of_layout_1_is_restored() {
    let directory = tempfile::tempdir().expect("a directory");
    let [backup, data] = ["backup", "data"].map(|name| directory.path().join(name));
    copy(&golden("data-v1-backup"), &backup);
    let target = Directory::to_read(&backup).unwrap();
    let archive = Archive::open(&target).unwrap();
    Restorable::verify(&archive, None, &mut ()).unwrap().write(&data, &mut ()).unwrap();
    check_rows(&data);
}
