//! The effects of corrupt data and low disk space on a member's role, and log access for repairs.

use bytes::Bytes;

use super::{Consensus, Ineligibility};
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
    pub(super) is_indexing: bool,
    pub(super) log_budget_bytes: Option<u64>,
    pub(super) is_log_pinned: bool,
    pub(super) is_replacing_partition: bool,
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

    /// Records how many bytes this member can still log if its disk is nearly full, and otherwise `None`.
    pub fn set_log_budget(&mut self, bytes: Option<u64>) {
        const WARNING: &str = "its disk is nearly full, so it stores entries only if the quorum needs it; \
                               shorten a TTL, delete rows or enlarge the disk";

        self.storage.log_budget_bytes = bytes;
        self.set_warning("disk", bytes.and(Some(WARNING)).filter(|_| !self.replica.is_leader()));
    }

    /// Returns the name and log budget of a peer whose disk is nearly full, if there is no quorum without
    /// such peers. Writes must then stop, so that a change that frees space can still commit.
    pub fn full_quorum_member(&self) -> Option<(String, u64)> {
        let voters = &self.replica.members().voters;
        let budget = |voter: u64| self.peers.get(&voter)?.heartbeat.log_budget_bytes;

        let mut live: Vec<u64> = voters.iter().copied().filter(|&voter| self.is_alive(voter)).collect();
        live.sort_by_key(|&voter| std::cmp::Reverse(budget(voter).unwrap_or(u64::MAX)));

        let last_needed = *live.get(voters.len() / 2)?;
        Some((self.name_of(last_needed), budget(last_needed)?))
    }

    /// Returns whether this member leads, and a follower is nearly full.
    pub fn has_full_follower(&self) -> bool {
        self.replica.is_leader()
            && self
                .peers
                .values()
                .any(|peer| peer.is_alive(self.ticks) && peer.heartbeat.log_budget_bytes.is_some())
    }

    /// Returns whether this member ignores new entries to save its remaining disk space. It does so only
    /// while the others commit without it.
    pub(super) fn is_replication_paused(&self) -> bool {
        if self.storage.log_budget_bytes.is_none() {
            return false;
        }

        let voters = &self.replica.members().voters;
        let others = voters.iter().filter_map(|voter| self.peers.get(voter)).filter(|peer| {
            peer.is_alive(self.ticks)
                && peer.heartbeat.log_budget_bytes.is_none()
                && peer.heartbeat.impediment != Some(Ineligibility::Disk)
                && !peer.heartbeat.is_receiving
        });

        // A leader that cannot commit, for whatever reason, ends its epoch and lists no members.
        others.clone().any(|peer| !peer.heartbeat.members.is_empty()) && others.count() > voters.len() / 2
    }

    /// Returns whether this member's partitions are about to be replaced, and a quorum has intact copies.
    pub fn may_discard_partitions(&self) -> bool {
        self.snapshots.is_receiving() && self.has_healthy_quorum_of_followers()
    }

    /// Records whether a repaired partition is being swapped in. A leader ends its epoch for that time, but
    /// remains the Raft leader.
    pub fn set_replacing_partition(&mut self, is_replacing: bool) {
        self.storage.is_replacing_partition = is_replacing;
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
