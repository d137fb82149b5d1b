//! Avro schemas and records, following version 1.12 of the Apache Avro specification.
//!
//! Messages use the Confluent wire format: a zero byte, a 4-byte schema ID and one record. Only flat records
//! can be encoded and decoded, but any schema can be parsed, normalized and checked for compatibility.

mod bytes;
mod compatibility;
mod default;
mod normalize;
mod read;
pub mod schema;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use compatibility::incompatibilities;
pub use compatibility::{Comparisons, Incompatibility};
pub use normalize::normalize_schema;
pub(crate) use read::AvroReader;
pub use schema::Schema;
pub(crate) use write::AvroWriter;
