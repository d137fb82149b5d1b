//! The executor, which owns a subset of the partitions.
//!
//! In each step it takes log notifications and call batches from its mailbox, runs them on its [`Engine`],
//! proposes the changes to the log, and sends committed replies to the front ends. It runs on whichever
//! thread holds its mailbox lock, and never blocks on disk or network I/O.
//!
//! A long-running call borrows its partitions and runs on a separate thread. Inputs for those partitions are
//! postponed until it returns them.

use super::{
    backlog::EventBatch,
    executors::Executors,
    mailbox::{Mailbox, RunOn, StepOutcome, Worker},
    status_board::StatusBoard,
    stream_slice::SliceRequest,
    thread::spawn,
    watchdog::Watchdog,
};
use crossbeam::channel::Sender;
use parking_lot::{MutexGuard, RwLock};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tollgate_cluster::consensus::{LogEvent, ReplicatedLog};
use tollgate_config::limits;
use tollgate_engine::{
    call::{Batch, PartitionId, Target},
    engine::{Engine, Freshness, LongCallRun},
    expiry::Retention,
    high_watermarks::HighWatermarks,
    long_calls::ShortProcedures,
    partition::{FatalError, Partition, PartitionState, Publish, PublishSlice},
};
use tollgate_storage::SliceCursor;
use tollgate_sys::clock;

/// A request to an executor.
pub enum Input {
    Calls(Batch),
    /// Reads committed stream rows from one partition.
    Slice(SliceRequest),
    /// Takes a consistent read snapshot of all partitions and publishes each part once it is committed. Only
    /// executor 0 accepts this request.
    FreezeAll(Publish),
    /// Takes a read snapshot of one partition and publishes it once it is committed.
    Freeze {
        partition: PartitionId,
        freshness: Freshness,
        publish: Publish,
    },
    /// Like `Freeze`, but for the next slice of a history table scan.
    FreezeSlice {
        partition: PartitionId,
        cursor: SliceCursor,
        publish: PublishSlice,
    },
    /// Publishes statistics immediately, including memory usage, and then signals `done`.
    PublishStats {
        done: Sender<()>,
    },
    /// Appends an empty block to the partition's log, to advance its log position.
    Advance {
        partition: PartitionId,
    },
    /// Makes all nodes compare their replicas of the partition.
    Compare {
        partition: PartitionId,
    },
    /// Sets the number of replies that the partition retains for idempotency keys.
    SetSessionLimit {
        partition: PartitionId,
        rows: u64,
    },
    /// Runs a callback on the engine after all earlier inputs. If `partition` is lent to a long call, waits
    /// for its return.
    Inspect {
        partition: Option<PartitionId>,
        inspect: Box<dyn FnOnce(&Engine) + Send>,
    },
    /// Returns the partitions and counters of a finished long call.
    LongCallFinished(Box<Engine>),
    /// Returns partitions that this executor lent to a long multi-partition call.
    ReturnPartitions(Vec<Partition>),
    Stop,
}

impl Input {
    /// Returns the single partition that must be present to handle this input, if any.
    fn partition(&self) -> Option<PartitionId> {
        match self {
            Input::Slice(request) => Some(request.range.partition),
            Input::Freeze { partition, .. }
            | Input::FreezeSlice { partition, .. }
            | Input::SetSessionLimit { partition, .. }
            | Input::Advance { partition }
            | Input::Compare { partition } => Some(*partition),
            Input::Inspect { partition, .. } => *partition,
            _ => None,
        }
    }
}

/// A notification from the replicated log to an executor, delivered in order.
pub enum LogNotification {
    Log(Arc<EventBatch>),
    /// A snapshot of one of the executor's partitions, received from another node.
    Snapshot(PartitionId, Box<PartitionState>),
}

/// The queue of an executor's inputs and log notifications.
pub type ExecutorMailbox = Mailbox<Executor>;

/// State shared by all executors of a node.
pub struct ExecutorContext {
    pub executors: Executors,
    pub board: Arc<StatusBoard>,
    /// The end offset of each stream.
    pub high_watermarks: Arc<HighWatermarks>,
    /// Monitors long-running calls.
    pub watchdog: Arc<Watchdog>,
    pub short_procedures: Arc<ShortProcedures>,
    /// The retention used for row expiry.
    pub retention: Arc<RwLock<Retention>>,
    /// Whether the node is part of a cluster, and so may be a follower.
    pub is_in_cluster: bool,
    /// Set by executor 0 to defer new single-partition long calls, so that a multi-partition call can acquire
    /// all partitions.
    pub defers_long_calls: AtomicBool,
}

/// An engine with its partitions, and its connection to the replicated log.
pub struct Executor {
    number: usize,
    engine: Engine,
    log: Box<dyn ReplicatedLog + Send>,
    /// The mailboxes of the other executors. Empty except on executor 0.
    others: Vec<Arc<ExecutorMailbox>>,
    context: Arc<ExecutorContext>,
    /// Batches collected to run together.
    pending_batches: Vec<Batch>,
    /// Number of pending batches that came from the mailbox, each of which holds a queue permit.
    permits_to_release: usize,
    /// Inputs waiting for partitions that are lent to a long call.
    postponed: Vec<Input>,
    /// Whether the next step should retry `postponed`.
    retry_postponed: bool,
    ticks: u64,
    /// Number of ticks for which multi-partition work has been waiting.
    waited_ticks: u64,
    /// Number of consecutive ticks without log growth or waiting work.
    quiet_ticks: u64,
    stopping: bool,
}

/// Ticks between memory measurements, which have to visit every table.
const MEMORY_TICKS: u64 = 20;

impl Worker for Executor {
    type Input = Input;
    type Notification = LogNotification;

    fn weight(input: &Input) -> usize {
        match input {
            Input::Calls(batch) => batch.calls.len(),
            _ => 1,
        }
    }

    fn step(&mut self, mailbox: &ExecutorMailbox) -> Result<StepOutcome, FatalError> {
        self.handle_notifications(mailbox)?;
        if std::mem::take(&mut self.retry_postponed) {
            self.handle_postponed(mailbox)?;
        }
        for _ in 0..limits::INPUTS_PER_LOOP_MAX {
            if self.pending_calls() >= limits::CALLS_PER_LOOP_MAX {
                break;
            }
            match mailbox.take() {
                Some(input) => {
                    self.permits_to_release += usize::from(matches!(input, Input::Calls(_)));
                    self.handle_input(mailbox, input)?;
                }
                None => break,
            }
        }
        self.run_pending(mailbox);
        self.flush(self.engine.rounds_in_flight() < limits::ROUNDS_IN_FLIGHT_MAX);
        self.begin_long_calls();
        // Go idle only after memory has been measured since the last change.
        mailbox.set_idle(
            self.quiet_ticks > MEMORY_TICKS
                && self.engine.has_all_partitions()
                && !self.needs_all_partitions(),
        );
        let is_done =
            self.stopping && self.engine.rounds_in_flight() == 0 && self.engine.has_all_partitions();
        Ok(if is_done { StepOutcome::Stop } else { StepOutcome::Continue })
    }

    fn on_tick(&mut self) {
        self.ticks += 1;
        self.retry_postponed = !self.postponed.is_empty();
        if self.number == 0 {
            self.set_waited_ticks(if self.needs_all_partitions() { self.waited_ticks + 1 } else { 0 });
        }
        self.engine.tick();
        self.engine.expire(clock::wall_us(), clock::is_trusted(), &self.context.retention.read());
        let is_quiet = self.postponed.is_empty() && !self.engine.needs_ticks();
        self.quiet_ticks = if is_quiet { self.quiet_ticks + 1 } else { 0 };
        if self.context.is_in_cluster {
            self.engine.sync_catalog_on_follower();
        }
        let measures_memory = self.ticks.is_multiple_of(MEMORY_TICKS);
        if measures_memory {
            self.release_memory();
        }
        self.context.board.publish(self.number, &self.engine, measures_memory);
    }
}

impl Executor {
    pub fn new(
        number: usize,
        mut engine: Engine,
        log: Box<dyn ReplicatedLog + Send>,
        context: Arc<ExecutorContext>,
    ) -> Executor {
        engine.set_stopwatch(clock::stopwatch_ns);
        engine.enable_long_calls(context.short_procedures.clone());
        context.watchdog.watch(engine.running());
        // Executor 0 coordinates multi-partition work.
        let others = if number == 0 { context.executors.mailboxes()[1..].to_vec() } else { Vec::new() };
        Executor {
            number,
            engine,
            log,
            others,
            context,
            pending_batches: Vec::new(),
            permits_to_release: 0,
            postponed: Vec::new(),
            retry_postponed: false,
            ticks: 0,
            waited_ticks: 0,
            quiet_ticks: 0,
            stopping: false,
        }
    }

    /// Handles a bounded number of log notifications. A follower that is catching up always has more, and the
    /// current thread has other work to do.
    fn handle_notifications(&mut self, mailbox: &ExecutorMailbox) -> Result<(), FatalError> {
        for notification in
            std::iter::from_fn(|| mailbox.notifications.pop()).take(limits::NOTIFICATIONS_PER_LOOP_MAX)
        {
            if !matches!(&notification, LogNotification::Log(batch) if matches!(batch.events[..], [LogEvent::ReadIndexConfirmed(_)]))
            {
                self.quiet_ticks = 0;
            }
            match notification {
                LogNotification::Log(batch) => {
                    batch.events.iter().try_for_each(|event| self.engine.handle_event(event))?
                }
                LogNotification::Snapshot(partition, state) => self.engine.install(partition, state)?,
            }
        }
        Ok(())
    }

    fn release_memory(&mut self) {
        let tables = self.engine.release_memory();
        if !tables.is_empty() {
            // If no thread can be started, the tables are dropped here with the closure.
            let _ = std::thread::Builder::new().name("drop-tables".into()).spawn(move || drop(tables));
        }
    }

    fn flush(&mut self, has_capacity: bool) {
        self.engine.flush(&mut *self.log, has_capacity);
    }

    fn handle_postponed(&mut self, mailbox: &ExecutorMailbox) -> Result<(), FatalError> {
        std::mem::take(&mut self.postponed)
            .into_iter()
            .try_for_each(|input| self.handle_input(mailbox, input))
    }

    /// Handles one input. Calls are only collected here, so that many small batches run together.
    fn handle_input(&mut self, mailbox: &ExecutorMailbox, input: Input) -> Result<(), FatalError> {
        if input.partition().is_some_and(|partition| self.engine.is_detached(partition)) {
            self.postponed.push(input);
            return Ok(());
        }
        match input {
            Input::Calls(batch) => {
                self.pending_batches.push(batch);
                return Ok(());
            }
            // This reads only committed rows, so it need not wait for pending calls.
            Input::Slice(request) => {
                let partition = self.engine.partition(request.range.partition);
                request.respond(partition, &self.context.high_watermarks);
                return Ok(());
            }
            _ => {}
        }
        self.run_pending(mailbox);
        match input {
            Input::Calls(_) | Input::Slice(_) => unreachable!("handled above"),
            Input::FreezeAll(publish) => {
                if !self.with_all_partitions(|engine, log| {
                    engine.freeze(log, Target::All, Freshness::Latest, &publish)
                }) {
                    self.postponed.push(Input::FreezeAll(publish));
                }
            }
            // Run postponed inputs now, before the next long call takes the partitions at the end of this
            // step.
            Input::LongCallFinished(call_engine) => {
                self.finish_long_call(*call_engine).and_then(|()| self.handle_postponed(mailbox))?
            }
            Input::ReturnPartitions(partitions) => {
                self.reclaim_partitions(partitions).and_then(|()| self.handle_postponed(mailbox))?
            }
            Input::Freeze { partition, freshness, publish } => {
                self.engine.freeze(&mut *self.log, Target::Partition(partition), freshness, &publish);
            }
            Input::FreezeSlice { partition, cursor, publish } => {
                self.engine.freeze_slice(&mut *self.log, partition, &cursor, publish);
            }
            Input::PublishStats { done } => {
                self.context.board.publish(self.number, &self.engine, true);
                // The requester may have timed out.
                let _ = done.send(());
            }
            Input::Advance { partition } => {
                let partition =
                    self.engine.partition_mut(partition).expect("the input was sent to the owner");
                if partition.is_serving() {
                    partition.record_transaction();
                }
            }
            Input::Compare { partition } => {
                self.engine
                    .partition_mut(partition)
                    .expect("the input was sent to the owner")
                    .request_digest();
            }
            Input::SetSessionLimit { partition, rows } => {
                self.engine.partition_mut(partition).expect("the input was sent to the owner").sessions_max =
                    rows;
            }
            Input::Inspect { inspect, .. } => inspect(&self.engine),
            Input::Stop => self.stopping = true,
        }
        Ok(())
    }

    fn pending_calls(&self) -> usize {
        self.pending_batches.iter().map(|batch| batch.calls.len()).sum()
    }

    fn run_pending(&mut self, mailbox: &ExecutorMailbox) {
        if self.pending_batches.is_empty() {
            return;
        }
        self.context.watchdog.wake();
        let mut batches = std::mem::take(&mut self.pending_batches);
        mailbox.permits.add_permits(std::mem::take(&mut self.permits_to_release));
        let now_us = clock::wall_us();
        if !Engine::needs_all_partitions(&batches) {
            self.engine.run(&batches, now_us);
        } else if self.has_postponed_calls()
            || !self.with_all_partitions(|engine, _| engine.run(&batches, now_us))
        {
            let multi_partition = batches.iter_mut().filter_map(take_multi_partition_calls);
            self.postponed.extend(multi_partition.map(Input::Calls));
            self.engine.run(&batches, now_us);
        }
        batches.clear();
        self.pending_batches = batches;
    }

    fn needs_all_partitions(&self) -> bool {
        let needs_all = |input: &Input| matches!(input, Input::Calls(_) | Input::FreezeAll(_));
        self.postponed.iter().any(needs_all) || self.engine.has_long_multi_partition_call()
    }

    fn set_waited_ticks(&mut self, ticks: u64) {
        self.waited_ticks = ticks;
        let should_defer = limits::LONG_CALLS_HELD_MS.contains(&(ticks * limits::EXECUTOR_TICK_MS));
        self.context.defers_long_calls.store(should_defer, Ordering::Relaxed);
    }

    /// Returns whether multi-partition calls are postponed, and schedules a retry if so. Later
    /// multi-partition calls must queue behind them.
    fn has_postponed_calls(&mut self) -> bool {
        let has_some = self.postponed.iter().any(|input| matches!(input, Input::Calls(_)));
        self.retry_postponed |= has_some;
        has_some
    }

    /// Borrows all partitions from the other executors, runs `work`, and proposes the changes as one round
    /// before giving them back. Returns `false` without running `work` if a partition is lent to a long call.
    ///
    /// The other executors stay locked throughout. This cannot deadlock, because they never lock this
    /// executor.
    fn with_all_partitions(&mut self, work: impl FnOnce(&mut Engine, &mut dyn ReplicatedLog)) -> bool {
        assert_eq!(self.number, 0, "only executor 0 coordinates");
        let others = self.others.clone();
        let mut lenders: Vec<_> = others.iter().map(|mailbox| mailbox.lock_worker()).collect();
        if !self.are_all_partitions_present(&lenders) {
            drop(lenders);
            others.iter().for_each(|mailbox| mailbox.after_unlock());
            return false;
        }
        self.set_waited_ticks(0);
        let mut lent_ids = Vec::new();
        for lender in lenders.iter_mut().filter_map(|guard| guard.as_mut()) {
            let partitions = lender.engine.lend();
            lent_ids.push(partitions.iter().map(|partition| partition.id).collect::<Vec<_>>());
            self.engine.add_partitions(partitions);
        }
        work(&mut self.engine, &mut *self.log);
        if !lent_ids.is_empty() {
            self.flush(true);
        }
        for (lender, ids) in lenders.iter_mut().filter_map(|guard| guard.as_mut()).zip(lent_ids) {
            lender.engine.add_partitions(self.engine.remove_partitions(&ids));
        }
        drop(lenders);
        // Inputs that arrived while the executors were locked did not wake them.
        others.iter().for_each(|mailbox| mailbox.after_unlock());
        true
    }

    fn are_all_partitions_present(&self, lenders: &[MutexGuard<'_, Option<Executor>>]) -> bool {
        let mut lenders = lenders.iter().filter_map(|guard| guard.as_ref());
        self.engine.has_all_partitions() && lenders.all(|lender| lender.engine.has_all_partitions())
    }

    /// Starts a thread for each long call whose partitions are ready to be lent.
    fn begin_long_calls(&mut self) {
        if !self.context.defers_long_calls.load(Ordering::Relaxed) {
            self.engine.detach_long_calls().into_iter().for_each(|long_call| self.spawn_long_call(long_call));
        }
        if !self.engine.has_long_multi_partition_call() {
            return;
        }
        // Propose pending changes before lending the partitions.
        self.flush(true);
        let others = self.others.clone();
        let mut lenders: Vec<_> = others.iter().map(|mailbox| mailbox.lock_worker()).collect();
        if self.are_all_partitions_present(&lenders) {
            let lent = lenders.iter_mut().filter_map(|guard| guard.as_mut());
            let lent = lent.flat_map(|lender| lender.engine.lend_for_long_call()).collect();
            let long_call = self.engine.detach_multi_partition_call(lent);
            self.set_waited_ticks(0);
            self.spawn_long_call(long_call);
        }
        drop(lenders);
        others.iter().for_each(|mailbox| mailbox.after_unlock());
    }

    /// Runs a long call on a new thread, or inline if no thread can be spawned.
    fn spawn_long_call(&self, long_call: LongCallRun) {
        let (context, number) = (self.context.clone(), self.number);
        context.watchdog.watch(long_call.engine.running());
        let (sender, receiver) = crossbeam::channel::bounded(1);
        let thread = spawn("long call", move || {
            if let Ok(long_call) = receiver.recv() {
                run_long_call(&context, number, long_call);
            }
            Ok(())
        });
        match thread {
            Ok(_) => sender.send(long_call).unwrap_or_else(|_| unreachable!("the thread is receiving")),
            Err(error) => {
                tracing::error!("running a long call inline, which delays other calls: {error:#}");
                run_long_call(&self.context, number, long_call);
            }
        }
    }

    /// Takes back the partitions of a long call. Multi-partition changes are proposed as one round before the
    /// partitions return to their owners.
    fn finish_long_call(&mut self, mut call_engine: Engine) -> Result<(), FatalError> {
        // Propose any full blocks first, because the blocks of several long calls might not fit in one WAL
        // record.
        self.flush(false);
        self.engine.counters.add(&call_engine.counters);
        let executors = self.context.executors.clone();
        let (own, others): (Vec<_>, Vec<_>) = call_engine
            .lend()
            .into_iter()
            .partition(|partition| executors.owner_of(partition.id) == self.number);
        let ids: Vec<PartitionId> = others.iter().map(|partition| partition.id).collect();
        self.reclaim_partitions(own)?;
        if ids.is_empty() {
            // Propose the call's block now if it is full. If it stayed open, its size could cause the calls
            // queued behind it to be rejected.
            self.flush(false);
            return Ok(());
        }
        self.engine.add_partitions(others);
        self.flush(true);
        for (mailbox, executor) in self.others.iter().zip(1..) {
            let is_owned = |id: &PartitionId| executors.owner_of(*id) == executor;
            let ids: Vec<PartitionId> = ids.iter().copied().filter(is_owned).collect();
            mailbox.put(Input::ReturnPartitions(self.engine.remove_partitions(&ids)), RunOn::Owner);
        }
        Ok(())
    }

    fn reclaim_partitions(&mut self, partitions: Vec<Partition>) -> Result<(), FatalError> {
        let waiting = self.engine.reattach(partitions)?;
        self.pending_batches.extend(waiting);
        // Preserve order: postponed calls arrived after the `waiting` ones and before any still in the
        // mailbox.
        for input in std::mem::take(&mut self.postponed) {
            match input {
                Input::Calls(batch) => self.pending_batches.push(batch),
                other => self.postponed.push(other),
            }
        }
        self.retry_postponed = true;
        Ok(())
    }
}

/// Moves the multi-partition calls of `batch`, if any, into a new batch.
fn take_multi_partition_calls(batch: &mut Batch) -> Option<Batch> {
    let calls: Vec<_> = batch.calls.extract_if(.., |call| call.target == Target::All).collect();
    let Batch { sink, received_us, bytes, .. } = batch;
    let (sink, received_us, bytes) = (sink.clone(), *received_us, bytes.clone());
    (!calls.is_empty()).then_some(Batch { sink, received_us, bytes, calls, shortage: batch.shortage.clone() })
}

fn run_long_call(context: &ExecutorContext, executor: usize, mut long_call: LongCallRun) {
    let started = clock::now();
    let procedure = long_call.call.calls[0].procedure;
    long_call.engine.run(&[long_call.call], clock::wall_us());
    let is_short = started.elapsed() <= Duration::from_millis(limits::SHORT_PROCEDURE_MAX_MS);
    context.short_procedures.record(procedure, is_short);
    // This fails only if the executor has stopped. The uncommitted changes were never acknowledged, so they
    // can be dropped.
    let _ = context.executors.put(
        executor,
        Input::LongCallFinished(Box::new(long_call.engine)),
        RunOn::NetThread,
    );
}
