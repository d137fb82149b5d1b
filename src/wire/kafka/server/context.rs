//! The dependencies of the Kafka front end, which the server supplies at startup.

use crate::{
    calls::{latency::Latency, router::CallRouter, schema_change::SchemaChanges},
    config::{Config, replicated::ReplicatedConfig},
    memory_pool::MemoryPool,
    node::{clock_monitor::ClockMonitor, executors::Executors},
    peers::cluster::Cluster,
    ports::port::Port,
    schema_registry::Schemas,
    security::Security,
    status::identity::NodeIdentity,
    traces::Tracer,
};
use std::sync::Arc;
use tollgate_engine::high_watermarks::HighWatermarks;

/// The components that the broker and the group coordinator use.
pub(crate) struct KafkaContext {
    pub(crate) port: Arc<Port>,
    pub(crate) identity: NodeIdentity,
    pub(crate) config: Arc<Config>,
    /// Replicated settings, which override those in `config`.
    pub(crate) data_config: Arc<ReplicatedConfig>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) executors: Executors,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) latency: Arc<Latency>,
    /// `None` if tracing is off.
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) high_watermarks: Arc<HighWatermarks>,
    pub(crate) schemas: Arc<Schemas>,
    pub(crate) schema_changes: Arc<SchemaChanges>,
    pub(crate) clock: Arc<ClockMonitor>,
}
