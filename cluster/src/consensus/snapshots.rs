//! Log compaction, and snapshot catch-up for members that need compacted entries.
//!
//! Each partition takes snapshots independently and skips entries that it has already applied. The snapshot
//! index reported to Raft is therefore the minimum across all partitions.

use bytes::Bytes;

use super::{Consensus, Ineligibility, InvalidReplica, SnapshotOffer, TICK_MS};
use crate::log::{Membership, SnapshotMeta};
use crate::replica::{RaftMessage, Replica};

/// An offer is repeated if its recipient has not started fetching after this many ticks.
const OFFER_RETRY_TICKS: u64 = 1_000 / TICK_MS;
/// After this many failed offers, the snapshot files may be corrupt, so new ones are requested.
const OFFERS_PER_SNAPSHOT: u64 = 5;
/// The same for a member that is low on space, which a newer snapshot helps only if the data has shrunk.
const OFFERS_PER_SNAPSHOT_IF_FULL: u64 = 60;
/// Maximum log growth while compaction is deferred for a follower that is catching up.
const RETAINED_FOR_FOLLOWER_BYTES_MAX: u64 = 2 << 30;

pub(super) struct SnapshotRetention {
    /// Membership history: each membership with the log index at which it took effect.
    members: Vec<(u64, Membership)>,
    /// The index of the latest snapshots, if not yet reported to Raft.
    newest_index: Option<u64>,
    /// The index to compact up to, and the total bytes appended when compaction was first deferred.
    pub(super) pending_compaction: Option<(u64, u64)>,
    offered: Option<SnapshotMeta>,
    may_be_corrupt: bool,
    /// The leader's offer whose files are being fetched.
    receiving: Option<RaftMessage>,
    pub(super) to_fetch: Option<SnapshotOffer>,
}

impl SnapshotRetention {
    pub(super) fn new(replica: &Replica) -> SnapshotRetention {
        SnapshotRetention {
            members: vec![(0, replica.members().clone())],
            newest_index: None,
            pending_compaction: None,
            offered: None,
            may_be_corrupt: false,
            receiving: None,
            to_fetch: None,
        }
    }

    pub(super) fn record_membership(&mut self, index: u64, members: Membership) {
        self.members.push((index, members));
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.receiving.is_some()
    }
}

impl Consensus {
    /// Returns the membership as of the committed entry at `index`.
    #[must_use]
    pub fn members_at(&self, index: u64) -> &Membership {
        let history = &self.snapshots.members;
        let count = history.partition_point(|&(from, _)| from <= index);
        debug_assert!(count > 0, "the history starts at index 0");
        let (_, members) = &history[count - 1];
        members
    }

    /// Records that every partition has a durable snapshot at or after `newest_index`, and that this node no
    /// longer needs the log up to `compaction_index`.
    pub fn record_snapshots(&mut self, newest_index: u64, compaction_index: Option<u64>) {
        let state = &mut self.snapshots;
        // Keep the start of an earlier deferral, so that new snapshots cannot extend it forever.
        let since_bytes =
            state.pending_compaction.map_or(self.replica.appended_bytes(), |(_, since_bytes)| since_bytes);
        state.newest_index = Some(newest_index);
        state.pending_compaction = compaction_index.map(|index| (index, since_bytes));
        state.may_be_corrupt = false;
    }

    /// Returns whether a live member needs snapshots and the existing ones are not usable for it.
    #[must_use]
    pub fn needs_snapshots(&self) -> bool {
        let state = &self.snapshots;
        let start_index = self.replica.start_index();
        let usable = state.offered.as_ref().filter(|meta| meta.index >= start_index && !state.may_be_corrupt);

        // Raft ignores a snapshot that was taken before its recipient joined.
        self.replica.peers().iter().any(|peer| {
            self.is_alive(peer.member)
                && peer.next_index <= start_index
                && !usable.is_some_and(|meta| meta.members.contains(peer.member))
        })
    }

    /// Reports new snapshots to Raft once the local log is durable up to their index. Then compacts the log,
    /// unless the backup or a live follower still needs the entries.
    pub(super) fn trim_log(&mut self) {
        let durable_index = self.replica.applied_index();
        let newest = self.snapshots.newest_index.take_if(|index| *index <= durable_index);
        if let Some(meta) = newest.and_then(|index| self.meta_at(index)) {
            self.replica.set_snapshot(&meta, Bytes::new());
            self.snapshots.offered = Some(meta);
        }

        // Raft must be able to offer the newest snapshots before the entries that they replace are dropped.
        if self.snapshots.newest_index.is_some() || self.storage.is_log_pinned {
            return;
        }
        let Some((wanted_index, since_bytes)) = self.snapshots.pending_compaction else { return };
        let start_index = self.replica.start_index();
        let index = wanted_index.min(self.compaction_limit().max(start_index));
        if index == start_index && index < wanted_index {
            return;
        }

        // A stalled follower must not keep this node from freeing disk space.
        let is_low = self.ineligibility() == Some(Ineligibility::Space);
        let is_stalled = |member: u64| self.peers[&member].heartbeat.progress_problem().is_some();
        // A full follower needs the result of a deletion, and has no space for the entries that precede it.
        let is_skipping = |member: u64| self.peers[&member].heartbeat.is_skipping_entries;
        let is_awaited =
            |member: u64| self.is_alive(member) && !is_skipping(member) && !(is_low && is_stalled(member));
        let is_needed =
            self.replica.peers().iter().any(|peer| peer.matched < index && is_awaited(peer.member));
        if is_needed && self.replica.appended_bytes() - since_bytes < RETAINED_FOR_FOLLOWER_BYTES_MAX {
            return;
        }

        self.snapshots.pending_compaction =
            (index < wanted_index).then_some((wanted_index, self.replica.appended_bytes()));
        if let Some(meta) = self.meta_at(index) {
            self.replica.compact(&meta);
        }
    }

    fn meta_at(&self, index: u64) -> Option<SnapshotMeta> {
        Some(SnapshotMeta {
            index,
            term: self.replica.term_of(index)?,
            members: self.members_at(index).clone(),
        })
    }

    pub(super) fn handle_offer(&mut self, message: RaftMessage) -> Result<(), InvalidReplica> {
        let index = message.snapshot().map_or(0, |(meta, _)| meta.index);
        // The partitions already have this state, so Raft can respond without a download.
        if index <= self.replica.delivered_index() {
            return self.step(message);
        }

        // Hold the offer back from Raft until `fetched` reports that the files are durable.
        if !self.snapshots.is_receiving() {
            self.snapshots.to_fetch = Some(SnapshotOffer { member: message.from(), index });
            self.snapshots.receiving = Some(message);
        }

        Ok(())
    }

    /// Reports the end of a snapshot fetch.
    ///
    /// Set `is_complete` only if every partition has a durable snapshot at or after the offered index and
    /// will load it before processing the next event.
    ///
    /// # Errors
    ///
    /// Fails if the offer shows that this replica has lost entries.
    pub fn fetched(&mut self, is_complete: bool) -> Result<(), InvalidReplica> {
        match self.snapshots.receiving.take() {
            Some(offer) if is_complete => self.step(offer),
            _ => Ok(()),
        }
    }

    pub(super) fn tick_offers(&mut self) {
        for progress in self.replica.peers() {
            let Some(peer) = self.peers.get_mut(&progress.member) else { continue };

            // A full follower ignores entries instead of rejecting them, so Raft would not offer a snapshot.
            if peer.heartbeat.log_budget_bytes.is_some() && progress.matched < self.replica.start_index() {
                self.replica.report_unreachable(progress.member);
            }

            let is_idle = progress.awaits_snapshot && !peer.heartbeat.is_receiving;
            peer.idle_offer_ticks = if is_idle { peer.idle_offer_ticks + 1 } else { 0 };
            if peer.idle_offer_ticks >= OFFER_RETRY_TICKS {
                peer.idle_offer_ticks = 0;
                peer.failed_offers += 1;

                let is_full = peer.heartbeat.impediment == Some(Ineligibility::Space);
                let offers = if is_full { OFFERS_PER_SNAPSHOT_IF_FULL } else { OFFERS_PER_SNAPSHOT };
                self.snapshots.may_be_corrupt |= peer.failed_offers.is_multiple_of(offers);

                // Raft sends the peer nothing more until it learns the outcome. A failure makes it offer
                // again.
                self.replica.report_snapshot(progress.member, false);
            }
        }
    }
}
