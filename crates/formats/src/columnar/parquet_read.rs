//! Reads rows from Parquet files. Booleans become TINYINT, dates become TIMESTAMP, and UUIDs become strings.
//! Nested columns are rejected.
//!
//! This is for CLI commands only. The `parquet` crate allocates as much memory as a file's metadata
//! specifies, so the server must not use it on untrusted files.

use super::ColumnarError;
use parquet::{
    basic::{ConvertedType, LogicalType, Repetition, TimeUnit, Type as Physical},
    column::reader::{ColumnReader, ColumnReaderImpl},
    data_type::DataType,
    file::{
        reader::{ChunkReader, FileReader},
        serialized_reader::SerializedFileReader,
    },
    schema::types::ColumnDescriptor,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    vec,
};
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX},
    value::{Decimal, Value, decimal::DECIMAL_SCALE, timestamp::MICROS_PER_DAY},
};

/// The number of rows decoded at a time.
const CHUNK_ROWS: usize = 1024;

/// An iterator over the rows of a Parquet file. It ends after the first error.
pub struct ParquetReader {
    file: Box<dyn FileReader>,
    columns: Vec<(String, Type)>,
    interpretations: Vec<ColumnInterpretation>,
    next_group: usize,
    readers: Vec<ColumnReader>,
    /// The decoded values of each column that have not been returned yet.
    chunk: Vec<vec::IntoIter<Value>>,
    has_failed: bool,
}

/// The logical type of a column's physical values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ColumnInterpretation {
    Plain,
    Unsigned,
    Decimal {
        scale: i32,
    },
    /// A time in units of `unit_us` microseconds.
    Time {
        unit_us: i64,
    },
    Nanoseconds,
    Text,
    Uuid,
}

impl ParquetReader {
    /// Opens a Parquet file from a `File` or `Bytes`.
    ///
    /// # Errors
    ///
    /// Fails if the metadata is corrupt or a column has an unsupported type.
    pub fn open(source: impl ChunkReader + 'static) -> Result<ParquetReader, ColumnarError> {
        let file = catch_corruption(|| Ok(SerializedFileReader::new(source)?))?;
        let schema = file.metadata().file_metadata().schema_descr();
        let (mut columns, mut interpretations) = (Vec::new(), Vec::new());
        for field in schema.root_schema().get_fields() {
            if field.is_group() || field.get_basic_info().repetition() == Repetition::REPEATED {
                return Err(column_error(
                    field.name(),
                    "nested columns are not supported; flatten the column or encode it as JSON",
                ));
            }
        }
        for column in schema.columns() {
            let interpretation = interpretation(column)?;
            columns.push((column.name().to_string(), column_type(column.physical_type(), interpretation)));
            interpretations.push(interpretation);
        }
        let (readers, chunk) = (Vec::new(), Vec::new());
        let file = Box::new(file);
        Ok(ParquetReader { file, columns, interpretations, next_group: 0, readers, chunk, has_failed: false })
    }

    /// Returns the name of each column and the type that its values are converted to.
    pub fn columns(&self) -> &[(String, Type)] {
        &self.columns
    }

    /// Returns the row count from the file's metadata.
    pub fn row_count(&self) -> u64 {
        self.file.metadata().file_metadata().num_rows().try_into().unwrap_or(0)
    }

    fn next_row(&mut self) -> Result<Option<Vec<Value>>, ColumnarError> {
        loop {
            let rows = self.chunk.first().map_or(0, ExactSizeIterator::len);
            if self.chunk.iter().any(|values| values.len() != rows) {
                return Err(ColumnarError::Corrupt("columns have different lengths".to_string()));
            }
            if rows > 0 {
                return Ok(self.chunk.iter_mut().map(Iterator::next).collect());
            }
            self.chunk.clear();
            for (position, reader) in self.readers.iter_mut().enumerate() {
                let values = read_chunk(reader, self.interpretations[position], &self.columns[position].0)?;
                self.chunk.push(values.into_iter());
            }
            if self.chunk.iter().all(|values| values.len() == 0) {
                if self.next_group == self.file.num_row_groups() {
                    return Ok(None);
                }
                let group = self.file.get_row_group(self.next_group)?;
                let readers = (0..self.columns.len()).map(|position| group.get_column_reader(position));
                self.readers = readers.collect::<Result<_, _>>()?;
                self.next_group += 1;
            }
        }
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

/// Converts Parquet errors and panics to `Corrupt`. The `parquet` crate panics on some corrupt files.
fn catch_corruption<T>(read: impl FnOnce() -> Result<T, ColumnarError>) -> Result<T, ColumnarError> {
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Err(ColumnarError::Parquet(error))) => Err(ColumnarError::Corrupt(error.to_string())),
        Ok(outcome) => outcome,
        Err(_) => Err(ColumnarError::Corrupt("inconsistent file structure".to_string())),
    }
}

fn column_error(name: &str, reason: &str) -> ColumnarError {
    ColumnarError::Column { name: name.to_string(), reason: reason.to_string() }
}

/// Determines how to interpret a column. This mostly relies on Parquet's legacy `ConvertedType` annotation,
/// which is the only annotation that old writers set. For newer files, the `parquet` crate derives it from
/// the `LogicalType` annotation.
fn interpretation(column: &ColumnDescriptor) -> Result<ColumnInterpretation, ColumnarError> {
    use ConvertedType as C;
    Ok(match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Timestamp(time)), _) => match time.unit {
            TimeUnit::MILLIS => ColumnInterpretation::Time { unit_us: 1000 },
            TimeUnit::MICROS => ColumnInterpretation::Time { unit_us: 1 },
            TimeUnit::NANOS => ColumnInterpretation::Nanoseconds,
        },
        (Some(LogicalType::Uuid), _) => ColumnInterpretation::Uuid,
        (Some(LogicalType::Time(_) | LogicalType::Float16), _)
        | (_, C::TIME_MILLIS | C::TIME_MICROS | C::INTERVAL) => {
            return Err(column_error(
                column.name(),
                "unsupported Parquet type; convert the column to a number or a string",
            ));
        }
        (_, C::TIMESTAMP_MILLIS) => ColumnInterpretation::Time { unit_us: 1000 },
        (_, C::TIMESTAMP_MICROS) => ColumnInterpretation::Time { unit_us: 1 },
        (_, C::DATE) => ColumnInterpretation::Time { unit_us: MICROS_PER_DAY },
        (_, C::DECIMAL) => ColumnInterpretation::Decimal { scale: column.type_scale() },
        (_, C::UTF8 | C::ENUM | C::JSON) => ColumnInterpretation::Text,
        (_, C::UINT_8 | C::UINT_16 | C::UINT_32 | C::UINT_64) => ColumnInterpretation::Unsigned,
        _ => ColumnInterpretation::Plain,
    })
}

/// Maps a Parquet type to a column type. All integers become BIGINT, because the minimum value of a narrower
/// type would be read as NULL.
fn column_type(physical: Physical, interpretation: ColumnInterpretation) -> Type {
    match (physical, interpretation) {
        (_, ColumnInterpretation::Decimal { .. }) => Type::Decimal,
        (Physical::INT96, _) | (_, ColumnInterpretation::Time { .. } | ColumnInterpretation::Nanoseconds) => {
            Type::Timestamp
        }
        (_, ColumnInterpretation::Text | ColumnInterpretation::Uuid) => {
            Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true }
        }
        (Physical::BOOLEAN, _) => Type::TinyInt,
        (Physical::INT32 | Physical::INT64, _) => Type::BigInt,
        (Physical::FLOAT | Physical::DOUBLE, _) => Type::Float,
        (Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY, _) => {
            Type::Varbinary { max: VALUE_BYTES_MAX }
        }
    }
}

fn read_chunk(
    reader: &mut ColumnReader,
    interpretation: ColumnInterpretation,
    name: &str,
) -> Result<Vec<Value>, ColumnarError> {
    match reader {
        ColumnReader::BoolColumnReader(reader) => read(reader, name, |flag| Ok(flag.into())),
        ColumnReader::Int32ColumnReader(reader) => read(reader, name, |number| match interpretation {
            ColumnInterpretation::Unsigned => Ok(Value::BigInt(number.cast_unsigned().into())),
            _ => from_integer(number.into(), interpretation),
        }),
        ColumnReader::Int64ColumnReader(reader) => {
            read(reader, name, |number| from_integer(number, interpretation))
        }
        ColumnReader::Int96ColumnReader(reader) => {
            read(reader, name, |time| Ok(Value::Timestamp(time.to_micros())))
        }
        ColumnReader::FloatColumnReader(reader) => read(reader, name, |number| Ok(f64::from(number).into())),
        ColumnReader::DoubleColumnReader(reader) => read(reader, name, |number| Ok(number.into())),
        ColumnReader::ByteArrayColumnReader(reader) => {
            read(reader, name, |bytes| from_bytes(bytes.data(), interpretation))
        }
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            read(reader, name, |bytes| from_bytes(bytes.data(), interpretation))
        }
    }
}

fn read<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    name: &str,
    convert: impl Fn(T::T) -> Result<Value, &'static str>,
) -> Result<Vec<Value>, ColumnarError> {
    let (mut levels, mut present) = (Vec::new(), Vec::new());
    let (rows, ..) = reader.read_records(CHUNK_ROWS, Some(&mut levels), None, &mut present)?;
    let mut present = present.into_iter();
    // Required columns have no definition levels.
    let value = |row: usize| match levels.get(row) {
        Some(0) => Ok(Value::Null),
        _ => convert(present.next().ok_or("a value is missing")?),
    };
    (0..rows).map(value).collect::<Result<_, _>>().map_err(|reason| column_error(name, reason))
}

fn from_integer(number: i64, interpretation: ColumnInterpretation) -> Result<Value, &'static str> {
    match interpretation {
        ColumnInterpretation::Decimal { scale } => from_decimal(number.into(), scale),
        ColumnInterpretation::Time { unit_us } => {
            number.checked_mul(unit_us).map(Value::Timestamp).ok_or("value is out of range for TIMESTAMP")
        }
        ColumnInterpretation::Nanoseconds => Ok(Value::Timestamp(number.div_euclid(1000))),
        ColumnInterpretation::Unsigned if number < 0 => {
            Err("value is out of range for BIGINT; convert the column to a decimal")
        }
        _ => Ok(Value::BigInt(number)),
    }
}

const DECIMAL_OVERFLOW: &str = "value is out of range for DECIMAL, which allows 26 digits before the point";

/// Rescales a decimal to 12 fractional digits, rounding half away from zero.
fn from_decimal(digits: i128, scale: i32) -> Result<Value, &'static str> {
    let factor = 10_i128.checked_pow(scale.abs_diff(DECIMAL_SCALE as i32)).ok_or(DECIMAL_OVERFLOW)?;
    let unscaled = match scale <= DECIMAL_SCALE as i32 {
        true => digits.checked_mul(factor),
        false => Some(digits / factor + digits % factor / (factor / 2)),
    };
    unscaled.and_then(Decimal::from_unscaled).map(Value::Decimal).ok_or(DECIMAL_OVERFLOW)
}

fn from_bytes(bytes: &[u8], interpretation: ColumnInterpretation) -> Result<Value, &'static str> {
    match interpretation {
        ColumnInterpretation::Text => {
            str::from_utf8(bytes).map(Value::from).map_err(|_| "string is not valid UTF-8")
        }
        ColumnInterpretation::Decimal { scale } => {
            let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
            let shift = |number: i128, byte: &u8| Some(number.checked_mul(256)? | i128::from(*byte));
            from_decimal(bytes.iter().try_fold(sign, shift).ok_or(DECIMAL_OVERFLOW)?, scale)
        }
        ColumnInterpretation::Uuid => {
            let digits = |(at, byte)| match at {
                4 | 6 | 8 | 10 => format!("-{byte:02x}"),
                _ => format!("{byte:02x}"),
            };
            Ok(Value::Varchar(bytes.iter().enumerate().map(digits).collect()))
        }
        _ => Ok(bytes.into()),
    }
}
