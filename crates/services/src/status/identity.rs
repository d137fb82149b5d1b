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
    /// A random ID that the members of a cluster share. Unlike `cluster_start_ms`, it differs in a database
    /// that was restored from a backup. A standalone node gets a new one at each start.
    pub instance: u32,
    /// Process start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
}

impl NodeIdentity {
    /// The product name and version.
    pub const BUILD: &str = concat!("tollgate-", env!("CARGO_PKG_VERSION"));

    /// Returns the build string for a VoltDB login reply, which has no other field for the instance ID.
    pub fn login_build(&self) -> String {
        format!("{}+{}", NodeIdentity::BUILD, self.instance)
    }

    pub fn host_id(&self) -> i32 {
        host_id(self.member)
    }
}

/// Returns the VoltDB host ID of a member. Host IDs start at 0.
pub fn host_id(member: u64) -> i32 {
    (member as i32).wrapping_sub(1)
}
