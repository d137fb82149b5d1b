//! The commit path of a partition.
//!
//! On the leader, it proposes the open block, and holds replies and read snapshots until their entry commits
//! or leadership is confirmed. On a follower, it applies the leader's blocks.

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

/// A log event, narrowed to one partition.
pub(crate) enum PartitionEvent {
    /// An entry is committed, with the partition's block if it has one.
    Commit(Position, Option<Part>),
    EpochStart(LeaderEpoch),
    EpochEnd,
    ReadIndexConfirmed(u64),
    /// A snapshot from another node replaces entries that were compacted.
    Snapshot(Box<PartitionState>),
}

impl Partition {
    /// Returns whether the open block must be proposed.
    pub(crate) fn has_block(&self) -> bool {
        self.open.transactions > 0
    }

    /// Returns whether the open block has replies but no writes.
    pub(crate) fn has_only_reads(&self) -> bool {
        !self.has_block() && !self.open.replies.is_empty()
    }

    /// Requests that all replicas compare digests after the open block.
    pub fn request_digest(&mut self) {
        if self.is_serving() {
            self.record_transaction();
            self.open.needs_digest = true;
        }
    }

    /// Adds the open block to a round. The caller must then call [`Partition::proposed`] or
    /// [`Partition::step_down`].
    pub(crate) fn write_block(&mut self, round: &mut RoundWriter) {
        round.add(self.id, self.open.needs_digest, |out| {
            let start = out.len();
            block::begin(out);
            self.store.drain_effects_into(out);
            let (catalog, fingerprint) = &self.block_catalog;
            block::finish(&mut out[start..], *fingerprint, self.last_timestamp_us, self.open.transactions);
            if !Arc::ptr_eq(catalog, self.store.catalog()) {
                block::mark_catalog_change(&mut out[start..]);
            }
        });
        self.begin_block();
    }

    /// Records that the open block was proposed at `position`, and opens a new block.
    pub(crate) fn proposed(&mut self, position: Position, reply_batcher: &mut ReplyBatcher) {
        let OpenBlock { mut replies, needs_digest, .. } = self.reopen(reply_batcher);
        if PlantedBug::ReplyBeforeCommit.is_planted() {
            reply_batcher.add(std::mem::take(&mut replies));
        }
        let (end, advance) = (self.store.mark(), self.take_watermark_advance());
        self.pending.push_back(PendingBlock { position, end, advance, replies });
        self.freeze_for_digest(needs_digest);
    }

    /// Closes a block that has only replies. They wait for leadership confirmation instead of a log entry.
    pub(crate) fn cut_reads(&mut self, ticket: ReadIndexTicket, reply_batcher: &mut ReplyBatcher) {
        let replies = self.reopen(reply_batcher).replies;
        match ticket {
            ReadIndexTicket::NotNeeded => self.release_reads(replies, reply_batcher),
            ReadIndexTicket::Number(number) => self.reads.push_back((number, replies)),
        }
    }

    /// Releases replies to reads. If blocks are pending, the replies wait for the last one, because the reads
    /// may have seen its writes.
    fn release_reads(&mut self, replies: Replies, reply_batcher: &mut ReplyBatcher) {
        match self.pending.back_mut() {
            Some(last) => last.replies.append(replies),
            None => reply_batcher.add(replies),
        }
    }

    /// Opens a new block and returns the previous one.
    fn reopen(&mut self, reply_batcher: &mut ReplyBatcher) -> OpenBlock {
        let next = OpenBlock { replies: reply_batcher.spare(), ..OpenBlock::default() };
        std::mem::replace(&mut self.open, next)
    }

    pub(crate) fn handle_event(
        &mut self,
        event: PartitionEvent,
        reply_batcher: &mut ReplyBatcher,
    ) -> Result<(), FatalError> {
        match event {
            PartitionEvent::Commit(position, part) => self.committed(position, part, reply_batcher)?,
            PartitionEvent::EpochStart(leader_epoch) => {
                assert!(
                    self.pending.is_empty() && !self.has_uncommitted_writes,
                    "uncommitted writes at the start of a leader epoch"
                );
                self.leader_epoch = Some(leader_epoch);
            }
            PartitionEvent::EpochEnd => self.step_down(reply_batcher),
            PartitionEvent::ReadIndexConfirmed(number) => {
                while let Some((_, replies)) = self.reads.pop_front_if(|(awaited, _)| *awaited <= number) {
                    self.release_reads(replies, reply_batcher);
                }
                for freeze in &mut self.freezes {
                    freeze.read_ticket.take_if(|awaited| *awaited <= number);
                }
            }
            PartitionEvent::Snapshot(state) => self.install(*state, reply_batcher),
        }
        self.publish_freezes();
        Ok(())
    }

    /// Ends the leader epoch and rolls back to the committed prefix (invariant 2).
    pub(crate) fn step_down(&mut self, reply_batcher: &mut ReplyBatcher) {
        (self.leader_epoch, self.idle_ticks) = (None, 0);
        if std::mem::take(&mut self.has_uncommitted_writes) && !PlantedBug::NoRollback.is_planted() {
            self.store.rollback_to(self.committed);
            self.begin_block();
            self.unpublished_logs.clear();
            self.watermarks.iter_mut().for_each(|watermarks| watermarks.roll_back());
        }
        self.freezes.clear();
        let open = std::mem::take(&mut self.open).replies;
        for replies in self.reads.drain(..).map(|(_, replies)| replies).chain([open]) {
            reply_batcher
                .add(replies.not_applied("not applied: this node is no longer the leader; please try again"));
        }
    }

    /// Times out the pending blocks of a former leader. An isolated node would otherwise wait forever for
    /// their outcome.
    pub(crate) fn tick(&mut self, reply_batcher: &mut ReplyBatcher) {
        if !self.is_serving() && !self.pending.is_empty() {
            self.idle_ticks += 1;
            if self.idle_ticks >= limits::OUTCOME_TICKS_MAX {
                self.abandon_pending(reply_batcher);
            }
        }
    }

    pub(crate) fn needs_ticks(&self) -> bool {
        !self.pending.is_empty() || self.is_serving() && self.expiry.needs_ticks()
    }

    fn abandon_pending(&mut self, reply_batcher: &mut ReplyBatcher) {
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
        // Terms never decrease along the log, so pending blocks of an earlier term can no longer commit.
        while let Some(block) = self.pending.pop_front_if(|block| block.position.term < position.term) {
            assert!(!self.has_uncommitted_writes, "an active leader's entries were overwritten");
            let text = "not applied: the leader changed before the call was committed; please try again";
            reply_batcher.add(block.replies.not_applied(text));
        }
        self.applied = position;
        let Some(part) = part else { return Ok(()) };
        let local_block = self.pending.pop_front_if(|block| block.position == position);
        match &local_block {
            Some(block) if self.has_uncommitted_writes => {
                self.store.release_to(block.end);
                self.committed = block.end;
                self.watermarks.iter().for_each(|watermarks| watermarks.publish(&block.advance));
                self.has_uncommitted_writes = !self.pending.is_empty() || self.has_block();
            }
            _ => {
                self.apply(position, Some(&part.block))?;
                self.freeze_for_digest(part.needs_digest);
            }
        }
        local_block.into_iter().for_each(|block| reply_batcher.add(block.replies));
        Ok(())
    }

    /// Applies a committed entry. `block` is the entry's block for this partition, if any.
    ///
    /// # Errors
    ///
    /// Fails if the block is malformed or does not match the schema.
    ///
    /// # Panics
    ///
    /// Panics if the partition has uncommitted writes.
    pub fn apply(&mut self, position: Position, block: Option<&Bytes>) -> Result<(), FatalError> {
        assert!(!self.has_uncommitted_writes, "cannot apply a block over uncommitted writes");
        self.applied = position;
        let Some(block) = block else { return Ok(()) };
        let (partition, index) = (self.id, position.index);
        let Block { catalog, timestamp_us, effects, .. } =
            block::decode(block).map_err(|error| FatalError::Block { partition, index, error })?;
        if catalog != self.store.fingerprint() {
            self.adopt_legacy_catalog(catalog, index)?;
        }
        self.store.apply(&effects).map_err(|error| FatalError::Effects { partition, index, error })?;
        self.last_timestamp_us = self.last_timestamp_us.max(timestamp_us);
        self.committed = self.store.mark();
        // Drop the tables that a schema change replaced, because only the leader collects them later.
        drop(self.store.take_replaced());
        self.begin_block();
        let advance = self.take_watermark_advance();
        if !PlantedBug::UnpublishedHighWatermark.is_planted() {
            self.watermarks.iter().for_each(|watermarks| watermarks.publish(&advance));
        }
        Ok(())
    }

    /// Switches to the legacy catalog with fingerprint `found`. Early releases recorded a catalog change only
    /// as a different fingerprint in the block.
    #[cold]
    fn adopt_legacy_catalog(&mut self, found: u32, index: u64) -> Result<(), FatalError> {
        let (partition, expected) = (self.id, self.store.fingerprint());
        let catalog = self.legacy.find(found);
        let catalog = catalog.ok_or(FatalError::Catalog { partition, index, found, expected })?;
        let result = self.store.set_catalog_unlogged(&catalog);
        result.map_err(|error| FatalError::CatalogChange { partition, index, error })
    }

    /// Records the current catalog as the one that the next block starts with.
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
        self.abandon_pending(reply_batcher);
        let (watermarks, digest_publisher, sessions_max) =
            (self.watermarks.take(), self.digest_publisher.take(), self.sessions_max);
        *self = Partition {
            watermarks,
            digest_publisher,
            sessions_max,
            ..Partition::new(self.id, state, self.legacy.clone())
        };
        self.publish_all_high_watermarks();
    }

    /// Returns a read snapshot of the current rows, which may include uncommitted writes.
    ///
    /// # Panics
    ///
    /// Panics if the open block has writes and has not been cut.
    pub fn read_snapshot(&self) -> PositionedSnapshot {
        PositionedSnapshot {
            partition: self.id,
            position: self.snapshot_position(),
            timestamp_us: self.last_timestamp_us,
            rows: self.store.freeze(),
        }
    }

    fn snapshot_position(&self) -> Position {
        assert!(!self.has_block(), "a read snapshot must be taken at a block boundary");
        self.pending
            .back()
            .filter(|_| self.has_uncommitted_writes)
            .map_or(self.applied, |block| block.position)
    }

    /// Takes a read snapshot and publishes it once its content has committed (invariant 9) and `ticket` is
    /// confirmed.
    pub(crate) fn freeze(&mut self, publish: Publish, ticket: ReadIndexTicket) {
        let ticket = match ticket {
            ReadIndexTicket::NotNeeded => None,
            ReadIndexTicket::Number(number) => Some(number),
        };
        let read_snapshot = self.read_snapshot();
        self.publish_when_committed(Box::new(move || publish(read_snapshot)), ticket);
    }

    /// Takes a snapshot of a history table slice and publishes it once its content has committed.
    pub(crate) fn freeze_slice(&mut self, cursor: &SliceCursor, publish: PublishSlice) {
        let slice = self.store.freeze_slice(cursor);
        self.publish_when_committed(Box::new(move || publish(slice)), None);
    }

    fn publish_when_committed(&mut self, publish: Box<dyn FnOnce() + Send>, ticket: Option<u64>) {
        self.freezes.push(PendingFreeze {
            index: self.snapshot_position().index,
            publish,
            read_ticket: ticket,
        });
        self.publish_freezes();
    }

    fn freeze_for_digest(&mut self, needs_digest: bool) {
        if needs_digest && let Some(digest_publisher) = self.digest_publisher.clone() {
            self.freeze(digest_publisher, ReadIndexTicket::NotNeeded);
        }
    }

    fn publish_freezes(&mut self) {
        let applied = self.applied.index;
        let is_due = |freeze: &mut PendingFreeze| freeze.read_ticket.is_none() && freeze.index <= applied;
        for freeze in self.freezes.extract_if(.., is_due) {
            (freeze.publish)();
        }
    }
}
