//! The error type for expression compilation.

use std::fmt;

/// The category of an [`ExpressionError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpressionErrorKind {
    UnknownName,
    /// The expression uses a name whose own definition was rejected.
    InvalidDefinition,
    Other,
}

/// A syntax, name or type error in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpressionError {
    pub kind: ExpressionErrorKind,
    /// The byte offset in the source. For an unexpected end of input, this is the source length.
    pub at: usize,
    /// The description of the problem, with a suggested fix where possible.
    pub message: String,
}

impl ExpressionError {
    pub fn new(at: usize, message: impl Into<String>) -> ExpressionError {
        ExpressionError { kind: ExpressionErrorKind::Other, at, message: message.into() }
    }

    pub(crate) fn with_kind(self, kind: ExpressionErrorKind) -> ExpressionError {
        ExpressionError { kind, ..self }
    }
}

impl fmt::Display for ExpressionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at byte {}: {}", self.at, self.message)
    }
}

impl std::error::Error for ExpressionError {}
