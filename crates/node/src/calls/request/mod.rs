//! Enforces timeouts, cancellation, and work and memory limits for running SQL statements.

use super::{Request, SqlService};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tollgate_config::limits;
use tollgate_node::security::Caller;
use tollgate_sql::{ErrorKind, SqlError, Usage};
use tollgate_sys::{
    clock,
    memory_pool::{OutOfMemory, Reservation},
};

/// A token that lets another task cancel a request. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The deadline and cancellation state of a group of statements. Clones share the same state.
#[derive(Clone)]
pub(super) struct Watch {
    start: Instant,
    /// The caller's timeout.
    timeout: Option<Duration>,
    /// The server's limit on the running time.
    running_max: Duration,
    /// Time spent queued or throttled, which does not count toward `running_max`.
    waited: Arc<Mutex<Duration>>,
    cancellation: Cancellation,
    pub(super) caller: Caller,
}

const QUERY_MAX: Duration = Duration::from_millis(limits::QUERY_MAX_MS);

/// The interval at which a queued statement checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Watch {
    /// Starts the timer for a request.
    pub(super) fn new(service: &SqlService, request: &Request, caller: Caller) -> Watch {
        let timeout = request.timeout;
        let cancellation = request.cancellation.clone();

        // Even an unlimited timeout must be small enough to compute a deadline from.
        let max_ms = u32::try_from(service.timeout_max_ms).ok().filter(|ms| *ms > 0).unwrap_or(u32::MAX);
        let running_max = timeout.unwrap_or(QUERY_MAX).min(Duration::from_millis(max_ms.into()));
        Watch { start: clock::now(), timeout, running_max, waited: Arc::default(), cancellation, caller }
    }

    /// Returns a watch for which the time so far counts only toward the caller's timeout.
    pub(super) fn after_planning(&self) -> Watch {
        Watch { waited: Arc::new(Mutex::new(self.start.elapsed())), ..self.clone() }
    }

    /// Excludes time spent queued or throttled from the server's query time limit.
    pub(super) fn exclude_wait(&self, pause: Duration) {
        *self.waited.lock() += pause;
    }

    /// Extends the server's query time limit for a scan of tables that have `bytes` of rows on disk. With a
    /// fixed limit, a large table could never be scanned.
    pub(super) fn allow_disk_scan(&self, bytes: u64) {
        const BYTES_PER_SECOND_MIN: u64 = 4 << 20;
        self.exclude_wait(Duration::from_secs(bytes / BYTES_PER_SECOND_MIN));
    }

    /// Returns the time from the start to the deadline.
    fn time_limit(&self) -> Duration {
        (self.running_max + *self.waited.lock()).min(self.timeout.unwrap_or(Duration::MAX))
    }

    pub(super) fn remaining(&self) -> Duration {
        self.time_limit().saturating_sub(self.start.elapsed())
    }

    /// Fails if the request was canceled, has timed out or is no longer authorized.
    pub(super) fn check(&self) -> Result<(), SqlError> {
        if self.cancellation.0.load(Ordering::Relaxed) {
            return Err(SqlError::new(
                ErrorKind::Cancellation,
                "the query was canceled because the client requested it or disconnected",
            ));
        }

        if self.caller.is_revoked() {
            return Err(SqlError::new(ErrorKind::Cancellation, "the user's permissions were revoked"));
        }
        if self.remaining().is_zero() { Err(self.timeout()) } else { Ok(()) }
    }

    /// Awaits read-only work, but not beyond the caller's timeout or a cancellation, even if it is queued.
    pub(super) async fn within_timeout<T>(&self, work: impl Future<Output = T>) -> Result<T, SqlError> {
        let mut work = std::pin::pin!(work);
        loop {
            let remaining = self.timeout.unwrap_or(Duration::MAX).saturating_sub(self.start.elapsed());
            if remaining.is_zero() || self.cancellation.0.load(Ordering::Relaxed) {
                self.check()?;
            }
            if let Ok(output) = tokio::time::timeout(remaining.min(POLL_INTERVAL), &mut work).await {
                return Ok(output);
            }
        }
    }

    /// Returns a progress callback that enforces the deadline and cancellation, and charges `memory`.
    pub(super) fn monitor(
        &self,
        mut memory: Reservation,
    ) -> impl FnMut(Usage) -> Result<(), SqlError> + use<> {
        let watch = self.clone();
        move |usage| watch.check().and_then(|()| charge(&mut memory, usage.bytes))
    }

    pub(super) fn timeout(&self) -> SqlError {
        let seconds = self.time_limit().as_secs_f64();
        let setting = if self.running_max < self.timeout.unwrap_or(QUERY_MAX) {
            "the server's limits.sql_timeout_ms"
        } else {
            "statement_timeout or the request's timeout"
        };

        let message = format!(
            "the query was canceled after {seconds:.3} seconds because it exceeded the query timeout; to \
             allow more time, raise {setting}"
        );
        SqlError::new(ErrorKind::Cancellation, message)
    }
}

/// Resizes a statement's reservation in the node's memory pool.
pub(super) fn charge(memory: &mut Reservation, bytes: usize) -> Result<(), SqlError> {
    memory.try_resize(bytes).map_err(|error| {
        let kind = if matches!(error, OutOfMemory::Busy { .. }) { ErrorKind::Busy } else { ErrorKind::Limit };
        SqlError::new(kind, error.to_string())
    })
}

/// Wraps `monitor` with a work limit equivalent to reading `rows` rows, for statements that block other
/// calls.
pub(super) fn budget(
    rows: usize,
    mut monitor: impl FnMut(Usage) -> Result<(), SqlError>,
) -> impl FnMut(Usage) -> Result<(), SqlError> {
    let mut rows_read = 0;
    move |usage| {
        rows_read += usage.rows;
        if rows_read <= rows {
            return monitor(usage);
        }

        let message = format!(
            "a transaction may examine at most {rows} rows because it blocks other calls; filter by a key \
             or an index, or split it into smaller statements"
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }
}
