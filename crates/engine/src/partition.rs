//! One partition: its rows, its clock, and the undo records of its uncommitted transactions.
//!
//! The leader retains undo records until commit, so that it can roll back to the committed prefix if it is
//! deposed (invariant 2).

pub(crate) mod events;
pub(crate) mod ingest;

use crate::{
    block,
    call::PartitionId,
    engine::Freshness,
    expiry::{Expiry, ExpiryCounts, Retention},
    failure::{Failure, FailureKind},
    high_watermarks::{HighWatermarks, PartitionHighWatermarks, WatermarkAdvance},
    idempotency::{KeyHash, TablesInUse},
    round::RoundError,
};
use events::PartitionEvent;
use std::sync::Arc;
use tollgate_cluster::{
    consensus::{Digest, LeaderEpoch},
    replica::Position,
};
use tollgate_procedures::{
    builtin::{logs, streams},
    transaction::Decision,
};
use tollgate_registry::SharedRegistry;
use tollgate_schema::catalog::{Catalog, TableId};
use tollgate_storage::{
    EffectError, HistorySlice, ReadSnapshot, Savepoint, Store, replicated, tier::DiskError,
};

pub use tollgate_procedures::abort::panic_text;

/// An unrecoverable partition error. The process exits, because continuing would serve incorrect state.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    #[error("partition {partition}, log index {index}: {error}")]
    Block { partition: PartitionId, index: u64, error: block::BlockError },
    #[error("partition {partition}, log index {index}: {error}")]
    Effects { partition: PartitionId, index: u64, error: EffectError },
    #[error("partition {partition}, log index {index}: {error}")]
    Disk { partition: PartitionId, index: u64, error: DiskError },
    #[error("log index {index}: {error}")]
    Round { index: u64, error: RoundError },
    #[error(
        "partition {partition}, log index {index}: the block was written for a different schema \
         (fingerprint {found:#010x}, expected {expected:#010x})"
    )]
    Catalog { partition: PartitionId, index: u64, found: u32, expected: u32 },
}

/// The outcome of a call, for statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Committed(Decision),
    /// The call was a duplicate and received the stored reply.
    Duplicate,
    Aborted,
    Failed,
}

impl CallOutcome {
    pub(crate) fn from_failure(failure: &Failure) -> CallOutcome {
        match failure.kind {
            FailureKind::Aborted => CallOutcome::Aborted,
            _ => CallOutcome::Failed,
        }
    }
}

/// One partition's rows and their log position.
pub struct Partition {
    pub id: PartitionId,
    is_serving: bool,
    has_failed: bool,
    store: Store,
    /// The catalog that expiry and the high watermarks were last updated for.
    catalog: Arc<Catalog>,
    /// The fingerprint of the catalog that the next block starts with.
    block_fingerprint: u32,
    /// The number of transactions whose effects have not been drained.
    transactions: u32,
    /// Whether the replicas compare digests after those transactions.
    needs_digest: bool,
    /// The events to process before the partition is used.
    events: Vec<PartitionEvent>,
    /// The log position that `events` lead up to.
    events_end: Position,
    /// The end of the last committed block. Undo records reach back to this savepoint.
    committed: Savepoint,
    /// The end of the drained effects.
    drained: Savepoint,
    /// The position of the last committed entry applied to the store.
    applied: Position,
    last_timestamp_us: i64,
    pub(crate) captures: Vec<Capture>,
    expiry: Expiry,
    watermarks: Option<PartitionHighWatermarks>,
    /// Topic end offsets to publish with the next block, even if it does not write to those topics.
    unpublished_logs: Vec<logs::LogEnd>,
    /// The high watermarks of the transactions whose effects have not been drained.
    advance: WatermarkAdvance,
    /// See [`Partition::retain_sessions`].
    sessions_max: Option<u64>,
    /// The cached result of [`Partition::tables_in_use`].
    tables_in_use: Option<(LeaderEpoch, TablesInUse)>,
    /// The value of `limits.transaction_disk_rows`.
    pub disk_rows_max: u64,
    /// The receiver of the read snapshots that are used to compare replicas.
    pub digest_publisher: Option<Publish>,
}

/// A read snapshot of a partition at a log position.
pub struct PositionedSnapshot {
    pub partition: PartitionId,
    pub position: Position,
    pub timestamp_us: i64,
    pub rows: ReadSnapshot,
}

impl PositionedSnapshot {
    /// Computes a checksum of each table to compare replicas. Materialized views are skipped, because they
    /// are derived data.
    pub fn digest(&self) -> Digest {
        let tables = self.rows.catalog().tables.iter().zip(0..).filter(|(table, _)| !table.is_view());
        Digest {
            partition: u8::try_from(self.partition).expect("there are at most 256 partitions"),
            index: self.position.index,
            tables: tables
                .map(|(table, id)| (table.name.clone(), self.rows.lasting_digest(id, self.timestamp_us)))
                .collect(),
        }
    }
}

/// A callback that receives a read snapshot once its content has committed.
pub type Publish = Arc<dyn Fn(PositionedSnapshot) + Send + Sync>;

/// A callback that receives a history table slice once its content has committed, or `None` if the scan
/// cannot continue.
pub type PublishSlice = Box<dyn FnOnce(Option<HistorySlice>) + Send>;

/// A read snapshot of the leader, which must not be published before its content has committed.
pub(crate) struct Capture {
    pub freshness: Freshness,
    pub publish: Box<dyn FnOnce(Position) + Send>,
}

/// The committed state from which a partition starts: a snapshot, or an empty store.
pub struct PartitionState {
    pub store: Store,
    pub position: Position,
    pub timestamp_us: i64,
}

impl PartitionState {
    /// Creates the state that precedes the first log entry.
    pub fn empty(store: Store) -> PartitionState {
        PartitionState { store, position: Position { term: 0, index: 0 }, timestamp_us: 0 }
    }
}

impl Partition {
    /// Creates a partition from committed state. It accepts no calls until a leader epoch starts.
    pub fn new(id: PartitionId, state: PartitionState) -> Partition {
        let PartitionState { store, position, timestamp_us } = state;
        let committed = store.mark();
        let expiry = Expiry::new(store.catalog());

        Partition {
            id,
            is_serving: false,
            has_failed: false,
            catalog: store.catalog().clone(),
            block_fingerprint: store.fingerprint(),
            store,
            transactions: 0,
            needs_digest: false,
            events: Vec::new(),
            events_end: position,
            committed,
            drained: committed,
            applied: position,
            last_timestamp_us: timestamp_us,
            captures: Vec::new(),
            expiry,
            watermarks: None,
            unpublished_logs: Vec::new(),
            advance: WatermarkAdvance::default(),
            sessions_max: None,
            tables_in_use: None,
            disk_rows_max: 0,
            digest_publisher: None,
        }
    }

    /// Returns whether the partition accepts calls.
    pub fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Returns whether the store has stopped following the log. Until it is replaced, the partition runs no
    /// calls and provides no read snapshots.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records that the store lacks committed changes.
    pub fn fail(&mut self) {
        self.has_failed = true;
        self.is_serving = false;
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the store. After a logged write, call `record_transaction` or roll back.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    pub(crate) fn applied(&self) -> Position {
        self.applied
    }

    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    /// Returns the time of the latest transaction.
    pub fn last_timestamp_us(&self) -> i64 {
        self.last_timestamp_us
    }

    /// Assigns the next transaction's timestamp: `now_us`, adjusted to be strictly increasing (invariant 5).
    pub(crate) fn next_timestamp_us(&mut self, now_us: i64) -> i64 {
        self.last_timestamp_us = self.earliest_us(now_us);
        self.last_timestamp_us
    }

    /// Returns the timestamp that the next transaction would get.
    pub(crate) fn earliest_us(&self, now_us: i64) -> i64 {
        now_us.max(self.last_timestamp_us + 1)
    }

    /// Sets the number of replies to retain in `TOLLGATE_SESSIONS`, for the members of a cluster that read no
    /// other table. It is 0 if there are none. Until this is called, such rows are neither written nor
    /// converted.
    pub fn retain_sessions(&mut self, rows: u64) {
        self.sessions_max = Some(rows);
        self.forget_tables_in_use();
    }

    pub(crate) fn sessions_max(&self) -> Option<u64> {
        self.sessions_max
    }

    /// Returns the tables in which this partition may have replies for idempotency keys.
    #[inline]
    pub(crate) fn tables_in_use(&mut self, epoch: LeaderEpoch) -> TablesInUse {
        // Between two epochs, other leaders may have written.
        if let Some((known_epoch, tables)) = self.tables_in_use
            && known_epoch == epoch
        {
            return tables;
        }

        let tables = TablesInUse::of(&self.store, self.sessions_max);
        self.tables_in_use = Some((epoch, tables));
        tables
    }

    pub(crate) fn forget_tables_in_use(&mut self) {
        self.tables_in_use = None;
    }

    /// Keeps [`Partition::tables_in_use`] correct when a reply is stored under `hash`.
    pub(crate) fn before_reply(&mut self, hash: &KeyHash) {
        self.tables_in_use.take_if(|(_, tables)| !tables.contains(hash));
    }

    /// Rebinds the procedures if this partition has another catalog than `registry`. Returns whether it did.
    pub fn sync_registry(&self, registry: &SharedRegistry) -> bool {
        let catalog = self.store.catalog();
        let has_changed = !Arc::ptr_eq(catalog, registry.get().catalog()) && !catalog.tables.is_empty();
        if has_changed {
            registry.switch_catalog(&self.store);
        }

        has_changed
    }

    /// Deletes a bounded number of expired rows in a separate transaction. If `by_age` is false, only size
    /// limits apply.
    pub fn expire(&mut self, now_us: i64, by_age: bool, retention: &Retention, registry: &SharedRegistry) {
        if !self.is_serving() {
            return;
        }

        self.sync_catalog();
        self.expiry.sync_policies(registry.get().policies());
        let savepoint = self.store.mark();

        // Measure age by the wall clock. If the clock was set back, transaction time is still ahead of it and
        // would expire rows too early.
        if by_age {
            self.expiry.run(&mut self.store, now_us, retention);
        } else {
            self.expiry.trim_streams(&mut self.store, retention);
        }

        self.forget_tables_in_use();

        // An idle partition must not write a block on every tick.
        if self.store.mark() != savepoint {
            self.record_expiry(now_us);
        }
    }

    /// Deletes a bounded number of expired rows of [global tables](crate::expiry), in one transaction on all
    /// partitions.
    pub fn expire_global(partitions: &mut [&mut Partition], now_us: i64, registry: &SharedRegistry) {
        if !partitions.iter().all(|partition| partition.is_serving) {
            return;
        }

        let mut savepoints = Vec::new();
        let mut states = Vec::new();
        let mut stores = Vec::new();
        for partition in partitions.iter_mut() {
            partition.sync_catalog();
            partition.expiry.sync_policies(registry.get().policies());
            savepoints.push(partition.store.mark());
            states.push(&mut partition.expiry);
            stores.push(&mut partition.store);
        }

        let version = stores[0].replicated_version();
        Expiry::run_global(&mut states, &mut stores, now_us);

        // Reads in every partition must wait for a change to a replicated table to commit.
        let changed_replicated = stores[0].replicated_version() != version;
        for (partition, savepoint) in partitions.iter_mut().zip(savepoints) {
            if changed_replicated || partition.store.mark() != savepoint {
                partition.record_expiry(now_us);
            }
        }
    }

    /// Makes the replicated tables readable in all partitions, if they are serving. Call this at the start of
    /// a leader epoch.
    pub fn share_replicated(partitions: &mut [&mut Partition]) {
        if partitions.iter().all(|partition| partition.is_serving) {
            replicated::share(&mut Vec::from_iter(
                partitions.iter_mut().map(|partition| &mut partition.store),
            ));
        }
    }

    pub(crate) fn global_expiry_due_us(&self) -> i64 {
        self.expiry.global_due_us()
    }

    fn record_expiry(&mut self, now_us: i64) {
        self.next_timestamp_us(now_us);
        self.record_transaction();
    }

    /// Counts a transaction, which ensures that the leader proposes a block for this partition.
    pub fn record_transaction(&mut self) {
        if self.is_serving {
            self.transactions += 1;
        }
    }

    pub(crate) fn has_transactions(&self) -> bool {
        self.transactions > 0
    }

    fn has_uncommitted_writes(&self) -> bool {
        self.has_transactions() || self.drained != self.committed
    }

    pub(crate) fn needs_ticks(&self) -> bool {
        self.is_serving && self.expiry.needs_ticks()
    }

    pub fn high_watermarks(&self) -> Option<Arc<HighWatermarks>> {
        self.watermarks.as_ref().map(|watermarks| watermarks.shared.clone())
    }

    /// Updates expiry and the high watermarks if the catalog has changed.
    fn sync_catalog(&mut self) {
        if Arc::ptr_eq(&self.catalog, self.store.catalog()) {
            return;
        }

        self.catalog = self.store.catalog().clone();
        self.expiry.sync_catalog(&self.catalog);
        if let Some(watermarks) = &mut self.watermarks {
            watermarks.sync_catalog(&self.catalog);
            // The block may have written to topics before it changed the catalog.
            self.unpublished_logs = logs::watch(&mut self.store);
        }
    }

    /// Returns the stream and topic end offsets that changed since the last call.
    fn take_watermark_advance(&mut self) -> WatermarkAdvance {
        self.sync_catalog();
        let Some(watermarks) = &mut self.watermarks else { return WatermarkAdvance::default() };
        let mut logs = std::mem::take(&mut self.unpublished_logs);
        logs.extend(logs::take_changed_ends(&mut self.store));
        watermarks.take_advance(|stream| self.store.stream_bounds(stream).1, logs)
    }

    /// Starts publishing this partition's high watermarks to `shared`.
    ///
    /// # Panics
    ///
    /// Panics if the partition has uncommitted writes.
    pub fn attach_high_watermarks(&mut self, shared: Arc<HighWatermarks>) {
        assert!(!self.has_uncommitted_writes(), "the partition has uncommitted writes");
        self.watermarks = Some(PartitionHighWatermarks::new(shared, self.id, &self.catalog));
        self.publish_all_high_watermarks();
    }

    fn publish_all_high_watermarks(&mut self) {
        let Some(watermarks) = &mut self.watermarks else { return };
        watermarks.sync_catalog(&self.catalog);
        let logs = logs::watch(&mut self.store);
        let advance = watermarks.take_advance(|stream| self.store.stream_bounds(stream).1, logs);
        watermarks.publish(&advance);
    }

    /// Returns the expiry counts of each table with a TTL, excluding system tables.
    pub fn expired(&self) -> impl Iterator<Item = ExpiryCounts> {
        let catalog = self.store.catalog();
        self.expiry.expired().filter(|expired| !catalog.table(expired.table).is_internal())
    }

    /// Returns the ID, first offset and next offset of each stream that clients can read.
    pub fn streams(&self) -> Vec<(TableId, u64, u64)> {
        streams::listed(&self.store)
            .map(|(_, id)| {
                let (first, next) = self.store.stream_bounds(id);
                (id, first, next)
            })
            .collect()
    }
}
