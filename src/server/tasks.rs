//! The leader calls the procedures of tasks (`CREATE TASK`) when their schedules say so. The time that a
//! schedule counts from is a row, and each call has an identity, so a successor neither waits anew nor
//! repeats a run. It never knows: what a procedure does.

use super::components::{Core, Services};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tollgate_node::{
    calls::{
        CallError, change_control::ChangeControl, latency::Latency, router::CallRouter,
        schema_change::SchemaChanges, single::SingleCall, system,
    },
    runtime::replication::Replication,
    security::Security,
};
use tollgate_procedures::{
    Kind,
    builtin::task_times::{TaskTimeBegin, TaskTimeKeep},
};
use tollgate_schema::{
    codec::ParamWriter,
    task::{ErrorAction, Schedule, TaskDef, TaskScope},
};
use tollgate_sys::clock;

/// A task that runs more often than this keeps no time and no identities: they would cost more than a run
/// that comes early after a failover.
const KEPT_INTERVAL_MS_MIN: i64 = 2_000;
/// A call that the node can't take now is made again after this time.
const RETRY: Duration = Duration::from_millis(500);
/// The wall clock may be set meanwhile, so no wait is longer.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The same failure of a task is logged once in this time.
const LOG_EVERY_US: i64 = 60_000_000;

/// The dependencies of scheduled tasks.
pub(super) struct Scheduler {
    router: Arc<CallRouter>,
    replication: Replication,
    schema_changes: Arc<SchemaChanges>,
    security: Arc<Security>,
    change_control: ChangeControl,
}

impl Scheduler {
    pub(super) fn new(core: &Core, services: &Services) -> Arc<Scheduler> {
        Arc::new(Scheduler {
            router: core.router.clone(),
            replication: core.replication.clone(),
            schema_changes: core.schema_changes.clone(),
            security: services.security.clone(),
            change_control: services.change_control.clone(),
        })
    }
}

/// Works whenever this node leads, until it is ended.
pub(super) async fn run(scheduler: Arc<Scheduler>) {
    loop {
        let tenure = scheduler.replication.wait_for(|now| now.is_serving).await.tenure;
        tokio::select! {
            _ = scheduler.replication.wait_for(|now| !now.is_serving || now.tenure != tenure) => {}
            () = follow_catalog(&scheduler) => {}
        }
    }
}

/// Has one runner at work for each task that is enabled. They end with this.
async fn follow_catalog(scheduler: &Arc<Scheduler>) {
    let (mut runners, mut running) = (JoinSet::new(), BTreeMap::<String, (TaskDef, AbortHandle)>::new());
    let latency = Arc::new(Latency::new(0));
    loop {
        let next_change = scheduler.schema_changes.next();
        let catalog = scheduler.router.registry().catalog().clone();
        let enabled = || catalog.tasks.iter().filter(|task| task.is_enabled);
        let ended: Vec<_> =
            running.extract_if(.., |_, (task, _)| !enabled().any(|now| now == task)).collect();
        for (name, (task, runner)) in ended {
            runner.abort();
            if !enabled().any(|now| now.name == name && now.schedule == task.schedule) {
                // If this fails, the task's first run may come early when it is enabled again.
                let _ = system::call(&scheduler.router, Some(0), TaskTimeKeep { task: name, since_us: None })
                    .await;
            }
        }
        while runners.try_join_next().is_some() {}
        for task in enabled() {
            let start = || {
                (
                    task.clone(),
                    runners.spawn(
                        Runner { scheduler: scheduler.clone(), task: task.clone(), latency: latency.clone() }
                            .run(),
                    ),
                )
            };
            running.entry(task.name.clone()).or_insert_with(start);
        }
        next_change.await;
    }
}

/// Why a run was not done.
enum RunError {
    /// The server has no such procedure, which is no fault of a run.
    NoProcedure(String),
    Failure(String),
}

struct Runner {
    scheduler: Arc<Scheduler>,
    task: TaskDef,
    /// No client waits for its calls, so their times are not counted among theirs.
    latency: Arc<Latency>,
}

/// Makes a call until the node takes it.
async fn with_retries<T, F: Future<Output = Result<T, CallError>>>(
    call: impl Fn() -> F,
) -> Result<T, CallError> {
    loop {
        match call().await {
            Err(error) if error.is_temporary() => sleep(RETRY).await,
            outcome => return outcome,
        }
    }
}

impl Runner {
    fn keeps_time(&self) -> bool {
        match self.task.schedule {
            Schedule::Delay { ms } | Schedule::Every { ms } => ms >= KEPT_INTERVAL_MS_MIN,
            Schedule::Cron(_) => true,
        }
    }

    async fn run(self) {
        let (router, TaskDef { name, schedule, on_error, .. }) = (&self.scheduler.router, &self.task);
        let mut since_us = clock::wall_us();
        if self.keeps_time() {
            let begin = || system::call(router, Some(0), TaskTimeBegin { task: name.clone() });
            since_us = with_retries(begin).await.unwrap_or(since_us);
        }
        let mut logged = (String::new(), 0);
        loop {
            let due_us = schedule.due_us(since_us);
            while let Ok(wait_us @ 1..) = u64::try_from(due_us - clock::wall_us()) {
                sleep(Duration::from_micros(wait_us).min(WAIT_MAX)).await;
            }
            match (self.run_once(due_us).await, on_error) {
                (Ok(()), _) | (Err(RunError::Failure(_)), ErrorAction::Ignore) => {}
                (Err(RunError::Failure(reason)), ErrorAction::Stop) => {
                    tracing::error!(
                        "task {name} has failed, and stops until ALTER TASK {name} ENABLE: {reason}"
                    );
                    let (ddl, four_eyes) = (
                        format!("ALTER TASK {name} DISABLE"),
                        self.scheduler.change_control.wants_four_eyes(),
                    );
                    if let Err(error) =
                        self.scheduler.schema_changes.by_ddl(&ddl, four_eyes, |_, _| Ok(())).await
                    {
                        tracing::warn!("task {name} could not be disabled, and runs again: {error}");
                        sleep(RETRY).await;
                    } else {
                        return;
                    }
                }
                (Err(RunError::Failure(reason) | RunError::NoProcedure(reason)), _) => {
                    if reason != logged.0 || clock::wall_us() - logged.1 > LOG_EVERY_US {
                        tracing::warn!("task {name} has failed: {reason}");
                        logged = (reason, clock::wall_us());
                    }
                }
            }
            since_us = schedule.since_us(due_us, clock::wall_us());
            if self.keeps_time() {
                let keep = || {
                    system::call(
                        router,
                        Some(0),
                        TaskTimeKeep { task: name.clone(), since_us: Some(since_us) },
                    )
                };
                // Without it a successor makes the run again, whose identity is known.
                let _ = with_retries(keep).await;
            }
        }
    }

    /// A partition whose call fails does not keep the others from theirs.
    async fn run_once(&self, due_us: i64) -> Result<(), RunError> {
        let (registry, task) = (self.scheduler.router.registry(), &self.task);
        let Some(id) = registry.find(&task.procedure) else {
            let reason = registry.missing(&task.procedure);
            return Err(RunError::NoProcedure(
                reason.unwrap_or_else(|| format!("there is no procedure {}", task.procedure)),
            ));
        };
        if let Some(user) =
            task.user.as_ref().filter(|user| !self.scheduler.security.may_call(user, &registry, id))
        {
            return Err(RunError::Failure(format!(
                "there is no user {user} who may call {}",
                task.procedure
            )));
        }
        let partitions = match (task.scope, registry.get(id).procedure.kind) {
            (TaskScope::Partitions, Kind::Directed) => {
                (0..self.scheduler.router.ring().partitions()).map(|p| Some(p.into())).collect()
            }
            (TaskScope::Partitions, _) => {
                return Err(RunError::Failure(format!(
                    "RUN ON PARTITIONS needs a DIRECTED procedure, and {} is none",
                    task.procedure
                )));
            }
            (TaskScope::Database | TaskScope::Hosts, _) => vec![None],
        };
        if registry.get(id).is_audited() {
            self.scheduler.security.note_task_write(task);
        }
        let mut outcome = Ok(());
        for partition in partitions {
            outcome = outcome.and(with_retries(|| self.call(due_us, partition)).await);
        }
        outcome.map_err(|error| RunError::Failure(error.to_string()))
    }

    async fn call(&self, due_us: i64, destination: Option<i32>) -> Result<(), CallError> {
        let mut parameters = Vec::new();
        let mut writer = ParamWriter::new(&mut parameters);
        self.task.parameters.iter().for_each(|value| _ = writer.put_value(value));
        writer.finish();
        let identity = format!("task {} {due_us}", self.task.name);
        let identity = self.keeps_time().then_some(identity.as_bytes());
        let procedure = self.scheduler.router.admit(&self.task.procedure)?;
        let call = SingleCall { procedure, parameters, destination, identity };
        call.submit(&self.scheduler.router, &self.latency).await?.reply().await.map(drop)
    }
}
