//! Handlers for `/api/v1/cluster`: status, leadership transfer, node removal and draining. Every change
//! returns the updated cluster report.

use crate::{AdminContext, body, error::ApiError};
use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tollgate_cluster::consensus::{Consensus, MembershipError, TICK_MS};
use tollgate_node::{
    calls::router::AdmissionError,
    peers::{cluster::Cluster, report::ClusterReport},
};

type ReportResult = Result<Json<ClusterReport>, ApiError>;

pub(crate) fn routes() -> Router<Arc<AdminContext>> {
    Router::new()
        .route("/api/v1/cluster", get(show))
        .route("/api/v1/cluster/transfer", post(transfer))
        .route("/api/v1/cluster/remove", post(remove))
        .route("/api/v1/admin/drain", post(drain))
}

fn cluster(context: &AdminContext) -> Result<Arc<Cluster>, ApiError> {
    let standalone = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node is not part of a cluster: cluster.name is not set (see docs/operations/cluster.md)",
        )
    };
    context.cluster.clone().ok_or_else(standalone)
}

async fn show(context: State<Arc<AdminContext>>) -> ReportResult {
    Ok(Json(cluster(&context)?.report()))
}

async fn transfer(context: State<Arc<AdminContext>>, body: Body) -> ReportResult {
    let cluster = cluster(&context)?;
    let target = named_member(&cluster, body).await?;
    if target != Some(cluster.own.member) {
        // Spawn a task so that the transfer continues if the client disconnects.
        tokio::spawn(async move { cluster.hand_over(target).await })
            .await
            .map_err(|_| AdmissionError::Stopping)??;
    }
    show(context).await
}

async fn remove(context: State<Arc<AdminContext>>, body: Body) -> ReportResult {
    let member = named_member(&*cluster(&context)?, body).await?;
    let member = member.ok_or_else(|| ApiError::parameter("node", "specify the node to remove"))?;
    // A node that has just failed counts as alive for one election timeout. Wait that long, because a removal
    // that loses quorum cannot be undone.
    let timeout_ms = context.replication.read(Consensus::election_timeout_ms);
    tokio::time::sleep(Duration::from_millis(timeout_ms + 2 * TICK_MS)).await;
    context.replication.change(|consensus| consensus.remove(member))?;
    show(context).await
}

async fn drain(context: State<Arc<AdminContext>>) -> ReportResult {
    let cluster = cluster(&context)?;
    tokio::spawn(async move { cluster.drain().await }).await.map_err(|_| AdmissionError::Stopping)??;
    show(context).await
}

/// Resolves a body of the form `{"node": "name"}` to a member ID. Returns `None` if no node is specified.
async fn named_member(cluster: &Cluster, body: Body) -> Result<Option<u64>, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NodeSelector {
        node: Option<String>,
    }
    let body = body::read(body).await?;
    let named = serde_json::from_slice::<NodeSelector>(if body.is_empty() { b"{}" } else { &body });
    let Some(name) = named.map_err(|error| ApiError::malformed(error.to_string()))?.node else {
        return Ok(None);
    };
    let nodes = cluster.report().nodes.into_iter().map(|node| node.view);
    let members: Vec<_> = nodes.filter(|node| node.role.is_member()).collect();
    // A failed node and its replacement can share a name. Prefer the failed node.
    let found = members.iter().filter(|node| node.name == name).min_by_key(|node| node.is_alive);
    let names: Vec<&str> = members.iter().map(|node| node.name.as_str()).collect();
    let unknown = || {
        ApiError::parameter("node", format!("unknown cluster member; expected one of: {}", names.join(", ")))
    };
    found.map(|node| Some(node.member)).ok_or_else(unknown)
}

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> ApiError {
        match error {
            MembershipError::NotLeader | MembershipError::Busy => {
                ApiError::unavailable("busy", error.to_string())
            }
            _ => ApiError::new(StatusCode::CONFLICT, "refused", error.to_string()),
        }
    }
}
