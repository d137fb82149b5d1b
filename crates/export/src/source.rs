//! The parts of a node that exports read from.

use crate::stats::ExportStats;
use std::sync::Arc;
use tollgate_engine::high_watermarks::HighWatermarks;
use tollgate_node::{
    background::Supervisor, calls::router::CallRouter, runtime::executors::Executors, security::Security,
};
use tollgate_services::schema_registry::Schemas;

/// Handles to the node whose rows are exported.
#[derive(Clone)]
pub struct SourceNode {
    /// Distinguishes this cluster's rows from those of other clusters.
    pub cluster_id: i64,
    /// The time at which this node's data directory was restored, or 0.
    pub restored_us: i64,
    /// The cluster epoch.
    pub epoch: u64,
    /// Whether another node may have been exporting until recently.
    pub is_in_cluster: bool,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    pub high_watermarks: Arc<HighWatermarks>,
    pub schemas: Arc<Schemas>,
    pub security: Arc<Security>,
    pub supervisor: Arc<Supervisor>,
    pub stats: Arc<ExportStats>,
}
