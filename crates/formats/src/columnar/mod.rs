//! Rows by columns, as analysts' tools want them: Parquet files and Arrow's IPC stream.
//!
//! In reading order: `batch`, rows turned into columns, which both writers take; `writer`, what callers use,
//! or `result_set` for them; `arrow` and `parquet_write`, the two formats; `parquet_read`, other programs'
//! files as our values.
//!
//! Every column may be NULL, whatever its table says, so that files from before and after a change of the
//! table agree. It never knows: where the bytes go or come from.

mod arrow;
mod batch;
mod parquet_read;
mod parquet_write;
mod result_set;
#[cfg(test)]
mod tests;
mod writer;

pub use batch::{Field, FieldType};
pub use parquet_read::ParquetReader;
pub use result_set::write_result_set;
pub use writer::{ColumnarFormat, ColumnarWriter, StoredColumns};

/// Why rows are not written or read.
#[derive(Debug, thiserror::Error)]
pub enum ColumnarError {
    #[error("column {name}: {reason}")]
    Column { name: String, reason: String },
    #[error("a row has {got} values for {expected} columns")]
    Width { got: usize, expected: usize },
    #[error("the file is no Parquet, or is damaged: {0}")]
    Damage(String),
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
