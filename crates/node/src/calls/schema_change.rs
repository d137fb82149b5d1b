//! Online schema changes.
//!
//! Changes run one at a time. Each is planned and prepared in the background, committed as a multi-partition
//! transaction, and then announced to the components that depend on the schema.

mod builds;
mod disk_cost;

pub use builds::Backfill;

use super::{
    CallError, forwarded, models,
    request::{self, BlockingLimit, Lane, QueuedWork, RequestContext},
    router::{AdmissionError, CallRouter},
    system::SystemCalls,
};
use crate::runtime::{
    executors::{Executors, READ_SNAPSHOT_TIMEOUT},
    mailbox::RunOn,
    replication::Replication,
    status_board::StatusBoard,
};
use parking_lot::Mutex;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{Notify, futures::Notified, oneshot};
use tollgate_config::Limits;
use tollgate_engine::{
    call::PartitionId,
    failure::{Failure, FailureKind},
};
use tollgate_formats::topic_identity::{dead_letters_of, declared_id, number_of};
use tollgate_procedures::{
    Abort,
    builtin::cell,
    tasks::{RunShortTaskEverywhere, RunTaskInPartition, Task},
};
use tollgate_registry::{
    Registry,
    schema_change::{
        CONFIGURED_AT_START, CollectReplaced, PreparationStep, SchemaChange, SchemaChangeError,
        builds::Builds,
    },
    seed_rows, stored_models,
};
use tollgate_rules::{
    CompiledCatalog, Policies,
    deploy::{cells, change_warnings, deployments::DeploymentProgress},
    model::Ruleset,
    model_store::ModelSet,
    runtime::suppression,
    tiering,
};
use tollgate_scalar::{
    SqlError,
    budget::{interrupt, interruptible},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    ddl,
    ring::Ring,
    token,
};
use tollgate_storage::{RowCounts, Store};
use tollgate_sys::{
    clock,
    threads::{leave_inherited_cpu, lower_priority},
};

/// A component that depends on the schema and can veto changes to it.
pub trait SchemaDependent: Send + Sync {
    /// Returns an error if the component cannot work with these procedures and tables.
    fn check(&self, registry: &Registry) -> anyhow::Result<()>;
    /// Notifies the component that `registry` is now active.
    fn on_schema_change(&self, registry: &Registry);
}

/// Rejects token columns and parameters unless the router has a token key, and new definitions that
/// contain the tokens of another database. In a cell, also rejects policies that need the data of other
/// cells.
impl SchemaDependent for CallRouter {
    fn check(&self, registry: &Registry) -> anyhow::Result<()> {
        if let Some(cell) = self.ring().cell() {
            cells::check(registry.catalog(), registry.policies(), &cell.ownership.key)?;
            cells::check_change(self.registry().catalog(), registry.catalog(), &cell.ownership.key)?;
        }

        let Some(key) = self.token_key() else { return Ok(registry.check_token_key(false)?) };
        let before = ddl::render(self.registry().catalog());
        let known = std::collections::BTreeSet::from_iter(token::find_all(&before));

        let after = ddl::render(registry.catalog());
        Ok(key.check_literals(token::find_all(&after).filter(|token| !known.contains(token)))?)
    }

    fn on_schema_change(&self, _: &Registry) {}
}

/// The coordinator of schema changes. It serializes them and lets each [`SchemaDependent`] veto them.
pub struct SchemaChanges {
    router: Arc<CallRouter>,
    executors: Executors,
    replication: Replication,
    board: Arc<StatusBoard>,
    /// The value of `limits.schema_change_disk_rows`.
    disk_rows_max: u64,
    /// The value of `limits.sql_blocking_ms`.
    blocking_max: Duration,
    dependents: Mutex<Vec<Weak<dyn SchemaDependent>>>,
    change_lock: tokio::sync::Mutex<()>,
    changed: Notify,
    /// The registry replaced by the last change. It is retained so that a request does not drop the last
    /// reference on the network thread, where freeing 1,000 rules takes about 1 ms.
    previous_registry: Mutex<Option<Arc<Registry>>>,
}

/// The outcome of a schema change.
pub struct Applied {
    pub warnings: Vec<String>,
    /// Set if the change is a deployment that has only started its builds.
    pub pending: Option<DeploymentProgress>,
}

/// The reason a schema change was rejected.
#[derive(Debug, thiserror::Error)]
pub enum SchemaRejection {
    #[error(transparent)]
    Change(#[from] SchemaChangeError),
    #[error("{0}")]
    User(String),
    /// The object to change does not exist.
    #[error("{0}")]
    Unknown(String),
    /// The caller lacks permission for the change.
    #[error("{0}")]
    Forbidden(String),
    /// A node running an older version would exit on syntax that it does not recognize.
    #[error("cannot apply DDL or deploy rules: {0}")]
    Upgrade(String),
    /// A deployment would overwrite changes that its author has not seen.
    #[error("{0}")]
    Conflict(String),
    /// The test cases of a pack failed or could not be run.
    #[error(
        "{0}\nNothing was deployed. Fix the rules or the tests (`tollgate rules test`), or use --skip-tests"
    )]
    TestsFailed(String),
    /// The result of [`breaking_changes`].
    #[error("{0}\nNothing was deployed. If you intend this, use --allow-breaking-changes")]
    Breaking(String),
    #[error("pack {pack} has ruleset {now}, expected {expected}; review the latest changes and try again")]
    RulesetChanged { pack: String, now: String, expected: String },
    #[error(transparent)]
    Call(#[from] CallError),
    /// The request was canceled or timed out before the change committed.
    #[error(transparent)]
    Canceled(#[from] SqlError),
}

impl SchemaChanges {
    pub fn new(
        router: Arc<CallRouter>,
        executors: Executors,
        replication: Replication,
        board: Arc<StatusBoard>,
        limits: &Limits,
    ) -> SchemaChanges {
        let dependent: Weak<CallRouter> = Arc::downgrade(&router);
        SchemaChanges {
            router,
            executors,
            replication,
            board,
            disk_rows_max: limits.schema_change_disk_rows,
            blocking_max: match limits.sql_blocking_ms {
                0 => Duration::MAX,
                ms => Duration::from_millis(ms),
            },
            dependents: Mutex::new(vec![dependent]),
            change_lock: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            previous_registry: Mutex::default(),
        }
    }

    /// Registers a component that validates schema changes and is notified of them until it is dropped.
    pub fn add_dependent(&self, dependent: Weak<dyn SchemaDependent>) {
        let mut dependents = self.dependents.lock();
        dependents.retain(|known| known.strong_count() > 0);
        dependents.push(dependent);
    }

    /// Applies DDL and returns its warnings.
    ///
    /// The timeout and cancellation of `request` apply until the change starts to commit. If `four_eyes` is
    /// set, DDL that changes a pack is rejected. `inspect` receives the catalogs before and after the change,
    /// and can reject it.
    pub async fn apply_ddl(
        self: &Arc<Self>,
        ddl::Input { text, dialect }: ddl::Input<'_>,
        request: Option<&RequestContext>,
        four_eyes: bool,
        inspect: impl FnOnce(&Catalog, &Catalog) -> Result<(), SchemaRejection> + Send + 'static,
    ) -> Result<Vec<String>, SchemaRejection> {
        let text = text.to_string();
        // Holding the models keeps them loaded while the packs are compiled.
        let _models = self.load_models(text.clone(), dialect).await?;
        let plan = move |registry: &Registry, now_us| {
            let input = ddl::Input { text: &text, dialect };
            let (mut change, warnings) = SchemaChange::by_ddl(registry, input, now_us)?;
            change.delete_records(input, |topic| {
                [topic, &dead_letters_of(topic)].map(|name| number_of(&declared_id(name)))
            });

            if four_eyes && change.changes_packs() {
                let reason =
                    "DDL cannot change rules while four-eyes approval is required; deploy the pack instead";
                return Err(SchemaRejection::User(reason.to_string()));
            }

            inspect(registry.catalog(), change.after())?;
            Ok((change, warnings.iter().map(ToString::to_string).collect()))
        };

        let Some(queued) = request.map(QueuedWork::new) else {
            return Ok(self.apply_plan(plan).await?.warnings);
        };
        let applied = queued.outcome(self.spawn_change(Box::new(plan), Some(queued.clone()))).await?;
        Ok(applied?.warnings)
    }

    /// Loads the models that the `CREATE PACK` statements in `text` reference.
    async fn load_models(
        &self,
        text: String,
        dialect: ddl::Dialect,
    ) -> Result<Vec<ModelSet>, SchemaRejection> {
        let registry = self.router.registry();
        let mut loaded = Vec::new();
        // Most DDL references no model, and need not be parsed twice.
        if text.contains("sha256:") {
            let packs = run_in_background(move || {
                let mut after = (**registry.catalog()).clone();
                // Planning reports invalid DDL.
                ddl::change(&mut after, ddl::Input { text: &text, dialect })
                    .map(|_| after.packs)
                    .unwrap_or_default()
            });

            for pack in packs.await? {
                loaded.push(models::load(&self.router, &pack).await?);
            }
        }

        Ok(loaded)
    }

    /// Returns a future that completes at the next schema change.
    pub fn next_change(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until this node's schema is confirmed to be committed and current.
    pub async fn confirm(&self) -> Result<(), CallError> {
        Self::run(SystemCalls::essential(&self.router), &self.router.registry(), CollectReplaced::default())
            .await
    }

    /// Like `apply_ddl`, but takes a closure that builds the change.
    pub async fn apply_plan(
        self: &Arc<Self>,
        build_change: impl FnOnce(&Registry, i64) -> PlanResult + Send + 'static,
    ) -> Result<Applied, SchemaRejection> {
        self.spawn_change(Box::new(build_change), None).await
    }

    async fn spawn_change(
        self: &Arc<Self>,
        build_change: ChangeBuilder,
        queued: Option<Arc<QueuedWork>>,
    ) -> Result<Applied, SchemaRejection> {
        // A separate task survives the caller's cancellation, so a committed change is always announced.
        let changes = self.clone();
        tokio::spawn(forwarded::scope(forwarded::current(), async move {
            changes.change(build_change, queued).await
        }))
        .await
        .unwrap_or_else(|_| Err(internal_error()))
    }

    async fn change(
        &self,
        build_change: ChangeBuilder,
        queued: Option<Arc<QueuedWork>>,
    ) -> Result<Applied, SchemaRejection> {
        let _guard = self.change_lock.lock().await;
        let started = clock::now();
        let started_us = clock::stopwatch_us();
        let leader_epoch = self.replication.leadership().leader_epoch;
        let dependents: Vec<_> = self.dependents.lock().iter().filter_map(Weak::upgrade).collect();

        let planner = Planner {
            builds: self.builds().await?,
            registry: self.router.registry(),
            router: self.router.clone(),
            dependents: dependents.clone(),
            executors: self.executors.clone(),
            board: self.board.clone(),
            disk_rows_max: self.disk_rows_max,
            partitions: self.router.ring().partitions(),
            queued: queued.clone(),
        };

        let plan = move || planner.plan(build_change).map(|plan| (plan, planner));
        let (Plan { mut change, next, is_prepared, is_remedy, warnings }, planner) =
            run_in_background(plan).await??;
        let registry = self.router.registry();

        let pending = change.deferred().next().map(|pending| planner.builds.describe(pending));

        let mut rows_left = 0;
        let hold = Holds {
            router: self.router.clone(),
            time_max: if is_remedy { Duration::MAX } else { self.blocking_max },
            started_us,
            longest: Arc::default(),
        };
        if change.needs_snapshots() {
            (rows_left, change) = self.catch_up(planner, change, &hold).await?;
        } else if is_prepared {
            self.run_steps(&hold, |partition| change.track_writes(partition)).await?;
            rows_left = self.copy_pending_rows(&change, &hold).await?;
        }

        // If another node led in the meantime, the prepared tables may lack its writes.
        if self.replication.leadership().leader_epoch != leader_epoch {
            return Err(CallError::from(AdmissionError::NoLeader(0)).into());
        }

        if let Some(queued) = queued {
            queued.start()?;
        }

        let deployments = change.deployments().to_vec();
        let planned = clock::now();
        // Hand over the compiled registry, so that it is not built while all partitions are locked.
        self.router.shared_registry().prepare(next);
        Self::run(SystemCalls::new(&self.router), &registry, hold.limit(change)).await?;
        self.changed.notify_waiters();

        tracing::info!(
            prepared_ms = (planned - started).as_millis() as u64,
            transaction_us = planned.elapsed().as_micros() as u64,
            longest_hold_us = hold.longest.lock().as_micros() as u64,
            rows_left,
            "schema changed"
        );

        for entry in deployments {
            tracing::info!(
                kind = entry.kind.name(),
                pack = entry.pack,
                ruleset = %Ruleset(entry.ruleset),
                author = entry.author,
                "rules changed"
            );
        }

        if is_prepared {
            // The change is already committed. This call only frees the old rows earlier, so errors are
            // ignored.
            let _ = self.confirm().await;
        }

        let outdated = self.previous_registry.lock().replace(registry);
        let registry = self.router.registry();
        run_in_background(move || {
            for dependent in &dependents {
                dependent.on_schema_change(&registry);
            }
            drop(outdated);
        })
        .await?;

        Ok(Applied { warnings, pending })
    }

    /// Copies the rows written since the change was prepared, until few enough remain for a short final
    /// transaction. Returns the number of remaining rows along with the change.
    async fn catch_up(
        &self,
        planner: Planner,
        mut change: SchemaChange,
        hold: &Holds,
    ) -> Result<(usize, SchemaChange), SchemaRejection> {
        // Copy from read snapshots first, and track individual writes only for the remainder.
        // Not throttled, because the backlog would grow during each pause.
        let rounds = move || planner.copy_in_rounds(&mut change, 1, &mut || ()).map(|_| (planner, change));
        let (planner, mut change) = run_in_background(rounds).await??;

        let tracking_results = self.run_steps(hold, |partition| change.track_writes(partition)).await?;
        let tracks_all_writes = tracking_results.iter().all(|result| result[0] == 1);

        // One more round covers the writes between the previous round and the start of tracking.
        let last_round = move || planner.copy_round(&mut change, &mut || ()).map(|rows| (rows, change));
        let (last_round_rows, change) = on_thread(last_round).await??;
        let rows_left = self.copy_pending_rows(&change, hold).await?;

        let untracked_rows = if tracks_all_writes { 0 } else { last_round_rows };
        Ok((rows_left + untracked_rows, change))
    }

    /// Copies the missing rows in short steps inside each partition. Returns the number of remaining rows.
    ///
    /// Recently written rows are copied as fast as they arrive. The other (`unlisted`) rows are less urgent:
    /// while clients are active, they are copied one partition at a time and at a limited rate.
    async fn copy_pending_rows(&self, change: &SchemaChange, hold: &Holds) -> Result<usize, CallError> {
        let mut backlogs = vec![Backlog::default(); usize::from(self.router.ring().partitions())];
        let mut unlisted_steps = vec![0; backlogs.len()];
        let mut fewest_left = usize::MAX;
        let mut stalled_steps = 0;
        let mut has_calls = self.board.watch_log_writes();

        loop {
            let started = clock::now();
            let step = |partition| {
                let index = usize::from(partition);
                let rows = RowCounts { written: backlogs[index].step, unlisted: unlisted_steps[index] };
                change.apply_tracked_writes(partition, rows)
            };

            let results = self.run_steps(hold, step).await?;
            debug_assert_eq!(results.len(), backlogs.len(), "expected one result per partition");
            let written: Vec<usize> = results.iter().map(|result| result[0] as usize).collect();
            let unlisted: Vec<usize> = results.iter().map(|result| result[1] as usize).collect();
            for (backlog, &left) in backlogs.iter_mut().zip(&written) {
                backlog.after_step(left);
            }

            let left: usize = written.iter().chain(&unlisted).sum();
            if left < fewest_left {
                fewest_left = left;
                stalled_steps = 0;
            } else {
                stalled_steps += 1;
            }
            if left <= ROWS_PER_STEP || stalled_steps == STALLED_STEPS_MAX {
                return Ok(left);
            }

            unlisted_steps.fill(ROWS_PER_STEP);

            if let Some(next_partition) = unlisted.iter().position(|&rows| rows > 0)
                && has_calls()
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
                unlisted_steps.fill(0);
                unlisted_steps[next_partition] = row_budget(started.elapsed());
            }
        }
    }

    /// Runs one short preparation step in every partition, between client calls. The steps run concurrently,
    /// to minimize the rows written between two steps.
    async fn run_steps(
        &self,
        hold: &Holds,
        step: impl Fn(PartitionId) -> PreparationStep,
    ) -> Result<Vec<Vec<i64>>, CallError> {
        require_space(&self.router)?;
        let registry = self.router.registry();
        let mut calls = SystemCalls::new(&self.router);
        let mut steps = Vec::new();
        for partition in 0..self.router.ring().partitions() {
            let ticket = registry.tasks().put(hold.limit(step(partition)));
            let handle = calls.add(Some(partition), &RunTaskInPartition { number: ticket.number() })?;
            steps.push((handle, ticket));
        }

        // Steps do not wait for the log, so running them back to back on the network thread would starve the
        // sockets.
        tokio::task::yield_now().await;
        let mut results = calls.submit(RunOn::Executor).await?.results().await?;
        steps.into_iter().map(|(handle, _)| results.take(handle)).collect()
    }

    /// Applies the schemas that the server was started with, before clients are admitted. Returns the
    /// previous catalog.
    ///
    /// `given_us` is the timestamp of the schema files. If it is `None`, the stored schema is left unchanged
    /// as long as the procedures can run on it.
    pub async fn apply_startup_schemas(
        &self,
        given_us: Option<i64>,
        allows_breaking_changes: bool,
    ) -> Result<Arc<Catalog>, CallError> {
        let registry = self.router.registry();
        let before = Arc::default();

        // A node must be able to become leader even while it rejects writes.
        let calls = SystemCalls::essential(&self.router);
        let task = StartupTask {
            registry: registry.clone(),
            ring: self.router.shared_ring(),
            board: self.board.clone(),
            disk_rows_max: self.disk_rows_max,
            given_us,
            allows_breaking_changes,
            before: Arc::clone(&before),
            models: ModelSet::default(),
        };
        Self::run(calls, &registry, task).await?;

        let before = before.lock().clone();
        let catalog = self.router.registry().catalog().clone();
        let is_known = |name: &str| before.tables.is_empty() || before.find(name).is_some();
        for table in catalog.tables.iter().filter(|table| !table.is_internal() && !is_known(&table.name)) {
            tracing::info!("created {} {} from the startup schema", table.kind_word(), table.name);
        }

        // This delays calls at every failover, so skip hashing unchanged packs.
        for pack in catalog.packs.iter().filter(|pack| !before.packs.contains(pack)) {
            let ruleset = tollgate_rules::ruleset(pack);
            let previous = before.packs.iter().find(|known| known.name == pack.name);
            for warning in tollgate_rules::rollback_warnings(&catalog, &pack.name) {
                tracing::warn!("{warning}");
            }

            if let Some(previous) =
                previous.map(tollgate_rules::ruleset).filter(|previous| *previous != ruleset)
            {
                tracing::warn!(
                    "updated pack {} from this node's files: ruleset {previous} replaced by {ruleset}",
                    pack.name
                );
            }
        }

        if before.packs != catalog.packs {
            let previous = CompiledCatalog::from(before.clone()).policies();
            let current = self.router.registry();
            for warning in change_warnings::find(&previous, current.policies()) {
                tracing::warn!("{warning}");
            }
        }

        for warning in ddl::change_warnings(&before, &catalog) {
            tracing::warn!("{warning}");
        }

        let is_declared = |name: &str| registry.declared().find(name).is_some();
        for table in catalog.tables.iter().filter(|table| !table.is_internal() && !is_declared(&table.name)) {
            let kind = table.kind_word();
            let name = &table.name;
            tracing::info!("{kind} {name} exists in the database but is not declared in any startup schema");
        }

        Ok(before)
    }

    async fn run(
        calls: SystemCalls<'_>,
        registry: &Registry,
        task: impl Task + 'static,
    ) -> Result<(), CallError> {
        let ticket = registry.tasks().put(task);
        let call = RunShortTaskEverywhere { number: ticket.number() };
        let outcome = calls.run_with(None, call).await;

        // The task may own entire tables, so drop it in the background.
        let task = ticket.task();
        drop(ticket);
        tokio::spawn(run_in_background(move || drop(task)));
        outcome.map(drop)
    }
}

/// Describes the stored data that a change from files would delete, or that rules would no longer find.
/// Unlike DDL statements, files only imply these effects, so the user must confirm them.
pub fn breaking_changes(
    before: &Catalog,
    policies: &Policies,
    suppressed_rules: &[String],
    change: &SchemaChange,
) -> Option<String> {
    let mut found = Vec::from_iter(ddl::breaking_changes(before, change.after()));
    let after = change.after().policies();
    found.extend(change_warnings::breaking_changes(policies, &after));
    found.extend(change_warnings::unfilled_columns(policies, &after, change.after()));
    found.extend(change_warnings::renamed_rules(policies, &after, suppressed_rules));

    (!found.is_empty()).then(|| format!("breaking changes:\n- {}", found.join("\n- ")))
}

/// Runs slow work on a new low-priority thread.
pub async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SchemaRejection> {
    let slot = request::acquire_slot(Lane::Compile).await?;
    on_thread(move || {
        let _slot = slot;
        lower_priority();
        work()
    })
    .await
}

/// Runs short work on a new thread at normal priority.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SchemaRejection> {
    let (reply, done) = oneshot::channel();
    let work = move || {
        leave_inherited_cpu();
        // The caller may have been canceled.
        let _ = reply.send(work());
    };

    let thread = std::thread::Builder::new().name("schema".to_string()).spawn(work);
    thread.map_err(|error| SchemaRejection::User(format!("cannot spawn a thread: {error}")))?;
    done.await.map_err(|_| internal_error())
}

/// Returns the error for a worker that panicked.
fn internal_error() -> SchemaRejection {
    SchemaRejection::User("internal error; see the server log for details".to_string())
}

/// A callback that plans a queued change from the registry and time that are current when it runs.
type ChangeBuilder = Box<dyn FnOnce(&Registry, i64) -> PlanResult + Send>;
type PlanResult = Result<(SchemaChange, Vec<String>), SchemaRejection>;

/// A change that has been validated and prepared, but not committed.
struct Plan {
    change: SchemaChange,
    /// The registry after the change.
    next: Arc<Registry>,
    /// Whether large tables are rebuilt ahead of the transaction. Their old copies must be freed afterward.
    is_prepared: bool,
    /// Whether the change frees space that is too short for a copy. It may block calls without limit.
    is_remedy: bool,
    warnings: Vec<String>,
}

/// Rejects work that adds tables or copies rows while the node is short of memory or disk space.
fn require_space(router: &CallRouter) -> Result<(), CallError> {
    match router.shortage() {
        Some(shortage) => Err(CallError::Failed(Failure::no_space(&shortage))),
        None => Ok(()),
    }
}

/// Returns whether the tables that both catalogs have differ at most in their TTLs.
fn changes_only_ttls(before: &Catalog, after: &Catalog) -> bool {
    let mut tables = before.tables.iter().zip(&after.tables);
    tables.all(|(old, new)| *new == TableDef { ttl: new.ttl.clone(), ..old.clone() })
}

struct Planner {
    builds: Builds,
    router: Arc<CallRouter>,
    registry: Arc<Registry>,
    dependents: Vec<Arc<dyn SchemaDependent>>,
    executors: Executors,
    board: Arc<StatusBoard>,
    disk_rows_max: u64,
    partitions: u16,
    queued: Option<Arc<QueuedWork>>,
}

impl Planner {
    fn plan(&self, build_change: ChangeBuilder) -> Result<Plan, SchemaRejection> {
        let (change, mut warnings) = build_change(&self.registry, clock::wall_us())?;
        let mut next = Arc::new(self.registry.bind(change.after().clone()));

        for dependent in &self.dependents {
            dependent.check(&next).map_err(|error| SchemaRejection::User(format!("{error:#}")))?;
        }
        self.check_disk_cost(next.catalog())?;

        let known = tiering::memory_warnings(self.registry.catalog(), self.registry.policies());
        warnings
            .extend(tiering::memory_warnings(next.catalog(), next.policies()).difference(&known).cloned());

        // The checks above cover the final state, so that a deployment does not fail only after its builds.
        let mut change = change.stage(&self.registry, &self.builds)?;
        if !Arc::ptr_eq(next.catalog(), change.after()) {
            next = Arc::new(self.registry.bind(change.after().clone()));
        }

        for ended in change.ended().iter().filter_map(|pack| self.builds.find(pack)) {
            let is_continued = change.deferred().any(|pending| pending.ruleset == ended.ruleset)
                || change.deployments().iter().any(|entry| entry.ruleset == ended.ruleset);
            if !is_continued && ended.error.is_none() {
                warnings.push(format!(
                    "the pending deployment of ruleset {} is canceled",
                    Ruleset(ended.ruleset)
                ));
            }
        }

        let copy_bytes = self.copy_bytes(next.catalog());
        let available_bytes = self.router.memory_budget().bulk_bytes();

        // A new TTL is a remedy for a shortage. Its index is then built in place, without copying the table.
        let is_short = self.router.shortage().is_some() || copy_bytes > available_bytes;
        let is_remedy = is_short && changes_only_ttls(self.registry.catalog(), next.catalog());
        let is_prepared = !is_remedy && change.begin_preparation(self.partitions);
        // Other changes stay possible during a shortage, because dropping a table is a remedy for it.
        if is_prepared || next.catalog().tables.len() > self.registry.catalog().tables.len() {
            require_space(&self.router)?;
        }
        // Copying a large table is a bulk write.
        if is_prepared && copy_bytes >= available_bytes {
            return Err(CallError::Failed(Failure::memory_reserved()).into());
        }

        if change.needs_snapshots() {
            self.prepare(&mut change)?;
            // A flush may have moved the prepared rows to disk in the meantime.
            self.check_disk_cost(next.catalog())?;
        }

        Ok(Plan { change, next, is_prepared, is_remedy, warnings })
    }

    /// Returns the memory of the tables that a change to `next` may copy.
    fn copy_bytes(&self, next: &Catalog) -> u64 {
        // Constraints are checked without a copy.
        let pairs = self.registry.catalog().tables.iter().zip(&next.tables);
        let is_changed = Vec::from_iter(
            pairs.map(|(old, new)| *new != TableDef { checks: new.checks.clone(), ..old.clone() }),
        );

        let partitions = self.board.partitions();
        let tables = partitions.iter().flat_map(|partition| &partition.memory);
        tables
            .filter(|table| is_changed.get(usize::from(table.table)) == Some(&true))
            .map(|table| (table.copied_bytes() + table.index_bytes).saturating_sub(table.reusable_bytes))
            .sum()
    }

    /// Copies all rows from read snapshots while the partitions keep serving. Then copies the rows that
    /// changed in the meantime, for as long as each round halves the backlog.
    fn prepare(&self, change: &mut SchemaChange) -> Result<(), SchemaRejection> {
        let mut throttle = self.board.throttle();
        for partition in 0..self.partitions {
            self.validate_writes(partition, change)?;
            self.copy_partition(partition, change, &mut || throttle.step())?;
        }
        self.copy_in_rounds(change, 2, &mut || throttle.step()).map(drop)
    }

    /// Waits until a partition checks its writes against the new constraints.
    fn validate_writes(&self, partition: PartitionId, change: &SchemaChange) -> Result<(), SchemaRejection> {
        let start = change.validate_writes(partition);
        let (reply, started) = crossbeam::channel::bounded(1);
        let visit = self.executors.visit(partition, move |partition| {
            start(partition.store_mut());
            let _ = reply.send(());
        });

        visit.ok().and_then(|()| started.recv().ok()).ok_or(CallError::from(AdmissionError::Stopping).into())
    }

    /// Repeatedly copies the rows that changed during the previous round, while their number shrinks by
    /// `factor`. Returns the row count of the last round, which estimates the remaining backlog.
    fn copy_in_rounds(
        &self,
        change: &mut SchemaChange,
        factor: usize,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        let mut rows_before = usize::MAX;
        loop {
            let rows = self.copy_round(change, pause)?;
            if !should_run_another_round(rows, rows_before, factor) {
                return Ok(rows);
            }
            rows_before = rows;
        }
    }

    fn copy_round(
        &self,
        change: &mut SchemaChange,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        (0..self.partitions).map(|partition| self.copy_partition(partition, change, pause)).sum()
    }

    /// Copies from a read snapshot of one partition. Partitions are processed one at a time, because
    /// copy-on-write slows a partition down just after a snapshot.
    fn copy_partition(
        &self,
        partition: PartitionId,
        change: &mut SchemaChange,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        let view = self.executors.freeze_one(partition, READ_SNAPSHOT_TIMEOUT).map_err(|error| {
            CallError::Failed(Failure::new(FailureKind::Unavailable, format!("{error}; please try again")))
        })?;

        let mut rows = 0_u32;
        let mut step = || {
            pause();
            rows = rows.wrapping_add(1);
            if rows.is_multiple_of(256)
                && let Some(Err(canceled)) = self.queued.as_deref().map(QueuedWork::check)
            {
                interrupt(canceled);
            }
        };

        let prepare = || change.prepare(partition, view.rows, &mut step);
        interruptible(|| tollgate_storage::tier::DiskError::catch(prepare))?
            .map_err(|error| CallError::Failed(Failure::new(FailureKind::Unavailable, error.to_string())))?
            .map_err(SchemaRejection::Change)
    }
}

/// Returns whether another round is likely to shrink the backlog. The count must strictly decrease, or a
/// constantly updated set of rows would cause an endless loop.
fn should_run_another_round(rows: usize, rows_before: usize, factor: usize) -> bool {
    rows > FINAL_ROWS_MAX && rows < rows_before / factor
}

/// Number of rows that may be left for the final transaction, which takes at least 1 µs per row.
const FINAL_ROWS_MAX: usize = 200;

/// Minimum step size. Each step blocks the calls of its partition.
const ROWS_PER_STEP: usize = 500;

/// Returns the number of unlisted rows (rows still to be copied that were not recently written) that a busy
/// node may copy after `time` has elapsed. The rate is 200,000 rows per second, or about 10% of a CPU. The
/// cap prevents a long step after a disk stall.
fn row_budget(time: Duration) -> usize {
    (time.as_micros() / 5).clamp(1, 4 * ROWS_PER_STEP as u128) as usize
}

/// Maximum number of consecutive steps without progress. After that, the final transaction copies all
/// remaining rows, because some rows can only be copied together.
const STALLED_STEPS_MAX: usize = 1000;

/// The recently written rows that a partition has yet to copy.
#[derive(Clone, Copy)]
struct Backlog {
    /// Rows remaining after the last step.
    left: usize,
    /// Rows to copy in the next step.
    step: usize,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog { left: usize::MAX, step: ROWS_PER_STEP }
    }
}

impl Backlog {
    /// Adjusts the step size, given the number of rows remaining after a step.
    ///
    /// Steps queue behind client calls, so fixed-size steps would never catch up on an overloaded node. The
    /// size grows while progress is poor. It grows slowly, so that a single disk stall does not cause a long
    /// step.
    fn after_step(&mut self, left: usize) {
        let gained = self.left.saturating_sub(left);
        self.left = left;
        self.step = if left > 0 && gained < self.step / 4 {
            self.step.saturating_add(self.step / 8)
        } else {
            ROWS_PER_STEP.max(self.step - self.step / 16)
        };
    }
}

/// The limit on the time for which each task of a schema change blocks its partitions, and the longest time.
#[derive(Clone)]
struct Holds {
    router: Arc<CallRouter>,
    time_max: Duration,
    /// The start of the change. The limit applies once a client has called a procedure after it.
    started_us: u64,
    longest: Arc<Mutex<Duration>>,
}

impl Holds {
    fn limit<T>(&self, task: T) -> LimitedTask<T> {
        LimitedTask { task, holds: self.clone() }
    }
}

struct LimitedTask<T> {
    task: T,
    holds: Holds,
}

impl<T: Task> Task for LimitedTask<T> {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let Holds { router, time_max, started_us, longest } = &self.holds;
        let remedy = "repeat the schema change when there is less traffic";
        let limit = BlockingLimit::new(router.clone(), *time_max, *started_us, remedy);

        let started = clock::now();
        let outcome = limit.enforce(|| self.task.run(stores));

        let mut longest = longest.lock();
        *longest = started.elapsed().max(*longest);
        outcome.map_err(Abort::SchemaChange)?
    }
}

/// The task that applies the startup schemas. It compares them with the stored schema inside the transaction,
/// because only then is the log guaranteed to be fully applied.
struct StartupTask {
    registry: Arc<Registry>,
    ring: Arc<Ring>,
    board: Arc<StatusBoard>,
    disk_rows_max: u64,
    given_us: Option<i64>,
    allows_breaking_changes: bool,
    /// Receives the catalog as it was before the task ran.
    before: Arc<Mutex<Arc<Catalog>>>,
    /// Keeps the stored models loaded until the new registry is installed.
    models: ModelSet,
}

impl StartupTask {
    fn reject_breaking_changes(
        &self,
        stores: &[&mut Store],
        change: &SchemaChange,
        given_us: i64,
    ) -> Result<(), Abort> {
        let store = &*stores[0];

        // Deferred packs are not part of `change`, and are not checked again at their activation.
        let mut complete = None;
        if change.deferred().next().is_some() {
            complete = SchemaChange::by_schemas(&self.registry, store, given_us, clock::wall_us())
                .map_err(|error| Abort::Row(error.to_string()))?;
        }

        let policies = CompiledCatalog::from(store.catalog().clone()).policies();
        let suppressed = suppression::suppressed_rules(&policies, stores, clock::wall_us());
        let found = [
            breaking_changes(store.catalog(), &policies, &suppressed, complete.as_ref().unwrap_or(change)),
            seed_rows::ignored_change(&self.registry, store),
        ];

        match found.into_iter().flatten().reduce(|all, next| format!("{all}\n{next}")) {
            Some(changes) => Err(Abort::Row(format!(
                "{changes}\nIf you intend this, start once with TOLLGATE_ALLOW_BREAKING_CHANGES=true"
            ))),
            None => Ok(()),
        }
    }
}

impl Task for StartupTask {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        *self.before.lock() = stores[0].catalog().clone();
        self.models = stored_models::load(stores[0]);

        // A node that joined with an empty directory had nothing to compare its configuration with at
        // startup.
        let ownership = self.ring.cell().map(|cell| &cell.ownership);
        cell::check(&Vec::from_iter(stores.iter().map(|store| &**store)), ownership)?;
        self.apply_schemas(stores)?;

        if let Some(ownership) = ownership {
            let catalog = CompiledCatalog::from(stores[0].catalog().clone());
            cells::check(&catalog, &catalog.policies(), &ownership.key)
                .and_then(|()| cells::check_change(&self.before.lock(), &catalog, &ownership.key))
                .map_err(|error| Abort::Row(error.to_string()))?;
            cell::record(stores[0], ownership)?;
        }

        Ok(vec![0])
    }
}

impl StartupTask {
    fn apply_schemas(&self, stores: &mut [&mut Store]) -> Result<(), Abort> {
        if self.given_us.is_none() && self.registry.check(&stores[0].catalog().clone().into()).is_ok() {
            return Ok(());
        }

        let given_us = self.given_us.unwrap_or(CONFIGURED_AT_START);
        let builds = Builds::read(stores);
        let change = SchemaChange::at_startup(&self.registry, stores[0], &builds, given_us, clock::wall_us());
        if let Some(mut change) = change.map_err(|error| Abort::Row(error.to_string()))? {
            if !self.allows_breaking_changes {
                self.reject_breaking_changes(stores, &change, given_us)?;
            }

            let scans = Vec::from_iter(stores.iter().flat_map(|store| store.disk_scans(change.after())));
            disk_cost::check(&scans, change.after(), &self.board, self.disk_rows_max)
                .map_err(|error| Abort::Row(error.to_string()))?;

            let before = stores[0].catalog().clone();
            change.run(stores)?;
            let skipped = seed_rows::write(
                &self.registry,
                (&before, change.after()),
                (stores, &self.ring),
                clock::wall_us(),
            )?;

            for warning in skipped {
                tracing::warn!("{warning}");
            }

            for pending in change.deferred() {
                tracing::warn!(
                    "pack {} will be updated from this node's files once its indexes and entity copies are built",
                    pending.pack
                );
            }

            for pack in change.retained_packs() {
                tracing::warn!(
                    "pack {pack} was not updated because this node's files are older than the deployed \
                     version; run `tollgate rules deploy` to deploy them"
                );
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_catch_up_at_any_write_rate() {
        for written in [0, 500, 50_000] {
            let mut backlog = Backlog::default();
            let mut left = 300_000_usize;
            let has_caught_up = (0..5 * STALLED_STEPS_MAX).any(|_| {
                assert!(backlog.step <= 2 * written + ROWS_PER_STEP);
                left = (left + written).saturating_sub(backlog.step);
                backlog.after_step(left);
                left == 0
            });
            assert!(has_caught_up, "{left} rows remain with {written} writes between steps");
        }
    }

    #[test]
    fn single_stall_does_not_cause_long_step() {
        let mut backlog = Backlog::default();
        for left in [10_000, 9_700, 60_000] {
            backlog.after_step(left);
        }
        assert!(backlog.step < 2 * ROWS_PER_STEP);
    }

    #[test]
    fn row_budget_scales_with_time_and_is_capped() {
        assert_eq!([0, 3, 400].map(|ms| row_budget(Duration::from_millis(ms))), [1, 600, 2_000]);
    }

    #[test]
    fn rounds_stop_when_backlog_stops_shrinking() {
        let hot = FINAL_ROWS_MAX + 300;
        assert!(should_run_another_round(hot, usize::MAX, 1));
        assert!(!should_run_another_round(hot, hot, 1));
        assert!(should_run_another_round(hot, hot + 1, 1));
        assert!(!should_run_another_round(hot, 2 * hot, 2));
        assert!(!should_run_another_round(FINAL_ROWS_MAX, usize::MAX, 1));
    }
}
