//! The cluster as `GET /api/v1/cluster` tells it, and as `tollgate cluster` reads it.

use serde::{Deserialize, Serialize};
pub use tollgate_cluster::consensus::{LeaderChange, MemberView, Role};

/// What one node knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterReport {
    /// In hexadecimal; `None` until the cluster is founded.
    pub id: Option<String>,
    /// Raft's term.
    pub term: u64,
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
    /// `host:port`.
    pub http: String,
    /// Where its configuration is not that of the asked node.
    pub differs_in: Vec<String>,
}

impl ClusterReport {
    pub fn leader(&self) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| node.view.role == Role::Leader)
    }

    pub fn voters(&self) -> usize {
        self.nodes.iter().filter(|node| node.view.role.is_voter()).count()
    }

    /// How many voters are alive and have caught up.
    pub fn caught_up(&self) -> usize {
        self.nodes.iter().filter(|node| node.view.is_caught_up).count()
    }
}
