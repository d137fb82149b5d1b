//! Reads rows from an Arrow IPC stream, with the conversions of the Parquet reader. Like that reader, it is
//! for CLI commands only.

use super::{
    ColumnarError,
    parquet_read::{Converter, column_error, converter},
};
use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use std::io::Read;
use tollgate_schema::{types::Type, value::Value};

/// A reader of the rows of an uncompressed stream.
pub struct ArrowReader<R: Read> {
    batches: StreamReader<R>,
    /// The type that the values of each column are converted to.
    pub types: Vec<Type>,
    converters: Vec<Converter>,
    batch: RecordBatch,
    /// The index of the next row in `batch`.
    index: usize,
}

impl<R: Read> ArrowReader<R> {
    /// Reads the schema, and fails if a column has an unsupported type.
    pub fn open(input: R) -> Result<ArrowReader<R>, ColumnarError> {
        let batches = StreamReader::try_new(input, None)?;
        let schema = batches.schema();
        let columns = schema.fields().iter().map(|field| {
            converter(field.data_type(), None).map_err(|reason| column_error(field.name(), reason))
        });

        let (types, converters) = columns.collect::<Result<_, _>>()?;
        Ok(ArrowReader { batches, types, converters, batch: RecordBatch::new_empty(schema), index: 0 })
    }

    /// Replaces `row` with the next row. Returns false at the end of the stream.
    pub fn read(&mut self, row: &mut Vec<Value>) -> Result<bool, ColumnarError> {
        while self.index == self.batch.num_rows() {
            let Some(batch) = self.batches.next() else { return Ok(false) };
            self.batch = batch?;
            self.index = 0;
        }

        row.clear();
        for (column, (array, convert)) in self.batch.columns().iter().zip(&self.converters).enumerate() {
            let value = if array.is_null(self.index) { Ok(Value::Null) } else { convert(array, self.index) };
            row.push(value.map_err(|reason| column_error(self.batch.schema().field(column).name(), reason))?);
        }

        self.index += 1;
        Ok(true)
    }
}
