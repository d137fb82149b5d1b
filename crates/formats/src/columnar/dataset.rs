//! Writes large, mostly numeric Parquet files, one row group at a time.

use super::{
    ColumnarError, Field, FieldType,
    batch::ColumnBuilder,
    writer::{cell_of, mismatch, schema_of},
};
use crate::cells::Cell;
use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use parquet::{
    arrow::{ArrowWriter, arrow_writer::ArrowWriterOptions},
    basic::{Compression, Encoding},
    file::{
        metadata::KeyValue,
        properties::{EnabledStatistics, WriterProperties},
    },
    schema::types::ColumnPath,
};
use std::io::Write;
use tollgate_schema::value::Value;

/// The buffered rows of a row group. It must be discarded after an error.
pub struct RowGroup<'f> {
    fields: &'f [Field],
    columns: Vec<ColumnBuilder>,
    rows: usize,
    text_bytes: usize,
}

impl<'f> RowGroup<'f> {
    /// The row count of a full group.
    const ROWS: usize = 32 << 10;

    pub fn new(fields: &'f [Field]) -> RowGroup<'f> {
        let columns = fields.iter().map(|field| ColumnBuilder::new(field.field_type)).collect();
        RowGroup { fields, columns, rows: 0, text_bytes: 0 }
    }

    /// Adds a row with one value per field.
    pub fn push(&mut self, row: &[Value]) -> Result<(), ColumnarError> {
        for ((column, field), value) in self.columns.iter_mut().zip(self.fields).zip(row) {
            let cell = cell_of(value);
            if let Cell::Text(bytes) | Cell::Binary(bytes) = cell {
                self.text_bytes += bytes.len();
            }
            column.push(cell).ok_or_else(|| mismatch(field, cell_of(value)))?;
        }

        self.rows += 1;
        Ok(())
    }

    /// Returns whether the group should be written before it receives more rows.
    fn is_full(&self) -> bool {
        self.rows >= Self::ROWS || self.rows * self.columns.len() * 8 + self.text_bytes >= 32 << 20
    }
}

/// A Parquet writer that favors speed over file size.
pub struct DatasetWriter<W: Write + Send> {
    file: ArrowWriter<W>,
    schema: SchemaRef,
}

impl<W: Write + Send> DatasetWriter<W> {
    pub fn new(fields: &[Field], out: W) -> Result<Self, ColumnarError> {
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_statistics_enabled(EnabledStatistics::None)
            .set_dictionary_enabled(false);

        for field in fields {
            let path = ColumnPath::from(field.name.as_str());
            properties = match field.field_type {
                FieldType::Integer | FieldType::BigInt => {
                    properties.set_column_encoding(path, Encoding::DELTA_BINARY_PACKED)
                }
                // Statistics let readers skip the row groups outside a period.
                FieldType::Timestamp => properties
                    .set_column_encoding(path.clone(), Encoding::DELTA_BINARY_PACKED)
                    .set_column_statistics_enabled(path, EnabledStatistics::Chunk),
                _ => properties,
            };
        }

        let options =
            ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
        let schema = schema_of(fields);
        Ok(Self { file: ArrowWriter::try_new_with_options(out, schema.clone(), options)?, schema })
    }

    /// Adds a row to `group`, and writes the group if it is full.
    pub fn push(&mut self, group: &mut RowGroup<'_>, row: &[Value]) -> Result<(), ColumnarError> {
        group.push(row)?;
        if group.is_full() { self.write(group) } else { Ok(()) }
    }

    /// Writes a row group and empties it.
    pub fn write(&mut self, group: &mut RowGroup<'_>) -> Result<(), ColumnarError> {
        let arrays = group.columns.iter_mut().map(ColumnBuilder::finish).collect();
        self.file.write(&RecordBatch::try_new(self.schema.clone(), arrays)?)?;
        group.rows = 0;
        group.text_bytes = 0;
        Ok(self.file.flush()?)
    }

    /// Writes the footer with the given key-value metadata.
    pub fn finish(
        mut self,
        metadata: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Result<(), ColumnarError> {
        for (key, value) in metadata {
            self.file.append_key_value_metadata(KeyValue::new(key.to_string(), value));
        }
        Ok(self.file.into_inner()?.flush()?)
    }
}
