//! When statements have to end: at their deadline, when their caller says so, or when they have held a
//! partition for long enough. It never knows what they do.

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

/// Lets another task end a request. Its clones are one.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Its clones are one.
#[derive(Clone)]
pub(super) struct Watch {
    start: Instant,
    /// How long the caller waits.
    timeout: Option<Duration>,
    /// How long the statements have made way for others, which [`QUERY_MAX`] does not count.
    excused: Arc<Mutex<Duration>>,
    cancellation: Cancellation,
    pub(super) caller: Caller,
}

const QUERY_MAX: Duration = Duration::from_millis(limits::QUERY_MAX_MS);

impl Watch {
    /// The time begins now.
    pub(super) fn new(request: &Request, caller: Caller) -> Watch {
        let cancellation = request.cancellation.clone();
        Watch { start: clock::now(), timeout: request.timeout, excused: Arc::default(), cancellation, caller }
    }

    /// The statements have waited so long for their turn, or have left the processors to calls.
    pub(super) fn excuse(&self, pause: Duration) {
        *self.excused.lock() += pause;
    }

    /// From the start to the deadline.
    fn longest(&self) -> Duration {
        (QUERY_MAX + *self.excused.lock()).min(self.timeout.unwrap_or(Duration::MAX))
    }

    pub(super) fn left(&self) -> Duration {
        self.longest().saturating_sub(self.start.elapsed())
    }

    pub(super) fn check(&self) -> Result<(), SqlError> {
        if self.cancellation.0.load(Ordering::Relaxed) {
            return Err(SqlError::new(
                ErrorKind::Cancellation,
                "the query was ended because its caller asked for that, or has hung up",
            ));
        }
        if self.caller.is_revoked() {
            return Err(SqlError::new(ErrorKind::Cancellation, "the user's permissions were revoked"));
        }
        if self.left().is_zero() { Err(self.timeout()) } else { Ok(()) }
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
        let seconds = self.longest().as_secs_f64();
        let message =
            format!("the query was ended after {seconds:.3} seconds because it exceeded the query timeout");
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

/// Adds a limit to `monitor` for statements that block others: the work of reading that many rows.
pub(super) fn budget(
    rows: usize,
    mut monitor: impl FnMut(Usage) -> Result<(), SqlError>,
) -> impl FnMut(Usage) -> Result<(), SqlError> {
    let mut looks = 0;
    move |usage| {
        looks += usage.rows;
        if looks <= rows {
            return monitor(usage);
        }
        let message = format!(
            "a transaction looks at {rows} rows at most, since calls wait meanwhile: narrow it by a key or an index, \
             or do it part by part"
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }
}
