//! How old a follower's copy is. A beat of the leader says what was committed when it left; once the follower
//! has that much, its copy is no older than that beat.

use super::{Consensus, Heartbeat};

/// Entries that this node's partitions have been given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Staleness {
    /// The last of them.
    pub index: u64,
    /// So long ago the leader had committed no more.
    pub age_us: u64,
}

/// What a leader had committed when a beat left it, by this node's steady clock.
#[derive(Clone, Copy, Debug)]
struct LeaderCommit {
    index: u64,
    left_us: u64,
}

/// The last beat whose entries this node has, and the first one whose entries it lacks.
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
        // Only a member with a tenure names the members, and only it knows all that is committed.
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
