//! Buffers rows and writes them in batches, as Arrow or Parquet.

use super::{ColumnarError, Field, batch::ColumnBuilder};
use crate::cells::{Cell, Cells, Column};
use arrow_array::{RecordBatch, RecordBatchOptions};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{Schema, SchemaRef};
use parquet::{
    arrow::{ArrowWriter, arrow_writer::ArrowWriterOptions},
    basic::Compression,
    file::properties::WriterProperties,
};
use std::{io::Write, sync::Arc};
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
    fields: Vec<Field>,
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    /// The number of rows in the current batch.
    rows: usize,
    variable_bytes: usize,
    batch_rows: usize,
}

enum Output<W: Write + Send> {
    Arrow(Box<StreamWriter<W>>),
    Parquet(Box<ArrowWriter<W>>),
}

/// Accessors for the visible columns of a table or stream, which read directly from stored rows.
pub struct StoredColumns(Vec<Column>);

impl StoredColumns {
    pub fn new(table: &TableDef) -> StoredColumns {
        StoredColumns((0..table.visible().len()).map(|position| Column::new(table, position)).collect())
    }

    /// Returns the fields with lowercase names, following the convention of data lake catalogs.
    pub fn fields(&self) -> impl Iterator<Item = Field> {
        self.0.iter().map(|column| Field::new(column.name.to_lowercase(), column.declared))
    }
}

impl<W: Write + Send> ColumnarWriter<W> {
    /// Starts a file. Duplicate column names get a numeric suffix, because readers would otherwise reject the
    /// file or drop a column.
    pub fn new(
        format: ColumnarFormat,
        fields: impl IntoIterator<Item = Field>,
        out: W,
    ) -> Result<ColumnarWriter<W>, ColumnarError> {
        let fields = with_distinct_names(fields);
        let schema = schema_of(&fields);
        let output = match format {
            ColumnarFormat::Arrow => Output::Arrow(Box::new(StreamWriter::try_new(out, &schema)?)),
            ColumnarFormat::Parquet => {
                let options = ArrowWriterOptions::new()
                    .with_properties(WriterProperties::builder().set_compression(Compression::SNAPPY).build())
                    .with_schema_root("schema".to_string())
                    .with_skip_arrow_metadata(true);
                Output::Parquet(Box::new(ArrowWriter::try_new_with_options(out, schema.clone(), options)?))
            }
        };

        let widths = schema.fields().iter().map(|field| field.data_type().primitive_width().unwrap_or(4));
        let batch_rows = BATCH_ROWS.min(BATCH_BYTES / widths.sum::<usize>().max(1));
        let columns = fields.iter().map(|field| ColumnBuilder::new(field.field_type)).collect();
        Ok(ColumnarWriter { output, fields, schema, columns, rows: 0, variable_bytes: 0, batch_rows })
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
            Output::Arrow(stream) => stream.into_inner()?,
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
        self.columns[position].push(cell).ok_or_else(|| mismatch(&self.fields[position], cell))
    }

    pub(super) fn end_row(&mut self) -> Result<(), ColumnarError> {
        self.rows += 1;
        let is_full = self.rows >= self.batch_rows || self.variable_bytes >= BATCH_BYTES;
        if is_full { self.write_batch() } else { Ok(()) }
    }

    fn write_batch(&mut self) -> Result<(), ColumnarError> {
        let arrays = self.columns.iter_mut().map(ColumnBuilder::finish).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        let batch = RecordBatch::try_new_with_options(self.schema.clone(), arrays, &options)?;
        match &mut self.output {
            Output::Arrow(stream) => stream.write(&batch)?,
            // Flushing ends the row group, which would otherwise accumulate in memory.
            Output::Parquet(file) => {
                file.write(&batch)?;
                file.flush()?;
            }
        }

        self.rows = 0;
        self.variable_bytes = 0;
        Ok(())
    }
}

/// Returns the schema of a file. Columns have no field IDs, so that Iceberg maps them by name.
pub(super) fn schema_of(fields: &[Field]) -> SchemaRef {
    let nullable = |field: &Field| {
        let empty = ColumnBuilder::new(field.field_type).finish();
        arrow_schema::Field::new(&field.name, empty.data_type().clone(), true)
    };
    Arc::new(Schema::new(fields.iter().map(nullable).collect::<Vec<_>>()))
}

#[cold]
pub(super) fn mismatch(Field { name, field_type }: &Field, cell: Cell<'_>) -> ColumnarError {
    let reason = match cell {
        Cell::Integer(number) => format!("{number} is out of range for {field_type:?}"),
        _ => format!("value does not match the column type {field_type:?}"),
    };
    ColumnarError::Column { name: name.clone(), reason }
}

#[inline]
pub(super) fn cell_of(value: &Value) -> Cell<'_> {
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
