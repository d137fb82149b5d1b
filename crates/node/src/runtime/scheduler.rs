//! The node's [`Engine`], with the policies for when to cut a round and when to wake another executor.
//!
//! There is no scheduler thread. A thread locks the scheduler briefly between two jobs to hand in the first,
//! process the mailbox and take the second. Under load, executors therefore go from job to job without
//! wake-ups, and many jobs share a round.

use super::{
    executor::{self, ExecutorContext},
    expiry_throttle::ExpiryThrottle,
    mailbox::{Input, LogNotification, Mailbox},
};
use crossbeam::channel::Sender;
use std::sync::{Arc, Weak, atomic::Ordering::Relaxed};
use tollgate_cluster::consensus::{LogEvent, PROGRESS_CHECK_MS, ReplicatedLog};
use tollgate_config::limits;
use tollgate_engine::{
    engine::{Engine, Visit},
    job::Job,
    limits::{BYTES_PER_WEIGHT, JOB_CALLS_MAX},
    partition::{FatalError, Partition},
    read_ahead::ParkedCall,
};
use tollgate_sys::clock;

/// Ticks between memory measurements, which have to visit every table.
const MEMORY_TICKS: u64 = 20;

/// Maximum weight of a job that is expected to finish within [`limits::BATCHING_DELAY_US`].
const QUICK_WEIGHT_MAX: usize = 128;

/// Maximum time for which a round stays open because of a backlog. Its calls have already waited in that
/// backlog, so larger rounds add comparatively little latency.
const BACKLOG_DELAY_US: u64 = 5_000;
/// The number of rounds over which a backlog is spread.
const ROUNDS_PER_BACKLOG: usize = 4;

/// The duration from which the end of a job wakes the callers that wait for room. The queue could otherwise
/// stay empty until they poll.
const SLOW_JOB_US: u64 = 5_000;

/// The jobs that a thread is willing to take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JobFilter {
    Any,
    /// Jobs that may run on a network thread.
    Light,
    Nothing,
}

/// A job that a thread has taken, with its index in `Scheduler::running`.
pub(super) struct Lease {
    index: usize,
    pub job: Box<Job>,
}

#[derive(Clone, Copy)]
struct Running {
    started_us: u64,
    is_small: bool,
}

pub(super) struct Scheduler {
    engine: Engine,
    log: Box<dyn ReplicatedLog + Send>,
    context: Arc<ExecutorContext>,
    read_ahead: Sender<ParkedCall>,
    #[allow(clippy::vec_box, reason = "jobs are large, and move between threads")]
    spare_jobs: Vec<Box<Job>>,
    /// The jobs that threads have taken, excluding long calls.
    running: Vec<Option<Running>>,
    /// The time at which the open round received its first job.
    opened_us: Option<u64>,
    /// The weight of the jobs in the open round.
    round_weight: usize,
    /// Maximum number of running jobs, not counting those that have run for a whole tick.
    active_max: usize,
    /// The weight of the jobs that have started since an executor was last woken.
    weight_since_wakeup: usize,
    permits_to_release: usize,
    /// A token for each partition, which its maintenance visit holds until it has run.
    maintenance: Vec<Arc<()>>,
    /// A token that the visit for the expiry of global tables holds until it has run.
    global_expiry: Arc<()>,
    expiry: ExpiryThrottle,
    ticks: u64,
    /// Number of consecutive ticks without log growth or waiting work.
    quiet_ticks: u64,
    stopping: bool,
}

impl Scheduler {
    pub(super) fn new(
        engine: Engine,
        log: Box<dyn ReplicatedLog + Send>,
        context: Arc<ExecutorContext>,
        read_ahead: Sender<ParkedCall>,
        active_max: usize,
    ) -> Scheduler {
        Scheduler {
            maintenance: engine.partitions().map(|_| Arc::new(())).collect(),
            engine,
            log,
            context,
            read_ahead,
            spare_jobs: Vec::new(),
            running: Vec::new(),
            opened_us: None,
            round_weight: 0,
            active_max,
            weight_since_wakeup: 0,
            permits_to_release: 0,
            global_expiry: Arc::new(()),
            expiry: ExpiryThrottle::default(),
            ticks: 0,
            quiet_ticks: 0,
            stopping: false,
        }
    }

    /// Takes back a `finished` job and processes the mailbox. Returns the calling thread's next job, and
    /// whether it should wake an executor. The thread must then send the released replies.
    pub(super) fn step(
        &mut self,
        mailbox: &Mailbox,
        finished: Option<Lease>,
        filter: JobFilter,
    ) -> Result<(Option<Lease>, bool), FatalError> {
        // Log events come first, so that the job and new calls are checked against the current epoch.
        self.handle_notifications(mailbox)?;
        let mut ended = None;
        if let Some(Lease { index, job }) = finished {
            ended = self.running[index].take();
            debug_assert!(ended.is_some(), "the job was not leased");
            self.finish(job);
        }

        // Take only the inputs that are already queued, so that producers cannot keep the lock held.
        for _ in 0..mailbox.inputs.len() {
            if let Some(input) = mailbox.inputs.pop() {
                self.handle_input(input);
            }
        }

        if self.permits_to_release > 0 && !self.engine.is_full() {
            mailbox.permits.add_permits(std::mem::take(&mut self.permits_to_release));
        }

        let now_us = clock::stopwatch_us();
        if ended.is_some_and(|job| now_us >= job.started_us + SLOW_JOB_US) {
            mailbox.slow_job_ended.notify_waiters();
        }

        let lease = self.next_job(filter, now_us);

        // The thread of a quick job will be back soon, so rounds and waiting calls can be left to it.
        let is_quick = |job: &&Running| job.is_small && now_us < job.started_us + limits::BATCHING_DELAY_US;
        let quick = self.running.iter().flatten().filter(is_quick).count();
        let running = self.running.iter().flatten().count();
        let can_wait = quick > 0 || running > 0 && !self.engine.has_open_replies();
        self.cut(can_wait, now_us);

        let shared = &self.context.executors.0;
        shared.is_tiered.store(self.engine.is_tiered(), Relaxed);
        shared.queue_depth.store(self.engine.waiting_weight(), Relaxed);

        // Go idle only after memory has been measured since the last change.
        mailbox.set_idle(self.quiet_ticks > MEMORY_TICKS);
        Ok((lease, self.can_start_job(now_us) && self.needs_executor(running, quick)))
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.stopping && self.engine.is_idle() && self.engine.rounds_in_flight() == 0
    }

    fn handle_notifications(&mut self, mailbox: &Mailbox) -> Result<(), FatalError> {
        let mut batches = Vec::new();
        while let Some(notification) = mailbox.notifications.pop() {
            match notification {
                LogNotification::Log(batch) => {
                    // Reads change no rows, so they need no maintenance and do not keep the node active.
                    if !matches!(batch.events[..], [LogEvent::ReadIndexConfirmed(_)]) {
                        self.quiet_ticks = 0;
                    }
                    for event in &batch.events {
                        self.engine.accept_event(event)?;
                        if let LogEvent::EpochStart(_) = event {
                            let all = self.engine.all_partitions();
                            self.engine.visit(Visit::together(all, Partition::share_replicated));
                        }
                    }
                    batches.push(batch);
                }
                LogNotification::Snapshot(partition, state) => {
                    self.quiet_ticks = 0;
                    self.engine.accept_snapshot(partition, state);
                }
            }
        }

        let lagging = self.engine.take_lagging();
        if !lagging.is_empty() {
            let bytes: usize = batches.iter().map(|batch| batch.bytes).sum();
            // Spread the work over several executors only if each has enough to do.
            let share = bytes / lagging.len() / BYTES_PER_WEIGHT;
            let weight = if share > QUICK_WEIGHT_MAX { share } else { 0 };

            // The entries count toward the backlog until every partition has applied them.
            let batches = Arc::new(batches);
            for id in lagging.iter() {
                let batches = batches.clone();
                // A partition applies its events before any job, so the visit itself has nothing to do.
                let visit = Visit::once(id, move |_| drop(batches));
                self.engine.visit(Visit { is_ordered: false, weight, ..visit });
            }
        }

        Ok(())
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Calls(submission) => {
                self.permits_to_release += 1;
                self.engine.submit(submission);
            }
            Input::Visit(visit) => self.engine.visit(visit),
            Input::PublishStats(done) => {
                self.context.board.publish_counters(&self.engine.counters);
                for id in self.engine.all_partitions().difference(self.engine.long_partitions()).iter() {
                    let board = self.context.board.clone();
                    let done = done.clone();
                    let visit = Visit::once(id, move |partition| {
                        board.publish(partition, true);
                        drop(done);
                    });
                    self.engine.visit(Visit { is_ordered: false, weight: 0, ..visit });
                }
            }
            Input::Inspect(inspect) => inspect(&self.engine),
            Input::LongCallFinished(job) => self.finish(job),
            Input::Resume(call) => self.engine.resume(call),
            Input::Stop => self.stopping = true,
        }
    }

    fn finish(&mut self, mut job: Box<Job>) {
        self.round_weight += job.weight();
        self.engine.finish(&mut job);
        self.spare_jobs.push(job);

        // Cut a full round now, because the effects of several large jobs might not fit in one WAL record.
        self.engine.cut(&mut *self.log, false);
        for call in self.engine.take_parked() {
            self.read_ahead.send(call).expect("the read-ahead threads outlive the scheduler");
        }
    }

    fn can_start_job(&self, now_us: u64) -> bool {
        let running = self.running.iter().flatten();
        // A job that has run for a whole tick may be blocked, and must not keep others from a core.
        let active = running.clone().filter(|job| now_us < job.started_us + limits::EXECUTOR_TICK_MS * 1000);
        active.count() < self.active_max && running.count() < self.context.executors.count()
    }

    /// Returns a job for the calling thread, and starts any long calls that are ahead of it.
    fn next_job(&mut self, filter: JobFilter, now_us: u64) -> Option<Lease> {
        let index = self.running.iter().position(Option::is_none).unwrap_or(self.running.len());
        let ExecutorContext { watchdog, short_procedures, .. } = &*self.context;
        if filter == JobFilter::Nothing || !self.can_start_job(now_us) {
            return None;
        }

        let job = loop {
            let mut job = self.spare_jobs.pop().unwrap_or_else(|| {
                let job = self.engine.new_job().timed(clock::stopwatch_ns, short_procedures.clone());
                let job = job.with_log_budget(self.context.executors.0.log_budget.clone());
                let job = job.with_memory_budget(self.context.executors.0.memory_budget.clone());
                let job = job.with_costs(self.context.executors.0.costs.clone());
                watchdog.watch(job.running());
                Box::new(job)
            });
            if !self.engine.assign(&mut job, filter == JobFilter::Any) {
                self.spare_jobs.push(job);
                return None;
            }
            if let Some(job) = executor::spawn_if_long(&self.context, job) {
                break job;
            }
        };

        if job.has_calls() {
            watchdog.wake();
        }

        self.weight_since_wakeup += job.weight();
        if index == self.running.len() {
            self.running.push(None);
        }

        let is_small = job.has_calls() && job.weight() <= QUICK_WEIGHT_MAX;
        debug_assert!(self.running[index].is_none(), "the lease index is in use");
        self.running[index] = Some(Running { started_us: now_us, is_small });
        Some(Lease { index, job })
    }

    /// Cuts the open round, unless the log is busy, or the round is young and `can_wait` for more jobs.
    fn cut(&mut self, can_wait: bool, now_us: u64) {
        let opened_us = self.opened_us.unwrap_or(now_us);
        let is_small =
            self.round_weight < JOB_CALLS_MAX.min(self.engine.waiting_weight() / ROUNDS_PER_BACKLOG);
        let delay_us = if is_small { BACKLOG_DELAY_US } else { limits::BATCHING_DELAY_US };
        let is_due = !can_wait || now_us >= opened_us + delay_us;
        // While the log is busy the round keeps growing, so batch sizes adapt to the commit latency.
        let has_capacity = self.engine.rounds_in_flight() < limits::ROUNDS_IN_FLIGHT_MAX;

        self.engine.cut(&mut *self.log, is_due && has_capacity);
        if self.engine.has_open_round() {
            self.opened_us = Some(opened_us);
        } else {
            self.opened_us = None;
            self.round_weight = 0;
        }
    }

    /// Returns whether to wake an executor. While quick jobs are running, that takes a backlog, and happens
    /// at most once per [`limits::EXECUTOR_WAKE_CALLS`] calls.
    fn needs_executor(&mut self, running: usize, quick: usize) -> bool {
        let waiting = self.engine.waiting_weight();
        let is_worthwhile = match quick {
            // Work without weight, such as maintenance, can wait for a thread that is already running.
            0 => running == 0 || waiting > 0,
            _ => (waiting / quick).min(self.weight_since_wakeup) >= limits::EXECUTOR_WAKE_CALLS,
        };

        let is_needed = is_worthwhile && self.engine.has_runnable_work();
        if is_needed {
            self.weight_since_wakeup = 0;
        }

        is_needed
    }

    fn queue_global_expiry(&mut self, permit: Weak<()>) {
        let is_queued = Arc::strong_count(&self.global_expiry) > 1;
        let is_paused = self.stopping || permit.strong_count() == 0 || !clock::is_trusted();
        if is_queued || is_paused || !self.engine.is_global_expiry_due(clock::wall_us()) {
            return;
        }

        let mut token = Some(self.global_expiry.clone());
        let registry = self.context.registry.clone();
        let visit = Visit::together(self.engine.all_partitions(), move |partitions| {
            let _tokens = (token.take(), permit.upgrade());
            let now_us = clock::wall_us();
            if clock::is_trusted() {
                Partition::expire_global(partitions, now_us, &registry);
            }
        });
        self.engine.visit(Visit { is_ordered: false, weight: 0, ..visit });
    }

    /// Advances the timers and queues the maintenance of each partition. Wake an executor afterward.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.engine.tick();
        let is_building = self.context.executors.0.is_building_windows.swap(false, Relaxed);
        self.quiet_ticks = if is_building || self.engine.needs_ticks() { 0 } else { self.quiet_ticks + 1 };
        self.context.board.publish_counters(&self.engine.counters);

        // Withholding the heartbeat reports a stuck job to the progress monitor (invariant 33).
        let now_us = clock::stopwatch_us();
        if self.running.iter().flatten().all(|job| now_us < job.started_us + PROGRESS_CHECK_MS * 1000) {
            self.context.executors.0.heartbeat.store(true, Relaxed);
        }

        let measures_memory = self.ticks.is_multiple_of(MEMORY_TICKS);
        let permit = self.expiry.tick();
        self.queue_global_expiry(permit.clone());
        if !self.stopping && permit.strong_count() > 0 {
            self.engine.convert_sessions();
        }

        // A busy partition skips ticks, but has room for one more visit that measures its memory.
        // During shutdown, new visits would keep the engine from becoming idle.
        let visits_max = if self.stopping {
            0
        } else if measures_memory {
            2
        } else {
            1
        };
        for (token, id) in self.maintenance.iter().zip(0..) {
            let pending_visits = Arc::strong_count(token) - 1;
            if pending_visits < visits_max {
                let context = self.context.clone();
                let token = token.clone();
                let permit = permit.clone();
                let visit = Visit::once(id, move |partition| {
                    if let Some(_expiring) = permit.upgrade() {
                        executor::expire(&context, partition);
                    }
                    executor::maintain(&context, partition, measures_memory);
                    drop(token);
                });
                self.engine.visit(Visit { is_ordered: false, weight: 0, ..visit });
            }
        }
    }
}
