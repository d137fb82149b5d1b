//! An executor: what owns some of the partitions. In a round it takes the log's news and the batches in
//! its mailbox, runs them on its [`Engine`], proposes what they changed to the log and sends what is
//! committed to the front ends. Never blocks on disk or socket.
//!
//! Runs on: whatever thread holds it.

use super::{
    backlog::EventBatch,
    executors::Executors,
    mailbox::{Done, Mailbox, RunOn, Worker},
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

/// What an executor is asked: a closed list.
pub enum Input {
    Calls(Batch),
    /// Committed rows of a stream of one partition of this executor's.
    Slice(SliceRequest),
    /// Freeze every partition of the node at one moment; each view is published once it is committed. Only
    /// the first executor is asked.
    FreezeAll(Publish),
    /// Freeze one partition of this executor's; the view is published once it is committed.
    Freeze {
        partition: PartitionId,
        freshness: Freshness,
        publish: Publish,
    },
    /// The same for the next slice of a walk over a history.
    FreezeSlice {
        partition: PartitionId,
        place: SliceCursor,
        publish: PublishSlice,
    },
    /// Publish what operators are shown now, memory too, and say so.
    PublishFacts {
        done: Sender<()>,
    },
    /// Put a block without effects into the partition's log, so that what comes next has a position of its
    /// own.
    Advance {
        partition: PartitionId,
    },
    /// Have all nodes compare their copies of the partition.
    Compare {
        partition: PartitionId,
    },
    /// Keep so many replies for idempotency keys in the partition.
    KeepSessions {
        partition: PartitionId,
        rows: u64,
    },
    /// Let this look at the engine, once all that came before is taken, and the partition, if it names one,
    /// is back from a long call.
    Look {
        partition: Option<PartitionId>,
        look: Box<dyn FnOnce(&Engine) + Send>,
    },
    /// A long call is over: its partitions, with what it counted.
    Returned(Box<Engine>),
    /// Partitions of this executor's that were away for a call over all.
    Home(Vec<Partition>),
    Stop,
}

impl Input {
    /// The one partition that it needs here.
    fn partition(&self) -> Option<PartitionId> {
        match self {
            Input::Slice(request) => Some(request.wanted.partition),
            Input::Freeze { partition, .. }
            | Input::FreezeSlice { partition, .. }
            | Input::KeepSessions { partition, .. }
            | Input::Advance { partition }
            | Input::Compare { partition } => Some(*partition),
            Input::Look { partition, .. } => *partition,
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

/// Where an executor's inputs and the log's news wait.
pub type ExecutorMailbox = Mailbox<Executor>;

/// What the executors of a node share.
pub struct ExecutorContext {
    pub executors: Executors,
    pub board: Arc<StatusBoard>,
    /// How far each stream reaches.
    pub high_watermarks: Arc<HighWatermarks>,
    /// Looks after calls that take long.
    pub watchdog: Arc<Watchdog>,
    pub short_procedures: Arc<ShortProcedures>,
    /// What expiry goes by.
    pub retention: Arc<RwLock<Retention>>,
    /// Another node may lead.
    pub is_in_cluster: bool,
    /// No long call of a single partition begins, so that all partitions come to be home at once. The first
    /// executor says so.
    pub holds_long_calls: AtomicBool,
}

/// One executor: the engine of its partitions, and the channels by which its results leave.
pub struct Executor {
    number: usize,
    engine: Engine,
    log: Box<dyn ReplicatedLog + Send>,
    /// The other executors' mailboxes, for the first one.
    others: Vec<Arc<ExecutorMailbox>>,
    context: Arc<ExecutorContext>,
    /// Batches that were taken and are about to run together.
    gathered: Vec<Batch>,
    /// How many of them came from the mailbox, which has room for others then.
    taken: usize,
    /// What needs partitions that are away.
    postponed: Vec<Input>,
    /// Some may be back.
    looks_again: bool,
    ticks: u64,
    /// For how many of them something has waited for all partitions.
    waited_ticks: u64,
    /// For how many of them the log has not grown and nothing has waited.
    quiet_ticks: u64,
    stopping: bool,
}

/// Memory is measured this often: it walks the tables.
const MEMORY_TICKS: u64 = 20;

impl Worker for Executor {
    type Input = Input;
    type Answer = LogNotification;

    fn weight(input: &Input) -> usize {
        match input {
            Input::Calls(batch) => batch.calls.len(),
            _ => 1,
        }
    }

    fn step(&mut self, mailbox: &ExecutorMailbox) -> Result<Done, FatalError> {
        self.take_news(mailbox)?;
        if std::mem::take(&mut self.looks_again) {
            self.take_postponed(mailbox)?;
        }
        for _ in 0..limits::INPUTS_PER_LOOP_MAX {
            if self.gathered_calls() >= limits::CALLS_PER_LOOP_MAX {
                break;
            }
            match mailbox.take() {
                Some(input) => {
                    self.taken += usize::from(matches!(input, Input::Calls(_)));
                    self.take(mailbox, input)?;
                }
                None => break,
            }
        }
        self.run_gathered(mailbox);
        self.flush(self.engine.rounds_in_flight() < limits::ROUNDS_IN_FLIGHT_MAX);
        self.begin_long_calls();
        // By then the memory of the last change has been measured.
        mailbox
            .set_idle(self.quiet_ticks > MEMORY_TICKS && self.engine.is_complete() && !self.waits_for_all());
        let is_done = self.stopping && self.engine.rounds_in_flight() == 0 && self.engine.is_complete();
        Ok(if is_done { Done::ForGood } else { Done::ForNow })
    }

    fn on_tick(&mut self) {
        self.ticks += 1;
        self.looks_again = !self.postponed.is_empty();
        if self.number == 0 {
            self.note_wait(if self.waits_for_all() { self.waited_ticks + 1 } else { 0 });
        }
        self.engine.tick();
        self.engine.expire(clock::wall_us(), clock::is_trusted(), &self.context.retention.read());
        let is_quiet = self.postponed.is_empty() && !self.engine.needs_ticks();
        self.quiet_ticks = if is_quiet { self.quiet_ticks + 1 } else { 0 };
        if self.context.is_in_cluster {
            self.engine.follow_leader_s_catalog();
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
        engine.measure_by(clock::stopwatch_ns);
        engine.spare_long_calls(context.short_procedures.clone());
        context.watchdog.watch(engine.running());
        // The first one coordinates.
        let others = if number == 0 { context.executors.mailboxes()[1..].to_vec() } else { Vec::new() };
        Executor {
            number,
            engine,
            log,
            others,
            context,
            gathered: Vec::new(),
            taken: 0,
            postponed: Vec::new(),
            looks_again: false,
            ticks: 0,
            waited_ticks: 0,
            quiet_ticks: 0,
            stopping: false,
        }
    }

    /// A follower that catches up always has news, and the thread that holds it has other work, too.
    fn take_news(&mut self, mailbox: &ExecutorMailbox) -> Result<(), FatalError> {
        for news in std::iter::from_fn(|| mailbox.answers.pop()).take(limits::NEWS_PER_LOOP_MAX) {
            if !matches!(&news, LogNotification::Log(batch) if matches!(batch.events[..], [LogEvent::Proof(_)]))
            {
                self.quiet_ticks = 0;
            }
            match news {
                LogNotification::Log(batch) => {
                    batch.events.iter().try_for_each(|event| self.engine.hear(event))?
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

    fn flush(&mut self, room: bool) {
        self.engine.flush(&mut *self.log, room);
    }

    fn take_postponed(&mut self, mailbox: &ExecutorMailbox) -> Result<(), FatalError> {
        std::mem::take(&mut self.postponed).into_iter().try_for_each(|input| self.take(mailbox, input))
    }

    /// Takes one input. Calls are only gathered, so that those of many small batches run as one.
    fn take(&mut self, mailbox: &ExecutorMailbox, input: Input) -> Result<(), FatalError> {
        if input.partition().is_some_and(|partition| self.engine.is_away(partition)) {
            self.postponed.push(input);
            return Ok(());
        }
        match input {
            Input::Calls(batch) => {
                self.gathered.push(batch);
                return Ok(());
            }
            // What is committed is committed, whatever the calls that wait will do.
            Input::Slice(request) => {
                let partition = self.engine.partition(request.wanted.partition);
                request.answer(partition, &self.context.high_watermarks);
                return Ok(());
            }
            _ => {}
        }
        self.run_gathered(mailbox);
        match input {
            Input::Calls(_) | Input::Slice(_) => unreachable!("they were taken above"),
            Input::FreezeAll(publish) => {
                if !self.with_all(|engine, log| engine.freeze(log, Target::All, Freshness::Latest, &publish))
                {
                    self.postponed.push(Input::FreezeAll(publish));
                }
            }
            // What waits for the partitions gets them now: the next long call leaves at the end of this step.
            Input::Returned(guest) => self.take_back(*guest).and_then(|()| self.take_postponed(mailbox))?,
            Input::Home(partitions) => {
                self.welcome(partitions).and_then(|()| self.take_postponed(mailbox))?
            }
            Input::Freeze { partition, freshness, publish } => {
                self.engine.freeze(&mut *self.log, Target::Partition(partition), freshness, &publish);
            }
            Input::FreezeSlice { partition, place, publish } => {
                self.engine.freeze_slice(&mut *self.log, partition, &place, publish);
            }
            Input::PublishFacts { done } => {
                self.context.board.publish(self.number, &self.engine, true);
                // Whoever asked may have given up.
                let _ = done.send(());
            }
            Input::Advance { partition } => {
                let partition = self.engine.partition_mut(partition).expect("its owner is asked");
                if partition.serves() {
                    partition.joined();
                }
            }
            Input::Compare { partition } => {
                self.engine.partition_mut(partition).expect("its owner is asked").compare();
            }
            Input::KeepSessions { partition, rows } => {
                self.engine.partition_mut(partition).expect("its owner is asked").sessions_max = rows;
            }
            Input::Look { look, .. } => look(&self.engine),
            Input::Stop => self.stopping = true,
        }
        Ok(())
    }

    fn gathered_calls(&self) -> usize {
        self.gathered.iter().map(|batch| batch.calls.len()).sum()
    }

    fn run_gathered(&mut self, mailbox: &ExecutorMailbox) {
        if self.gathered.is_empty() {
            return;
        }
        self.context.watchdog.wake();
        let mut batches = std::mem::take(&mut self.gathered);
        mailbox.room.add_permits(std::mem::take(&mut self.taken));
        let now_us = clock::wall_us();
        if !Engine::wants_all(&batches) {
            self.engine.run(&batches, now_us);
        } else if self.has_postponed_calls() || !self.with_all(|engine, _| engine.run(&batches, now_us)) {
            let over_all = batches.iter_mut().filter_map(take_calls_over_all);
            self.postponed.extend(over_all.map(Input::Calls));
            self.engine.run(&batches, now_us);
        }
        batches.clear();
        self.gathered = batches;
    }

    fn waits_for_all(&self) -> bool {
        let needs_all = |input: &Input| matches!(input, Input::Calls(_) | Input::FreezeAll(_));
        self.postponed.iter().any(needs_all) || self.engine.wants_to_depart_with_all()
    }

    fn note_wait(&mut self, ticks: u64) {
        self.waited_ticks = ticks;
        let holds = limits::LONG_CALLS_HELD_MS.contains(&(ticks * limits::EXECUTOR_TICK_MS));
        self.context.holds_long_calls.store(holds, Ordering::Relaxed);
    }

    /// Whether calls over all partitions wait: those that come after them do, too.
    fn has_postponed_calls(&mut self) -> bool {
        let has_some = self.postponed.iter().any(|input| matches!(input, Input::Calls(_)));
        self.looks_again |= has_some;
        has_some
    }

    /// Does something with every partition of the node here, and cuts what was changed into one round of the
    /// log before the partitions go home. Nobody else holds the other executors meanwhile; nobody waits for
    /// this mailbox there. False: some partition is away, and nothing was done.
    fn with_all(&mut self, work: impl FnOnce(&mut Engine, &mut dyn ReplicatedLog)) -> bool {
        assert_eq!(self.number, 0, "the first executor coordinates");
        let others = self.others.clone();
        let mut lenders: Vec<_> = others.iter().map(|mailbox| mailbox.visit()).collect();
        if !self.are_all_complete(&lenders) {
            drop(lenders);
            others.iter().for_each(|mailbox| mailbox.visited());
            return false;
        }
        self.note_wait(0);
        let mut homes = Vec::new();
        for lender in lenders.iter_mut().filter_map(|seat| seat.as_mut()) {
            let partitions = lender.engine.lend();
            homes.push(partitions.iter().map(|partition| partition.id).collect::<Vec<_>>());
            self.engine.take_in(partitions);
        }
        work(&mut self.engine, &mut *self.log);
        if !homes.is_empty() {
            self.flush(true);
        }
        for (lender, ids) in lenders.iter_mut().filter_map(|seat| seat.as_mut()).zip(homes) {
            lender.engine.take_in(self.engine.take_out(&ids));
        }
        drop(lenders);
        // Whoever brought work meanwhile found the executor taken.
        others.iter().for_each(|mailbox| mailbox.visited());
        true
    }

    fn are_all_complete(&self, lenders: &[MutexGuard<'_, Option<Executor>>]) -> bool {
        let mut lenders = lenders.iter().filter_map(|seat| seat.as_ref());
        self.engine.is_complete() && lenders.all(|lender| lender.engine.is_complete())
    }

    /// Has the long calls whose partitions have settled run on threads of their own.
    fn begin_long_calls(&mut self) {
        if !self.context.holds_long_calls.load(Ordering::Relaxed) {
            self.engine.depart().into_iter().for_each(|departure| self.send_away(departure));
        }
        if !self.engine.wants_to_depart_with_all() {
            return;
        }
        // What is under way is in the log before the partitions leave.
        self.flush(true);
        let others = self.others.clone();
        let mut lenders: Vec<_> = others.iter().map(|mailbox| mailbox.visit()).collect();
        if self.are_all_complete(&lenders) {
            let lent = lenders.iter_mut().filter_map(|seat| seat.as_mut());
            let lent = lent.flat_map(|lender| lender.engine.lend_for_long()).collect();
            let departure = self.engine.depart_with_all(lent);
            self.note_wait(0);
            self.send_away(departure);
        }
        drop(lenders);
        others.iter().for_each(|mailbox| mailbox.visited());
    }

    /// Runs a long call on a thread of its own, or here if there can't be one.
    fn send_away(&self, departure: LongCallRun) {
        let (context, number) = (self.context.clone(), self.number);
        context.watchdog.watch(departure.engine.running());
        let (hand_over, handed_over) = crossbeam::channel::bounded(1);
        let thread = spawn("long call", move || {
            if let Ok(departure) = handed_over.recv() {
                run_long_call(&context, number, departure);
            }
            Ok(())
        });
        match thread {
            Ok(_) => hand_over.send(departure).unwrap_or_else(|_| unreachable!("the thread waits for it")),
            Err(error) => {
                tracing::error!("a long call runs among others: {error:#}");
                run_long_call(&self.context, number, departure);
            }
        }
    }

    /// The partitions of a long call are back. What it changed in several becomes one round of the log
    /// before they go home.
    fn take_back(&mut self, mut guest: Engine) -> Result<(), FatalError> {
        // The blocks of several long calls might not fit one record of the log.
        self.flush(false);
        self.engine.counters.add(&guest.counters);
        let executors = self.context.executors.clone();
        let (own, others): (Vec<_>, Vec<_>) =
            guest.lend().into_iter().partition(|partition| executors.owner_of(partition.id) == self.number);
        let ids: Vec<PartitionId> = others.iter().map(|partition| partition.id).collect();
        self.welcome(own)?;
        if ids.is_empty() {
            // Else a large block would have the calls refused that waited behind it.
            self.flush(false);
            return Ok(());
        }
        self.engine.take_in(others);
        self.flush(true);
        for (mailbox, executor) in self.others.iter().zip(1..) {
            let at_home = |id: &PartitionId| executors.owner_of(*id) == executor;
            let ids: Vec<PartitionId> = ids.iter().copied().filter(at_home).collect();
            mailbox.put(Input::Home(self.engine.take_out(&ids)), RunOn::Owner);
        }
        Ok(())
    }

    fn welcome(&mut self, partitions: Vec<Partition>) -> Result<(), FatalError> {
        let waiting = self.engine.take_back(partitions)?;
        self.gathered.extend(waiting);
        // Calls that were postponed came after those, and before all that is still to come.
        for input in std::mem::take(&mut self.postponed) {
            match input {
                Input::Calls(batch) => self.gathered.push(batch),
                other => self.postponed.push(other),
            }
        }
        self.looks_again = true;
        Ok(())
    }
}

/// The calls over all partitions of a batch, as one of their own.
fn take_calls_over_all(batch: &mut Batch) -> Option<Batch> {
    let calls: Vec<_> = batch.calls.extract_if(.., |call| call.target == Target::All).collect();
    let Batch { sink, received_us, bytes, .. } = batch;
    let (sink, received_us, bytes) = (sink.clone(), *received_us, bytes.clone());
    (!calls.is_empty()).then_some(Batch { sink, received_us, bytes, calls, shortage: batch.shortage.clone() })
}

fn run_long_call(context: &ExecutorContext, executor: usize, mut departure: LongCallRun) {
    let started = clock::now();
    let procedure = departure.call.calls[0].procedure;
    departure.engine.run(&[departure.call], clock::wall_us());
    let is_short = started.elapsed() <= Duration::from_millis(limits::SHORT_PROCEDURE_MAX_MS);
    context.short_procedures.learn(procedure, is_short);
    // Refused only by an executor that has stopped: what is not committed was told to nobody.
    let _ = context.executors.put(executor, Input::Returned(Box::new(departure.engine)), RunOn::NetThread);
}
