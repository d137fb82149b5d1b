//! Maintenance endpoints.
//!
//! - `POST /api/v1/admin/snapshot` writes a snapshot of every partition, which shortens the next restart.
//! - `POST /api/v1/admin/accept-clock` makes this node accept a jump of its system clock.

use crate::{
    AdminContext,
    error::{ApiError, Result},
};
use axum::{Json, extract::State};
use serde::Serialize;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::{
    calls::router::AdmissionError,
    runtime::snapshot_thread::{SnapshotFailure, SnapshotReport},
};
use utoipa::ToSchema;

/// A lock that limits a long-running operation to one request at a time.
#[derive(Clone)]
pub(crate) struct OperationLock(Arc<Semaphore>);

impl Default for OperationLock {
    fn default() -> OperationLock {
        OperationLock(Arc::new(Semaphore::new(1)))
    }
}

impl OperationLock {
    /// Acquires the lock until the permit is dropped. Fails with `busy_message` if it is already held.
    pub(crate) fn begin(&self, busy_message: &str) -> Result<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_owned().map_err(|_| ApiError::unavailable("busy", busy_message))
    }
}

pub(crate) fn routes() -> Routes<(Arc<AdminContext>, OperationLock)> {
    vec![
        route!(take_snapshot, Change(Operate), AnyNode, NoRetry, is_for_operators = true),
        route!(accept_clock, Change(Operate), AnyNode, NoRetry, is_for_operators = true),
    ]
}

/// Take a snapshot of every partition
#[utoipa::path(
    post, path = "/api/v1/admin/snapshot", tag = "admin",
    responses((status = 200, description = "The size and duration of the snapshot", body = SnapshotReport))
)]
async fn take_snapshot(
    State((context, lock)): State<(Arc<AdminContext>, OperationLock)>,
) -> Result<Json<SnapshotReport>> {
    let permit = lock.begin("a snapshot is already in progress")?;
    // A snapshot can take minutes and continues if the client disconnects, so the task holds the permit.
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        context.snapshots.take()
    });

    match task.await {
        Ok(Ok(report)) => Ok(Json(report)),
        Ok(Err(error @ SnapshotFailure::Failed(_))) => Err(ApiError::internal(error)),
        Ok(Err(SnapshotFailure::Stopped)) | Err(_) => Err(AdmissionError::Stopping.into()),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct AcceptedClock {
    /// The size of the accepted jump.
    step_seconds: i64,
}

/// Accept a jump of this node's system clock
#[utoipa::path(
    post, path = "/api/v1/admin/accept-clock", tag = "admin",
    responses((status = 200, description = "The accepted jump", body = AcceptedClock))
)]
async fn accept_clock(
    State((context, _lock)): State<(Arc<AdminContext>, OperationLock)>,
) -> Result<Json<AcceptedClock>> {
    let accepted = tokio::task::spawn_blocking(move || {
        context.clock.accept(
            &context.replication,
            &context.status.health.router,
            context.board.last_timestamp_us(),
        )
    });
    let step_seconds = accepted.await.map_err(|_| AdmissionError::Stopping)?;
    Ok(Json(AcceptedClock { step_seconds }))
}
