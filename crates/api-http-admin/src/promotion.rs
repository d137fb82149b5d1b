//! `POST /api/v1/admin/promote`: lets a restored copy reach the outside.

use crate::{AdminContext, error::Result};
use axum::{Json, extract::State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::background::promotion;
use utoipa::ToSchema;

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![route!(promote_copy, Change(Operate), Leader, Retry, is_for_operators = true)]
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct PromotionResult {
    /// False if the database was already promoted, or never restored.
    pub was_awaited: bool,
}

/// Start the backups, exports, webhooks and offset reports of a restored copy
#[utoipa::path(
    post, path = "/api/v1/admin/promote", tag = "admin",
    responses((status = 200, description = "The database no longer awaits promotion", body = PromotionResult))
)]
async fn promote_copy(State(context): State<Arc<AdminContext>>) -> Result<Json<PromotionResult>> {
    let supervisor = context.board.supervisor.clone();
    let was_awaited = promotion::promote(supervisor, context.status.router.clone()).await?;
    Ok(Json(PromotionResult { was_awaited }))
}
