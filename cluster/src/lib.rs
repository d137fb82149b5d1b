//! A replicated, durable log of opaque entries.
//!
//! - [`disk`]: the file system interface, with a fault-injecting implementation for tests.
//! - [`log`]: the write-ahead log (WAL).
//! - [`snapshot`]: the snapshot file format.
//! - [`replica`]: the driver of one Raft group.
//! - [`consensus`]: leadership, membership and log retention, built on `replica`.
//!
//! The crate reads no clock, and its only thread frees removed files. The caller provides time, randomness
//! and the network.

pub mod consensus;
mod database_id;
pub mod disk;
pub mod log;
pub mod planted_bug;
mod random;
pub mod replica;
pub mod snapshot;

pub use database_id::DatabaseId;
