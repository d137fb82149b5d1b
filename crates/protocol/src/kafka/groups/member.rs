//! The state of one group member: its protocols, assignment, session and pending requests.

use super::{
    effects::{Outbox, SyncResult},
    error::GroupError,
    limits::NEW_MEMBER_JOIN_TIMEOUT_MS,
};
use bytes::Bytes;

/// A member of a consumer group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) session_timeout_ms: u32,
    pub(super) rebalance_timeout_ms: u32,
    pub(super) protocols: Vec<(String, Bytes)>,
    pub(super) assignment: Bytes,
    /// The pending JoinGroup request, if any. A newer request replaces it.
    pub(super) join_waiter: Option<u64>,
    /// The pending SyncGroup request, if any. A newer request replaces it.
    pub(super) sync_waiter: Option<u64>,
    /// Whether the member has yet to complete its first join, and so cannot send heartbeats.
    pub(super) is_new: bool,
    /// The time at which the session expires unless it is renewed.
    pub(super) deadline_ms: u64,
}

impl Member {
    pub(super) fn reset_deadline(&mut self, now_ms: u64) {
        let timeout_ms = if self.is_new { NEW_MEMBER_JOIN_TIMEOUT_MS } else { self.session_timeout_ms };
        self.deadline_ms = now_ms.saturating_add(u64::from(timeout_ms));
    }

    /// Returns the expiry time. A member with a pending request cannot send heartbeats, so it does not expire
    /// unless it is new.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        let is_waiting = self.join_waiter.is_some() || self.sync_waiter.is_some();
        (self.is_new || !is_waiting).then_some(self.deadline_ms)
    }

    pub(super) fn is_static(&self) -> bool {
        self.instance_id.is_some()
    }

    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }

    pub(super) fn metadata_bytes(&self) -> usize {
        total_bytes(&self.protocols)
    }

    /// Registers a pending join. Any earlier one fails with a retriable error, since the client has probably
    /// abandoned it.
    pub(super) fn set_join_waiter(&mut self, waiter: u64, out: &mut Outbox) {
        if let Some(earlier) = self.join_waiter.replace(waiter) {
            out.join_failed(earlier, GroupError::RebalanceInProgress, &self.id);
        }
    }

    pub(super) fn set_sync_waiter(&mut self, waiter: u64, out: &mut Outbox) {
        if let Some(earlier) = self.sync_waiter.replace(waiter) {
            out.synced(earlier, Err(GroupError::RebalanceInProgress));
        }
    }

    /// Fails the member's pending join and sync with `error`.
    pub(super) fn fail_pending(&mut self, error: GroupError, out: &mut Outbox) {
        if let Some(waiter) = self.join_waiter.take() {
            out.join_failed(waiter, error, &self.id);
        }
        self.complete_sync(Err(error), out);
    }

    pub(super) fn complete_sync(&mut self, result: Result<SyncResult, GroupError>, out: &mut Outbox) {
        if let Some(waiter) = self.sync_waiter.take() {
            out.synced(waiter, result);
        }
    }
}

/// Returns the combined size of all names and values.
pub(super) fn total_bytes(pairs: &[(String, Bytes)]) -> usize {
    pairs.iter().map(|(name, value)| name.len().saturating_add(value.len())).fold(0, usize::saturating_add)
}
