//! The cluster-wide write pause that operators control.
//!
//! A pause does not survive the restart of a standalone node, so it is not stored in the log. Instead, every
//! heartbeat carries the latest state, which persists as long as any node is running.

use super::{Consensus, frame::Pause};

impl Consensus {
    /// Returns whether writes are paused, according to the latest state that this node has seen.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pause.is_on
    }

    /// Pauses or resumes writes. Call it only on the leader.
    pub fn set_paused(&mut self, is_on: bool) {
        self.pause = Pause { term: self.term(), number: self.pause.number.saturating_add(1), is_on };
        self.send_heartbeat();
    }

    /// Returns whether the live voters form a quorum and all have the same pause state.
    #[must_use]
    pub fn is_pause_agreed(&self) -> bool {
        let voters = &self.replica.members().voters;
        let alive = || voters.iter().filter(|&&voter| self.is_alive(voter));
        alive().count() > voters.len() / 2
            && alive()
                .filter_map(|voter| self.peers.get(voter))
                .all(|peer| peer.heartbeat.pause == self.pause)
    }
}
