//! When statements have to end: at their deadline, when their caller says so, or when they have held a
//! partition for long enough. It never knows what they do.

use super::Request;
use crate::{limits, os::clock};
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

#[derive(Clone)]
pub(super) struct Watch {
    deadline: Instant,
    longest: Duration,
    cancellation: Cancellation,
}

impl Watch {
    /// The time begins now.
    pub(super) fn new(request: &Request) -> Watch {
        let longest = request.longest.min(Duration::from_millis(limits::QUERY_MAX_MS));
        Watch { deadline: clock::now() + longest, longest, cancellation: request.cancellation.clone() }
    }

    pub(super) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(clock::now())
    }

    pub(super) fn check(&self) -> Result<(), SqlError> {
        if self.cancellation.0.load(Ordering::Relaxed) {
            return Err(SqlError::new(
                ErrorKind::Cancellation,
                "the query was ended because its caller asked for that",
            ));
        }
        if clock::now() < self.deadline { Ok(()) } else { Err(self.timeout()) }
    }

    pub(super) fn timeout(&self) -> SqlError {
        let seconds = self.longest.as_secs_f64();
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
