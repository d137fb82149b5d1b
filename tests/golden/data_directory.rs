//! Data directories and backups with an unsupported format version must be rejected and left unchanged.
//!
//! A development build wrote the files in `unsupported/`.

use crate::support::{Server, Settings};
use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use tollgate_backup::manifest::append_checksum;
use tollgate_cluster::{FORMAT_VERSION, UnsupportedVersion};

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
