//! How a procedure refuses: its transaction is rolled back and the caller is told why.

use crate::parameter::ParameterError;
use tollgate_storage::{WriteError, dynamic::DynamicError};

/// Why a transaction was rolled back.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Abort {
    /// The procedure's own decision; the text is for the caller.
    #[error("{0}")]
    User(String),
    /// The caller's parameters do not fit.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// A write that the tables' rules forbid.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A row whose values do not fit its table.
    #[error("{0}")]
    Row(String),
    /// A statement in SQL could not compute a value.
    #[error("{0}")]
    Statement(String),
    /// The transaction was ended from outside, for it took too long.
    #[error("{0}")]
    Interrupted(String),
    /// The procedure's code failed (a panic, an overflow): a bug, not the caller's fault.
    #[error("internal error: {0}")]
    Internal(String),
}

impl Abort {
    /// A refusal in the procedure's own words.
    pub fn user(text: impl Into<String>) -> Abort {
        Abort::User(text.into())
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

/// What a procedure's panic said.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the procedure panicked: {}", text.unwrap_or("no message"))
}
