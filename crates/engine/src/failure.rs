//! Why a call was not done, as a value: the kind for programs, the parameter if it is one's fault, the reason
//! for people. Every front end words it for its own clients. Never knows: how they are told.

use std::fmt;
use tollgate_procedures::{Abort, parameter::ParameterError};
use tollgate_schema::catalog::Catalog;
use tollgate_storage::WriteError;

/// What kind of failure it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The procedure decided so.
    Aborted,
    /// The caller's parameters do not fit.
    Parameter,
    /// The rules of a table forbid what it would have written.
    Constraint,
    /// One of its statements in SQL failed, for example by a division by zero.
    Statement,
    /// It took too long and was ended.
    Interrupted,
    /// The procedure's code failed.
    Internal,
    /// Its idempotency key belongs to another call.
    KeyReused,
    /// Nothing was wrong with it: it may be done another time, or on another node.
    Unavailable,
    /// It tried to insert or update while the node is short of memory or disk space.
    NoSpace,
    /// The node lost its majority before it learnt whether the call was committed.
    OutcomeUnknown,
}

/// The parameter that failed validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidParameter {
    pub name: String,
    /// The zero-based position.
    pub position: usize,
}

/// Why a call failed. The call has changed nothing, unless its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    pub parameter: Option<InvalidParameter>,
    /// The reason, without the parameter's name.
    pub text: String,
}

/// A call that failed: the handle it came with, and why.
pub type FailedCall = (i64, Failure);

impl Failure {
    pub fn new(kind: FailureKind, text: impl Into<String>) -> Failure {
        Failure { kind, parameter: None, text: text.into() }
    }

    /// Creates the failure of a write that is rejected because of `shortage`.
    pub fn no_space(shortage: &str) -> Failure {
        let remedy = "delete rows, shorten a TTL, drop a table or add capacity";
        Failure::new(FailureKind::NoSpace, format!("writes are refused for now: {shortage}; {remedy}"))
    }

    /// Why a transaction was rolled back. `catalog`: names its tables.
    pub fn of(abort: Abort, catalog: &Catalog) -> Failure {
        match abort {
            Abort::User(text) => Failure::new(FailureKind::Aborted, text),
            Abort::Parameter(ParameterError::Value { name, position, reason }) => Failure {
                kind: FailureKind::Parameter,
                parameter: Some(InvalidParameter { name, position }),
                text: reason,
            },
            Abort::Parameter(error) => Failure::new(FailureKind::Parameter, error.to_string()),
            Abort::Write(WriteError::NoSpace) => Failure::new(FailureKind::NoSpace, abort.to_string()),
            Abort::Write(error) => Failure::new(FailureKind::Constraint, error.message(catalog)),
            Abort::Row(text) => Failure::new(FailureKind::Constraint, text),
            Abort::Statement(text) => Failure::new(FailureKind::Statement, text),
            Abort::Interrupted(text) => Failure::new(FailureKind::Interrupted, text),
            Abort::Internal(_) => Failure::new(FailureKind::Internal, abort.to_string()),
        }
    }

    /// The text that VoltDB's clients know: the kind, then the reason. Most dead letters have it, too.
    pub fn voltdb_text(&self) -> String {
        let kind = match self.kind {
            FailureKind::Aborted => "USER ABORT",
            FailureKind::Parameter => "PARAMETER ERROR",
            FailureKind::Constraint => "CONSTRAINT VIOLATION",
            FailureKind::Statement => "SQL ERROR",
            FailureKind::Interrupted => "TRANSACTION INTERRUPTED",
            FailureKind::Internal => "UNEXPECTED FAILURE",
            FailureKind::KeyReused
            | FailureKind::NoSpace
            | FailureKind::Unavailable
            | FailureKind::OutcomeUnknown => {
                return self.text.clone();
            }
        };
        format!("VOLTDB ERROR: {kind}\n  {self}")
    }
}

/// The reason, for people.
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
    fn a_failure_is_told_as_voltdb_does() {
        let catalog = builtin::catalog();
        let check = |abort: Abort, expected: &str| {
            assert_eq!(Failure::of(abort, &catalog).voltdb_text(), format!("VOLTDB ERROR: {expected}"));
        };
        check(Abort::user("no such card"), "USER ABORT\n  no such card");
        let wrong = ParameterError::value("card_id", 0, "must not be NULL".to_string());
        check(wrong.into(), "PARAMETER ERROR\n  parameter card_id (position 0): must not be NULL");
        let count = ParameterError::count("TopUp", 2, 1);
        check(count.into(), "PARAMETER ERROR\n  procedure TopUp takes 2 parameters, 1 were given");
        check(Abort::Row("too long".to_string()), "CONSTRAINT VIOLATION\n  too long");
        check(Abort::Interrupted("late".to_string()), "TRANSACTION INTERRUPTED\n  late");
        check(Abort::Internal("a panic".to_string()), "UNEXPECTED FAILURE\n  internal error: a panic");
        let busy = Failure::new(FailureKind::Unavailable, "please try again");
        assert_eq!(busy.voltdb_text(), "please try again");
    }
}
