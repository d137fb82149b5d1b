//! Errors of SQL requests.

use std::fmt;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_node::{
    calls::{CallError, slots::SlotError, volt::SystemError},
    security::PermissionDenied,
};
use tollgate_schema::codec::status::Status;
use tollgate_sql::{ErrorKind, SqlError};

/// The failure of a statement. The statement had no effect, unless a call error reports an unknown outcome.
#[derive(Debug)]
pub struct StatementError {
    pub reason: Reason,
    /// The number of preceding statements that completed.
    pub done: usize,
    /// Whether any of those statements wrote data, in which case the request must not be retried as a whole.
    pub has_written: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error(transparent)]
    Statement(SqlError),
    #[error("{0}")]
    Denial(PermissionDenied),
    /// DDL is refused.
    #[error("{0}")]
    Schema(String),
    /// Its transaction was not taken or not committed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// Too much else waits, or the work has panicked.
    #[error(transparent)]
    Slot(#[from] SlotError),
    /// No snapshot or no memory is available; a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<SqlError> for Reason {
    fn from(error: SqlError) -> Reason {
        if error.kind == ErrorKind::Busy {
            Reason::Unavailable(error.message)
        } else {
            Reason::Statement(error)
        }
    }
}

impl From<PermissionDenied> for Reason {
    fn from(denial: PermissionDenied) -> Reason {
        Reason::Denial(denial)
    }
}

impl<R: Into<Reason>> From<R> for StatementError {
    fn from(reason: R) -> StatementError {
        StatementError { reason: reason.into(), done: 0, has_written: false }
    }
}

impl StatementError {
    /// What goes behind the reason: which statements are done, if any are.
    pub fn progress(&self) -> String {
        match self.done {
            0 => String::new(),
            1 => " (the statement before this one is done)".to_string(),
            done => format!(" (the {done} statements before this one are done)"),
        }
    }
}

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.reason, self.progress())
    }
}

impl From<StatementError> for SystemError {
    fn from(refusal: StatementError) -> SystemError {
        let progress = refusal.progress();
        let SystemError { status, text } = match refusal.reason {
            Reason::Statement(error)
                if matches!(error.kind, ErrorKind::Constraint(_)) && error.position.is_none() =>
            {
                Failure::new(FailureKind::Constraint, error.message).into()
            }
            Reason::Statement(error) => Failure::new(FailureKind::Statement, error.to_string()).into(),
            Reason::Schema(reason) => {
                SystemError::graceful(format!("[Ad Hoc DDL Input:1]: DDL Error: \"{reason}\""))
            }
            Reason::Unavailable(text) => SystemError { status: Status::ServerUnavailable, text },
            Reason::Denial(denial) => denial.into(),
            Reason::Call(error) => error.into(),
            Reason::Slot(error) => error.into(),
        };
        // Clients retry after this status, which is unsafe once a statement has written.
        let status = if status == Status::ServerUnavailable && refusal.has_written {
            Status::GracefulFailure
        } else {
            status
        };
        SystemError { status, text: text + &progress }
    }
}
