//! Why a text is no expression.

use std::fmt;

/// What is wrong with an expression, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpressionError {
    /// Byte offset in the text; its length when something is missing at the end.
    pub at: usize,
    /// Says what to write instead where that can be known.
    pub message: String,
}

impl ExpressionError {
    pub fn new(at: usize, message: impl Into<String>) -> ExpressionError {
        ExpressionError { at, message: message.into() }
    }
}

impl fmt::Display for ExpressionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at byte {}: {}", self.at, self.message)
    }
}

impl std::error::Error for ExpressionError {}
