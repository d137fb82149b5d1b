//! The additional dependencies of the administrative routes, which the server supplies at startup.

use std::sync::Arc;
use tollgate_config::Config;
use tollgate_export::webhooks::WebhookService;
use tollgate_import::Imports;
use tollgate_node::{
    peers::cluster::Cluster,
    runtime::{
        clock_monitor::ClockMonitor, disk_tier::DiskTier, replication::Replication,
        snapshot_thread::SnapshotTrigger, status_board::StatusBoard,
    },
};
use tollgate_services::{
    rules::RulesService,
    status::{consumer_lag::ConsumerLagSource, identity::NodeIdentity, node_status::StatusSource},
};

/// The components behind the endpoints for monitoring, backups and cluster administration.
pub struct AdminContext {
    pub imports: Arc<Imports>,
    pub webhooks: Arc<WebhookService>,
    pub identity: NodeIdentity,
    pub config: Arc<Config>,
    pub replication: Replication,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub board: Arc<StatusBoard>,
    pub disk_tier: Arc<DiskTier>,
    pub clock: Arc<ClockMonitor>,
    pub snapshots: SnapshotTrigger,
    pub status: Arc<StatusSource>,
    pub rules: Arc<RulesService>,
    pub consumer_lag: Arc<dyn ConsumerLagSource>,
}
