//! Changes of the schema while the server runs, one at a time: planned here, done as a transaction over all
//! partitions, then told to those who work on tables. Never knows: who asks.

use super::{
    CallError, forwarded,
    router::{AdmissionError, CallRouter},
    system::SystemCalls,
};
use crate::runtime::{
    executors::{Executors, FREEZE_MAX},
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
use tollgate_engine::{
    call::PartitionId,
    failure::{Failure, FailureKind},
};
use tollgate_formats::topic_identity::{dead_letters_of, declared_id, number_of};
use tollgate_procedures::{
    Abort,
    tasks::{RunShortTaskEverywhere, RunTaskInPartition, Task},
};
use tollgate_registry::{
    Registry,
    schema_change::{GIVEN_AT_START, PreparationStep, Replaced, SchemaChange, SchemaChangeError},
    seed_rows,
};
use tollgate_rules::{CompiledCatalog, deploy::change_warnings, formats::tokens};
use tollgate_schema::{catalog::Catalog, ddl, ring::Ring};
use tollgate_storage::{RowCounts, Store};
use tollgate_sys::{
    clock,
    threads::{leave_inherited_processor, lower_priority},
};

/// A component that depends on the schema and can veto changes to it.
pub trait SchemaDependent: Send + Sync {
    /// Returns an error if the component cannot work with these procedures and tables.
    fn check(&self, registry: &Registry) -> Result<(), String>;
    /// Notifies the component that `registry` is now active.
    fn follow(&self, registry: &Registry);
}

/// The router has the key that a pack's tokens need.
impl SchemaDependent for CallRouter {
    fn check(&self, registry: &Registry) -> Result<(), String> {
        tokens::check(&registry.decision_policies(), self.token_key())
    }

    fn follow(&self, _: &Registry) {}
}

/// Carries out one schema change after the other, and asks every [`SchemaDependent`] before it does.
pub struct SchemaChanges {
    router: Arc<CallRouter>,
    executors: Executors,
    replication: Replication,
    board: Arc<StatusBoard>,
    users: Mutex<Vec<Weak<dyn SchemaDependent>>>,
    one_at_a_time: tokio::sync::Mutex<()>,
    changed: Notify,
    /// What the last change replaced. Else a request would be the last to let go of it, and a thousand rules
    /// take a millisecond to free, on the net thread.
    former_registry: Mutex<Option<Arc<Registry>>>,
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
    #[error("new DDL and new rules have to wait, for {0}")]
    Upgrade(String),
    /// A deployment would overwrite changes that its author has not seen.
    #[error("{0}")]
    Conflict(String),
    #[error("the ruleset of {pack} is {now}, not {expected}: look at what has changed first")]
    RulesetChanged { pack: String, now: String, expected: String },
    #[error(transparent)]
    Call(#[from] CallError),
}

impl SchemaChanges {
    pub fn new(
        router: Arc<CallRouter>,
        executors: Executors,
        replication: Replication,
        board: Arc<StatusBoard>,
    ) -> SchemaChanges {
        let user: Weak<CallRouter> = Arc::downgrade(&router);
        SchemaChanges {
            router,
            executors,
            replication,
            board,
            users: Mutex::new(vec![user]),
            one_at_a_time: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            former_registry: Mutex::default(),
        }
    }

    /// From now on it is asked and told, for as long as anybody else has it.
    pub fn tell(&self, user: Weak<dyn SchemaDependent>) {
        let mut users = self.users.lock();
        users.retain(|known| known.strong_count() > 0);
        users.push(user);
    }

    /// Changes the schema as the DDL says; what it says in vain. It goes on when whoever asked is gone: the
    /// users have to be told of what is in force. With `four_eyes` it must leave the packs as they are.
    /// `inspect` receives the catalogs before and after the change, and can reject it.
    pub async fn by_ddl(
        self: &Arc<Self>,
        text: &str,
        four_eyes: bool,
        inspect: impl FnOnce(&Catalog, &Catalog) -> Result<(), SchemaRejection> + Send + 'static,
    ) -> Result<Vec<String>, SchemaRejection> {
        let text = text.to_string();
        let plan = move |registry: &Registry, now_us| {
            let (mut change, warnings) = SchemaChange::by_ddl(registry, &text, now_us)?;
            change.delete_records(&text, |topic| {
                [topic, &dead_letters_of(topic)].map(|name| number_of(&declared_id(name)))
            });
            if four_eyes && change.changes_packs() {
                let reason = "this server wants four eyes on a change of rules, and DDL has no author: deploy the pack";
                return Err(SchemaRejection::User(reason.to_string()));
            }
            inspect(registry.catalog(), change.after())?;
            Ok((change, warnings.iter().map(ToString::to_string).collect()))
        };
        self.by_plan(plan).await
    }

    /// Ends with the first change after this was called.
    pub fn next(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until the schema that this node goes by is known to be committed, and the latest.
    pub async fn confirm(&self) -> Result<(), CallError> {
        Self::run(SystemCalls::in_need(&self.router), &self.router.registry(), Replaced::default()).await
    }

    /// The same as [`SchemaChanges::by_ddl`], for any change.
    pub async fn by_plan(
        self: &Arc<Self>,
        wanted: impl FnOnce(&Registry, i64) -> Planning + Send + 'static,
    ) -> Result<Vec<String>, SchemaRejection> {
        let changes = self.clone();
        tokio::spawn(forwarded::scope(
            forwarded::current(),
            async move { changes.change(Box::new(wanted)).await },
        ))
        .await
        .unwrap_or_else(|_| Err(failed()))
    }

    async fn change(&self, wanted: ChangeBuilder) -> Result<Vec<String>, SchemaRejection> {
        let _turn = self.one_at_a_time.lock().await;
        let (began, tenure) = (clock::now(), self.replication.leadership().tenure);
        let users: Vec<_> = self.users.lock().iter().filter_map(Weak::upgrade).collect();
        let planner = Planner {
            registry: self.router.registry(),
            router: self.router.clone(),
            users: users.clone(),
            executors: self.executors.clone(),
            board: self.board.clone(),
            partitions: self.router.ring().partitions(),
        };
        let plan = move || planner.plan(wanted).map(|plan| (plan, planner));
        let (Plan { mut change, next, is_prepared, warnings }, planner) = beside(plan).await??;
        let registry = self.router.registry();
        let (mut rows_left, hold) = (0, LongestHold::default());
        if change.needs_views() {
            (rows_left, change) = self.catch_up(planner, change, &hold).await?;
        } else if is_prepared {
            self.run_steps(&hold, |partition| change.follow(partition)).await?;
            rows_left = self.take_in_written(&change, &hold).await?;
        }
        // What another leader wrote meanwhile may be missing from the preparation.
        if self.replication.leadership().tenure != tenure {
            return Err(CallError::from(AdmissionError::NoLeader(0)).into());
        }
        let planned = clock::now();
        self.router.shared_registry().prepare(next);
        Self::run(SystemCalls::new(&self.router), &registry, hold.of(change)).await?;
        self.changed.notify_waiters();
        tracing::info!(
            prepared_ms = (planned - began).as_millis() as u64,
            transaction_us = planned.elapsed().as_micros() as u64,
            longest_hold_us = hold.0.lock().as_micros() as u64,
            rows_left,
            "the schema was changed"
        );
        if is_prepared {
            // The change is committed, whatever becomes of this: it only frees the old rows sooner.
            let _ = self.confirm().await;
        }
        let outdated = self.former_registry.lock().replace(registry);
        let registry = self.router.registry();
        beside(move || {
            users.iter().for_each(|user| user.follow(&registry));
            drop(outdated);
        })
        .await?;
        Ok(warnings)
    }

    /// Takes in what has changed since the change was prepared, until so little is left that the transaction
    /// is short. How many rows that are.
    async fn catch_up(
        &self,
        planner: Planner,
        mut change: SchemaChange,
        hold: &LongestHold,
    ) -> Result<(usize, SchemaChange), SchemaRejection> {
        // Not throttled, because the backlog would grow during each pause.
        let rounds = move || planner.take_in_rounds(&mut change, 1, &mut || ()).map(|_| (planner, change));
        let (planner, mut change) = beside(rounds).await??;
        let follows = self.run_steps(hold, |partition| change.follow(partition)).await?;
        let follows_all = follows.iter().all(|answer| answer[0] == 1);
        let last_views = move || planner.take_in_round(&mut change, &mut || ()).map(|rows| (rows, change));
        let (rows_by_views, change) = on_thread(last_views).await??;
        let rows_left = self.take_in_written(&change, hold).await?;
        Ok((rows_left + if follows_all { 0 } else { rows_by_views }, change))
    }

    /// Has the partitions take in the rows that they lack, step by step. How many are left.
    ///
    /// Written rows are taken in as fast as they come. The others can wait, so while there are calls they are
    /// copied in one partition at a time and at a pace that leaves the processors to those.
    async fn take_in_written(&self, change: &SchemaChange, hold: &LongestHold) -> Result<usize, CallError> {
        let mut backlogs = vec![Backlog::default(); usize::from(self.router.ring().partitions())];
        let mut unlisted_steps = vec![0; backlogs.len()];
        let (mut fewest, mut futile_steps) = (usize::MAX, 0);
        let mut has_calls = self.board.watch_calls();
        loop {
            let began = clock::now();
            let step = |partition| {
                let place = usize::from(partition);
                let rows = RowCounts { written: backlogs[place].step, unlisted: unlisted_steps[place] };
                change.take_in_written(partition, rows)
            };
            let answers = self.run_steps(hold, step).await?;
            let [written, unlisted]: [Vec<usize>; 2] =
                [0, 1].map(|column| answers.iter().map(|answer| answer[column] as usize).collect());
            backlogs.iter_mut().zip(&written).for_each(|(backlog, &left)| backlog.after_step(left));
            let left = written.iter().chain(&unlisted).sum();
            (fewest, futile_steps) = if left < fewest { (left, 0) } else { (fewest, futile_steps + 1) };
            if left <= ROWS_PER_STEP || futile_steps == FUTILE_STEPS_MAX {
                return Ok(left);
            }
            unlisted_steps.fill(ROWS_PER_STEP);
            if let Some(turn) = unlisted.iter().position(|&rows| rows > 0).filter(|_| has_calls()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
                unlisted_steps.fill(0);
                unlisted_steps[turn] = rows_due(began.elapsed());
            }
        }
    }

    /// Does a short part of the preparation inside each partition, between its calls. All go at once: the
    /// sooner a partition has its next step, the fewer rows were written since.
    async fn run_steps(
        &self,
        hold: &LongestHold,
        step: impl Fn(PartitionId) -> PreparationStep,
    ) -> Result<Vec<Vec<i64>>, CallError> {
        require_space(&self.router)?;
        let (registry, mut calls, mut steps) =
            (self.router.registry(), SystemCalls::new(&self.router), Vec::new());
        for partition in 0..self.router.ring().partitions() {
            let ticket = registry.tasks().put(hold.of(step(partition)));
            steps
                .push((calls.add(Some(partition), &RunTaskInPartition { number: ticket.number() })?, ticket));
        }
        // A step waits for no log. On the net thread one would follow the other, and nobody would read a
        // socket.
        tokio::task::yield_now().await;
        let mut answers = calls.submit(RunOn::Owner).await?.answers().await?;
        steps.into_iter().map(|(place, _)| answers.take(place)).collect()
    }

    /// Brings into the data what the server's schemas declare and it does not have yet. Nobody else calls
    /// yet. `given_us` is as in [`SchemaChange::by_schemas`]. Without it the data stays as it is, if the
    /// procedures can run on it. Returns the previous catalog.
    pub async fn by_schemas(&self, given_us: Option<i64>) -> Result<Arc<Catalog>, CallError> {
        let registry = self.router.registry();
        let before = Arc::default();
        // A node that refuses writes has to be able to take over all the same.
        Self::run(
            SystemCalls::in_need(&self.router),
            &registry,
            Start {
                registry: registry.clone(),
                ring: self.router.shared_ring(),
                given_us,
                before: Arc::clone(&before),
            },
        )
        .await?;
        let (before, catalog) = (before.lock().clone(), self.router.registry().catalog().clone());
        let is_known = |name: &str| before.tables.is_empty() || before.find(name).is_some();
        for table in catalog.tables.iter().filter(|table| !table.is_internal() && !is_known(&table.name)) {
            tracing::info!("the schema has a new {}: {}", table.kind_word(), table.name);
        }
        // Calls wait for this at each failover, so packs that are as they were are not hashed.
        for pack in catalog.packs.iter().filter(|pack| !before.packs.contains(pack)) {
            let (ruleset, former) =
                (tollgate_rules::ruleset(pack), before.packs.iter().find(|known| known.name == pack.name));
            tollgate_rules::rollback_warnings(&catalog, &pack.name)
                .iter()
                .for_each(|warning| tracing::warn!("{warning}"));
            if let Some(former) = former.map(tollgate_rules::ruleset).filter(|former| *former != ruleset) {
                tracing::warn!(
                    "this node's files of pack {} replace ruleset {former} by {ruleset}",
                    pack.name
                );
            }
        }
        if before.packs != catalog.packs {
            let (former, now) = (CompiledCatalog::from(before.clone()).policies(), self.router.registry());
            change_warnings::find(&former, now.policies())
                .iter()
                .for_each(|warning| tracing::warn!("{warning}"));
        }
        ddl::change_warnings(&before, &catalog).for_each(|warning| tracing::warn!("{warning}"));
        let is_declared = |name: &str| registry.declared().find(name).is_some();
        for table in catalog.tables.iter().filter(|table| !table.is_internal() && !is_declared(&table.name)) {
            let (kind, name) = (table.kind_word(), &table.name);
            tracing::info!("{kind} {name} is in the data and in none of the server's schemas");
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
        // It may hold the rows of whole tables.
        let task = ticket.task();
        drop(ticket);
        tokio::spawn(beside(move || drop(task)));
        outcome.map(drop)
    }
}

/// Does something that takes long on a thread of its own, behind those that calls wait for.
pub async fn beside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SchemaRejection> {
    on_thread(move || {
        lower_priority();
        work()
    })
    .await
}

/// Does something short on a thread of its own, which calls have no precedence over.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SchemaRejection> {
    let (reply, done) = oneshot::channel();
    let work = move || {
        leave_inherited_processor();
        // Whoever asked may have gone.
        let _ = reply.send(work());
    };
    let thread = std::thread::Builder::new().name("schema".to_string()).spawn(work);
    thread.map_err(|error| SchemaRejection::User(format!("a thread could not be started: {error}")))?;
    done.await.map_err(|_| failed())
}

/// Only a panic leaves it unanswered.
fn failed() -> SchemaRejection {
    SchemaRejection::User("the server failed at it; its log says where".to_string())
}

/// A callback that plans a queued change from the registry and time that are current when it runs.
type ChangeBuilder = Box<dyn FnOnce(&Registry, i64) -> Planning + Send>;
type Planning = Result<(SchemaChange, Vec<String>), SchemaRejection>;

/// What is found out, and done, before the transaction.
struct Plan {
    change: SchemaChange,
    /// The procedures and tables after it.
    next: Arc<Registry>,
    /// Whether the tables before it are large, and wait to be dropped.
    is_prepared: bool,
    warnings: Vec<String>,
}

/// Rejects work that adds tables or copies rows while the node is short of memory or disk space.
fn require_space(router: &CallRouter) -> Result<(), CallError> {
    router.shortage().map_or(Ok(()), |shortage| Err(CallError::Failed(Failure::no_space(&shortage))))
}

struct Planner {
    router: Arc<CallRouter>,
    registry: Arc<Registry>,
    users: Vec<Arc<dyn SchemaDependent>>,
    executors: Executors,
    board: Arc<StatusBoard>,
    partitions: u16,
}

impl Planner {
    fn plan(&self, wanted: ChangeBuilder) -> Result<Plan, SchemaRejection> {
        let (mut change, warnings) = wanted(&self.registry, clock::wall_us())?;
        let next = Arc::new(self.registry.over(change.after().clone()));
        self.users.iter().try_for_each(|user| user.check(&next)).map_err(SchemaRejection::User)?;
        let is_prepared = change.begin_preparation(self.partitions);
        if is_prepared || next.catalog().tables.len() > self.registry.catalog().tables.len() {
            require_space(&self.router)?;
        }
        if change.needs_views() {
            self.prepare(&mut change)?;
        }
        Ok(Plan { change, next, is_prepared, warnings })
    }

    /// Does what takes long while the partitions go on: all rows, then what has changed since, until as much
    /// changes as in the time that it takes to take that in.
    fn prepare(&self, change: &mut SchemaChange) -> Result<(), SchemaRejection> {
        let mut throttle = self.board.throttle();
        for partition in 0..self.partitions {
            self.take_in(partition, change, &mut || throttle.step())?;
        }
        self.take_in_rounds(change, 2, &mut || throttle.step()).map(drop)
    }

    /// Each round takes in only what changed during the one before. They go on while that is less by this
    /// factor. How many rows the last one had: about as many are left.
    fn take_in_rounds(
        &self,
        change: &mut SchemaChange,
        factor: usize,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        let mut rows_before = usize::MAX;
        loop {
            let rows = self.take_in_round(change, pause)?;
            if !is_another_worth_it(rows, rows_before, factor) {
                return Ok(rows);
            }
            rows_before = rows;
        }
    }

    fn take_in_round(
        &self,
        change: &mut SchemaChange,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        (0..self.partitions).try_fold(0, |rows, partition| Ok(rows + self.take_in(partition, change, pause)?))
    }

    /// One partition after the other: each is slower at first, when it copies every page it writes to.
    fn take_in(
        &self,
        partition: PartitionId,
        change: &mut SchemaChange,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaRejection> {
        let view = self.executors.freeze_one(partition, FREEZE_MAX);
        let view = view.map_err(|error| {
            CallError::Failed(Failure::new(FailureKind::Unavailable, format!("{error}; please try again")))
        })?;
        change.prepare(partition, view.rows, pause).map_err(SchemaRejection::User)
    }
}

/// Whether a further round would have fewer rows. Where the same ones change all the time it never would, so
/// as many as before are no reason to go on.
fn is_another_worth_it(rows: usize, rows_before: usize, factor: usize) -> bool {
    rows > ROWS_LEFT && rows < rows_before / factor
}

/// So few rows may be left to the transaction, which takes a microsecond or more for each.
const ROWS_LEFT: usize = 200;

/// The smallest step. A partition's calls wait for each.
const ROWS_PER_STEP: usize = 500;

/// How many unlisted rows a node with calls copies for so much time: 200,000 a second, which takes about a
/// tenth of a processor. One stall of the disk is not followed by a long step.
fn rows_due(time: Duration) -> usize {
    (time.as_micros() / 5).clamp(1, 4 * ROWS_PER_STEP as u128) as usize
}

/// After so many steps in a row that have gained nothing the transaction does the rest, however much that is:
/// some rows can only be taken in together.
const FUTILE_STEPS_MAX: usize = 1000;

/// The written rows that a partition has not taken in yet.
#[derive(Clone, Copy)]
struct Backlog {
    /// After the last step.
    left: usize,
    /// How many the next one takes.
    step: usize,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog { left: usize::MAX, step: ROWS_PER_STEP }
    }
}

impl Backlog {
    /// A step waits in the queue of calls, so an overloaded node writes many rows between two, and steps of a
    /// fixed size would never catch up. They grow while they gain little, but slowly: one stall of the disk
    /// must not be followed by a step that is as long.
    fn after_step(&mut self, left: usize) {
        let gained = std::mem::replace(&mut self.left, left).saturating_sub(left);
        self.step = match left > 0 && gained < self.step / 4 {
            true => self.step.saturating_add(self.step / 8),
            false => ROWS_PER_STEP.max(self.step - self.step / 16),
        };
    }
}

/// The longest time for which one task of a change has kept calls from their partitions.
#[derive(Clone, Default)]
struct LongestHold(Arc<Mutex<Duration>>);

impl LongestHold {
    fn of<T>(&self, task: T) -> TimedTask<T> {
        TimedTask { task, hold: self.clone() }
    }
}

struct TimedTask<T> {
    task: T,
    hold: LongestHold,
}

impl<T: Task> Task for TimedTask<T> {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let began = clock::now();
        let outcome = self.task.run(stores);
        let mut longest = self.hold.0.lock();
        *longest = began.elapsed().max(*longest);
        outcome
    }
}

/// What the schemas declare is compared with the data inside the transaction: before it, the data may not
/// have all that its log says.
struct Start {
    registry: Arc<Registry>,
    ring: Arc<Ring>,
    given_us: Option<i64>,
    /// The catalogue that was found.
    before: Arc<Mutex<Arc<Catalog>>>,
}

impl Task for Start {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        *self.before.lock() = stores[0].catalog().clone();
        if self.given_us.is_none() && self.registry.check(&stores[0].catalog().clone().into()).is_ok() {
            return Ok(vec![0]);
        }
        let given_us = self.given_us.unwrap_or(GIVEN_AT_START);
        let change = SchemaChange::by_schemas(&self.registry, stores[0], given_us, clock::wall_us());
        if let Some(mut change) = change.map_err(|error| Abort::Row(error.to_string()))? {
            let before = stores[0].catalog().clone();
            change.run(stores)?;
            let passed_over = seed_rows::write(
                &self.registry,
                (&before, change.after()),
                (stores, &self.ring),
                clock::wall_us(),
            )?;
            passed_over.iter().for_each(|warning| tracing::warn!("{warning}"));
            for pack in change.kept_packs() {
                tracing::warn!(
                    "pack {pack} stays as it is, for this node's files of it are older than its last change; \
                     `tollgate rules deploy` puts them in force"
                );
            }
        }
        Ok(vec![0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_catch_up_however_much_is_written_between_them() {
        for written in [0, 500, 50_000] {
            let (mut backlog, mut left) = (Backlog::default(), 300_000_usize);
            let has_caught_up = (0..5 * FUTILE_STEPS_MAX).any(|_| {
                assert!(backlog.step <= 2 * written + ROWS_PER_STEP);
                left = (left + written).saturating_sub(backlog.step);
                backlog.after_step(left);
                left == 0
            });
            assert!(has_caught_up, "{left} are left at {written} between two steps");
        }
    }

    #[test]
    fn one_stall_makes_no_long_step() {
        let mut backlog = Backlog::default();
        [10_000, 9_700, 60_000].into_iter().for_each(|left| backlog.after_step(left));
        assert!(backlog.step < 2 * ROWS_PER_STEP);
    }

    #[test]
    fn unlisted_rows_are_copied_by_the_clock_and_in_short_steps() {
        assert_eq!([0, 3, 400].map(|ms| rows_due(Duration::from_millis(ms))), [1, 600, 2_000]);
    }

    #[test]
    fn rounds_end_where_the_same_rows_change_all_the_time() {
        let hot = ROWS_LEFT + 300;
        assert!(is_another_worth_it(hot, usize::MAX, 1));
        assert!(!is_another_worth_it(hot, hot, 1));
        assert!(is_another_worth_it(hot, hot + 1, 1));
        assert!(!is_another_worth_it(hot, 2 * hot, 2));
        assert!(!is_another_worth_it(ROWS_LEFT, usize::MAX, 1));
    }
}
