//! The dependencies of the HTTP front end, which the server supplies at startup.

use axum::extract::State;
use std::sync::Arc;
use tollgate_config::Config;
use tollgate_node::{
    calls::{latency::Latency, router::CallRouter},
    peers::cluster::Cluster,
    ports::port::Port,
    runtime::{executors::Executors, status_board::StatusBoard},
    security::Security,
    traces::Tracer,
};
use tollgate_services::{
    rules::RulesService, schema_registry::Schemas, sql::SqlService,
    status::historical_packs::HistoricalExposures,
};
use tollgate_sys::memory_pool::MemoryPool;

/// The extractor that gives a handler its context.
pub type AppState = State<Arc<HttpContext>>;

/// The components behind the endpoints for calls, SQL, rules and accounts.
pub struct HttpContext {
    pub port: Arc<Port>,
    pub config: Arc<Config>,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub security: Arc<Security>,
    pub memory_pool: MemoryPool,
    pub latency: Arc<Latency>,
    /// `None` if tracing is off.
    pub tracer: Option<Arc<Tracer>>,
    pub board: Arc<StatusBoard>,
    pub schemas: Arc<Schemas>,
    pub sql: Arc<SqlService>,
    pub rules: Arc<RulesService>,
    pub historical_exposures: HistoricalExposures,
}
