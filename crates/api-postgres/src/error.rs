//! Errors reported to clients, and their SQLSTATE codes.

use tollgate_services::sql::Diagnostic;
use tollgate_sys::memory_pool::OutOfMemory;

/// A SQLSTATE code from appendix A of the PostgreSQL manual.
pub(crate) type Code = &'static str;

pub(crate) mod code {
    use super::Code;

    pub(crate) const WARNING: Code = "01000";
    pub(crate) const PROTOCOL_VIOLATION: Code = "08P01";
    pub(crate) const NOT_SUPPORTED: Code = "0A000";
    pub(crate) const DATA_EXCEPTION: Code = "22000";
    pub(crate) const OUT_OF_RANGE: Code = "22003";
    pub(crate) const NOT_UTF8: Code = "22021";
    pub(crate) const INVALID_VALUE: Code = "22023";
    pub(crate) const INVALID_BINARY: Code = "22P03";
    pub(crate) const BAD_COPY_FORMAT: Code = "22P04";
    pub(crate) const CONSTRAINT_VIOLATION: Code = "23000";
    pub(crate) const ACTIVE_TRANSACTION: Code = "25001";
    pub(crate) const OBJECT_IN_USE: Code = "55006";
    pub(crate) const READ_ONLY_TRANSACTION: Code = "25006";
    pub(crate) const NO_TRANSACTION: Code = "25P01";
    pub(crate) const FAILED_TRANSACTION: Code = "25P02";
    pub(crate) const UNKNOWN_STATEMENT: Code = "26000";
    pub(crate) const INVALID_AUTHORIZATION: Code = "28000";
    pub(crate) const INVALID_PASSWORD: Code = "28P01";
    pub(crate) const UNKNOWN_CURSOR: Code = "34000";
    pub(crate) const UNKNOWN_SAVEPOINT: Code = "3B001";
    pub(crate) const COMPLETION_UNKNOWN: Code = "40003";
    pub(crate) const INSUFFICIENT_PRIVILEGE: Code = "42501";
    pub(crate) const SYNTAX: Code = "42601";
    pub(crate) const UNKNOWN_COLUMN: Code = "42703";
    pub(crate) const UNKNOWN_OBJECT: Code = "42704";
    pub(crate) const DUPLICATE_CURSOR: Code = "42P03";
    pub(crate) const DUPLICATE_STATEMENT: Code = "42P05";
    pub(crate) const INSUFFICIENT_RESOURCES: Code = "53000";
    pub(crate) const OUT_OF_MEMORY: Code = "53200";
    pub(crate) const TOO_MANY_CONNECTIONS: Code = "53300";
    pub(crate) const LIMIT_EXCEEDED: Code = "54000";
    pub(crate) const FIXED_SETTING: Code = "55P02";
    pub(crate) const QUERY_CANCELED: Code = "57014";
    pub(crate) const SHUTDOWN: Code = "57P01";
    pub(crate) const CANNOT_CONNECT_NOW: Code = "57P03";
    pub(crate) const INTERNAL: Code = "XX000";
}

/// The contents of an `ErrorResponse` message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("{message}")]
pub struct Error {
    pub(crate) code: std::borrow::Cow<'static, str>,
    pub(crate) message: String,
    /// One-based character position in the client's query string.
    pub(crate) position: Option<usize>,
    /// Further fields of the message, such as the hint, each with its type byte.
    pub(crate) fields: Vec<(u8, String)>,
    /// Whether the connection is closed after this error.
    pub(crate) is_fatal: bool,
    /// Whether a running procedure raised this error, in which case it can have any code.
    pub(crate) is_from_procedure: bool,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(code: &str, message: impl Into<String>) -> Error {
        Error {
            code: code.to_string().into(),
            message: message.into(),
            position: None,
            fields: Vec::new(),
            is_fatal: false,
            is_from_procedure: false,
        }
    }

    pub(crate) fn fatal(code: Code, message: impl Into<String>) -> Error {
        Error { is_fatal: true, ..Error::new(code, message) }
    }

    /// Shifts the error position by `characters`, making it relative to the enclosing query string.
    pub(crate) fn offset_by(self, characters: usize) -> Error {
        Error { position: self.position.map(|position| position + characters), ..self }
    }
}

impl From<tollgate_sql::SqlError> for Error {
    fn from(error: tollgate_sql::SqlError) -> Error {
        Error { code: error.sqlstate().to_string().into(), ..Error::new(code::INTERNAL, error.message) }
    }
}

impl From<Diagnostic> for Error {
    fn from(Diagnostic { sqlstate, message, detail, hint, context, .. }: Diagnostic) -> Error {
        let fields = [(b'D', detail), (b'H', hint), (b'W', context)];
        let fields = fields.into_iter().filter_map(|(field, text)| Some((field, text?))).collect();
        Error {
            code: sqlstate.into(),
            fields,
            is_from_procedure: true,
            ..Error::new(code::INTERNAL, message)
        }
    }
}

impl From<OutOfMemory> for Error {
    fn from(error: OutOfMemory) -> Error {
        Error::new(code::OUT_OF_MEMORY, error.to_string())
    }
}
