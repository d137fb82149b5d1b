//! LeaveGroup: removes members from a consumer group.

use super::{codes::ErrorCode, message::message};

message! {
    struct LeaveGroupRequest {
        group_id: String;
        /// The leaving member, in versions that allow only one.
        member_id: String [..=2];
        members: Vec<MemberIdentity> [3..];
    }

    struct MemberIdentity {
        member_id: String;
        group_instance_id: Option<String>;
        reason: Option<String> [5..];
    }

    struct LeaveGroupResponse {
        throttle_time_ms: i32 [1..];
        error: ErrorCode;
        members: Vec<MemberResponse> [3..];
    }

    struct MemberResponse {
        member_id: String;
        group_instance_id: Option<String>;
        error: ErrorCode;
    }
}

/// The first version that allows multiple members per request.
const BATCHED_FROM: i16 = 3;

impl LeaveGroupRequest {
    /// Returns the leaving members, for any request version.
    pub fn into_members(self, version: i16) -> Vec<MemberIdentity> {
        if version >= BATCHED_FROM {
            return self.members;
        }
        vec![MemberIdentity { member_id: self.member_id, ..MemberIdentity::default() }]
    }
}

impl LeaveGroupResponse {
    /// Builds a response for `version` from one result per leaving member.
    pub fn new(version: i16, members: Vec<MemberResponse>) -> LeaveGroupResponse {
        if version >= BATCHED_FROM {
            return LeaveGroupResponse { members, ..LeaveGroupResponse::default() };
        }
        let error = members.first().map_or(ErrorCode::None, |member| member.error);
        LeaveGroupResponse { error, ..LeaveGroupResponse::default() }
    }
}
