//! The destination of a Parquet export: a directory or a bucket. Files are created atomically and never
//! overwritten.

use super::layout::FilePath;
use crate::backup::{s3::Bucket, target::Target};
use anyhow::{Context, Result};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use tollgate_config::{StorageLocation, export::ExportConfig};
use tollgate_sys::clock;

/// The staging directory for incomplete files. It is outside the table directories, and the leading dot hides
/// it from readers of the whole destination.
const UNFINISHED: &str = ".unfinished";

pub(super) enum FileStore {
    Directory { root: PathBuf, unfinished: PathBuf },
    Bucket(Box<Bucket>),
}

impl FileStore {
    /// Opens the destination and deletes incomplete files from earlier runs. `writer` gives each thread of an
    /// export a separate staging directory.
    pub(super) fn open(export: &ExportConfig, writer: &str) -> Result<FileStore> {
        match export.to.as_ref().context("the export has no destination")? {
            StorageLocation::Bucket { name, prefix } => {
                Ok(FileStore::Bucket(Box::new(Bucket::new(name, prefix, &export.s3)?)))
            }
            StorageLocation::Directory(root) => {
                let root = std::path::absolute(root)?;
                let unfinished = root.join(UNFINISHED).join(format!("{}.{writer}", export.name));
                let clear = || -> io::Result<()> {
                    make_directory(&unfinished)?;
                    fs::read_dir(&unfinished)?.try_for_each(|entry| fs::remove_file(entry?.path()))
                };
                clear().with_context(|| format!("cannot write to {}", root.display()))?;
                Ok(FileStore::Directory { root, unfinished })
            }
        }
    }

    /// Creates a file durably. Returns `false` if it already existed.
    pub(super) fn create(&self, file: &FilePath, content: Vec<u8>) -> Result<bool> {
        match self {
            FileStore::Bucket(bucket) => bucket.create(&file.to_string(), content.into()),
            FileStore::Directory { root, unfinished } => {
                let path = root.join(&file.directory).join(&file.name);
                let temporary = unfinished.join(format!("{:016x}", clock::entropy()));
                let outcome = write(&temporary, &content).and_then(|()| publish(&temporary, &path));
                // If this fails, the file is deleted when the store is next opened.
                let _ = fs::remove_file(&temporary);
                outcome.with_context(|| format!("cannot write {}", path.display()))
            }
        }
    }

    /// Returns the names of the files in a directory.
    pub(super) fn names(&self, directory: &str) -> Result<Vec<String>> {
        match self {
            FileStore::Bucket(bucket) => {
                let objects = bucket.list(directory)?.into_iter();
                Ok(objects.map(|(path, _)| path[directory.len() + 1..].to_string()).collect())
            }
            FileStore::Directory { root, .. } => {
                let path = root.join(directory);
                let names = match fs::read_dir(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
                    entries => entries.and_then(|entries| {
                        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
                    }),
                };
                names.with_context(|| format!("cannot list {}", path.display()))
            }
        }
    }
}

/// Creates a directory that only the owner and group can read, because rows may contain personal data.
fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o640).open(path)?;
    file.write_all(content)?;
    file.sync_all()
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
