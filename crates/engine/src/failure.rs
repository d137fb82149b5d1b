//! A protocol-independent description of a failed call. Each front end converts it to its own error format.

use std::fmt;
use tollgate_procedures::{
    Abort,
    parameter::ParameterError,
    plpgsql::{Cause, Exception},
};
use tollgate_schema::{catalog::Catalog, cell::WrongCell, redact};
use tollgate_storage::WriteError;

/// The category of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The procedure aborted the transaction.
    Aborted,
    /// The parameters are invalid.
    Parameter,
    /// A write violated a table constraint.
    Constraint,
    /// The key belongs to another cell.
    WrongCell,
    /// A SQL statement failed, for example with a division by zero.
    Statement,
    /// The call was canceled because it ran too long.
    Interrupted,
    /// The procedure's code failed.
    Internal,
    /// The idempotency key was already used with different parameters.
    KeyReused,
    /// The call was not executed and can be retried later or on another node.
    Unavailable,
    /// The call tried to add data while the node was low on memory or disk space.
    NoSpace,
    /// The node lost contact with a quorum before it learned whether the call had committed.
    OutcomeUnknown,
}

/// The parameter that failed validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidParameter {
    pub name: String,
    /// The zero-based position.
    pub position: usize,
}

/// The failure of a call. The call had no effect, unless the kind is [`FailureKind::OutcomeUnknown`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    pub parameter: Option<InvalidParameter>,
    /// The reason, without the parameter's name.
    pub text: String,
    /// The error of a PL/pgSQL procedure or a schema change, which `text` summarizes.
    pub exception: Option<Box<Exception>>,
    /// The owner of the key, if the kind is [`FailureKind::WrongCell`].
    pub wrong_cell: Option<Box<WrongCell>>,
    /// Whether this is the stored failure of an earlier call with the same idempotency key.
    pub is_replayed: bool,
}

/// The handle and failure of a call.
pub type FailedCall = (i64, Failure);

impl Failure {
    pub fn new(kind: FailureKind, text: impl Into<String>) -> Failure {
        Failure {
            kind,
            parameter: None,
            text: text.into(),
            exception: None,
            wrong_cell: None,
            is_replayed: false,
        }
    }

    /// Creates the failure of a write that is rejected because of `shortage`.
    pub fn no_space(shortage: &str) -> Failure {
        let remedy = "delete rows or list entries, shorten a TTL, drop an unused table or add capacity";
        Failure::new(FailureKind::NoSpace, format!("writes are temporarily rejected: {shortage}; {remedy}"))
    }

    /// Creates the failure of a write that does not fit in the [memory budget](crate::memory_budget).
    pub fn memory_reserved() -> Failure {
        Failure::no_space("the data does not fit in memory, the rest of which is reserved for decisions")
    }

    /// Creates the failure of a transaction whose effects could fill the disk.
    pub(crate) fn no_log_space(bytes: usize) -> Failure {
        let remedy = "shorten a TTL, drop an unused table, change fewer rows at a time or add capacity";
        Failure::new(
            FailureKind::NoSpace,
            format!("the disk is too full to log {bytes} bytes of changes; {remedy}"),
        )
    }

    /// Converts the reason for a rollback into a failure. `catalog` resolves table names.
    pub fn from_abort(abort: Abort, catalog: &Catalog) -> Failure {
        let mut failure = Failure::describe(abort, catalog);
        redact::in_place(&mut failure.text);
        failure
    }

    fn describe(abort: Abort, catalog: &Catalog) -> Failure {
        match abort {
            Abort::User(text) => Failure::new(FailureKind::Aborted, text),
            Abort::Coded { message, .. } => Failure::new(FailureKind::Aborted, message),
            Abort::Parameter(ParameterError::Value { name, position, reason }) => Failure {
                parameter: Some(InvalidParameter { name, position }),
                ..Failure::new(FailureKind::Parameter, reason)
            },
            Abort::Parameter(error) => Failure::new(FailureKind::Parameter, error.to_string()),
            Abort::Write(WriteError::NoSpace) => Failure::new(FailureKind::NoSpace, abort.to_string()),
            Abort::Write(error) => Failure::new(FailureKind::Constraint, error.message(catalog)),
            Abort::WrongCell(error) => {
                let failure = Failure::new(FailureKind::WrongCell, error.to_string());
                Failure { wrong_cell: Some(error), ..failure }
            }
            Abort::Row(text) => Failure::new(FailureKind::Constraint, text),
            Abort::SchemaChange(error) => {
                let failure = Failure::new(FailureKind::Constraint, &error.message);
                Failure { exception: Some(error.into()), ..failure }
            }
            Abort::Statement(text) => Failure::new(FailureKind::Statement, text),
            Abort::Exception(exception) => {
                let kind = match exception.cause {
                    Cause::Raised => FailureKind::Aborted,
                    Cause::Constraint => FailureKind::Constraint,
                    Cause::Statement | Cause::Fatal => FailureKind::Statement,
                };

                let failure = Failure::new(kind, exception.error.to_string());
                Failure { exception: Some(exception), ..failure }
            }
            Abort::Interrupted(text) => Failure::new(FailureKind::Interrupted, text),
            Abort::Unavailable(text) => {
                Failure::new(FailureKind::Unavailable, format!("not applied: {text}"))
            }
            Abort::Internal(_) => Failure::new(FailureKind::Internal, abort.to_string()),
        }
    }

    /// Formats the failure as VoltDB does: the category, then the reason.
    pub fn voltdb_text(&self) -> String {
        let kind = match self.kind {
            FailureKind::Aborted => "USER ABORT",
            FailureKind::Parameter => "PARAMETER ERROR",
            FailureKind::Constraint => "CONSTRAINT VIOLATION",
            FailureKind::Statement => "SQL ERROR",
            FailureKind::Interrupted => "TRANSACTION INTERRUPTED",
            FailureKind::Internal => "UNEXPECTED FAILURE",
            FailureKind::KeyReused
            | FailureKind::WrongCell
            | FailureKind::NoSpace
            | FailureKind::Unavailable
            | FailureKind::OutcomeUnknown => {
                return self.text.clone();
            }
        };

        format!("VOLTDB ERROR: {kind}\n  {self}")
    }
}

/// Formats the reason, prefixed with the invalid parameter if there is one.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(InvalidParameter { name, position }) = &self.parameter {
            write!(f, "parameter {name} (position {position}): ")?;
        }
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_procedures::builtin;

    #[test]
    fn failure_text_matches_voltdb() {
        let catalog = builtin::catalog();
        let check = |abort: Abort, expected: &str| {
            assert_eq!(
                Failure::from_abort(abort, &catalog).voltdb_text(),
                format!("VOLTDB ERROR: {expected}")
            );
        };

        check(Abort::user("no such card"), "USER ABORT\n  no such card");
        let invalid = ParameterError::value("card_id", 0, "must not be NULL".to_string());
        check(invalid.into(), "PARAMETER ERROR\n  parameter card_id (position 0): must not be NULL");

        let count = ParameterError::count("TopUp", 2, 1);
        check(count.into(), "PARAMETER ERROR\n  procedure TopUp takes 2 parameters, got 1");
        check(Abort::Row("too long".to_string()), "CONSTRAINT VIOLATION\n  too long");
        check(Abort::Interrupted("late".to_string()), "TRANSACTION INTERRUPTED\n  late");
        check(Abort::Internal("a panic".to_string()), "UNEXPECTED FAILURE\n  internal error: a panic");

        let busy = Failure::new(FailureKind::Unavailable, "please try again");
        assert_eq!(busy.voltdb_text(), "please try again");
    }
}
