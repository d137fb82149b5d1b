//! The outputs of the group state machine: responses to send and state changes to persist.

use super::error::GroupError;
use bytes::Bytes;

/// An action for the caller to perform. Effects must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Joined {
        waiter: u64,
        result: Result<JoinResult, JoinError>,
    },
    Synced {
        waiter: u64,
        result: Result<SyncResult, GroupError>,
    },
    /// The response to a Heartbeat request.
    Heartbeat {
        waiter: u64,
        result: Result<(), GroupError>,
    },
    /// The response to a LeaveGroup request, with members in request order.
    Left {
        waiter: u64,
        members: Vec<LeaveResult>,
    },
    /// A change to make durable and then acknowledge with `Groups::persisted`. The changes of a group must be
    /// written in order. If `state` is `None`, the group is deleted.
    Persist {
        group: String,
        change: u64,
        state: Option<Vec<u8>>,
        /// Whether the group has members. The first change in which this is false marks the time at which the
        /// group became empty.
        has_members: bool,
    },
}

/// A new generation, as reported to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResult {
    pub generation: i32,
    pub protocol_type: String,
    pub protocol_name: String,
    pub leader: String,
    pub member_id: String,
    /// The member list, which only the group leader receives.
    pub members: Vec<JoinedMember>,
    pub skip_assignment: bool,
}

/// A member and its subscription metadata, as sent to the group leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub metadata: Bytes,
}

/// A JoinGroup error and the member ID to include in the response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct JoinError {
    pub error: GroupError,
    pub member_id: String,
}

/// A member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncResult {
    pub protocol_type: String,
    pub protocol_name: String,
    pub assignment: Bytes,
}

/// The result of a leave request for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveResult {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub result: Result<(), GroupError>,
}

/// A queue of effects that also assigns sequence numbers to persisted changes.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) effects: Vec<Effect>,
    changes: u64,
}

impl Outbox {
    pub(super) fn joined(&mut self, waiter: u64, joined: JoinResult) {
        self.effects.push(Effect::Joined { waiter, result: Ok(joined) });
    }

    pub(super) fn join_failed(&mut self, waiter: u64, error: GroupError, member_id: &str) {
        let result = Err(JoinError { error, member_id: member_id.to_owned() });
        self.effects.push(Effect::Joined { waiter, result });
    }

    pub(super) fn synced(&mut self, waiter: u64, result: Result<SyncResult, GroupError>) {
        self.effects.push(Effect::Synced { waiter, result });
    }

    /// Queues a `Persist` effect and returns the change number that `Groups::persisted` will acknowledge.
    pub(super) fn persist(&mut self, group: &str, state: Option<Vec<u8>>, has_members: bool) -> u64 {
        self.changes += 1;
        let group = group.to_owned();
        let change = self.changes;
        self.effects.push(Effect::Persist { group, change, state, has_members });
        self.changes
    }
}
