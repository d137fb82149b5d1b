//! Handlers for `/api/v1/cluster`: status, leadership transfer, node removal and draining. Every change
//! returns the updated cluster report.

use crate::{
    AdminContext,
    arguments::JsonBody,
    error::{ApiError, Result},
};
use axum::{Json, extract::State, http::StatusCode};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tollgate_api_http::{route, routing::Routes};
use tollgate_cluster::consensus::{Consensus, TICK_MS};
use tollgate_node::{
    calls::router::AdmissionError,
    peers::{cluster::Cluster, report::ClusterReport},
};
use utoipa::ToSchema;

type ReportResult = Result<Json<ClusterReport>>;

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeSelector {
    /// The name of a node. A transfer chooses one if you omit it.
    pub node: Option<String>,
}

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![
        route!(show, Read(Monitor), AnyNode, Retry, is_for_operators = true),
        route!(transfer_leadership, Change(Operate), Leader, NoRetry, is_long_running = true),
        route!(remove_node, Change(Operate), Leader, NoRetry, is_long_running = true),
        route!(drain_node, Change(Operate), AnyNode, NoRetry, is_for_operators = true),
    ]
}

fn cluster(context: &AdminContext) -> Result<Arc<Cluster>> {
    let standalone = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node is not part of a cluster: cluster.name is not set (see docs/operations/cluster.md)",
        )
    };
    context.cluster.clone().ok_or_else(standalone)
}

/// Get the cluster status as seen by this node
#[utoipa::path(
    get, path = "/api/v1/cluster", operation_id = "get_cluster", tag = "cluster",
    responses((status = 200, description = "The cluster status", body = ClusterReport))
)]
async fn show(context: State<Arc<AdminContext>>) -> ReportResult {
    Ok(Json(cluster(&context)?.report()))
}

/// Transfer leadership to another node
#[utoipa::path(
    post, path = "/api/v1/cluster/transfer", tag = "cluster",
    request_body = NodeSelector,
    responses((status = 200, description = "The cluster status", body = ClusterReport))
)]
async fn transfer_leadership(
    context: State<Arc<AdminContext>>,
    JsonBody(selector): JsonBody<NodeSelector>,
) -> ReportResult {
    let cluster = cluster(&context)?;
    let target = named_member(&cluster, selector)?;
    if target != Some(cluster.profile.member) {
        // Spawn a task so that the transfer continues if the client disconnects.
        tokio::spawn(async move { cluster.hand_over(target).await })
            .await
            .map_err(|_| AdmissionError::Stopping)??;
    }

    show(context).await
}

/// Remove a node from the cluster
#[utoipa::path(
    post, path = "/api/v1/cluster/remove", tag = "cluster",
    request_body = NodeSelector,
    responses((status = 200, description = "The cluster status", body = ClusterReport))
)]
async fn remove_node(
    context: State<Arc<AdminContext>>,
    JsonBody(selector): JsonBody<NodeSelector>,
) -> ReportResult {
    let member = named_member(&*cluster(&context)?, selector)?;
    let member = member.ok_or_else(|| ApiError::parameter("node", "specify the node to remove"))?;

    // A node that has just failed counts as alive for one election timeout. Wait that long, because a removal
    // that loses quorum cannot be undone.
    let timeout_ms = context.replication.read(Consensus::election_timeout_ms);
    tokio::time::sleep(Duration::from_millis(timeout_ms + 2 * TICK_MS)).await;
    context.replication.change(|consensus| consensus.remove(member))?;
    show(context).await
}

/// Transfer leadership away from this node and disconnect its clients
///
/// Fails if the cluster would lose its quorum without this node.
#[utoipa::path(
    post, path = "/api/v1/admin/drain", tag = "cluster",
    responses((status = 200, description = "The cluster status", body = ClusterReport))
)]
async fn drain_node(context: State<Arc<AdminContext>>) -> ReportResult {
    let cluster = cluster(&context)?;
    tokio::spawn(async move { cluster.drain().await }).await.map_err(|_| AdmissionError::Stopping)??;
    show(context).await
}

/// Returns the member ID of the selected node, or `None` if no node is specified.
fn named_member(cluster: &Cluster, selector: NodeSelector) -> Result<Option<u64>> {
    let Some(name) = selector.node else { return Ok(None) };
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
