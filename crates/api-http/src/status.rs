//! `GET /api/v1/status`: returns the detailed status of this node, for operators.

use crate::AdminContext;
use axum::{Json, extract::State};
use serde::Serialize;
use std::{net::SocketAddr, sync::Arc};
use tollgate_node::ports::listeners::Addresses;
use tollgate_services::status::node_status::NodeStatus;

#[derive(Serialize)]
pub(crate) struct Status {
    #[serde(flatten)]
    node: NodeStatus,
    listen: Listen,
    /// Writes are rejected while free disk space is below this threshold.
    disk_free_bytes_min: u64,
}

#[derive(Serialize)]
struct Listen {
    volt: SocketAddr,
    http: SocketAddr,
    kafka: SocketAddr,
    postgres: SocketAddr,
}

pub(crate) async fn show(State(context): State<Arc<AdminContext>>) -> Json<Status> {
    let Addresses { volt, http, kafka, postgres } = context.identity.addresses;
    let listen = Listen { volt, http, kafka, postgres };
    let disk_free_bytes_min = context.config.limits.disk_free_bytes;
    Json(Status { node: NodeStatus::gather(&context.status), listen, disk_free_bytes_min })
}
