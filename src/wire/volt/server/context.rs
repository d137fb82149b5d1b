//! The dependencies of the VoltDB front end, which the server supplies at startup.

use crate::{
    calls::{latency::Latency, router::CallRouter, schema_change::SchemaChanges},
    config::Config,
    memory_pool::MemoryPool,
    node::{
        executors::Executors, replication::Replication, snapshot_thread::SnapshotTrigger,
        status_board::StatusBoard,
    },
    peers::cluster::Cluster,
    ports::port::{Port, Ports},
    security::Security,
    sql::SqlService,
    status::{connections::Connections, identity::NodeIdentity, node_status::ProcessMonitor},
};
use std::sync::Arc;

/// The components that connections use to log in and call stored procedures.
pub(crate) struct VoltContext {
    pub(crate) port: Arc<Port>,
    pub(crate) identity: NodeIdentity,
    pub(crate) router: Arc<CallRouter>,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) latency: Arc<Latency>,
    pub(crate) clients: Arc<Connections>,
}

/// The components that system procedures report on and control.
pub(crate) struct SystemContext {
    pub(crate) identity: NodeIdentity,
    pub(crate) config: Arc<Config>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) executors: Executors,
    pub(crate) replication: Replication,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) schema_changes: Arc<SchemaChanges>,
    pub(crate) snapshots: SnapshotTrigger,
    pub(crate) sql: Arc<SqlService>,
    pub(crate) board: Arc<StatusBoard>,
    pub(crate) latency: Arc<Latency>,
    pub(crate) process: Arc<ProcessMonitor>,
    pub(crate) ports: Arc<Ports>,
    pub(crate) clients: Arc<Connections>,
}
