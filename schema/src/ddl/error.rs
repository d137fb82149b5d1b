//! DDL errors and warnings, with their source positions.

use crate::{catalog::TableId, value::ConvertError};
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
    pub kind: DdlErrorKind,
    pub line: u32,
    pub column: u32,
    pub message: String,
}

/// The result of parsing or checking DDL.
pub type Result<T, E = DdlError> = std::result::Result<T, E>;

impl DdlError {
    /// Creates an error of the general kind [`DdlErrorKind::InvalidDefinition`].
    pub fn at(position: Position, message: impl Into<String>) -> DdlError {
        DdlErrorKind::InvalidDefinition.at(position, message)
    }

    /// Creates the error for a literal that cannot be converted to the required type.
    pub(super) fn conversion(position: Position, error: &ConvertError) -> DdlError {
        let kind = match error {
            ConvertError::OutOfRange { .. }
            | ConvertError::Overflow { .. }
            | ConvertError::Inexact { .. } => DdlErrorKind::OutOfRange,
            ConvertError::TooLong { .. } | ConvertError::Unsupported { .. } => {
                DdlErrorKind::InvalidDefinition
            }
            _ => DdlErrorKind::InvalidText,
        };

        kind.at(position, error.to_string())
    }
}

/// The category of a [`DdlError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DdlErrorKind {
    Syntax,
    Unsupported,
    /// A table, stream, view or index has the name. Contains its table ID, if it has one.
    DuplicateRelation(Option<TableId>),
    DuplicateColumn,
    DuplicateProcedure,
    DuplicateObject,
    /// A property that can be defined only once, such as the primary key, is defined again.
    Redefinition,
    UnknownTable,
    UnknownColumn,
    UnknownProcedure,
    UnknownObject,
    DependentObjects,
    NotNullViolation,
    OutOfRange,
    InvalidText,
    InvalidDefinition,
}

impl DdlErrorKind {
    pub(super) fn at(self, position: Position, message: impl Into<String>) -> DdlError {
        DdlError { kind: self, line: position.line, column: position.column, message: message.into() }
    }

    /// Returns whether the statement conflicts with an existing definition.
    pub fn is_conflict(self) -> bool {
        matches!(
            self,
            Self::DuplicateRelation(_)
                | Self::DuplicateColumn
                | Self::DuplicateProcedure
                | Self::DuplicateObject
                | Self::Redefinition
        )
    }

    /// Returns the code from appendix A of the PostgreSQL manual.
    pub fn sqlstate(self) -> &'static str {
        match self {
            Self::Syntax => "42601",
            Self::Unsupported => "0A000",
            Self::DuplicateRelation(_) => "42P07",
            Self::DuplicateColumn => "42701",
            Self::DuplicateProcedure => "42723",
            Self::DuplicateObject => "42710",
            Self::UnknownTable => "42P01",
            Self::UnknownColumn => "42703",
            Self::UnknownProcedure => "42883",
            Self::UnknownObject => "42704",
            Self::DependentObjects => "2BP01",
            Self::NotNullViolation => "23502",
            Self::OutOfRange => "22003",
            Self::InvalidText => "22P02",
            Self::Redefinition | Self::InvalidDefinition => "42P17",
        }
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
