//! Call admission and errors in VoltDB's terms, shared by its binary protocol and its JSON interface.

use super::router::CallRouter;
use crate::{
    calls::{CallError, request::SlotError, router::AdmissionError},
    security::{Caller, PermissionDenied},
};
use std::sync::Arc;
use tollgate_engine::failure::{FailedCall, Failure, FailureKind};
use tollgate_procedures::Procedure;
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::Policy;
use tollgate_schema::codec::{response, status::Status};
use tollgate_sys::memory_pool::OutOfMemory;

/// A failed call, as a VoltDB status and a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct SystemError {
    pub status: Status,
    pub text: String,
}

impl SystemError {
    /// Creates an error that the caller can correct.
    pub fn graceful(text: impl Into<String>) -> SystemError {
        SystemError { status: Status::GracefulFailure, text: text.into() }
    }
}

/// A procedure that may be called, and its policy if it has one.
pub type Admitted = (ProcedureId, Arc<Procedure>, Option<Arc<Policy>>);

/// Looks up a procedure, and checks that it can run now and that the caller may call it.
pub fn admit(router: &CallRouter, caller: &Caller, name: &str) -> Result<Admitted, SystemError> {
    let id = router.admit(name).map_err(|refusal| SystemError::from(&refusal))?;
    let registry = router.registry();
    caller.check_call(&registry, id)?;
    let registered = registry.get(id);
    Ok((id, registered.procedure.clone(), registered.policy.clone()))
}

/// Appends a response frame for each failed call.
#[inline]
pub fn write_failures(out: &mut Vec<u8>, failed: Vec<FailedCall>) {
    for (handle, failure) in failed {
        write_failure(out, handle, &failure.into());
    }
}

/// Appends an error response frame.
pub fn write_failure(out: &mut Vec<u8>, handle: i64, error: &SystemError) {
    response::write_failure(out, handle, error.status, &error.text);
}

impl From<OutOfMemory> for SystemError {
    fn from(error: OutOfMemory) -> SystemError {
        let status = match error {
            OutOfMemory::Busy { .. } => Status::ServerUnavailable,
            OutOfMemory::TooLarge { .. } => Status::GracefulFailure,
        };
        SystemError { status, text: error.to_string() }
    }
}

impl From<Failure> for SystemError {
    fn from(failure: Failure) -> SystemError {
        let status = match failure.kind {
            FailureKind::Aborted => Status::UserAbort,
            FailureKind::Parameter
            | FailureKind::Constraint
            | FailureKind::WrongCell
            | FailureKind::Statement
            | FailureKind::Interrupted
            | FailureKind::KeyReused => Status::GracefulFailure,
            FailureKind::OutcomeUnknown => Status::ResponseUnknown,
            FailureKind::Internal => Status::UnexpectedFailure,
            FailureKind::Unavailable | FailureKind::NoSpace => Status::ServerUnavailable,
        };

        SystemError { status, text: failure.voltdb_text() }
    }
}

impl From<&AdmissionError> for SystemError {
    fn from(refusal: &AdmissionError) -> SystemError {
        let status = match refusal {
            AdmissionError::UnknownProcedure { .. } | AdmissionError::DeclaredOnly(_) => {
                Status::UnexpectedFailure
            }
            AdmissionError::Parameter(_)
            | AdmissionError::NeedsDestination(_)
            | AdmissionError::NoSuchPartition(_) => Status::GracefulFailure,
            AdmissionError::WritesRefused(_)
            | AdmissionError::NoLeader(_)
            | AdmissionError::Unreadable(_)
            | AdmissionError::Busy
            | AdmissionError::Stopping => Status::ServerUnavailable,
        };

        SystemError { status, text: refusal.to_string() }
    }
}

impl From<PermissionDenied> for SystemError {
    /// Uses the same status as VoltDB does for a permission error.
    fn from(denial: PermissionDenied) -> SystemError {
        SystemError { status: Status::UnexpectedFailure, text: denial.to_string() }
    }
}

impl From<SlotError> for SystemError {
    fn from(error: SlotError) -> SystemError {
        match error {
            SlotError::Busy => SystemError { status: Status::ServerUnavailable, text: error.to_string() },
            SlotError::Interrupted(error) => Failure::new(FailureKind::Statement, error.to_string()).into(),
            SlotError::Panic(text) => SystemError {
                status: Status::UnexpectedFailure,
                text: format!("VOLTDB ERROR: UNEXPECTED FAILURE\n  {text}"),
            },
        }
    }
}

impl From<CallError> for SystemError {
    fn from(error: CallError) -> SystemError {
        match error {
            CallError::Refused(refusal) => SystemError::from(&refusal),
            CallError::Failed(failure) => failure.into(),
        }
    }
}
