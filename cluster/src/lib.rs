//! A replicated, durable log of opaque blocks.
//!
//! In reading order: [`disk`] is the seam to files, [`log`] the one durable log of a node for all its groups,
//! [`replica`] the driver of one raft group (no IO, no clock, no entropy), [`consensus`] what a node of a
//! cluster decides around that driver, [`snapshot`] the file a partition's state is kept in. This crate never
//! knows what a block means: tables, procedures and clients are above it. It starts no threads; the server
//! owns them and calls in.

pub mod consensus;
mod database_id;
pub mod disk;
pub mod log;
pub mod planted_bug;
mod random;
pub mod replica;
pub mod snapshot;

pub use database_id::DatabaseId;
