//! Backward compatibility with version 1 data directories and backups.
//!
//! The fixture contains taps, a recharge, and a Kafka topic with a consumer and a schema. It was taken from a
//! killed server, so the data is split between snapshots and the log. Every later version must recover the
//! same rows.

use crate::support::{http, node::config};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate::{product_registry, server::Node};
use tollgate_backup::{archive::Archive, restore::Restorable, target::Directory};
use tollgate_client::Connection;
use tollgate_schema::value::Value;

fn golden(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

/// Makes a writable copy of a directory tree.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("the directory can be created");
    for entry in fs::read_dir(from).expect("readable directory") {
        let entry = entry.expect("readable directory entry").path();
        let target = to.join(entry.file_name().expect("the path has a file name"));
        if entry.is_dir() {
            copy(&entry, &target);
        } else {
            fs::copy(&entry, &target).expect("the copy succeeds");
            fs::set_permissions(&target, Permissions::from_mode(0o600)).expect("permissions can be set");
        }
    }
}

fn start(data: &Path) -> Node {
    let node = Node::start(config(data, 2), Arc::new(product_registry()));
    node.expect("the node opens data from an earlier version")
}

/// Renders the rows of all user-visible tables as a string.
fn rows(node: &Node) -> String {
    let mut connection = Connection::open(&node.volt_address.into()).expect("the server accepts connections");
    let mut call = |procedure: &str, parameter: String| {
        let response = connection.call(procedure, &[Value::Varchar(parameter)]).expect("the server responds");
        assert!(response.is_success(), "{}", response.status_text);
        response.into_first_table()
    };
    let tables = call("@SystemCatalog", "TABLES".to_string());
    let mut out = String::new();
    for table in &tables.rows {
        let name = tables.text(table, "TABLE_NAME").expect("TABLE_NAME is set");
        out += &format!("{name}\n");
        let rows = call("@AdHoc", format!("SELECT * FROM {name}")).rows;
        let line = |row: &Vec<Value>| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ");
        let mut lines: Vec<String> = rows.iter().map(line).collect();
        lines.sort_unstable();
        out.extend(lines.iter().map(|line| format!("  {line}\n")));
    }
    out
}

#[test]
fn opens_v1_data_directory() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let data = directory.path().join("data");
    copy(&golden("data-v1"), &data);
    // The second start recovers from the files that the first one wrote.
    for _ in 0..2 {
        let node = start(&data);
        expect_test::expect_file!["data-v1.rows"].assert_eq(&rows(&node));
        assert_eq!(
            http::get(node.http_address, "/subjects").expect("the server responds").body,
            r#"["notes-value"]"#
        );
        node.take_snapshot().expect("the snapshot is requested").expect("the snapshot succeeds");
        node.stop();
    }
}

fn check_rows(data: &Path) {
    let node = start(data);
    expect_test::expect_file!["data-v1.rows"].assert_eq(&rows(&node));
    node.stop();
}

#[test]
fn interrupted_upgrade_resumes() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let [complete, interrupted] = ["whole", "cut"].map(|name| directory.path().join(name));
    [&complete, &interrupted].into_iter().for_each(|data| copy(&golden("data-v1"), data));
    start(&complete).stop();
    // Simulate a crash after only the first partition has written its upgraded snapshot.
    let names = fs::read_dir(complete.join("snapshots")).unwrap().map(|entry| entry.unwrap().file_name());
    let first = names
        .map(|name| Path::new("snapshots").join(name))
        .filter(|file| !interrupted.join(file).exists())
        .min()
        .unwrap();
    fs::copy(complete.join(&first), interrupted.join(&first)).unwrap();
    check_rows(&interrupted);
}

#[test]
fn restores_v1_backup() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let [backup, data] = ["backup", "data"].map(|name| directory.path().join(name));
    copy(&golden("data-v1-backup"), &backup);
    let target = Directory::open_for_read(&backup).unwrap();
    let archive = Archive::open(&target).unwrap();
    Restorable::verify(&archive, None, &mut ()).unwrap().write(&data, &mut ()).unwrap();
    check_rows(&data);
}
