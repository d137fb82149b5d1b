//! What is wrong with a statement, and where. It never knows how a front end words that.

use sqlparser::tokenizer::Span;
use std::fmt;
use tollgate_schema::{
    ddl::Position,
    value::{ArithmeticError, ConvertError},
};

/// A statement that can't be planned, or a computation that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    pub kind: ErrorKind,
    /// Where in the text, if that is known.
    pub position: Option<Position>,
    pub message: String,
}

/// What kind of thing is wrong, for front ends whose clients want a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The text is no statement, or its parts do not fit each other.
    Syntax,
    UnknownTable,
    UnknownColumn,
    UnknownFunction,
    /// Types do not fit.
    Type,
    /// It is SQL that this server does not run.
    Unsupported,
    /// A value can't be converted, or is out of range.
    Value,
    DivisionByZero,
    /// A row would break a rule of its table.
    Constraint(Constraint),
    /// The statement is too large, or needs too much.
    Limit,
    /// Other requests hold the memory that the statement needs, so a retry may succeed.
    Busy,
    /// The statement ran out of time, or its caller ended it.
    Cancellation,
    /// Others changed rows or the schema meanwhile; the same statement may succeed now.
    Conflict,
}

/// The rule that a row would break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Constraint {
    Unique,
    NotNull,
    /// A view can't count it, or it belongs to another partition.
    Other,
}

impl SqlError {
    /// An error without a place.
    #[cold]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> SqlError {
        SqlError { kind, position: None, message: message.into() }
    }

    /// A value that a function or a conversion can't take.
    #[cold]
    pub fn value(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorKind::Value, message)
    }

    pub(crate) fn syntax(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorKind::Syntax, message)
    }

    /// `what` is the subject of "is not supported".
    pub(crate) fn unsupported(what: impl fmt::Display) -> SqlError {
        SqlError::new(ErrorKind::Unsupported, format!("{what} is not supported"))
    }

    /// Gives it a place, unless it has one. The parser gives line 0 to what it has no place for.
    pub(crate) fn at(mut self, span: Span) -> SqlError {
        let (line, column) = (span.start.line as u32, span.start.column as u32);
        self.position = self.position.or((line > 0).then_some(Position { line, column }));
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

pub(crate) type Result<T> = std::result::Result<T, SqlError>;
