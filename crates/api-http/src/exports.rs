//! `GET /api/v1/exports`: returns the progress of each export, per partition.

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
