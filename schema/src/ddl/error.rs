//! DDL errors and warnings, with their source positions.

use std::fmt;

/// A one-based line and column. Columns are counted in characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: u32,
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// A syntax or validation error in a DDL script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct DdlError {
    pub line: u32,
    pub column: u32,
    pub message: String,
}

impl DdlError {
    pub(super) fn at(position: Position, message: impl Into<String>) -> DdlError {
        DdlError { line: position.line, column: position.column, message: message.into() }
    }
}

/// A warning that part of a DDL script is ignored or is not applied exactly as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DdlWarning {
    pub at: Position,
    pub message: String,
}

impl fmt::Display for DdlWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.at, self.message)
    }
}
