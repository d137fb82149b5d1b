//! The storage engine of the disk tier: immutable log-structured merge (LSM) trees with time-window
//! compaction.
//!
//! A [`Tree`] is a list of sorted runs, which consist of reference-counted table files. A write returns a new
//! tree that shares the files of its base. Only a *checkpoint* is durable: it adds a manifest to the files,
//! and a snapshot lists them all. The node's write-ahead log covers everything later.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | `engine`, `tree`, `manifest`, `files` | Writes, checkpoints and the life cycle of files |
//! | `run`, `cursor` | The structure of a tree, and reads |
//! | `plan`, `distribution`, `compaction` | The compaction policy and its execution |
//! | `table`, `table_writer`, `block`, `filter`, `encoding` | The file format |
//!
//! All I/O goes through [`tollgate_disk::Disk`] and blocks. This crate starts no threads.

mod block;
mod compaction;
mod cursor;
mod distribution;
mod encoding;
mod engine;
mod files;
mod filter;
mod manifest;
mod plan;
mod run;
mod table;
mod table_writer;
#[cfg(test)]
mod tests;
mod tree;

pub use compaction::{Purge, Space};
pub use engine::{Engine, Sizes, TEMPORARY};
pub use files::{Counters, DataFiles, Lease, is_corruption, verify};
pub use tree::Tree;
