//! The leader's commit pipeline: the open round, the proposed rounds, and everything that waits for them.
//!
//! A job's effects join the open round when the job releases its partitions. The order of the log therefore
//! matches the order of the locks, every transaction lies within one round, and *cutting* a round (closing
//! and proposing it) needs no partition locks.
//!
//! Calls run before earlier ones have committed, which requires these rules:
//!
//! - A reply, even to a read, is sent only after the state that it depends on has committed (invariant 1).
//! - Each reply waits for the term and index of its entry. If a successor commits the entry, the reply is
//!   still sent. If the entry is overwritten, the call fails as "not applied".

use crate::{
    block,
    call::PartitionId,
    engine::Freshness,
    high_watermarks::{HighWatermarks, WatermarkAdvance},
    limits,
    partition::{Capture, Partition},
    replies::{Replies, ReplyBatcher},
    round::RoundWriter,
};
use std::{collections::VecDeque, mem::take, sync::Arc};
use tollgate_cluster::{
    consensus::{LeaderEpoch, ReadIndexTicket, ReplicatedLog},
    planted_bug::PlantedBug,
    replica::Position,
};
use tollgate_procedures::PartitionSet;
use tollgate_storage::Savepoint;

pub(crate) const DEPOSED: &str = "not applied: this node is no longer the leader; please try again";

/// Maximum capacity that a block's buffer retains between rounds.
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// One partition's part of the open round.
#[derive(Default)]
pub(crate) struct OpenBlock {
    pub effects: Vec<u8>,
    /// The fingerprint of the catalog at the start of the block.
    pub fingerprint: u32,
    pub needs_digest: bool,
    pub timestamp_us: i64,
    pub transactions: u32,
    pub end: Option<Savepoint>,
}

/// The actions to take when a round commits.
#[derive(Default)]
struct Round {
    position: Position,
    /// The end of each block, up to which its partition can discard undo records.
    ends: Vec<(PartitionId, Savepoint)>,
    advances: Vec<(PartitionId, WatermarkAdvance)>,
    replies: Replies,
}

/// Replies that do not depend on the open round.
#[derive(Default)]
struct Reads {
    replies: Replies,
    /// The log index of the last round whose writes they may have seen.
    index: u64,
}

struct PendingCapture {
    capture: Capture,
    position: Position,
    /// The read index request that must be confirmed first, if any.
    ticket: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Pipeline {
    /// Indexed by partition ID.
    blocks: Vec<OpenBlock>,
    /// The partitions that have a block in the open round.
    written: PartitionSet,
    /// The size of the effects and receipts in the open round.
    pub open_bytes: usize,
    open: Round,
    receipts: Vec<u8>,
    open_reads: Reads,
    /// Read snapshots whose log position is determined by the next cut.
    pub open_captures: Vec<(PartitionId, Capture)>,
    pending: VecDeque<Round>,
    /// Reads with the read index request that they wait for.
    reads: VecDeque<(u64, Reads)>,
    captures: Vec<PendingCapture>,
    /// The position of each partition's last block in this leader epoch.
    proposed: Vec<Position>,
    /// The position of the last committed entry.
    pub committed: Position,
    /// Ticks spent waiting for pending rounds since the leader epoch ended.
    idle_ticks: u32,
    watermarks: Option<Arc<HighWatermarks>>,
    pub batcher: Arc<ReplyBatcher>,
}

impl Pipeline {
    pub(crate) fn new(partitions: &[Partition]) -> Pipeline {
        Pipeline {
            blocks: partitions.iter().map(|_| OpenBlock::default()).collect(),
            proposed: vec![Position::default(); partitions.len()],
            committed: partitions
                .iter()
                .map(Partition::applied)
                .min_by_key(|position| position.index)
                .unwrap_or_default(),
            watermarks: partitions.first().and_then(Partition::high_watermarks),
            ..Pipeline::default()
        }
    }

    pub(crate) fn rounds_in_flight(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn has_open_replies(&self) -> bool {
        !self.open.replies.is_empty() || !self.open_reads.replies.is_empty()
    }

    pub(crate) fn has_open_round(&self) -> bool {
        !self.written.is_empty() || self.has_open_replies()
    }

    pub(crate) fn is_settled(&self) -> bool {
        !self.has_open_round() && self.pending.is_empty() && self.reads.is_empty()
    }

    /// Moves a partition's new effects to the open round.
    pub(crate) fn add_effects(&mut self, partition: &mut Partition) {
        if partition.has_transactions() {
            self.written.insert(partition.id);
            self.open_bytes += partition.store().effect_bytes();
            let advance = partition.drain_into(&mut self.blocks[usize::from(partition.id)]);
            if !advance.is_empty() {
                self.open.advances.push((partition.id, advance));
            }
        }
    }

    /// Takes the replies and receipts of a job that held `partitions`. Add its effects first.
    pub(crate) fn add_replies(
        &mut self,
        partitions: PartitionSet,
        replies: &mut Replies,
        receipts: &mut Vec<u8>,
    ) {
        debug_assert!(receipts.is_empty() || !self.written.is_empty(), "receipts need a block");
        self.open_bytes += receipts.len();
        self.receipts.append(receipts);

        // Even a job that wrote nothing may have read the writes of the open round.
        if partitions.intersects(self.written) {
            self.open.replies.append(replies);
        } else if !replies.is_empty() {
            // It can have seen only proposed rounds, so it need not wait for the open one.
            let indexes = partitions.iter().map(|id| self.proposed[usize::from(id)].index);
            self.open_reads.index = indexes.fold(self.open_reads.index, u64::max);
            self.open_reads.replies.append(replies);
        }
    }

    /// Proposes the open round, and requests one leadership confirmation for all reads. Returns `None` if the
    /// leader epoch has ended.
    pub(crate) fn cut(&mut self, log: &mut dyn ReplicatedLog, epoch: LeaderEpoch) -> Option<()> {
        if !self.written.is_empty() {
            self.propose(log, epoch)?;
        }

        // A commit proves that this node still leads. Reads log nothing, so they need a separate
        // confirmation (invariant 20).
        let has_reads = !self.open_reads.replies.is_empty();
        let needs_latest =
            self.open_captures.iter().any(|(_, capture)| capture.freshness == Freshness::Latest);
        let mut ticket = None;
        if (has_reads || needs_latest)
            && let ReadIndexTicket::Number(number) = log.request_read_index(epoch)?
        {
            ticket = Some(number);
        }

        if has_reads {
            let next = Reads { replies: self.batcher.spare(), index: 0 };
            let reads = std::mem::replace(&mut self.open_reads, next);
            match ticket {
                Some(number) => self.reads.push_back((number, reads)),
                None => self.release_reads(reads),
            }
        }

        for (id, capture) in self.open_captures.drain(..) {
            // The snapshot contains the partition's last proposed block, and no later entry changes it.
            let position = later(self.proposed[usize::from(id)], self.committed);
            let ticket = if capture.freshness == Freshness::Latest { ticket } else { None };
            self.captures.push(PendingCapture { capture, position, ticket });
        }

        self.publish_captures();
        Some(())
    }

    fn propose(&mut self, log: &mut dyn ReplicatedLog, epoch: LeaderEpoch) -> Option<()> {
        /// An allowance for the headers of one block, used only to size the buffer.
        const HEADERS_BYTES: usize = 32;

        debug_assert!(!self.written.is_empty(), "a round needs a block");
        let written = take(&mut self.written);
        let receipts = take(&mut self.receipts);
        let bytes = take(&mut self.open_bytes) + HEADERS_BYTES * written.len();
        let mut writer = RoundWriter::new(self.blocks.len() as u16, bytes, &receipts);

        for id in written.iter() {
            let mut open = take(&mut self.blocks[usize::from(id)]);
            debug_assert!(open.transactions > 0, "partition {id} has an empty block");
            writer.add(id, open.needs_digest, |out| {
                let start = out.len();
                block::begin(out);
                out.append(&mut open.effects);
                block::finish(&mut out[start..], open.fingerprint, open.timestamp_us, open.transactions);
            });

            if let Some(end) = open.end {
                self.open.ends.push((id, end));
            }
            if open.effects.capacity() <= BUFFER_BYTES_MAX {
                self.blocks[usize::from(id)].effects = open.effects;
            }
        }

        // On failure, the replies stay in the open round, where `step_down` fails them.
        self.open.position = log.propose(epoch, writer.finish())?;
        for id in written.iter() {
            self.proposed[usize::from(id)] = self.open.position;
        }

        if PlantedBug::ReplyBeforeCommit.is_planted() {
            self.batcher.add(take(&mut self.open.replies));
        }

        let next = Round { replies: self.batcher.spare(), ..Round::default() };
        self.pending.push_back(std::mem::replace(&mut self.open, next));
        Some(())
    }

    fn release_reads(&mut self, mut reads: Reads) {
        // If the round that the reads saw is still pending, they share its outcome.
        match self.pending.iter_mut().find(|round| round.position.index == reads.index) {
            Some(round) => round.replies.append(&mut reads.replies),
            None => self.batcher.add(reads.replies),
        }
    }

    /// Handles the confirmation of read index request `number`.
    pub(crate) fn confirm(&mut self, number: u64) {
        while let Some((_, reads)) = self.reads.pop_front_if(|(awaited, _)| *awaited <= number) {
            self.release_reads(reads);
        }

        for capture in &mut self.captures {
            capture.ticket.take_if(|awaited| *awaited <= number);
        }
        self.publish_captures();
    }

    /// Handles a committed entry. If the stores already contain its effects, returns the end of each block.
    pub(crate) fn commit(
        &mut self,
        position: Position,
        leads: bool,
    ) -> Option<Vec<(PartitionId, Savepoint)>> {
        // Terms never decrease along the log, so pending rounds of an earlier term can no longer commit.
        while let Some(round) = self.pending.pop_front_if(|round| round.position.term < position.term) {
            assert!(!leads, "an active leader's entries were overwritten");
            let text = "not applied: the leader changed before the call was committed; please try again";
            self.batcher.add(round.replies.not_applied(text));
        }

        self.committed = later(self.committed, position);
        let round = self.pending.pop_front_if(|round| round.position == position)?;
        // Publish before replying, so that a client can read the rows that were acknowledged to it.
        if leads && let Some(watermarks) = &self.watermarks {
            for (id, advance) in &round.advances {
                watermarks.publish(*id, advance);
            }
        }

        self.publish_captures();
        self.batcher.add(round.replies);
        // A deposed leader rolls its stores back, so it has to apply the entry like any follower.
        leads.then_some(round.ends)
    }

    /// Publishes the read snapshots whose content has committed (invariant 9).
    fn publish_captures(&mut self) {
        let committed = self.committed.index;
        let is_due =
            |pending: &mut PendingCapture| pending.ticket.is_none() && pending.position.index <= committed;
        for due in self.captures.extract_if(.., is_due) {
            (due.capture.publish)(due.position);
        }
    }

    /// Discards everything that has not been proposed. Proposed rounds keep waiting for their outcome.
    pub(crate) fn step_down(&mut self) {
        self.written = PartitionSet::EMPTY;
        self.open_bytes = 0;
        self.receipts = Vec::new();
        self.idle_ticks = 0;
        self.blocks.fill_with(OpenBlock::default);
        self.proposed.fill(Position::default());
        self.open_captures.clear();
        self.captures.clear();

        // These calls never reached the log, so "not applied" is certain (invariant 20).
        let open = [take(&mut self.open_reads).replies, take(&mut self.open).replies];
        for replies in self.reads.drain(..).map(|(_, reads)| reads.replies).chain(open) {
            self.batcher.add(replies.not_applied(DEPOSED));
        }
    }

    /// Times out the pending rounds of a former leader. An isolated node would otherwise wait forever for
    /// their outcome.
    pub(crate) fn tick_as_follower(&mut self) {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        if self.idle_ticks >= limits::OUTCOME_TICKS_MAX {
            self.abandon_pending();
        }
    }

    pub(crate) fn abandon_pending(&mut self) {
        for round in self.pending.drain(..) {
            self.batcher.add(round.replies.unknown());
        }
    }
}

/// Returns the position with the higher index.
pub(crate) fn later(left: Position, right: Position) -> Position {
    if right.index > left.index { right } else { left }
}

const _: () = assert!(limits::ROUND_CUT_BYTES < 64 << 20, "a round must fit in a Raft message");
