//! Complete databases: one of the current format must open, and all others must be rejected and left
//! unchanged.
//!
//! `backup/` holds an identity, snapshots and a log. It contains timestamps, so it is regenerated only if you
//! delete it first. A development build wrote the files in `unsupported/`.

use crate::support::{Server, Settings, ad_hoc, http, node::config};
use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::SystemTime,
};
use tollgate::server::Node;
use tollgate_backup::{archive::Archive, manifest::append_checksum, restore::Restorable, target::Directory};
use tollgate_client::Connection;
use tollgate_cluster::{FORMAT_VERSION, UnsupportedVersion};
use tollgate_registry::Registry;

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
    Node::start(config(data, 2), Arc::new(Registry::new())).unwrap()
}

/// Runs a statement and returns the first column of its result.
fn sql(node: &Node, text: &str) -> Vec<String> {
    let mut connection = Connection::open(&node.volt_address.into()).unwrap();
    ad_hoc::rows(&mut connection, text).iter().map(|row| row[0].to_string()).collect()
}

/// Backs up a new database whose rows are split between the snapshots and the log.
fn write_backup(target: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path());
    sql(&node, "CREATE TABLE notes (id INTEGER NOT NULL PRIMARY KEY); PARTITION TABLE notes ON COLUMN id");
    let schema = r#"{"schema": "\"string\""}"#;
    http::post_json(node.http_address, "/subjects/notes-value/versions", schema).unwrap();
    for id in 1..=3 {
        node.take_snapshot().unwrap();
        sql(&node, &format!("INSERT INTO notes VALUES ({id})"));
    }

    let mut backup = Command::new(Settings::default().program);
    backup.arg("backup").arg(target).args(["--url", &node.http_address.to_string()]);
    assert!(backup.status().unwrap().success());
    node.stop();
}

#[test]
fn golden_backup_restores_and_opens() {
    let backup = golden("backup");
    if !backup.exists() && std::env::var_os("UPDATE_EXPECT").is_some() {
        write_backup(&backup);
    }

    let data = tempfile::tempdir().unwrap();
    let target = Directory::open_for_read(&backup).unwrap();
    let archive = Archive::open(&target).unwrap();
    Restorable::verify(&archive, None, &mut ()).unwrap().write(data.path(), &mut ()).unwrap();

    // The second start recovers from the files that the first one wrote.
    for _ in 0..2 {
        let node = start(data.path());
        assert_eq!(sql(&node, "SELECT id FROM notes ORDER BY id"), ["1", "2", "3"]);
        assert_eq!(http::get(node.http_address, "/subjects").unwrap().body, r#"["notes-value"]"#);
        node.take_snapshot().unwrap();
        node.stop();
    }
}

/// Returns the permissions, modification time and contents of `path` and of everything below it.
fn tree(path: &Path) -> BTreeMap<PathBuf, (Permissions, SystemTime, Vec<u8>)> {
    let metadata = fs::metadata(path).unwrap();
    let state = (metadata.permissions(), metadata.modified().unwrap(), fs::read(path).unwrap_or_default());

    let mut all = BTreeMap::from([(path.to_path_buf(), state)]);
    for entry in fs::read_dir(path).into_iter().flatten() {
        all.extend(tree(&entry.unwrap().path()));
    }
    all
}

/// Checks that a command fails because of `version` and does not change `directory`.
fn assert_rejected(server: &Server, command: &str, directory: &Path, version: u32) {
    let before = tree(directory);
    let output = server.command(&command.split(' ').collect::<Vec<_>>()).output().unwrap();

    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{command}");
    assert!(error.contains(&UnsupportedVersion(version).to_string()), "{command}: {error}");
    assert!(tree(directory) == before, "`{command}` changed the directory");
}

#[test]
fn data_directory_of_another_version_is_rejected_and_unchanged() {
    let server = Server::prepare(&Settings::default());
    let data = server.data_directory();
    copy(&golden("unsupported/data"), &data);
    // A successful start would restrict these permissions and clean up the temporary file.
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    fs::write(data.join("snapshots/00000000-0000000000000099.snapshot.tmp"), "unfinished").unwrap();

    let mut commands = vec![
        "serve",
        "serve --create",
        "init --config tollgate.toml",
        "cluster init --config tollgate.toml",
        "log inspect data",
        "log verify data",
    ];
    if cfg!(feature = "demo") {
        commands.extend(["demo --data-dir data", "demo payments --data-dir data"]);
    }

    for version in [1, 2, 3, FORMAT_VERSION + 1] {
        let identity = format!("version = {version}\npartitions = 2\ncluster_start_ms = 1797542523706\n");
        fs::write(data.join("identity.toml"), identity).unwrap();
        for command in &commands {
            assert_rejected(&server, command, &data, version);
        }
    }

    for command in ["log inspect data/log", "log verify data/log"] {
        assert_rejected(&server, command, &data, 1);
    }
}

#[test]
fn backup_of_another_version_is_rejected_and_unchanged() {
    let server = Server::prepare(&Settings::default());
    let backup = server.data_directory().with_file_name("backup");
    copy(&golden("unsupported/backup"), &backup);
    let path = backup.join("backups/00001798167626410163.toml");
    let original = fs::read_to_string(&path).unwrap();
    let (manifest, _) = original.rsplit_once("# crc32c").unwrap();

    for version in [1, 2, FORMAT_VERSION + 1] {
        let manifest = manifest.replace("version = 1", &format!("version = {version}"));
        fs::write(&path, append_checksum(&manifest)).unwrap();
        for command in [
            "backup backup",
            "restore backup",
            "restore backup --data-dir data",
            "restore backup --data-dir data --partitions 3",
        ] {
            assert_rejected(&server, command, backup.parent().unwrap(), version);
        }
    }
}
