//! `GET /api/v1/health`: the readiness check.
//!
//! Returns 200 if this node is the leader or an up-to-date follower, the leader is serving, and this node is
//! not drained. Returns 503 otherwise.

use crate::AdminContext;
use axum::{Json, extract::State, http::StatusCode};
use serde::Serialize;
use std::sync::Arc;
use tollgate_node::runtime::{
    recovery_progress::RecoveryProgress, status_board::PartitionRole, watchdog::LongCall,
};
use tollgate_rules::model::iso;
use tollgate_services::status::service::{ServiceState, ServiceStatus};
use tollgate_sys::clock;

#[derive(Serialize)]
pub(crate) struct Health {
    status: ServiceState,
    /// Whether decisions are being made for this node's clients.
    deciding: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress_problem: Option<&'static str>,
    #[serde(flatten)]
    time: Time,
    version: &'static str,
    uptime_s: u64,
    partitions: Vec<PartitionRole>,
    #[serde(skip_serializing_if = "Option::is_none")]
    writes_refused: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_warning: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<Recovery>,
    /// Calls that have blocked their partitions for at least one second.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    long_calls: Vec<LongCall>,
}

/// The node's clock.
#[derive(Serialize)]
struct Time {
    /// Formatted as in decision responses, for compatibility with the assessment service that this API
    /// replaces.
    timestamp: String,
    /// Microseconds since the Unix epoch.
    timestamp_us: i64,
}

impl Time {
    fn now() -> Time {
        let timestamp_us = clock::wall_us();
        Time { timestamp: iso(timestamp_us), timestamp_us }
    }
}

/// The progress of WAL replay.
#[derive(Serialize)]
struct Recovery {
    applied_bytes: u64,
    /// Zero while the WAL is still being read.
    total_bytes: u64,
}

pub(crate) async fn show(State(context): State<Arc<AdminContext>>) -> (StatusCode, Json<Health>) {
    let service = ServiceStatus::gather(&context.status.health);
    let is_serving = service.is_ready && service.state != ServiceState::Stopping;
    let health = Health {
        status: service.state,
        deciding: service.outage.is_none(),
        outage: service.outage,
        progress_problem: service.progress_problem,
        time: Time::now(),
        version: env!("CARGO_PKG_VERSION"),
        uptime_s: service.uptime_s,
        partitions: service.partitions,
        writes_refused: service.writes_refused,
        clock_warning: service.clock.warning(),
        recovery: None,
        long_calls: service.long_calls,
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
        time: Time::now(),
        version: env!("CARGO_PKG_VERSION"),
        uptime_s: progress.started.elapsed().as_secs(),
        partitions: Vec::new(),
        writes_refused: None,
        clock_warning: None,
        recovery: Some(Recovery { applied_bytes, total_bytes }),
        long_calls: Vec::new(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, Json(health))
}
