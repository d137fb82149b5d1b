//! Backups: the files of a running node's directory, consistent over all partitions, and a directory made of
//! them again (docs/BACKUP.md, "Backup" in docs/FORMAT.md).
//!
//! A consistent state is a snapshot of each partition, wherever each stands, and the log from the oldest of
//! them to one end: recovery makes one moment of that. Neither changes once it is written, so a backup is a
//! list of files, and the next one copies what is new.
//!
//! In reading order:
//! - [`protocol`]: what the command and its node say to each other; [`source`]: the node's side;
//! - [`target`]: where backups are kept, a directory or, by `s3`, a bucket; [`manifest`]: one backup, as a
//!   list of files; [`archive`]: all of them;
//! - [`save`]: a new one, by the command; [`continuous`]: one every few seconds, by the node itself;
//! - [`timeline`]: which moments a log can go back to; [`restore`]: a data directory from a backup;
//!   [`offline`]: that directory as recovery sees it.
//!
//! It never knows: the terminal, what is in a row.

pub mod archive;
pub mod continuous;
pub mod manifest;
pub mod offline;
pub mod protocol;
pub mod restore;
pub mod s3;
pub mod save;
pub mod source;
pub mod target;
pub(crate) mod timeline;

use std::fmt;
use tollgate_schema::value::timestamp;

/// Is told how far a backup or a restore is.
pub trait Progress {
    /// So many bytes are to be copied, checked or written next.
    fn begin(&mut self, what: &'static str, bytes: u64);
    fn add(&mut self, bytes: u64);
}

/// Nobody looks.
impl Progress for () {
    fn begin(&mut self, _what: &'static str, _bytes: u64) {}

    fn add(&mut self, _bytes: u64) {}
}

/// A moment as people write it and `restore --until` reads it: microseconds since 1970, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PointInTime(pub i64);

impl fmt::Display for PointInTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Z", timestamp::Display(self.0).to_string().replace(' ', "T"))
    }
}
