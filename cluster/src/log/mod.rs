//! The write-ahead log (WAL), shared by all Raft groups of a node. Entry payloads are opaque to it. See
//! `docs/internals/storage-format.md` for the file format.
//!
//! Submodules, in reading order:
//!
//! - `batch`: the unit of appending.
//! - `format`: the on-disk encoding.
//! - `segment`: segment files and preallocation.
//! - `writer`: appending and segment recycling.
//! - `recover`: reading the log at startup.
//! - `view`: one group's log as Raft storage.
//! - `copy`: access for backups.
//! - `inspect`: read-only inspection for the CLI.
//! - `checksum`: detection of corruption in memory and in transit.
//! - `receipt`: detection of a lost log tail.
//! - `repair`: removal of corrupt records that are obsolete.

mod batch;
pub(crate) mod checksum;
mod copy;
mod error;
mod format;
mod index;
pub mod inspect;
mod metadata;
mod receipt;
mod recover;
mod repair;
mod scan;
mod segment;
mod view;
mod writer;

pub use batch::{GroupAppend, LogBatch, LogStart, Membership, Position};
pub use copy::{CopiedLog, CopiedLogError, LogFile, LogFiles, segment_file_name, segment_of_file};
pub use error::LogError;
pub(crate) use format::{read_u32, read_u64};
pub use inspect::{
    EntrySummary, GroupSummary, LogReport, RecordSummary, SegmentSummary, ValidLog, inspect, verify,
};
pub use recover::{OpenedLog, RecoveredGroup, RecoveryReport, open, open_checked};
pub use repair::Repair;
pub use segment::NewSpare;
pub(crate) use view::LogView;
pub use view::SnapshotMeta;
pub use writer::{Durability, LogConfig, LogStats, LogWriter, SegmentPreallocator};
