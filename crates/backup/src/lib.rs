//! Online backup and point-in-time recovery of a data directory, consistent across all partitions
//! (docs/operations/backup.md, and "Backup" in docs/internals/storage-format.md).
//!
//! A backup consists of a snapshot of each partition, each at its own log position, and the log from the
//! oldest snapshot to a common end. Recovery brings all partitions to that point. Snapshots, their data files
//! and log records are immutable, so a backup is a list of files, and the next backup copies only new data.
//!
//! In reading order:
//! - [`protocol`]: the messages between the backup command and the node. [`source`] is the node's side.
//! - [`target`]: backup storage, either a directory or a bucket in [`object_storage`].
//! - [`manifest`]: the file list of one backup. [`archive`]: all backups in a target.
//! - [`save`] takes a backup for the command. With [`continuous`], the node takes one every few seconds.
//! - `timeline`: the points in time to which a log can be restored.
//! - [`restore`] builds a data directory from a backup, and [`offline`] verifies it by running recovery.
//! - [`repartition`] changes the partition count during a restore, and [`rotation`] the token key.

pub mod archive;
pub mod continuous;
pub mod manifest;
pub mod object_storage;
pub mod offline;
pub mod protocol;
pub mod repartition;
pub mod restore;
pub mod rotation;
pub mod save;
pub mod source;
pub mod target;
mod timeline;

use std::fmt;
use tollgate_schema::value::timestamp;

/// A receiver of progress updates from a backup or restore.
pub trait Progress {
    /// Starts a phase, such as "copying", that will process `bytes` bytes.
    fn begin(&mut self, phase: &'static str, bytes: u64);
    /// Starts a phase that is measured in rows.
    fn begin_rows(&mut self, phase: &'static str, rows: u64) {
        self.begin(phase, rows);
    }
    /// Reports that `count` more bytes or rows have been processed.
    fn add(&mut self, count: u64);
}

/// Discards progress updates.
impl Progress for () {
    fn begin(&mut self, _phase: &'static str, _bytes: u64) {}

    fn add(&mut self, _bytes: u64) {}
}

/// A timestamp in microseconds since the Unix epoch, displayed in UTC in the format that `restore --until`
/// accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PointInTime(pub i64);

impl fmt::Display for PointInTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Z", timestamp::Display(self.0).to_string().replace(' ', "T"))
    }
}
