//! How rows become the bytes of messages, and the bytes of messages the parameters of a procedure: CSV, JSON
//! and Avro. Pure; never knows the protocol that carries the messages, sockets, or what time it is.
//!
//! In reading order: `topic_identity`, what a topic is known by; [`options`], its properties; [`encoder`],
//! the way out, over `cells`, a row's columns; [`decoder`], the way in, over `parameter`, text as a typed
//! parameter; then each format's own module, `csv`, `json` and [`avro`], with a writer and a reader.
//! [`columnar`] is apart from them: many rows at once, as Parquet or Arrow; so is `result_text`, a query's
//! answer as CSV or JSON.
//!
//! What the formats have in common:
//! - NULL is an empty unquoted field in CSV (or the text of `config.csv.null`), `null` in JSON;
//! - TIMESTAMP is `yyyy-MM-dd HH:mm:ss.ffffff`, UTC; when read, fewer places, a `T`, a `Z` at the end, or
//!   microseconds since 1970 as an integer do as well;
//! - VARBINARY is upper-case hexadecimal in CSV and in JSON, `bytes` in Avro;
//! - DECIMAL has all its twelve places;
//! - hidden columns never leave.

pub(crate) mod avro;
mod cells;
pub mod columnar;
mod csv;
pub(crate) mod decoder;
pub(crate) mod encoder;
pub(crate) mod error;
pub(crate) mod json;
pub(crate) mod options;
mod parameter;
pub(crate) mod result_text;
mod text;
pub mod topic_identity;
pub(crate) mod url;

#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use decoder::Decoder;
pub(crate) use encoder::Encoder;
pub(crate) use error::{DecodeError, FormatError};
pub(crate) use options::{Format, Options};
