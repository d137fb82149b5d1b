//! A partition's side of the log. The leader hands over effects and releases undo records, and a follower
//! applies the leader's blocks.

use super::{Capture, FatalError, Partition, PartitionState, PositionedSnapshot, Publish, PublishSlice};
use crate::{
    block::{self, Block},
    commit::{OpenBlock, later},
    engine::Freshness,
    high_watermarks::WatermarkAdvance,
    limits,
    round::Part,
};
use bytes::Bytes;
use std::mem::take;
use tollgate_cluster::{consensus::LeaderEpoch, planted_bug::PlantedBug, replica::Position};
use tollgate_schema::ring::Ring;
use tollgate_storage::{Savepoint, SliceCursor, tier::DiskError};

/// A log event, narrowed to one partition.
pub(crate) enum PartitionEvent {
    /// The partition's own writes have committed up to this savepoint.
    Release(Savepoint),
    /// The leader epoch has ended.
    RollBack,
    /// A block that the store does not contain has committed.
    Apply(Position, Part),
    /// A snapshot from another node replaces entries that were compacted.
    Snapshot(Box<PartitionState>),
}

impl Partition {
    /// Does the part of [`Partition::drain_into`] that needs no access to the engine. Call it after a job.
    pub(crate) fn prepare_drain(&mut self) {
        if self.has_transactions() {
            let advance = self.take_watermark_advance();
            self.advance.extend(advance);
        }
    }

    /// Moves the effects of the recorded transactions to `block`. Returns the high watermarks to publish when
    /// it commits.
    pub(crate) fn drain_into(&mut self, block: &mut OpenBlock) -> WatermarkAdvance {
        debug_assert!(self.has_transactions(), "there is nothing to drain");

        // A replica checks the fingerprint before it applies the block, so a schema change within the block
        // must not alter it (invariant 22).
        if block.transactions == 0 {
            block.fingerprint = self.block_fingerprint;
        }
        // Move a large buffer instead of copying it.
        if block.effects.is_empty() && self.store.effect_bytes() > limits::ROUND_CUT_BYTES {
            block.effects = self.store.take_effects();
        }

        self.store.drain_effects_into(&mut block.effects);
        self.drained = self.store.mark();
        block.needs_digest |= take(&mut self.needs_digest);
        block.transactions += take(&mut self.transactions);
        block.timestamp_us = self.last_timestamp_us;
        block.end = Some(self.drained);
        self.begin_block();

        take(&mut self.advance)
    }

    /// Takes the events up to the log position `committed`. [`Partition::catch_up`] processes them.
    pub(crate) fn receive(
        &mut self,
        events: &mut Vec<PartitionEvent>,
        committed: Position,
        leader_epoch: Option<LeaderEpoch>,
    ) {
        self.events.append(events);
        self.events_end = committed;
        self.is_serving = leader_epoch.is_some() && !self.has_failed;
    }

    pub(crate) fn catch_up(&mut self) -> Result<(), FatalError> {
        let mut events = take(&mut self.events);
        let committed = take(&mut self.events_end);
        for event in events.drain(..) {
            match event {
                PartitionEvent::Release(end) => {
                    self.store.release_to(end);
                    self.committed = end;
                }
                PartitionEvent::RollBack => {
                    self.step_down();
                    // The rollback may have restored rows that expiry considers gone.
                    self.expiry.sync_catalog(&self.catalog);
                }
                // A snapshot may be ahead of the log.
                PartitionEvent::Apply(position, _) if position.index <= self.applied.index => {}
                PartitionEvent::Apply(..) if self.has_failed => {}
                PartitionEvent::Apply(position, part) => {
                    match self.apply(position, Some(&part.block)) {
                        // The block may be partly applied, so it cannot be retried.
                        Err(error @ FatalError::Disk { .. }) => {
                            tracing::error!("cannot apply the log: {error}");
                            self.fail();
                            continue;
                        }
                        outcome => outcome?,
                    }

                    if part.needs_digest
                        && let Some(publish) = &self.digest_publisher
                        && let Ok(Block { timestamp_us, .. }) = block::decode(&part.block)
                    {
                        // The time selects the rows to compare, so it must be the leader's.
                        publish(PositionedSnapshot { timestamp_us, ..self.read_snapshot() });
                    }
                }
                PartitionEvent::Snapshot(state) => self.install(*state),
            }
        }

        self.events = events;
        // Entries without a block for this partition advance its position too.
        self.applied = later(self.applied, committed);
        Ok(())
    }

    /// Rolls back to the committed prefix (invariant 2).
    fn step_down(&mut self) {
        self.store.unshare();
        if self.has_uncommitted_writes() && !PlantedBug::NoRollback.is_planted() {
            self.store.rollback_to(self.committed);
            self.begin_block();
            self.unpublished_logs.clear();
            if let Some(watermarks) = &mut self.watermarks {
                watermarks.roll_back();
            }
        }

        self.drained = self.committed;
        self.transactions = 0;
        self.advance = WatermarkAdvance::default();
        self.needs_digest = false;
        self.captures.clear();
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
        assert!(!self.has_uncommitted_writes(), "cannot apply a block over uncommitted writes");
        self.applied = position;
        let Some(block) = block else { return Ok(()) };

        let partition = self.id;
        let index = position.index;
        let Block { catalog, timestamp_us, effects, .. } =
            block::decode(block).map_err(|error| FatalError::Block { partition, index, error })?;

        // Effects would be misread under any other row layout (invariant 22).
        let expected = self.store.fingerprint();
        if catalog != expected {
            return Err(FatalError::Catalog { partition, index, found: catalog, expected });
        }

        DiskError::catch(|| self.store.apply(&effects))
            .map_err(|error| FatalError::Disk { partition, index, error })?
            .map_err(|error| FatalError::Effects { partition, index, error })?;

        // If this node becomes the leader, its timestamps must follow its predecessor's (invariant 5).
        self.last_timestamp_us = self.last_timestamp_us.max(timestamp_us);
        self.committed = self.store.mark();
        self.drained = self.store.mark();

        // Drop the tables that a schema change replaced, because only the leader collects them later.
        drop(self.store.take_replaced());
        self.begin_block();

        let advance = self.take_watermark_advance();
        if !PlantedBug::UnpublishedHighWatermark.is_planted()
            && let Some(watermarks) = &self.watermarks
        {
            watermarks.publish(&advance);
        }

        Ok(())
    }

    /// Records the current catalog as the one that the next block starts with.
    fn begin_block(&mut self) {
        self.block_fingerprint = self.store.fingerprint();
    }

    fn install(&mut self, state: PartitionState) {
        if state.position.index > self.applied.index {
            self.switch_to(Partition::new(self.id, state));
        }
    }

    /// Replaces a follower's rows with a rebuilt copy. `partitions` is the node's partition count.
    ///
    /// # Panics
    ///
    /// Panics if the partition is serving, or if the copy has another log position.
    pub fn replace(&mut self, mut copy: Partition, partitions: u16) {
        assert!(!self.is_serving, "a leader's partition cannot be replaced");
        assert_eq!((copy.id, copy.applied.index), (self.id, self.applied.index), "the copy does not match");

        copy.store.set_partition(Ring::new(partitions).into(), self.id);
        copy.store.enforce_constraints(tollgate_procedures::sql::constraints::compile);
        self.switch_to(copy);
    }

    fn switch_to(&mut self, other: Partition) {
        *self = Partition {
            watermarks: self.watermarks.take(),
            digest_publisher: self.digest_publisher.take(),
            sessions_max: self.sessions_max,
            disk_rows_max: self.disk_rows_max,
            is_serving: self.is_serving,
            ..other
        };
        self.publish_all_high_watermarks();
    }

    /// Returns a read snapshot of the current rows. Its position is that of the last committed entry,
    /// although a leader's rows may include uncommitted writes.
    pub fn read_snapshot(&self) -> PositionedSnapshot {
        PositionedSnapshot {
            partition: self.id,
            position: self.applied,
            timestamp_us: self.last_timestamp_us,
            rows: self.store.freeze(),
        }
    }

    /// Takes a read snapshot and publishes it once its content has committed (invariant 9). Nothing is
    /// published if the node cannot provide the requested freshness. The visit must not write afterward.
    pub fn freeze(&mut self, freshness: Freshness, publish: Publish) {
        // A query that was queued before the leader epoch began would find the replicated tables empty.
        if freshness == Freshness::Latest && !self.store.can_read_replicated() {
            return;
        }

        if self.is_serving {
            let snapshot = self.read_snapshot();
            let publish = Box::new(move |position| publish(PositionedSnapshot { position, ..snapshot }));
            self.captures.push(Capture { freshness, publish });
        } else if freshness == Freshness::Local && !self.has_failed {
            // A follower's store contains only committed data.
            publish(self.read_snapshot());
        }
    }

    /// Like [`Partition::freeze`], for the next slice of a history table scan on the leader.
    pub fn freeze_slice(&mut self, cursor: &SliceCursor, publish: PublishSlice) {
        if self.is_serving {
            let slice = self.store.freeze_slice(cursor);
            let publish = Box::new(move |_| publish(slice));
            self.captures.push(Capture { freshness: Freshness::Local, publish });
        }
    }

    /// Makes all replicas compare digests of the current rows. Does nothing on a follower.
    pub fn request_digest(&mut self) {
        if self.is_serving
            && let Some(publish) = self.digest_publisher.clone()
        {
            // The request travels in a block, so force one even if nothing was written.
            self.record_transaction();
            self.needs_digest = true;
            self.freeze(Freshness::Local, publish);
        }
    }
}
