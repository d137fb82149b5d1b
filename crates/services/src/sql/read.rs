//! Query execution.
//!
//! Key and index lookups run in the partitions like procedure calls and need no snapshot. Table scans, and
//! lookups that exceed their work limit, run on read snapshots on a low-priority thread.

use super::{CLOCK, Job, Reason, Request, StatementResult, access, random};
use crate::status::snapshot_cache::Snapshots;
use anyhow::Context as _;
use parking_lot::MutexGuard;
use std::{cell::Cell, ops::Range, sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_engine::call::PartitionId;
use tollgate_node::{
    calls::request::{Access, Lane, Monitor, TransactionOptions, with_work_limit},
    runtime::executors::LocalCopy,
};
use tollgate_schema::catalog::Catalog;
use tollgate_sql::{
    BoundStatement, Clock, Datum, Environment, ErrorKind, PartitionScope, Partitions, Query, ResultSet,
    SnapshotSource, SqlError, Statement, Usage,
};
use tollgate_storage::{HistorySlice, ReadSnapshot, SliceCursor, tier::DiskError};
use tollgate_sys::{clock, memory_pool::Reservation};

/// The scan rate for which the time limit of a query allows.
const DISK_BYTES_PER_SECOND_MIN: u64 = 4 << 20;

/// The parameters of a plan that contains its values.
const NO_PARAMETERS: &[Datum] = &[];

/// The plans for one query, with and without indexes.
pub(super) struct Plans {
    pub(super) indexed: Query,
    /// The plan without indexes, or `None` if no query in the script reads a table.
    pub(super) scanning: Option<Query>,
}

impl Plans {
    /// Returns the plan to run on read snapshots. For `EXPLAIN`, returns the plan that would be tried first.
    fn without_indexes(&self) -> &Query {
        let is_lookup_explained = self.indexed.explanation().is_some() && !self.indexed.has_full_scan();
        match &self.scanning {
            Some(scanning) if !is_lookup_explained => scanning,
            _ => &self.indexed,
        }
    }
}

/// Runs the queries against the same snapshot and returns their results.
pub(super) async fn run(
    job: Job,
    queries: Vec<Plans>,
    request: Arc<Request>,
) -> Result<Vec<StatementResult>, Reason> {
    let is_executed = |plans: &&Plans| plans.indexed.explanation().is_none();
    let scope = queries
        .iter()
        .filter(is_executed)
        .map(|plans| plans.indexed.partition_scope(job.service.router.ring()))
        .fold(PartitionScope::None, PartitionScope::and);

    let needs_scan = queries.iter().any(|plans| plans.indexed.has_full_scan());
    let queries: Arc<[Plans]> = queries.into();
    let fast_path = match scope {
        PartitionScope::None => Some(compute(&job, &queries, request.rows_max).await?),
        _ if !needs_scan && request.copy.is_none() => {
            let queries = queries.clone();
            let rows_max = request.rows_max;
            let execute = move |stores: Partitions<'_>, job: &Job, monitor: Monitor<'_>| {
                let queries = queries.iter().map(|plans| (&plans.indexed, NO_PARAMETERS));
                execute_all(queries, stores, job, monitor, limits::LOOKUP_BYTES_MAX, CLOCK, rows_max)
            };
            Some(look_up(&job, scope, execute).await?)
        }
        _ => None,
    };

    match fast_path {
        None | Some(Err(SqlError { kind: ErrorKind::Limit, .. })) => {}
        Some(outcome) => return Ok(to_results(outcome?, Duration::ZERO)),
    }

    let context = job.context.clone();
    let work = move || {
        job.context.check()?;
        scan(&job, &queries, scope, &request)
    };

    context.run(Lane::Query, work).await?
}

/// Authorizes a query with a cached plan and runs it in the partitions. Returns `None` if it exceeds the
/// limits of a lookup, and needs a plan for read snapshots.
pub(super) async fn run_cached(
    job: Job,
    statement: BoundStatement,
    rows_max: usize,
) -> Result<Option<Vec<StatementResult>>, Reason> {
    let caller = job.context.caller();
    caller.check_revoked()?;
    access::check_transaction(caller, &job.catalog, std::slice::from_ref(&statement))?;
    caller.audit_reads(&statement.personal_reads(&job.catalog));

    let scope = statement.partition_scope(&job.catalog, job.service.router.ring());
    let execute = move |stores: Partitions<'_>, job: &Job, monitor: Monitor<'_>| {
        let Statement::Query(query) = &*statement else { unreachable!("the statement is a query") };
        let queries = std::iter::once((query, statement.parameters()));
        execute_all(queries, stores, job, monitor, limits::LOOKUP_BYTES_MAX, CLOCK, rows_max)
    };

    let outcome = look_up(&job, scope, execute).await;
    caller.check_revoked()?;
    match outcome? {
        Err(SqlError { kind: ErrorKind::Limit, .. }) => Ok(None),
        outcome => Ok(Some(to_results(outcome?, Duration::ZERO))),
    }
}

/// Runs short queries that read no table in a planning slot, so that they do not wait for table scans.
async fn compute(job: &Job, queries: &Arc<[Plans]>, rows_max: usize) -> Result<Outcome, Reason> {
    let context = &job.context;
    let job = job.clone();
    let queries = queries.clone();
    let work = move || {
        let mut watch = with_work_limit(limits::TABLELESS_QUERY_ROWS_MAX, job.context.monitor());
        let queries = queries.iter().map(|plans| (plans.without_indexes(), NO_PARAMETERS));
        execute_all(
            queries,
            Partitions::Snapshots(&[]),
            &job,
            &mut watch,
            limits::LOOKUP_BYTES_MAX,
            CLOCK,
            rows_max,
        )
    };

    Ok(context.run(Lane::Plan, work).await?)
}

/// Runs the queries on read snapshots, blocking the current thread.
#[expect(clippy::disallowed_methods, reason = "`pg_sleep` waits for time to pass, not for an event")]
fn scan(
    job: &Job,
    queries: &[Plans],
    scope: PartitionScope,
    request: &Request,
) -> Result<Vec<StatementResult>, Reason> {
    let queries: Vec<&Query> = queries.iter().map(Plans::without_indexes).collect();
    let tables: Vec<_> = queries.iter().flat_map(|query| query.snapshot_tables()).collect();
    let board = &job.service.board;
    let disk_bytes =
        board.sum_tables(|usage| if tables.contains(&usage.table) { usage.disk_bytes } else { 0 });
    // With a fixed time limit, a large table could never be scanned.
    job.context.exclude_wait(Duration::from_secs(disk_bytes / DISK_BYTES_PER_SECOND_MIN));

    let execute = |partitions: Partitions<'_>| {
        let mut throttle = board.throttle();
        let mut monitor = job.context.monitor();
        let mut watch = |usage| {
            job.context.exclude_wait(throttle.pause_if_busy());
            monitor(usage)
        };

        let clock =
            Clock { sleep: Some(|seconds| std::thread::sleep(Duration::from_secs_f64(seconds))), ..CLOCK };
        execute_all(
            queries.iter().map(|query| (*query, NO_PARAMETERS)),
            partitions,
            job,
            &mut watch,
            limits::QUERY_BYTES_MAX,
            clock,
            request.rows_max,
        )
    };

    if let [query] = queries[..]
        && request.may_be_stale
        && request.copy.is_none()
        && query.is_partitionwise()
    {
        let sequential = |slice_rows| {
            execute(Partitions::Sequential(&SequentialSnapshots {
                job,
                query,
                slice_rows,
                turn: Cell::new(None),
            }))
        };

        // If rows moved during a sliced scan, they will probably move again, so retry without slicing.
        let results = job.context.run_at_low_priority(|| match sequential(limits::QUERY_SLICE_ROWS) {
            Err(error) if error.kind == ErrorKind::Conflict => sequential(u64::MAX),
            outcome => outcome,
        });
        return Ok(to_results(results??, Duration::ZERO));
    }

    // On a follower, only partition 0 can read the replicated tables.
    let needs_first = request.copy.is_some() && tables.iter().any(|table| job.catalog.is_replicated(*table));
    let scope = if needs_first { scope.and(PartitionScope::One(0)) } else { scope };

    let (shared, age) = freeze(job, scope, request)?;
    for view in shared.iter() {
        job.check_catalog(view.rows.catalog())?;
    }

    // A long query must not retain the pages and data files of other tables.
    let tables = queries.iter().flat_map(|query| query.snapshot_tables()).collect();
    let views: Vec<ReadSnapshot> = shared.iter().map(|view| view.rows.narrowed(&tables)).collect();
    let views: Vec<&ReadSnapshot> = views.iter().collect();
    drop(shared);

    Ok(to_results(job.context.run_at_low_priority(|| execute(Partitions::Snapshots(&views)))??, age))
}

/// A snapshot source that gives a query one partition at a time.
struct SequentialSnapshots<'a> {
    job: &'a Job,
    query: &'a Query,
    slice_rows: u64,
    turn: Cell<Option<MutexGuard<'a, ()>>>,
}

impl SequentialSnapshots<'_> {
    /// Converts a failure to take a snapshot into a SQL error. A timeout or cancellation takes precedence.
    fn failure(&self, error: &anyhow::Error) -> SqlError {
        let conflict = || SqlError::new(ErrorKind::Conflict, format!("{error:#}; please try again"));
        self.job.context.check().err().unwrap_or_else(conflict)
    }
}

impl SnapshotSource for SequentialSnapshots<'_> {
    fn catalog(&self) -> &Catalog {
        &self.job.catalog
    }

    fn partitions(&self) -> usize {
        self.job.service.executors.partitions().into()
    }

    fn freeze(&self, partition: usize) -> Result<ReadSnapshot, SqlError> {
        let Job { service, context, .. } = self.job;
        let requested_at = clock::now();
        if let Some(turn) = self.turn.take() {
            MutexGuard::unlock_fair(turn);
        }

        let wait_max = context.remaining().min(Duration::from_millis(limits::QUERY_TURN_WAIT_MAX_MS));
        self.turn.set(service.views.turn.try_lock_for(wait_max));
        context.exclude_wait(requested_at.elapsed());

        let view = service.executors.freeze_one(partition as PartitionId, context.remaining());
        let view = view.map_err(|error| self.failure(&error))?;

        // A scan can take seconds, so tolerate schema changes to tables that it does not read.
        let planned = &self.job.catalog.tables;
        let current = &view.rows.catalog().tables;
        if self.query.tables().into_iter().map(usize::from).any(|id| planned.get(id) != current.get(id)) {
            self.job.check_catalog(view.rows.catalog())?;
        }

        Ok(view.rows)
    }

    fn slice_rows(&self) -> u64 {
        self.slice_rows
    }

    fn freeze_slice(&self, partition: usize, cursor: SliceCursor) -> Result<HistorySlice, SqlError> {
        let Job { service, context, .. } = self.job;
        let requested_at = clock::now();
        let slice = service.executors.freeze_slice(partition as PartitionId, cursor, context.remaining());
        let slice = slice.and_then(|slice| slice.context("rows moved during the scan"));
        let slice = slice.map_err(|error| self.failure(&error))?;

        // Time spent waiting for earlier calls to commit does not count against the query.
        context.exclude_wait(requested_at.elapsed());
        Ok(slice)
    }
}

fn to_results(results: Vec<(ResultSet, Reservation)>, age: Duration) -> Vec<StatementResult> {
    results
        .into_iter()
        .map(|(rows, memory)| StatementResult::Rows { rows, age, is_write: false, memory })
        .collect()
}

/// Runs the queries in order, each with its parameters. Their results share one memory limit.
fn execute_all<'q>(
    queries: impl Iterator<Item = (&'q Query, &'q [Datum])>,
    partitions: Partitions<'_>,
    job: &Job,
    watch: Monitor<'_>,
    memory_bytes: usize,
    clock: Clock,
    rows_max: usize,
) -> Outcome {
    let mut environment = Environment {
        parameters: &[],
        now_us: job.now_us,
        random: random(),
        clock: Some(&clock),
        ring: Some(job.service.router.ring()),
        memory_bytes,
        watch,
    };

    let execute = |(query, parameters): (&Query, &'q [Datum])| {
        environment.parameters = parameters;
        let result = DiskError::catch(|| query.execute(partitions, &mut environment, rows_max))??;
        let bytes: usize = result.rows.iter().flatten().map(Datum::bytes).sum();
        environment.memory_bytes = environment.memory_bytes.saturating_sub(bytes);

        // The rows move from the working memory to a reservation that lasts until they are sent.
        (environment.watch)(Usage::default())?;
        let memory = job.context.reserve(bytes + size_of_val(&result.rows[..]))?;
        Ok((result, memory))
    };

    queries.map(execute).collect()
}

/// Returns snapshots of the partitions in `scope`, and their age.
fn freeze(job: &Job, scope: PartitionScope, request: &Request) -> Result<(Snapshots, Duration), Reason> {
    let executors = &job.service.executors;
    let remaining = job.context.remaining();
    let fresh = |views| (Arc::new(views), Duration::ZERO);
    let from_replica = |copy: LocalCopy, partitions: Range<PartitionId>| {
        let views = partitions.map(|partition| executors.freeze_copy(partition, copy, remaining));
        Ok((Arc::new(views.collect::<anyhow::Result<_>>()?), copy.age))
    };

    let single = |partition| match request.copy {
        Some(copy) => from_replica(copy, partition..partition + 1),
        None => executors.freeze_one(partition, remaining).map(|view| fresh(vec![view])),
    };

    let views = match (scope, request.copy) {
        (PartitionScope::None, _) => Ok(fresh(Vec::new())),
        (PartitionScope::Any, _) => single(0),
        (PartitionScope::One(partition), _) => single(partition),
        (PartitionScope::All, Some(copy)) => from_replica(copy, 0..executors.partitions()),
        (PartitionScope::All, None) if request.may_be_stale => {
            job.service.views.recent(&job.catalog, || executors.freeze_all(remaining))
        }
        (PartitionScope::All, None) => executors.freeze_all(remaining).map(fresh),
    };

    views.or_else(|error| {
        // If the wait used up the timeout, report a timeout instead of unavailability.
        job.context.check()?;
        Err(Reason::Unavailable(format!("{error:#}")))
    })
}

type Outcome = Result<Vec<(ResultSet, Reservation)>, SqlError>;

/// Runs indexed queries in the partitions. The results are returned only after the call completes, because
/// only then is the data they read known to be committed.
async fn look_up(
    job: &Job,
    scope: PartitionScope,
    execute: impl Fn(Partitions<'_>, &Job, Monitor<'_>) -> Outcome + Send + 'static,
) -> Result<Outcome, Reason> {
    let partition = match scope {
        PartitionScope::All => None,
        PartitionScope::One(partition) => Some(partition),
        PartitionScope::None | PartitionScope::Any => Some(0),
    };
    let options =
        TransactionOptions { partition, access: Access::Read, rows_max: limits::STATEMENT_SCAN_ROWS_MAX };

    let context = &job.context;
    let job = job.clone();
    let lookup = context.transact(options, move |stores, monitor| {
        job.check_catalog(stores[0].catalog())?;
        Ok((execute(Partitions::Stores(stores), &job, monitor)?, Vec::new()))
    });

    Ok(lookup.await?)
}
