//! The identity that a node reports to clients.

use tollgate_node::ports::listeners::Addresses;

/// The ID, addresses and start times of a node. They do not change while it runs.
#[derive(Clone, Copy)]
pub struct NodeIdentity {
    /// The member ID within the cluster, starting at 1.
    pub member: u64,
    pub addresses: Addresses,
    /// Cluster creation time in milliseconds since the Unix epoch.
    pub cluster_start_ms: i64,
    /// Process start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
}

impl NodeIdentity {
    /// The product name and version.
    pub const BUILD: &str = concat!("tollgate-", env!("CARGO_PKG_VERSION"));

    pub fn host_id(&self) -> i32 {
        host_id(self.member)
    }
}

/// Returns the VoltDB host ID of a member. Host IDs start at 0.
pub fn host_id(member: u64) -> i32 {
    (member as i32).wrapping_sub(1)
}
