//! Handlers of consumer group requests, and storage of committed offsets.

use crate::{
    broker::KafkaBroker,
    coordinator::{GroupResponse, now_ms},
    metadata::{GROUP_OPERATIONS, deduplicate, operations},
};
use bytes::Bytes;
use std::collections::BTreeSet;
use tollgate_node::calls::{
    CallError,
    system::{self, SystemCalls},
};
use tollgate_procedures::builtin::groups::{CommittedOffset, GroupCommit, GroupForget, GroupOffsets};
use tollgate_protocol::kafka::{
    groups::{GroupError, Identity, JoinGroup, LeavingMember, SyncGroup, limits::MEMBERS_MAX},
    messages::{
        ErrorCode,
        delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
        describe_groups::{
            DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
        },
        heartbeat::{HeartbeatRequest, HeartbeatResponse},
        join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember},
        leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse},
        list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup},
        sync_group::{SyncGroupRequest, SyncGroupResponse},
    },
};
use tollgate_sys::clock;

/// As a response has it.
pub(crate) fn code(error: GroupError) -> ErrorCode {
    ErrorCode::of_code(error.code()).unwrap_or(ErrorCode::UnknownServerError)
}

/// Copies bytes that a group retains, so that they do not keep their whole frame alive, and charges the copy.
fn retain(front: &KafkaBroker, bytes: &[u8]) -> Bytes {
    front.context.memory_pool.force_reserve(bytes.len()).attach(Bytes::copy_from_slice(bytes))
}

pub(crate) async fn join(
    front: &KafkaBroker,
    request: JoinGroupRequest,
    version: i16,
    client: (&str, String),
) -> JoinGroupResponse {
    let member_id = request.member_id.clone();
    let failed = |error, member_id| JoinGroupResponse {
        error,
        member_id,
        protocol_name: None,
        ..JoinGroupResponse::default()
    };
    // Members outlive their connections, so nothing else bounds their total size.
    if member_id.is_empty() && front.context.memory_pool.is_exhausted() {
        return failed(ErrorCode::CoordinatorNotAvailable, member_id);
    }
    let join = JoinGroup {
        group: request.group_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocols: request.protocols.into_iter().map(|p| (p.name, retain(front, &p.metadata))).collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: match version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        },
        client_id: client.0.to_string(),
        client_host: client.1,
        requires_known_member_id: version >= 4,
        supports_skip_assignment: version >= 9,
    };
    let suffix = u128::from(clock::entropy()) << 64 | u128::from(clock::entropy());
    let now_ms = now_ms();
    let answered = front.groups.wait(|groups, waiter| groups.join(join, suffix, waiter, now_ms)).await;
    let joined = match answered {
        Some(GroupResponse::Joined(Ok(joined))) => joined,
        Some(GroupResponse::Joined(Err(refused))) => return failed(code(refused.error), refused.member_id),
        _ => return failed(ErrorCode::CoordinatorNotAvailable, member_id),
    };
    let members = joined.members.into_iter().map(|member| JoinGroupResponseMember {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        metadata: member.metadata,
    });
    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: Some(joined.protocol_type),
        protocol_name: Some(joined.protocol_name),
        leader: joined.leader,
        skip_assignment: joined.skip_assignment,
        member_id: joined.member_id,
        members: members.collect(),
        ..JoinGroupResponse::default()
    }
}

pub(crate) async fn sync(front: &KafkaBroker, request: SyncGroupRequest) -> SyncGroupResponse {
    let sync = SyncGroup {
        group: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocol_name: request.protocol_name,
        assignments: request
            .assignments
            .into_iter()
            .map(|a| (a.member_id, retain(front, &a.assignment)))
            .collect(),
    };
    let now_ms = now_ms();
    match front.groups.wait(|groups, waiter| groups.sync(sync, waiter, now_ms)).await {
        Some(GroupResponse::Synced(Ok(synced))) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol_name),
            assignment: synced.assignment,
            ..SyncGroupResponse::default()
        },
        Some(GroupResponse::Synced(Err(error))) => {
            SyncGroupResponse { error: code(error), ..SyncGroupResponse::default() }
        }
        _ => SyncGroupResponse { error: ErrorCode::CoordinatorNotAvailable, ..SyncGroupResponse::default() },
    }
}

pub(crate) async fn heartbeat(front: &KafkaBroker, request: HeartbeatRequest) -> HeartbeatResponse {
    let identity = Identity {
        group: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
    };
    let now_ms = now_ms();
    let error = match front.groups.wait(|groups, waiter| groups.heartbeat(&identity, waiter, now_ms)).await {
        Some(GroupResponse::Heard(Ok(()))) => ErrorCode::None,
        Some(GroupResponse::Heard(Err(error))) => code(error),
        _ => ErrorCode::CoordinatorNotAvailable,
    };
    HeartbeatResponse { throttle_time_ms: 0, error }
}

pub(crate) async fn leave(
    front: &KafkaBroker,
    mut request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    let (group, now_ms) = (std::mem::take(&mut request.group_id), now_ms());
    let leaving = request.into_members(version).into_iter();
    if leaving.len() > MEMBERS_MAX {
        return LeaveGroupResponse { error: ErrorCode::InvalidRequest, ..LeaveGroupResponse::default() };
    }
    let leaving = leaving
        .map(|member| LeavingMember { member_id: member.member_id, instance_id: member.group_instance_id })
        .collect();
    let left = match front.groups.wait(|groups, waiter| groups.leave(&group, leaving, waiter, now_ms)).await {
        Some(GroupResponse::Left(left)) => left,
        _ => {
            let error = ErrorCode::CoordinatorNotAvailable;
            return LeaveGroupResponse { error, ..LeaveGroupResponse::default() };
        }
    };
    let members = left.into_iter().map(|left| MemberResponse {
        error: left.result.err().map_or(ErrorCode::None, code),
        member_id: left.member_id,
        group_instance_id: left.instance_id,
    });
    LeaveGroupResponse::new(version, members.collect())
}

pub(crate) fn list(front: &KafkaBroker, request: &ListGroupsRequest) -> ListGroupsResponse {
    const CLASSIC: &str = "classic";
    let listed = front.groups.ask(|groups| groups.list());
    let mut groups: Vec<ListedGroup> = listed
        .into_iter()
        .map(|group| ListedGroup {
            group_id: group.group,
            protocol_type: group.protocol_type,
            group_state: group.state.name().to_string(),
            group_type: CLASSIC.to_string(),
        })
        .collect();
    let sorted = groups.len();
    for group in front.groups.with_offsets.lock().keys() {
        if groups[..sorted].binary_search_by(|known| known.group_id.cmp(group)).is_err() {
            groups.push(ListedGroup {
                group_id: group.clone(),
                protocol_type: String::new(),
                group_state: "Empty".to_string(),
                group_type: CLASSIC.to_string(),
            });
        }
    }
    let [states, types] = [&request.states_filter, &request.types_filter]
        .map(|filter| BTreeSet::from_iter(filter.iter().map(|value| value.to_ascii_lowercase())));
    let wanted = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };
    groups.retain(|group| wanted(&states, &group.group_state) && wanted(&types, &group.group_type));
    ListGroupsResponse { throttle_time_ms: 0, error: ErrorCode::None, groups }
}

pub(crate) fn describe(front: &KafkaBroker, mut request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    deduplicate(&mut request.groups, String::clone);
    let authorized_operations = operations(request.include_authorized_operations, GROUP_OPERATIONS);
    let describe = |group_id: String| {
        let described = front.groups.ask(|groups| groups.describe(&group_id));
        let has_offsets = front.groups.with_offsets.lock().contains_key(&group_id);
        let Some(group) = described else {
            let group_state = if has_offsets { "Empty" } else { "Dead" }.to_string();
            return DescribedGroup { group_id, group_state, authorized_operations, ..Default::default() };
        };
        let members = group.members.into_iter().map(|member| DescribedGroupMember {
            member_id: member.member_id,
            group_instance_id: member.instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            member_metadata: member.metadata,
            member_assignment: member.assignment,
        });
        DescribedGroup {
            error: ErrorCode::None,
            group_id,
            group_state: group.state.name().to_string(),
            protocol_type: group.protocol_type,
            protocol_data: group.protocol_name,
            members: members.collect(),
            authorized_operations,
        }
    };
    DescribeGroupsResponse { throttle_time_ms: 0, groups: request.groups.into_iter().map(describe).collect() }
}

pub(crate) async fn delete(front: &KafkaBroker, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let error = match delete_one(front, &group_id).await {
            Ok(()) => ErrorCode::None,
            Err(error) => error,
        };
        results.push(DeletableGroupResult { group_id, error });
    }
    DeleteGroupsResponse { throttle_time_ms: 0, results }
}

async fn delete_one(front: &KafkaBroker, group: &str) -> Result<(), ErrorCode> {
    let (has_offsets, last_commit) =
        (front.groups.with_offsets.lock().contains_key(group), front.groups.last_commit());
    match front.groups.ask(|groups| groups.delete(group)) {
        Ok(()) => {}
        Err(GroupError::GroupIdNotFound) if has_offsets => {}
        Err(error) => return Err(code(error)),
    }
    let forgotten = system::call(&front.context.router, None, GroupForget { group: group.to_string() }).await;
    forgotten.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    front.groups.forgotten(group, last_commit);
    Ok(())
}

/// All that is kept of what a group has read.
pub(crate) async fn offsets(front: &KafkaBroker, group: &str) -> Result<Vec<CommittedOffset>, CallError> {
    system::call(&front.context.router, None, GroupOffsets { group: group.to_string() }).await
}

/// Keeps what a group has read, all of it or an error.
pub(crate) async fn commit(
    front: &KafkaBroker,
    group: &str,
    read: Vec<CommittedOffset>,
) -> Result<(), CallError> {
    let mut calls = SystemCalls::new(&front.context.router);
    let commit = |read| GroupCommit { group: group.to_string(), read };
    let places: Result<Vec<_>, _> = read.into_iter().map(|read| calls.add(None, &commit(read))).collect();
    let (places, mut answers) = (places?, calls.run().await?);
    places.into_iter().try_for_each(|place| answers.take(place))?;
    front.groups.has_offsets(group);
    Ok(())
}
