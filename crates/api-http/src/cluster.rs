//! `/api/v1/cluster`: how the nodes are, and what operators change about them. Each change answers with the
//! report as it is then.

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

type Answer = Result<Json<ClusterReport>, ApiError>;

pub(crate) fn routes() -> Router<Arc<AdminContext>> {
    Router::new()
        .route("/api/v1/cluster", get(show))
        .route("/api/v1/cluster/transfer", post(transfer))
        .route("/api/v1/cluster/remove", post(remove))
        .route("/api/v1/admin/drain", post(drain))
}

fn cluster(context: &AdminContext) -> Result<Arc<Cluster>, ApiError> {
    let alone = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node is alone: its configuration has no cluster.name (docs/operations/cluster.md)",
        )
    };
    context.cluster.clone().ok_or_else(alone)
}

async fn show(context: State<Arc<AdminContext>>) -> Answer {
    Ok(Json(cluster(&context)?.report()))
}

async fn transfer(context: State<Arc<AdminContext>>, body: Body) -> Answer {
    let cluster = cluster(&context)?;
    let wanted = named_member(&cluster, body).await?;
    if wanted != Some(cluster.own.member) {
        // It goes on when whoever asked is gone.
        tokio::spawn(async move { cluster.hand_over(wanted).await })
            .await
            .map_err(|_| AdmissionError::Stopping)??;
    }
    show(context).await
}

async fn remove(context: State<Arc<AdminContext>>, body: Body) -> Answer {
    let member = named_member(&*cluster(&context)?, body).await?;
    let member = member.ok_or_else(|| ApiError::parameter("node", "name the node that is to leave"))?;
    // A node that has just fallen silent still counts as alive, and no removal can be undone without it.
    let timeout_ms = context.replication.read(Consensus::election_timeout_ms);
    tokio::time::sleep(Duration::from_millis(timeout_ms + 2 * TICK_MS)).await;
    context.replication.change(|consensus| consensus.remove(member))?;
    show(context).await
}

async fn drain(context: State<Arc<AdminContext>>) -> Answer {
    let cluster = cluster(&context)?;
    tokio::spawn(async move { cluster.drain().await }).await.map_err(|_| AdmissionError::Stopping)??;
    show(context).await
}

/// The member that `{"node": "name"}` means, if the body names one.
async fn named_member(cluster: &Cluster, body: Body) -> Result<Option<u64>, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Named {
        node: Option<String>,
    }
    let body = body::read(body).await?;
    let named = serde_json::from_slice::<Named>(if body.is_empty() { b"{}" } else { &body });
    let Some(name) = named.map_err(|error| ApiError::malformed(error.to_string()))?.node else {
        return Ok(None);
    };
    let nodes = cluster.report().nodes.into_iter().map(|node| node.view);
    let members: Vec<_> = nodes.filter(|node| node.role.is_member()).collect();
    // While a node takes the place of its lost namesake, the name is still the lost one's.
    let found = members.iter().filter(|node| node.name == name).min_by_key(|node| node.is_alive);
    let names: Vec<&str> = members.iter().map(|node| node.name.as_str()).collect();
    let unknown =
        || ApiError::parameter("node", format!("no member has that name; there are {}", names.join(", ")));
    found.map(|node| Some(node.member)).ok_or_else(unknown)
}

impl From<MembershipError> for ApiError {
    fn from(refusal: MembershipError) -> ApiError {
        match refusal {
            MembershipError::NotLeader | MembershipError::Busy => {
                ApiError::unavailable("busy", refusal.to_string())
            }
            _ => ApiError::new(StatusCode::CONFLICT, "refused", refusal.to_string()),
        }
    }
}
