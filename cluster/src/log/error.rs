//! What can go wrong with the node log. All of it is fatal for the process that meets it; the text says what
//! to do.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// An error of the node log.
#[derive(Debug, Error)]
pub enum LogError {
    /// An operation of the disk failed. After a failed write or sync nothing may be assumed about the log's
    /// tail: end the process and start again, recovery finds out.
    #[error("cannot {what} {path}: {source}; the process must end, a restart recovers what was acknowledged")]
    Io {
        /// What was being done.
        what: &'static str,
        /// To which file or directory.
        path: PathBuf,
        /// The disk's answer.
        source: io::Error,
    },
    /// The writer met an error before and refuses everything since.
    #[error("the log writer failed before; the process must end")]
    Poisoned,
    /// An entry changed in memory after its checksum was computed.
    #[error(
        "entry {0} was corrupted in memory and was not written: check this machine's memory, then restart"
    )]
    CorruptEntry(u64),
    /// A batch that no record can hold.
    #[error("a batch of {bytes} bytes exceeds the largest record of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes of its payload.
        bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
    /// Acknowledged data is damaged or missing.
    #[error(
        "the log is damaged: {reason} (file {path}, offset {offset}). \
         Acknowledged data may be lost, so this node must not start. If a majority of its cluster is intact, start \
         it with an empty data directory; otherwise restore a backup (`tollgate restore`, docs/operations/backup.md)"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Offset of the damage in it, in bytes.
        offset: u64,
        /// What was found.
        reason: String,
    },
    /// A segment names another database than the one that is opened.
    #[error(
        "{path} belongs to another database than this data directory: if the log is on a disk of its own, mount the \
         right one"
    )]
    OtherDatabase {
        /// The file.
        path: PathBuf,
    },
    /// A segment was written by a newer program.
    #[error(
        "{path} has log format version {found}, this program reads versions up to {known}: start a newer program"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u32,
        /// The newest version known here.
        known: u32,
    },
}

impl LogError {
    pub(crate) fn io(what: &'static str, path: &std::path::Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { what, path, source }
    }

    pub(crate) fn corrupt(path: &std::path::Path, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_path_buf(), offset, reason: reason.into() }
    }
}
