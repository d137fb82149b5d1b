//! The errors and notices that a running procedure raises.

use serde::{Deserialize, Serialize};
use std::fmt;
use tollgate_sql::{ErrorKind, SqlError};

/// The fields of an error or a notice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnostic {
    /// `ERROR`, `WARNING`, `NOTICE` or `INFO`.
    pub severity: String,
    pub sqlstate: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// The procedure and the line of its body.
    pub context: Option<String>,
}

impl Diagnostic {
    /// Creates a diagnostic without the optional fields.
    pub fn new(severity: &str, sqlstate: &str, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            severity: severity.into(),
            sqlstate: sqlstate.into(),
            message: message.into(),
            ..Diagnostic::default()
        }
    }
}

/// Formats all fields but the severity, for protocols that have only a message.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (SQLSTATE {}", self.message, self.sqlstate)?;
        for (label, text) in [(" in ", &self.context), ("; detail: ", &self.detail), ("; hint: ", &self.hint)]
        {
            if let Some(text) = text {
                write!(f, "{label}{text}")?;
            }
        }
        f.write_str(")")
    }
}

/// The source of an exception.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// `RAISE` or `ASSERT`.
    Raised,
    Constraint,
    /// Any other error of a statement.
    Statement,
    /// An exceeded limit or an unavailable resource, which no handler can catch.
    Fatal,
}

/// An error in a running procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exception {
    pub error: Diagnostic,
    pub cause: Cause,
    /// The notices that were raised before the error.
    pub notices: Vec<Diagnostic>,
}

impl Exception {
    /// Creates an exception with only a message.
    #[cold]
    pub fn new(cause: Cause, sqlstate: &str, message: impl Into<String>) -> Box<Exception> {
        Box::new(Exception { error: Diagnostic::new("ERROR", sqlstate, message), cause, notices: Vec::new() })
    }
}

impl From<SqlError> for Box<Exception> {
    #[cold]
    fn from(error: SqlError) -> Box<Exception> {
        let cause = match error.kind {
            ErrorKind::Constraint(_) => Cause::Constraint,
            // PostgreSQL would not raise these, so a handler must not mistake them for a data error.
            ErrorKind::Limit | ErrorKind::Unsupported => Cause::Fatal,
            ErrorKind::Busy | ErrorKind::Cancellation | ErrorKind::Conflict => Cause::Fatal,
            _ => Cause::Statement,
        };

        Exception::new(cause, error.sqlstate(), &error.message)
    }
}
