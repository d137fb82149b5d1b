//! The threads that run jobs.
//!
//! - Any *executor* can run any job.
//! - A network thread runs light jobs itself after reading its sockets, so that a single call wakes only the
//!   log thread.
//! - Each long call gets a thread of its own.
//! - The read-ahead threads load rows from disk for parked calls.
//! - The ticker queues periodic work. It runs no jobs, so a slow call cannot delay it.

use super::{
    executors::Executors,
    mailbox::{Input, Mailbox, RunOn},
    scheduler::{JobFilter, Lease, Scheduler},
    status_board::StatusBoard,
    thread::{guarded, spawn},
    watchdog::Watchdog,
};
use anyhow::Result;
use parking_lot::{MutexGuard, RwLock};
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::JoinHandle,
    time::Duration,
};
use tollgate_cluster::consensus::ReplicatedLog;
use tollgate_config::limits;
use tollgate_engine::{
    engine::Engine, expiry::Retention, job::Job, long_calls::ShortProcedures, partition::Partition,
    read_ahead::ParkedCall,
};
use tollgate_registry::SharedRegistry;
use tollgate_storage::tier::DiskError;
use tollgate_sys::{
    clock,
    threads::{self, CpuSet},
};

/// Maximum consecutive jobs that a network thread runs, because it also serves sockets.
const HELPER_JOBS_MAX: usize = 16;

/// Time that a network thread waits for the scheduler's lock before it leaves its work to an executor.
const HELPER_LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// Factor by which ticks slow down on an idle node, where wake-ups account for nearly all CPU use.
const IDLE_TICKS: u32 = 10;

/// Time per tick that a partition spends on the unfinished totals and summaries of hot keys.
const WINDOW_BUILD_TIME: Duration = Duration::from_millis(10);

/// Number of rows that such a build reads between looks at the clock.
const WINDOW_BUILD_ROWS: usize = 512;

/// State shared by all executors of a node.
pub struct ExecutorContext {
    pub executors: Executors,
    pub registry: Arc<SharedRegistry>,
    pub board: Arc<StatusBoard>,
    /// Monitors long-running calls.
    pub watchdog: Arc<Watchdog>,
    pub short_procedures: Arc<ShortProcedures>,
    /// The retention used for row expiry.
    pub retention: Arc<RwLock<Retention>>,
    /// Whether the node is part of a cluster, and so may be a follower.
    pub is_in_cluster: bool,
    /// Whether the first core is reserved for a network thread.
    pub net_core: bool,
}

/// Starts the executors, the read-ahead threads and the ticker.
pub fn start(
    mut engine: Engine,
    log: Box<dyn ReplicatedLog + Send>,
    context: ExecutorContext,
) -> Result<Vec<JoinHandle<()>>> {
    let executors = context.executors.clone();
    let net_core = context.net_core;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);

    // With more jobs than cores, they would preempt each other while they hold their partitions.
    let active_max = executors.count().min(cores.max(2));
    engine.share_load(executors.0.load.clone());
    engine.set_parallelism(active_max);

    // Each thread in use has its own allocator heap, so the others wait until jobs are stuck.
    let first_reserve = 2 * active_max;
    // Parked calls count toward the engine's queue limit.
    let (read_ahead, parked) = crossbeam::channel::unbounded::<ParkedCall>();
    executors.0.replies.get_or_init(|| engine.replies());
    *executors.0.scheduler.lock() =
        Some(Scheduler::new(engine, log, Arc::new(context), read_ahead, active_max));

    let mut handles = Vec::new();
    for number in 0..executors.count() {
        let executors = executors.clone();
        handles.push(spawn("executor", move || {
            // The network thread takes the place of one executor, so that executor is not pinned.
            if net_core && number > 0 {
                threads::pin_to(CpuSet::Others);
            }

            while executors.mailbox().wait_as_executor(number >= first_reserve) {
                executors.run_jobs(executors.0.scheduler.lock(), JobFilter::Any, usize::MAX);
            }
            Ok(())
        })?);
    }

    for _ in 0..limits::READ_AHEAD_THREADS {
        let executors = executors.clone();
        let parked = parked.clone();
        handles.push(spawn("read-ahead", move || {
            for mut call in parked {
                call.load();
                executors.mailbox().put(Input::Resume(call), RunOn::Executor);
            }
            Ok(())
        })?);
    }

    handles.push(spawn("executor-tick", move || {
        executors.run_ticker();
        Ok(())
    })?);
    Ok(handles)
}

type SchedulerGuard<'a> = MutexGuard<'a, Option<Scheduler>>;

impl Executors {
    /// Runs light jobs on the calling network thread until the future is dropped. Work that is queued just as
    /// it is dropped waits for the next tick.
    pub async fn help(self) {
        let signal = Mailbox::register_helper();
        loop {
            self.mailbox().wait_as_helper(&signal).await;
            match self.0.scheduler.try_lock_for(HELPER_LOCK_TIMEOUT) {
                Some(guard) => self.run_jobs(guard, JobFilter::Light, HELPER_JOBS_MAX),
                None => self.mailbox().wake(RunOn::Executor),
            }

            // Without this, a stream of commits could keep the thread from its sockets.
            tokio::task::consume_budget().await;
        }
    }

    /// Runs jobs until none is available or `jobs_max` have run.
    fn run_jobs(&self, guard: SchedulerGuard<'_>, filter: JobFilter, jobs_max: usize) {
        let mut next = self.step(guard, None, filter);
        let mut jobs = 0;
        while let Some(mut lease) = next {
            guarded("executor", || lease.job.run(clock::wall_us()));
            jobs += 1;
            // Even at the limit, one more step is needed to hand in the finished job.
            let filter = if jobs < jobs_max { filter } else { JobFilter::Nothing };
            next = self.step(self.0.scheduler.lock(), Some(lease), filter);
        }
    }

    fn step(
        &self,
        mut guard: SchedulerGuard<'_>,
        finished: Option<Lease>,
        filter: JobFilter,
    ) -> Option<Lease> {
        let scheduler = guard.as_mut()?;
        // A failure exits with the lock held, so no thread uses the engine while stderr is flushed.
        let (next, needs_executor) = guarded("executor", || scheduler.step(self.mailbox(), finished, filter));
        if scheduler.has_stopped() {
            self.mailbox().close();
            // Dropping the scheduler closes the channel of the read-ahead threads, which ends them.
            *guard = None;
        }

        // Unlock first. A woken thread often preempts its waker, and would then block on this lock.
        drop(guard);
        if needs_executor {
            self.mailbox().wake(RunOn::Executor);
        }

        let replies = self.0.replies.get().expect("the executors have started");
        guarded("executor", || {
            replies.send();
            Ok::<_, Infallible>(())
        });

        next
    }

    fn run_ticker(&self) {
        let mailbox = self.mailbox();
        let tick = Duration::from_millis(limits::EXECUTOR_TICK_MS);
        mailbox.ticker.get_or_init(std::thread::current);

        let mut last_tick = clock::now();
        mailbox.wake(RunOn::Executor);
        while !mailbox.is_closed() {
            let due = last_tick + if mailbox.is_idle() { tick * IDLE_TICKS } else { tick };
            if let Some(remaining) = due.checked_duration_since(clock::now()) {
                // The mailbox unparks this thread when the idle state changes, which moves the deadline.
                std::thread::park_timeout(remaining);
                continue;
            }

            last_tick = clock::now();
            let mut guard = self.0.scheduler.lock();
            if let Some(scheduler) = guard.as_mut() {
                scheduler.tick();
            }
            self.step(guard, None, JobFilter::Nothing);
            mailbox.wake(RunOn::Executor);
        }
    }
}

/// Deletes a bounded number of a partition's expired rows.
pub(super) fn expire(context: &ExecutorContext, partition: &mut Partition) {
    partition.expire(clock::wall_us(), clock::is_trusted(), &context.retention.read(), &context.registry);
}

/// Does a partition's periodic work, except for expiry.
pub(super) fn maintain(context: &ExecutorContext, partition: &mut Partition, measures_memory: bool) {
    let registry = &context.registry;
    // Compile a follower's procedures now, so that they are ready if it becomes the leader.
    if context.is_in_cluster && partition.id == 0 && !partition.is_serving() {
        partition.sync_registry(registry);
    }

    if measures_memory {
        partition.store_mut().release_memory();
        if let Some(tables) = partition.store_mut().take_replaced() {
            // If no thread can be started, the tables are dropped here with the closure.
            let _ = std::thread::Builder::new().name("drop-tables".into()).spawn(move || drop(tables));
        }
    }

    build_windows(context, partition);
    context.board.publish(partition, measures_memory);
}

/// Continues the totals and summaries that were too large for one transaction. After a disk error, the key's
/// next decision repeats the read and reports it.
fn build_windows(context: &ExecutorContext, partition: &mut Partition) {
    let deadline = clock::now() + WINDOW_BUILD_TIME;
    while DiskError::catch(|| partition.store_mut().build_windows(WINDOW_BUILD_ROWS)).unwrap_or(false) {
        if clock::now() >= deadline {
            context.executors.0.is_building_windows.store(true, Relaxed);
            return;
        }
    }
}

/// Moves a long call to a new thread. Returns the job if it is not a long call or no thread can be spawned.
pub(super) fn spawn_if_long(context: &Arc<ExecutorContext>, job: Box<Job>) -> Option<Box<Job>> {
    let Some(procedure) = job.long_call().map(|call| call.procedure) else { return Some(job) };
    context.watchdog.watch(job.running());

    // The job goes through a channel, because a failed spawn would drop it along with its partitions.
    let context = context.clone();
    let (sender, receiver) = crossbeam::channel::bounded::<Box<Job>>(1);
    let thread = spawn("long call", move || {
        let mut job = receiver.recv()?;
        let started = clock::now();
        job.run(clock::wall_us())?;

        let is_short = started.elapsed() <= Duration::from_millis(limits::SHORT_PROCEDURE_MAX_MS);
        context.short_procedures.record(procedure, is_short);
        context.executors.mailbox().put(Input::LongCallFinished(job), RunOn::Executor);
        Ok(())
    });

    if let Err(error) = thread {
        tracing::error!("running a long call inline, which delays other calls: {error:#}");
    }

    sender.send(job).err().map(|error| error.0)
}
