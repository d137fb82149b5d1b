//! Crash and fault tests of the log, snapshots and Raft. They share one binary to save link time. Run a
//! single module with `cargo test -p tollgate-cluster --test all MODULE`.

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

/// Returns a snapshot header with only the group and Raft metadata set.
fn minimal_header(group: u32, meta: &SnapshotMeta) -> SnapshotHeader {
    SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group,
        meta: meta.clone(),
        created_us: 0,
        state_us: 0,
        manifest: bytes::Bytes::new(),
        files: Vec::new(),
    }
}
