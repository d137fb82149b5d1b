//! Queries. Those that keys and indexes lead to their rows run in the partitions, like any call, and freeze
//! nothing. All others, and those that turn out to be long, run on frozen views, on a thread with low
//! priority. It never knows who asks.

use super::{
    Job, Reason, Request, StatementResult,
    watch::{budget, charge},
};
use crate::status::snapshot_cache::Snapshots;
use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use std::{cell::Cell, ops::Range, sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_engine::call::PartitionId;
use tollgate_node::{
    calls::{slots::beside_calls, system},
    runtime::executors::LocalCopy,
};
use tollgate_procedures::{
    Abort,
    tasks::{ReadTaskEverywhere, ReadTaskInPartition, Task},
};
use tollgate_schema::catalog::Catalog;
use tollgate_sql::{
    Environment, ErrorKind, PartitionScope, Partitions, Query, ResultSet, SnapshotSource, SqlError, Usage,
};
use tollgate_storage::{HistorySlice, ReadSnapshot, SliceCursor, Store};
use tollgate_sys::{clock, memory_pool::Reservation};

/// One query, planned both ways.
pub(super) struct Plans {
    pub(super) indexed: Query,
    /// `None`: no query of its text reads a table.
    pub(super) walking: Option<Query>,
}

impl Plans {
    /// The plan that runs on frozen views. EXPLAIN tells of the one that would be tried first.
    fn without_indexes(&self) -> &Query {
        let is_lookup_explained = self.indexed.explanation().is_some() && !self.indexed.walks();
        self.walking.as_ref().filter(|_| !is_lookup_explained).unwrap_or(&self.indexed)
    }
}

/// Answers each query; all see one moment.
pub(super) async fn run(
    job: Job,
    queries: Vec<Plans>,
    request: Arc<Request>,
) -> Result<Vec<StatementResult>, Reason> {
    let is_run = |plans: &&Plans| plans.indexed.explanation().is_none();
    let reach = queries
        .iter()
        .filter(is_run)
        .map(|plans| plans.indexed.reach(job.service.router.ring()))
        .fold(PartitionScope::None, PartitionScope::and);
    let walks = queries.iter().any(|plans| plans.indexed.walks());
    let queries: Arc<[Plans]> = queries.into();
    let quick = match reach {
        PartitionScope::None => Some(compute(&job, &queries, request.rows_max).await?),
        _ if !walks && request.copy.is_none() => {
            Some(look_up(&job, &queries, reach, request.rows_max).await?)
        }
        _ => None,
    };
    match quick {
        None | Some(Err(SqlError { kind: ErrorKind::Limit, .. })) => {}
        Some(outcome) => return Ok(answers(outcome?, Duration::ZERO)),
    }
    let (slots, watch, asked) = (job.service.slots.clone(), job.watch.clone(), clock::now());
    let work = move || {
        job.watch.excuse(asked.elapsed());
        job.watch.check()?;
        walk(&job, &queries, reach, &request)
    };
    watch.within_timeout(slots.run(work)).await??
}

/// Runs short queries that read no table in a planning slot, so that they do not wait for table scans.
async fn compute(job: &Job, queries: &Arc<[Plans]>, rows_max: usize) -> Result<Outcome, Reason> {
    let (slots, job, queries) = (job.service.plan_slots.clone(), job.clone(), queries.clone());
    let work = move || {
        let watch = &mut budget(limits::TABLELESS_QUERY_LOOKS_MAX, job.monitor());
        let queries = queries.iter().map(Plans::without_indexes);
        answer_all(queries, Partitions::Frozen(&[]), &job, (watch, limits::LOOKUP_BYTES_MAX), rows_max)
    };
    Ok(slots.run(work).await?)
}

/// Answers on frozen views. It blocks.
fn walk(
    job: &Job,
    queries: &[Plans],
    reach: PartitionScope,
    request: &Request,
) -> Result<Vec<StatementResult>, Reason> {
    let queries: Vec<&Query> = queries.iter().map(Plans::without_indexes).collect();
    let answer = |partitions: Partitions<'_>| {
        let mut throttle = job.service.board.throttle();
        let mut monitor = job.monitor();
        let watch = &mut |usage| {
            job.watch.excuse(throttle.pause_if_busy());
            monitor(usage)
        };
        answer_all(
            queries.iter().copied(),
            partitions,
            job,
            (watch, limits::QUERY_BYTES_MAX),
            request.rows_max,
        )
    };
    if let [query] = queries[..]
        && request.may_be_stale
        && request.copy.is_none()
        && query.is_partitionwise()
    {
        let in_turn = |slice_rows| {
            answer(Partitions::InTurn(&SequentialSnapshots { job, query, slice_rows, turn: Cell::new(None) }))
        };
        // Where rows move under a walk in slices, they are likely to do so again.
        let results = beside_calls(|| match in_turn(limits::QUERY_SLICE_ROWS) {
            Err(error) if error.kind == ErrorKind::Conflict => in_turn(u64::MAX),
            outcome => outcome,
        });
        return Ok(answers(results??, Duration::ZERO));
    }
    let (views, age) = freeze(job, reach, request)?;
    let views: Vec<&ReadSnapshot> = views.iter().map(|view| &view.rows).collect();
    views.iter().try_for_each(|view| job.check_catalog(view.catalog()))?;
    Ok(answers(beside_calls(|| answer(Partitions::Frozen(&views)))??, age))
}

/// A snapshot source that gives a query one partition at a time.
struct SequentialSnapshots<'a> {
    job: &'a Job,
    query: &'a Query,
    slice_rows: u64,
    turn: Cell<Option<MutexGuard<'a, ()>>>,
}

impl SequentialSnapshots<'_> {
    /// Why a query ends for which a partition has frozen nothing.
    fn failure(&self, error: &anyhow::Error) -> SqlError {
        let conflict = || SqlError::new(ErrorKind::Conflict, format!("{error:#}; please try again"));
        self.job.watch.check().err().unwrap_or_else(conflict)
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
        let (Job { service, watch, .. }, asked) = (self.job, clock::now());
        self.turn.take().into_iter().for_each(MutexGuard::unlock_fair);
        let patience = watch.left().min(Duration::from_millis(limits::QUERY_TURN_WAIT_MAX_MS));
        self.turn.set(service.views.turn.try_lock_for(patience));
        watch.excuse(asked.elapsed());
        let view = service.executors.freeze_one(partition as PartitionId, watch.left());
        let view = view.map_err(|error| self.failure(&error))?;
        // It may take seconds, and does not care what becomes of other tables meanwhile.
        let [planned, present] = [&self.job.catalog, view.rows.catalog()].map(|catalog| &catalog.tables);
        if self.query.tables().into_iter().map(usize::from).any(|id| planned.get(id) != present.get(id)) {
            self.job.check_catalog(view.rows.catalog())?;
        }
        Ok(view.rows)
    }

    fn slice_rows(&self) -> u64 {
        self.slice_rows
    }

    fn freeze_slice(&self, partition: usize, place: SliceCursor) -> Result<HistorySlice, SqlError> {
        let (Job { service, watch, .. }, asked) = (self.job, clock::now());
        let slice = service.executors.freeze_slice(partition as PartitionId, place, watch.left());
        let slice = slice.and_then(|slice| slice.context("rows have moved meanwhile"));
        // It has waited for the calls before it to be committed.
        slice.map_err(|error| self.failure(&error)).inspect(|_| watch.excuse(asked.elapsed()))
    }
}

fn answers(results: Vec<(ResultSet, Reservation)>, age: Duration) -> Vec<StatementResult> {
    results.into_iter().map(|(rows, memory)| StatementResult::Rows { rows, age, memory }).collect()
}

/// The answers of several queries share the memory.
fn answer_all<'q>(
    queries: impl Iterator<Item = &'q Query>,
    partitions: Partitions<'_>,
    job: &Job,
    (watch, memory_bytes): (&mut dyn FnMut(Usage) -> Result<(), SqlError>, usize),
    rows_max: usize,
) -> Outcome {
    let ring = Some(job.service.router.ring());
    let mut environment = Environment { parameters: &[], now_us: job.now_us, ring, memory_bytes, watch };
    let answer = |query: &Query| {
        let answer = query.answer(partitions, &mut environment, rows_max)?;
        let bytes: usize = answer.rows.iter().flatten().map(tollgate_sql::Datum::bytes).sum();
        environment.memory_bytes = environment.memory_bytes.saturating_sub(bytes);
        // The rows move from the working memory to a reservation that lasts until they are sent.
        (environment.watch)(Usage::default())?;
        let mut memory = job.service.memory_pool.reservation();
        charge(&mut memory, bytes + size_of_val(&answer.rows[..]))?;
        Ok((answer, memory))
    };
    queries.map(answer).collect()
}

/// Views of the partitions that are needed, and their age.
fn freeze(job: &Job, reach: PartitionScope, request: &Request) -> Result<(Snapshots, Duration), Reason> {
    let (executors, left) = (&job.service.executors, job.watch.left());
    let fresh = |views| (Arc::new(views), Duration::ZERO);
    let of_copy = |copy: LocalCopy, partitions: Range<PartitionId>| {
        let views = partitions.map(|partition| executors.freeze_copy(partition, copy, left));
        Ok((Arc::new(views.collect::<anyhow::Result<_>>()?), copy.age))
    };
    let one = |partition| match request.copy {
        Some(copy) => of_copy(copy, partition..partition + 1),
        None => executors.freeze_one(partition, left).map(|view| fresh(vec![view])),
    };
    let views = match (reach, request.copy) {
        (PartitionScope::None, _) => Ok(fresh(Vec::new())),
        (PartitionScope::Any, _) => one(0),
        (PartitionScope::One(partition), _) => one(partition),
        (PartitionScope::All, Some(copy)) => of_copy(copy, 0..executors.partitions()),
        (PartitionScope::All, None) if request.may_be_stale => {
            job.service.views.recent(&job.catalog, || executors.freeze_all(left))
        }
        (PartitionScope::All, None) => executors.freeze_all(left).map(fresh),
    };
    views.or_else(|error| {
        // Who waited for a partition for as long as he wanted to is told just that.
        job.watch.check()?;
        Err(Reason::Unavailable(format!("{error:#}")))
    })
}

type Outcome = Result<Vec<(ResultSet, Reservation)>, SqlError>;

/// Queries as a transaction that only reads.
struct Lookup {
    job: Job,
    queries: Arc<[Plans]>,
    rows_max: usize,
    outcome: Arc<Mutex<Outcome>>,
}

impl Task for Lookup {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let queries = self.queries.iter().map(|plans| &plans.indexed);
        *self.outcome.lock() = self.job.check_catalog(stores[0].catalog()).and_then(|()| {
            let watch = &mut budget(limits::STATEMENT_LOOKS_MAX, self.job.monitor());
            answer_all(
                queries,
                Partitions::Stores(stores),
                &self.job,
                (watch, limits::LOOKUP_BYTES_MAX),
                self.rows_max,
            )
        });
        Ok(Vec::new())
    }
}

/// What the queries saw is given out once the call is answered, for only then is it known to be committed.
async fn look_up(
    job: &Job,
    queries: &Arc<[Plans]>,
    reach: PartitionScope,
    rows_max: usize,
) -> Result<Outcome, Reason> {
    let (router, outcome) = (&job.service.router, Arc::new(Mutex::new(Ok(Vec::new()))));
    let registry = router.registry().clone();
    let ticket = registry.tasks().put(Lookup {
        job: job.clone(),
        queries: queries.clone(),
        rows_max,
        outcome: outcome.clone(),
    });
    let number = ticket.number();
    let call = async {
        match reach {
            PartitionScope::All => {
                system::call_on_executor(router, None, ReadTaskEverywhere { number }).await
            }
            PartitionScope::One(partition) => {
                system::call_on_executor(router, Some(partition), ReadTaskInPartition { number }).await
            }
            PartitionScope::None | PartitionScope::Any => {
                system::call_on_executor(router, Some(0), ReadTaskInPartition { number }).await
            }
        }
    };
    tokio::time::timeout(job.watch.left(), call).await.map_err(|_| job.watch.timeout())??;
    Ok(std::mem::replace(&mut outcome.lock(), Ok(Vec::new())))
}
