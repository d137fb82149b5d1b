//! The deterministic core of one executor, which runs calls on the partitions that the executor owns.
//!
//! Its inputs are batches of calls, events from the replicated log and the current time. Its outputs are
//! replies and rounds to propose. It performs no I/O, so the server and the simulator run the same code.
//!
//! To *cut* a block is to close it and propose it to the log.

mod forwarded;
mod multi_partition;

use crate::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, Target},
    counters::{Counters, Sample},
    expiry::Retention,
    failure::{Failure, FailureKind},
    limits,
    long_calls::{LongCalls, ShortProcedures},
    partition::{
        CallOutcome, FatalError, Observer, Partition, PartitionState, Publish, PublishSlice,
        commit::PartitionEvent,
    },
    prefetch::{Prefetcher, UpcomingCall},
    replies::ReplyBatcher,
    round::{self, RoundWriter},
    running::CallTracker,
};
use std::{collections::VecDeque, sync::Arc};
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent, ReadIndexTicket, ReplicatedLog},
    replica::{CommittedEntry, EntryKind},
};
use tollgate_registry::{Registry, SharedRegistry, registry::RegisteredProcedure};
use tollgate_schema::ring::Ring;
use tollgate_storage::{ReplacedTables, SliceCursor};

/// The partitions of one executor, with their pending replies.
pub struct Engine {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    /// Indexed by partition ID. `None` for partitions that this engine does not currently hold.
    partitions: Vec<Option<Partition>>,
    /// Log indexes of the uncommitted rounds that this engine proposed.
    rounds: VecDeque<u64>,
    /// Total size of the effects in the open blocks. Valid only during [`Engine::run`].
    round_bytes: usize,
    reply_batcher: ReplyBatcher,
    pub counters: Counters,
    stopwatch: Option<Stopwatch>,
    running: Arc<CallTracker>,
    /// If `None`, every call runs inline, however long it takes.
    long_calls: Option<LongCalls>,
    /// The events that each partition missed while it was detached for a long call.
    missed: Vec<Vec<PartitionEvent>>,
}

/// A long call and a temporary engine that holds the partitions it needs, to be run on another thread.
pub struct LongCallRun {
    pub engine: Engine,
    pub call: Batch,
}

/// A monotonic clock in nanoseconds, supplied by the caller and used only for statistics.
pub type Stopwatch = fn() -> u64;

/// The required freshness of a read snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Includes every write that any node has acknowledged. Only the leader can provide this.
    Latest,
    /// Includes the writes that this node knows to be committed.
    Local,
}

impl Engine {
    /// Creates an engine. `partitions` is indexed by partition ID, with `None` for those of other executors.
    ///
    /// # Panics
    ///
    /// Panics if its length differs from the ring's partition count.
    pub fn new(
        registry: Arc<SharedRegistry>,
        ring: Arc<Ring>,
        mut partitions: Vec<Option<Partition>>,
    ) -> Engine {
        assert_eq!(partitions.len(), usize::from(ring.partitions()), "expected one slot per partition");
        let counters = Counters::new(registry.get().procedures().len());
        for partition in partitions.iter_mut().flatten() {
            let id = partition.id;
            partition.store_mut().set_partition(ring.clone(), id);
        }
        let missed = partitions.iter().map(|_| Vec::new()).collect();
        Engine {
            registry,
            ring,
            partitions,
            rounds: VecDeque::new(),
            round_bytes: 0,
            reply_batcher: ReplyBatcher::default(),
            counters,
            stopwatch: None,
            running: Arc::default(),
            long_calls: None,
            missed,
        }
    }

    /// Enables running long calls outside this engine. The owner must then execute the calls returned by
    /// `detach_long_calls`.
    pub fn enable_long_calls(&mut self, procedures: Arc<ShortProcedures>) {
        self.long_calls = Some(LongCalls::new(procedures, self.ring.partitions()));
    }

    /// Returns the tracker of the running call, for the watchdog.
    pub fn running(&self) -> &Arc<CallTracker> {
        &self.running
    }

    /// Enables sampling of execution times.
    pub fn set_stopwatch(&mut self, stopwatch: Stopwatch) {
        self.stopwatch = Some(stopwatch);
    }

    /// Returns the partitions that this engine currently holds.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().flatten()
    }

    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(usize::from(id)).and_then(|p| p.as_ref())
    }

    pub fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.partitions.get_mut(usize::from(id)).and_then(|p| p.as_mut())
    }

    /// Removes and returns all partitions, so that another executor can run a multi-partition transaction.
    pub fn lend(&mut self) -> Vec<Partition> {
        self.partitions.iter_mut().filter_map(Option::take).collect()
    }

    /// Adds partitions that were borrowed from or returned by another executor.
    ///
    /// # Panics
    ///
    /// Panics if the engine already holds one of them.
    pub fn add_partitions(&mut self, partitions: Vec<Partition>) {
        for partition in partitions {
            let slot = &mut self.partitions[usize::from(partition.id)];
            assert!(slot.is_none(), "the engine already holds this partition");
            *slot = Some(partition);
        }
    }

    /// Returns whether any batch contains a multi-partition call.
    pub fn needs_all_partitions(batches: &[Batch]) -> bool {
        batches.iter().flat_map(|batch| &batch.calls).any(|call| call.target == Target::All)
    }

    /// Runs the calls of `batches` in order. `now_us` is the current time in microseconds since the Unix
    /// epoch.
    pub fn run(&mut self, batches: &[Batch], now_us: i64) {
        let mut registry = self.registry.get_owned();
        self.counters.grow(registry.procedures().len());
        self.round_bytes = self.open_effect_bytes(Target::All);
        let initial_registry = registry.clone();
        let calls = || batches.iter().flat_map(|batch| batch.calls.iter().map(move |call| (batch, call)));
        let upcoming = calls()
            .map(|(batch, call)| UpcomingCall::from_call(initial_registry.get(call.procedure), batch, call));
        let mut prefetcher = Prefetcher::new(upcoming);
        for batch in batches {
            self.running.set_caller(&batch.sink);
            let forwarded = batch.sink.forwarded();
            for call in &batch.calls {
                prefetcher.advance(&self.partitions[..]);
                if self.long_calls.as_ref().is_some_and(|long| long.must_defer(call)) {
                    self.defer(batch, call, LongCalls::enqueue);
                    continue;
                }
                let registered = registry.get(call.procedure);
                let outcome = match forwarded {
                    None => self.run_sampled(registered, batch, call, now_us),
                    Some(forwarded) => self.run_forwarded(forwarded, registered, batch, call, now_us),
                };
                if outcome == CallOutcome::Interrupted {
                    self.defer(batch, call, LongCalls::enqueue_interrupted);
                    continue;
                }
                if call.target == Target::All && self.sync_catalog(&registry) {
                    registry = self.registry.get_owned();
                    self.counters.grow(registry.procedures().len());
                }
                if call.payload_kind == PayloadKind::Parameters {
                    self.counters.count(call.procedure, outcome);
                }
                if let CallOutcome::Aborted | CallOutcome::Failed = outcome {
                    batch.sink.on_rollback(call.procedure, outcome == CallOutcome::Aborted);
                }
            }
        }
        self.running.clear_caller();
    }

    /// Updates the shared registry if the catalog has changed, so that later calls use procedures bound to
    /// the new tables. Returns whether it changed.
    fn sync_catalog(&self, registry: &Registry) -> bool {
        let Some(partition) = self.partition(0) else { return false };
        let catalog = partition.store().catalog();
        let has_changed = !Arc::ptr_eq(catalog, registry.catalog());
        if has_changed {
            self.registry.switch_catalog(partition.store());
        }
        has_changed
    }

    /// Queues a call to run later, or rejects it if the queue is full.
    #[cold]
    fn defer(&mut self, batch: &Batch, call: &Call, enqueue: fn(&mut LongCalls, &Batch, &Call) -> bool) {
        let long_calls = self.long_calls.as_mut().expect("calls are deferred only if long calls are enabled");
        if !enqueue(long_calls, batch, call) {
            self.counters.count(call.procedure, CallOutcome::Failed);
            reject(batch, call, "nothing was done: the partition is busy with a long call; please try again");
        }
    }

    /// Detaches each partition that has a long call queued and no uncommitted work or pending replies. After
    /// running the call, return the partition with `reattach`.
    pub fn detach_long_calls(&mut self) -> Vec<LongCallRun> {
        let Some(long_calls) = &mut self.long_calls else { return Vec::new() };
        let is_settled = |id: &PartitionId| {
            self.partitions[usize::from(*id)].as_ref().is_some_and(|partition| partition.is_settled())
        };
        let ready: Vec<PartitionId> = long_calls.partitions_with_long_call().filter(is_settled).collect();
        let mut runs = Vec::new();
        for id in ready {
            let call = long_calls.detach(id);
            let partition = self.partitions[usize::from(id)].take().expect("settled partitions are present");
            let engine = Engine::isolated(&self.registry, &self.ring, vec![partition], self.stopwatch);
            runs.push(LongCallRun { engine, call });
        }
        runs
    }

    /// Creates a temporary engine that runs one long call on `partitions`.
    fn isolated(
        registry: &Arc<SharedRegistry>,
        ring: &Arc<Ring>,
        partitions: Vec<Partition>,
        stopwatch: Option<Stopwatch>,
    ) -> Engine {
        let slots = (0..ring.partitions()).map(|_| None).collect();
        let mut engine = Engine::new(registry.clone(), ring.clone(), slots);
        engine.add_partitions(partitions);
        engine.running = Arc::new(CallTracker::isolated());
        engine.stopwatch = stopwatch;
        engine
    }

    /// Returns whether a long multi-partition call is queued.
    pub fn has_long_multi_partition_call(&self) -> bool {
        self.long_calls.as_ref().is_some_and(LongCalls::has_multi_partition_call)
    }

    /// Detaches all partitions for the queued multi-partition call. `others` are the partitions that the
    /// other executors provided through `lend_for_long_call`.
    ///
    /// # Panics
    ///
    /// Panics if no such call is queued.
    pub fn detach_multi_partition_call(&mut self, mut others: Vec<Partition>) -> LongCallRun {
        others.extend(self.lend_for_long_call());
        let call = self.long_calls.as_mut().expect("long calls are enabled").start_multi_partition_call();
        LongCallRun { engine: Engine::isolated(&self.registry, &self.ring, others, self.stopwatch), call }
    }

    /// Detaches and returns this engine's partitions for a long multi-partition call.
    pub fn lend_for_long_call(&mut self) -> Vec<Partition> {
        let partitions = self.lend();
        if let Some(long_calls) = &mut self.long_calls {
            partitions.iter().for_each(|partition| long_calls.detach_for_multi_partition(partition.id));
        }
        partitions
    }

    /// Reattaches partitions after a long call and replays the log events that they missed. Returns the calls
    /// that were waiting for them.
    ///
    /// # Errors
    ///
    /// Fails if a missed entry cannot be applied.
    pub fn reattach(&mut self, partitions: Vec<Partition>) -> Result<Vec<Batch>, FatalError> {
        let ids: Vec<PartitionId> = partitions.iter().map(|partition| partition.id).collect();
        self.add_partitions(partitions);
        for &id in &ids {
            let missed = std::mem::take(&mut self.missed[usize::from(id)]);
            missed.into_iter().try_for_each(|event| self.notify(id, event))?;
        }
        let long_calls = self.long_calls.as_mut().expect("long calls are enabled");
        let mut waiting: Vec<Batch> = ids.into_iter().flat_map(|id| long_calls.reattach(id)).collect();
        waiting.extend(long_calls.finish_multi_partition_call());
        Ok(waiting)
    }

    /// Returns whether the partition is detached for a long call.
    #[inline]
    pub fn is_detached(&self, partition: PartitionId) -> bool {
        self.long_calls.as_ref().is_some_and(|long| long.is_detached(partition))
    }

    /// Returns whether no partition is detached for a long call.
    pub fn has_all_partitions(&self) -> bool {
        self.long_calls.as_ref().is_none_or(LongCalls::are_all_attached)
    }

    #[inline(always)]
    fn run_sampled(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        match self.stopwatch.filter(|_| self.counters.wants_sample(call.procedure)) {
            None => self.run_call(registered, batch, call, now_us),
            Some(stopwatch) => self.run_measured(registered, batch, call, now_us, stopwatch),
        }
    }

    #[inline]
    fn run_call(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        if self.round_bytes > limits::ROUND_EFFECT_BYTES_MAX {
            return reject(
                batch,
                call,
                "nothing was done: too many changes are waiting to be logged; please try again",
            );
        }
        // The topic is about to switch to the new procedure. Running the records now would turn them into
        // dead letters.
        if call.payload_kind == PayloadKind::Ingest && registered.is_retired() {
            return reject(batch, call, "the topic's procedure is being replaced; please try again");
        }
        let others_bytes = self.round_bytes - self.open_effect_bytes(call.target);
        let outcome = match call.target {
            Target::Partition(id) => self.run_single(registered, batch, call, id, now_us),
            Target::All => self.run_multi(registered, batch, call, now_us),
        };
        self.round_bytes = others_bytes + self.open_effect_bytes(call.target);
        outcome
    }

    #[inline]
    fn open_effect_bytes(&self, target: Target) -> usize {
        match target {
            Target::Partition(id) => self.partition(id).map_or(0, Partition::open_effect_bytes),
            Target::All => self.partitions().map(Partition::open_effect_bytes).sum(),
        }
    }

    #[cold]
    fn run_measured(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
        stopwatch: Stopwatch,
    ) -> CallOutcome {
        let home = match call.target {
            Target::Partition(id) => id,
            Target::All => 0,
        };
        let replies_before = self.open_reply_bytes(home);
        let started_ns = stopwatch();
        let outcome = self.run_call(registered, batch, call, now_us);
        let execution_ns = stopwatch().saturating_sub(started_ns);
        let result_bytes = self.open_reply_bytes(home).saturating_sub(replies_before) as u64;
        let parameter_bytes = call.parameters.len() as u64;
        self.counters.sample(call.procedure, Sample { execution_ns, result_bytes, parameter_bytes });
        outcome
    }

    fn open_reply_bytes(&mut self, id: PartitionId) -> usize {
        self.partition_mut(id).map_or(0, |partition| partition.open_replies().bytes.len())
    }

    fn run_single(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        id: PartitionId,
        now_us: i64,
    ) -> CallOutcome {
        let Some(partition) = self.partitions.get_mut(usize::from(id)).and_then(|p| p.as_mut()) else {
            return reject(batch, call, "the partition is not on this executor");
        };
        if !partition.is_serving() {
            return reject(batch, call, NOT_LEADER);
        }
        match call.payload_kind {
            PayloadKind::Parameters => partition.run(registered, batch, call, now_us, &self.running),
            PayloadKind::Ingest => {
                let counters = &mut self.counters;
                let mut count = |outcome| counters.count(call.procedure, outcome);
                let mut observer = Observer { running: &self.running, count: &mut count };
                partition.run_ingest_batch(registered, batch, call, now_us, &mut observer)
            }
        }
    }

    /// Processes the next log event. Any replies that it releases are sent by the next flush.
    ///
    /// # Errors
    ///
    /// Fails if a committed entry cannot be decoded or applied.
    pub fn handle_event(&mut self, event: &LogEvent) -> Result<(), FatalError> {
        match event {
            LogEvent::Commit(entry) => self.commit(entry),
            LogEvent::EpochStart(leader_epoch) => {
                self.notify_all(|_| PartitionEvent::EpochStart(*leader_epoch))
            }
            LogEvent::EpochEnd => {
                self.rounds.clear();
                self.notify_all(|_| PartitionEvent::EpochEnd)
            }
            LogEvent::ReadIndexConfirmed(number) => {
                self.notify_all(|_| PartitionEvent::ReadIndexConfirmed(*number))
            }
        }
    }

    fn commit(&mut self, entry: &CommittedEntry) -> Result<(), FatalError> {
        let index = entry.position.index;
        self.rounds.pop_front_if(|proposed| *proposed == index);
        let parts = match entry.kind {
            EntryKind::Block => round::decode(&entry.data, self.ring.partitions()),
            EntryKind::Empty | EntryKind::Members(_) => Ok(Vec::new()),
        };
        let mut parts = parts.map_err(|error| FatalError::Round { index, error })?.into_iter().peekable();
        self.notify_all(|id| {
            PartitionEvent::Commit(entry.position, parts.next_if(|part| part.partition == id))
        })
    }

    /// Installs another node's snapshot of a partition, unless the partition has already reached its index.
    pub fn install(&mut self, id: PartitionId, mut state: Box<PartitionState>) -> Result<(), FatalError> {
        state.store.set_partition(self.ring.clone(), id);
        self.notify(id, PartitionEvent::Snapshot(state))
    }

    fn notify_all(&mut self, mut event: impl FnMut(PartitionId) -> PartitionEvent) -> Result<(), FatalError> {
        (0..self.ring.partitions()).try_for_each(|id| self.notify(id, event(id)))
    }

    fn notify(&mut self, id: PartitionId, event: PartitionEvent) -> Result<(), FatalError> {
        if let Some(partition) = &mut self.partitions[usize::from(id)] {
            return partition.handle_event(event, &mut self.reply_batcher);
        }
        if self.is_detached(id) {
            self.missed[usize::from(id)].push(event);
        }
        Ok(())
    }

    /// Returns the number of rounds that this engine has proposed and that are not committed yet.
    pub fn rounds_in_flight(&self) -> usize {
        self.rounds.len()
    }

    /// Returns whether all of this engine's partitions can run calls.
    pub fn is_serving(&self) -> bool {
        self.has_all_partitions() && self.partitions().all(Partition::is_serving)
    }

    /// Returns whether no call is waiting for its reply.
    pub fn is_settled(&self) -> bool {
        self.has_all_partitions() && self.partitions().all(Partition::is_settled)
    }

    /// Returns the latest leader epoch of any partition. Partitions borrowed from another executor may lag.
    fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.partitions().filter_map(Partition::leader_epoch).max()
    }

    /// Cuts the open blocks if the log has capacity or a block is full, then sends all released replies.
    ///
    /// The blocks are always cut together, because a multi-partition transaction spans several of them.
    pub fn flush(&mut self, log: &mut dyn ReplicatedLog, log_has_capacity: bool) {
        if log_has_capacity || self.partitions().any(Partition::is_full) {
            self.cut(log);
        }
        self.reply_batcher.send();
    }

    fn cut(&mut self, log: &mut dyn ReplicatedLog) {
        let Some(leader_epoch) = self.leader_epoch() else { return };
        self.step_down(|epoch| epoch < leader_epoch);
        if self.cut_blocks(log, leader_epoch).and_then(|()| self.cut_reads(log, leader_epoch)).is_none() {
            self.step_down(|_| true);
        }
    }

    fn step_down(&mut self, is_over: impl Fn(LeaderEpoch) -> bool) {
        let deposed = self.partitions.iter_mut().flatten().filter(|p| p.leader_epoch().is_some_and(&is_over));
        deposed.for_each(|partition| partition.step_down(&mut self.reply_batcher));
    }

    /// Proposes the open blocks as one round. Returns `None` if the leader epoch has ended.
    fn cut_blocks(&mut self, log: &mut dyn ReplicatedLog, leader_epoch: LeaderEpoch) -> Option<()> {
        const HEADERS_BYTES: usize = 32;
        let blocks = self.partitions().filter(|partition| partition.has_block());
        let bytes: usize = blocks.map(|partition| HEADERS_BYTES + partition.open_effect_bytes()).sum();
        if bytes == 0 {
            return Some(());
        }
        let receipts = self.partitions().map(Partition::open_receipts);
        let mut round = RoundWriter::with_receipts(self.ring.partitions(), bytes, receipts);
        for partition in self.partitions.iter_mut().flatten().filter(|partition| partition.has_block()) {
            partition.write_block(&mut round);
        }
        let position = log.propose(leader_epoch, round.finish())?;
        self.rounds.push_back(position.index);
        for partition in self.partitions.iter_mut().flatten().filter(|partition| partition.has_block()) {
            partition.proposed(position, &mut self.reply_batcher);
        }
        Some(())
    }

    /// Requests a single leadership confirmation for all partitions that only served reads. Returns `None` if
    /// the leader epoch has ended.
    fn cut_reads(&mut self, log: &mut dyn ReplicatedLog, leader_epoch: LeaderEpoch) -> Option<()> {
        if self.partitions().any(Partition::has_only_reads) {
            let ticket = log.request_read_index(leader_epoch)?;
            for partition in self.partitions.iter_mut().flatten().filter(|p| p.has_only_reads()) {
                partition.cut_reads(ticket, &mut self.reply_batcher);
            }
        }
        Some(())
    }

    /// Cuts all blocks and takes a read snapshot of each `target` partition, which is published once
    /// committed.
    ///
    /// Nothing is published for a partition that is absent or cannot provide the requested freshness. Replies
    /// are sent by the next flush.
    pub fn freeze(
        &mut self,
        log: &mut dyn ReplicatedLog,
        target: Target,
        freshness: Freshness,
        publish: &Publish,
    ) {
        self.cut(log);
        let ticket = match freshness {
            Freshness::Latest => {
                self.leader_epoch().and_then(|leader_epoch| log.request_read_index(leader_epoch))
            }
            Freshness::Local => Some(ReadIndexTicket::NotNeeded),
        };
        let Some(ticket) = ticket else { return };
        for partition in self.partitions.iter_mut().flatten() {
            let is_target = target == Target::All || target == Target::Partition(partition.id);
            if is_target && (freshness == Freshness::Local || partition.is_serving()) {
                partition.freeze(publish.clone(), ticket);
            }
        }
    }

    /// Cuts all blocks and takes a snapshot of the next slice of a history table scan. Nothing is published
    /// unless the partition is present and accepts calls.
    pub fn freeze_slice(
        &mut self,
        log: &mut dyn ReplicatedLog,
        partition: PartitionId,
        cursor: &SliceCursor,
        publish: PublishSlice,
    ) {
        self.cut(log);
        if let Some(partition) = self.partitions[usize::from(partition)].as_mut().filter(|it| it.is_serving())
        {
            partition.freeze_slice(cursor, publish);
        }
    }

    /// Removes borrowed partitions, so that they can be returned to their owners.
    pub fn remove_partitions(&mut self, ids: &[PartitionId]) -> Vec<Partition> {
        ids.iter().filter_map(|&id| self.partitions[usize::from(id)].take()).collect()
    }

    /// Deletes a bounded number of expired rows in every partition that accepts calls. If `by_age` is false,
    /// only size limits apply.
    pub fn expire(&mut self, now_us: i64, by_age: bool, retention: &Retention) {
        let long_calls = &self.long_calls;
        // Skip partitions with a queued long call, because they can only be detached once all their writes
        // have committed.
        let is_detaching = |id| long_calls.as_ref().is_some_and(|long| long.has_long_call(id));
        let remaining = self.partitions.iter_mut().flatten().filter(|partition| !is_detaching(partition.id));
        let registry = self.registry.get();
        remaining.for_each(|partition| partition.expire(&registry, now_us, by_age, retention));
    }

    /// Frees the memory of deleted rows. Returns dropped tables, which may take long to free.
    pub fn release_memory(&mut self) -> Vec<ReplacedTables> {
        let release = |partition: &mut Partition| {
            partition.store_mut().release_memory();
            partition.store_mut().take_replaced()
        };
        self.partitions.iter_mut().flatten().filter_map(release).collect()
    }

    /// Advances the partitions' timers by one tick.
    pub fn tick(&mut self) {
        self.partitions.iter_mut().flatten().for_each(|partition| partition.tick(&mut self.reply_batcher));
    }

    /// Returns whether any work in progress depends on regular ticks.
    pub fn needs_ticks(&self) -> bool {
        !self.has_all_partitions() || self.partitions().any(Partition::needs_ticks)
    }

    /// Updates a follower's registry from the catalog of partition 0, so that the procedures are already
    /// compiled if the node becomes the leader.
    pub fn sync_catalog_on_follower(&self) {
        if self
            .partition(0)
            .is_some_and(|first| !first.is_serving() && !first.store().catalog().tables.is_empty())
        {
            self.sync_catalog(&self.registry.get_owned());
        }
    }
}

const NOT_LEADER: &str = "not applied: this node is not the leader; please try again";

fn reject(batch: &Batch, call: &Call, text: &str) -> CallOutcome {
    let failure = Failure::new(FailureKind::Unavailable, text);
    batch.sink.send(Vec::new(), vec![(call.handle, failure)], &[Arrival::one(batch.received_us)]);
    CallOutcome::Failed
}

const _: () = assert!(limits::BLOCK_EFFECT_BYTES_MAX < 64 << 20, "a block must fit in a Raft message");
