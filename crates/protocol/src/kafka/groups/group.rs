//! The state of one consumer group, and the helpers shared by its join, sync and rebalance logic.

use super::{
    describe::GroupState,
    effects::{JoinResult, JoinedMember, Outbox, SyncResult},
    error::GroupError,
    limits::{Config, GENERATIONS_RESERVED},
    member::Member,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The position of a group in the rebalance cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No members.
    Empty,
    /// Members are joining the next generation.
    Preparing { deadline_ms: u64, initial: Option<InitialDelay> },
    /// The join phase has completed, but the assignment is not yet durable.
    Completing,
    /// The assignment is durable, and members can fetch it.
    Stable,
}

/// The delay in the first join phase of an empty group, which gives more members time to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InitialDelay {
    /// The maximum further extension of the delay.
    pub(super) remaining_ms: u64,
    /// Whether a member has joined since the last extension.
    pub(super) member_added: bool,
}

/// The join of a static member that replaces its previous instance. The response is held until `change` is
/// durable.
#[derive(Clone, Debug)]
pub(super) struct Takeover {
    pub(super) change: u64,
    pub(super) member_id: String,
    pub(super) response: JoinResult,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: String,
    pub(super) generation: i32,
    pub(super) phase: Phase,
    /// The protocol type. An empty group retains it, but the next member to join can replace it.
    pub(super) protocol_type: String,
    /// The selected protocol, or `None` if no current member has completed a join.
    pub(super) protocol_name: Option<String>,
    pub(super) leader: Option<String>,
    pub(super) members: BTreeMap<String, Member>,
    /// The member IDs of static members, by instance ID.
    pub(super) instances: BTreeMap<String, String>,
    /// Member IDs that were issued but not yet used to join, with their expiry times.
    pub(super) pending: BTreeMap<String, u64>,
    /// Members that have not synced in this generation. They are removed at `sync_deadline_ms`.
    pub(super) unsynced: BTreeSet<String>,
    pub(super) sync_deadline_ms: Option<u64>,
    /// The number of the in-flight change that persists this generation's assignment.
    pub(super) pending_assignment: Option<u64>,
    pub(super) takeovers: Vec<Takeover>,
    /// The lower bound for the next generation.
    pub(super) generation_floor: i32,
    /// The highest generation that may be sent to members. See `limits::GENERATIONS_RESERVED`.
    pub(super) generation_reserved: i32,
    /// The in-flight reservation of more generations, as (change number, new upper bound).
    pub(super) pending_reservation: Option<(u64, i32)>,
}

impl Group {
    pub(super) fn new(id: &str) -> Group {
        Group {
            id: id.to_owned(),
            generation: 0,
            phase: Phase::Empty,
            protocol_type: String::new(),
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            sync_deadline_ms: None,
            pending_assignment: None,
            takeovers: Vec::new(),
            generation_floor: 1,
            // The initial range of reserved generations need not be persisted. Reservations only matter when
            // a group is restored, and a group without stored state is never restored.
            generation_reserved: GENERATIONS_RESERVED,
            pending_reservation: None,
        }
    }

    /// Returns whether the group can be dropped because it has no members and never had a generation.
    pub(super) fn is_unused(&self) -> bool {
        self.generation == 0 && self.members.is_empty() && self.pending.is_empty()
    }

    /// Returns whether the group has neither current nor pending members.
    pub(super) fn is_vacant(&self) -> bool {
        self.phase == Phase::Empty && self.members.is_empty() && self.pending.is_empty()
    }

    pub(super) fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty => GroupState::Empty,
            Phase::Preparing { .. } => GroupState::PreparingRebalance,
            Phase::Completing => GroupState::CompletingRebalance,
            Phase::Stable => GroupState::Stable,
        }
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Returns the longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> u64 {
        self.members.values().map(|member| u64::from(member.rebalance_timeout_ms)).max().unwrap_or(0)
    }

    /// Checks that `member_id` is in the group and owns `instance_id`, if one is given.
    pub(super) fn check_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            let holder = self.instances.get(instance_id).ok_or(GroupError::UnknownMemberId)?;
            if holder != member_id {
                return Err(GroupError::FencedInstanceId);
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// Returns whether these protocols are compatible with all members other than `member_id`.
    pub(super) fn is_compatible(
        &self,
        member_id: &str,
        protocol_type: &str,
        protocols: &[(String, Bytes)],
    ) -> bool {
        if protocol_type.is_empty() || protocols.is_empty() {
            return false;
        }

        let others = || self.members.values().filter(|member| member.id != member_id);
        if others().next().is_none() {
            return true;
        }

        protocol_type == self.protocol_type
            && protocols.iter().any(|(name, _)| others().all(|member| member.supports(name)))
    }

    /// Selects a protocol by vote among those that all members support. The leader's preference breaks ties.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id))?;
        let common = |name: &str| self.members.values().all(|member| member.supports(name));
        let candidates: Vec<&str> =
            leader.protocols.iter().map(|(name, _)| name.as_str()).filter(|name| common(name)).collect();

        let mut votes = vec![0usize; candidates.len()];
        for member in self.members.values() {
            let preferred = member
                .protocols
                .iter()
                .find_map(|(name, _)| candidates.iter().position(|candidate| candidate == name));
            if let Some(vote) = preferred.and_then(|position| votes.get_mut(position)) {
                *vote += 1;
            }
        }

        let (_, chosen) = votes.iter().zip(&candidates).rev().max_by_key(|(count, _)| **count)?;
        Some((*chosen).to_owned())
    }

    pub(super) fn all_joined(&self) -> bool {
        self.pending.is_empty() && self.members.values().all(|member| member.join_waiter.is_some())
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(super) fn join_result(&self, member_id: &str) -> JoinResult {
        let members = if self.is_leader(member_id) { self.joined_members() } else { Vec::new() };
        JoinResult {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone().unwrap_or_default(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.to_owned(),
            members,
            skip_assignment: false,
        }
    }

    pub(super) fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let describe = |member: &Member| JoinedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.values().map(describe).collect()
    }

    pub(super) fn sync_result(&self, member: &Member) -> SyncResult {
        SyncResult {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone().unwrap_or_default(),
            assignment: member.assignment.clone(),
        }
    }

    /// Removes a member and fails its pending requests with `error`. Returns whether the member existed, in
    /// which case the caller must call `on_members_removed`.
    pub(super) fn remove_member(&mut self, member_id: &str, error: GroupError, out: &mut Outbox) -> bool {
        let Some(mut member) = self.members.remove(member_id) else { return false };
        member.fail_pending(error, out);
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }

        true
    }

    /// Starts or advances a rebalance after members were removed.
    pub(super) fn on_members_removed(&mut self, config: &Config, now_ms: u64, out: &mut Outbox) {
        match self.phase {
            Phase::Empty => {}
            Phase::Preparing { .. } => self.try_complete_join(now_ms, out),
            Phase::Completing | Phase::Stable => self.prepare_rebalance(config, now_ms, out),
        }
    }

    pub(super) fn mark_synced(&mut self, member_id: &str) {
        self.unsynced.remove(member_id);
        if self.unsynced.is_empty() {
            self.sync_deadline_ms = None;
        }
    }
}
