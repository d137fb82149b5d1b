//! The dependencies of the HTTP front end, which the server supplies at startup.

use crate::{
    calls::{latency::Latency, router::CallRouter},
    config::Config,
    memory_pool::MemoryPool,
    node::{
        clock_monitor::ClockMonitor, executors::Executors, replication::Replication,
        snapshot_thread::SnapshotTrigger, status_board::StatusBoard,
    },
    peers::cluster::Cluster,
    ports::port::Port,
    rules::RulesService,
    schema_registry::Schemas,
    security::Security,
    sql::SqlService,
    status::{
        consumer_lag::ConsumerLagSource, former_packs::HistoricalExposures, identity::NodeIdentity,
        node_status::StatusSource,
    },
    traces::Tracer,
};
use std::sync::Arc;

/// The components behind the endpoints for calls, SQL, rules and accounts.
pub(crate) struct HttpContext {
    pub(crate) port: Arc<Port>,
    pub(crate) config: Arc<Config>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) executors: Executors,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) latency: Arc<Latency>,
    /// `None` if tracing is off.
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) board: Arc<StatusBoard>,
    pub(crate) schemas: Arc<Schemas>,
    pub(crate) sql: Arc<SqlService>,
    pub(crate) rules: Arc<RulesService>,
    pub(crate) former_exposures: HistoricalExposures,
}

/// The components behind the endpoints for monitoring, backups and cluster administration.
pub(crate) struct AdminContext {
    pub(crate) identity: NodeIdentity,
    pub(crate) config: Arc<Config>,
    pub(crate) replication: Replication,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) board: Arc<StatusBoard>,
    pub(crate) clock: Arc<ClockMonitor>,
    pub(crate) snapshots: SnapshotTrigger,
    pub(crate) status: Arc<StatusSource>,
    pub(crate) consumer_lag: Arc<dyn ConsumerLagSource>,
}
