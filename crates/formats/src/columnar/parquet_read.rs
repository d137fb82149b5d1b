//! The rows of a Parquet file as values, whichever program wrote it. A boolean becomes a TINYINT, a date a
//! TIMESTAMP, a UUID its text; nested columns are refused.
//!
//! Only commands use it, for files that their user names: the library reserves the memory that a file asks
//! for, so a server must not read a stranger's file with it. Never knows: tables.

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

/// So many rows are decoded at once.
const CHUNK_ROWS: usize = 1024;

/// Gives the rows in the file's order. After an error it gives no more.
pub struct ParquetReader {
    file: Box<dyn FileReader>,
    columns: Vec<(String, Type)>,
    meanings: Vec<ColumnInterpretation>,
    next_group: usize,
    readers: Vec<ColumnReader>,
    /// For each column, the values that are decoded and not given yet.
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
    /// `source`: a `File`, or `Bytes`.
    pub fn open(source: impl ChunkReader + 'static) -> Result<ParquetReader, ColumnarError> {
        let file = guarded(|| Ok(SerializedFileReader::new(source)?))?;
        let schema = file.metadata().file_metadata().schema_descr();
        let (mut columns, mut meanings) = (Vec::new(), Vec::new());
        for field in schema.root_schema().get_fields() {
            if field.is_group() || field.get_basic_info().repetition() == Repetition::REPEATED {
                return Err(refusal(field.name(), "it is nested; write its parts as columns, or it as JSON"));
            }
        }
        for column in schema.columns() {
            let meaning = meaning(column)?;
            columns.push((column.name().to_string(), column_type(column.physical_type(), meaning)));
            meanings.push(meaning);
        }
        let (readers, chunk) = (Vec::new(), Vec::new());
        let file = Box::new(file);
        Ok(ParquetReader { file, columns, meanings, next_group: 0, readers, chunk, has_failed: false })
    }

    /// The names as the file spells them, and the types of the values that are given.
    pub fn columns(&self) -> &[(String, Type)] {
        &self.columns
    }

    /// How many rows the file says that it has.
    pub fn row_count(&self) -> u64 {
        self.file.metadata().file_metadata().num_rows().try_into().unwrap_or(0)
    }

    fn next_row(&mut self) -> Result<Option<Vec<Value>>, ColumnarError> {
        loop {
            let rows = self.chunk.first().map_or(0, ExactSizeIterator::len);
            if self.chunk.iter().any(|values| values.len() != rows) {
                return Err(ColumnarError::Damage("its columns differ in length".to_string()));
            }
            if rows > 0 {
                return Ok(self.chunk.iter_mut().map(Iterator::next).collect());
            }
            self.chunk.clear();
            for (position, reader) in self.readers.iter_mut().enumerate() {
                let values = read_chunk(reader, self.meanings[position], &self.columns[position].0)?;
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
        let row = guarded(|| self.next_row());
        self.has_failed = row.is_err();
        row.transpose()
    }
}

/// The library panics at some kinds of damage.
fn guarded<T>(read: impl FnOnce() -> Result<T, ColumnarError>) -> Result<T, ColumnarError> {
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Err(ColumnarError::Parquet(error))) => Err(ColumnarError::Damage(error.to_string())),
        Ok(outcome) => outcome,
        Err(_) => Err(ColumnarError::Damage("its parts contradict each other".to_string())),
    }
}

fn refusal(name: &str, reason: &str) -> ColumnarError {
    ColumnarError::Column { name: name.to_string(), reason: reason.to_string() }
}

/// Old writers give only the converted type; the library derives it from the logical one where there is one.
fn meaning(column: &ColumnDescriptor) -> Result<ColumnInterpretation, ColumnarError> {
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
            return Err(refusal(
                column.name(),
                "no column here has its type; write it as a number or a text",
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

/// Every integer is a BIGINT: the smallest number of a narrower type would be that type's NULL.
fn column_type(physical: Physical, meaning: ColumnInterpretation) -> Type {
    match (physical, meaning) {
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
    meaning: ColumnInterpretation,
    name: &str,
) -> Result<Vec<Value>, ColumnarError> {
    match reader {
        ColumnReader::BoolColumnReader(reader) => read(reader, name, |truth| Ok(truth.into())),
        ColumnReader::Int32ColumnReader(reader) => read(reader, name, |number| match meaning {
            ColumnInterpretation::Unsigned => Ok(Value::BigInt(number.cast_unsigned().into())),
            _ => of_integer(number.into(), meaning),
        }),
        ColumnReader::Int64ColumnReader(reader) => read(reader, name, |number| of_integer(number, meaning)),
        ColumnReader::Int96ColumnReader(reader) => {
            read(reader, name, |time| Ok(Value::Timestamp(time.to_micros())))
        }
        ColumnReader::FloatColumnReader(reader) => read(reader, name, |number| Ok(f64::from(number).into())),
        ColumnReader::DoubleColumnReader(reader) => read(reader, name, |number| Ok(number.into())),
        ColumnReader::ByteArrayColumnReader(reader) => {
            read(reader, name, |bytes| of_bytes(bytes.data(), meaning))
        }
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            read(reader, name, |bytes| of_bytes(bytes.data(), meaning))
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
    // A column that cannot be NULL has no levels.
    let value = |row: usize| match levels.get(row) {
        Some(0) => Ok(Value::Null),
        _ => convert(present.next().ok_or("a value is missing")?),
    };
    (0..rows).map(value).collect::<Result<_, _>>().map_err(|reason| refusal(name, reason))
}

fn of_integer(number: i64, meaning: ColumnInterpretation) -> Result<Value, &'static str> {
    match meaning {
        ColumnInterpretation::Decimal { scale } => of_decimal(number.into(), scale),
        ColumnInterpretation::Time { unit_us } => {
            number.checked_mul(unit_us).map(Value::Timestamp).ok_or("a time is beyond those of a TIMESTAMP")
        }
        ColumnInterpretation::Nanoseconds => Ok(Value::Timestamp(number.div_euclid(1000))),
        ColumnInterpretation::Unsigned if number < 0 => {
            Err("a number is beyond those of a BIGINT; write it as a decimal")
        }
        _ => Ok(Value::BigInt(number)),
    }
}

const BEYOND_DECIMAL: &str = "a number has more than the 26 digits before the point that a DECIMAL has";

/// More than twelve places are rounded half away from zero, as any DECIMAL is.
fn of_decimal(digits: i128, scale: i32) -> Result<Value, &'static str> {
    let factor = 10_i128.checked_pow(scale.abs_diff(DECIMAL_SCALE as i32)).ok_or(BEYOND_DECIMAL)?;
    let unscaled = match scale <= DECIMAL_SCALE as i32 {
        true => digits.checked_mul(factor),
        false => Some(digits / factor + digits % factor / (factor / 2)),
    };
    unscaled.and_then(Decimal::from_unscaled).map(Value::Decimal).ok_or(BEYOND_DECIMAL)
}

fn of_bytes(bytes: &[u8], meaning: ColumnInterpretation) -> Result<Value, &'static str> {
    match meaning {
        ColumnInterpretation::Text => {
            str::from_utf8(bytes).map(Value::from).map_err(|_| "a text is not UTF-8")
        }
        ColumnInterpretation::Decimal { scale } => {
            let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
            let shift = |number: i128, byte: &u8| Some(number.checked_mul(256)? | i128::from(*byte));
            of_decimal(bytes.iter().try_fold(sign, shift).ok_or(BEYOND_DECIMAL)?, scale)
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
