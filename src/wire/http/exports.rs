//! `GET /api/v1/exports`: how far each export has come, partition by partition.

use super::AdminContext;
use crate::export::facts::PartitionExportStatus;
use axum::{Json, extract::State};
use serde::Serialize;
use std::sync::Arc;

#[derive(Serialize)]
pub(super) struct ExportList {
    exports: Vec<PartitionExportStatus>,
}

pub(super) async fn show(State(context): State<Arc<AdminContext>>) -> Json<ExportList> {
    Json(ExportList { exports: context.status.exports.status(&context.status.high_watermarks) })
}
