//! The driver of one Raft group, built on raft-rs. It is deterministic and returns all work in an [`Outbox`].
//!
//! The replica holds back messages and entries until the state that they depend on is durable. Its caller
//! therefore only has to write the appends in order and acknowledge them with `persisted`. Entry payloads are
//! opaque to the replica.

mod backoff;
mod config;
mod fields;
mod message;
mod outbox;
mod outstanding;
mod ready;
mod recovery;
mod start;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{GetEntriesContext, ProgressState, RawNode, SnapshotStatus, StateRole, Storage as _};
use thiserror::Error;

use crate::log::{LogStart, LogView, Membership, SnapshotMeta, checksum};
use outstanding::{Outstanding, Unpersisted};
use start::ElectionTimeouts;

pub use crate::log::Position;
pub use config::{FOUNDING_INDEX, FOUNDING_TERM, GroupConfig};
pub use message::{MessageError, RaftMessage};
pub use outbox::{CommittedEntry, EntryKind, Outbox, ReadReady, RoleChange, SnapshotToInstall};
pub use start::{StartError, check};

/// The reason a proposal was rejected. A rejected proposal never commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// This member is not the leader.
    #[error("this member is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<u64>,
    },
    /// Too many proposals are uncommitted, or a leadership transfer is in progress.
    #[error("the group is temporarily not accepting proposals")]
    Busy,
    /// A membership change is in progress.
    #[error("another membership change is in progress")]
    MembersChanging,
}

/// One step of a membership change. See [`Replica::propose_members`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a voter or promotes a learner.
    AddVoter(u64),
    /// Adds a non-voting member.
    AddLearner(u64),
    /// Removes a member.
    Remove(u64),
}

/// A peer's replication progress, as tracked by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerProgress {
    /// The peer's member ID.
    pub member: u64,
    /// The last index known to be durable on the peer.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next_index: u64,
    /// Whether replication is paused until the peer has installed a snapshot.
    pub awaits_snapshot: bool,
}

/// One member's Raft state for one group.
pub struct Replica {
    group: u32,
    member: u64,
    node: RawNode<LogView>,
    timeouts: ElectionTimeouts,
    backoff: backoff::ElectionBackoff,
    outstanding: Outstanding,
    /// Messages and entries released by `persisted`, to be returned by the next poll.
    released: Unpersisted,
    /// A new log start to include in the next append.
    new_start: Option<LogStart>,
    /// The term and vote most recently sent to the log.
    logged_vote: (u64, u64),
    /// Number of the append that carries `logged_vote`, until it is durable.
    vote_unpersisted: Option<u64>,
    /// The term of the last reported `BecameLeader`, until `SteppedDown` is reported.
    reported_leader_term: Option<u64>,
    /// The last term in which this member, as leader, applied an entry of that term.
    led_and_applied_term: u64,
    /// The index of the last committed entry delivered to the caller.
    delivered_index: u64,
    /// The index of the last committed entry delivered by raft-rs, which waits until it is durable locally.
    durable_delivered_index: u64,
    /// The applied index reported by the caller. raft-rs only sees the part that is durable locally.
    reported_applied_index: u64,
    /// The highest term of any member that has requested a pre-vote. raft-rs adopts such a member's commit
    /// index without adopting its term.
    pre_voters_term: u64,
    members: Membership,
    appended_bytes: u64,
}

impl Replica {
    /// Returns this member's ID.
    #[must_use]
    pub fn member(&self) -> u64 {
        self.member
    }

    /// Returns whether this member considers itself the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns whether this member is the leader and has applied an entry of its term. Only then does its
    /// state include everything that earlier leaders committed.
    #[must_use]
    pub fn ready_to_lead(&self) -> bool {
        self.is_leader() && self.led_and_applied_term == self.term()
    }

    /// Returns whether this member is the only voter.
    #[must_use]
    pub fn is_sole_voter(&self) -> bool {
        self.members.voters == [self.member] && self.members.voters_outgoing.is_empty()
    }

    /// Returns the current term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Returns the leader's member ID, if known.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        let leader = self.node.raft.leader_id;
        (leader != raft::INVALID_ID).then_some(leader)
    }

    /// Returns the membership as of the last delivered entry.
    #[must_use]
    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// Returns the index of the last entry in the log, committed or not.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns the index of the last committed entry.
    #[must_use]
    pub fn committed_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the index of the last entry that is durable locally.
    #[must_use]
    pub fn durable_index(&self) -> u64 {
        self.node.raft.raft_log.persisted
    }

    /// Returns the index of the last committed entry delivered to the caller.
    #[must_use]
    pub fn delivered_index(&self) -> u64 {
        self.delivered_index
    }

    /// Returns whether any append has not been acknowledged by the log yet.
    #[must_use]
    pub fn waits_for_disk(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// Returns whether a leadership transfer is in progress.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Returns the index of the last entry that is both applied and durable locally.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.node.raft.raft_log.applied
    }

    /// Returns the index after which the log starts.
    #[must_use]
    pub fn start_index(&self) -> u64 {
        self.node.store().start_index()
    }

    /// Returns the term at `index`, or `None` if that is neither an entry nor the log start.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        // raft-rs returns term 0 for an index outside the log.
        self.node.raft.raft_log.term(index).ok().filter(|&term| term != 0)
    }

    /// Implements [`Consensus::read_log`](crate::consensus::Consensus::read_log).
    pub(crate) fn read_log(&self, first: u64, last: u64) -> Option<Vec<(Position, Bytes)>> {
        const ENTRIES_MAX: u64 = 256;
        const BYTES_MAX: u64 = 1 << 20;

        if first > last || last > self.delivered_index {
            return None;
        }

        let end = (last + 1).min(first + ENTRIES_MAX);
        let entries =
            self.node.store().entries(first, end, BYTES_MAX, GetEntriesContext::empty(false)).ok()?;
        let convert = |entry: Entry| {
            let position = Position { term: entry.term, index: entry.index };
            (position, if entry.entry_type == EntryType::EntryNormal { entry.data } else { Bytes::new() })
        };
        Some(entries.into_iter().map(convert).collect())
    }

    /// Returns the total payload size of all entries recovered or appended since startup. It never decreases.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Returns the replication progress of the other members. The result is empty except on the leader.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerProgress> {
        if !self.is_leader() {
            return Vec::new();
        }

        let mut peers: Vec<PeerProgress> = self
            .node
            .raft
            .prs()
            .iter()
            .filter(|&(&member, _)| member != self.member)
            .map(|(&member, progress)| PeerProgress {
                member,
                matched: progress.matched,
                next_index: progress.next_idx,
                awaits_snapshot: progress.state == ProgressState::Snapshot,
            })
            .collect();

        // raft-rs uses a hash map, whose order must not affect decisions (invariant 10).
        peers.sort_unstable_by_key(|peer| peer.member);
        peers
    }

    /// Proposes an entry. If it commits, it commits at the returned position. The caller must check
    /// [`Self::ready_to_lead`] first.
    ///
    /// # Errors
    ///
    /// Fails if this member is not the leader or is busy.
    ///
    /// # Panics
    ///
    /// Panics if `data` is empty.
    pub fn propose(&mut self, data: Bytes) -> Result<Position, ProposeError> {
        assert!(!data.is_empty(), "empty entries are reserved for Raft");
        // Proposals come from executors, which must not block on disk reads.
        self.node.store().allow_read_back(false);
        self.propose_entry(Entry { data, ..Entry::default() })
    }

    /// Proposes a membership change. Multiple `changes` use joint consensus, which ends automatically.
    ///
    /// # Errors
    ///
    /// Fails if this member is not the leader or is busy, or another membership change is in progress.
    pub fn propose_members(&mut self, changes: &[MemberChange]) -> Result<Position, ProposeError> {
        // raft-rs would silently replace a second change with an empty entry.
        if self.is_leader() && self.node.raft.has_pending_conf() {
            return Err(ProposeError::MembersChanging);
        }

        let mut change = ConfChangeV2::default();
        for step in changes {
            let mut single = ConfChangeSingle::default();
            let (kind, member) = match *step {
                MemberChange::AddVoter(member) => (ConfChangeType::AddNode, member),
                MemberChange::AddLearner(member) => (ConfChangeType::AddLearnerNode, member),
                MemberChange::Remove(member) => (ConfChangeType::RemoveNode, member),
            };

            single.change_type = kind;
            single.node_id = member;
            change.changes.push(single);
        }

        let data = change.write_to_bytes().expect("serializing into a Vec cannot fail").into();
        self.propose_entry(Entry { data, entry_type: EntryType::EntryConfChangeV2, ..Entry::default() })
    }

    fn propose_entry(&mut self, mut entry: Entry) -> Result<Position, ProposeError> {
        // On a follower, raft-rs would forward the proposal to the leader, and the caller could not learn its
        // outcome.
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }

        // A single node needs no entry checksum, because the entry goes straight into a checksummed log
        // record.
        if !self.members.is_single_member() {
            // The checksum covers the position, so fill in the one that raft-rs is about to assign.
            entry.term = self.term();
            entry.index = self.last_index() + 1;
            checksum::add(&mut entry);
        }

        let message = Message {
            msg_type: MessageType::MsgPropose,
            from: self.member,
            entries: vec![entry].into(),
            ..Message::default()
        };

        match self.node.raft.step(message) {
            Ok(()) => Ok(Position { term: self.term(), index: self.last_index() }),
            Err(raft::Error::ProposalDropped) => Err(ProposeError::Busy),
            Err(error) => unreachable!("unexpected error proposing on the leader: {error}"),
        }
    }

    /// Processes a message from another member.
    ///
    /// # Errors
    ///
    /// Fails if the message is invalid or reveals data loss. The Raft state is then unchanged.
    pub fn step(&mut self, message: RaftMessage) -> Result<(), MessageError> {
        message.check(self.member, self.term(), self.last_index())?;
        if message.0.msg_type == MessageType::MsgRequestPreVote {
            // A pre-vote carries the term that the sender would campaign in, one above its current term.
            self.pre_voters_term = self.pre_voters_term.max(message.0.term - 1);
        }

        // raft-rs assumes that committed entries match, so verify it here. Skip deposed leaders, whose logs
        // may legitimately differ.
        if message.0.term >= self.term().max(self.pre_voters_term) {
            let mut committed =
                message.claimed_entries().take_while(|&(index, _)| index <= self.committed_index());
            let conflicts = |&(index, term): &(u64, u64)| {
                self.term_of(index).is_some_and(|local_term| local_term != term)
            };
            if let Some((index, _)) = committed.find(conflicts) {
                return Err(MessageError::ReplacedEntry { index });
            }
        }

        // raft-rs would campaign at once on this message, so only its term is adopted.
        if message.0.msg_type == MessageType::MsgTimeoutNow && !self.can_campaign() {
            self.advance_term(message.0.term);
            return Ok(());
        }

        match self.node.step(message.0) {
            // Responses from non-members are expected around membership changes.
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => {}
            Err(error) => unreachable!("unexpected error processing a validated message: {error}"),
        }

        self.after_step();
        Ok(())
    }

    /// Advances the group's logical clock by one tick.
    pub fn tick(&mut self) {
        self.back_off_election_timer();
        if self.is_leader() || self.can_campaign() {
            self.node.tick();
        }
        self.after_step();
    }

    /// Returns whether an election may start. A sole voter wins immediately, and raft-rs panics if a new
    /// leader's log is not durable.
    fn can_campaign(&self) -> bool {
        !self.is_sole_voter() || self.durable_index() == self.last_index()
    }

    /// Starts an election now, if possible.
    pub fn campaign(&mut self) {
        if !self.can_campaign() {
            return;
        }

        // The only possible error is `ProposalDropped`, which does not apply to a campaign.
        let _ = self.node.campaign();
        self.after_step();
    }

    /// Becomes a follower with no known leader, so that this member can vote without waiting for a timeout.
    /// The term and vote are preserved, so this is safe even if the leader is healthy.
    pub fn forget_leader(&mut self) {
        let term = self.term();
        self.node.raft.become_follower(term, raft::INVALID_ID);
        self.after_step();
    }

    /// Starts transferring leadership to `member`. Proposals fail with [`ProposeError::Busy`] during the
    /// transfer, which is aborted after an election timeout.
    pub fn transfer_leader(&mut self, member: u64) {
        self.node.transfer_leader(member);
        self.after_step();
    }

    /// Reports that a message to `member` could not be sent.
    pub fn report_unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
    }

    /// Reports the outcome of a snapshot transfer. Call it for every snapshot message, or replication to
    /// `member` stays paused.
    pub fn report_snapshot(&mut self, member: u64, received: bool) {
        let status = if received { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(member, status);
    }

    /// Requests confirmation of leadership for any number of pending reads. `context` must be unique among
    /// pending requests. The result appears in [`Outbox::reads`], unless leadership is lost first.
    ///
    /// # Errors
    ///
    /// Fails if this member is not the leader or has not committed an entry in its term.
    pub fn read_index(&mut self, context: u64) -> Result<(), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }

        let raft = &self.node.raft;
        let before = raft.pending_read_count() + raft.ready_read_count();
        self.node.read_index(context.to_le_bytes().to_vec());

        let raft = &self.node.raft;
        // raft-rs silently drops the request if the leader has not committed an entry in its term.
        if raft.pending_read_count() + raft.ready_read_count() > before {
            Ok(())
        } else {
            Err(ProposeError::Busy)
        }
    }

    /// Records that all appends up to and including `ready_number` are durable.
    pub fn persisted(&mut self, ready_number: u64) {
        while let Some(unpersisted) = self.outstanding.pop_up_to(ready_number) {
            debug_assert!(unpersisted.number <= unpersisted.up_to, "an append covers its own `Ready`");
            self.node.on_persist_ready(unpersisted.up_to);
            if let Some(index) = unpersisted.snapshot_index {
                self.durable_delivered_index = self.durable_delivered_index.max(index);
                self.advance_applied(index);
            }

            self.released.messages.extend(unpersisted.messages);
            self.released.committed.extend(unpersisted.committed);
        }

        self.vote_unpersisted = self.vote_unpersisted.filter(|&number| number > ready_number);
    }

    /// Records that the state machine has applied all entries up to `index`.
    pub fn applied_to(&mut self, index: u64) {
        self.reported_applied_index = index;
        self.advance_applied(index);
        let durable_index = self.applied_index();
        self.node.mut_store().evict(durable_index);

        if self.is_leader()
            && self.led_and_applied_term != self.term()
            && self.term_of(index) == Some(self.term())
        {
            self.led_and_applied_term = self.term();
        }

        self.campaign_if_alone();
    }

    fn advance_applied(&mut self, index: u64) {
        // An installed snapshot counts as applied only once the log has recorded it. `persisted` then calls
        // this again.
        let index = index.min(self.durable_index()).min(self.durable_delivered_index);
        if index > self.applied_index() {
            self.node.advance_apply_to(index);
        }
    }

    /// Offers a durable snapshot to members that need compacted entries. `manifest` is a small opaque value
    /// that the recipient uses to fetch the data.
    ///
    /// # Panics
    ///
    /// Panics if the snapshot is ahead of the applied index.
    pub fn set_snapshot(&mut self, meta: &SnapshotMeta, manifest: Bytes) {
        assert!(meta.index <= self.applied_index(), "a snapshot holds applied entries only");
        self.node.mut_store().set_snapshot(meta, manifest);
    }

    /// Drops the entries covered by a durable snapshot. The next append persists the new log start.
    ///
    /// # Panics
    ///
    /// Panics unless this snapshot or a newer one was passed to [`Self::set_snapshot`].
    pub fn compact(&mut self, snapshot: &SnapshotMeta) {
        let &SnapshotMeta { index, term, ref members } = snapshot;
        let view = self.node.mut_store();
        if index <= view.start_index() {
            return;
        }

        let offered = view.offered_snapshot().expect("compaction needs a durable snapshot");
        assert!(index <= offered.index, "entry {index} is not in the snapshot at {}", offered.index);
        assert_eq!(view.term_of(index), Some(term), "the log holds the snapshot's last entry");

        view.compact(index);
        self.new_start = Some(LogStart { reset: false, index, term, members: members.clone() });
    }

    /// Replaces the election timeout that raft-rs chose at random with one derived from the seed.
    fn after_step(&mut self) {
        let raft = &mut self.node.raft;
        let timeout = self.timeouts.current(raft.term, raft.state);
        if raft.randomized_election_timeout() != timeout {
            raft.set_randomized_election_timeout(timeout);
        }
    }

    /// Starts an election immediately if this member is the only voter.
    fn campaign_if_alone(&mut self) {
        // Unapplied entries may contain a membership change that adds voters.
        if self.is_sole_voter() && !self.is_leader() && self.applied_index() == self.committed_index() {
            self.campaign();
        }
    }
}

#[cfg(test)]
mod tests;
