//! A replicated, durable log of opaque entries.
//!
//! - [`disk`]: the file system interface, with a fault-injecting implementation for tests.
//! - [`log`]: the write-ahead log. [`snapshot`]: the snapshot file format.
//! - [`replica`] drives one Raft group.
//! - [`consensus`] manages leadership, membership and log retention on top of it.
//!
//! The crate starts no threads and reads no clock. The caller provides time, randomness and the network.

pub mod consensus;
mod database_id;
pub mod disk;
pub mod log;
pub mod planted_bug;
mod random;
pub mod replica;
pub mod snapshot;

pub use database_id::DatabaseId;
