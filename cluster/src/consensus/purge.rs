//! Cluster-wide tracking of *purging*: replacing the snapshots and log segments that still contain deleted
//! rows.
//!
//! Each node purges its own files and persists its progress. Heartbeats carry the request, so a node that was
//! offline receives it from any peer.

use super::{Consensus, PurgeProgress};

/// A member whose files may still contain deleted data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnpurgedMember {
    /// The name shown to operators.
    pub name: String,
    /// Whether the member is alive and has received the purge request.
    pub is_in_progress: bool,
}

impl Consensus {
    /// Returns this node's purge progress.
    #[must_use]
    pub fn purge(&self) -> PurgeProgress {
        self.purge
    }

    /// Records this node's purge progress, after a purge or at startup. The indexes never decrease.
    pub fn record_purge(&mut self, PurgeProgress { wanted_index, done_index }: PurgeProgress) {
        self.purge.wanted_index = self.purge.wanted_index.max(wanted_index);
        self.purge.done_index = self.purge.done_index.max(done_index);
    }

    /// Requests that all nodes purge up to the current commit index. Returns the index to wait for.
    pub fn request_purge(&mut self) -> u64 {
        self.record_purge(PurgeProgress { wanted_index: self.replica.committed_index(), done_index: 0 });
        self.send_heartbeat();
        self.purge.wanted_index
    }

    /// Returns the members, including this node, that are not known to have purged up to `index`.
    #[must_use]
    pub fn unpurged_members(&self, index: u64) -> Vec<UnpurgedMember> {
        let unpurged = |member| {
            let purge = if member == self.replica.member() {
                self.purge
            } else {
                self.peers.get(&member).map(|peer| peer.heartbeat.purge).unwrap_or_default()
            };
            let is_in_progress = self.is_alive(member) && purge.wanted_index >= index;

            (purge.done_index < index).then(|| UnpurgedMember { name: self.name_of(member), is_in_progress })
        };

        self.replica.members().all().into_iter().filter_map(unpurged).collect()
    }

    /// Returns the commit index and the index of the last log entry.
    #[must_use]
    pub fn committed_and_last_index(&self) -> (u64, u64) {
        (self.replica.committed_index(), self.replica.last_index())
    }
}
