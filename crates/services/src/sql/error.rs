//! Errors of SQL requests.

use std::fmt;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_node::{
    calls::{CallError, request::SlotError, schema_change::SchemaRejection, volt::SystemError},
    security::PermissionDenied,
};
use tollgate_registry::{registry::RegistryError, schema_change::SchemaChangeError};
use tollgate_schema::{
    codec::status::Status,
    ddl::{DdlError, DdlErrorKind},
};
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

/// The cause of a statement failure.
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error(transparent)]
    Statement(SqlError),
    #[error("{0}")]
    Denial(PermissionDenied),
    /// A DDL statement was rejected.
    #[error("{0}")]
    Schema(SqlError),
    /// The transaction was not admitted or did not commit.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The work queue is full, or the work panicked.
    #[error(transparent)]
    Slot(SlotError),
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

impl From<SlotError> for Reason {
    fn from(error: SlotError) -> Reason {
        match error {
            SlotError::Interrupted(error) => error.into(),
            error => Reason::Slot(error),
        }
    }
}

impl From<DdlError> for Reason {
    fn from(error: DdlError) -> Reason {
        Reason::Schema(SqlError::coded(error.kind.sqlstate(), error.to_string()))
    }
}

impl From<SchemaRejection> for Reason {
    fn from(rejection: SchemaRejection) -> Reason {
        let state = match &rejection {
            SchemaRejection::Change(SchemaChangeError::Ddl(error)) => error.kind.sqlstate(),
            SchemaRejection::Change(SchemaChangeError::Registry(RegistryError::Sql(error))) => {
                error.sqlstate()
            }
            SchemaRejection::Call(CallError::Failed(Failure { exception: Some(exception), .. })) => {
                &exception.error.sqlstate
            }
            _ => DdlErrorKind::InvalidDefinition.sqlstate(),
        };

        Reason::Schema(SqlError::coded(state, rejection.to_string()))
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
    /// Returns a suffix for the error message that states how many statements completed.
    pub fn progress(&self) -> String {
        match self.done {
            0 => String::new(),
            1 => " (the preceding statement completed)".to_string(),
            done => format!(" (the {done} preceding statements completed)"),
        }
    }
}

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.reason, self.progress())
    }
}

impl From<StatementError> for SystemError {
    fn from(failure: StatementError) -> SystemError {
        let progress = failure.progress();
        let SystemError { status, text } = match failure.reason {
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
        let status = if status == Status::ServerUnavailable && failure.has_written {
            Status::GracefulFailure
        } else {
            status
        };
        SystemError { status, text: text + &progress }
    }
}
