//! `GET /api/v1/exports`: returns the progress of each export, per partition.

use crate::AdminContext;
use axum::{Json, extract::State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_services::status::exports::PartitionExportStatus;
use utoipa::ToSchema;

#[derive(Serialize, Deserialize, ToSchema)]
pub struct ExportList {
    pub exports: Vec<PartitionExportStatus>,
}

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![route!(list_exports, Read(Monitor), Leader, Retry, is_for_operators = true)]
}

/// Get the progress of each export
#[utoipa::path(
    get, path = "/api/v1/exports", tag = "monitoring",
    responses((status = 200, description = "One entry per export and partition", body = ExportList))
)]
async fn list_exports(State(context): State<Arc<AdminContext>>) -> Json<ExportList> {
    Json(ExportList { exports: context.status.exports.status(&context.status.high_watermarks) })
}
