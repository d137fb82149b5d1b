//! A partition and the replicated log: its open block leaves with a round, replies and views wait for their
//! entry or for a proof of leadership, and other nodes' blocks are applied.

use super::{
    FatalError, OpenBlock, Partition, PartitionState, PendingBlock, PendingFreeze, PositionedSnapshot,
    Publish, PublishSlice,
};
use crate::{
    block::{self, Block},
    limits,
    replies::{Replies, ReplyBatcher},
    round::{Part, RoundWriter},
};
use bytes::Bytes;
use std::sync::Arc;
use tollgate_cluster::{
    consensus::{LeaderEpoch, ReadIndexTicket},
    planted_bug::PlantedBug,
    replica::Position,
};
use tollgate_storage::SliceCursor;

/// An event of the log, as far as it concerns one partition.
pub(crate) enum PartitionEvent {
    /// An entry is committed, with the partition's block if it has one.
    Commit(Position, Option<Part>),
    TenureStart(LeaderEpoch),
    TenureEnd,
    Proof(u64),
    /// Another node's snapshot takes the place of entries that the log no longer has.
    Snapshot(Box<PartitionState>),
}

impl Partition {
    /// Whether the open block has to go into the log.
    pub(crate) fn has_block(&self) -> bool {
        self.open.transactions > 0
    }

    /// Whether calls ran that changed nothing, and no others.
    pub(crate) fn has_only_reads(&self) -> bool {
        !self.has_block() && !self.open.replies.is_empty()
    }

    /// Has all nodes compare their copies behind the open block.
    pub fn compare(&mut self) {
        if self.serves() {
            self.joined();
            self.open.is_compared = true;
        }
    }

    /// Adds the open block to a round; [`Partition::proposed`] or [`Partition::step_down`] follows.
    pub(crate) fn write_block(&mut self, round: &mut RoundWriter) {
        round.add(self.id, self.open.is_compared, |out| {
            let start = out.len();
            block::begin(out);
            self.store.drain_effects_into(out);
            let (catalog, fingerprint) = &self.block_catalog;
            block::finish(&mut out[start..], *fingerprint, self.last_timestamp_us, self.open.transactions);
            if !Arc::ptr_eq(catalog, self.store.catalog()) {
                block::changes_catalog(&mut out[start..]);
            }
        });
        self.begin_block();
    }

    /// The round with the open block stands at that position.
    pub(crate) fn proposed(&mut self, position: Position, reply_batcher: &mut ReplyBatcher) {
        let OpenBlock { mut replies, is_compared, .. } = self.reopen(reply_batcher);
        if PlantedBug::ReplyBeforeCommit.is_planted() {
            reply_batcher.add(std::mem::take(&mut replies));
        }
        let (end, grown) = (self.store.mark(), self.grown());
        self.pending.push_back(PendingBlock { position, end, grown, replies });
        self.freeze_if(is_compared);
    }

    /// The open block has only replies: they wait for that proof, and write nothing to the log.
    pub(crate) fn cut_reads(&mut self, proof: ReadIndexTicket, reply_batcher: &mut ReplyBatcher) {
        let replies = self.reopen(reply_batcher).replies;
        match proof {
            ReadIndexTicket::Needless => self.release_reads(replies, reply_batcher),
            ReadIndexTicket::Number(number) => self.reads.push_back((number, replies)),
        }
    }

    /// What was read may be of blocks that are still on their way.
    fn release_reads(&mut self, replies: Replies, reply_batcher: &mut ReplyBatcher) {
        match self.pending.back_mut() {
            Some(last) => last.replies.append(replies),
            None => reply_batcher.add(replies),
        }
    }

    /// Begins the next open block and hands over this one.
    fn reopen(&mut self, reply_batcher: &mut ReplyBatcher) -> OpenBlock {
        let next = OpenBlock { replies: reply_batcher.spare(), ..OpenBlock::default() };
        std::mem::replace(&mut self.open, next)
    }

    pub(crate) fn hear(
        &mut self,
        event: PartitionEvent,
        reply_batcher: &mut ReplyBatcher,
    ) -> Result<(), FatalError> {
        match event {
            PartitionEvent::Commit(position, part) => self.committed(position, part, reply_batcher)?,
            PartitionEvent::TenureStart(tenure) => {
                assert!(self.pending.is_empty() && !self.ahead, "a tenure begins on committed rows");
                self.tenure = Some(tenure);
            }
            PartitionEvent::TenureEnd => self.step_down(reply_batcher),
            PartitionEvent::Proof(number) => {
                while let Some((_, replies)) = self.reads.pop_front_if(|(wanted, _)| *wanted <= number) {
                    self.release_reads(replies, reply_batcher);
                }
                for freeze in &mut self.freezes {
                    freeze.proof.take_if(|wanted| *wanted <= number);
                }
            }
            PartitionEvent::Snapshot(state) => self.install(*state, reply_batcher),
        }
        self.publish_freezes();
        Ok(())
    }

    /// The tenure is over: back to exactly the committed prefix (invariant 2).
    pub(crate) fn step_down(&mut self, reply_batcher: &mut ReplyBatcher) {
        (self.tenure, self.idle_ticks) = (None, 0);
        if std::mem::take(&mut self.ahead) && !PlantedBug::NoRollback.is_planted() {
            self.store.rollback_to(self.committed);
            self.begin_block();
            self.untold_logs.clear();
            self.ends.iter_mut().for_each(|ends| ends.roll_back());
        }
        self.freezes.clear();
        let open = std::mem::take(&mut self.open).replies;
        for replies in self.reads.drain(..).map(|(_, replies)| replies).chain([open]) {
            reply_batcher
                .add(replies.not_applied("not applied: this node no longer leads; please try again"));
        }
    }

    /// Time has passed. A node that is cut off never hears what became of its last blocks.
    pub(crate) fn tick(&mut self, reply_batcher: &mut ReplyBatcher) {
        if !self.serves() && !self.pending.is_empty() {
            self.idle_ticks += 1;
            if self.idle_ticks >= limits::OUTCOME_TICKS_MAX {
                self.give_up_pending(reply_batcher);
            }
        }
    }

    pub(crate) fn needs_ticks(&self) -> bool {
        !self.pending.is_empty() || self.serves() && self.expiry.needs_ticks()
    }

    fn give_up_pending(&mut self, reply_batcher: &mut ReplyBatcher) {
        self.pending.drain(..).for_each(|block| reply_batcher.add(block.replies.unknown()));
    }

    fn committed(
        &mut self,
        position: Position,
        part: Option<Part>,
        reply_batcher: &mut ReplyBatcher,
    ) -> Result<(), FatalError> {
        // A snapshot may be ahead of the log.
        if position.index <= self.applied.index {
            return Ok(());
        }
        // Terms only grow along a log: behind an entry of a later one there is none of ours.
        while let Some(block) = self.pending.pop_front_if(|block| block.position.term < position.term) {
            assert!(!self.ahead, "a leader's own entries are not overwritten while it leads");
            let text = "not applied: another node took over before this was committed; please try again";
            reply_batcher.add(block.replies.not_applied(text));
        }
        self.applied = position;
        let Some(part) = part else { return Ok(()) };
        let own = self.pending.pop_front_if(|block| block.position == position);
        match &own {
            Some(block) if self.ahead => {
                self.store.release_to(block.end);
                self.committed = block.end;
                self.ends.iter().for_each(|ends| ends.tell(&block.grown));
                self.ahead = !self.pending.is_empty() || self.has_block();
            }
            _ => {
                self.apply(position, Some(&part.block))?;
                self.freeze_if(part.is_compared);
            }
        }
        own.into_iter().for_each(|block| reply_batcher.add(block.replies));
        Ok(())
    }

    /// Applies a committed entry, which has that block for this partition or none.
    pub fn apply(&mut self, position: Position, block: Option<&Bytes>) -> Result<(), FatalError> {
        assert!(!self.ahead, "other blocks are applied to committed rows");
        self.applied = position;
        let Some(block) = block else { return Ok(()) };
        let (partition, index) = (self.id, position.index);
        let Block { catalog, timestamp_us, effects, .. } =
            block::decode(block).map_err(|error| FatalError::Block { partition, index, error })?;
        if catalog != self.store.fingerprint() {
            self.take_legacy_catalog(catalog, index)?;
        }
        self.store.apply(&effects).map_err(|error| FatalError::Effects { partition, index, error })?;
        self.last_timestamp_us = self.last_timestamp_us.max(timestamp_us);
        self.committed = self.store.mark();
        // Only a leader has somebody who comes for the tables that a change of the schema replaced.
        drop(self.store.take_replaced());
        self.begin_block();
        let grown = self.grown();
        if !PlantedBug::UntoldStreamEnd.is_planted() {
            self.ends.iter().for_each(|ends| ends.tell(&grown));
        }
        Ok(())
    }

    /// The first versions said in a block only by its fingerprint that there was another catalogue.
    #[cold]
    fn take_legacy_catalog(&mut self, found: u32, index: u64) -> Result<(), FatalError> {
        let (partition, expected) = (self.id, self.store.fingerprint());
        let catalog = self.legacy.find(found);
        let catalog = catalog.ok_or(FatalError::Catalog { partition, index, found, expected })?;
        let taken = self.store.take_catalog(&catalog);
        taken.map_err(|error| FatalError::CatalogChange { partition, index, error })
    }

    /// What is written next goes by the catalogue that there is now.
    fn begin_block(&mut self) {
        if !Arc::ptr_eq(&self.block_catalog.0, self.store.catalog()) {
            self.block_catalog = (self.store.catalog().clone(), self.store.fingerprint());
        }
    }

    fn install(&mut self, state: PartitionState, reply_batcher: &mut ReplyBatcher) {
        if state.position.index <= self.applied.index {
            return;
        }
        self.step_down(reply_batcher);
        self.give_up_pending(reply_batcher);
        let (ends, comparer, sessions_max) = (self.ends.take(), self.comparer.take(), self.sessions_max);
        *self =
            Partition { ends, comparer, sessions_max, ..Partition::new(self.id, state, self.legacy.clone()) };
        self.tell_all_high_watermarks();
    }

    /// The rows as they stand now, which may not be committed yet. The open block must have been cut.
    pub fn view(&self) -> PositionedSnapshot {
        PositionedSnapshot {
            partition: self.id,
            position: self.view_position(),
            timestamp_us: self.last_timestamp_us,
            rows: self.store.freeze(),
        }
    }

    fn view_position(&self) -> Position {
        assert!(!self.has_block(), "a view stands at a block's end");
        self.pending.back().filter(|_| self.ahead).map_or(self.applied, |block| block.position)
    }

    /// Has [`Partition::view`] published once it is committed (invariant 9) and the proof has come.
    pub(crate) fn freeze(&mut self, publish: Publish, proof: ReadIndexTicket) {
        let proof = match proof {
            ReadIndexTicket::Needless => None,
            ReadIndexTicket::Number(number) => Some(number),
        };
        let view = self.view();
        self.publish_when_committed(Box::new(move || publish(view)), proof);
    }

    /// Has what [`Store::freeze_slice`](tollgate_storage::Store::freeze_slice) gives published once it
    /// is committed.
    pub(crate) fn freeze_slice(&mut self, place: &SliceCursor, publish: PublishSlice) {
        let slice = self.store.freeze_slice(place);
        self.publish_when_committed(Box::new(move || publish(slice)), None);
    }

    fn publish_when_committed(&mut self, publish: Box<dyn FnOnce() + Send>, proof: Option<u64>) {
        self.freezes.push(PendingFreeze { index: self.view_position().index, publish, proof });
        self.publish_freezes();
    }

    fn freeze_if(&mut self, is_compared: bool) {
        if is_compared && let Some(comparer) = self.comparer.clone() {
            self.freeze(comparer, ReadIndexTicket::Needless);
        }
    }

    fn publish_freezes(&mut self) {
        let applied = self.applied.index;
        let is_due = |freeze: &mut PendingFreeze| freeze.proof.is_none() && freeze.index <= applied;
        for freeze in self.freezes.extract_if(.., is_due) {
            (freeze.publish)();
        }
    }
}
