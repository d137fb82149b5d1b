//! `GET /api/v1/status`: all that this node knows of itself, for people who are on call.

use crate::status::{node::Shared, node_status::NodeStatus};
use axum::{Json, extract::State};
use serde::Serialize;
use std::{net::SocketAddr, sync::Arc};

#[derive(Serialize)]
pub(super) struct Status {
    #[serde(flatten)]
    node: NodeStatus,
    listen: Option<Listen>,
    /// Writes are refused while less is free.
    disk_free_bytes_min: u64,
}

#[derive(Serialize)]
struct Listen {
    volt: SocketAddr,
    http: SocketAddr,
    kafka: SocketAddr,
    postgres: SocketAddr,
}

pub(super) async fn show(State(shared): State<Arc<Shared>>) -> Json<Status> {
    let listen = shared.addresses.get().map(|at| Listen {
        volt: at.volt,
        http: at.http,
        kafka: at.kafka,
        postgres: at.postgres,
    });
    let disk_free_bytes_min = shared.config.limits.disk_free_bytes;
    Json(Status { node: NodeStatus::gather(&shared), listen, disk_free_bytes_min })
}
