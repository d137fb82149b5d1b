//! Bounds the staleness of a follower's replica. Each leader heartbeat carries the commit index at the time
//! it was sent. Once the follower reaches that index, its replica is no older than the heartbeat.

use super::{Consensus, Heartbeat};

/// The staleness of the entries delivered to this node's partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Staleness {
    /// The index of the last entry.
    pub index: u64,
    /// The time since the leader was known to have committed nothing beyond `index`, in microseconds.
    pub age_us: u64,
}

/// The leader's commit index when it sent a heartbeat. The time is on this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct LeaderCommit {
    index: u64,
    sent_us: u64,
}

/// The last heartbeat that this node has caught up with, and the first one that it has not.
#[derive(Debug, Default)]
pub(super) struct LeaderHeartbeats {
    reached: Option<LeaderCommit>,
    awaited: Option<LeaderCommit>,
}

impl Consensus {
    /// Returns the replica's staleness, or `None` if it has not caught up with a leader since startup or
    /// a partition has failed.
    #[must_use]
    pub fn staleness(&self, monotonic_us: u64) -> Option<Staleness> {
        let LeaderCommit { index, sent_us } =
            self.leader_heartbeats.reached.filter(|_| !self.has_failed_partition())?;
        Some(Staleness { index, age_us: monotonic_us.saturating_sub(sent_us) })
    }

    /// Records the commit index in a leader's heartbeat. The send time is derived from the leader's wall
    /// clock, because the heartbeat may have waited in a socket while this process was suspended.
    pub(super) fn record_leader_heartbeat(&mut self, from: u64, heartbeat: &Heartbeat) {
        // Only an active leader sends the member list, and only it knows the latest commit index.
        if self.leader() == Some(from) && !heartbeat.members.is_empty() {
            let transit_us = u64::try_from(self.now.wall_us.saturating_sub(heartbeat.wall_us)).unwrap_or(0);
            let sent_us = self.now.monotonic_us.saturating_sub(transit_us);
            // Keep an earlier target. Otherwise, a follower that always lags slightly would never reach one.
            self.leader_heartbeats
                .awaited
                .get_or_insert(LeaderCommit { index: heartbeat.committed_index, sent_us });
        }
    }

    pub(super) fn update_staleness(&mut self) {
        let LeaderHeartbeats { reached, awaited } = &mut self.leader_heartbeats;
        if awaited.is_some_and(|commit| commit.index <= self.replica.delivered_index()) {
            *reached = awaited.take();
        }
    }
}
