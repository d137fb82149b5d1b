//! Execution of INSERT, UPSERT, UPDATE, DELETE and TRUNCATE.
//!
//! Consecutive writes form one transaction, which is routed like a procedure call and is durable before the
//! response. If a write needs a table scan, the scan runs beforehand on another thread, so that it does not
//! block the partitions.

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
use tollgate_storage::{Store, tier::DiskError};

/// Maximum number of scan passes. Each pass examines only the rows that changed during the previous one, so
/// the passes normally converge.
const SCAN_PASSES_MAX: usize = 12;

/// Runs all statements in one transaction and returns their row counts.
pub(super) async fn run(job: Job, writes: Vec<Write>) -> Result<Vec<StatementResult>, Reason> {
    let service = job.service.clone();
    let to_results = |counts: Vec<i64>| {
        Vec::from_iter(counts.into_iter().map(|rows| StatementResult::Change { rows: rows as u64 }))
    };
    if let Some(counts) =
        forwarded::claim::<RunTaskInPartition>().or_else(forwarded::claim::<RunTaskEverywhere>)
    {
        service.views.invalidate();
        return Ok(to_results(counts));
    }
    let transaction = Transaction::new(writes, &job.catalog, service.router.ring());
    let (home, error) = (transaction.single_partition(), Arc::new(Mutex::new(None)));
    let mut task = WriteTask { job, transaction, error: error.clone() };
    if task.transaction.needs_prescan() {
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
    service.views.invalidate();
    match (counts, error.lock().take()) {
        (Err(CallError::Failed(failure)), Some(error))
            if matches!(failure.kind, FailureKind::Constraint | FailureKind::Statement) =>
        {
            Err(error.into())
        }
        (counts, _) => Ok(to_results(counts?)),
    }
}

/// Rejects a script that is resubmitted after a failover and has already committed a write, unless the script
/// has a single transaction and no query before it. Running such a query again would wrongly show the effects
/// of the committed write.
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
    /// The error that caused a rollback. The call's failure carries only its message.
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
        for _ in 0..SCAN_PASSES_MAX {
            let views = match self.transaction.single_partition() {
                Some(partition) => {
                    executors.freeze_one(partition, job.watch.remaining()).map(|view| vec![view])
                }
                None => executors.freeze_all(job.watch.remaining()),
            };
            let views = views.map_err(|error| Reason::Unavailable(format!("{error:#}")))?;
            views.iter().try_for_each(|view| job.check_catalog(view.rows.catalog()))?;
            let views = views.into_iter().map(|view| view.rows).collect();
            let prescan = || self.transaction.prescan(views, &mut job.environment(&mut job.monitor()));
            if DiskError::catch(prescan).map_err(SqlError::from)?? <= limits::STATEMENT_SCAN_ROWS_MAX {
                return Ok(());
            }
        }
        let message = "the rows are changing faster than they can be scanned; filter by primary key, or try again \
             later";
        Err(SqlError::new(ErrorKind::Conflict, message).into())
    }
}

impl Task for WriteTask {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let watch = &mut budget(limits::TRANSACTION_SCAN_ROWS_MAX, self.job.monitor());
        let counts = self
            .job
            .check_catalog(stores[0].catalog())
            .and_then(|()| self.transaction.run(stores, &mut self.job.environment(watch)));
        let counts = counts.inspect_err(|error| *self.error.lock() = Some(error.clone()))?;
        Ok(counts.into_iter().map(|rows| rows as i64).collect())
    }
}
