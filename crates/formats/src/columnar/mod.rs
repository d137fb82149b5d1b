//! Columnar formats: Parquet files and Arrow IPC streams.
//!
//! [`ColumnarWriter`] and [`write_result_set`] write either format, and [`ParquetReader`] reads Parquet. All
//! columns are written as nullable, so that files remain compatible across schema changes.

mod arrow_read;
mod batch;
mod dataset;
mod parquet_guard;
mod parquet_read;
mod result_set;
#[cfg(test)]
mod tests;
mod writer;

pub use arrow_read::ArrowReader;
pub use batch::{Field, FieldType};
pub use dataset::{DatasetWriter, RowGroup};
pub use parquet_read::ParquetReader;
pub use result_set::write_result_set;
pub use writer::{ColumnarFormat, ColumnarWriter, StoredColumns};

/// An error from reading or writing a columnar file.
#[derive(Debug, thiserror::Error)]
pub enum ColumnarError {
    #[error("column {name}: {reason}")]
    Column { name: String, reason: String },
    #[error("a row has {got} values for {expected} columns")]
    Width { got: usize, expected: usize },
    #[error("invalid or corrupt Parquet file: {0}")]
    Corrupt(String),
    #[error(transparent)]
    Arrow(#[from] arrow_schema::ArrowError),
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
