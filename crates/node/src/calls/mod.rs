//! How calls reach the executors: [`router`] finds a client's call its partitions; [`system`] is how the server
//! calls its own procedures; [`single`] a client's call, for a front end that waits for its reply;
//! [`stream_read`] hands a stream's rows to readers; [`schema_change`] changes what tables there are;
//! [`latency`] counts how long calls took; [`slots`] admits slow work that runs beside them;
//! [`forwarded`] runs a forwarded request exactly once.
//!
//! It never knows: a protocol's bytes.

pub mod change_control;
pub mod forwarded;
pub mod latency;
pub mod router;
pub mod schema_change;
pub mod single;
pub mod slots;
pub mod stream_read;
pub mod system;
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
    pub fn is_temporary(&self) -> bool {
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
