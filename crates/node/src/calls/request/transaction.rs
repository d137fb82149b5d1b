//! Transactions of a request, and the limits on how long they hold partitions.
//!
//! A transaction has a fixed work limit. While the node serves procedure calls, the CPU time for which it
//! blocks them is limited too.

use super::{RequestContext, scope, with_work_limit};
use crate::calls::{CallError, system};
use parking_lot::Mutex;
use std::{
    cell::RefCell,
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};
use tollgate_engine::{call::PartitionId, failure::FailureKind};
use tollgate_procedures::{
    Abort,
    tasks::{ReadTaskEverywhere, ReadTaskInPartition, RunTaskEverywhere, RunTaskInPartition, Task},
};
use tollgate_scalar::{
    SqlError, Usage,
    budget::{STEPS_PER_ROW, interrupt, interruptible, meter},
};
use tollgate_storage::Store;
use tollgate_sys::clock;

/// The CPU time up to which a transaction's state is small enough to free on the network thread.
const SMALL: Duration = Duration::from_millis(1);

/// The budget callback that a transaction receives.
pub type Monitor<'a> = &'a mut dyn FnMut(Usage) -> Result<(), SqlError>;

/// The effect of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// Writes, and is always rolled back.
    Trial,
}

/// The scope and limits of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct TransactionOptions {
    /// `None` stands for all partitions.
    pub partition: Option<PartitionId>,
    pub access: Access,
    /// The work limit, in units of one row read.
    pub rows_max: usize,
}

/// Work that was handed to another thread. The request can abandon it until it starts to take effect.
pub(in crate::calls) struct QueuedWork {
    request: RequestContext,
    state: AtomicU8,
}

impl QueuedWork {
    const QUEUED: u8 = 0;
    const STARTED: u8 = 1;
    const ABANDONED: u8 = 2;

    pub(in crate::calls) fn new(request: &RequestContext) -> Arc<QueuedWork> {
        Arc::new(QueuedWork { request: request.clone(), state: AtomicU8::new(QueuedWork::QUEUED) })
    }

    /// Leaves the queued state, and returns whether the state is now `next`.
    fn enter(&self, next: u8) -> bool {
        let before =
            self.state.compare_exchange(QueuedWork::QUEUED, next, Ordering::AcqRel, Ordering::Acquire);
        before.err().is_none_or(|state| state == next)
    }

    /// Fails if the request no longer wants the work.
    pub(in crate::calls) fn check(&self) -> Result<(), SqlError> {
        self.request.check_client()
    }

    /// Like [`QueuedWork::check`]. After a success, the request waits for the outcome.
    pub(in crate::calls) fn start(&self) -> Result<(), SqlError> {
        self.check()?;
        if self.enter(QueuedWork::STARTED) { Ok(()) } else { Err(self.request.timeout_error()) }
    }

    /// Awaits the outcome. Fails early if the request is canceled before the work has started.
    pub(in crate::calls) async fn outcome<T>(&self, work: impl Future<Output = T>) -> Result<T, SqlError> {
        let mut work = pin!(work);
        match self.request.until_canceled(&mut work).await {
            Err(_) if !self.enter(QueuedWork::ABANDONED) => Ok(work.await),
            outcome => outcome,
        }
    }
}

/// The state that a request shares with its transaction.
struct Progress<T> {
    queued: Arc<QueuedWork>,
    submitted_us: u64,
    /// The CPU time of the latest run, if there was one.
    cpu_time: Option<Duration>,
    /// The reply to a call carries only row counts or a message, so the result takes this path.
    result: Option<Result<T, SqlError>>,
}

struct RequestTask<T, F> {
    request: RequestContext,
    options: TransactionOptions,
    progress: Arc<Mutex<Progress<T>>>,
    work: F,
}

impl RequestContext {
    /// Runs `work` as a transaction. It returns its result, and the number of rows changed by each statement.
    /// It may be rolled back and called again.
    ///
    /// # Errors
    ///
    /// The outer error means that the transaction was not admitted or did not commit. The inner one comes
    /// from `work` or from a limit, and means that the transaction had no effect.
    pub async fn transact<T, F>(
        &self,
        options: TransactionOptions,
        work: F,
    ) -> Result<Result<T, SqlError>, CallError>
    where
        T: Send + 'static,
        F: FnMut(&mut [&mut Store], Monitor<'_>) -> Result<(T, Vec<i64>), SqlError> + Send + 'static,
    {
        let progress = Arc::new(Mutex::new(Progress {
            queued: QueuedWork::new(self),
            submitted_us: clock::stopwatch_us(),
            cpu_time: None,
            result: None,
        }));
        let registry = self.0.resources.router.registry();
        let task = RequestTask { request: self.clone(), options, progress: progress.clone(), work };
        let ticket = registry.tasks().put(task);

        let queued = progress.lock().queued.clone();
        let reply = queued.outcome(scope(Some(self.clone()), self.call_task(options, ticket.number())));
        let reply = if options.access == Access::Read {
            tokio::time::timeout(self.remaining(), reply).await.unwrap_or_else(|_| Err(self.timeout_error()))
        } else {
            reply.await
        };

        let task = ticket.task();
        drop(ticket);
        if progress.lock().cpu_time.is_none_or(|time| time > SMALL) {
            tokio::task::spawn_blocking(move || drop(task));
        }

        let result = progress.lock().result.take();
        match (reply, result) {
            (Err(canceled), _) => Ok(Err(canceled)),
            (Ok(Ok(())), Some(result)) => Ok(result),
            (Ok(Err(CallError::Failed(failure))), Some(result))
                if matches!(failure.kind, FailureKind::Constraint | FailureKind::Statement)
                    && (options.access == Access::Trial || result.is_err()) =>
            {
                Ok(result)
            }
            (Ok(Err(error)), _) => Err(error),
            (Ok(Ok(())), None) => Err(CallError::Failed(crate::peers::ticket::response_lost())),
        }
    }

    async fn call_task(&self, options: TransactionOptions, number: i64) -> Result<(), CallError> {
        let router = &self.0.resources.router;
        let partition = options.partition;
        let counts = match (options.access, partition) {
            (Access::Read, Some(_)) => {
                system::call_on_executor(router, partition, ReadTaskInPartition { number }).await
            }
            (Access::Read, None) => {
                system::call_on_executor(router, None, ReadTaskEverywhere { number }).await
            }
            (_, Some(_)) => system::call_on_executor(router, partition, RunTaskInPartition { number }).await,
            (_, None) => system::call_on_executor(router, None, RunTaskEverywhere { number }).await,
        };

        counts.map(drop)
    }

    /// Returns a budget callback for a transaction that was submitted at `submitted_us`.
    fn transaction_monitor(
        &self,
        rows_max: usize,
        submitted_us: u64,
    ) -> impl FnMut(Usage) -> Result<(), SqlError> + use<> {
        let resources = &self.0.resources;
        let executor = meter::current();
        let mut monitor = with_work_limit(rows_max, self.monitor());
        let remedy = "split it into smaller statements";
        let blocking =
            super::BlockingLimit::new(resources.router.clone(), resources.blocking_max, submitted_us, remedy);

        move |usage| {
            if let Some(executor) = &executor {
                executor(0);
            }
            monitor(usage)?;
            blocking.check()
        }
    }
}

/// A guard that records the CPU time of a transaction, even if it is interrupted.
struct CpuTimer<'a, T> {
    request: &'a RequestContext,
    progress: &'a Mutex<Progress<T>>,
    cpu_before: Duration,
}

impl<T> Drop for CpuTimer<'_, T> {
    fn drop(&mut self) {
        let cpu_time = clock::thread_time().saturating_sub(self.cpu_before);
        self.progress.lock().cpu_time = Some(cpu_time);
        self.request.add_cpu_time(cpu_time);
    }
}

impl<T, F> RequestTask<T, F>
where
    F: FnMut(&mut [&mut Store], Monitor<'_>) -> Result<(T, Vec<i64>), SqlError>,
{
    fn execute(&mut self, stores: &mut [&mut Store]) -> Result<(T, Vec<i64>), SqlError> {
        let submitted_us = {
            let progress = self.progress.lock();
            // A read has no effect, so its request can leave at any time.
            if self.options.access == Access::Write {
                progress.queued.start()?;
            }
            progress.submitted_us
        };
        self.request.check()?;

        let _timer =
            CpuTimer { request: &self.request, progress: &self.progress, cpu_before: clock::thread_time() };

        // The statements and the store report to the same monitor. Only the statements know the memory usage.
        let mut monitor = self.request.transaction_monitor(self.options.rows_max, submitted_us);
        let mut last_bytes = 0;
        let report = Rc::new(RefCell::new(move |rows, bytes: Option<usize>| {
            last_bytes = bytes.unwrap_or(last_bytes);
            monitor(Usage { rows, bytes: last_bytes })
        }));

        let store_report = report.clone();
        let _meter = meter::install(Some(Rc::new(move |steps| {
            let outcome = store_report.borrow_mut()(steps / STEPS_PER_ROW, None);
            outcome.unwrap_or_else(|error| interrupt(error));
        })));

        let mut statement_report = |usage: Usage| report.borrow_mut()(usage.rows, Some(usage.bytes));
        interruptible(|| (self.work)(stores, &mut statement_report))?
    }
}

impl<T, F> Task for RequestTask<T, F>
where
    T: Send,
    F: FnMut(&mut [&mut Store], Monitor<'_>) -> Result<(T, Vec<i64>), SqlError> + Send,
{
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        self.progress.lock().result = None;

        let (result, reply) = match (self.execute(stores), self.options.access) {
            (Ok((value, _)), Access::Trial) => {
                (Ok(value), Err(Abort::Statement("a trial run is always rolled back".to_string())))
            }
            (Ok((value, counts)), _) => (Ok(value), Ok(counts)),
            (Err(error), Access::Read) => (Err(error), Ok(Vec::new())),
            (Err(error), _) => (Err(error.clone()), Err(error.into())),
        };

        self.progress.lock().result = Some(result);
        reply
    }

    fn is_preemptible(&self) -> bool {
        self.options.access != Access::Read
    }
}
