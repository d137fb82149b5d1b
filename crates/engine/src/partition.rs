//! One partition: its rows, the block that is being filled and the blocks that are on their way.
//!
//! A state machine without IO: calls run here, and [`commit`] follows the replicated log. The leader runs
//! ahead of the commit, so:
//! - every reply, reads included, leaves only when the block its state came from is committed (invariant 1);
//! - undo is kept until then; a leader that loses its term rolls back to exactly the committed prefix
//!   (invariant 2);
//! - a reply waits on its (term, index): committed by a successor it is still sent, overwritten it becomes a
//!   definite "not applied";
//! - a new leader executes only after an entry of its own term is applied.
//!
//! Runs on: whatever thread holds the executor.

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
        "partition {partition}, log index {index}: the block was written for another schema \
         (fingerprint {found:#010x}, the rows have {expected:#010x})"
    )]
    Catalog { partition: PartitionId, index: u64, found: u32, expected: u32 },
    #[error("partition {partition}, log index {index}: {error}")]
    CatalogChange { partition: PartitionId, index: u64, error: CatalogChangeError },
}

/// What became of a call, for counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Committed(Decision),
    /// It had been done before: the stored reply was given.
    Repeated,
    /// It took long and was undone; nobody was answered, for it begins again.
    Interrupted,
    Aborted,
    Failed,
}

impl CallOutcome {
    pub(crate) fn of(failure: &Failure) -> CallOutcome {
        match failure.kind {
            FailureKind::Aborted => CallOutcome::Aborted,
            _ => CallOutcome::Failed,
        }
    }
}

/// One partition with the blocks that are not committed yet.
pub struct Partition {
    pub id: PartitionId,
    /// While calls may run here.
    tenure: Option<LeaderEpoch>,
    store: Store,
    /// For blocks of before catalogues were part of the data.
    legacy: Arc<LegacyCatalogs>,
    /// That expiry and readers go by.
    catalog: Arc<Catalog>,
    /// The catalogue that the open block begins with, and its fingerprint.
    block_catalog: (Arc<Catalog>, u32),
    open: OpenBlock,
    pending: VecDeque<PendingBlock>,
    /// Replies without a block of their own, by the proof of leadership that they wait for.
    reads: VecDeque<(u64, Replies)>,
    /// Ticks since the last tenure ended.
    idle_ticks: u32,
    /// Undo reaches back to here: the end of the last committed block.
    committed: Savepoint,
    /// The store holds what `pending` and `open` say, beyond the committed prefix.
    ahead: bool,
    /// The last committed entry that the rows have.
    applied: Position,
    last_timestamp_us: i64,
    freezes: Vec<PendingFreeze>,
    expiry: Expiry,
    ends: Option<PartitionHighWatermarks>,
    /// Ends of logs that go with the next block, whether it writes them or not.
    untold_logs: Vec<logs::LogEnd>,
    /// Sessions kept here, at most.
    pub sessions_max: u64,
    /// Takes the views that the nodes compare.
    pub comparer: Option<Publish>,
}

#[derive(Default)]
struct OpenBlock {
    replies: Replies,
    /// The encoded receipts of forwarded calls.
    receipts: Vec<u8>,
    transactions: u32,
    /// The nodes compare their copies behind it.
    is_compared: bool,
}

struct PendingBlock {
    position: Position,
    end: Savepoint,
    /// Streams and logs that it makes longer.
    grown: WatermarkAdvance,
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
    /// Reads all rows. Views are left out: they are made of the others.
    pub fn digest(&self) -> Digest {
        let tables = self.rows.catalog().tables.iter().zip(0..).filter(|(table, _)| !table.is_view());
        Digest {
            partition: u8::try_from(self.partition).expect("there are at most 256 partitions"),
            index: self.position.index,
            tables: tables.map(|(table, id)| (table.name.clone(), self.rows.table_digest(id))).collect(),
        }
    }
}

/// Takes a frozen view once it is committed.
pub type Publish = Arc<dyn Fn(PositionedSnapshot) + Send + Sync>;

/// Takes a slice of a history once it is committed; `None`: its walk can't go on.
pub type PublishSlice = Box<dyn FnOnce(Option<HistorySlice>) + Send>;

struct PendingFreeze {
    /// Of the last block that its rows have.
    index: u64,
    publish: Box<dyn FnOnce() + Send>,
    /// The proof of leadership that it still waits for.
    proof: Option<u64>,
}

/// Committed rows of a partition: those of a snapshot, or none before the first entry.
pub struct PartitionState {
    pub store: Store,
    pub position: Position,
    pub timestamp_us: i64,
}

impl PartitionState {
    /// Before the first entry of the log.
    pub fn empty(store: Store) -> PartitionState {
        PartitionState { store, position: Position { term: 0, index: 0 }, timestamp_us: 0 }
    }
}

impl Partition {
    pub fn new(id: PartitionId, state: PartitionState, legacy: Arc<LegacyCatalogs>) -> Partition {
        let PartitionState { store, position, timestamp_us } = state;
        let committed = store.mark();
        let expiry = Expiry::new(store.catalog());
        Partition {
            id,
            tenure: None,
            legacy,
            catalog: store.catalog().clone(),
            block_catalog: (store.catalog().clone(), store.fingerprint()),
            store,
            open: OpenBlock::default(),
            pending: VecDeque::new(),
            reads: VecDeque::new(),
            idle_ticks: 0,
            committed,
            ahead: false,
            applied: position,
            last_timestamp_us: timestamp_us,
            freezes: Vec::new(),
            expiry,
            ends: None,
            untold_logs: Vec::new(),
            sessions_max: limits::SESSIONS_MAX,
            comparer: None,
        }
    }

    /// Whether calls may run here now.
    pub fn serves(&self) -> bool {
        self.tenure.is_some()
    }

    pub(crate) fn tenure(&self) -> Option<LeaderEpoch> {
        self.tenure
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// For transactions over all partitions; whoever takes it calls [`Partition::joined`] or rolls back.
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

    /// The next transaction's time: the clock's, but strictly increasing (invariant 5).
    pub(crate) fn next_timestamp_us(&mut self, now_us: i64) -> i64 {
        self.last_timestamp_us = self.earliest_us(now_us);
        self.last_timestamp_us
    }

    /// The time that the next transaction would get.
    pub(crate) fn earliest_us(&self, now_us: i64) -> i64 {
        now_us.max(self.last_timestamp_us + 1)
    }

    /// Whether nothing of it is on its way to the log or to a caller.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending.is_empty() && self.reads.is_empty() && !self.has_block() && self.open.replies.is_empty()
    }

    /// Runs one call and keeps its reply with the open block. `running`: where those who watch it see it.
    pub(crate) fn run(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
        running: &CallTracker,
    ) -> CallOutcome {
        if let Some(ran) = self.repeat(registered, batch, call) {
            return ran;
        }
        let timestamp_us = self.next_timestamp_us(now_us);
        let mark = self.store.mark();
        let start = response::begin_success(&mut self.open.replies.bytes);
        self.store.allow_only_deletes(batch.allows_only_deletes(registered));
        let outcome = self.execute(registered, batch.parameters(call), timestamp_us, running);
        let outcome = outcome.and_then(|(tables, decision)| {
            response::end_success(&mut self.open.replies.bytes, start, call.handle, tables);
            reserve_reply(batch, self.open.replies.bytes.len() - start)?;
            if call.identity.is_none() {
                return Ok(decision);
            }
            let reply = self.open.replies.bytes.split_off(start);
            self.keep_session(registered, batch, call, &reply, timestamp_us)?;
            self.open.replies.bytes.extend_from_slice(&reply);
            Ok(decision)
        });
        match outcome {
            Ok(decision) => {
                self.open.replies.close_frame(&batch.sink, batch.received_us);
                let wrote = self.store.mark() != mark;
                self.open.transactions += u32::from(wrote);
                self.ahead |= wrote;
                CallOutcome::Committed(decision)
            }
            Err(abort) => {
                // The error may name a table that goes with the transaction.
                let catalog = self.store.catalog().clone();
                self.store.rollback_to(mark);
                self.open.replies.bytes.truncate(start);
                if begins_again(&abort, running) {
                    return CallOutcome::Interrupted;
                }
                let failure = Failure::of(abort, &catalog);
                fail(&mut self.open.replies, batch, call, failure)
            }
        }
    }

    /// Runs a procedure's code: how many result tables it appended to the open replies, and what it decided.
    /// After an error its writes and what it appended are still there, to be undone.
    #[inline]
    fn execute(
        &mut self,
        registered: &RegisteredProcedure,
        parameters: &[u8],
        timestamp_us: i64,
        running: &CallTracker,
    ) -> Result<(u16, Decision), Abort> {
        let Code::Single(code) = &registered.procedure.code else {
            unreachable!("the front end sends only procedures of one partition here")
        };
        let mark = self.store.mark();
        self.store.guard(Scope::One);
        self.store.guard_tokens(registered.token_columns.as_ref());
        let number = running.begin(Some(self.id), registered.id);
        let tx = Tx::new(&mut self.store, &registered.tables, timestamp_us, timestamp_us as u64)
            .in_partition(self.id.into());
        let mut tx = tx.interrupted_by(&running.interrupt, number).asking(registered.rule_evaluator());
        let mut results = Results::new(&mut self.open.replies.bytes);
        // A panic is a bug of one procedure: it must not take the partition down with it.
        let outcome = catch_unwind(AssertUnwindSafe(|| code(&mut tx, parameters, &mut results)));
        running.over();
        let (count, decision) = (results.tables(), tx.decision());
        let refused = self.store.unguard();
        match outcome {
            // The procedure may have wrapped the error, but its caller has to learn that a retry can succeed.
            _ if matches!(refused, Some(WriteError::NoSpace)) => {}
            Ok(Ok(())) if registered.procedure.read_only && self.store.mark() != mark => {
                return Err(Abort::Internal("a read-only procedure wrote".to_string()));
            }
            Ok(outcome) => outcome?,
            Err(panic) => return Err(abort_of_panic(&*panic, running)),
        }
        check_effect_bytes(self.store.effect_bytes())?;
        refused.map_or(Ok((count, decision)), |error| Err(Abort::Write(error)))
    }

    /// Answers a call that was done before, or whose identity another call has. What only reads may run
    /// again.
    #[inline]
    pub(crate) fn repeat(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
    ) -> Option<CallOutcome> {
        let key = batch.identity(call).filter(|_| !registered.procedure.read_only)?;
        let replies = &mut self.open.replies;
        match idempotency::find(&self.store, &registered.procedure.name, key, batch.parameters(call)) {
            KeyState::Nothing => None,
            KeyState::Reply(reply) => {
                reply.write(&mut replies.bytes, call.handle);
                replies.close_frame(&batch.sink, batch.received_us);
                batch.sink.repeated(call.handle);
                Some(CallOutcome::Repeated)
            }
            KeyState::OtherCall => {
                let failure = Failure::new(FailureKind::KeyReused, idempotency::REUSED);
                Some(fail(replies, batch, call, failure))
            }
        }
    }

    /// Keeps the reply to a call that had an identity, as a part of its transaction.
    pub(crate) fn keep_session(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        reply: &[u8],
        timestamp_us: i64,
    ) -> Result<(), Abort> {
        let Some(key) = batch.identity(call).filter(|_| !registered.procedure.read_only) else {
            return Ok(());
        };
        if PlantedBug::SecondRun.is_planted() {
            return Ok(());
        }
        let (procedure, parameters) = (registered.procedure.name.as_str(), batch.parameters(call));
        let done = CommittedCall { procedure, key, parameters, timestamp_us };
        idempotency::keep(&mut self.store, done, reply, self.sessions_max)
            .map_err(|error| Abort::Row(format!("the reply can't be kept for the idempotency key: {error}")))
    }

    /// Lets go what is old, a bounded number of rows, as a transaction of its own.
    pub(crate) fn expire(&mut self, registry: &Registry, now_us: i64, by_age: bool, keep: &Retention) {
        if !self.serves() {
            return;
        }
        self.follow_catalog();
        let mark = self.store.mark();
        // Age is measured by the clock, because transaction time stays ahead after the clock was set back.
        match by_age {
            true => self.expiry.run(&mut self.store, registry, now_us, keep),
            false => self.expiry.trim_streams(&mut self.store, keep),
        }
        if self.store.mark() != mark {
            self.next_timestamp_us(now_us);
            self.joined();
        }
    }

    /// A transaction over several partitions changed rows here.
    pub fn joined(&mut self) {
        self.open.transactions += 1;
        self.ahead = true;
    }

    /// Where replies to calls that ran elsewhere on this partition's state wait with the open block.
    pub(crate) fn open_replies(&mut self) -> &mut Replies {
        &mut self.open.replies
    }

    pub(crate) fn open_receipts(&self) -> &[u8] {
        &self.open.receipts
    }

    pub(crate) fn open_replies_and_receipts(&mut self) -> (&Replies, &mut Vec<u8>) {
        (&self.open.replies, &mut self.open.receipts)
    }

    /// Effects and receipts in the open block, in bytes.
    pub(crate) fn open_effect_bytes(&self) -> usize {
        self.store.effect_bytes() + self.open.receipts.len()
    }

    /// Expiry and readers go by the tables that there are now.
    fn follow_catalog(&mut self) {
        if Arc::ptr_eq(&self.catalog, self.store.catalog()) {
            return;
        }
        self.catalog = self.store.catalog().clone();
        self.expiry.follow(&self.catalog);
        if let Some(ends) = &mut self.ends {
            ends.follow(&self.catalog);
            // The block that changed the catalogue may have written logs before it did.
            self.untold_logs = logs::watch(&mut self.store);
        }
    }

    /// Streams and logs whose ends changed since this was last asked.
    fn grown(&mut self) -> WatermarkAdvance {
        self.follow_catalog();
        let Some(ends) = &mut self.ends else { return WatermarkAdvance::default() };
        let mut logs = std::mem::take(&mut self.untold_logs);
        logs.extend(logs::written(&mut self.store));
        ends.grown(|stream| self.store.stream_bounds(stream).1, logs)
    }

    /// From now on the committed ends of streams and logs are told there. Everything here must be committed.
    pub fn tell_high_watermarks(&mut self, shared: Arc<HighWatermarks>) {
        assert!(!self.ahead && self.open.transactions == 0, "what is not committed is not told");
        self.ends = Some(PartitionHighWatermarks::new(shared, self.id, &self.catalog));
        self.tell_all_high_watermarks();
    }

    fn tell_all_high_watermarks(&mut self) {
        let Some(ends) = &mut self.ends else { return };
        ends.follow(&self.catalog);
        let logs = logs::watch(&mut self.store);
        let grown = ends.grown(|stream| self.store.stream_bounds(stream).1, logs);
        ends.tell(&grown);
    }

    /// What expiry did to each table with a TTL, but for the server's own.
    pub fn expired(&self) -> impl Iterator<Item = ExpiryCounts> {
        let catalog = self.store.catalog();
        self.expiry.expired().filter(|expired| !catalog.table(expired.table).is_internal())
    }

    /// First and next offset of each stream.
    pub fn streams(&self) -> Vec<(TableId, u64, u64)> {
        let tables = self.store.catalog().tables.iter().zip(0..);
        let streams = tables.filter(|(def, _)| def.is_clients_stream());
        streams
            .map(|(_, id)| {
                let (first, next) = self.store.stream_bounds(id);
                (id, first, next)
            })
            .collect()
    }

    /// Whether the open block must be cut now, whatever the log is doing.
    pub(crate) fn is_full(&self) -> bool {
        self.open_effect_bytes() >= limits::BLOCK_EFFECT_BYTES_MAX
    }
}

/// Refuses a call whose changes the log could not take.
#[inline]
pub(crate) fn check_effect_bytes(bytes: usize) -> Result<(), Abort> {
    const MIB: usize = limits::CALL_EFFECT_BYTES_MAX >> 20;
    if bytes <= limits::CALL_EFFECT_BYTES_MAX {
        return Ok(());
    }
    Err(Abort::user(format!(
        "the call changes more than {MIB} MiB in all partitions together: do it in parts"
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

/// What a panic of a procedure's code means.
pub(crate) fn abort_of_panic(panic: &(dyn std::any::Any + Send), running: &CallTracker) -> Abort {
    if panic.is::<Interrupted>() {
        return Abort::Interrupted(running.reason());
    }
    Abort::Internal(panic_text(panic))
}

/// Whether a call that was undone is not answered, for it took long among others and begins again alone.
pub(crate) fn begins_again(abort: &Abort, running: &CallTracker) -> bool {
    matches!(abort, Abort::Interrupted(_)) && !running.is_alone()
}

/// Keeps the reply to a call that was rolled back.
#[cold]
pub(crate) fn fail(replies: &mut Replies, batch: &Batch, call: &Call, mut failure: Failure) -> CallOutcome {
    if let (FailureKind::NoSpace, Some(shortage)) = (failure.kind, &batch.shortage) {
        failure = Failure::no_space(shortage);
    }
    let outcome = CallOutcome::of(&failure);
    replies.fail(batch, call, failure);
    outcome
}
