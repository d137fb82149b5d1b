//! Buffers rows and writes them in batches, as Arrow or Parquet.

use super::{
    ColumnarError, Field, arrow,
    batch::ColumnValues,
    parquet_write::{self, ParquetFile},
};
use crate::cells::{Cell, Cells, Column};
use std::io::Write;
use tollgate_schema::{catalog::TableDef, row::RowRef, value::Value};

/// The maximum row count of an Arrow batch or Parquet row group. It is close to DuckDB's default, and lets
/// readers process a large file in parallel.
const BATCH_ROWS: usize = 128 << 10;
const BATCH_BYTES: usize = 32 << 20;

/// The output format of a [`ColumnarWriter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnarFormat {
    /// An uncompressed IPC stream.
    Arrow,
    /// Parquet with Snappy compression, which all readers support.
    Parquet,
}

/// A writer for one file. It must be discarded after an error.
pub struct ColumnarWriter<W: Write + Send> {
    output: Output<W>,
    columns: Vec<ColumnValues>,
    /// The number of rows in the current batch.
    rows: usize,
    variable_bytes: usize,
    batch_rows: usize,
}

enum Output<W: Write + Send> {
    Arrow(W),
    Parquet(Box<ParquetFile<W>>),
}

/// Accessors for the visible columns of a table or stream, which read directly from stored rows.
pub struct StoredColumns(Vec<Column>);

impl StoredColumns {
    pub fn of(table: &TableDef) -> StoredColumns {
        StoredColumns((0..table.visible().len()).map(|position| Column::new(table, position)).collect())
    }

    /// Returns the fields with lowercase names, following the convention of data lake catalogs.
    pub fn fields(&self) -> impl Iterator<Item = Field> {
        self.0.iter().map(|column| Field::new(column.name.to_lowercase(), column.column_type))
    }
}

impl<W: Write + Send> ColumnarWriter<W> {
    /// Starts a file. Duplicate column names get a numeric suffix, because readers would otherwise reject the
    /// file or drop a column.
    pub fn new(
        format: ColumnarFormat,
        fields: impl IntoIterator<Item = Field>,
        mut out: W,
    ) -> Result<ColumnarWriter<W>, ColumnarError> {
        let fields = with_distinct_names(fields);
        let output = match format {
            ColumnarFormat::Arrow => {
                arrow::write_schema(&fields, &mut out)?;
                Output::Arrow(out)
            }
            ColumnarFormat::Parquet => Output::Parquet(Box::new(parquet_write::begin(&fields, out)?)),
        };
        let row_bytes: usize = fields.iter().map(|field| field.field_type.width().unwrap_or(4)).sum();
        let batch_rows = BATCH_ROWS.min(BATCH_BYTES / row_bytes.max(1));
        let columns = fields.into_iter().map(ColumnValues::new).collect();
        Ok(ColumnarWriter { output, columns, rows: 0, variable_bytes: 0, batch_rows })
    }

    /// Adds a row of values.
    pub fn push_values(&mut self, row: &[Value]) -> Result<(), ColumnarError> {
        self.check_width(row.len())?;
        for (position, value) in row.iter().enumerate() {
            self.push(position, cell_of(value))?;
        }
        self.end_row()
    }

    /// Adds a stored row, followed by the values in `extra`.
    pub fn push_stored(
        &mut self,
        columns: &StoredColumns,
        row: RowRef<'_>,
        extra: &[Value],
    ) -> Result<(), ColumnarError> {
        self.check_width(columns.0.len() + extra.len())?;
        let mut cells = Cells::new(row);
        for (position, column) in columns.0.iter().enumerate() {
            self.push(position, cells.read(column))?;
        }
        for (position, value) in extra.iter().enumerate() {
            self.push(columns.0.len() + position, cell_of(value))?;
        }
        self.end_row()
    }

    /// Writes the remaining rows and the footer, and returns the flushed output.
    pub fn finish(mut self) -> Result<W, ColumnarError> {
        if self.rows > 0 {
            self.write_batch()?;
        }
        let mut out = match self.output {
            Output::Arrow(mut out) => arrow::write_end(&mut out).map(|()| out)?,
            Output::Parquet(file) => file.into_inner()?,
        };
        out.flush()?;
        Ok(out)
    }

    pub(super) fn check_width(&self, got: usize) -> Result<(), ColumnarError> {
        let expected = self.columns.len();
        if got == expected { Ok(()) } else { Err(ColumnarError::Width { got, expected }) }
    }

    #[inline]
    pub(super) fn push(&mut self, position: usize, cell: Cell<'_>) -> Result<(), ColumnarError> {
        if let Cell::Text(bytes) | Cell::Binary(bytes) = cell {
            self.variable_bytes += bytes.len();
        }
        self.columns[position].push(cell)
    }

    pub(super) fn end_row(&mut self) -> Result<(), ColumnarError> {
        self.rows += 1;
        let is_full = self.rows >= self.batch_rows || self.variable_bytes >= BATCH_BYTES;
        if is_full { self.write_batch() } else { Ok(()) }
    }

    fn write_batch(&mut self) -> Result<(), ColumnarError> {
        match &mut self.output {
            Output::Arrow(out) => arrow::write_batch(&self.columns, self.rows, out)?,
            Output::Parquet(file) => parquet_write::write_row_group(&self.columns, file)?,
        }
        self.columns.iter_mut().for_each(ColumnValues::clear);
        (self.rows, self.variable_bytes) = (0, 0);
        Ok(())
    }
}

fn cell_of(value: &Value) -> Cell<'_> {
    match value {
        Value::Null => Cell::Null,
        Value::TinyInt(number) => Cell::Integer((*number).into()),
        Value::SmallInt(number) => Cell::Integer((*number).into()),
        Value::Integer(number) => Cell::Integer((*number).into()),
        Value::BigInt(number) => Cell::Integer(*number),
        Value::Float(number) => Cell::Float(*number),
        Value::Decimal(number) => Cell::Decimal(*number),
        Value::Varchar(text) => Cell::Text(text.as_bytes()),
        Value::Varbinary(bytes) => Cell::Binary(bytes),
        Value::Timestamp(micros) => Cell::Timestamp(*micros),
    }
}

fn with_distinct_names(fields: impl IntoIterator<Item = Field>) -> Vec<Field> {
    // This maps each name in use to its most recent numeric suffix.
    let mut taken = std::collections::BTreeMap::<String, usize>::new();
    let distinct = |field: Field| {
        let stem = if field.name.is_empty() { "column".to_string() } else { field.name };
        let mut name = stem.clone();
        while taken.contains_key(&name.to_lowercase()) {
            let number = taken.entry(stem.to_lowercase()).or_default();
            *number += 1;
            name = format!("{stem}_{number}");
        }
        taken.insert(name.to_lowercase(), 1);
        Field { name, ..field }
    };
    fields.into_iter().map(distinct).collect()
}
