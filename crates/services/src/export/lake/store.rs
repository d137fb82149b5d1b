//! Where the files of the lake go. A file is there whole or not at all, and is never replaced. Never knows:
//! what is in one.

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

/// Files are written here first. It is beside the folders that readers name, and hidden from those who name
/// the whole place.
const UNFINISHED: &str = ".unfinished";

pub(super) enum FileStore {
    Directory { root: PathBuf, unfinished: PathBuf },
    Bucket(Box<Bucket>),
}

impl FileStore {
    /// `writer` tells the threads of an export apart: each removes what it left unfinished in an earlier
    /// life.
    pub(super) fn open(export: &ExportConfig, writer: &str) -> Result<FileStore> {
        match export.to.as_ref().context("the export has no place")? {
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
                clear().with_context(|| format!("{} cannot be written to", root.display()))?;
                Ok(FileStore::Directory { root, unfinished })
            }
        }
    }

    /// When this returns, the file is there and survives a power cut. False: it was there before.
    pub(super) fn create(&self, file: &FilePath, content: Vec<u8>) -> Result<bool> {
        match self {
            FileStore::Bucket(bucket) => bucket.create(&file.to_string(), content.into()),
            FileStore::Directory { root, unfinished } => {
                let path = root.join(&file.folder).join(&file.name);
                let temporary = unfinished.join(format!("{:016x}", clock::entropy()));
                let outcome = write(&temporary, &content).and_then(|()| publish(&temporary, &path));
                // If it stays, it goes when the store is opened again.
                let _ = fs::remove_file(&temporary);
                outcome.with_context(|| format!("{} could not be written", path.display()))
            }
        }
    }

    /// The names of a folder's files.
    pub(super) fn names(&self, folder: &str) -> Result<Vec<String>> {
        match self {
            FileStore::Bucket(bucket) => {
                let objects = bucket.list(folder)?.into_iter();
                Ok(objects.map(|(path, _)| path[folder.len() + 1..].to_string()).collect())
            }
            FileStore::Directory { root, .. } => {
                let path = root.join(folder);
                let names = match fs::read_dir(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
                    entries => entries.and_then(|entries| {
                        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
                    }),
                };
                names.with_context(|| format!("{} could not be listed", path.display()))
            }
        }
    }
}

/// The owner's group may read, unless the umask says otherwise: rows may have personal data.
fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o640).open(path)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Gives a whole file its name. A link, unlike a rename, leaves a file of that name alone.
fn publish(temporary: &Path, path: &Path) -> io::Result<bool> {
    make_directory(path.parent().expect("a file is in a folder"))?;
    let is_new = match fs::hard_link(temporary, path) {
        Ok(()) => true,
        Err(_) if path.try_exists()? => false,
        // Some file systems have no links.
        Err(_) => fs::rename(temporary, path).map(|()| true)?,
    };
    // The day's folder, the table's and the place may all have a new entry.
    for folder in path.ancestors().skip(1).take(3) {
        File::open(folder)?.sync_all()?;
    }
    Ok(is_new)
}
