//! Which nodes have *scrubbed* their files: replaced the snapshots and the log that still held deleted rows.
//! Each node does that for itself and remembers it. Beats carry the wish, so a node that was away learns of
//! it from any other.

use super::{Consensus, Scrub};

/// A member whose files may still contain deleted data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnscrubbedMember {
    /// The name shown to operators.
    pub name: String,
    /// Whether the member is alive and has received the scrub request.
    pub is_at_work: bool,
}

impl Consensus {
    /// This node's.
    #[must_use]
    pub fn scrub(&self) -> Scrub {
        self.scrub
    }

    /// Takes what this node has done, or remembers from before its start.
    pub fn note_scrub(&mut self, Scrub { wanted_index, done_index }: Scrub) {
        self.scrub.wanted_index = self.scrub.wanted_index.max(wanted_index);
        self.scrub.done_index = self.scrub.done_index.max(done_index);
    }

    /// Has all nodes scrub what is committed now. Answers the index to wait for.
    pub fn want_scrub(&mut self) -> u64 {
        self.note_scrub(Scrub { wanted_index: self.replica.committed_index(), done_index: 0 });
        self.send_beat();
        self.scrub.wanted_index
    }

    /// The members that are not known to have scrubbed up to an index, this one included.
    #[must_use]
    pub fn scrub_debtors(&self, index: u64) -> Vec<UnscrubbedMember> {
        let debtor = |member| {
            let scrub = match self.peers.get(&member) {
                _ if member == self.replica.member() => self.scrub,
                peer => peer.map(|peer| peer.beat.scrub).unwrap_or_default(),
            };
            let is_at_work = self.is_alive(member) && scrub.wanted_index >= index;
            (scrub.done_index < index).then(|| UnscrubbedMember { name: self.name_of(member), is_at_work })
        };
        self.replica.members().all().into_iter().filter_map(debtor).collect()
    }

    /// The last entry that is known to be committed, and the last one in the log.
    #[must_use]
    pub fn log_ends(&self) -> (u64, u64) {
        (self.replica.committed_index(), self.replica.last_index())
    }
}
