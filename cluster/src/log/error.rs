//! Write-ahead log errors. All of them are fatal to the process.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// An error reading or writing the write-ahead log.
#[derive(Debug, Error)]
pub enum LogError {
    /// A disk operation failed. After a failed write or sync, the state of the log's tail is unknown, so the
    /// process must restart and run recovery.
    #[error("cannot {operation} {path}: {source}; restart the process to recover all acknowledged writes")]
    Io {
        /// The failed operation, as a verb.
        operation: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The writer rejects all operations because of an earlier error.
    #[error("the log writer is unusable after an earlier error; restart the process")]
    Poisoned,
    /// An entry changed in memory after its checksum was computed.
    #[error(
        "entry {0} was corrupted in memory and was not written: check this machine's memory, then restart"
    )]
    CorruptEntry(u64),
    /// A batch exceeds the maximum record size.
    #[error("batch of {bytes} bytes exceeds the maximum record size of {limit_bytes} bytes")]
    TooLarge {
        /// The payload size.
        bytes: usize,
        /// The maximum payload size.
        limit_bytes: usize,
    },
    /// Acknowledged data is corrupt or missing.
    #[error(
        "the log is corrupt: {reason} (file {path}, offset {offset}). This node cannot start, because \
         acknowledged data may be lost. If a quorum of the cluster is intact, start the node with an \
         empty data directory; otherwise restore a backup (`tollgate restore`, docs/operations/backup.md)"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The byte offset of the corruption in the file.
        offset: u64,
        /// A description of the corruption.
        reason: String,
    },
    /// A segment belongs to a different database.
    #[error(
        "{path} belongs to a different database than this data directory; if the log is on a separate \
         disk, check that the correct one is mounted"
    )]
    OtherDatabase {
        /// The file.
        path: PathBuf,
    },
    /// A segment has another format version.
    #[error("{path}: {error}")]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's version.
        error: crate::UnsupportedVersion,
    },
}

impl LogError {
    pub(crate) fn io(operation: &'static str, path: &std::path::Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { operation, path, source }
    }

    pub(crate) fn corrupt(path: &std::path::Path, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_path_buf(), offset, reason: reason.into() }
    }
}
