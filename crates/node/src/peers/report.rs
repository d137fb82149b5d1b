//! The cluster as `GET /api/v1/cluster` tells it, and as `tollgate cluster` reads it.

use serde::{Deserialize, Serialize};
pub use tollgate_cluster::consensus::{LeaderChange, MemberView, Outage, Role};

/// What one node knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterReport {
    /// In hexadecimal; `None` until the cluster is founded.
    pub id: Option<String>,
    /// Raft's term.
    pub term: u64,
    /// Why no decisions are being made, if that is the case.
    pub outage: Option<Outage>,
    /// The last log index at which a majority had the same rows as this node; 0 before the first comparison.
    pub compared_index: u64,
    /// The node that was asked is the first.
    pub nodes: Vec<NodeReport>,
    /// The last times that it came to lead.
    pub leader_changes: Vec<LeaderChange>,
}

/// One node. The texts are empty of a member that the asked node has never heard of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    #[serde(flatten)]
    pub view: MemberView,
    pub version: String,
    /// The newest cluster version that its program knows.
    #[serde(default)]
    pub cluster_version: u32,
    /// `host:port`.
    pub http: String,
    /// Where its configuration is not that of the asked node.
    pub differs_in: Vec<String>,
}

impl ClusterReport {
    pub fn leader(&self) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| node.view.role == Role::Leader)
    }

    /// The cluster version in force: the newest that every member knows.
    pub fn cluster_version(&self) -> u32 {
        self.members().map(|node| node.cluster_version).min().unwrap_or(0)
    }

    /// What keeps that cluster version from coming into force, for people; `None` if it is in force.
    pub fn hindrance_to(&self, version: u32) -> Option<String> {
        let older = self.members().filter(|node| node.cluster_version < version);
        let names: Vec<&str> = older.map(|node| node.view.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "cluster version {version} comes into force when these nodes are upgraded or removed: {}",
                names.join(", ")
            )
        })
    }

    pub fn members(&self) -> impl Iterator<Item = &NodeReport> {
        self.nodes.iter().filter(|node| node.view.role.is_member())
    }

    pub fn voters(&self) -> usize {
        self.nodes.iter().filter(|node| node.view.role.is_voter()).count()
    }

    /// How many voters are alive and have caught up.
    pub fn caught_up(&self) -> usize {
        self.nodes.iter().filter(|node| node.view.is_caught_up).count()
    }
}
