//! Snapshot files, which store the state of one group as a sequence of opaque sections. See
//! `docs/internals/storage-format.md` for the format.
//!
//! Calls block on disk I/O and run on the snapshot thread. The writer invokes a callback after each chunk, so
//! that the caller can throttle it.

pub mod check;
mod format;
mod read;
mod retention;
mod write;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thiserror::Error;
use tollgate_disk::{DataFile, Disk};

use crate::{DatabaseId, log::SnapshotMeta};

pub use check::check;
pub use format::SnapshotFormatError;
pub use read::{Latest, open_file, open_latest, read_header};
pub use retention::RetainedSnapshots;
pub use write::{SnapshotWriter, remove_unfinished};

/// The metadata that identifies a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The database that the rows belong to.
    pub database: DatabaseId,
    /// The Raft group.
    pub group: u32,
    /// The log position and membership.
    pub meta: SnapshotMeta,
    /// The wall-clock creation time, in microseconds since the Unix epoch.
    pub created_us: i64,
    /// The transaction time of the last included block, in microseconds since the Unix epoch.
    pub state_us: i64,
    /// Application data, which is opaque to this crate.
    pub manifest: Bytes,
    /// The files that hold the rest of the snapshot's rows.
    pub files: Vec<DataFile>,
}

/// A section of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    /// The section type, defined by the caller.
    pub kind: u32,
    /// The section's data, as a slice of the mapped file.
    pub data: Bytes,
}

/// An open snapshot with all checksums verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The file's path.
    pub path: PathBuf,
    /// The snapshot's metadata.
    pub head: SnapshotHeader,
    /// The sections, in the order written.
    pub sections: Vec<Section>,
    /// Length of the file in bytes.
    pub file_bytes: u64,
}

/// An error reading or writing a snapshot.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// A disk operation failed.
    #[error("cannot {operation} {path}: {source}")]
    Io {
        /// The failed operation, as a verb.
        operation: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is corrupt or incomplete.
    #[error("{path} is not a valid snapshot: {reason}")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// The file has another format version.
    #[error("{path}: {error}")]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's version.
        error: crate::UnsupportedVersion,
    },
}

impl SnapshotError {
    fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { operation, path, source }
    }
}

const SUFFIX: &str = ".snapshot";
const UNFINISHED_SUFFIX: &str = ".snapshot.tmp";

/// Returns the file name of a group's snapshot at a log index.
#[must_use]
pub fn file_name(group: u32, index: u64) -> String {
    format!("{group:08x}-{index:016x}{SUFFIX}")
}

/// Parses the group and log index from a snapshot file name.
#[must_use]
pub fn parse_file_name(name: &str) -> Option<(u32, u64)> {
    parse_name(name, SUFFIX).filter(|&(group, index)| file_name(group, index) == name)
}

fn parse_name(name: &str, suffix: &str) -> Option<(u32, u64)> {
    let (group, index) = name.strip_suffix(suffix)?.split_once('-')?;
    let parsed = (u32::from_str_radix(group, 16).ok()?, u64::from_str_radix(index, 16).ok()?);
    (group.len() == 8 && index.len() == 16).then_some(parsed)
}

/// Returns the log indexes of a group's snapshot files, newest first.
fn list_indexes(disk: &dyn Disk, directory: &Path, group: u32) -> Result<Vec<u64>, SnapshotError> {
    let names = disk.list(directory).map_err(SnapshotError::io("list", directory))?;
    let mut indexes: Vec<u64> = names
        .iter()
        .filter_map(|name| parse_name(name, SUFFIX))
        .filter(|&(file_group, _)| file_group == group)
        .map(|(_, index)| index)
        .collect();

    indexes.sort_unstable_by(|left, right| right.cmp(left));
    Ok(indexes)
}
