//! Dispatches procedure calls to the executors.
//!
//! - [`router`] routes a client's call to its partitions.
//! - [`admission`] bounds the time for which calls wait.
//! - [`system`] calls system procedures on behalf of the server.
//! - [`single`] runs one client call for a front end that awaits the reply.
//! - [`batch`] does the same for many calls of one procedure.
//! - [`stream_read`] delivers stream rows to readers.
//! - [`schema_change`] applies schema changes.
//! - [`models`] uploads, loads and removes model files.
//! - [`latency`] records call latency.
//! - [`request`] limits and measures the work of SQL and other requests that run alongside calls.
//! - [`forwarded`] runs a forwarded request exactly once.

pub mod admission;
pub mod batch;
pub mod change_control;
pub mod forwarded;
pub mod latency;
pub mod models;
pub mod request;
pub mod router;
pub mod schema_change;
pub mod single;
pub mod stream_read;
pub mod system;
pub mod volt;

use router::AdmissionError;
use tollgate_engine::failure::{Failure, FailureKind};

/// The reason a call produced no result.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Refused(#[from] AdmissionError),
    #[error("{0}")]
    Failed(Failure),
}

impl CallError {
    /// Returns whether the error is transient, so that a retry of the same call may succeed.
    pub fn is_temporary(&self) -> bool {
        match self {
            CallError::Refused(error) => {
                use AdmissionError::{Busy, NoLeader, Stopping, Unreadable, WritesRefused};
                matches!(error, WritesRefused(_) | NoLeader(_) | Unreadable(_) | Busy | Stopping)
            }
            CallError::Failed(failure) => {
                matches!(
                    failure.kind,
                    FailureKind::Unavailable | FailureKind::NoSpace | FailureKind::OutcomeUnknown
                )
            }
        }
    }
}

/// Awaits `work`, and runs `watcher` for as long as that takes. A client that seems to have disconnected may
/// still be reading, so abandoning its calls must not end the wait for their outcome.
pub async fn alongside<T>(work: impl Future<Output = T>, watcher: impl Future<Output = ()>) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        outcome = &mut work => outcome,
        () = watcher => work.await,
    }
}
