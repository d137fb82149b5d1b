//! Where backups are kept: named files that are written once, whole or not at all. A directory is one such
//! place, a bucket of an object store the other.

use super::s3::Bucket;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use tollgate_cluster::disk::{DirectoryLock, RealDisk};
use tollgate_config::{S3Config, StorageLocation};

/// The store's confirmation that a file does not exist. Other errors imply nothing about the file.
#[derive(Debug, thiserror::Error)]
#[error("it is missing")]
pub struct NotFound;

/// A place for backups. Names are `folder/file`, in ASCII; a file is at most some megabytes.
pub trait Target: Sync {
    /// Writes a file. When this returns it is there, whole, and survives a power cut; it was not there
    /// before, or was damaged, or had the same content.
    fn put(&self, name: &str, content: &[u8]) -> Result<()>;
    /// Reads a file. The error wraps [`NotFound`] if the file does not exist.
    fn get(&self, name: &str) -> Result<Bytes>;
    /// Names and lengths of a folder's files, in order; none if there is no such folder.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;
    /// Removes a file, if it is there.
    fn delete(&self, name: &str) -> Result<()>;
    /// For people.
    fn describe(&self) -> String;
    /// How many files are best read or written at once.
    fn parallel_requests(&self) -> usize {
        1
    }
}

/// Opens a place to restore from.
pub fn to_read(place: &StorageLocation, s3: &S3Config) -> Result<Box<dyn Target>> {
    match place {
        StorageLocation::Directory(path) => Ok(Box::new(Directory::to_read(path)?)),
        StorageLocation::Bucket { name, prefix } => Ok(Box::new(Bucket::new(name, prefix, s3)?)),
    }
}

/// Opens a place to write backups to.
pub fn to_write(place: &StorageLocation, s3: &S3Config) -> Result<Box<dyn Target>> {
    match place {
        StorageLocation::Directory(path) => Ok(Box::new(Directory::to_write(path)?)),
        StorageLocation::Bucket { .. } => to_read(place, s3),
    }
}

/// Makes a request for each item, as many at once as the target likes; the outcomes are in their order.
pub(super) fn in_parallel<I: Sync, O: Send>(
    target: &dyn Target,
    items: &[I],
    request: impl Fn(&I) -> O + Sync,
) -> Vec<O> {
    let (mut outcomes, request) = (Vec::with_capacity(items.len()), &request);
    for chunk in items.chunks(target.parallel_requests()) {
        std::thread::scope(|scope| {
            let others: Vec<_> = chunk[1..].iter().map(|item| scope.spawn(move || request(item))).collect();
            outcomes.push(request(&chunk[0]));
            outcomes.extend(others.into_iter().map(|other| other.join().expect("a request does not panic")));
        });
    }
    outcomes
}

/// Folders of a place for backups.
pub const FOLDERS: [&str; 2] = ["backups", "pieces"];
/// A file that is being written.
const UNFINISHED: &str = "unfinished";
/// What else may be there: what [`RealDisk::lock`] makes, and what a file system has in its root.
const KNOWN: [&str; 2] = ["LOCK", ROOT_ENTRY];
/// A disk of its own for backups or for data is empty but for this.
pub(super) const ROOT_ENTRY: &str = "lost+found";

/// Backups in a directory. Only its owner can read them.
pub struct Directory {
    path: PathBuf,
    /// While backups are written: only one command at a time.
    _lock: Option<DirectoryLock>,
}

impl Directory {
    /// To restore from.
    pub fn to_read(path: &Path) -> Result<Directory> {
        ensure!(path.is_dir(), "{} is no directory", path.display());
        let is_backup = path.join(FOLDERS[0]).is_dir();
        ensure!(is_backup, "there is no backup in {}: `tollgate backup DIR` makes one", path.display());
        Ok(Directory { path: path.to_path_buf(), _lock: None })
    }

    /// To write backups to; it is made if it is missing. One that has other files is left alone.
    pub fn to_write(path: &Path) -> Result<Directory> {
        let shown = path.display();
        ensure_apart(path)?;
        make_directory(path)?;
        for entry in fs::read_dir(path).with_context(|| format!("{shown}"))? {
            let name = entry.with_context(|| format!("{shown}"))?.file_name();
            let ours = FOLDERS.iter().chain(&KNOWN).chain(&[UNFINISHED]).any(|known| name == *known);
            ensure!(
                ours,
                "{shown} has other files ({}): name a directory for backups alone",
                Path::new(&name).display()
            );
        }
        let lock = match RealDisk::lock(path) {
            Ok(lock) => lock,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!("another `tollgate backup`, or a node, writes to {shown}: wait for it")
            }
            Err(error) => return Err(error).with_context(|| format!("{shown} could not be locked")),
        };
        FOLDERS.iter().try_for_each(|folder| make_directory(&path.join(folder)))?;
        Ok(Directory { path: path.to_path_buf(), _lock: Some(lock) })
    }

    fn write(&self, name: &str, content: &[u8]) -> std::io::Result<()> {
        let unfinished = self.path.join(UNFINISHED);
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        file.write_all(content)?;
        file.sync_all()?;
        let path = self.path.join(name);
        fs::rename(&unfinished, &path)?;
        File::open(path.parent().expect("a name has a folder"))?.sync_all()
    }
}

/// Refuses a directory in a node's data directory, or in one of backups: it would go with them, and neither
/// has a place for it.
pub(super) fn ensure_apart(path: &Path) -> Result<()> {
    let shown = path.display();
    let real = real_path(path).with_context(|| format!("{shown} could not be looked for"))?;
    for above in real.ancestors().skip(1) {
        let is_data = above.join("identity.toml").exists();
        ensure!(
            !is_data,
            "{shown} is in the data directory {}: name a directory elsewhere, best on another disk",
            above.display()
        );
        let has_backups = FOLDERS.iter().all(|folder| above.join(folder).is_dir());
        ensure!(
            !has_backups,
            "{shown} is in the directory of backups {}: name a directory elsewhere",
            above.display()
        );
    }
    Ok(())
}

/// Without symbolic links, also if the end of it is not there yet.
fn real_path(path: &Path) -> std::io::Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    for above in absolute.ancestors() {
        match above.canonicalize() {
            Ok(real) => {
                let missing = absolute.strip_prefix(above).expect("it is above");
                return Ok(real.join(missing));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(absolute)
}

/// Makes a directory and those above it, for their owner only.
pub(super) fn make_directory(path: &Path) -> Result<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("{} could not be made", path.display()))
}

impl Target for Directory {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.write(name, content)
            .with_context(|| format!("{} could not be written", self.path.join(name).display()))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let path = self.path.join(name);
        let content = fs::read(&path).map_err(|error| match error.kind() {
            // If the whole folder is gone, the volume is probably not mounted.
            ErrorKind::NotFound if path.parent().is_some_and(Path::is_dir) => anyhow::Error::new(NotFound),
            _ => error.into(),
        });
        content.map(Bytes::from).with_context(|| format!("{} could not be read", path.display()))
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let path = self.path.join(folder);
        let read = || -> std::io::Result<Vec<(String, u64)>> {
            let mut found = Vec::new();
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                let Ok(name) = entry.file_name().into_string() else { continue };
                match entry.metadata() {
                    Ok(metadata) => found.push((format!("{folder}/{name}"), metadata.len())),
                    // A node that backs up continuously has just removed it.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            found.sort_unstable();
            Ok(found)
        };
        read().with_context(|| format!("{} could not be listed", path.display()))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("{} could not be removed", path.display())),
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
    fn a_directory_for_backups_alone_and_for_its_owner() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("new/backups");
        let directory = Directory::to_write(&path).unwrap();
        let error = Directory::to_write(&path).err().unwrap().to_string();
        assert!(error.contains("wait for it"), "{error}");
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
        Directory::to_write(&path).unwrap();

        let error = ensure_apart(&path.join("pieces/x")).unwrap_err().to_string();
        assert!(error.contains("is in the directory of backups"), "{error}");
        let link = temporary.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert!(ensure_apart(&link.join("x/y")).is_err(), "the real path counts");
        ensure_apart(&path.with_file_name("restored")).unwrap();

        // Such as a data directory.
        fs::write(path.join("identity.toml"), "").unwrap();
        let error = Directory::to_write(&path).err().unwrap().to_string();
        assert!(error.contains("identity.toml"), "{error}");
        let error = Directory::to_write(&path.join("copies")).err().unwrap().to_string();
        assert!(error.contains("is in the data directory") && !path.join("copies").exists(), "{error}");
        assert!(Directory::to_read(temporary.path()).is_err(), "there are no backups");
    }
}
