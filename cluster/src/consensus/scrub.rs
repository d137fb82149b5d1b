//! Cluster-wide tracking of *scrubbing*: replacing the snapshots and log segments that still contain deleted
//! rows.
//!
//! Each node scrubs its own files and persists its progress. Heartbeats carry the request, so a node that was
//! offline receives it from any peer.

use super::{Consensus, Scrub};

/// A member whose files may still contain deleted data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnscrubbedMember {
    /// The name shown to operators.
    pub name: String,
    /// Whether the member is alive and has received the scrub request.
    pub is_in_progress: bool,
}

impl Consensus {
    /// Returns this node's scrub progress.
    #[must_use]
    pub fn scrub(&self) -> Scrub {
        self.scrub
    }

    /// Records this node's scrub progress, after a scrub or at startup. The indexes never decrease.
    pub fn record_scrub(&mut self, Scrub { wanted_index, done_index }: Scrub) {
        self.scrub.wanted_index = self.scrub.wanted_index.max(wanted_index);
        self.scrub.done_index = self.scrub.done_index.max(done_index);
    }

    /// Requests that all nodes scrub up to the current commit index. Returns the index to wait for.
    pub fn request_scrub(&mut self) -> u64 {
        self.record_scrub(Scrub { wanted_index: self.replica.committed_index(), done_index: 0 });
        self.send_heartbeat();
        self.scrub.wanted_index
    }

    /// Returns the members, including this node, that are not known to have scrubbed up to `index`.
    #[must_use]
    pub fn unscrubbed_members(&self, index: u64) -> Vec<UnscrubbedMember> {
        let unscrubbed = |member| {
            let scrub = if member == self.replica.member() {
                self.scrub
            } else {
                self.peers.get(&member).map(|peer| peer.heartbeat.scrub).unwrap_or_default()
            };
            let is_in_progress = self.is_alive(member) && scrub.wanted_index >= index;

            (scrub.done_index < index)
                .then(|| UnscrubbedMember { name: self.name_of(member), is_in_progress })
        };

        self.replica.members().all().into_iter().filter_map(unscrubbed).collect()
    }

    /// Returns the commit index and the index of the last log entry.
    #[must_use]
    pub fn committed_and_last_index(&self) -> (u64, u64) {
        (self.replica.committed_index(), self.replica.last_index())
    }
}
