//! A consumer group coordinator for Kafka's classic group protocol.
//!
//! [`Groups`] is a deterministic state machine that tracks membership, generations and assignments. It
//! performs no I/O and does not store offsets. The caller must:
//!
//! 1. Call the matching method for each request, passing a `waiter` token that identifies the response.
//! 2. Collect the resulting effects with [`Groups::drain`] and perform them in order.
//! 3. Report the outcome of each `Persist` effect with [`Groups::persisted`].
//! 4. Call [`Groups::tick`] at [`Groups::next_deadline_ms`].
//!
//! Every waiter gets exactly one response. If its connection has closed, discard the response; the member
//! stays in the group. Create a new `Groups` each time this node becomes the coordinator, and do not pass it
//! the outcomes of an earlier instance's changes.

mod describe;
mod effects;
mod error;
mod group;
mod join;
pub mod limits;
mod liveness;
mod member;
mod rebalance;
mod requests;
mod state;
mod subscription;
mod sync;
mod timers;

#[cfg(test)]
mod tests;

pub use describe::{Description, GroupListing, GroupState, MemberDescription};
pub use effects::{Effect, JoinError, JoinResult, JoinedMember, LeaveResult, SyncResult};
pub use error::{GroupError, StateError};
pub use limits::Config;
pub use requests::{Identity, JoinGroup, LeavingMember, SyncGroup};

use effects::Outbox;
use group::Group;
use join::JoinContext;
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// All groups this node coordinates.
#[derive(Debug, Default)]
pub struct Groups {
    config: Config,
    groups: FxHashMap<String, Entry>,
    /// The next time to check each group. An entry may be earlier than necessary, but never later.
    deadlines: BTreeSet<(u64, String)>,
    out: Outbox,
}

#[derive(Debug)]
struct Entry {
    group: Group,
    /// The group's current entry in `Groups::deadlines`.
    deadline_ms: Option<u64>,
}

impl Groups {
    pub fn new(config: Config) -> Groups {
        Groups { config, ..Groups::default() }
    }

    /// Returns the effects queued since the last call.
    pub fn drain(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.out.effects)
    }

    /// Handles a JoinGroup request. `suffix` is a random number that is used if a member ID is generated.
    pub fn join(&mut self, request: JoinGroup, suffix: u128, waiter: u64, now_ms: u64) {
        if let Err(error) = self.ensure_group(&request) {
            self.out.join_failed(waiter, error, &request.member_id);
            return;
        }

        let Some(entry) = self.groups.get_mut(&request.group) else {
            self.out.join_failed(waiter, GroupError::UnknownMemberId, &request.member_id);
            return;
        };

        let context = JoinContext { config: &self.config, suffix, waiter, now_ms };
        entry.group.join(&request, &context, &mut self.out);
        self.reschedule(&request.group);
    }

    /// Handles a SyncGroup request.
    pub fn sync(&mut self, request: SyncGroup, waiter: u64, now_ms: u64) {
        if let Err(error) = join::check_group_id(&request.group) {
            self.out.synced(waiter, Err(error));
            return;
        }

        let Some(entry) = self.groups.get_mut(&request.group) else {
            self.out.synced(waiter, Err(GroupError::UnknownMemberId));
            return;
        };

        entry.group.sync(&request, waiter, now_ms, &mut self.out);
        self.reschedule(&request.group);
    }

    /// Handles a Heartbeat request.
    pub fn heartbeat(&mut self, identity: &Identity, waiter: u64, now_ms: u64) {
        // A heartbeat can only extend a deadline, so the entry in `deadlines` needs no update.
        let result = join::check_group_id(&identity.group).and_then(|()| {
            let entry = self.groups.get_mut(&identity.group).ok_or(GroupError::UnknownMemberId)?;
            entry.group.heartbeat(identity, now_ms)
        });
        self.out.effects.push(Effect::Heartbeat { waiter, result });
    }

    /// Handles a LeaveGroup request.
    pub fn leave(&mut self, group: &str, leaving: Vec<LeavingMember>, waiter: u64, now_ms: u64) {
        let members = match (join::check_group_id(group), self.groups.get_mut(group)) {
            (Ok(()), Some(entry)) => entry.group.leave(leaving, &self.config, now_ms, &mut self.out),
            (checked, _) => {
                let error = checked.err().unwrap_or(GroupError::UnknownMemberId);
                let reject = |member: LeavingMember| LeaveResult {
                    member_id: member.member_id,
                    instance_id: member.instance_id,
                    result: Err(error),
                };
                leaving.into_iter().map(reject).collect()
            }
        };

        self.out.effects.push(Effect::Left { waiter, members });
        self.reschedule(group);
    }

    /// Checks whether offsets may be committed. Standalone consumers and admin clients send a negative
    /// generation, which is allowed only while the group has no members.
    pub fn check_commit(&mut self, identity: &Identity, now_ms: u64) -> Result<(), GroupError> {
        join::check_group_id(&identity.group)?;
        match self.groups.get_mut(&identity.group) {
            Some(entry) => entry.group.check_commit(identity, now_ms),
            None if identity.generation < 0 => Ok(()),
            None => Err(GroupError::IllegalGeneration),
        }
    }

    /// Describes a group. Returns `None` if it does not exist, which Kafka reports as "Dead".
    pub fn describe(&self, group: &str) -> Option<Description> {
        self.groups.get(group).map(|entry| entry.group.describe())
    }

    pub fn has_members(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|entry| !entry.group.members.is_empty())
    }

    /// Lists all groups, sorted by ID.
    pub fn list(&self) -> Vec<GroupListing> {
        let mut all: Vec<GroupListing> = self.groups.values().map(|entry| entry.group.listing()).collect();
        all.sort_by(|left, right| left.group.cmp(&right.group));
        all
    }

    /// Deletes a group that has no members. The caller is responsible for deleting its offsets.
    pub fn delete(&mut self, group: &str) -> Result<(), GroupError> {
        join::check_group_id(group)?;
        let entry = self.groups.get(group).ok_or(GroupError::GroupIdNotFound)?;
        if !entry.group.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }

        self.remove(group);
        self.out.persist(group, None, false);
        Ok(())
    }

    /// Drops a group whose stored state has expired, unless a member has joined in the meantime.
    pub fn on_expired(&mut self, group: &str) {
        if self.groups.get(group).is_some_and(|entry| entry.group.is_vacant()) {
            self.remove(group);
        }
    }

    /// Checks whether the group's offsets for `topic` may be deleted, which requires that no member
    /// subscribes to it.
    pub fn check_offset_delete(&self, group: &str, topic: &str) -> Result<(), GroupError> {
        join::check_group_id(group)?;
        self.groups.get(group).map_or(Ok(()), |entry| entry.group.check_offset_delete(topic))
    }

    /// Reports the outcome of a `Persist` effect. `ok` is true if the change is durable.
    pub fn persisted(&mut self, group: &str, change: u64, ok: bool, now_ms: u64) {
        let Some(entry) = self.groups.get_mut(group) else { return };
        let state = &mut entry.group;
        if state.pending_assignment == Some(change) {
            state.on_assignment_persisted(ok, &self.config, now_ms, &mut self.out);
        } else if let Some((_, reserved)) =
            state.pending_reservation.filter(|(reserving, _)| *reserving == change)
        {
            state.on_reservation_persisted(reserved, ok, now_ms, &mut self.out);
        } else if let Some(position) = state.takeovers.iter().position(|takeover| takeover.change == change) {
            let takeover = state.takeovers.remove(position);
            let context = JoinContext { config: &self.config, suffix: 0, waiter: 0, now_ms };
            state.on_takeover_persisted(takeover, ok, &context, &mut self.out);
        }

        self.reschedule(group);
    }

    /// Restores a group from its persisted state. Its members continue without a rebalance.
    ///
    /// # Errors
    ///
    /// Fails if the ID or state is invalid, the group already exists, or the group limit has been reached.
    pub fn restore(&mut self, group: &str, state: &[u8], now_ms: u64) -> Result<(), StateError> {
        join::check_group_id(group).map_err(|_| StateError::GroupId)?;
        if self.groups.contains_key(group) {
            return Err(StateError::AlreadyExists(group.to_owned()));
        }
        if self.groups.len() >= self.config.groups_max {
            return Err(StateError::TooManyGroups);
        }

        let restored = state::read(group, state, now_ms)?;
        self.groups.insert(group.to_owned(), Entry { group: restored, deadline_ms: None });
        self.reschedule(group);
        Ok(())
    }

    /// Processes all timeouts that have expired by `now_ms`.
    pub fn tick(&mut self, now_ms: u64) {
        let mut due = Vec::new();
        while let Some((deadline_ms, group)) = self.deadlines.pop_first() {
            if deadline_ms > now_ms {
                self.deadlines.insert((deadline_ms, group));
                break;
            }
            due.push(group);
        }

        for group in due {
            if let Some(entry) = self.groups.get_mut(&group) {
                entry.deadline_ms = None;
                entry.group.tick(&self.config, now_ms, &mut self.out);
            }
            self.reschedule(&group);
        }
    }

    /// Returns the time of the next `tick`. That tick may do nothing if heartbeats have extended the
    /// deadline.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Validates a join and creates its group if necessary. Only a request without a member ID can create a
    /// group.
    fn ensure_group(&mut self, request: &JoinGroup) -> Result<(), GroupError> {
        join::check(request, &self.config)?;
        if self.groups.contains_key(&request.group) {
            return Ok(());
        }
        if !request.member_id.is_empty() {
            return Err(GroupError::UnknownMemberId);
        }
        if self.groups.len() >= self.config.groups_max {
            return Err(GroupError::GroupMaxSizeReached);
        }

        let entry = Entry { group: Group::new(&request.group), deadline_ms: None };
        self.groups.insert(request.group.clone(), entry);
        Ok(())
    }

    /// Updates a group's entry in `deadlines` after a change, or drops the group if it is unused.
    fn reschedule(&mut self, group: &str) {
        let Some(entry) = self.groups.get_mut(group) else { return };
        if entry.group.is_unused() {
            self.remove(group);
            return;
        }

        let deadline_ms = entry.group.next_deadline_ms();
        if entry.deadline_ms == deadline_ms {
            return;
        }
        if let Some(before_ms) = entry.deadline_ms {
            self.deadlines.remove(&(before_ms, group.to_owned()));
        }

        entry.deadline_ms = deadline_ms;
        if let Some(deadline_ms) = deadline_ms {
            self.deadlines.insert((deadline_ms, group.to_owned()));
        }
    }

    fn remove(&mut self, group: &str) -> Option<Group> {
        let entry = self.groups.remove(group)?;
        if let Some(deadline_ms) = entry.deadline_ms {
            self.deadlines.remove(&(deadline_ms, group.to_owned()));
        }
        Some(entry.group)
    }
}
