//! Whether an operator has paused writes. A node alone forgets that when it ends, so it is not in the log:
//! every beat has the newest word, which lasts for as long as any node runs.

use super::{Consensus, frame::Pause};

impl Consensus {
    /// Whether writes are paused, as far as this node has heard.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pause.is_on
    }

    /// Pauses or resumes writes, at the leader.
    pub fn set_paused(&mut self, is_on: bool) {
        self.pause = Pause { term: self.term(), number: self.pause.number.saturating_add(1), is_on };
        self.send_beat();
    }

    /// Whether all voters that are alive have heard the same, and they are a majority.
    #[must_use]
    pub fn is_pause_agreed(&self) -> bool {
        let voters = &self.replica.members().voters;
        let alive = || voters.iter().filter(|&&voter| self.is_alive(voter));
        alive().count() > voters.len() / 2
            && alive().filter_map(|voter| self.peers.get(voter)).all(|peer| peer.beat.pause == self.pause)
    }
}
