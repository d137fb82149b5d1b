//! Avro schemas and records. The `apache-avro` library parses, decodes and encodes them. These modules add
//! the limits that untrusted input needs, and the parts of a schema registry that the library lacks.

mod compatibility;
mod default;
mod normalize;
mod read;
mod schema;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use compatibility::incompatibilities;
pub(crate) use default::check_defaults;
pub(crate) use normalize::normalize_schema;
pub(crate) use read::Reader;
pub(crate) use schema::Schema;
pub(crate) use write::AvroWriter;
