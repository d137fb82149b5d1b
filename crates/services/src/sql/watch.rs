//! Enforces timeouts, cancellation, and work and memory limits for running SQL statements.

use super::Request;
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
    /// Time spent queued or throttled, which does not count toward [`QUERY_MAX`].
    waited: Arc<Mutex<Duration>>,
    cancellation: Cancellation,
    pub(super) caller: Caller,
}

const QUERY_MAX: Duration = Duration::from_millis(limits::QUERY_MAX_MS);

impl Watch {
    /// Starts the timer for a request.
    pub(super) fn new(request: &Request, caller: Caller) -> Watch {
        let cancellation = request.cancellation.clone();
        Watch { start: clock::now(), timeout: request.timeout, waited: Arc::default(), cancellation, caller }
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
        (QUERY_MAX + *self.waited.lock()).min(self.timeout.unwrap_or(Duration::MAX))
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

    /// Awaits read-only work, but not beyond the caller's timeout, even if the work is still queued.
    pub(super) async fn within_timeout<T>(&self, work: impl Future<Output = T>) -> Result<T, SqlError> {
        let Some(timeout) = self.timeout else { return Ok(work.await) };
        tokio::time::timeout(timeout.saturating_sub(self.start.elapsed()), work)
            .await
            .map_err(|_| self.timeout())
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
        let message = format!(
            "the query was canceled after {seconds:.3} seconds because it exceeded the query timeout"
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
