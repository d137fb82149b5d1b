//! Batches: many executions of prepared statements, or the rows of a bulk load, in one transaction.
//!
//! A client may need results before it has sent its whole batch. A *trial* provides them without holding a
//! partition meanwhile: it runs the statements so far and rolls them back. The final run commits only if it
//! reproduces the results that the client has seen.

use super::{
    Execution, Job, Reason, Request, Scope, SqlService, StatementResult, access, plan_cache,
    plan_within_budget, prove_leadership, write,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};
use tollgate_config::limits;
use tollgate_node::calls::request::{Lane, RequestContext};
use tollgate_sql::{
    BoundStatement, Datum, ErrorKind, PlanBudget, PlanContext, Random, Script, SqlError, SqlType, Statement,
    datum::bytes_of, plan,
};
use tollgate_sys::clock;

/// Number of syntax trees that are cached while a batch is planned.
const CACHED_SCRIPTS_MAX: usize = 64;

/// The approximate memory for a plan and its result, apart from expressions and rows.
const STATEMENT_BYTES: usize = 1 << 10;

/// The approximate work of binding a cached plan. Charging it lets a large batch be canceled.
const BIND_STEPS: usize = 256;

/// The index of a statement, or a line number in a bulk load, and the parameter values.
pub type BatchEntry = (usize, Vec<Datum>);

/// The work of one transaction, which replaces the text of a [`Request`].
pub struct Batch {
    pub mode: BatchMode,
    pub statements: Vec<BatchStatement>,
    /// The entries in the front end's encoding, which is more compact than `Datum`s are.
    pub chunks: Vec<Bytes>,
    pub decode: fn(&[u8]) -> Vec<BatchEntry>,
    /// Set from the first trial on.
    pub trial: Option<Trial>,
}

/// The way a [`Batch`] runs.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchMode {
    Commit,
    /// Returns the results and rolls back.
    Trial,
    /// Inserts one row per entry with the only statement. Without entries, only checks that this is allowed.
    Load,
}

/// A prepared query, INSERT, UPSERT, UPDATE, DELETE or TRUNCATE.
#[derive(Clone, Serialize, Deserialize)]
pub struct BatchStatement {
    pub text: String,
    pub parameter_types: Vec<SqlType>,
    /// The types of the result columns that the client expects.
    pub column_types: Vec<SqlType>,
}

/// The inputs and results of earlier trials, which later runs must reproduce.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Trial {
    now_us: i64,
    seed: [u64; 2],
    results: usize,
    digest: u64,
}

impl Trial {
    /// Fixes the time and the random numbers for all runs of a batch.
    pub fn start() -> Trial {
        let seed = [clock::entropy(), clock::entropy()];
        Trial { now_us: clock::wall_us(), seed, results: 0, digest: 0 }
    }

    pub(super) fn random(self) -> Random {
        Random::new(u128::from(self.seed[0]) << 64 | u128::from(self.seed[1]))
    }

    /// Records the results that are sent to the client.
    pub fn record(&mut self, results: &[StatementResult]) {
        self.results = results.len();
        self.digest = digest(results);
    }

    /// Fails unless `results` starts with the recorded results.
    pub(super) fn verify(&self, results: &[StatementResult]) -> Result<(), SqlError> {
        if results.get(..self.results).map(digest) == Some(self.digest) {
            return Ok(());
        }

        let message = "a concurrent transaction changed results that this batch has already returned; retry \
                       the batch, or read its results only after it has ended";
        Err(SqlError::new(ErrorKind::Conflict, message))
    }
}

/// Hashes results regardless of the order of their rows, which a rollback can change.
fn digest(results: &[StatementResult]) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let digests = results.iter().enumerate().map(|(position, result)| match result {
        StatementResult::Rows { rows, .. } => {
            rows.rows.iter().map(|row| hasher.hash_one((position, row))).fold(0, u64::wrapping_add)
        }
        StatementResult::Change { rows } => hasher.hash_one((position, rows)),
        _ => 0,
    });

    digests.fold(0, u64::wrapping_add)
}

impl Batch {
    fn entries(&self) -> impl Iterator<Item = BatchEntry> {
        self.chunks.iter().flat_map(|chunk| (self.decode)(chunk))
    }

    /// Names the failed entry in `error`, if there are several.
    pub(super) fn locate(&self, error: SqlError, position: usize) -> SqlError {
        if self.mode != BatchMode::Load && self.entries().nth(1).is_some() {
            error.within(format_args!("statement {} of the batch", position + 1))
        } else {
            error
        }
    }

    /// Returns the statements of a small batch, if all have cached plans. This needs no planning thread.
    fn bind(&self, service: &SqlService, request: &Request, scope: &Scope) -> Option<Vec<BoundStatement>> {
        let bytes: usize = self.chunks.iter().map(Bytes::len).sum();
        if self.mode == BatchMode::Load || bytes > plan_cache::VALUE_BYTES_MAX {
            return None;
        }

        let bind = |(index, values): BatchEntry| {
            let prepared = &self.statements[index];
            let execution = prepared.execution(request, scope, &values);
            let statement = service.statement_plans.bind(execution, service.router.ring())?;
            prepared.check_columns(&statement).is_ok().then_some(statement)
        };
        self.entries().map(bind).collect()
    }

    /// Plans or binds each entry with its values, so that it needs only the partitions of its keys.
    fn plan(
        &self,
        service: &SqlService,
        request: &Request,
        scope: &Scope,
        budget: &PlanBudget,
    ) -> Result<Vec<BoundStatement>, SqlError> {
        let ring = service.router.ring();
        let mut scripts = BTreeMap::new();
        let mut plan_entry = |index: usize, values: Option<&[Datum]>| {
            let prepared = &self.statements[index];
            let execution = prepared.execution(request, scope, values.unwrap_or_default());
            budget.hold(STATEMENT_BYTES)?;
            if let Some(statement) = service.statement_plans.bind(execution, ring) {
                budget.spend(BIND_STEPS)?;
                budget.hold(bytes_of(statement.parameters()))?;
                return prepared.check_columns(&statement).map(|()| statement);
            }

            let unsupported = || SqlError::unsupported("this kind of statement in a batch");
            if scripts.len() == CACHED_SCRIPTS_MAX {
                scripts.clear();
            }
            let script = match scripts.entry(&prepared.text) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let script = Script::parse_as(&prepared.text, request.conventions, budget)?;
                    entry.insert(script.ok_or_else(unsupported)?)
                }
            };

            let plans = plan(script, &PlanContext { values, ..execution.plan_context() })?;
            let [statement] = <[Statement; 1]>::try_from(plans.statements).map_err(|_| unsupported())?;
            prepared.check_columns(&statement)?;
            write::check_no_system_view(&statement, &scope.catalog)?;

            service.statement_plans.learn(execution, script, &statement, ring);
            Ok(statement.into())
        };

        if self.mode == BatchMode::Load {
            return Ok(vec![plan_entry(0, None)?]);
        }

        let planned = self.entries().map(|(index, values)| plan_entry(index, Some(&values)));
        planned.zip(0..).map(|(planned, index)| planned.map_err(|error| self.locate(error, index))).collect()
    }
}

impl BatchStatement {
    fn execution<'a>(&'a self, request: &'a Request, scope: &'a Scope, values: &'a [Datum]) -> Execution<'a> {
        Execution { request, scope, text: &self.text, types: &self.parameter_types, values }
    }

    /// Checks that `statement` returns the columns that the client expects.
    fn check_columns(&self, statement: &Statement) -> Result<(), SqlError> {
        let columns = statement.columns().unwrap_or_default();
        if columns.iter().map(|column| &column.sql_type).eq(&self.column_types) {
            return Ok(());
        }

        let message = "the result columns have changed since the statement was prepared; prepare it again";
        Err(SqlError::new(ErrorKind::Unsupported, message))
    }
}

/// Plans a batch against the current schema and runs it.
pub(super) async fn attempt(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Arc<Request>,
    batch: Arc<Batch>,
) -> Result<Vec<StatementResult>, Reason> {
    let caller = context.caller();
    let scope = Scope::new(service, caller);
    let catalog = scope.catalog.clone();
    let (statements, _plan_memory) = match batch.bind(service, &request, &scope) {
        Some(statements) => {
            let mut memory = service.memory_pool.reservation();
            memory.force_resize(statements.len() * STATEMENT_BYTES);
            (Ok(access::check_transaction(caller, &catalog, &statements).map(|()| statements)), memory)
        }
        None => {
            let planner = service.clone();
            let request = request.clone();
            let batch = batch.clone();
            let caller = caller.clone();
            let plan = move |budget: &PlanBudget| {
                let statements = batch.plan(&planner, &request, &scope, budget)?;
                Ok(access::check_transaction(&caller, &scope.catalog, &statements).map(|()| statements))
            };
            plan_within_budget(service, context, plan).await?
        }
    };
    if statements.is_err() {
        prove_leadership(service).await?;
    }

    let mut statements = statements??;
    context.restart_running_time();
    let job = Job {
        service: service.clone(),
        catalog,
        context: context.clone(),
        now_us: batch.trial.map_or_else(clock::wall_us, |trial| trial.now_us),
    };
    if batch.mode != BatchMode::Load {
        return write::run(job, statements, request).await;
    }

    let insert = match statements.pop() {
        Some(BoundStatement::Specific(Statement::Write(insert))) if !batch.chunks.is_empty() => insert,
        _ => return Ok(vec![StatementResult::Change { rows: 0 }]),
    };

    context.exclude_wait(Duration::from_millis(limits::BULK_LOAD_EXTRA_MS));
    let bytes_max = if service.cluster.is_some() {
        limits::CLUSTER_BULK_LOAD_BYTES_MAX
    } else {
        limits::BULK_LOAD_BYTES_MAX
    };

    let encode = move || {
        // The monitor owns the reservation for the encoded rows.
        let mut monitor = job.context.monitor();
        let load = insert.into_bulk_load(
            // Buffered inserts have no line numbers, and are identified by their position.
            batch.entries().zip(1..).map(|((line, values), position)| (line.max(position), values)),
            bytes_max,
            &job.catalog,
            &mut job.environment(&mut monitor),
        );

        (load, monitor, job)
    };

    let encoder = context.clone();
    let (load, _row_memory, job) =
        context.run(Lane::Query, move || encoder.run_at_low_priority(encode)).await??;
    write::run(job, vec![Statement::Write(load?).into()], request).await
}
