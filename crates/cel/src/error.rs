//! The error type for expression compilation.

use std::fmt;

/// The end of the message for a name whose own definition was rejected.
pub const INVALID_DEFINITION: &str = "` has an error";

/// A syntax, name or type error in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpressionError {
    /// The byte offset in the source. For an unexpected end of input, this is the source length.
    pub at: usize,
    /// The description of the problem, with a suggested fix where possible.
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
