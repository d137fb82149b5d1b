//! A replicated, durable log of opaque entries.
//!
//! - [`log`]: the write-ahead log (WAL).
//! - [`snapshot`]: the snapshot file format.
//! - [`replica`]: the driver of one Raft group.
//! - [`consensus`]: leadership, membership and log retention, built on `replica`.
//! - [`faulty_disk`]: a simulated disk that injects faults, for tests.
//!
//! The crate reads no clock and starts no threads. The caller provides time, randomness, the disk and the
//! network.

pub mod consensus;
mod database_id;
pub mod faulty_disk;
pub mod log;
pub mod planted_bug;
mod random;
pub mod replica;
pub mod snapshot;
mod version;

pub use database_id::DatabaseId;
pub use version::{
    FORMAT_VERSION, LAYOUT_VERSION, PREVIOUS_FORMAT_VERSION, UnsupportedVersion, check_layout, check_version,
};
