//! How far the log is kept, and how a member is brought up that needs what is gone from it.
//!
//! Each partition has snapshots at positions of its own, and passes over the entries that it has already.
//! So to raft the node's snapshot stands where the oldest of them does.

use bytes::Bytes;

use super::{Consensus, InvalidReplica, SnapshotOffer, TICK_MS};
use crate::log::{Membership, SnapshotMeta};
use crate::replica::{RaftMessage, Replica};

/// An offer is made again when its receiver has not been fetching for so long.
const OFFER_TICKS: u64 = 1_000 / TICK_MS;
/// After so many offers in vain the files may be damaged, and new ones are written.
const OFFERS_PER_SNAPSHOT: u64 = 5;
/// For a member that is catching up, the log grows by so much before it is cut all the same.
const KEPT_FOR_FOLLOWER_BYTES_MAX: u64 = 2 << 30;

pub(super) struct SnapshotRetention {
    /// The members from each index on.
    members: Vec<(u64, Membership)>,
    /// How far the newest snapshots reach, until raft is told.
    newest_index: Option<u64>,
    /// Where the log may be cut, and how many bytes had been appended when a cut first had to wait.
    cut: Option<(u64, u64)>,
    offered: Option<SnapshotMeta>,
    are_doubtful: bool,
    /// The leader's offer, while its files are fetched.
    receiving: Option<RaftMessage>,
    pub(super) to_fetch: Option<SnapshotOffer>,
}

impl SnapshotRetention {
    pub(super) fn new(replica: &Replica) -> SnapshotRetention {
        SnapshotRetention {
            members: vec![(0, replica.members().clone())],
            newest_index: None,
            cut: None,
            offered: None,
            are_doubtful: false,
            receiving: None,
            to_fetch: None,
        }
    }

    pub(super) fn note_members(&mut self, index: u64, members: Membership) {
        self.members.push((index, members));
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.receiving.is_some()
    }
}

impl Consensus {
    /// The members as of a committed entry.
    #[must_use]
    pub fn members_at(&self, index: u64) -> &Membership {
        let known = &self.snapshots.members;
        &known[known.partition_point(|&(from, _)| from <= index) - 1].1
    }

    /// Every partition has a durable snapshot that reaches `newest_index`, and the log up to `cut_index` is
    /// not needed here any more.
    pub fn snapshots_reach(&mut self, newest_index: u64, cut_index: Option<u64>) {
        let state = &mut self.snapshots;
        let since_bytes = state.cut.map_or(self.replica.appended_bytes(), |(_, since_bytes)| since_bytes);
        state.newest_index = Some(newest_index);
        state.cut = cut_index.map(|index| (index, since_bytes));
        state.are_doubtful = false;
    }

    /// Whether a member waits for snapshots, and those that there are can't bring it in.
    #[must_use]
    pub fn needs_snapshots(&self) -> bool {
        let (state, start_index) = (&self.snapshots, self.replica.start_index());
        let usable = state.offered.as_ref().filter(|meta| meta.index >= start_index && !state.are_doubtful);
        self.replica.peers().iter().any(|peer| {
            self.is_alive(peer.member)
                && peer.next_index <= start_index
                && !usable.is_some_and(|meta| meta.members.contains(peer.member))
        })
    }

    /// Tells raft of the snapshots as soon as the log here is durable that far.
    pub(super) fn trim_log(&mut self) {
        let durable_index = self.replica.applied_index();
        let newest = self.snapshots.newest_index.take_if(|index| *index <= durable_index);
        if let Some(meta) = newest.and_then(|index| self.meta_at(index)) {
            self.replica.set_snapshot(&meta, Bytes::new());
            self.snapshots.offered = Some(meta);
        }
        let (Some((index, since_bytes)), None) = (self.snapshots.cut, self.snapshots.newest_index) else {
            return;
        };
        let is_needed =
            self.replica.peers().iter().any(|peer| self.is_alive(peer.member) && peer.matched < index);
        if is_needed && self.replica.appended_bytes() - since_bytes < KEPT_FOR_FOLLOWER_BYTES_MAX {
            return;
        }
        self.snapshots.cut = None;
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

    pub(super) fn take_offer(&mut self, message: RaftMessage) -> Result<(), InvalidReplica> {
        let index = message.snapshot().map_or(0, |(meta, _)| meta.index);
        if index <= self.replica.handed_out_index() {
            return self.step(message);
        }
        if !self.snapshots.is_receiving() {
            self.snapshots.to_fetch = Some(SnapshotOffer { member: message.from(), index });
            self.snapshots.receiving = Some(message);
        }
        Ok(())
    }

    /// The fetch is over. `is_complete`: every partition has a durable snapshot that reaches the offer's
    /// index, and will have its rows before it hears of the next event.
    pub fn fetched(&mut self, is_complete: bool) -> Result<(), InvalidReplica> {
        self.snapshots.receiving.take().filter(|_| is_complete).map_or(Ok(()), |offer| self.step(offer))
    }

    pub(super) fn watch_offers(&mut self) {
        for progress in self.replica.peers() {
            let Some(peer) = self.peers.get_mut(&progress.member) else { continue };
            let is_idle = progress.awaits_snapshot && !peer.beat.is_receiving;
            peer.idle_offer_ticks = if is_idle { peer.idle_offer_ticks + 1 } else { 0 };
            if peer.idle_offer_ticks >= OFFER_TICKS {
                (peer.idle_offer_ticks, peer.failed_offers) = (0, peer.failed_offers + 1);
                self.snapshots.are_doubtful |= peer.failed_offers.is_multiple_of(OFFERS_PER_SNAPSHOT);
                self.replica.report_snapshot(progress.member, false);
            }
        }
    }
}
