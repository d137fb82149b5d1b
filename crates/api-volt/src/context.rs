//! The dependencies of the VoltDB front end, which the server supplies at startup.

use std::sync::Arc;
use tollgate_config::Config;
use tollgate_node::{
    calls::{latency::Latency, router::CallRouter, schema_change::SchemaChanges},
    peers::cluster::Cluster,
    ports::port::{Port, Ports},
    runtime::{
        executors::Executors, replication::Replication, snapshot_thread::SnapshotTrigger,
        status_board::StatusBoard,
    },
    security::Security,
};
use tollgate_services::{
    sql::SqlService,
    status::{connections::Connections, identity::NodeIdentity, node_status::ProcessMonitor},
};
use tollgate_sys::memory_pool::MemoryPool;

/// The components that connections use to log in and call stored procedures.
pub struct VoltContext {
    pub port: Arc<Port>,
    pub identity: NodeIdentity,
    pub router: Arc<CallRouter>,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub security: Arc<Security>,
    pub memory_pool: MemoryPool,
    pub latency: Arc<Latency>,
    pub clients: Arc<Connections>,
}

/// The components that system procedures report on and control.
pub struct SystemContext {
    pub identity: NodeIdentity,
    pub config: Arc<Config>,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    pub replication: Replication,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub security: Arc<Security>,
    pub memory_pool: MemoryPool,
    pub schema_changes: Arc<SchemaChanges>,
    pub snapshots: SnapshotTrigger,
    pub sql: Arc<SqlService>,
    pub board: Arc<StatusBoard>,
    pub latency: Arc<Latency>,
    pub process: Arc<ProcessMonitor>,
    pub ports: Arc<Ports>,
    pub clients: Arc<Connections>,
}
