//! The destination of a Parquet export: a directory or a bucket. Files are created atomically, and only
//! leases are overwritten.

use super::layout::FilePath;
use anyhow::{Context, Result};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_backup::object_storage::{self, Bucket, NewFile, NotFound, Retries};
use tollgate_config::{StorageLocation, export::ExportConfig};
use tollgate_sys::{clock, stop::StopSignal};

/// The staging directory for incomplete files. It is outside the table directories, and the leading dot hides
/// it from readers of the whole destination.
const UNFINISHED: &str = ".unfinished";

/// The directory of the [leases](super::lease).
const LEASES: &str = ".leases";

pub(super) enum FileStore {
    Directory { root: PathBuf, unfinished: PathBuf },
    Bucket(Box<dyn Bucket>),
}

impl FileStore {
    /// Opens the destination and deletes incomplete files from earlier runs. `writer` and `cell` give each
    /// thread of an export a separate staging directory. `stop` cancels requests to a bucket.
    pub(super) fn open(
        export: &ExportConfig,
        writer: &str,
        cell: Option<&str>,
        stop: &Arc<StopSignal>,
    ) -> Result<FileStore> {
        match export.to.as_ref().context("the export has no destination")? {
            StorageLocation::Bucket(location) => {
                object_storage::open(location, &export.s3, Retries::Background(Some(stop.clone())))
                    .map(FileStore::Bucket)
            }
            StorageLocation::Directory(root) => {
                let root = std::path::absolute(root)?;
                let cell = cell.map(|name| format!(".{name}")).unwrap_or_default();
                let unfinished = root.join(UNFINISHED).join(format!("{}.{writer}{cell}", export.name));
                let clear = || -> io::Result<()> {
                    make_directory(&unfinished)?;
                    for entry in fs::read_dir(&unfinished)? {
                        fs::remove_file(entry?.path())?;
                    }
                    Ok(())
                };

                clear().with_context(|| format!("cannot write to {}", root.display()))?;
                Ok(FileStore::Directory { root, unfinished })
            }
        }
    }

    /// Starts writing a file.
    pub(super) fn create(&self, file: &FilePath) -> Result<Box<dyn NewFile + '_>> {
        match self {
            FileStore::Bucket(bucket) => bucket.create(&file.directory, &file.name),
            FileStore::Directory { root, unfinished } => {
                let path = root.join(&file.directory).join(&file.name);
                let temporary = unfinished.join(format!("{:016x}", clock::entropy()));
                let file = OpenOptions::new().write(true).create_new(true).mode(0o640).open(&temporary);
                let file = file.with_context(|| format!("cannot write {}", path.display()))?;
                Ok(Box::new(StagedFile { file, temporary, path }))
            }
        }
    }

    /// Returns the content of a source's lease, if it has one.
    pub(super) fn read_lease(&self, source: &str) -> Result<Option<Vec<u8>>> {
        let name = format!("{LEASES}/{source}");
        match self {
            FileStore::Bucket(bucket) => match bucket.get(&name) {
                Err(error) if error.is::<NotFound>() => Ok(None),
                content => Ok(Some(content?.into())),
            },
            FileStore::Directory { root, .. } => match fs::read(root.join(&name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                content => {
                    content.map(Some).with_context(|| format!("cannot read {name} in {}", root.display()))
                }
            },
        }
    }

    /// Replaces the lease of a source.
    pub(super) fn write_lease(&self, source: &str, content: &[u8]) -> Result<()> {
        let name = format!("{LEASES}/{source}");
        match self {
            FileStore::Bucket(bucket) => bucket.put(&name, content),
            FileStore::Directory { root, unfinished } => {
                let temporary = unfinished.join(format!("{:016x}", clock::entropy()));
                let replace = || {
                    make_directory(&root.join(LEASES))?;
                    let mut file = File::create(&temporary)?;
                    file.write_all(content)?;
                    file.sync_all()?;
                    fs::rename(&temporary, root.join(&name))
                };
                replace().with_context(|| format!("cannot write {name} in {}", root.display()))
            }
        }
    }
}

/// Creates a directory that only the owner and group can read, because rows may contain personal data.
fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

/// A file in the staging directory.
struct StagedFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Write for StagedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes);
        written.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write {}: {error}", self.path.display()))
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for StagedFile {
    fn publish(self: Box<Self>) -> Result<bool> {
        let outcome = self.file.sync_all().and_then(|()| publish(&self.temporary, &self.path));
        outcome.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // If this fails, the file is deleted when the store is next opened.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Gives a complete file its final name, and returns whether that name is new. It uses a hard link because a
/// rename would overwrite an existing file.
fn publish(temporary: &Path, path: &Path) -> io::Result<bool> {
    make_directory(path.parent().expect("a file path has a parent directory"))?;
    let is_new = match fs::hard_link(temporary, path) {
        Ok(()) => true,
        Err(_) if path.try_exists()? => false,
        // Some file systems do not support hard links.
        Err(_) => fs::rename(temporary, path).map(|()| true)?,
    };

    // Sync the date, table and root directories, each of which may have a new entry.
    for directory in path.ancestors().skip(1).take(3) {
        File::open(directory)?.sync_all()?;
    }

    Ok(is_new)
}
