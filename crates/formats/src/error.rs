//! Errors in topic properties, schemas and individual messages.

use crate::SchemaId;

/// An invalid topic declaration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("property {name}: unknown property")]
    UnknownProperty { name: String },
    #[error("property {name}: not supported ({reason})")]
    Unsupported { name: String, reason: &'static str },
    #[error("property {name}: expected {expected}, found {value:?}")]
    Value { name: String, value: String, expected: &'static str },
    #[error("property {name}: specified more than once")]
    Duplicate { name: String },
    #[error("property {name}: {table} has no column {column}")]
    NoColumn { name: &'static str, table: String, column: String },
    #[error("{table}: {count} values exceed the limit of {max} per message")]
    TooMany { table: String, count: usize, max: usize },
    #[error("schema: {0}")]
    Schema(String),
    /// A format that was left out of this build.
    #[error("{0}")]
    Unavailable(String),
    #[error("Protobuf is supported only for incoming records; set consumer.format to csv, json or avro")]
    ProtobufOutput,
}

/// The reason why an Avro, Protobuf or JSON schema is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(pub String);

/// An error from decoding a message into parameters. Positions are zero-based, as in procedure call errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("value: expected {expected} parameters, but the message has no value")]
    NoValue { expected: usize },
    #[error("key: expected parameter {name} (position {position}), but the message has no key")]
    NoKey { name: String, position: usize },
    #[error("parameter {name} (position {position}): {reason}")]
    Parameter { name: String, position: usize, reason: String },
    #[error("parameter {name} (position {position}): missing from the value, which has {got} fields")]
    Missing { name: String, position: usize, got: usize },
    #[error("value: too many fields; expected {expected}, ending with {last}")]
    Extra { expected: usize, last: String },
    #[error("value: unknown parameter {name:?}")]
    UnknownName { name: String },
    #[error("value: parameter {name} (position {position}) is specified more than once")]
    Duplicate { name: String, position: usize },
    /// An invalid field in a policy event. It is reported by the JSON member name that the producer used.
    #[error("{member}: {reason}")]
    Member { member: String, reason: String },
    #[error("value: {reason}")]
    Malformed { reason: String },
    /// A schema ID that the decoder has not seen. Add the schema to the decoder and retry.
    #[error("value: unknown schema ID {id}")]
    UnknownSchema { id: SchemaId },
}
