//! How calls reach the executors: [`router`] finds a client's call its partitions; [`own`] is how the server
//! calls its own procedures; [`single`] a client's call, for a front end that waits for its reply;
//! [`stream_read`] hands a stream's rows to readers; [`schema_change`] changes what tables there are;
//! [`latency`] counts how long calls took; [`slots`] admits slow work that runs beside them;
//! [`forwarded`] runs a forwarded request exactly once.
//!
//! It never knows: a protocol's bytes.

pub(crate) mod change_control;
pub(crate) mod forwarded;
pub(crate) mod latency;
pub mod own;
pub(crate) mod router;
pub(crate) mod schema_change;
pub(crate) mod single;
pub(crate) mod slots;
pub(crate) mod stream_read;
pub mod volt;

use router::AdmissionError;
use tollgate_engine::failure::{Failure, FailureKind};

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Refused(#[from] AdmissionError),
    #[error("{0}")]
    Failed(Failure),
}

impl CallError {
    /// Whether the same call may succeed later: nothing was wrong with it.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            CallError::Refused(refusal) => {
                use AdmissionError::{Busy, NoLeader, Stopping, WritesRefused};
                matches!(refusal, WritesRefused(_) | NoLeader(_) | Busy | Stopping)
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
