//! The last known state of a peer, based on its heartbeats and on reports from the transport.

use super::{delivery::Delivery, frame::Heartbeat};

/// Another cluster member, or a node that is requesting to join.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) heartbeat: Heartbeat,
    pub(super) commits: RecentCommits,
    pub(super) delivery: Delivery,
    pub(super) last_heartbeat_tick: Option<u64>,
    /// The number of ticks without a heartbeat after which the peer times out.
    pub(super) timeout_ticks: u64,
    /// The peer's wall clock minus this node's.
    pub(super) clock_offset_us: i64,
    /// Whether the peer refuses connections.
    pub(super) is_down: bool,
    /// Ticks for which the peer has had a snapshot offer without fetching it.
    pub(super) idle_offer_ticks: u64,
    /// The number of failed snapshot offers.
    pub(super) failed_offers: u64,
}

impl Peer {
    pub(super) fn record_heartbeat(&mut self, heartbeat: Heartbeat, tick: u64, wall_us: i64) {
        if self.is_alive(tick) {
            self.commits.record(heartbeat.committed_index);
        } else {
            // Samples from before the outage would make a lagging replica look caught up.
            self.commits = RecentCommits::at(heartbeat.committed_index);
        }

        self.clock_offset_us = heartbeat.wall_us.saturating_sub(wall_us);
        self.heartbeat = heartbeat;
        self.last_heartbeat_tick = Some(tick);
        self.is_down = false;
    }

    /// Returns whether the peer has sent heartbeats and then stopped.
    pub(super) fn has_timed_out(&self, tick: u64) -> bool {
        self.last_heartbeat_tick.is_some_and(|last_tick| tick - last_tick >= self.timeout_ticks)
    }

    pub(super) fn is_alive(&self, tick: u64) -> bool {
        !self.is_down && self.last_heartbeat_tick.is_some() && !self.has_timed_out(tick)
    }
}

/// A member's commit index at each of its last four heartbeats. A replica that has reached the oldest of
/// these counts as caught up.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecentCommits([u64; 4]);

impl RecentCommits {
    pub(super) fn at(index: u64) -> RecentCommits {
        RecentCommits([index; 4])
    }

    pub(super) fn record(&mut self, index: u64) {
        self.0[0] = index;
        self.0.rotate_left(1);
    }

    pub(super) fn oldest(self) -> u64 {
        self.0[0]
    }
}
