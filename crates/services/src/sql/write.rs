//! Execution of INSERT, UPSERT, UPDATE, DELETE and TRUNCATE.
//!
//! Consecutive writes form one transaction, which is routed like a procedure call and is durable before the
//! response. If a write needs a table scan, the scan runs beforehand on another thread, so that it does not
//! block the partitions.

use super::{BatchMode, Group, Job, Reason, Request, StatementResult, access};
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        CallError, forwarded,
        request::{Access, Lane, Monitor, TransactionOptions},
    },
    peers::ticket::response_lost,
};
use tollgate_procedures::tasks::{RunTaskEverywhere, RunTaskInPartition};
use tollgate_schema::catalog::Catalog;
use tollgate_sql::{
    BoundStatement, Environment, ErrorKind, Outcome, SqlError, Statement, Transaction, Usage, datum::bytes_of,
};
use tollgate_storage::{Store, tier::DiskError};
use tollgate_sys::offload;

/// Maximum number of scan passes. Each pass examines only the rows that changed during the previous one, so
/// the passes normally converge.
const SCAN_PASSES_MAX: usize = 12;

/// Number of statements from which a transaction is prepared off the network thread.
const MANY_STATEMENTS: usize = 256;

/// Fails if a statement of a read-write transaction reads a system view, which needs read snapshots.
pub(super) fn check_no_system_view(statement: &Statement, catalog: &Catalog) -> Result<(), SqlError> {
    let tables = match statement {
        Statement::Query(query) => query.tables(),
        Statement::Write(write) => write.tables(),
    };
    if tables.iter().any(|id| catalog.table(*id).is_internal()) {
        let message = "a statement that changes rows cannot read a system view; run the SELECT first";
        return Err(SqlError::new(ErrorKind::Unsupported, message));
    }

    Ok(())
}

/// Audits the statements, runs them in one transaction and returns their results.
pub(super) async fn run(
    job: Job,
    statements: Vec<BoundStatement>,
    request: Arc<Request>,
) -> Result<Vec<StatementResult>, Reason> {
    let caller = job.context.caller().clone();
    let is_large = statements.len() > MANY_STATEMENTS;
    let is_trial = request.batch.as_ref().is_some_and(|batch| batch.mode == BatchMode::Trial);
    let prepare = async {
        let subject = access::audit_writes(&caller, &job.catalog, &statements, is_trial);
        let returns_rows = statements.iter().any(|statement| statement.columns().is_some());
        let mut transaction = Transaction::new(statements, &job.catalog, job.service.router.ring());
        transaction.fit_in(job.service.router.memory_budget().spare_bytes());
        (subject, WriteTask { job, request, transaction, is_trial }, returns_rows)
    };

    let (subject, task, returns_rows) = offload::when(is_large, prepare).await;
    let work = submit(task, returns_rows);
    match subject {
        Some(subject) => caller.begin_change(subject).around(work).await,
        None => work.await,
    }
}

async fn submit(mut task: WriteTask, returns_rows: bool) -> Result<Vec<StatementResult>, Reason> {
    let service = task.job.service.clone();
    if let Some(counts) =
        forwarded::claim::<RunTaskInPartition>().or_else(forwarded::claim::<RunTaskEverywhere>)
    {
        service.views.invalidate();
        // An earlier attempt has committed, and its receipt holds only the row counts.
        return if returns_rows {
            Err(CallError::Failed(response_lost()).into())
        } else {
            Ok(counts.into_iter().map(|rows| StatementResult::Change { rows: rows as u64 }).collect())
        };
    }

    let context = task.job.context.clone();
    if task.transaction.needs_prescan() {
        task = context.run(Lane::Query, move || task.search().map(|()| task)).await??;
    }

    // The size limit of a bulk load bounds its work.
    let is_load = task.request.batch.as_ref().is_some_and(|batch| batch.mode == BatchMode::Load);
    let options = TransactionOptions {
        partition: task.transaction.single_partition(),
        access: if task.is_trial { Access::Trial } else { Access::Write },
        rows_max: if is_load { usize::MAX } else { limits::TRANSACTION_SCAN_ROWS_MAX },
    };

    context.caller().check_revoked()?;
    let count = |result: &_| if let StatementResult::Change { rows } = result { *rows as i64 } else { 0 };
    let transaction = context.transact(options, move |stores, monitor| {
        let results = task.execute(stores, monitor)?;
        let counts = results.iter().map(count).collect();
        Ok((results, counts))
    });

    let outcome = transaction.await;
    service.views.invalidate();
    Ok(outcome??)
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

type TaskOutcome = Result<Vec<StatementResult>, SqlError>;

struct WriteTask {
    job: Job,
    transaction: Transaction,
    request: Arc<Request>,
    is_trial: bool,
}

impl Job {
    pub(super) fn environment<'a>(
        &'a self,
        watch: &'a mut dyn FnMut(Usage) -> Result<(), SqlError>,
    ) -> Environment<'a> {
        let ring = Some(self.service.router.ring());
        Environment {
            parameters: &[],
            now_us: self.now_us,
            random: super::random(),
            clock: Some(&super::CLOCK),
            ring,
            memory_bytes: limits::QUERY_BYTES_MAX,
            watch,
        }
    }
}

impl WriteTask {
    fn locate(&self, error: SqlError) -> SqlError {
        match &self.request.batch {
            Some(batch) => batch.locate(error, self.transaction.position()),
            None => error,
        }
    }

    /// Runs the statements. The limits on results are enforced here, while a rollback is still possible.
    fn execute(&mut self, stores: &mut [&mut Store], monitor: Monitor<'_>) -> TaskOutcome {
        self.job.check_catalog(stores[0].catalog())?;

        let trial = self.request.batch.as_ref().and_then(|batch| batch.trial);
        let mut environment = self.job.environment(monitor);
        if let Some(trial) = trial {
            environment.random = trial.random();
        }

        let outcomes = self.transaction.run(stores, &mut environment);

        let to_result = |Outcome { count, rows }| {
            let Some(rows) = rows else { return Ok(StatementResult::Change { rows: count }) };
            if rows.rows.len() > self.request.rows_max {
                let message = format!(
                    "the result has more than {} rows; change fewer rows or omit RETURNING",
                    self.request.rows_max
                );
                return Err(SqlError::new(ErrorKind::Limit, message));
            }

            let bytes = rows.rows.iter().map(|row| size_of_val(row) + bytes_of(row)).sum();
            let memory = self.job.context.reserve(bytes)?;
            Ok(StatementResult::Rows { rows, age: Duration::ZERO, is_write: !self.is_trial, memory })
        };

        let results = outcomes
            .map_err(|error| self.locate(error))?
            .into_iter()
            .map(to_result)
            .collect::<TaskOutcome>()?;
        if let Some(trial) = trial {
            trial.verify(&results)?;
        }
        Ok(results)
    }

    fn search(&mut self) -> Result<(), Reason> {
        let job = &self.job;
        let executors = &self.job.service.executors;
        for _ in 0..SCAN_PASSES_MAX {
            let views = match self.transaction.single_partition() {
                Some(partition) => {
                    executors.freeze_one(partition, job.context.remaining()).map(|view| vec![view])
                }
                None => executors.freeze_all(job.context.remaining()),
            };

            job.context.check()?;
            let views = views.map_err(|error| Reason::Unavailable(format!("{error:#}")))?;
            for view in &views {
                job.check_catalog(view.rows.catalog())?;
            }

            let views = views.into_iter().map(|view| view.rows).collect();
            let prescan =
                || self.transaction.prescan(views, &mut job.environment(&mut job.context.monitor()));
            let scanned = DiskError::catch(prescan).map_err(SqlError::from)?;
            if scanned.map_err(|error| self.locate(error))? <= limits::STATEMENT_SCAN_ROWS_MAX {
                return Ok(());
            }
        }

        let message = "the rows are changing faster than they can be scanned; filter by primary key, or try again \
             later";
        Err(SqlError::new(ErrorKind::Conflict, message).into())
    }
}
