//! Long-running jobs on read snapshots: backtests, reports, scheduled runs and erasures.
//!
//! Each job runs on a dedicated low-priority thread, yields to decisions and reports its progress. It is
//! canceled if the client disconnects or memory runs low.

mod dead_letters;
mod erasure;
mod record_fields;
mod suggest;
mod training;

pub use erasure::{Erasure, ErasureResult};

use super::RulesService;
use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::{
    cell::RefCell,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use tollgate_analysis::{
    HistorySnapshot, Period, Progress, RankingOptions, Scratch,
    backtest::Backtest,
    changes::{Baseline, ChangeLog},
    narrow, report,
    results::{BacktestResult, PackReport},
    schedule::Turns,
};
use tollgate_node::{
    calls::{
        CallError, models,
        request::{self, RequestContext},
        system,
    },
    runtime::executors::READ_SNAPSHOT_TIMEOUT,
};
use tollgate_procedures::{Abort, system_call::SystemCall};
use tollgate_registry::{Registry, schema_change::SchemaChange};
use tollgate_rules::{
    PolicyName,
    model::Schedule,
    runtime::schedules::{ScheduleStep, require_schedule},
};
use tollgate_schema::catalog::PackDef;
use tollgate_storage::{
    ReadSnapshot,
    tier::{DiskError, DiskWriter},
};
use tollgate_sys::{
    clock,
    threads::{leave_inherited_cpu, lower_priority},
    throttle::Throttle,
    usage,
};
use utoipa::ToSchema;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The time for which a job waits for memory before it is canceled.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(3);

/// Number of entities per transaction. It is small because the transaction blocks all partitions.
const BATCH_SIZE: usize = 128;

/// A progress update or the final result of a job.
pub enum JobEvent<T> {
    Progress(JobProgress),
    End(Result<T>),
}

/// Returns whether a job failed because it could not read or write the disk tier.
pub fn is_disk_error(error: &anyhow::Error) -> bool {
    error.is::<DiskError>()
}

/// A progress update of a job.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct JobProgress {
    /// The current phase.
    pub progress: String,
    /// The number of completed steps in this phase.
    pub done: u64,
    /// The total number of steps in this phase, if known.
    #[serde(rename = "of")]
    pub total: Option<u64>,
}

/// The result of running a scheduled policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ScheduledRunResult {
    pub policy: String,
    /// The number of entities evaluated.
    pub entities: usize,
    /// The number of entities for which the run changed something.
    pub changed: u64,
}

/// The context of a running job, owned by its thread.
pub struct Job {
    service: Arc<RulesService>,
    /// The request that started the job. Revoking its user's permissions stops the job.
    request: Option<RequestContext>,
    runtime: tokio::runtime::Handle,
    /// Sends a progress update, and returns whether anyone still waits for the job.
    send_progress: Box<dyn Fn(JobProgress) -> bool>,
    throttle: Throttle,
    phase: &'static str,
    done: u64,
    total: Option<u64>,
    last_report: Instant,
    /// Whether the job frees memory, which exempts it from the low-memory check.
    frees_space: bool,
}

impl Progress for Job {
    fn begin(&mut self, phase: &'static str, steps: Option<u64>) {
        self.phase = phase;
        self.done = 0;
        self.total = steps;
    }

    fn advance(&mut self, steps: u64) -> Result<(), Abort> {
        self.throttle.step();
        self.done += steps;
        if self.last_report.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }

        self.report_progress()?;

        // A flush briefly needs additional memory, so pause before concluding that the job does not fit.
        let started = clock::now();
        while !self.frees_space && (self.is_memory_low() || self.blocks_writes()) {
            if started.elapsed() >= MEMORY_WAIT_MAX || self.blocks_writes() {
                return Err(Abort::user("job canceled because memory is low; increase limits.memory_bytes"));
            }

            std::thread::park_timeout(PROGRESS_INTERVAL);
            self.report_progress()?;
        }

        Ok(())
    }

    fn pace(&mut self) {
        self.throttle.step();
    }
}

/// The temporary files of a job.
struct JobScratch {
    service: Arc<RulesService>,
    buffer_bytes: usize,
    throttle: RefCell<Throttle>,
}

impl Scratch for JobScratch {
    fn create(&self) -> Box<dyn DiskWriter> {
        self.service.disk_tier.scratch()
    }

    fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }

    fn pace(&self) {
        self.throttle.borrow_mut().step();
    }
}

impl Job {
    /// Returns whether the job must stop growing, so that the node does not reject writes. Caches and
    /// unflushed rows give way when a job needs their memory.
    fn is_memory_low(&self) -> bool {
        let usage = self.service.process.usage();
        let limit = self.service.config.limits.memory_bytes;
        let tier = *self.service.board.disk_tier.lock();
        let used_bytes = usage.used_bytes(limit).saturating_sub(tier.cache_bytes + tier.unflushed_bytes);
        used_bytes > usage::memory_max(usage, limit) / 10 * 9
    }

    /// Returns whether the node rejects writes at its memory limit. Decisions then need the job's memory.
    fn blocks_writes(&self) -> bool {
        let usage = self.service.process.usage();
        let limit = self.service.config.limits.memory_bytes;
        self.service.router.writes_refused().is_some()
            && usage.used_bytes(limit) > usage::memory_max(usage, limit) / 20 * 19
    }

    /// Runs `work` on a new thread and returns its events. Dropping the receiver cancels the job.
    pub fn start<T: Send + 'static>(
        service: &Arc<RulesService>,
        work: impl FnOnce(&mut Job) -> Result<T> + Send + 'static,
    ) -> std::io::Result<mpsc::Receiver<JobEvent<T>>> {
        let service = service.clone();
        let runtime = tokio::runtime::Handle::current();
        let request = request::current();
        let (events, receiver) = mpsc::channel(4);
        std::thread::Builder::new().name("rules".to_string()).spawn(move || {
            leave_inherited_cpu();
            lower_priority();
            let throttle = service.board.throttle();
            let updates = events.clone();

            // A slow client may safely miss progress events.
            let send_progress = Box::new(move |progress| {
                updates.try_send(JobEvent::Progress(progress)).is_ok() || !updates.is_closed()
            });
            let mut job = Job {
                service,
                request,
                runtime,
                send_progress,
                throttle,
                phase: "",
                done: 0,
                total: None,
                last_report: clock::now(),
                frees_space: false,
            };

            let result = DiskError::catch(|| work(&mut job)).unwrap_or_else(|error| Err(error.into()));
            if let Some(request) = &job.request {
                request.add_cpu_time(clock::thread_time());
            }

            // The client may have disconnected.
            let _ = events.blocking_send(JobEvent::End(result));
        })?;

        Ok(receiver)
    }

    /// Starts a job and waits for its result.
    pub(super) async fn run_to_completion<T: Send + 'static>(
        service: &Arc<RulesService>,
        work: impl FnOnce(&mut Job) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut events = Job::start(service, work)?;
        loop {
            match events.recv().await {
                Some(JobEvent::Progress(_)) => {}
                Some(JobEvent::End(result)) => return result,
                None => bail!("the job failed; see the server log"),
            }
        }
    }

    fn check_revoked(&self) -> Result<(), Abort> {
        let Some(request) = &self.request else { return Ok(()) };
        request.caller().check_revoked().map_err(|denial| Abort::user(denial.to_string()))
    }

    /// Sends a progress event. Fails if the receiver was dropped or the caller's permissions were revoked.
    fn report_progress(&mut self) -> Result<(), Abort> {
        self.last_report = clock::now();
        self.check_revoked()?;

        let progress = JobProgress { progress: self.phase.to_string(), done: self.done, total: self.total };
        if !(self.send_progress)(progress) {
            return Err(Abort::user("job canceled because the client disconnected"));
        }

        Ok(())
    }

    /// Returns a consistent snapshot of all partitions and the matching registry.
    fn snapshot(&self) -> Result<(Vec<ReadSnapshot>, Arc<Registry>)> {
        let views: Vec<ReadSnapshot> = self
            .service
            .executors
            .freeze_all(READ_SNAPSHOT_TIMEOUT)?
            .into_iter()
            .map(|view| view.rows)
            .collect();

        let registry = self.service.router.registry();
        ensure!(
            views.iter().all(|view| view.catalog() == registry.catalog()),
            "the schema was changed concurrently; please try again"
        );
        Ok((views, registry))
    }

    fn scratch(&self) -> Rc<dyn Scratch> {
        let service = self.service.clone();
        let memory_bytes = service.disk_tier.memory_limit_bytes;
        let buffer_bytes = (memory_bytes / 64) as usize;
        let throttle = service.board.throttle().into();
        Rc::new(JobScratch { service, buffer_bytes, throttle })
    }

    /// Returns a function that calls a system procedure from the network thread. Holding an executor on the
    /// job's low-priority thread would cause priority inversion.
    fn submitter<C: SystemCall<Answer: Send> + Send>(&self) -> impl Fn(C) -> Result<C::Answer> + use<C> {
        self.submitter_to(None)
    }

    /// Like [`Job::submitter`], but for a procedure that runs in the given partition.
    fn submitter_to<C: SystemCall<Answer: Send> + Send>(
        &self,
        partition: Option<u16>,
    ) -> impl Fn(C) -> Result<C::Answer> + use<C> {
        let runtime = self.runtime.clone();
        let router = self.service.router.clone();
        let request = self.request.clone();

        move |call| {
            let router = router.clone();
            let (reply, result) = oneshot::channel();
            let submit = async move { drop(reply.send(system::call(&router, partition, call).await)) };
            runtime.spawn(request::scope(request.clone(), submit));
            Ok(result.blocking_recv()??)
        }
    }

    fn call<C: SystemCall<Answer: Send> + Send>(&self, call: C) -> Result<C::Answer> {
        self.check_revoked()?;
        self.submitter()(call)
    }

    /// Backtests `candidate` over `period`. If it has no files, each event is evaluated with the rules that
    /// were active at the time.
    pub fn backtest(
        &mut self,
        candidate: &PackDef,
        reinstates: bool,
        period: Period,
        ranking: RankingOptions,
        baseline: Baseline,
        stores_changes: bool,
    ) -> Result<(BacktestResult, Option<ChangeLog>)> {
        let _models = self.runtime.block_on(models::load(&self.service.router, candidate))?;
        let (mut views, registry) = self.snapshot()?;
        let change = if candidate.files.is_empty() {
            None
        } else {
            Some(SchemaChange::by_pack(&registry, candidate, 0)?)
        };
        let pack = &candidate.name;
        let candidate = change.as_ref().map(|(change, _)| change.after());

        match candidate {
            Some(next) => narrow(
                &mut views,
                pack,
                &[(registry.catalog(), registry.policies()), (next, &next.policies())],
            ),
            None => narrow(&mut views, pack, &[]),
        }

        let backtest = Backtest { pack, active: registry.policies(), candidate, reinstates, period, ranking };
        let history = HistorySnapshot::new(&views, self.scratch()).taken_at(clock::wall_us());
        Ok(backtest.compare(&history, self, baseline, stores_changes)?)
    }

    /// Builds the report of a pack's decisions during `period`.
    pub fn report(&mut self, pack: &str, period: &Period, ranking: &RankingOptions) -> Result<PackReport> {
        let (mut views, registry) = self.snapshot()?;
        narrow(&mut views, pack, &[(registry.catalog(), registry.policies())]);

        let history = HistorySnapshot::new(&views, self.scratch()).taken_at(clock::wall_us());
        Ok(report::run(&history, registry.policies(), pack, period, ranking, self)?)
    }

    /// Evaluates a scheduled policy for all of its entities. `is_due` is `true` for an automatic run and
    /// `false` for a manual one.
    pub fn run_schedule(
        &mut self,
        name: &PolicyName,
        period_us: i64,
        is_due: bool,
    ) -> Result<ScheduledRunResult> {
        let (mut views, registry) = self.snapshot()?;
        let policy = registry.policies().find(name)?;
        narrow(&mut views, &policy.id.pack, &[(registry.catalog(), registry.policies())]);

        let turns = Turns::read(policy, &views, &self.scratch(), &mut || self.throttle.step())?;
        drop(views);

        let entities = turns.count();
        let mut changed = 0;
        self.begin("judging", Some(entities as u64));
        for keys in turns.batches(BATCH_SIZE) {
            let count = keys.len();
            let step = ScheduleStep { policy: name.clone(), period_us, keys, is_due, has_failed: false };
            changed += self.run_batch(require_schedule(policy)?, &step)?;
            for _ in 0..count {
                self.step()?;
            }
        }

        Ok(ScheduledRunResult { policy: name.policy.clone(), entities, changed })
    }

    /// Evaluates a batch of entities. If it fails, they are evaluated separately, so that one entity cannot
    /// keep a run from reaching the others. A manual run instead returns that entity's error to its caller.
    fn run_batch(&self, schedule: &Schedule, batch: &ScheduleStep) -> Result<u64> {
        if let Ok(changed) = self.try_step(schedule, batch)? {
            return Ok(changed);
        }

        // Progress is recorded by turn, so the rare entities that share one stay together.
        let mut changed = 0;
        for keys in batch.keys.chunk_by(|left, right| schedule.turn_us(0, left) == schedule.turn_us(0, right))
        {
            let step = ScheduleStep { policy: batch.policy.clone(), keys: keys.to_vec(), ..*batch };
            match self.try_step(schedule, &step)? {
                Ok(count) => changed += count,
                Err(error) if !step.is_due => return Err(error),
                Err(error) => {
                    let PolicyName { pack, policy } = &step.policy;
                    tracing::error!("the scheduled run of {pack}.{policy} skips an entity: {error}");
                    self.call(ScheduleStep { has_failed: true, ..step })?;
                }
            }
        }

        Ok(changed)
    }

    /// Runs a step. The inner error is one that its entities may have caused.
    fn try_step(&self, schedule: &Schedule, step: &ScheduleStep) -> Result<Result<u64>> {
        let started = clock::now();
        let error = match self.call(step.clone()) {
            Ok(changed) => return Ok(Ok(changed)),
            Err(error) => error,
        };

        let registry = self.service.router.registry();
        let current = require_schedule(registry.policies().find(&step.policy)?)?;
        if current.description != schedule.description
            || error.downcast_ref().is_none_or(CallError::is_temporary)
        {
            return Err(error);
        }

        // The step may have blocked all partitions until its time limit, so let the waiting calls run.
        std::thread::park_timeout(started.elapsed());
        Ok(Err(error))
    }
}
