//! Errors that roll back a transaction and are returned to the caller.

use crate::parameter::ParameterError;
use tollgate_schema::cell::WrongCell;
use tollgate_sql::SqlError;
use tollgate_storage::{WriteError, dynamic::DynamicError};

/// The reason why a transaction was rolled back.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Abort {
    /// The procedure aborted deliberately, with a message for the caller.
    #[error("{0}")]
    User(String),
    /// Like `User`, with a code that lets the client of a job react to the cause.
    #[error("{message}")]
    Coded { code: &'static str, message: Box<str> },
    /// The call's parameters are invalid.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// A write violated a constraint.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The key of the call, or of a row that it wrote, belongs to another cell.
    #[error(transparent)]
    WrongCell(#[from] Box<WrongCell>),
    /// A row is not valid for its table.
    #[error("{0}")]
    Row(String),
    /// Existing rows do not fit a new schema.
    #[error(transparent)]
    SchemaChange(SqlError),
    /// A SQL statement failed.
    #[error("{0}")]
    Statement(String),
    /// A PL/pgSQL procedure raised an error and did not catch it.
    #[error("{}", .0.error)]
    Exception(Box<crate::plpgsql::Exception>),
    /// The transaction was canceled because it ran for too long.
    #[error("{0}")]
    Interrupted(String),
    /// Stored data could not be read. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A bug in the procedure, such as a panic or an arithmetic overflow.
    #[error("internal error: {0}")]
    Internal(String),
}

impl Abort {
    /// Creates an abort with a message for the caller.
    pub fn user(text: impl Into<String>) -> Abort {
        Abort::User(text.into())
    }

    /// Creates an abort with a code and a message for the client of a job.
    pub fn coded(code: &'static str, message: String) -> Abort {
        Abort::Coded { code, message: message.into() }
    }
}

impl From<DynamicError> for Abort {
    fn from(error: DynamicError) -> Abort {
        match error {
            DynamicError::Write(error) => Abort::Write(error),
            other => Abort::Row(other.to_string()),
        }
    }
}

/// Formats the payload of a procedure's panic as an error message.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the procedure panicked: {}", text.unwrap_or("no message"))
}
