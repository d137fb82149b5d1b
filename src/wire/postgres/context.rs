//! The dependencies of the PostgreSQL front end, which the server supplies at startup.

use crate::{
    calls::router::CallRouter, memory_pool::MemoryPool, node::status_board::StatusBoard,
    peers::cluster::Cluster, ports::port::Port, security::Security, sql::SqlService,
};
use std::sync::Arc;

/// The components that sessions use.
pub(crate) struct PostgresContext {
    pub(crate) port: Arc<Port>,
    pub(crate) has_tls: bool,
    pub(crate) router: Arc<CallRouter>,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) sql: Arc<SqlService>,
    pub(crate) board: Arc<StatusBoard>,
    /// Process start time in milliseconds since the Unix epoch.
    pub(crate) started_ms: i64,
}
