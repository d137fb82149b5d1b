//! SQL errors, with a protocol-independent category and a source position.

use sqlparser::tokenizer::Span;
use std::fmt;
use tollgate_schema::{
    ddl::Position,
    lexer::{SyntaxError, Token},
    value::{ArithmeticError, ConvertError},
};
use tollgate_storage::tier::DiskError;

/// An error from parsing, planning or executing a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    pub kind: ErrorKind,
    /// Position in the SQL text, if known.
    pub position: Option<Position>,
    pub message: String,
    /// The SQLSTATE, if it is more specific than `kind`. See [`SqlError::sqlstate`].
    pub state: Option<[u8; 5]>,
}

/// The error category, which front ends map to protocol error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The statement is malformed or semantically invalid.
    Syntax,
    UnknownTable,
    UnknownColumn,
    UnknownFunction,
    /// A type mismatch.
    Type,
    /// Valid SQL that Tollgate does not support.
    Unsupported,
    /// A value is invalid or out of range.
    Value,
    DivisionByZero,
    /// A constraint violation.
    Constraint(Constraint),
    /// The statement exceeds a size or resource limit.
    Limit,
    /// Other requests hold the memory that the statement needs, or a disk read failed. A retry may succeed.
    Busy,
    /// The statement timed out or was canceled.
    Cancellation,
    /// Rows or the schema changed concurrently. A retry may succeed.
    Conflict,
}

/// The kind of constraint that a row violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Constraint {
    Unique,
    NotNull,
    /// The row cannot be applied to a materialized view, or belongs to another partition.
    Other,
}

/// The default SQLSTATE of each kind. The first kind of a class also covers the other codes of that class.
const STATES: &[(ErrorKind, &str)] = &[
    (ErrorKind::Unsupported, "0A000"),
    (ErrorKind::Value, "22000"),
    (ErrorKind::DivisionByZero, "22012"),
    (ErrorKind::Constraint(Constraint::Other), "23000"),
    (ErrorKind::Constraint(Constraint::NotNull), "23502"),
    (ErrorKind::Constraint(Constraint::Unique), "23505"),
    (ErrorKind::Conflict, "40001"),
    (ErrorKind::Type, "42804"),
    (ErrorKind::Syntax, "42601"),
    (ErrorKind::UnknownColumn, "42703"),
    (ErrorKind::UnknownFunction, "42883"),
    (ErrorKind::UnknownTable, "42P01"),
    (ErrorKind::Busy, "53000"),
    (ErrorKind::Limit, "54000"),
    (ErrorKind::Cancellation, "57014"),
];

impl SqlError {
    /// Creates an error without a position.
    #[cold]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> SqlError {
        SqlError { kind, position: None, message: message.into(), state: None }
    }

    /// Creates an error with a SQLSTATE from appendix A of the PostgreSQL manual.
    #[cold]
    pub fn coded(state: &str, message: impl Into<String>) -> SqlError {
        let exact = STATES.iter().find(|(_, known)| *known == state);
        let similar = exact.or_else(|| STATES.iter().find(|(_, known)| known.get(..2) == state.get(..2)));
        SqlError::new(similar.map_or(ErrorKind::Value, |(kind, _)| *kind), message).with_state(state)
    }

    /// Sets the SQLSTATE, which has five characters.
    pub fn with_state(self, state: &str) -> SqlError {
        SqlError { state: state.as_bytes().try_into().ok(), ..self }
    }

    /// Returns the SQLSTATE that was set, or else the default for the error's kind.
    pub fn sqlstate(&self) -> &str {
        let exact = self.state.as_ref().and_then(|state| str::from_utf8(state).ok());
        let default = STATES.iter().find(|(kind, _)| *kind == self.kind).map(|(_, state)| *state);
        exact.or(default).unwrap_or("XX000")
    }

    /// Creates an error for an invalid input to a function or conversion.
    #[cold]
    pub fn value(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorKind::Value, message)
    }

    /// Creates an error for a malformed or invalid statement.
    pub fn syntax(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorKind::Syntax, message)
    }

    /// Creates the error "`feature` is not supported".
    pub fn unsupported(feature: impl fmt::Display) -> SqlError {
        SqlError::new(ErrorKind::Unsupported, format!("{feature} is not supported"))
    }

    /// Prefixes the message with the row, line or statement in which the error occurred.
    #[cold]
    pub fn within(self, location: impl fmt::Display) -> SqlError {
        SqlError { message: format!("{location}: {}", self.message), ..self }
    }

    /// Sets the position unless one is already set. Ignores spans at line 0, which the parser uses for
    /// unknown positions.
    pub fn at(mut self, span: Span) -> SqlError {
        let line = span.start.line as u32;
        let column = span.start.column as u32;
        if self.position.is_none() && line > 0 {
            self.position = Some(Position { line, column });
        }
        self
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "{position}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for SqlError {}

impl SyntaxError for SqlError {
    fn at_token(token: Token<'_>, message: String) -> SqlError {
        SqlError { position: Some(token.at), ..SqlError::syntax(message) }
    }
}

impl From<DiskError> for SqlError {
    fn from(error: DiskError) -> SqlError {
        SqlError::new(ErrorKind::Busy, error.to_string())
    }
}

impl From<ConvertError> for SqlError {
    fn from(error: ConvertError) -> SqlError {
        SqlError::value(error.to_string())
    }
}

impl From<ArithmeticError> for SqlError {
    fn from(error: ArithmeticError) -> SqlError {
        let is_zero = error == ArithmeticError::DividedByZero;
        SqlError::new(if is_zero { ErrorKind::DivisionByZero } else { ErrorKind::Value }, error.to_string())
    }
}

/// The result of parsing, planning or executing SQL.
pub type Result<T> = std::result::Result<T, SqlError>;
