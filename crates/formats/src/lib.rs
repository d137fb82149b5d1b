//! Encodes rows as records and decodes records into procedure parameters.
//!
//! A topic's options select CSV, JSON, Avro or Protobuf for its encoder and decoder. [`schema`] serves the
//! schema registry, [`columnar`] handles Parquet and Arrow, and [`result_text`] renders query results.
//!
//! The formats share these conventions:
//! - NULL is an empty unquoted field in CSV (or the text of `config.csv.null`) and `null` in JSON.
//! - TIMESTAMP is written as `yyyy-MM-dd HH:mm:ss.ffffff` in UTC. Input may have fewer fractional digits, a
//!   `T` separator or a `Z` suffix, or be an integer of microseconds since 1970.
//! - VARBINARY is uppercase hexadecimal in CSV and JSON, and `bytes` in Avro.
//! - DECIMAL is written with all twelve fractional digits.
//! - Hidden columns are never written.

mod avro;
mod cells;
pub mod columnar;
pub mod csv;
mod decoder;
mod encoder;
mod error;
mod framed;
mod item;
mod json;
mod options;
mod parameter;
#[cfg_attr(not(feature = "protobuf"), path = "protobuf/disabled.rs")]
mod protobuf;
pub mod result_text;
pub mod schema;
mod selection;
mod text;
pub mod topic_identity;

#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod tests;

pub use decoder::{Decoder, Member};
pub use encoder::Encoder;
pub use error::{DecodeError, FormatError, InvalidSchema};
pub use framed::{SchemaId, WriterSchema, split_header};
pub use item::decimal_text;
pub use options::{Format, Options};
pub use selection::{DeclaredFields, SchemaFields};
