//! When statements have to end: at their deadline, when their caller says so, or when they have held a
//! partition for long enough. It never knows what they do.

use super::Request;
use crate::{limits, os::clock};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tollgate_sql::{ErrorKind, SqlError, WORK_PER_WATCH};

/// Lets another task end a request. Its clones are one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub(crate) fn cancel(&self) {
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
}

const QUERY_MAX: Duration = Duration::from_millis(limits::QUERY_MAX_MS);

impl Watch {
    /// The time begins now.
    pub(super) fn new(request: &Request) -> Watch {
        let cancellation = request.cancellation.clone();
        Watch { start: clock::now(), timeout: request.timeout, excused: Arc::default(), cancellation }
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
        if self.left().is_zero() { Err(self.timeout()) } else { Ok(()) }
    }

    pub(super) fn timeout(&self) -> SqlError {
        let seconds = self.longest().as_secs_f64();
        let message =
            format!("the query was ended after {seconds:.3} seconds because it exceeded the query timeout");
        SqlError::new(ErrorKind::Cancellation, message)
    }
}

/// Ends statements that hold partitions once they have looked at about so many rows.
pub(super) fn budget(rows: usize) -> impl FnMut() -> Result<(), SqlError> {
    let mut looks = 0;
    move || {
        looks += WORK_PER_WATCH;
        if looks <= rows {
            return Ok(());
        }
        let message = format!(
            "a transaction looks at {rows} rows at most, since calls wait meanwhile: narrow it by a key or an index, \
             or do it part by part"
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }
}
