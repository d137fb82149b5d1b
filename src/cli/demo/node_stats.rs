//! Workload-independent statistics of the in-process server.

use crate::cli::output::{bytes_text, counted, grouped};
use serde_json::{Map, Value as Json, json};
use tollgate_services::status::node_status::NodeStatus;

/// A sample of the node's statistics.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeStats {
    pub(super) resident_bytes: u64,
    pub(super) rows: u64,
    pub(super) log_segments: usize,
    pub(super) log_bytes: u64,
    pub(super) syncs: u64,
    pub(super) sync_us: u64,
    pub(super) snapshots: u64,
    pub(super) recovered_blocks: u64,
    pub(super) recovery_ms: u64,
}

impl NodeStats {
    pub(super) fn from_status(status: &NodeStatus) -> NodeStats {
        let tables = status.storage.partitions.iter().flat_map(|partition| &partition.tables);
        NodeStats {
            resident_bytes: status.process.resident_bytes,
            rows: tables.map(|table| table.rows).sum(),
            log_segments: status.log.segments,
            log_bytes: status.log.bytes,
            syncs: status.log.syncs,
            sync_us: status.log.sync_us,
            snapshots: status.snapshots.taken,
            recovered_blocks: status.recovery.blocks,
            recovery_ms: status.recovery.ms,
        }
    }

    pub(super) fn recovery_text(&self) -> String {
        format!("recovered {} WAL blocks in {} ms", grouped(self.recovered_blocks), grouped(self.recovery_ms))
    }

    pub(super) fn log_text(&self) -> String {
        let mean_us = self.sync_us.checked_div(self.syncs).unwrap_or(0);
        format!(
            "{} in {}, {} syncs of {:.2} ms, {}",
            bytes_text(self.log_bytes),
            counted(self.log_segments, "segment"),
            grouped(self.syncs),
            mean_us as f64 / 1e3,
            counted(self.snapshots, "snapshot"),
        )
    }

    pub(super) fn memory_text(&self) -> String {
        format!("{} resident, {} rows", bytes_text(self.resident_bytes), grouped(self.rows))
    }

    /// Formats the node's lines of the final summary.
    pub(super) fn text(&self) -> String {
        format!("log: {}\nmemory: {}\n", self.log_text(), self.memory_text())
    }

    pub(super) fn json(&self) -> Map<String, Json> {
        let Json::Object(fields) = json!({
            "resident_bytes": self.resident_bytes,
            "rows": self.rows,
            "log_bytes": self.log_bytes,
            "log_segments": self.log_segments,
            "syncs": self.syncs,
            "snapshots": self.snapshots,
            "recovered_blocks": self.recovered_blocks,
            "recovery_ms": self.recovery_ms,
        }) else {
            unreachable!("the literal is an object")
        };

        fields
    }
}
