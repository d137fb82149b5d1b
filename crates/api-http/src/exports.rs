//! `GET /api/v1/exports`: how far each export has come, partition by partition.

use crate::AdminContext;
use axum::{Json, extract::State};
use serde::Serialize;
use std::sync::Arc;
use tollgate_services::export::stats::PartitionExportStatus;

#[derive(Serialize)]
pub(crate) struct ExportList {
    exports: Vec<PartitionExportStatus>,
}

pub(crate) async fn show(State(context): State<Arc<AdminContext>>) -> Json<ExportList> {
    Json(ExportList { exports: context.status.exports.status(&context.status.high_watermarks) })
}
