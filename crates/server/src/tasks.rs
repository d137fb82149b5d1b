//! Runs scheduled tasks (`CREATE TASK`) on the leader. Each task's base time, from which its next run is
//! computed, is stored in a system table, and each call has an idempotency key. A failover therefore neither
//! restarts the interval nor repeats a run.

use super::components::{Core, Services};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tollgate_engine::idempotency::task_key;
use tollgate_node::{
    calls::{
        CallError,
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
    builtin::task_times::{TaskTimeBegin, TaskTimeSet},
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
/// Minimum interval between log messages for the same task failure.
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

/// Runs the scheduled tasks whenever this node is the leader. Never returns.
pub(super) async fn run(scheduler: Arc<Scheduler>) {
    loop {
        let leader_epoch = scheduler.replication.wait_for(|current| current.is_serving).await.leader_epoch;
        tokio::select! {
            _ = scheduler.replication.wait_for(|current| !current.is_serving || current.leader_epoch != leader_epoch) => {}
            () = follow_catalog(&scheduler) => {}
        }
    }
}

/// Maintains one runner per enabled task. Dropping the future aborts all runners.
async fn follow_catalog(scheduler: &Arc<Scheduler>) {
    let mut runners = JoinSet::new();
    let mut running = BTreeMap::<String, (TaskDef, AbortHandle)>::new();
    let latency = Arc::new(Latency::new(0));
    loop {
        let next_change = scheduler.schema_changes.next_change();
        let catalog = scheduler.router.registry().catalog().clone();
        let enabled = || catalog.tasks.iter().filter(|task| task.is_enabled);

        let ended: Vec<_> =
            running.extract_if(.., |_, (task, _)| !enabled().any(|current| current == task)).collect();
        for (name, (task, runner)) in ended {
            runner.abort();
            if !enabled().any(|current| current.name == name && current.schedule == task.schedule) {
                // If this fails, the task's first run may come early when it is enabled again.
                let _ = system::call(&scheduler.router, Some(0), TaskTimeSet { task: name, since_us: None })
                    .await;
            }
        }

        while runners.try_join_next().is_some() {}
        for task in enabled() {
            running.entry(task.name.clone()).or_insert_with(|| {
                let runner =
                    Runner { scheduler: scheduler.clone(), task: task.clone(), latency: latency.clone() };
                (task.clone(), runners.spawn(runner.run()))
            });
        }

        next_change.await;
    }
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
    /// A separate recorder, which keeps task calls out of the client latency statistics.
    latency: Arc<Latency>,
}

/// Retries a call of the task `name` until it succeeds or fails permanently.
async fn with_retries<T, F: Future<Output = Result<T, CallError>>>(
    name: &str,
    call: impl Fn() -> F,
) -> Result<T, CallError> {
    let mut logged_us = clock::wall_us();
    loop {
        match call().await {
            Err(error) if error.is_temporary() => {
                if clock::wall_us() - logged_us > LOG_EVERY_US {
                    tracing::warn!("task {name} cannot run and is being retried: {error}");
                    logged_us = clock::wall_us();
                }
                sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}

impl Runner {
    fn is_persistent(&self) -> bool {
        match self.task.schedule {
            Schedule::Delay { ms } | Schedule::Every { ms } => ms >= PERSISTENT_INTERVAL_MS_MIN,
            Schedule::Cron(_) => true,
        }
    }

    async fn run(self) {
        let router = &self.scheduler.router;
        let TaskDef { name, schedule, on_error, .. } = &self.task;
        let mut since_us = clock::wall_us();
        if self.is_persistent() {
            let begin = || system::call(router, Some(0), TaskTimeBegin { task: name.clone() });
            since_us = with_retries(name, begin).await.unwrap_or(since_us);
        }

        let mut logged_reason = String::new();
        let mut logged_us = 0;
        loop {
            let due_us = schedule.due_us(since_us);
            while let Ok(wait_us @ 1..) = u64::try_from(due_us - clock::wall_us()) {
                sleep(Duration::from_micros(wait_us).min(WAIT_MAX)).await;
            }

            match (self.run_once(due_us).await, on_error) {
                (Ok(()), _) | (Err(RunError::Failure(_)), ErrorAction::Ignore) => {}
                (Err(RunError::Failure(reason)), ErrorAction::Stop) => {
                    tracing::error!(
                        "task {name} failed and is disabled until ALTER TASK {name} ENABLE: {reason}"
                    );

                    let ddl = format!("ALTER TASK {name} DISABLE");
                    let four_eyes = self.scheduler.change_control.requires_four_eyes();
                    if let Err(error) = self
                        .scheduler
                        .schema_changes
                        .apply_ddl((&ddl).into(), None, four_eyes, |_, _| Ok(()))
                        .await
                    {
                        tracing::warn!("task {name} could not be disabled and will run again: {error}");
                        sleep(RETRY_DELAY).await;
                    } else {
                        return;
                    }
                }
                (Err(RunError::Failure(reason) | RunError::NoProcedure(reason)), _) => {
                    if reason != logged_reason || clock::wall_us() - logged_us > LOG_EVERY_US {
                        tracing::warn!("task {name} failed: {reason}");
                        logged_reason = reason;
                        logged_us = clock::wall_us();
                    }
                }
            }

            since_us = schedule.since_us(due_us, clock::wall_us());
            if self.is_persistent() {
                let store = || {
                    system::call(
                        router,
                        Some(0),
                        TaskTimeSet { task: name.clone(), since_us: Some(since_us) },
                    )
                };

                // If this fails, the next leader repeats the call and the idempotency key deduplicates it.
                let _ = with_retries(name, store).await;
            }
        }
    }

    /// Runs the task once. A failure in one partition does not prevent the calls in the others.
    async fn run_once(&self, due_us: i64) -> Result<(), RunError> {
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
            outcome = outcome.and(with_retries(&task.name, || self.call(due_us, partition)).await);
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
        call.submit(&self.scheduler.router, &self.latency).await?.reply().await.map(drop)
    }
}
