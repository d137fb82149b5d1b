//! `GET /api/v1/status`: returns the detailed status of this node, for operators.

use crate::AdminContext;
use axum::{Extension, Json, extract::State};
use serde::Serialize;
use std::{net::SocketAddr, sync::Arc};
use tollgate_api_http::{
    route,
    routing::{Permission, Routes},
};
use tollgate_node::{ports::listeners::Addresses, security::Caller};
use tollgate_services::status::node_status::NodeStatus;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct StatusReport {
    #[serde(flatten)]
    node: NodeStatus,
    listen: ListenAddresses,
    /// Writes are rejected while free disk space is below this threshold.
    disk_free_bytes_min: u64,
}

#[derive(Serialize, ToSchema)]
struct ListenAddresses {
    #[schema(value_type = String)]
    volt: SocketAddr,
    #[schema(value_type = String)]
    http: SocketAddr,
    #[schema(value_type = String)]
    kafka: SocketAddr,
    #[schema(value_type = String)]
    postgres: SocketAddr,
}

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![route!(get_status, Read(Monitor), AnyNode, Retry)]
}

/// Get the detailed status of this node
#[utoipa::path(
    get, path = "/api/v1/status", tag = "monitoring",
    responses((status = 200, description = "The status", body = StatusReport))
)]
async fn get_status(
    State(context): State<Arc<AdminContext>>,
    Extension(caller): Extension<Caller>,
) -> Json<StatusReport> {
    let mut node = NodeStatus::gather(&context.status);
    if !caller.privileges().has(Permission::Admin) {
        for work in &mut node.background {
            work.error = None;
        }
    }

    let Addresses { volt, http, kafka, postgres } = context.identity.addresses;
    let listen = ListenAddresses { volt, http, kafka, postgres };
    let disk_free_bytes_min = context.config.limits.disk_free_bytes;
    Json(StatusReport { node, listen, disk_free_bytes_min })
}
