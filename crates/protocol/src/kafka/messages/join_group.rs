//! JoinGroup: joins a consumer group, or rejoins it during a rebalance.

use super::{codes::ErrorCode, message::message};
use bytes::Bytes;

message! {
    struct JoinGroupRequest {
        group_id: String;
        session_timeout_ms: i32;
        /// The rebalance timeout, or -1 to use the session timeout.
        rebalance_timeout_ms: i32 [1..] = -1;
        /// The member ID, or empty on the first join.
        member_id: String;
        /// The ID of a static member, which keeps its membership across restarts.
        group_instance_id: Option<String> [5..];
        protocol_type: String;
        /// The supported protocols, in order of preference.
        protocols: Vec<JoinGroupRequestProtocol>;
        reason: Option<String> [8..];
    }

    struct JoinGroupRequestProtocol {
        name: String;
        metadata: Bytes;
    }

    struct JoinGroupResponse {
        throttle_time_ms: i32 [2..];
        error: ErrorCode;
        generation_id: i32 = -1;
        protocol_type: Option<String> [7..];
        protocol_name: Option<String> [.., nullable 7..];
        /// The ID of the member that computes the assignment.
        leader: String;
        /// Whether the leader must skip computing an assignment because the existing one is still valid.
        skip_assignment: bool [9..];
        member_id: String;
        /// The group's members. Only the leader receives this list.
        members: Vec<JoinGroupResponseMember>;
    }

    struct JoinGroupResponseMember {
        member_id: String;
        group_instance_id: Option<String> [5..];
        metadata: Bytes;
    }
}
