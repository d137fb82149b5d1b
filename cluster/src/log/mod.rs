//! The node log: one durable log for all raft groups of a node (docs/internals/storage-format.md, "Node log").
//!
//! In reading order: `batch` is what is appended, `format` how it looks on disk, `segment` the files,
//! `writer` appends and recycles, `recover` reads everything back at start, `view` shows one group's
//! part to raft, `copy` is for backups, `inspect` for people. It never knows what the data of an entry means.
//! `checksum`, `receipt` and `repair` deal with corruption in transit, at the tail and in obsolete records.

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
pub use copy::{CopiedLog, LogFile, LogFiles, segment_file_name, segment_of_file};
pub use error::LogError;
pub use inspect::{
    EntrySummary, GroupSummary, LogReport, RecordSummary, SegmentSummary, ValidLog, inspect, verify,
};
pub use recover::{OpenedLog, RecoveredGroup, RecoveryReport, open};
pub use repair::Repair;
pub use segment::NewSpare;
pub(crate) use view::LogView;
pub use view::SnapshotMeta;
pub use writer::{Durability, LogConfig, LogStats, LogWriter, SegmentPreallocator};
