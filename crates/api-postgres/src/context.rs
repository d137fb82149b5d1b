//! The dependencies of the PostgreSQL front end, which the server supplies at startup.

use std::sync::Arc;
use tollgate_node::{
    calls::router::CallRouter, peers::cluster::Cluster, ports::port::Port,
    runtime::status_board::StatusBoard, security::Security,
};
use tollgate_services::sql::SqlService;
use tollgate_sys::memory_pool::MemoryPool;

/// The components that sessions use.
pub struct PostgresContext {
    pub port: Arc<Port>,
    pub has_tls: bool,
    pub router: Arc<CallRouter>,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub security: Arc<Security>,
    pub memory_pool: MemoryPool,
    pub sql: Arc<SqlService>,
    pub board: Arc<StatusBoard>,
    /// Process start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
}
