//! What a server does for rules beside deciding: [`deployment`] changes them, [`duties`] runs their timers,
//! schedules and guards, and [`jobs`] reads their whole past. What any of it means is in
//! `tollgate_procedures::rules`. Never knows: a protocol's bytes.

pub(crate) mod conflict;
pub(crate) mod deployment;
pub(crate) mod duties;
pub(crate) mod jobs;

use crate::{
    calls::{change_control::ChangeControl, router::CallRouter, schema_change::SchemaChanges},
    config::Config,
    node::{executors::Executors, replication::Replication, status_board::StatusBoard},
    peers::cluster::Cluster,
    security::Security,
    status::node_status::ProcessMonitor,
};
use std::sync::Arc;

/// The dependencies of rule deployments, timers and background jobs.
pub(crate) struct RulesService {
    pub(crate) config: Arc<Config>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) executors: Executors,
    pub(crate) replication: Replication,
    /// `None` on a single node.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) board: Arc<StatusBoard>,
    pub(crate) security: Arc<Security>,
    pub(crate) schema_changes: Arc<SchemaChanges>,
    pub(crate) change_control: ChangeControl,
    pub(crate) process: Arc<ProcessMonitor>,
}
