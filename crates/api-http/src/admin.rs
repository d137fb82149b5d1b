//! `POST /api/v1/admin/snapshot`: writes the rows of every partition to disk now, so that a restart is quick.
//! `POST /api/v1/admin/accept-clock`: makes this node follow a jump of its system clock.

use crate::{AdminContext, error::ApiError};
use axum::{Json, extract::State};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tollgate_node::{calls::router::AdmissionError, runtime::snapshot_thread::SnapshotReport};

/// Lets one request do a long work at a time.
#[derive(Clone)]
pub(crate) struct OneAtATime(Arc<Semaphore>);

impl Default for OneAtATime {
    fn default() -> OneAtATime {
        OneAtATime(Arc::new(Semaphore::new(1)))
    }
}

impl OneAtATime {
    /// The work lasts until the permit is dropped. `busy`: what another request is told meanwhile.
    pub(crate) fn begin(&self, busy: &str) -> Result<OwnedSemaphorePermit, ApiError> {
        self.0.clone().try_acquire_owned().map_err(|_| ApiError::unavailable("busy", busy))
    }
}

pub(crate) async fn snapshot(
    State((context, one)): State<(Arc<AdminContext>, OneAtATime)>,
) -> Result<Json<SnapshotReport>, ApiError> {
    let permit = one.begin("a snapshot is being taken")?;
    // The snapshot thread answers when it is done, which may take minutes; a caller that hangs up does not
    // end it.
    let taken = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        context.snapshots.take()
    });
    match taken.await {
        Ok(Ok(Ok(report))) => Ok(Json(report)),
        Ok(Ok(Err(error))) => Err(ApiError::internal(error)),
        Ok(Err(_)) | Err(_) => Err(AdmissionError::Stopping.into()),
    }
}

pub(crate) async fn accept_clock(
    State((context, _)): State<(Arc<AdminContext>, OneAtATime)>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let accepted =
        tokio::task::spawn_blocking(move || context.clock.accept(context.board.last_timestamp_us()));
    let step_seconds = accepted.await.map_err(|_| AdmissionError::Stopping)?;
    Ok(Json(serde_json::json!({ "step_seconds": step_seconds })))
}
