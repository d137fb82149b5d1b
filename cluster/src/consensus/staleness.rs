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
    left_us: u64,
}

/// The last heartbeat that this node has caught up with, and the first one that it has not.
#[derive(Debug, Default)]
pub(super) struct LeaderHeartbeats {
    reached: Option<LeaderCommit>,
    awaited: Option<LeaderCommit>,
}

impl Consensus {
    /// `None`: it has not been level with any leader since it started.
    #[must_use]
    pub fn copy_age(&self, steady_us: u64) -> Option<Staleness> {
        let LeaderCommit { index, left_us } = self.leader_beats.reached?;
        Some(Staleness { index, age_us: steady_us.saturating_sub(left_us) })
    }

    /// A beat may have waited in a socket while this process stood still, and only the leader's clock tells.
    pub(super) fn note_beat(&mut self, from: u64, beat: &Heartbeat) {
        // Only an active leader sends the member list, and only it knows the latest commit index.
        if self.leader() == Some(from) && !beat.members.is_empty() {
            let way_us = u64::try_from(self.now.wall_us.saturating_sub(beat.wall_us)).unwrap_or(0);
            let left_us = self.now.steady_us.saturating_sub(way_us);
            self.leader_beats.awaited.get_or_insert(LeaderCommit { index: beat.committed_index, left_us });
        }
    }

    pub(super) fn note_progress(&mut self) {
        let LeaderHeartbeats { reached, awaited } = &mut self.leader_beats;
        *reached = awaited.take_if(|beat| beat.index <= self.replica.handed_out_index()).or(*reached);
    }
}
