//! Handlers for `/api/v1/imports`, which monitor and control the imports from Kafka.

use crate::{
    AdminContext,
    arguments::{Json, JsonBody},
    error::{ApiError, Result},
};
use axum::{
    extract::{Path, State},
    http::StatusCode,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_import::{ImportError, Seek};
use tollgate_services::status::imports::{ImportStatus, ImportStatusSource};
use utoipa::ToSchema;

type AppState = State<Arc<AdminContext>>;

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![
        route!(list_imports, Read(Monitor), Leader, Retry, is_for_operators = true),
        route!(pause_import, Change(Operate), Leader, Retry, is_for_operators = true),
        route!(resume_import, Change(Operate), Leader, Retry, is_for_operators = true),
        // A seek can skip events or decide them again. A repeated one could do so twice.
        route!(seek_import, Change(Admin), Leader, NoRetry, is_for_operators = true),
    ]
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct ImportList {
    pub imports: Vec<ImportStatus>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct ImportPause {
    pub is_paused: bool,
}

/// The position to move to. Set either `to`, or `partition` and `offset`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SeekRequest {
    /// `earliest`, `latest`, or a time, which selects the first record with at least that timestamp.
    pub to: Option<String>,
    /// The only partition to move. By default, all of them move.
    pub partition: Option<i32>,
    pub offset: Option<i64>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct SeekResult {
    /// The partitions that have moved.
    pub partitions: Vec<SeekOffset>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct SeekOffset {
    pub partition: i32,
    pub next_offset: i64,
}

fn api_error(error: ImportError) -> ApiError {
    match error {
        ImportError::UnknownImport { .. } => ApiError::not_found(error.to_string()),
        ImportError::UnknownPartition(_) => ApiError::parameter("partition", error),
        ImportError::InvalidOffset { .. } => ApiError::parameter("offset", error),
        ImportError::Call(error) => error.into(),
        ImportError::Kafka { .. } | ImportError::Client(_) | ImportError::Unavailable { .. } => {
            ApiError::unavailable("unavailable", error.to_string())
        }
        _ => ApiError::new(StatusCode::CONFLICT, "conflict", error.to_string()),
    }
}

/// Get the progress of each import
#[utoipa::path(
    get, path = "/api/v1/imports", tag = "monitoring",
    responses((status = 200, description = "One entry per import", body = ImportList))
)]
async fn list_imports(State(context): AppState) -> Json<ImportList> {
    Json(ImportList { imports: context.imports.status() })
}

/// Pause an import
#[utoipa::path(
    post, path = "/api/v1/imports/{name}/pause", tag = "admin",
    params(("name" = String, Path, description = "The import name.")),
    responses((status = 200, description = "No further record is applied, even after a restart", body = ImportPause))
)]
async fn pause_import(State(context): AppState, Path(name): Path<String>) -> Result<Json<ImportPause>> {
    context.imports.set_paused(&name, true).await.map_err(api_error)?;
    Ok(Json(ImportPause { is_paused: true }))
}

/// Resume a paused or stopped import
#[utoipa::path(
    post, path = "/api/v1/imports/{name}/resume", tag = "admin",
    params(("name" = String, Path, description = "The import name.")),
    responses((status = 200, description = "The import continues at its stored offsets", body = ImportPause))
)]
async fn resume_import(State(context): AppState, Path(name): Path<String>) -> Result<Json<ImportPause>> {
    context.imports.set_paused(&name, false).await.map_err(api_error)?;
    Ok(Json(ImportPause { is_paused: false }))
}

/// Move an import to another position in its topic
#[utoipa::path(
    post, path = "/api/v1/imports/{name}/seek", tag = "admin",
    params(("name" = String, Path, description = "The import name.")),
    request_body = SeekRequest,
    responses((status = 200, description = "The new offsets", body = SeekResult))
)]
async fn seek_import(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(SeekRequest { to, partition, offset }): JsonBody<SeekRequest>,
) -> Result<Json<SeekResult>> {
    let position = to.map(|to| to.parse()).transpose().map_err(|error| ApiError::parameter("to", error))?;
    let seek = match (position, partition, offset) {
        (Some(position), None, None) => Seek::All(position),
        (Some(position), Some(partition), None) => Seek::Partition(partition, position),
        (None, Some(partition), Some(offset)) => Seek::Offset { partition, offset },
        _ => return Err(ApiError::malformed("set either `to`, or `partition` and `offset`")),
    };

    let offsets = context.imports.seek(&name, seek).await.map_err(api_error)?;
    let moved =
        offsets.iter().map(|moved| SeekOffset { partition: moved.partition, next_offset: moved.next_offset });
    Ok(Json(SeekResult { partitions: moved.collect() }))
}
