//! Backup storage. A target is a directory or an object store bucket that holds immutable, atomically written
//! files.

pub use crate::object_storage::{NotFound, Protected, Retries, Target};

use crate::{archive::Archive, object_storage};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use tollgate_config::{S3Config, StorageLocation};
use tollgate_disk::{FileLock, RealDisk};

/// Opens a target for restoring.
pub fn open_for_read(location: &StorageLocation, s3: &S3Config) -> Result<Box<dyn Target>> {
    match location {
        StorageLocation::Directory(path) => Ok(Box::new(Directory::open_for_read(path)?)),
        StorageLocation::Bucket(bucket) => Ok(object_storage::open(bucket, s3, Retries::Command)?),
    }
}

/// Opens a target for writing backups.
pub fn open_for_write(
    location: &StorageLocation,
    s3: &S3Config,
    retries: Retries,
) -> Result<Box<dyn Target>> {
    match location {
        StorageLocation::Directory(path) => Ok(Box::new(Directory::open_for_write(path)?)),
        StorageLocation::Bucket(bucket) => Ok(object_storage::open(bucket, s3, retries)?),
    }
}

/// Runs `request` for each item at the target's preferred concurrency. Returns the results in input order.
pub(crate) fn in_parallel<I: Sync, O: Send>(
    target: &dyn Target,
    items: &[I],
    request: impl Fn(&I) -> O + Sync,
) -> Vec<O> {
    let mut outcomes = Vec::with_capacity(items.len());
    let request = &request;
    for chunk in items.chunks(target.parallel_requests()) {
        std::thread::scope(|scope| {
            let others: Vec<_> = chunk[1..].iter().map(|item| scope.spawn(move || request(item))).collect();
            outcomes.push(request(&chunk[0]));
            outcomes.extend(others.into_iter().map(|other| other.join().expect("a request does not panic")));
        });
    }

    outcomes
}

/// The subdirectories of a backup target.
pub const SUBDIRECTORIES: [&str; 2] = ["backups", "pieces"];
/// Name of the temporary file used for atomic writes.
const UNFINISHED: &str = "unfinished";
/// Other entries allowed in a backup directory: the file created by [`RealDisk::lock`], and `lost+found`.
const IGNORED_ENTRIES: [&str; 2] = ["LOCK", LOST_AND_FOUND];
/// The only entry in the root of an otherwise empty file system.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// A backup target in a local directory, readable only by its owner.
pub struct Directory {
    path: PathBuf,
    /// The lock that excludes other writers, or `None` if opened for reading.
    _lock: Option<FileLock>,
}

impl Directory {
    /// Opens an existing backup directory for restoring.
    pub fn open_for_read(path: &Path) -> Result<Directory> {
        ensure!(path.is_dir(), "{} is not a directory", path.display());
        let is_backup = path.join(SUBDIRECTORIES[0]).is_dir();
        ensure!(is_backup, "no backup found in {}; create one with `tollgate backup DIR`", path.display());
        Ok(Directory { path: path.to_path_buf(), _lock: None })
    }

    /// Opens and locks a directory for writing backups, creating it if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the directory is locked, contains unrelated files, or is inside a data directory or another
    /// backup directory.
    pub fn open_for_write(path: &Path) -> Result<Directory> {
        let shown = path.display();
        ensure_not_nested(path)?;
        make_directory(path)?;

        for entry in fs::read_dir(path).with_context(|| format!("{shown}"))? {
            let name = entry.with_context(|| format!("{shown}"))?.file_name();
            let is_expected = SUBDIRECTORIES
                .iter()
                .chain(&IGNORED_ENTRIES)
                .chain(&[UNFINISHED])
                .any(|known| name == *known);
            ensure!(
                is_expected,
                "{shown} contains unrelated files ({}); use a dedicated directory for backups",
                Path::new(&name).display()
            );
        }

        // Reject backups with another format version before creating the lock file.
        if let Ok(existing) = Directory::open_for_read(path) {
            Archive::open(&existing)?;
        }

        let lock = match RealDisk::lock(path) {
            Ok(lock) => lock,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!(
                    "{shown} is locked by a node or another `tollgate backup`; if a running node backs up \
                     there, use a different directory; otherwise wait for the process to finish, or kill it \
                     if it has stopped responding"
                )
            }
            Err(error) => return Err(error).with_context(|| format!("cannot lock {shown}")),
        };

        for subdirectory in SUBDIRECTORIES {
            make_directory(&path.join(subdirectory))?;
        }
        Ok(Directory { path: path.to_path_buf(), _lock: Some(lock) })
    }

    fn write(&self, name: &str, content: &[u8]) -> std::io::Result<()> {
        let unfinished = self.path.join(UNFINISHED);
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        file.write_all(content)?;
        file.sync_all()?;

        let path = self.path.join(name);
        fs::rename(&unfinished, &path)?;
        File::open(path.parent().expect("file names include a subdirectory"))?.sync_all()
    }
}

/// Rejects a path inside a data directory or backup directory. Neither allows foreign files, and the nested
/// data would be lost along with its parent.
pub(crate) fn ensure_not_nested(path: &Path) -> Result<()> {
    let shown = path.display();
    let real = real_path(path).with_context(|| format!("cannot resolve path {shown}"))?;
    for ancestor in real.ancestors().skip(1) {
        let is_data = ancestor.join("identity.toml").exists();
        ensure!(
            !is_data,
            "{shown} is inside the data directory {}; choose a different directory, preferably on another \
             disk",
            ancestor.display()
        );

        let has_backups = SUBDIRECTORIES.iter().all(|subdirectory| ancestor.join(subdirectory).is_dir());
        ensure!(
            !has_backups,
            "{shown} is inside the backup directory {}; choose a different directory",
            ancestor.display()
        );
    }

    Ok(())
}

/// Resolves symbolic links in a path whose last components may not exist yet.
fn real_path(path: &Path) -> std::io::Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    for ancestor in absolute.ancestors() {
        match ancestor.canonicalize() {
            Ok(real) => {
                let missing = absolute.strip_prefix(ancestor).expect("an ancestor is a prefix of the path");
                return Ok(real.join(missing));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }

    Ok(absolute)
}

/// Creates a directory and its missing parents, accessible only to the owner.
pub(crate) fn make_directory(path: &Path) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(|| format!("cannot create directory {}", path.display()))
}

impl Target for Directory {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.write(name, content).with_context(|| format!("cannot write {}", self.path.join(name).display()))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let path = self.path.join(name);
        let content = fs::read(&path).map_err(|error| match error.kind() {
            // If the parent directory is missing too, the volume is probably not mounted.
            ErrorKind::NotFound if path.parent().is_some_and(Path::is_dir) => anyhow::Error::new(NotFound),
            _ => error.into(),
        });
        content.map(Bytes::from).with_context(|| format!("cannot read {}", path.display()))
    }

    fn list(&self, subdirectory: &str) -> Result<Vec<(String, u64)>> {
        let path = self.path.join(subdirectory);
        let read = || -> std::io::Result<Vec<(String, u64)>> {
            let mut found = Vec::new();
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                let Ok(name) = entry.file_name().into_string() else { continue };
                match entry.metadata() {
                    Ok(metadata) => found.push((format!("{subdirectory}/{name}"), metadata.len())),
                    // Continuous backup deleted the file during the listing.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }

            found.sort_unstable();
            Ok(found)
        };

        read().with_context(|| format!("cannot list {}", path.display()))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot delete {}", path.display())),
        }
    }

    fn describe(&self) -> String {
        self.path.display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn backup_directory_is_dedicated_locked_and_private() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("new/backups");
        let directory = Directory::open_for_write(&path).unwrap();
        let error = Directory::open_for_write(&path).err().unwrap().to_string();
        assert!(error.contains("wait for the process"), "{error}");

        directory.put("pieces/a", b"first").unwrap();
        directory.put("pieces/b", b"").unwrap();
        assert_eq!(directory.get("pieces/a").unwrap(), "first");
        assert_eq!(
            directory.list("pieces").unwrap(),
            [("pieces/a".to_string(), 5), ("pieces/b".to_string(), 0)]
        );

        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(
            (mode(path.clone()), mode(path.join("pieces")), mode(path.join("pieces/a"))),
            (0o700, 0o700, 0o600)
        );

        directory.delete("pieces/a").unwrap();
        assert!(directory.get("pieces/a").unwrap_err().to_string().contains("pieces/a"));
        drop(directory);
        Directory::open_for_write(&path).unwrap();

        let error = ensure_not_nested(&path.join("pieces/x")).unwrap_err().to_string();
        assert!(error.contains("is inside the backup directory"), "{error}");

        let link = temporary.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert!(ensure_not_nested(&link.join("x/y")).is_err(), "symbolic links must be resolved");
        ensure_not_nested(&path.with_file_name("restored")).unwrap();

        // A directory with unrelated files, such as a data directory, is rejected.
        fs::write(path.join("identity.toml"), "").unwrap();
        let error = Directory::open_for_write(&path).err().unwrap().to_string();
        assert!(error.contains("identity.toml"), "{error}");

        let error = Directory::open_for_write(&path.join("copies")).err().unwrap().to_string();
        assert!(error.contains("is inside the data directory") && !path.join("copies").exists(), "{error}");
        assert!(Directory::open_for_read(temporary.path()).is_err(), "there are no backups");
    }
}
