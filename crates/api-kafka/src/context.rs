//! The dependencies of the Kafka front end, which the server supplies at startup.

use std::sync::Arc;
use tollgate_config::Config;
use tollgate_engine::high_watermarks::HighWatermarks;
use tollgate_node::{
    calls::{latency::Latency, router::CallRouter, schema_change::SchemaChanges},
    peers::cluster::Cluster,
    ports::port::Port,
    runtime::{clock_monitor::ClockMonitor, executors::Executors},
    security::Security,
    settings::replicated::ReplicatedConfig,
    traces::Tracer,
};
use tollgate_services::{schema_registry::Schemas, status::identity::NodeIdentity};
use tollgate_sys::memory_pool::MemoryPool;

/// The components that the broker and the group coordinator use.
pub struct KafkaContext {
    pub port: Arc<Port>,
    pub identity: NodeIdentity,
    pub config: Arc<Config>,
    /// Replicated settings, which override those in `config`.
    pub data_config: Arc<ReplicatedConfig>,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub security: Arc<Security>,
    pub memory_pool: MemoryPool,
    pub latency: Arc<Latency>,
    /// `None` if tracing is off.
    pub tracer: Option<Arc<Tracer>>,
    pub high_watermarks: Arc<HighWatermarks>,
    pub schemas: Arc<Schemas>,
    pub schema_changes: Arc<SchemaChanges>,
    pub clock: Arc<ClockMonitor>,
}
