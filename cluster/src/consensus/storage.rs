//! The effects of corrupt data and low disk space on a member's role, and log access for repairs.

use bytes::Bytes;

use super::{Component, Consensus, Ineligibility};
use crate::{log::Position, replica::RaftMessage};

/// The size up to which a full member stores committed entries beyond its log budget. Its reserve covers
/// them, and they may include the schema change that frees space.
const SMALL_BACKLOG_BYTES_MAX: u64 = 256 << 10;

/// The time for which the log must be stalled before a member may discard data files to resume it.
const STALL_BEFORE_DISCARD_MS: u64 = 20_000;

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
    /// The size of the committed entries that were admitted since the budget was set.
    admitted_backlog_bytes: u64,
    pub(super) is_skipping_entries: bool,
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
        self.storage.admitted_backlog_bytes = 0;
        self.storage.is_skipping_entries &= bytes.is_some();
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

    /// Returns whether this member stores an append. If its disk is nearly full, it does so only while the
    /// quorum needs it, and only if the entries fit.
    pub(super) fn admit_append(&mut self, append: &RaftMessage) -> bool {
        let Some(budget_bytes) = self.storage.log_budget_bytes else { return true };

        // The leader limits new entries to the quorum's budget, but nothing limits those that were missed.
        let backlog_bytes = append.committed_entry_bytes() as u64;
        let remaining_bytes = budget_bytes.saturating_sub(self.storage.admitted_backlog_bytes);
        let fits = backlog_bytes <= remaining_bytes.max(SMALL_BACKLOG_BYTES_MAX);
        let is_admitted = fits && !self.can_others_commit();
        if is_admitted {
            self.storage.admitted_backlog_bytes += backlog_bytes;
        }

        // An empty append shows nothing about whether the entries after it will fit.
        if !is_admitted || append.entry_bytes() > 0 {
            self.storage.is_skipping_entries = !is_admitted;
        }
        is_admitted
    }

    /// Returns whether a quorum of other members with enough disk space is committing entries.
    fn can_others_commit(&self) -> bool {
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

    /// Returns whether a quorum has intact copies of this member's partitions, and these are either about to
    /// be replaced or [cannot advance](Self::is_log_stuck).
    pub fn may_discard_partitions(&self) -> bool {
        (self.snapshots.is_receiving() || self.is_log_stuck()) && self.has_healthy_quorum_of_followers()
    }

    /// Returns whether the log has been stalled for so long that it is unlikely to resume by itself. Such a
    /// member cannot respond to the leader, which therefore offers it no snapshot.
    pub fn is_log_stuck(&self) -> bool {
        self.progress.delay_ms(Component::Log) >= STALL_BEFORE_DISCARD_MS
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
