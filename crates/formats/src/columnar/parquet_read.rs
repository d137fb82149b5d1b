//! Reads rows from Parquet files. Dates become TIMESTAMP. Nested columns are rejected.
//!
//! This is for CLI commands only. `parquet_guard` validates the metadata, but the `parquet` crate also
//! allocates from counts inside delta-encoded pages, so the server must not use it on untrusted files.

use super::{
    ColumnarError,
    parquet_guard::{catch_corruption, check_footer, check_pages, require},
};
use arrow_array::{Array, ArrowPrimitiveType, RecordBatch, cast::AsArray, types::*};
use arrow_buffer::i256;
use arrow_schema::{DataType, Schema, TimeUnit};
use bigdecimal::{BigDecimal, num_bigint::BigInt};
use parquet::{
    arrow::arrow_reader::{
        ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
    },
    basic::{ConvertedType, LogicalType, Type as Physical},
    file::{metadata::KeyValue, reader::ChunkReader},
    schema::types::BasicTypeInfo,
};
use std::sync::Arc;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX},
    value::{Decimal, Value, decimal::DECIMAL_SCALE, timestamp::MICROS_PER_DAY},
};

/// The maximum number of rows decoded at a time.
const BATCH_ROWS: usize = 1024;
/// The maximum size of the fixed-width values decoded at a time.
const BATCH_BYTES: usize = 32 << 20;

/// A value, or the reason that it cannot be represented.
pub(super) type Converted = Result<Value, &'static str>;
/// A function that converts the non-NULL value at an index of an array.
pub(super) type Converter = fn(&dyn Array, usize) -> Converted;

/// An iterator over the rows of a Parquet file. It ends after the first error.
pub struct ParquetReader {
    batches: ParquetRecordBatchReader,
    columns: Vec<(String, Type)>,
    converters: Vec<Converter>,
    batch: RecordBatch,
    /// The index of the next row in `batch`.
    index: usize,
    rows_read: u64,
    row_count: u64,
    key_values: Vec<KeyValue>,
    has_failed: bool,
}

impl ParquetReader {
    /// Opens a Parquet file from a `File` or `Bytes`.
    ///
    /// # Errors
    ///
    /// Fails if the metadata is corrupt or a column has an unsupported type.
    pub fn open(source: impl ChunkReader + 'static) -> Result<ParquetReader, ColumnarError> {
        catch_corruption(|| {
            check_footer(&source)?;
            // Ignoring the embedded Arrow schema gives dictionaries, large strings and views the same type.
            let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
            let metadata = with_decoded_types(&ArrowReaderMetadata::load(&source, options)?)?;

            let schema = metadata.schema().clone();
            let mut columns = Vec::new();
            let mut converters = Vec::new();
            let mut row_bytes = 0;

            for (field, stored) in
                schema.fields().iter().zip(metadata.parquet_schema().root_schema().get_fields())
            {
                let (column_type, convert) = converter(field.data_type(), Some(stored.get_basic_info()))
                    .map_err(|reason| column_error(field.name(), reason))?;
                columns.push((field.name().clone(), column_type));
                converters.push(convert);

                row_bytes += match field.data_type() {
                    DataType::FixedSizeBinary(bytes) => bytes.unsigned_abs() as usize,
                    _ => size_of::<i256>(),
                };
            }

            require(row_bytes > 0, "the file has no columns")?;
            require(row_bytes <= BATCH_BYTES, "a row is larger than 32 MiB")?;

            let row_count = check_pages(&source, metadata.metadata())?;
            let key_values = metadata.metadata().file_metadata().key_value_metadata().cloned();
            let batches = ParquetRecordBatchReaderBuilder::new_with_metadata(source, metadata)
                .with_batch_size(BATCH_ROWS.min(BATCH_BYTES / row_bytes))
                .build()?;
            let batch = RecordBatch::new_empty(schema);

            Ok(Self {
                batches,
                columns,
                converters,
                batch,
                index: 0,
                rows_read: 0,
                row_count,
                key_values: key_values.unwrap_or_default(),
                has_failed: false,
            })
        })
    }

    /// Returns the name of each column and the type that its values are converted to.
    pub fn columns(&self) -> &[(String, Type)] {
        &self.columns
    }

    /// Returns the row count from the file's metadata.
    pub fn row_count(&self) -> u64 {
        self.row_count
    }

    /// Returns an entry of the file's key-value metadata.
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.key_values.iter().find(|entry| entry.key == key)?.value.as_deref()
    }

    fn next_row(&mut self) -> Result<Option<Vec<Value>>, ColumnarError> {
        while self.index == self.batch.num_rows() {
            let Some(batch) = self.batches.next() else {
                require(self.rows_read == self.row_count, "the pages do not match the row count")?;
                return Ok(None);
            };

            self.batch = batch?;
            self.index = 0;
        }

        let mut row = Vec::with_capacity(self.columns.len());
        for ((array, convert), (name, _)) in
            self.batch.columns().iter().zip(&self.converters).zip(&self.columns)
        {
            let value = if array.is_null(self.index) { Ok(Value::Null) } else { convert(array, self.index) };
            row.push(value.map_err(|reason| column_error(name, reason))?);
        }

        self.index += 1;
        self.rows_read += 1;
        Ok(Some(row))
    }
}

impl Iterator for ParquetReader {
    type Item = Result<Vec<Value>, ColumnarError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }

        let row = catch_corruption(|| self.next_row());
        self.has_failed = row.is_err();
        row.transpose()
    }
}

pub(super) fn column_error(name: &str, reason: &str) -> ColumnarError {
    ColumnarError::Column { name: name.to_string(), reason: reason.to_string() }
}

/// Selects the Arrow type that each column is decoded to.
fn with_decoded_types(metadata: &ArrowReaderMetadata) -> Result<ArrowReaderMetadata, ColumnarError> {
    let embedded = ArrowReaderMetadata::try_new(metadata.metadata().clone(), ArrowReaderOptions::new());
    let embedded = embedded.as_ref().unwrap_or(metadata).schema();
    let mut fields = Vec::new();
    for (position, stored) in metadata.parquet_schema().root_schema().get_fields().iter().enumerate() {
        let field = metadata.schema().fields().get(position);
        let Some(field) = field.filter(|field| stored.is_primitive() && !field.data_type().is_nested())
        else {
            let reason = "nested columns are not supported; flatten the column or encode it as JSON";
            return Err(column_error(stored.name(), reason));
        };

        let data_type = match (field.data_type(), stored.get_physical_type()) {
            // Views avoid copying a dictionary entry for every row.
            (DataType::Utf8, _) => DataType::Utf8View,
            (DataType::Binary, _) => DataType::BinaryView,
            // The default unit, nanoseconds, wraps around outside the years 1677 to 2262.
            (DataType::Timestamp(..), Physical::INT96) => DataType::Timestamp(TimeUnit::Microsecond, None),
            // Parquet has no unit for seconds, so some writers record it only in the embedded Arrow schema.
            (DataType::Int64, _) => match embedded.field(position).data_type() {
                time @ (DataType::Timestamp(..) | DataType::Date64) => time.clone(),
                _ => DataType::Int64,
            },
            (other, _) => other.clone(),
        };
        fields.push(field.as_ref().clone().with_data_type(data_type));
    }

    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    Ok(ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?)
}

/// Returns the column type and converter for an Arrow type. All integers become BIGINT, because the minimum
/// value of a narrower type would be read as NULL.
pub(super) fn converter(
    data_type: &DataType,
    stored: Option<&BasicTypeInfo>,
) -> Result<(Type, Converter), &'static str> {
    const TEXT: Type = Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true };
    const BINARY: Type = Type::Varbinary { max: VALUE_BYTES_MAX };

    Ok(match data_type {
        DataType::Null => (TEXT, |_, _| Ok(Value::Null)),
        DataType::Boolean => (Type::Boolean, |array, index| Ok(array.as_boolean().value(index).into())),
        DataType::Int8 => (Type::BigInt, integer::<Int8Type>),
        DataType::Int16 => (Type::BigInt, integer::<Int16Type>),
        DataType::Int32 => (Type::BigInt, integer::<Int32Type>),
        DataType::Int64 => (Type::BigInt, integer::<Int64Type>),
        DataType::UInt8 => (Type::BigInt, integer::<UInt8Type>),
        DataType::UInt16 => (Type::BigInt, integer::<UInt16Type>),
        DataType::UInt32 => (Type::BigInt, integer::<UInt32Type>),
        DataType::UInt64 => (Type::BigInt, integer::<UInt64Type>),
        DataType::Float16 => (Type::Float, float::<Float16Type>),
        DataType::Float32 => (Type::Float, float::<Float32Type>),
        DataType::Float64 => (Type::Float, float::<Float64Type>),
        DataType::Decimal128(..) => (Type::Decimal, |array, index| {
            let array = array.as_primitive::<Decimal128Type>();
            decimal(i256::from_i128(array.value(index)), array.scale())
        }),
        DataType::Decimal256(..) => (Type::Decimal, |array, index| {
            let array = array.as_primitive::<Decimal256Type>();
            decimal(array.value(index), array.scale())
        }),
        DataType::Date32 => (Type::Timestamp, time::<Date32Type, MICROS_PER_DAY>),
        DataType::Date64 => (Type::Timestamp, time::<Date64Type, 1000>),
        DataType::Timestamp(TimeUnit::Second, _) => (Type::Timestamp, time::<TimestampSecondType, 1_000_000>),
        DataType::Timestamp(TimeUnit::Millisecond, _) => {
            (Type::Timestamp, time::<TimestampMillisecondType, 1000>)
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            (Type::Timestamp, time::<TimestampMicrosecondType, 1>)
        }
        DataType::Timestamp(TimeUnit::Nanosecond, _) => (Type::Timestamp, |array, index| {
            Ok(Value::Timestamp(
                array.as_primitive::<TimestampNanosecondType>().value(index).div_euclid(1000),
            ))
        }),
        DataType::Utf8 => (TEXT, |array, index| text(array.as_string::<i32>().value(index).as_bytes())),
        DataType::LargeUtf8 => (TEXT, |array, index| text(array.as_string::<i64>().value(index).as_bytes())),
        DataType::Binary => (BINARY, |array, index| Ok(array.as_binary::<i32>().value(index).into())),
        DataType::LargeBinary => (BINARY, |array, index| Ok(array.as_binary::<i64>().value(index).into())),
        DataType::Utf8View => (TEXT, |array, index| text(array.as_string_view().value(index).as_bytes())),
        DataType::BinaryView if stored.is_some_and(|it| it.converted_type() == ConvertedType::ENUM) => {
            (TEXT, |array, index| text(array.as_binary_view().value(index)))
        }
        DataType::BinaryView => (BINARY, |array, index| Ok(array.as_binary_view().value(index).into())),
        DataType::FixedSizeBinary(_)
            if stored.and_then(|it| it.logical_type_ref()) == Some(&LogicalType::Uuid) =>
        {
            (Type::Uuid, uuid)
        }
        DataType::FixedSizeBinary(_) => {
            (BINARY, |array, index| Ok(array.as_fixed_size_binary().value(index).into()))
        }
        _ => return Err("unsupported Parquet type; convert the column to a number or a string"),
    })
}

fn integer<T: ArrowPrimitiveType<Native: TryInto<i64>>>(array: &dyn Array, index: usize) -> Converted {
    let number = array.as_primitive::<T>().value(index).try_into();
    number.map(Value::BigInt).map_err(|_| "value is out of range for BIGINT; convert the column to a decimal")
}

fn float<T: ArrowPrimitiveType<Native: Into<f64>>>(array: &dyn Array, index: usize) -> Converted {
    Ok(Value::Float(array.as_primitive::<T>().value(index).into()))
}

fn time<T: ArrowPrimitiveType<Native: Into<i64>>, const UNIT_US: i64>(
    array: &dyn Array,
    index: usize,
) -> Converted {
    let units: i64 = array.as_primitive::<T>().value(index).into();
    units.checked_mul(UNIT_US).map(Value::Timestamp).ok_or("value is out of range for TIMESTAMP")
}

/// Rescales a decimal to 12 fractional digits. If it has more, returns its text, so that the column that
/// receives it can reject it.
fn decimal(digits: i256, scale: i8) -> Converted {
    let factor = i256::from_i128(10).checked_pow(scale.abs_diff(DECIMAL_SCALE as i8).into());
    if scale > DECIMAL_SCALE as i8 && factor.is_some_and(|factor| digits % factor != i256::ZERO) {
        let number = BigDecimal::new(BigInt::from_signed_bytes_be(&digits.to_be_bytes()), scale.into());
        return Ok(Value::Varchar(number.to_plain_string()));
    }

    let unscaled = factor.and_then(|factor| {
        if scale <= DECIMAL_SCALE as i8 { digits.checked_mul(factor) } else { Some(digits / factor) }
    });

    let value = unscaled.and_then(i256::to_i128).and_then(Decimal::from_unscaled).map(Value::Decimal);
    value.ok_or("value is out of range for DECIMAL, which allows 26 digits before the point")
}

/// Validates a string. The `parquet` crate does not validate JSON and ENUM columns.
fn text(bytes: &[u8]) -> Converted {
    str::from_utf8(bytes).map(Value::from).map_err(|_| "string is not valid UTF-8")
}

fn uuid(array: &dyn Array, index: usize) -> Converted {
    let digits = |(position, byte)| match position {
        4 | 6 | 8 | 10 => format!("-{byte:02x}"),
        _ => format!("{byte:02x}"),
    };
    Ok(Value::Varchar(array.as_fixed_size_binary().value(index).iter().enumerate().map(digits).collect()))
}
