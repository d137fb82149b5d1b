//! Rule management services. [`deployment`] changes rules, [`background`] runs their timers, schedules and
//! guards, and [`jobs`] analyzes their full history. The rule logic itself is in [`tollgate_rules`]. This
//! module is independent of wire protocols.

pub mod background;
pub mod conflict;
pub mod deployment;
pub mod drift;
pub mod import_clocks;
mod indexing;
pub mod jobs;
pub mod pack_tests;
pub mod pending;

use crate::status::node_status::ProcessMonitor;
use std::sync::Arc;
use tollgate_config::Config;
use tollgate_node::{
    calls::{change_control::ChangeControl, router::CallRouter, schema_change::SchemaChanges},
    peers::cluster::Cluster,
    runtime::{
        disk_tier::DiskTier, executors::Executors, replication::Replication, status_board::StatusBoard,
    },
    security::Security,
};

/// The dependencies of rule deployments, timers and background jobs.
pub struct RulesService {
    pub config: Arc<Config>,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    pub replication: Replication,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub disk_tier: Arc<DiskTier>,
    pub board: Arc<StatusBoard>,
    pub security: Arc<Security>,
    pub schema_changes: Arc<SchemaChanges>,
    pub schemas: Arc<crate::schema_registry::Schemas>,
    pub change_control: ChangeControl,
    pub process: Arc<ProcessMonitor>,
    pub drift: drift::DriftReports,
    pub import_clocks: Arc<import_clocks::ImportClocks>,
}
