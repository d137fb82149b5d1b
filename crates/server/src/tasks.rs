//! Runs scheduled tasks (`CREATE TASK`) on the leader. Each task's base time, from which its next run is
//! computed, is stored in a system table, and each call has an idempotency key. A failover therefore neither
//! restarts the interval nor repeats a run.

use super::components::{Core, Services};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tollgate_engine::idempotency::task_key;
use tollgate_node::{
    background::{Supervisor, Work, WorkKind},
    calls::{
        CallError,
        admission::WhenBusy,
        change_control::ChangeControl,
        latency::Latency,
        router::CallRouter,
        schema_change::SchemaChanges,
        single::{KeyScope, SingleCall},
        system,
    },
    runtime::replication::Replication,
    security::Security,
};
use tollgate_procedures::{
    Kind,
    builtin::task_times::{TaskStopList, TaskStopSet, TaskTimeBegin, TaskTimeSet},
    system_call::SystemCall,
};
use tollgate_schema::{
    codec::ParamWriter,
    task::{ErrorAction, Schedule, TaskDef, TaskScope},
};
use tollgate_sys::clock;

/// Only tasks whose interval is at least this long store their base time and use idempotency keys. For more
/// frequent tasks, that overhead outweighs the cost of an early run after a failover.
const PERSISTENT_INTERVAL_MS_MIN: i64 = 2_000;
/// Delay before retrying a call that failed with a temporary error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum duration of one sleep, so that wall clock adjustments are noticed.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Time after which temporary errors are reported as a failure.
const TEMPORARY_MAX: Duration = Duration::from_secs(60);

/// The dependencies of scheduled tasks.
pub(super) struct Scheduler {
    router: Arc<CallRouter>,
    replication: Replication,
    supervisor: Arc<Supervisor>,
    schema_changes: Arc<SchemaChanges>,
    security: Arc<Security>,
    change_control: ChangeControl,
}

impl Scheduler {
    pub(super) fn new(core: &Core, services: &Services) -> Arc<Scheduler> {
        Arc::new(Scheduler {
            router: core.router.clone(),
            replication: core.replication.clone(),
            supervisor: core.board.supervisor.clone(),
            schema_changes: core.schema_changes.clone(),
            security: services.security.clone(),
            change_control: services.change_control.clone(),
        })
    }

    /// Retries a call until it succeeds or fails permanently. The named work fails while that takes too long.
    async fn with_retries<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        kind: WorkKind,
        name: &str,
        call: impl Fn() -> F,
    ) -> Result<T, CallError> {
        let started = clock::now();
        let mut work = None;
        loop {
            match call().await {
                Err(error) if error.is_temporary() => {
                    if started.elapsed() >= TEMPORARY_MAX {
                        work.get_or_insert_with(|| self.supervisor.register(kind, name)).failed(error);
                    }
                }
                outcome => return outcome,
            }

            sleep(RETRY_DELAY).await;
        }
    }
}

/// Runs the scheduled tasks whenever this node is the leader. Never returns.
pub(super) async fn run(scheduler: Arc<Scheduler>) {
    let scheduler = &scheduler;
    let register = || scheduler.supervisor.register(WorkKind::Maintenance, "tasks");
    scheduler.replication.while_serving(|| register().run(|_| follow_catalog(scheduler))).await;
}

/// Maintains one runner per enabled task. Dropping the future aborts all runners.
async fn follow_catalog(scheduler: &Arc<Scheduler>) {
    let mut runners = JoinSet::new();
    let mut running = BTreeMap::<String, (Arc<Runner>, AbortHandle)>::new();
    let mut stopped = BTreeMap::<String, Work>::new();
    let latency = Arc::new(Latency::new(0));
    loop {
        let next_change = scheduler.schema_changes.next_change();
        let catalog = scheduler.router.registry().catalog().clone();
        let enabled = || catalog.tasks.iter().filter(|task| task.is_enabled);

        // A task whose runner has disabled it may already be enabled again.
        let has_ended = |runner: &Runner, handle: &AbortHandle| {
            handle.is_finished() || !enabled().any(|current| *current == runner.task)
        };
        let ended = Vec::from_iter(running.extract_if(.., |_, (runner, handle)| has_ended(runner, handle)));
        for (name, (runner, handle)) in ended {
            handle.abort();
            stopped.insert(name.clone(), runner.work.clone());
            if !enabled().any(|current| current.name == name && current.schedule == runner.task.schedule) {
                // If this fails, the task's first run may come early when it is enabled again.
                let _ = system::call(&scheduler.router, Some(0), TaskTimeSet { task: name, since_us: None })
                    .await;
            }
        }

        if !catalog.tasks.is_empty() || !stopped.is_empty() {
            stopped = report_stopped(scheduler, &catalog.tasks, &running, stopped).await;
        }

        while runners.try_join_next().is_some() {}
        for task in enabled() {
            running.entry(task.name.clone()).or_insert_with(|| {
                let runner = Arc::new(Runner {
                    scheduler: scheduler.clone(),
                    task: task.clone(),
                    work: scheduler.supervisor.register(WorkKind::Task, &task.name),
                    latency: latency.clone(),
                });
                (runner.clone(), runners.spawn(runner.supervise()))
            });
        }

        next_change.await;
    }
}

/// Reports the tasks that a failure has disabled, also under an earlier leader, and returns their handles.
/// `previous` has the handles of the tasks that have ended on this node, which know the error.
async fn report_stopped(
    scheduler: &Scheduler,
    tasks: &[TaskDef],
    running: &BTreeMap<String, (Arc<Runner>, AbortHandle)>,
    mut previous: BTreeMap<String, Work>,
) -> BTreeMap<String, Work> {
    let list = || system::call(&scheduler.router, Some(0), TaskStopList {});
    let names = scheduler.with_retries(WorkKind::Maintenance, "tasks", list).await.unwrap_or_default();

    let mut stopped = BTreeMap::new();
    for name in names {
        let task = tasks.iter().find(|task| task.name == name);
        if task.is_some_and(|task| !task.is_enabled && task.on_error == ErrorAction::Stop) {
            let register = || scheduler.supervisor.register(WorkKind::Task, &name);
            let work = previous.remove(&name).unwrap_or_else(register);
            work.stopped(stop_message(&name, "a run failed; see the log of the node that was the leader"));
            stopped.insert(name, work);
        } else if !running.contains_key(&name) {
            // An operator has responded. A task that still runs is about to disable itself instead.
            let clear = TaskStopSet { task: name, is_stopped: false };
            let _ = system::call(&scheduler.router, Some(0), clear).await;
        }
    }

    stopped
}

fn stop_message(name: &str, reason: &str) -> String {
    format!("ON ERROR STOP has disabled it until ALTER TASK {name} ENABLE: {reason}")
}

/// The reason why a run failed.
enum RunError {
    /// The procedure does not exist. This does not trigger the task's `ON ERROR` action.
    NoProcedure(String),
    Failure(String),
}

struct Runner {
    scheduler: Arc<Scheduler>,
    task: TaskDef,
    work: Work,
    /// A separate recorder, which keeps task calls out of the client latency statistics.
    latency: Arc<Latency>,
}

impl Runner {
    fn is_persistent(&self) -> bool {
        match self.task.schedule {
            Schedule::Delay { ms } | Schedule::Every { ms } => ms >= PERSISTENT_INTERVAL_MS_MIN,
            Schedule::Cron(_) => true,
        }
    }

    async fn supervise(self: Arc<Self>) {
        self.work.clone().run(|_| self.follow_schedule()).await;
    }

    /// Runs the task until it disables itself.
    async fn follow_schedule(&self) {
        let mut since_us = clock::wall_us();
        if self.is_persistent() {
            since_us =
                self.system_call(TaskTimeBegin { task: self.task.name.clone() }).await.unwrap_or(since_us);
        }

        loop {
            let due_us = self.task.schedule.due_us(since_us);
            while let Ok(wait_us @ 1..) = u64::try_from(due_us - clock::wall_us()) {
                sleep(Duration::from_micros(wait_us).min(WAIT_MAX)).await;
            }

            let ControlFlow::Continue(next_us) = self.run(due_us).await else { return };
            since_us = next_us;
            self.store_time(since_us).await;
        }
    }

    /// Performs one run, and retries it until the next one is due. Returns the base time of that one.
    async fn run(&self, due_us: i64) -> ControlFlow<(), i64> {
        let schedule = &self.task.schedule;
        let mut done = BTreeSet::new();
        let mut failed_since_us = None;
        loop {
            let reason = match (self.attempt(due_us, &mut done).await, self.task.on_error) {
                (Ok(()), _) | (Err(RunError::Failure(_)), ErrorAction::Ignore) => {
                    self.work.succeeded();
                    return ControlFlow::Continue(schedule.since_us(due_us, clock::wall_us()));
                }
                (Err(RunError::Failure(reason)), ErrorAction::Stop) => match self.disable(&reason).await {
                    Ok(()) => return ControlFlow::Break(()),
                    Err(error) => format!("{reason}; it cannot be disabled: {error}"),
                },
                (Err(RunError::Failure(reason) | RunError::NoProcedure(reason)), _) => reason,
            };

            let delay = self.work.failed(reason);
            let since_us = *failed_since_us.get_or_insert(schedule.since_us(due_us, clock::wall_us()));
            if clock::wall_us() + delay.as_micros() as i64 >= schedule.due_us(since_us) {
                return ControlFlow::Continue(since_us);
            }

            // The retries can outlast the idempotency keys, after which another leader would repeat the
            // partitions that have succeeded.
            if !done.is_empty() {
                self.store_time(since_us).await;
            }
            sleep(delay).await;
        }
    }

    async fn store_time(&self, since_us: i64) {
        if self.is_persistent() {
            // If this fails, the next leader repeats the call and the idempotency key deduplicates it.
            let store = TaskTimeSet { task: self.task.name.clone(), since_us: Some(since_us) };
            let _ = self.system_call(store).await;
        }
    }

    async fn disable(&self, reason: &str) -> anyhow::Result<()> {
        let Scheduler { schema_changes, change_control, .. } = &*self.scheduler;
        let name = &self.task.name;

        // The schema change aborts this runner, so it comes last.
        self.work.stopped(stop_message(name, reason));
        self.system_call(TaskStopSet { task: name.clone(), is_stopped: true }).await?;

        let ddl = format!("ALTER TASK {name} DISABLE");
        let four_eyes = change_control.requires_four_eyes();
        schema_changes.apply_ddl((&ddl).into(), None, four_eyes, |_, _| Ok(())).await?;
        Ok(())
    }

    async fn system_call<C: SystemCall + Clone>(&self, call: C) -> Result<C::Answer, CallError> {
        let attempt = || system::call(&self.scheduler.router, Some(0), call.clone());
        self.scheduler.with_retries(WorkKind::Task, &self.task.name, attempt).await
    }

    /// Calls the procedure for the destinations that are not `done`, and adds those that succeed. A failure
    /// in one partition does not prevent the calls in the others.
    async fn attempt(&self, due_us: i64, done: &mut BTreeSet<Option<i32>>) -> Result<(), RunError> {
        let registry = self.scheduler.router.registry();
        let task = &self.task;
        let Some(id) = registry.find(&task.procedure) else {
            let reason = registry.unavailable_reason(&task.procedure);
            return Err(RunError::NoProcedure(
                reason.unwrap_or_else(|| format!("unknown procedure {}", task.procedure)),
            ));
        };

        if let Some(user) = &task.user
            && !self.scheduler.security.may_call(user, &registry, id)
        {
            return Err(RunError::Failure(format!(
                "user {user} does not exist or is not allowed to call {}",
                task.procedure
            )));
        }

        let partitions = match (task.scope, registry.get(id).procedure.kind) {
            (TaskScope::Partitions, Kind::Directed) => (0..self.scheduler.router.ring().partitions())
                .map(|partition| Some(partition.into()))
                .collect(),
            (TaskScope::Partitions, _) => {
                return Err(RunError::Failure(format!(
                    "RUN ON PARTITIONS requires a DIRECTED procedure, but {} is not DIRECTED",
                    task.procedure
                )));
            }
            (TaskScope::Database | TaskScope::Hosts, _) => vec![None],
        };

        self.scheduler.security.audit_task(task, registry.get(id));

        let mut outcome = Ok(());
        for partition in partitions {
            if done.contains(&partition) {
                continue;
            }

            let call = || self.call(due_us, partition);
            match self.scheduler.with_retries(WorkKind::Task, &task.name, call).await {
                Ok(()) => _ = done.insert(partition),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }

        outcome.map_err(|error| RunError::Failure(error.to_string()))
    }

    async fn call(&self, due_us: i64, destination: Option<i32>) -> Result<(), CallError> {
        let mut parameters = Vec::new();
        let mut writer = ParamWriter::new(&mut parameters);
        for value in &self.task.parameters {
            writer.put_value(value);
        }
        writer.finish();

        let identity = task_key(&self.task.name, due_us);
        let identity = self.is_persistent().then_some((identity.as_bytes(), KeyScope::Procedure));
        let procedure = self.scheduler.router.admit(&self.task.procedure)?;
        let call = SingleCall { procedure, parameters, destination, identity };
        call.submit(&self.scheduler.router, &self.latency, WhenBusy::Wait).await?.reply().await.map(drop)
    }
}
