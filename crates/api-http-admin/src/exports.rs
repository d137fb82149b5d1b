//! `GET /api/v1/exports`: returns the progress of each export, per partition.

use crate::AdminContext;
use axum::{Json, extract::State};
use serde::Serialize;
use std::sync::Arc;
use tollgate_services::export::stats::PartitionExportStatus;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct ExportList {
    exports: Vec<PartitionExportStatus>,
}

/// Get the progress of each export
#[utoipa::path(
    get, path = "/api/v1/exports", operation_id = "list_exports", tag = "monitoring",
    responses((status = 200, description = "One entry per export and partition", body = ExportList))
)]
pub(crate) async fn show(State(context): State<Arc<AdminContext>>) -> Json<ExportList> {
    Json(ExportList { exports: context.status.exports.status(&context.status.high_watermarks) })
}
