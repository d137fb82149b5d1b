//! The effects of corrupt data and low disk space on a member's role, and log access for repairs.

use bytes::Bytes;

use super::Consensus;
use crate::log::Position;

/// The condition of a member's partitions. Its log is separate, so it always votes and stores entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Integrity {
    /// No corruption is known.
    #[default]
    Intact,
    /// Some rows are unreadable. The member leads only if no other member can.
    Corrupt,
    /// A partition no longer applies the log. The member neither executes calls nor serves reads.
    Failed,
}

#[derive(Default)]
pub(super) struct StorageState {
    pub(super) integrity: Integrity,
    pub(super) is_disk_critical: bool,
    pub(super) is_indexing: bool,
    pub(super) is_log_pinned: bool,
}

impl Consensus {
    /// Records the condition of this member's partitions.
    pub fn set_integrity(&mut self, integrity: Integrity) {
        self.storage.integrity = integrity;
    }

    pub(super) fn has_failed_partition(&self) -> bool {
        self.storage.integrity == Integrity::Failed
    }

    /// Records whether this member is building an index on disk.
    pub fn set_indexing(&mut self, is_indexing: bool) {
        self.storage.is_indexing = is_indexing;
    }

    /// Returns whether a live, eligible voter other than this one is building an index.
    pub fn is_follower_indexing(&self) -> bool {
        let mut voters = self.replica.members().voters.iter().filter_map(|voter| self.peers.get(voter));
        voters.any(|peer| {
            peer.is_alive(self.ticks) && peer.heartbeat.is_indexing && peer.heartbeat.impediment.is_none()
        })
    }

    /// Records whether more log entries could leave this member unable to free disk space.
    pub fn set_disk_critical(&mut self, is_critical: bool) {
        self.storage.is_disk_critical = is_critical;
    }

    /// Returns the name of a peer whose disk is nearly full, if there is no quorum without such peers. Writes
    /// must then stop, so that a change that frees space can still commit.
    pub fn full_quorum_member(&self) -> Option<String> {
        let voters = &self.replica.members().voters;
        let is_full = |voter: &u64| self.peers.get(voter).is_some_and(|peer| peer.heartbeat.is_disk_critical);
        let (full, others): (Vec<u64>, Vec<u64>) =
            voters.iter().copied().filter(|&voter| self.is_alive(voter)).partition(is_full);
        full.first().filter(|_| others.len() <= voters.len() / 2).map(|&voter| self.name_of(voter))
    }

    /// Suspends or resumes the compaction of the log.
    pub fn pin_log(&mut self, is_pinned: bool) {
        self.storage.is_log_pinned = is_pinned;
    }

    /// Returns the index of the last entry that was delivered to the partitions.
    pub fn delivered_index(&self) -> u64 {
        self.replica.delivered_index()
    }

    /// Returns a bounded, nonempty prefix of the delivered entries `first..=last`, or `None` if they are
    /// unavailable. The payload of Raft's own entries is empty.
    pub fn read_log(&self, first: u64, last: u64) -> Option<Vec<(Position, Bytes)>> {
        self.replica.read_log(first, last)
    }
}
