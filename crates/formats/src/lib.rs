//! Encodes rows as records and decodes records into procedure parameters.
//!
//! A topic's options select CSV, JSON or [`avro`] for its encoder and decoder. [`columnar`] handles Parquet
//! and Arrow, and [`result_text`] renders query results as CSV or JSON.
//!
//! The formats share these conventions:
//! - NULL is an empty unquoted field in CSV (or the text of `config.csv.null`) and `null` in JSON.
//! - TIMESTAMP is written as `yyyy-MM-dd HH:mm:ss.ffffff` in UTC. Input may have fewer fractional digits, a
//!   `T` separator or a `Z` suffix, or be an integer of microseconds since 1970.
//! - VARBINARY is uppercase hexadecimal in CSV and JSON, and `bytes` in Avro.
//! - DECIMAL is written with all twelve fractional digits.
//! - Hidden columns are never written.

pub mod avro;
mod cells;
pub mod columnar;
mod csv;
mod decoder;
mod encoder;
mod error;
mod json;
mod options;
mod parameter;
pub mod result_text;
mod text;
pub mod topic_identity;
pub mod url;

#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod tests;

pub use decoder::Decoder;
pub use encoder::Encoder;
pub use error::{DecodeError, FormatError};
pub use options::{Format, Options};
