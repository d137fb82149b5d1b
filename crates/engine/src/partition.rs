//! The state machine of one partition: its rows, its open block and its uncommitted blocks.
//!
//! This module runs calls, and `commit` processes events from the replicated log. The leader executes calls
//! before earlier ones have committed, which requires these rules (see `docs/internals/invariants.md`):
//!
//! - A reply, even to a read, is sent only after the state that it depends on has committed (invariant 1).
//! - Undo records are retained until commit. A deposed leader rolls back to the committed prefix (invariant
//!   2).
//! - Each reply waits for the term and index of its entry. If a successor commits the entry, the reply is
//!   still sent. If the entry is overwritten, the call fails as "not applied".
//! - A new leader executes calls only after it has applied an entry of its own term.

pub(crate) mod commit;
pub(crate) mod ingest;

use crate::{
    block,
    call::{Batch, Call, PartitionId},
    expiry::{Expiry, ExpiryCounts, Retention},
    failure::{Failure, FailureKind},
    high_watermarks::{HighWatermarks, PartitionHighWatermarks, WatermarkAdvance},
    idempotency::{self, CommittedCall, KeyState},
    limits,
    replies::Replies,
    round::RoundError,
    running::CallTracker,
};
use tollgate_cluster::{
    consensus::{Digest, LeaderEpoch},
    planted_bug::PlantedBug,
    replica::Position,
};
use tollgate_procedures::{
    Abort, Results, Tx, builtin::logs, interrupt::Interrupted, procedure::Code, transaction::Decision,
};
use tollgate_registry::{Registry, registry::RegisteredProcedure};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    codec::response,
    fingerprint::LegacyCatalogs,
};
use tollgate_storage::{
    CatalogChangeError, EffectError, HistorySlice, ReadSnapshot, Savepoint, Scope, Store, WriteError,
};

pub(crate) use ingest::Observer;

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};
pub use tollgate_procedures::abort::panic_text;

/// An unrecoverable partition error. The process exits, because continuing would serve incorrect state.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    #[error("partition {partition}, log index {index}: {error}")]
    Block { partition: PartitionId, index: u64, error: block::BlockError },
    #[error("partition {partition}, log index {index}: {error}")]
    Effects { partition: PartitionId, index: u64, error: EffectError },
    #[error("log index {index}: {error}")]
    Round { index: u64, error: RoundError },
    #[error(
        "partition {partition}, log index {index}: the block was written for a different schema \
         (fingerprint {found:#010x}, expected {expected:#010x})"
    )]
    Catalog { partition: PartitionId, index: u64, found: u32, expected: u32 },
    #[error("partition {partition}, log index {index}: {error}")]
    CatalogChange { partition: PartitionId, index: u64, error: CatalogChangeError },
}

/// The outcome of a call, for statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Committed(Decision),
    /// The call was a duplicate and received the stored reply.
    Duplicate,
    /// The call ran too long and was rolled back. It gets no reply yet, because it will be restarted.
    Interrupted,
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

/// One partition's rows and uncommitted blocks.
pub struct Partition {
    pub id: PartitionId,
    /// The current leader epoch, or `None` if the partition does not accept calls.
    leader_epoch: Option<LeaderEpoch>,
    store: Store,
    /// Catalogs for blocks written before the catalog was stored with the data.
    legacy: Arc<LegacyCatalogs>,
    /// The catalog that expiry and the high watermarks were last updated for.
    catalog: Arc<Catalog>,
    /// The catalog at the start of the open block, and its fingerprint.
    block_catalog: (Arc<Catalog>, u32),
    open: OpenBlock,
    pending: VecDeque<PendingBlock>,
    /// Replies to read-only calls, each with the read index request that it waits for.
    reads: VecDeque<(u64, Replies)>,
    /// Ticks spent waiting for pending blocks since the leader epoch ended.
    idle_ticks: u32,
    /// The end of the last committed block. Undo records reach back to this savepoint.
    committed: Savepoint,
    /// Whether the store contains the uncommitted effects of `pending` and `open`.
    has_uncommitted_writes: bool,
    /// The position of the last committed entry applied to the store.
    applied: Position,
    last_timestamp_us: i64,
    freezes: Vec<PendingFreeze>,
    expiry: Expiry,
    watermarks: Option<PartitionHighWatermarks>,
    /// Topic end offsets to publish with the next block, even if it does not write to those topics.
    unpublished_logs: Vec<logs::LogEnd>,
    /// Maximum number of idempotency sessions.
    pub sessions_max: u64,
    /// The receiver of the read snapshots that are used to compare replicas.
    pub digest_publisher: Option<Publish>,
}

#[derive(Default)]
struct OpenBlock {
    replies: Replies,
    /// The encoded receipts of forwarded calls.
    receipts: Vec<u8>,
    transactions: u32,
    /// Whether the replicas compare digests after this block.
    needs_digest: bool,
}

struct PendingBlock {
    position: Position,
    end: Savepoint,
    /// The high watermarks to publish on commit.
    advance: WatermarkAdvance,
    replies: Replies,
}

/// A read snapshot of a partition at a log position.
pub struct PositionedSnapshot {
    pub partition: PartitionId,
    pub position: Position,
    pub timestamp_us: i64,
    pub rows: ReadSnapshot,
}

impl PositionedSnapshot {
    /// Computes a checksum of each table by reading all rows. Materialized views are skipped, because they
    /// are derived data.
    pub fn digest(&self) -> Digest {
        let tables = self.rows.catalog().tables.iter().zip(0..).filter(|(table, _)| !table.is_view());
        Digest {
            partition: u8::try_from(self.partition).expect("there are at most 256 partitions"),
            index: self.position.index,
            tables: tables.map(|(table, id)| (table.name.clone(), self.rows.table_digest(id))).collect(),
        }
    }
}

/// A callback that receives a read snapshot once its content has committed.
pub type Publish = Arc<dyn Fn(PositionedSnapshot) + Send + Sync>;

/// A callback that receives a history table slice once its content has committed, or `None` if the scan
/// cannot continue.
pub type PublishSlice = Box<dyn FnOnce(Option<HistorySlice>) + Send>;

/// A read snapshot that is waiting to be published.
struct PendingFreeze {
    /// The log index of the last block in the snapshot.
    index: u64,
    publish: Box<dyn FnOnce() + Send>,
    /// The read index request that must be confirmed first, if any.
    read_ticket: Option<u64>,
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
    pub fn new(id: PartitionId, state: PartitionState, legacy: Arc<LegacyCatalogs>) -> Partition {
        let PartitionState { store, position, timestamp_us } = state;
        let committed = store.mark();
        let expiry = Expiry::new(store.catalog());
        Partition {
            id,
            leader_epoch: None,
            legacy,
            catalog: store.catalog().clone(),
            block_catalog: (store.catalog().clone(), store.fingerprint()),
            store,
            open: OpenBlock::default(),
            pending: VecDeque::new(),
            reads: VecDeque::new(),
            idle_ticks: 0,
            committed,
            has_uncommitted_writes: false,
            applied: position,
            last_timestamp_us: timestamp_us,
            freezes: Vec::new(),
            expiry,
            watermarks: None,
            unpublished_logs: Vec::new(),
            sessions_max: limits::SESSIONS_MAX,
            digest_publisher: None,
        }
    }

    /// Returns whether the partition accepts calls.
    pub fn is_serving(&self) -> bool {
        self.leader_epoch.is_some()
    }

    pub(crate) fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.leader_epoch
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the store, for multi-partition transactions. After writing, call `record_transaction` or roll
    /// back.
    pub(crate) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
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

    /// Returns whether the partition has no uncommitted blocks and no pending replies.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending.is_empty() && self.reads.is_empty() && !self.has_block() && self.open.replies.is_empty()
    }

    /// Runs one call and queues its reply with the open block. `running` exposes the call to the watchdog.
    pub(crate) fn run(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
        running: &CallTracker,
    ) -> CallOutcome {
        if let Some(outcome) = self.deduplicate(registered, batch, call) {
            return outcome;
        }
        let timestamp_us = self.next_timestamp_us(now_us);
        let savepoint = self.store.mark();
        let start = response::begin_success(&mut self.open.replies.bytes);
        self.store.allow_only_deletes(batch.allows_only_deletes(registered));
        let outcome = self.execute(registered, batch.parameters(call), timestamp_us, running);
        let outcome = outcome.and_then(|(tables, decision)| {
            response::end_success(&mut self.open.replies.bytes, start, call.handle, tables);
            reserve_reply(batch, self.open.replies.bytes.len() - start)?;
            if call.idempotency_key.is_none() {
                return Ok(decision);
            }
            let reply = self.open.replies.bytes.split_off(start);
            self.store_session(registered, batch, call, &reply, timestamp_us)?;
            self.open.replies.bytes.extend_from_slice(&reply);
            Ok(decision)
        });
        match outcome {
            Ok(decision) => {
                self.open.replies.close_frame(&batch.sink, batch.received_us);
                let wrote = self.store.mark() != savepoint;
                self.open.transactions += u32::from(wrote);
                self.has_uncommitted_writes |= wrote;
                CallOutcome::Committed(decision)
            }
            Err(abort) => {
                // Save the catalog, because the error may refer to a table that the rollback removes.
                let catalog = self.store.catalog().clone();
                self.store.rollback_to(savepoint);
                self.open.replies.bytes.truncate(start);
                if will_restart(&abort, running) {
                    return CallOutcome::Interrupted;
                }
                let failure = Failure::from_abort(abort, &catalog);
                fail(&mut self.open.replies, batch, call, failure)
            }
        }
    }

    /// Runs a procedure. Returns the number of result tables appended to the open replies, and the decision.
    /// On error, the caller must roll back the writes and discard those tables.
    #[inline]
    fn execute(
        &mut self,
        registered: &RegisteredProcedure,
        parameters: &[u8],
        timestamp_us: i64,
        running: &CallTracker,
    ) -> Result<(u16, Decision), Abort> {
        let Code::Single(code) = &registered.procedure.code else {
            unreachable!("the front end routes only single-partition procedures here")
        };
        let savepoint = self.store.mark();
        self.store.guard(Scope::One);
        self.store.guard_tokens(registered.token_columns.as_ref());
        let number = running.begin(Some(self.id), registered.id);
        let tx = Tx::new(&mut self.store, &registered.tables, timestamp_us, timestamp_us as u64)
            .in_partition(self.id.into());
        let mut tx = tx.interrupted_by(&running.interrupt, number).with_policy(registered.rule_evaluator());
        let mut results = Results::new(&mut self.open.replies.bytes);
        // A panic in one procedure must not take down the partition.
        let outcome = catch_unwind(AssertUnwindSafe(|| code(&mut tx, parameters, &mut results)));
        running.finish();
        let (count, decision) = (results.tables(), tx.decision());
        let violation = self.store.unguard();
        match outcome {
            // Report `NoSpace` even if the procedure returned a different error, so that the client knows
            // that a retry can succeed.
            _ if matches!(violation, Some(WriteError::NoSpace)) => {}
            Ok(Ok(())) if registered.procedure.read_only && self.store.mark() != savepoint => {
                return Err(Abort::Internal("a read-only procedure attempted a write".to_string()));
            }
            Ok(outcome) => outcome?,
            Err(panic) => return Err(abort_from_panic(&*panic, running)),
        }
        check_effect_bytes(self.store.effect_bytes())?;
        violation.map_or(Ok((count, decision)), |error| Err(Abort::Write(error)))
    }

    /// Queues the stored reply or a key conflict if the call's idempotency key was already used. Returns
    /// `None` if the call should run. Read-only calls always run.
    #[inline]
    pub(crate) fn deduplicate(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
    ) -> Option<CallOutcome> {
        let key = batch.idempotency_key(call).filter(|_| !registered.procedure.read_only)?;
        let replies = &mut self.open.replies;
        match idempotency::find(&self.store, &registered.procedure.name, key, batch.parameters(call)) {
            KeyState::Unused => None,
            KeyState::Reply(reply) => {
                reply.write(&mut replies.bytes, call.handle);
                replies.close_frame(&batch.sink, batch.received_us);
                batch.sink.on_duplicate(call.handle);
                Some(CallOutcome::Duplicate)
            }
            KeyState::Conflict => {
                let failure = Failure::new(FailureKind::KeyReused, idempotency::REUSED);
                Some(fail(replies, batch, call, failure))
            }
        }
    }

    /// Stores the reply to a call with an idempotency key, as part of the call's transaction.
    pub(crate) fn store_session(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        reply: &[u8],
        timestamp_us: i64,
    ) -> Result<(), Abort> {
        let Some(key) = batch.idempotency_key(call).filter(|_| !registered.procedure.read_only) else {
            return Ok(());
        };
        if PlantedBug::DuplicateExecution.is_planted() {
            return Ok(());
        }
        let (procedure, parameters) = (registered.procedure.name.as_str(), batch.parameters(call));
        let committed_call = CommittedCall { procedure, key, parameters, timestamp_us };
        idempotency::store_reply(&mut self.store, committed_call, reply, self.sessions_max)
            .map_err(|error| Abort::Row(format!("cannot store the reply for the idempotency key: {error}")))
    }

    /// Deletes a bounded number of expired rows in a separate transaction.
    pub(crate) fn expire(&mut self, registry: &Registry, now_us: i64, by_age: bool, retention: &Retention) {
        if !self.is_serving() {
            return;
        }
        self.sync_catalog();
        let savepoint = self.store.mark();
        // Measure age by the wall clock. If the clock was set back, transaction time is still ahead of it and
        // would expire rows too early.
        match by_age {
            true => self.expiry.run(&mut self.store, registry, now_us, retention),
            false => self.expiry.trim_streams(&mut self.store, retention),
        }
        if self.store.mark() != savepoint {
            self.next_timestamp_us(now_us);
            self.record_transaction();
        }
    }

    /// Counts a transaction in the open block, which ensures that the block is proposed.
    pub fn record_transaction(&mut self) {
        self.open.transactions += 1;
        self.has_uncommitted_writes = true;
    }

    /// Returns the replies that are queued with the open block.
    pub(crate) fn open_replies(&mut self) -> &mut Replies {
        &mut self.open.replies
    }

    pub(crate) fn open_receipts(&self) -> &[u8] {
        &self.open.receipts
    }

    pub(crate) fn open_replies_and_receipts(&mut self) -> (&Replies, &mut Vec<u8>) {
        (&self.open.replies, &mut self.open.receipts)
    }

    /// Returns the size of the effects and receipts in the open block.
    pub(crate) fn open_effect_bytes(&self) -> usize {
        self.store.effect_bytes() + self.open.receipts.len()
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
        assert!(
            !self.has_uncommitted_writes && self.open.transactions == 0,
            "the partition has uncommitted writes"
        );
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
        let tables = self.store.catalog().tables.iter().zip(0..);
        let streams = tables.filter(|(def, _)| def.is_user_stream());
        streams
            .map(|(_, id)| {
                let (first, next) = self.store.stream_bounds(id);
                (id, first, next)
            })
            .collect()
    }

    /// Returns whether the open block must be cut, even if the log is busy.
    pub(crate) fn is_full(&self) -> bool {
        self.open_effect_bytes() >= limits::BLOCK_EFFECT_BYTES_MAX
    }
}

/// Rejects a call whose effects are too large for the log.
#[inline]
pub(crate) fn check_effect_bytes(bytes: usize) -> Result<(), Abort> {
    const MIB: usize = limits::CALL_EFFECT_BYTES_MAX >> 20;
    if bytes <= limits::CALL_EFFECT_BYTES_MAX {
        return Ok(());
    }
    Err(Abort::user(format!(
        "the call changes more than {MIB} MiB across all partitions; split it into smaller calls"
    )))
}

/// Rejects a call if there is no memory for its reply. Small pipelined calls can have very large replies.
#[inline]
pub(crate) fn reserve_reply(batch: &Batch, bytes: usize) -> Result<(), Abort> {
    if bytes <= limits::UNRESERVED_REPLY_BYTES_MAX {
        return Ok(());
    }
    batch.sink.reserve_reply(bytes).map_err(Abort::Statement)
}

/// Converts a procedure's panic payload into an [`Abort`].
pub(crate) fn abort_from_panic(panic: &(dyn std::any::Any + Send), running: &CallTracker) -> Abort {
    if panic.is::<Interrupted>() {
        return Abort::Interrupted(running.reason());
    }
    Abort::Internal(panic_text(panic))
}

/// Returns whether an aborted call was interrupted while running inline, and will be restarted as a long
/// call.
pub(crate) fn will_restart(abort: &Abort, running: &CallTracker) -> bool {
    matches!(abort, Abort::Interrupted(_)) && !running.is_isolated()
}

/// Queues the failure reply for a call that was rolled back.
#[cold]
pub(crate) fn fail(replies: &mut Replies, batch: &Batch, call: &Call, mut failure: Failure) -> CallOutcome {
    if let (FailureKind::NoSpace, Some(shortage)) = (failure.kind, &batch.shortage) {
        failure = Failure::no_space(shortage);
    }
    let outcome = CallOutcome::from_failure(&failure);
    replies.fail(batch, call, failure);
    outcome
}
