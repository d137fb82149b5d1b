//! A simulated well-behaved client, which joins, syncs, sends heartbeats and rejoins after errors.

use super::super::*;

/// The client's current step in the group protocol.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ClientState {
    /// Stopped until `until_ms`.
    Down {
        until_ms: u64,
    },
    /// Scheduled to join at `at_ms`.
    WaitingToJoin {
        at_ms: u64,
    },
    Joining {
        waiter: u64,
        since_ms: u64,
    },
    Syncing {
        waiter: u64,
        since_ms: u64,
    },
    /// Holding an assignment and sending heartbeats.
    Working {
        heartbeat_at_ms: u64,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) instance_id: Option<String>,
    pub(super) requires_known_member_id: bool,
    pub(super) metadata: u64,
    pub(super) member_id: String,
    pub(super) generation: i32,
    pub(super) assignment: Bytes,
    pub(super) state: ClientState,
}

/// The time after which a client treats its request as lost.
pub(super) const REQUEST_TIMEOUT_MS: u64 = 30_000;

impl Client {
    pub(super) fn new(number: u64) -> Client {
        Client {
            instance_id: number.is_multiple_of(3).then(|| format!("instance{number}")),
            requires_known_member_id: number % 3 == 1,
            metadata: 0,
            member_id: String::new(),
            generation: -1,
            assignment: Bytes::new(),
            state: ClientState::WaitingToJoin { at_ms: number * 10 },
        }
    }

    pub(super) fn join(&self) -> JoinGroup {
        JoinGroup {
            instance_id: self.instance_id.clone(),
            protocols: vec![("range".into(), Bytes::from(self.metadata.to_string()))],
            requires_known_member_id: self.requires_known_member_id,
            supports_skip_assignment: true,
            ..join_request(&self.member_id)
        }
    }

    pub(super) fn identity(&self) -> Identity {
        Identity { instance_id: self.instance_id.clone(), ..identity(self.generation, &self.member_id) }
    }

    /// Handles an error response by scheduling a rejoin.
    pub(super) fn on_error(&mut self, error: GroupError, now_ms: u64) {
        match error {
            GroupError::UnknownMemberId | GroupError::FencedInstanceId => self.member_id.clear(),
            GroupError::MemberIdRequired
            | GroupError::RebalanceInProgress
            | GroupError::IllegalGeneration
            | GroupError::CoordinatorNotAvailable
            | GroupError::NotCoordinator => {}
            other => panic!("unexpected error for a well-behaved client: {other}"),
        }

        self.state = ClientState::WaitingToJoin { at_ms: now_ms + 100 };
    }
}
