//! Consumer groups: what clients ask is put before the coordinator, which decides; what it wants kept becomes
//! rows before anybody hears of it. Offsets are rows, too.

use super::{
    deduplicate,
    front::KafkaFront,
    metadata::{GROUP_OPERATIONS, operations},
};
use crate::{
    calls::{
        CallError,
        own::{self, Calls},
    },
    config::KafkaConfig,
    os::clock,
    status::node::Shared,
    wire::kafka::{
        groups::{
            Config, Effect, GroupError, Groups, Identity, JoinError, JoinGroup, Joined, Leaving, Left,
            SyncGroup, Synced, limits::MEMBERS_MAX,
        },
        protocol::{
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
    },
};
use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{
    Notify,
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot,
};
use tollgate_procedures::builtin::groups::{
    CommittedOffset, GroupCommit, GroupForget, GroupKeep, GroupList, GroupOffsets, KeptGroup,
};

/// The coordinator and those that wait for it. Changes are kept by one task, in order; the channel to it is
/// unbounded because each group has a bounded number under way.
pub(super) struct Coordinator {
    groups: Mutex<Groups>,
    waiting: Mutex<FxHashMap<u64, oneshot::Sender<Answered>>>,
    last_waiter: AtomicU64,
    /// Tells the task that lets time pass of a deadline before the one that it waits for.
    earlier_deadline: Notify,
    changes: UnboundedSender<Change>,
    to_keep: Mutex<Option<UnboundedReceiver<Change>>>,
    /// Groups with offsets, each with the number of the commit that was told last.
    with_offsets: Mutex<BTreeMap<String, u64>>,
    last_commit: AtomicU64,
}

struct Change {
    group: String,
    number: u64,
    state: Option<Vec<u8>>,
    has_members: bool,
}

enum Answered {
    Joined(Result<Joined, JoinError>),
    Synced(Result<Synced, GroupError>),
    Heard(Result<(), GroupError>),
    Left(Vec<Left>),
}

/// As a response has it.
pub(super) fn code(error: GroupError) -> ErrorCode {
    ErrorCode::of_code(error.code()).unwrap_or(ErrorCode::UnknownServerError)
}

/// Milliseconds on the front end's monotonic clock.
fn now_ms() -> u64 {
    clock::stopwatch_us() / 1000
}

impl Coordinator {
    pub(super) fn new(config: &KafkaConfig) -> Coordinator {
        let (changes, to_keep) = unbounded_channel();
        let initial_rebalance_delay_ms = config.group_initial_rebalance_delay_ms;
        Coordinator {
            groups: Mutex::new(Groups::new(Config { initial_rebalance_delay_ms, ..Config::default() })),
            waiting: Mutex::default(),
            last_waiter: AtomicU64::new(0),
            earlier_deadline: Notify::new(),
            changes,
            to_keep: Mutex::new(Some(to_keep)),
            with_offsets: Mutex::default(),
            last_commit: AtomicU64::new(0),
        }
    }

    /// Brings back the groups that were kept; their members go on.
    pub(super) async fn load(&self, shared: &Arc<Shared>) -> Result<(), CallError> {
        for partition in 0..shared.config.partitions {
            let kept = own::call(&shared.router, Some(partition), GroupList {}).await?;
            for KeptGroup { group, state, deserted_us } in kept {
                let Some(state) = state else {
                    self.has_offsets(&group);
                    continue;
                };
                if let Err(error) = self.ask(|groups| groups.restore(&group, &state, now_ms())) {
                    // Its members will find out with their next heartbeat, and join anew.
                    tracing::error!(group, %error, "a consumer group could not be brought back");
                    continue;
                }
                // Nobody is in it, and it was not written down since when: since now, then.
                let has_members = self.ask(|groups| groups.has_members(&group));
                if !has_members && deserted_us.is_none() {
                    let call = GroupKeep { group: group.clone(), state: Some(state), has_members };
                    let kept = own::call(&shared.router, None, call).await;
                    // Without it, it is kept for longer.
                    kept.unwrap_or_else(
                        |error| tracing::debug!(group, %error, "that nobody is in it is not kept"),
                    );
                }
            }
        }
        Ok(())
    }

    /// Puts something before the coordinator, and carries out what comes of it.
    fn ask<R>(&self, what: impl FnOnce(&mut Groups) -> R) -> R {
        // The lock is held until the changes are queued, so that they keep their order across threads.
        let mut groups = self.groups.lock();
        let before_ms = groups.next_deadline_ms().unwrap_or(u64::MAX);
        let result = what(&mut groups);
        if groups.next_deadline_ms().is_some_and(|deadline_ms| deadline_ms < before_ms) {
            self.earlier_deadline.notify_one();
        }
        for effect in groups.drain() {
            match effect {
                Effect::Joined { waiter, result } => self.answer(waiter, Answered::Joined(result)),
                Effect::Synced { waiter, result } => self.answer(waiter, Answered::Synced(result)),
                Effect::Answer { waiter, result } => self.answer(waiter, Answered::Heard(result)),
                Effect::Left { waiter, members } => self.answer(waiter, Answered::Left(members)),
                Effect::Persist { group, change: number, state, has_members } => {
                    // The task that keeps them ends with the server: then nobody waits.
                    let _ = self.changes.send(Change { group, number, state, has_members });
                }
            }
        }
        result
    }

    fn answer(&self, waiter: u64, answered: Answered) {
        if let Some(sender) = self.waiting.lock().remove(&waiter) {
            // Whoever waited may have gone.
            let _ = sender.send(answered);
        }
    }

    /// Asks, and waits for the answer.
    async fn wait(&self, what: impl FnOnce(&mut Groups, u64)) -> Option<Answered> {
        let waiter = self.last_waiter.fetch_add(1, Ordering::Relaxed);
        let (sender, answered) = oneshot::channel();
        self.waiting.lock().insert(waiter, sender);
        self.ask(|groups| what(groups, waiter));
        answered.await.ok()
    }

    /// Lets time pass, and keeps changes, for as long as it is polled.
    pub(super) async fn run(&self, shared: &Arc<Shared>) {
        let Some(mut to_keep) = self.to_keep.lock().take() else { return };
        let ticks = async {
            loop {
                self.ask(|groups| groups.tick(now_ms()));
                let deadline_ms = self.groups.lock().next_deadline_ms().unwrap_or(u64::MAX);
                let wait = Duration::from_millis(deadline_ms.saturating_sub(now_ms()));
                let _ = tokio::time::timeout(wait, self.earlier_deadline.notified()).await;
            }
        };
        let keeping = async {
            while let Some(Change { group, number, state, has_members }) = to_keep.recv().await {
                let (name, state) = (group.clone(), state.map(Bytes::from));
                let kept =
                    own::call(&shared.router, None, GroupKeep { group: name, state, has_members }).await;
                if let Err(error) = &kept {
                    tracing::warn!(group, %error, "a change of a consumer group could not be kept");
                }
                self.ask(|groups| groups.persisted(&group, number, kept.is_ok(), now_ms()));
            }
        };
        tokio::join!(ticks, keeping);
    }

    /// Whether the member may commit.
    pub(super) fn check_commit(&self, identity: &Identity) -> Result<(), GroupError> {
        self.ask(|groups| groups.check_commit(identity, now_ms()))
    }

    /// All groups by name, each with the number of its members.
    pub(super) fn members(&self) -> BTreeMap<String, usize> {
        let only_offsets = self.with_offsets.lock().keys().map(|group| (group.clone(), 0)).collect();
        let mut all: BTreeMap<String, usize> = only_offsets;
        all.extend(self.ask(|groups| groups.list()).into_iter().map(|listed| (listed.group, listed.members)));
        all
    }

    /// Offsets were committed under that name.
    pub(super) fn has_offsets(&self, group: &str) {
        let number = self.last_commit.fetch_add(1, Ordering::Relaxed) + 1;
        let mut known = self.with_offsets.lock();
        match known.get_mut(group) {
            Some(last) => *last = number,
            None => drop(known.insert(group.to_string(), number)),
        }
    }

    /// The last commit that was told. Whoever deletes offsets asks before, and says it afterwards.
    pub(super) fn last_commit(&self) -> u64 {
        self.last_commit.load(Ordering::Relaxed)
    }

    /// Nothing was left of a group when its offsets were deleted: it is gone, unless somebody came to it or
    /// committed after that commit.
    pub(super) fn forgotten(&self, group: &str, last_commit: u64) {
        self.has_no_offsets(group, last_commit);
        self.ask(|groups| groups.forgotten(group));
    }

    /// The same of its offsets alone.
    pub(super) fn has_no_offsets(&self, group: &str, last_commit: u64) {
        let mut known = self.with_offsets.lock();
        if known.get(group).is_some_and(|last| *last <= last_commit) {
            known.remove(group);
        }
    }

    /// Whether what a group has read of a topic may be deleted.
    pub(super) fn check_forget(&self, group: &str, topic: &str) -> Result<(), GroupError> {
        if !self.with_offsets.lock().contains_key(group)
            && self.ask(|groups| groups.describe(group)).is_none()
        {
            return Err(GroupError::GroupIdNotFound);
        }
        self.ask(|groups| groups.check_forget(group, topic))
    }
}

/// Copies bytes that a group retains, so that they do not keep their whole frame alive, and charges the copy.
fn retain(front: &KafkaFront, bytes: &[u8]) -> Bytes {
    front.shared.memory_pool.force_reserve(bytes.len()).attach(Bytes::copy_from_slice(bytes))
}

pub(super) async fn join(
    front: &KafkaFront,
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
    if member_id.is_empty() && front.shared.memory_pool.is_exhausted() {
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
        Some(Answered::Joined(Ok(joined))) => joined,
        Some(Answered::Joined(Err(refused))) => return failed(code(refused.error), refused.member_id),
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

pub(super) async fn sync(front: &KafkaFront, request: SyncGroupRequest) -> SyncGroupResponse {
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
        Some(Answered::Synced(Ok(synced))) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol_name),
            assignment: synced.assignment,
            ..SyncGroupResponse::default()
        },
        Some(Answered::Synced(Err(error))) => {
            SyncGroupResponse { error: code(error), ..SyncGroupResponse::default() }
        }
        _ => SyncGroupResponse { error: ErrorCode::CoordinatorNotAvailable, ..SyncGroupResponse::default() },
    }
}

pub(super) async fn heartbeat(front: &KafkaFront, request: HeartbeatRequest) -> HeartbeatResponse {
    let identity = Identity {
        group: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
    };
    let now_ms = now_ms();
    let error = match front.groups.wait(|groups, waiter| groups.heartbeat(&identity, waiter, now_ms)).await {
        Some(Answered::Heard(Ok(()))) => ErrorCode::None,
        Some(Answered::Heard(Err(error))) => code(error),
        _ => ErrorCode::CoordinatorNotAvailable,
    };
    HeartbeatResponse { throttle_time_ms: 0, error }
}

pub(super) async fn leave(
    front: &KafkaFront,
    mut request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    let (group, now_ms) = (std::mem::take(&mut request.group_id), now_ms());
    let leaving = request.into_members(version).into_iter();
    if leaving.len() > MEMBERS_MAX {
        return LeaveGroupResponse { error: ErrorCode::InvalidRequest, ..LeaveGroupResponse::default() };
    }
    let leaving = leaving
        .map(|member| Leaving { member_id: member.member_id, instance_id: member.group_instance_id })
        .collect();
    let left = match front.groups.wait(|groups, waiter| groups.leave(&group, leaving, waiter, now_ms)).await {
        Some(Answered::Left(left)) => left,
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

pub(super) fn list(front: &KafkaFront, request: &ListGroupsRequest) -> ListGroupsResponse {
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

pub(super) fn describe(front: &KafkaFront, mut request: DescribeGroupsRequest) -> DescribeGroupsResponse {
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

pub(super) async fn delete(front: &KafkaFront, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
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

async fn delete_one(front: &KafkaFront, group: &str) -> Result<(), ErrorCode> {
    let (has_offsets, last_commit) =
        (front.groups.with_offsets.lock().contains_key(group), front.groups.last_commit());
    match front.groups.ask(|groups| groups.delete(group)) {
        Ok(()) => {}
        Err(GroupError::GroupIdNotFound) if has_offsets => {}
        Err(error) => return Err(code(error)),
    }
    let forgotten = own::call(&front.shared.router, None, GroupForget { group: group.to_string() }).await;
    forgotten.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    front.groups.forgotten(group, last_commit);
    Ok(())
}

/// All that is kept of what a group has read.
pub(super) async fn offsets(front: &KafkaFront, group: &str) -> Result<Vec<CommittedOffset>, CallError> {
    own::call(&front.shared.router, None, GroupOffsets { group: group.to_string() }).await
}

/// Keeps what a group has read, all of it or an error.
pub(super) async fn commit(
    front: &KafkaFront,
    group: &str,
    read: Vec<CommittedOffset>,
) -> Result<(), CallError> {
    let mut calls = Calls::new(&front.shared.router);
    let commit = |read| GroupCommit { group: group.to_string(), read };
    let places: Result<Vec<_>, _> = read.into_iter().map(|read| calls.add(None, &commit(read))).collect();
    let (places, mut answers) = (places?, calls.run().await?);
    places.into_iter().try_for_each(|place| answers.take(place))?;
    front.groups.has_offsets(group);
    Ok(())
}
