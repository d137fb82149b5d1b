//! Errors from encoding and decoding Kafka messages.

use thiserror::Error;

/// A malformed or unencodable message. `field` has the form `Struct.field`, using Kafka's message
/// definitions.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProtocolError {
    #[error("{field}: expected {needed} bytes, found {left}")]
    Truncated { field: &'static str, needed: usize, left: usize },
    #[error("{field}: {count} elements do not fit in the remaining {left} bytes")]
    Count { field: &'static str, count: usize, left: usize },
    #[error("{field}: the message has more than {max} elements")]
    Elements { field: &'static str, max: usize },
    #[error("{field}: invalid value {value}")]
    Value { field: &'static str, value: i64 },
    #[error("{field}: must not be null")]
    Null { field: &'static str },
    #[error("{field}: not valid UTF-8")]
    Text { field: &'static str },
    #[error("{field}: varint exceeds 32 bits")]
    VariableLength { field: &'static str },
    /// A length does not fit in its prefix. Occurs only when encoding.
    #[error("{field}: length {length} is too large to encode")]
    TooLong { field: &'static str, length: usize },
    /// The response type does not match the request. Occurs only when encoding.
    #[error("expected a {expected:?} response, got {written:?}")]
    OtherApi { written: super::ApiKey, expected: super::ApiKey },
}
