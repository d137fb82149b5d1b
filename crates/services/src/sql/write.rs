//! INSERT, UPSERT, UPDATE, DELETE and TRUNCATE: statements that stand next to each other are one transaction,
//! which comes through the router like any call, so that it is durable before the reply. Rows that no key
//! leads to are looked for before it begins, on a thread of its own: partitions are not held up by a walk
//! over a table. It never knows who asks.

use super::{Group, Job, Reason, StatementResult, watch::budget};
use parking_lot::Mutex;
use std::sync::Arc;
use tollgate_config::limits;
use tollgate_engine::failure::FailureKind;
use tollgate_node::{
    calls::{CallError, forwarded, system},
    peers::ticket::response_lost,
};
use tollgate_procedures::{
    Abort,
    tasks::{RunTaskEverywhere, RunTaskInPartition, Task},
};
use tollgate_sql::{Environment, ErrorKind, SqlError, Transaction, Usage, Write};
use tollgate_storage::Store;

/// Times that rows are looked for: each time only at what changed during the time before, so that it is less
/// and less.
const LOOKS_MAX: usize = 12;

/// Carries out all statements in one transaction, and answers for each.
pub(super) async fn run(job: Job, writes: Vec<Write>) -> Result<Vec<StatementResult>, Reason> {
    let service = job.service.clone();
    let answers = |counts: Vec<i64>| {
        Vec::from_iter(counts.into_iter().map(|rows| StatementResult::Change { rows: rows as u64 }))
    };
    if let Some(counts) =
        forwarded::claim::<RunTaskInPartition>().or_else(forwarded::claim::<RunTaskEverywhere>)
    {
        service.views.forget();
        return Ok(answers(counts));
    }
    let transaction = Transaction::new(writes, &job.catalog, service.router.ring());
    let (home, error) = (transaction.home(), Arc::new(Mutex::new(None)));
    let mut task = WriteTask { job, transaction, error: error.clone() };
    if task.transaction.wants_views() {
        task = service.slots.clone().run(move || task.search().map(|()| task)).await??;
    }
    task.job.watch.caller.check_revoked()?;
    let registry = service.router.registry().clone();
    let ticket = registry.tasks().put(task);
    let number = ticket.number();
    let counts = match home {
        Some(_) => system::call_on_executor(&service.router, home, RunTaskInPartition { number }).await,
        None => system::call_on_executor(&service.router, None, RunTaskEverywhere { number }).await,
    };
    service.views.forget();
    match (counts, error.lock().take()) {
        (Err(CallError::Failed(failure)), Some(error))
            if matches!(failure.kind, FailureKind::Constraint | FailureKind::Statement) =>
        {
            Err(error.into())
        }
        (counts, _) => Ok(answers(counts?)),
    }
}

/// Rejects a resubmitted text that has committed, unless its only transaction comes first: a query before a
/// committed write would now see that write.
pub(super) fn check_resumable(groups: &[Group]) -> Result<(), Reason> {
    if forwarded::has_committed() && !matches!(groups, [Group::Write(_)] | [Group::Write(_), Group::Read(_)])
    {
        return Err(CallError::Failed(response_lost()).into());
    }
    Ok(())
}

struct WriteTask {
    job: Job,
    transaction: Transaction,
    /// Why it was rolled back, of which the call's failure has only the text.
    error: Arc<Mutex<Option<SqlError>>>,
}

impl Job {
    fn environment<'a>(&'a self, watch: &'a mut dyn FnMut(Usage) -> Result<(), SqlError>) -> Environment<'a> {
        let ring = Some(self.service.router.ring());
        Environment {
            parameters: &[],
            now_us: self.now_us,
            ring,
            memory_bytes: limits::QUERY_BYTES_MAX,
            watch,
        }
    }
}

impl WriteTask {
    fn search(&mut self) -> Result<(), Reason> {
        let (job, executors) = (&self.job, &self.job.service.executors);
        for _ in 0..LOOKS_MAX {
            let views = match self.transaction.home() {
                Some(partition) => executors.freeze_one(partition, job.watch.left()).map(|view| vec![view]),
                None => executors.freeze_all(job.watch.left()),
            };
            let views = views.map_err(|error| Reason::Unavailable(format!("{error:#}")))?;
            views.iter().try_for_each(|view| job.check_catalog(view.rows.catalog()))?;
            let views = views.into_iter().map(|view| view.rows).collect();
            if self.transaction.look(views, &mut job.environment(&mut job.monitor()))?
                <= limits::STATEMENT_LOOKS_MAX
            {
                return Ok(());
            }
        }
        let message =
            "the rows change faster than they can be looked at: name their primary key, or try again later";
        Err(SqlError::new(ErrorKind::Conflict, message).into())
    }
}

impl Task for WriteTask {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let watch = &mut budget(limits::TRANSACTION_LOOKS_MAX, self.job.monitor());
        let counts = self
            .job
            .check_catalog(stores[0].catalog())
            .and_then(|()| self.transaction.run(stores, &mut self.job.environment(watch)));
        let counts = counts.inspect_err(|error| *self.error.lock() = Some(error.clone()))?;
        Ok(counts.into_iter().map(|rows| rows as i64).collect())
    }
}
