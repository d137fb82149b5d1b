//! The log, its files and raft's promises through crashes, in one program so that it is linked once: a module
//! for each behaviour. `cargo test -p tollgate-cluster --test all MODULE` runs one.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consensus;
mod corruption;
mod golden;
mod log_copy;
mod log_crash;
mod one_voter;
mod snapshot_crash;
mod three_voters;
mod torn_copy;

use tollgate_cluster::{DatabaseId, log::SnapshotMeta, snapshot::SnapshotHeader};

/// The head of a snapshot that says nothing but where it stands.
fn plain_head(group: u32, meta: &SnapshotMeta) -> SnapshotHeader {
    SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group,
        meta: meta.clone(),
        created_us: 0,
        state_us: 0,
        manifest: bytes::Bytes::new(),
    }
}
