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
use tollgate_procedures::builtin::groups::{CommittedOffset, GroupCommit, GroupDelete, GroupOffsets};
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

/// Converts a group error to its protocol error code.
pub(crate) fn code(error: GroupError) -> ErrorCode {
    ErrorCode::from_code(error.code()).unwrap_or(ErrorCode::UnknownServerError)
}

/// Copies bytes out of a request frame, so that a group does not keep the whole frame alive. The copy is
/// charged to the memory pool.
fn retain(broker: &KafkaBroker, bytes: &[u8]) -> Bytes {
    broker.context.memory_pool.force_reserve(bytes.len()).attach(Bytes::copy_from_slice(bytes))
}

pub(crate) async fn join(
    broker: &KafkaBroker,
    request: JoinGroupRequest,
    version: i16,
    (client_id, client_host): (&str, String),
) -> JoinGroupResponse {
    let member_id = request.member_id.clone();
    let failed = |error, member_id| JoinGroupResponse {
        error,
        member_id,
        protocol_name: None,
        ..JoinGroupResponse::default()
    };

    // Members outlive their connections, so nothing else bounds their total size.
    if member_id.is_empty() && broker.context.memory_pool.is_exhausted() {
        return failed(ErrorCode::CoordinatorNotAvailable, member_id);
    }

    let join = JoinGroup {
        group: request.group_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocols: request
            .protocols
            .into_iter()
            .map(|protocol| (protocol.name, retain(broker, &protocol.metadata)))
            .collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: match version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        },
        client_id: client_id.to_string(),
        client_host,
        requires_known_member_id: version >= 4,
        supports_skip_assignment: version >= 9,
    };

    let suffix = u128::from(clock::entropy()) << 64 | u128::from(clock::entropy());
    let now_ms = now_ms();
    let response = broker.groups.wait(|groups, waiter| groups.join(join, suffix, waiter, now_ms)).await;
    let joined = match response {
        Some(GroupResponse::Joined(Ok(joined))) => joined,
        Some(GroupResponse::Joined(Err(rejection))) => {
            return failed(code(rejection.error), rejection.member_id);
        }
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

pub(crate) async fn sync(broker: &KafkaBroker, request: SyncGroupRequest) -> SyncGroupResponse {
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
            .map(|member| (member.member_id, retain(broker, &member.assignment)))
            .collect(),
    };

    let now_ms = now_ms();
    match broker.groups.wait(|groups, waiter| groups.sync(sync, waiter, now_ms)).await {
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

pub(crate) async fn heartbeat(broker: &KafkaBroker, request: HeartbeatRequest) -> HeartbeatResponse {
    let identity = Identity {
        group: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
    };

    let now_ms = now_ms();
    let error = match broker.groups.wait(|groups, waiter| groups.heartbeat(&identity, waiter, now_ms)).await {
        Some(GroupResponse::Acknowledged(Ok(()))) => ErrorCode::None,
        Some(GroupResponse::Acknowledged(Err(error))) => code(error),
        _ => ErrorCode::CoordinatorNotAvailable,
    };
    HeartbeatResponse { throttle_time_ms: 0, error }
}

pub(crate) async fn leave(
    broker: &KafkaBroker,
    mut request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    let group = std::mem::take(&mut request.group_id);
    let now_ms = now_ms();
    let leaving = request.into_members(version).into_iter();
    if leaving.len() > MEMBERS_MAX {
        return LeaveGroupResponse { error: ErrorCode::InvalidRequest, ..LeaveGroupResponse::default() };
    }

    let leaving = leaving
        .map(|member| LeavingMember { member_id: member.member_id, instance_id: member.group_instance_id })
        .collect();
    let left = match broker.groups.wait(|groups, waiter| groups.leave(&group, leaving, waiter, now_ms)).await
    {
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

pub(crate) fn list(broker: &KafkaBroker, request: &ListGroupsRequest) -> ListGroupsResponse {
    const CLASSIC: &str = "classic";

    let listed = broker.groups.with_groups(|groups| groups.list());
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
    for group in broker.groups.with_offsets.lock().keys() {
        if groups[..sorted].binary_search_by(|known| known.group_id.cmp(group)).is_err() {
            groups.push(ListedGroup {
                group_id: group.clone(),
                protocol_type: String::new(),
                group_state: "Empty".to_string(),
                group_type: CLASSIC.to_string(),
            });
        }
    }

    let lowercase =
        |filter: &[String]| BTreeSet::from_iter(filter.iter().map(|value| value.to_ascii_lowercase()));
    let states = lowercase(&request.states_filter);
    let types = lowercase(&request.types_filter);
    let matches = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };

    groups.retain(|group| matches(&states, &group.group_state) && matches(&types, &group.group_type));
    ListGroupsResponse { throttle_time_ms: 0, error: ErrorCode::None, groups }
}

pub(crate) fn describe(broker: &KafkaBroker, mut request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    deduplicate(&mut request.groups, String::clone);
    let authorized_operations = operations(request.include_authorized_operations, GROUP_OPERATIONS);
    let describe = |group_id: String| {
        let described = broker.groups.with_groups(|groups| groups.describe(&group_id));
        let has_offsets = broker.groups.with_offsets.lock().contains_key(&group_id);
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

pub(crate) async fn delete(broker: &KafkaBroker, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let error = match delete_one(broker, &group_id).await {
            Ok(()) => ErrorCode::None,
            Err(error) => error,
        };
        results.push(DeletableGroupResult { group_id, error });
    }

    DeleteGroupsResponse { throttle_time_ms: 0, results }
}

async fn delete_one(broker: &KafkaBroker, group: &str) -> Result<(), ErrorCode> {
    let (has_offsets, last_commit) = {
        let with_offsets = broker.groups.with_offsets.lock();
        (with_offsets.contains_key(group), broker.groups.last_commit())
    };
    match broker.groups.with_groups(|groups| groups.delete(group)) {
        Ok(()) => {}
        Err(GroupError::GroupIdNotFound) if has_offsets => {}
        Err(error) => return Err(code(error)),
    }

    let deleted = system::call(&broker.context.router, None, GroupDelete { group: group.to_string() }).await;
    deleted.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    broker.groups.record_group_deleted(group, last_commit);
    Ok(())
}

/// Returns all committed offsets of a group.
pub(crate) async fn offsets(broker: &KafkaBroker, group: &str) -> Result<Vec<CommittedOffset>, CallError> {
    system::call(&broker.context.router, None, GroupOffsets { group: group.to_string() }).await
}

/// Commits a group's offsets. Fails if any of them cannot be stored.
pub(crate) async fn commit(
    broker: &KafkaBroker,
    group: &str,
    offsets: Vec<CommittedOffset>,
) -> Result<(), CallError> {
    let mut calls = SystemCalls::new(&broker.context.router);
    let mut handles = Vec::with_capacity(offsets.len());
    for committed in offsets {
        handles.push(calls.add(None, &GroupCommit { group: group.to_string(), committed })?);
    }

    let mut results = calls.run().await?;
    for handle in handles {
        results.take(handle)?;
    }

    broker.groups.record_commit(group);
    Ok(())
}
