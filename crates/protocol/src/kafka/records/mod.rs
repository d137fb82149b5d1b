//! Kafka record batches (format version 2), the payload of Produce requests and Fetch responses.
//!
//! [`Batches`] and [`Records`] decode batches, and [`BatchWriter`] builds them. Input is untrusted: checksums
//! are verified before parsing, lengths are checked before allocating, and decompressed sizes are limited.
//!
//! The layout follows the "Record Batch" and "Record" sections of the Apache Kafka documentation.

mod batch;
mod compress;
mod cursor;
mod error;
mod lz4;
mod record;
pub mod retain;
mod write;

#[cfg(test)]
mod tests;

pub use batch::{Batch, BatchHeader, Batches};
pub use compress::Compression;
pub use error::{RecordsError, RecordsErrorKind};
pub use record::{Record, RecordHeader, RecordRef, Records};
pub use retain::{Retained, retain};
pub use write::{BatchWriter, NewRecord, Producer, set_log_position};
