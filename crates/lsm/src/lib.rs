//! The storage engine of the disk tier: one log-structured merge (LSM) tree of the `lsm-tree` crate per
//! partition.
//!
//! A tree lives in a working directory that is discarded at startup. Only a *checkpoint* is durable: it
//! hard-links the tree's immutable tables into the snapshot directory as [data files](DataFiles), and a
//! snapshot lists them. The node's write-ahead log covers everything later, so the tree needs no journal.
//!
//! The simulator substitutes its own [`Engine`]. All calls block, and this crate starts no threads.

mod engine;
mod files;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod view;

pub use engine::LsmEngine;
pub use files::{Counters, DataFiles, Lease, verify};

use std::{io, path::PathBuf, sync::Arc};
use tollgate_disk::DataFile;
use tollgate_storage::tier::{DiskError, DiskView, Put};

/// A callback that puts the entries of a batch, in ascending key order.
pub type Fill<'a> = &'a mut dyn FnMut(Put<'_>) -> Result<(), DiskError>;

/// A storage engine.
pub trait Engine: Send + Sync {
    /// Opens an independent copy of a [checkpoint](Tree::checkpoint), or a new tree if `files` is empty.
    fn open(&self, partition: u32, files: &[DataFile]) -> io::Result<Arc<dyn Tree>>;

    /// Returns the memory in use for caching file contents.
    fn cached_bytes(&self) -> u64 {
        0
    }

    /// Returns the paths of the tables in all working directories, including obsolete tables.
    fn working_files(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}

/// An ordered key-value store. Compactions may run concurrently with its single writer. The default methods
/// suit a store that needs no compaction.
pub trait Tree: Send + Sync {
    /// Returns the current content, which later writes do not affect.
    fn view(&self) -> io::Result<Arc<dyn DiskView>>;

    /// Writes a batch atomically.
    fn write(&self, fill: Fill<'_>) -> Result<(), DiskError>;

    /// Makes the current content durable as data files, and returns their list.
    fn checkpoint(&self) -> io::Result<Vec<DataFile>>;

    /// Runs one step of compaction. Returns `false` if there was nothing to do.
    fn compact(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Rewrites the tree without its deleted and overwritten entries. Returns `false` and does nothing while
    /// there are views of earlier content.
    fn purge(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Removes the working files that no view needs.
    fn release(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns the size of the current tables.
    fn size(&self) -> TreeSize {
        TreeSize::default()
    }

    /// Returns the paths of the current tables, both as working files and as data files.
    fn paths(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}

/// The size of a tree on disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct TreeSize {
    pub files: u64,
    pub bytes: u64,
    /// The estimated size after a purge.
    pub live_bytes: u64,
}

fn io_error(error: lsm_tree::Error) -> io::Error {
    let reason = match error {
        lsm_tree::Error::Io(error) => return error,
        lsm_tree::Error::ChecksumMismatch { .. } => "checksum mismatch".to_owned(),
        other => format!("{other:?}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, format!("a data file is corrupt: {reason}"))
}
