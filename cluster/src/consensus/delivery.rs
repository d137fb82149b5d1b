//! Replaces a leader whose heartbeats reach its followers while its entries do not, as happens on a path that
//! drops only large packets.
//!
//! Raft's own timeouts see a healthy leader in that case. The leader therefore applies the election timeout
//! to its entries itself.

use super::{Consensus, TICK_MS};
use crate::replica::RaftMessage;

/// The slowest transfer that does not count as a fault: 4 MB per second.
const BYTES_PER_MS_MIN: u64 = 4_000;
/// The number of election timeouts for which a leader that stepped down leaves elections to the others.
const ABSTENTION_TIMEOUTS: u64 = 4;
/// Longest time for which a follower holds back received entries without reporting it again.
const DEFERRAL_TICKS: u64 = 2_500 / TICK_MS;

/// The progress of the entries that this leader sends to one follower.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Delivery {
    matched: u64,
    /// The time for which the follower has neither acknowledged nor worked on the entries that it lacks.
    stalled_ms: u64,
    /// The time that the largest message in flight may take, and an index that acknowledges it.
    transfer_ms: u64,
    transfer_index: u64,
}

#[derive(Default)]
pub(super) struct DeliveryState {
    abstains_until_tick: u64,
    defers_until_tick: u64,
}

impl Delivery {
    /// Records a message to the follower. `last_index` is the end of the leader's log.
    pub(super) fn record_sent(&mut self, message: &RaftMessage, last_index: u64) {
        let transfer_ms = message.entry_bytes() as u64 / BYTES_PER_MS_MIN;
        if transfer_ms > 0 {
            self.transfer_ms = self.transfer_ms.max(transfer_ms);
            self.transfer_index = last_index;
        }
    }
}

impl Consensus {
    /// Records that entries have arrived, but wait for memory before they are passed in. The leader then does
    /// not blame the network.
    pub fn record_deferred_entries(&mut self) {
        self.delivery.defers_until_tick = self.ticks + DEFERRAL_TICKS;
    }

    pub(super) fn record_received_entries(&mut self) {
        self.delivery.defers_until_tick = 0;
    }

    /// Returns whether this member has entries that it cannot acknowledge yet.
    pub(super) fn is_storing_entries(&self) -> bool {
        self.replica.waits_for_disk() || self.ticks < self.delivery.defers_until_tick
    }

    /// Returns whether this member must not start an election. It has the longest log, so it would win again.
    pub(super) fn abstains(&self) -> bool {
        self.ticks < self.delivery.abstains_until_tick && self.replica.leader().is_none()
    }

    /// Steps down if entries do not reach a quorum, and the others can elect a leader. A handover would need
    /// a follower that has caught up.
    pub(super) fn tick_delivery(&mut self) {
        if !self.replica.is_leader() {
            for peer in self.peers.values_mut() {
                peer.delivery = Delivery::default();
            }
            return;
        }

        let timeout_ms = self.election_timeout_ms();
        let timeout_max_ms = self.stall_timeout_max_ms();
        let voters = &self.replica.members().voters;
        let mut reached_voters = 1;

        for progress in self.replica.peers().into_iter().filter(|peer| voters.contains(&peer.member)) {
            let Some(peer) = self.peers.get_mut(&progress.member) else { continue };
            let is_alive = peer.is_alive(self.ticks);
            let delivery = &mut peer.delivery;
            let is_stalled = is_alive
                && progress.matched == delivery.matched
                && progress.matched < self.replica.last_index()
                && !progress.awaits_snapshot
                && !peer.heartbeat.is_storing_entries;

            delivery.stalled_ms = if is_stalled { delivery.stalled_ms + TICK_MS } else { 0 };
            delivery.matched = progress.matched;
            if progress.matched >= delivery.transfer_index {
                delivery.transfer_ms = 0;
            }

            let limit_ms = (timeout_ms + delivery.transfer_ms).min(timeout_max_ms);
            reached_voters += usize::from(is_alive && delivery.stalled_ms < limit_ms);
        }

        if reached_voters <= voters.len() / 2 && self.has_healthy_quorum_of_followers() {
            tracing::warn!(
                "log entries do not reach a quorum although heartbeats do, so this node steps down; check \
                 the network between the nodes for packet loss and MTU mismatches"
            );
            self.delivery.abstains_until_tick = self.ticks + ABSTENTION_TIMEOUTS * self.election_ticks;
            self.replica.forget_leader();
        }
    }
}
