//! Requests to the group coordinator, in a form that is independent of the wire version.

use bytes::Bytes;

/// A request to join a group or its next generation.
#[derive(Clone, Debug)]
pub struct JoinGroup {
    pub group: String,
    /// The member ID, or empty on the first join.
    pub member_id: String,
    pub instance_id: Option<String>,
    pub protocol_type: String,
    /// The name and metadata of each supported protocol, in order of preference.
    pub protocols: Vec<(String, Bytes)>,
    pub session_timeout_ms: i32,
    /// The rebalance timeout. For version 0, which lacks this field, pass the session timeout.
    pub rebalance_timeout_ms: i32,
    pub client_id: String,
    pub client_host: String,
    /// Whether a new member must obtain an ID and then join again with it (version 4 and later).
    pub requires_known_member_id: bool,
    /// Whether the client understands `skip_assignment` (version 9 and later).
    pub supports_skip_assignment: bool,
}

/// A request for a member's assignment. The leader's request supplies the assignments of all members.
#[derive(Clone, Debug)]
pub struct SyncGroup {
    pub group: String,
    pub generation: i32,
    pub member_id: String,
    pub instance_id: Option<String>,
    pub protocol_type: Option<String>,
    pub protocol_name: Option<String>,
    /// Member id and assignment.
    pub assignments: Vec<(String, Bytes)>,
}

/// The sender of a heartbeat or offset commit.
#[derive(Clone, Debug)]
pub struct Identity {
    pub group: String,
    pub generation: i32,
    pub member_id: String,
    pub instance_id: Option<String>,
}

/// A member that leaves or is removed, identified by its member ID or by its instance ID alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    pub member_id: String,
    pub instance_id: Option<String>,
}
