//! The cluster status returned by `GET /api/v1/cluster` and read by `tollgate cluster`.

use serde::{Deserialize, Serialize};
pub use tollgate_cluster::consensus::{LeaderChange, MemberView, Outage, Role};

/// The cluster status as seen by one node.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ClusterReport {
    /// The cluster ID in hexadecimal, or `None` until the cluster is initialized.
    pub id: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The reason the cluster cannot make decisions, if any.
    pub outage: Option<Outage>,
    /// The last log index at which this node's data matched a quorum, or 0 before the first comparison.
    pub compared_index: u64,
    /// All known nodes, starting with the reporting node.
    pub nodes: Vec<NodeReport>,
    /// The most recent occasions on which the reporting node became leader.
    pub leader_changes: Vec<LeaderChange>,
}

/// The status of one node. The strings are empty if the reporting node does not know its profile.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NodeReport {
    #[serde(flatten)]
    pub view: MemberView,
    pub version: String,
    /// The highest cluster version that the node supports.
    pub cluster_version: u32,
    /// The HTTP address, as `host:port`.
    pub http: String,
    /// The names of the settings that differ from those of the reporting node.
    pub differs_in: Vec<String>,
}

impl ClusterReport {
    pub fn leader(&self) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| node.view.role == Role::Leader)
    }

    /// Returns the active cluster version, which is the highest that all members support.
    pub fn cluster_version(&self) -> u32 {
        self.members().map(|node| node.cluster_version).min().unwrap_or(0)
    }

    /// Returns a message listing the nodes that do not support `version`, or `None` if all do.
    pub fn upgrade_blocker(&self, version: u32) -> Option<String> {
        let older = self.members().filter(|node| node.cluster_version < version);
        let names: Vec<&str> = older.map(|node| node.view.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "cluster version {version} is not active until these nodes are upgraded or removed: {}",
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

    /// Returns the number of voters that are alive and caught up.
    pub fn caught_up(&self) -> usize {
        self.nodes.iter().filter(|node| node.view.is_caught_up).count()
    }
}
