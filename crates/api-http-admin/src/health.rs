//! `GET /api/v1/health`: the readiness check.
//!
//! Returns 200 if this node is the leader or an up-to-date follower, the leader is serving, and this node is
//! not drained. Returns 503 otherwise.

use crate::AdminContext;
use axum::{Json, extract::State, http::StatusCode};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::background::WorkStatus;
use tollgate_node::runtime::{
    recovery_progress::RecoveryProgress, status_board::PartitionRole, watchdog::LongCall,
};
use tollgate_rules::{deploy::mistakes::PackFault, model::iso};
use tollgate_services::status::service::{ServiceState, ServiceStatus};
use tollgate_sys::clock;
use utoipa::ToSchema;

#[derive(Serialize, Deserialize, ToSchema)]
pub struct Health {
    pub status: ServiceState,
    /// Whether decisions are being made for this node's clients.
    pub deciding: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress_problem: Option<String>,
    /// The way in which the node limits its load, if it is overloaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corruption: Option<String>,
    #[serde(flatten)]
    pub time: NodeTime,
    pub version: String,
    pub uptime_s: u64,
    pub partitions: Vec<PartitionRole>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_refused: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_warning: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_warning: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    /// Calls that have blocked their partitions for at least one second.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub long_calls: Vec<LongCall>,
    /// The errors in deployed packs, whose rules keep running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pack_errors: Vec<PackFault>,
    /// Whether the database is a restored copy that sends nothing to the outside until `tollgate promote`.
    #[serde(default)]
    pub awaits_promotion: bool,
    /// The background work that is failing or has stopped, without its errors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_work: Vec<WorkStatus>,
    /// Absent during recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeDiscovery>,
}

/// The node's other ports, and the identity that its VoltDB port reports at login.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct NodeDiscovery {
    /// A random ID of the cluster, or of a standalone node's process.
    #[schema(format = Int64)]
    pub instance: u32,
    /// VoltDB host ID within the cluster.
    pub host_id: i32,
    pub volt_port: u16,
    pub kafka_port: u16,
}

/// The node's clock.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct NodeTime {
    /// Formatted as in decision responses, for compatibility with the assessment service that this API
    /// replaces.
    pub timestamp: String,
    /// Microseconds since the Unix epoch.
    pub timestamp_us: i64,
}

impl NodeTime {
    fn now() -> NodeTime {
        let timestamp_us = clock::wall_us();
        NodeTime { timestamp: iso(timestamp_us), timestamp_us }
    }
}

/// The progress of WAL replay.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = RecoveryProgress)]
pub struct Recovery {
    pub applied_bytes: u64,
    /// Zero while the WAL is still being read.
    pub total_bytes: u64,
}

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![route!(get_health, Public, AnyNode, Retry, is_for_operators = true, is_link_target = true)]
}

/// Check whether this node is ready to serve requests
#[utoipa::path(
    get, path = "/api/v1/health", tag = "monitoring",
    responses(
        (status = 200, description = "The node is ready", body = Health),
        (status = 503, description = "The node is not ready", body = Health),
    )
)]
async fn get_health(State(context): State<Arc<AdminContext>>) -> (StatusCode, Json<Health>) {
    let mut service = ServiceStatus::gather(&context.status.health);

    // Anyone can call this route, and a message would show them which limit does not hold.
    if !context.rules.security.is_auth_disabled() {
        for error in &mut service.pack_errors {
            error.message = None;
        }
    }

    let is_serving = service.is_ready && service.state != ServiceState::Stopping;
    let health = Health {
        status: service.state,
        deciding: service.outage.is_none(),
        outage: service.outage,
        progress_problem: service.progress_problem.map(str::to_string),
        overload: service.admission.overload.map(str::to_string),
        corruption: service.scrub.corruption,
        time: NodeTime::now(),
        version: env!("CARGO_PKG_VERSION").to_string(),
        uptime_s: service.uptime_s,
        partitions: service.partitions,
        writes_refused: service.writes_refused,
        memory_warning: service.memory_warning,
        clock_warning: service.clock.warning(),
        recovery: None,
        long_calls: service.long_calls,
        pack_errors: service.pack_errors,
        awaits_promotion: service.awaits_promotion,
        failing_work: service.failing_work,
        node: Some(NodeDiscovery {
            instance: context.identity.instance,
            host_id: context.identity.host_id(),
            volt_port: context.identity.addresses.volt.port(),
            kafka_port: context.identity.addresses.kafka.port(),
        }),
    };

    (if is_serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, Json(health))
}

pub(crate) async fn show_recovering(
    State(progress): State<Arc<RecoveryProgress>>,
) -> (StatusCode, Json<Health>) {
    let (applied_bytes, total_bytes) = progress.bytes();
    let health = Health {
        status: ServiceState::Recovering,
        deciding: false,
        outage: Some("this node is recovering its data".to_string()),
        progress_problem: None,
        overload: None,
        corruption: None,
        time: NodeTime::now(),
        version: env!("CARGO_PKG_VERSION").to_string(),
        uptime_s: progress.started.elapsed().as_secs(),
        partitions: Vec::new(),
        writes_refused: None,
        memory_warning: None,
        clock_warning: None,
        recovery: Some(Recovery { applied_bytes, total_bytes }),
        long_calls: Vec::new(),
        pack_errors: Vec::new(),
        awaits_promotion: false,
        failing_work: Vec::new(),
        node: None,
    };

    (StatusCode::SERVICE_UNAVAILABLE, Json(health))
}
