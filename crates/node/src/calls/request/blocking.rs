//! The limit on the CPU time for which SQL and schema changes keep procedure calls waiting.

use crate::calls::router::CallRouter;
use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};
use tollgate_scalar::{
    ErrorKind, SqlError,
    budget::{interrupt, interruptible, meter},
};
use tollgate_sys::clock;

/// The enforcement of `limits.sql_blocking_ms` for one execution of a transaction.
pub(in crate::calls) struct BlockingLimit {
    router: Arc<CallRouter>,
    time_max: Duration,
    submitted_us: u64,
    /// The thread's CPU time when a waiting call was first noticed.
    since: Cell<Option<Duration>>,
    remedy: &'static str,
}

impl BlockingLimit {
    pub(in crate::calls) fn new(
        router: Arc<CallRouter>,
        time_max: Duration,
        submitted_us: u64,
        remedy: &'static str,
    ) -> BlockingLimit {
        BlockingLimit { router, time_max, submitted_us, since: Cell::new(None), remedy }
    }

    /// Fails if the transaction has exceeded the limit.
    pub(super) fn check(&self) -> Result<(), SqlError> {
        // A call that was submitted after the transaction may be waiting for it.
        if !self.router.has_calls_since(self.submitted_us) {
            return Ok(());
        }

        let cpu_time = clock::thread_time();
        let since = self.since.get().unwrap_or(cpu_time);
        self.since.set(Some(since));
        if cpu_time.saturating_sub(since) <= self.time_max {
            return Ok(());
        }

        let message = format!(
            "the transaction was rolled back because it blocked procedure calls for more than {:?}; {}, or \
             raise limits.sql_blocking_ms",
            self.time_max, self.remedy
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }

    /// Runs `work`, and ends it through the thread's meter if it exceeds the limit.
    pub(in crate::calls) fn enforce<T>(self, work: impl FnOnce() -> T) -> Result<T, SqlError> {
        let check = move |_| self.check().unwrap_or_else(|error| interrupt(error));
        let _meter = meter::install(Some(Rc::new(check)));
        interruptible(work)
    }
}
