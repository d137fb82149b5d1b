//! Writes batches as Parquet row groups. Columns have no field IDs, so that Iceberg maps them by name.

use super::batch::{ColumnValues, DECIMAL_DIGITS, Field, FieldType};
use bytes::Bytes;
use parquet::{
    basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical},
    column::writer::ColumnWriter,
    data_type::{ByteArray, FixedLenByteArray},
    errors::Result,
    file::{properties::WriterProperties, writer::SerializedFileWriter},
    schema::types::Type,
};
use std::{io::Write, sync::Arc};
use tollgate_schema::value::decimal::DECIMAL_SCALE;

pub(super) type ParquetFile<W> = SerializedFileWriter<W>;

pub(super) fn begin<W: Write + Send>(fields: &[Field], out: W) -> Result<ParquetFile<W>> {
    let columns = fields.iter().map(|field| column_type(field).map(Arc::new)).collect::<Result<_>>()?;
    let schema = Type::group_type_builder("schema").with_fields(columns).build()?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    SerializedFileWriter::new(out, Arc::new(schema), Arc::new(properties))
}

fn column_type(field: &Field) -> Result<Type> {
    let primitive = |physical, logical| {
        let builder = Type::primitive_type_builder(&field.name, physical);
        builder.with_repetition(Repetition::OPTIONAL).with_logical_type(logical)
    };
    let scale = DECIMAL_SCALE as i32;
    match field.field_type {
        FieldType::Boolean => primitive(Physical::BOOLEAN, None),
        FieldType::TinyInt => primitive(Physical::INT32, Some(LogicalType::integer(8, true))),
        FieldType::SmallInt => primitive(Physical::INT32, Some(LogicalType::integer(16, true))),
        FieldType::Integer => primitive(Physical::INT32, None),
        FieldType::BigInt => primitive(Physical::INT64, None),
        FieldType::Float => primitive(Physical::DOUBLE, None),
        FieldType::Decimal => {
            let logical = LogicalType::decimal(scale, DECIMAL_DIGITS);
            let builder = primitive(Physical::FIXED_LEN_BYTE_ARRAY, Some(logical));
            builder.with_length(16).with_precision(DECIMAL_DIGITS).with_scale(scale)
        }
        FieldType::Timestamp => {
            primitive(Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS)))
        }
        FieldType::Date => primitive(Physical::INT32, Some(LogicalType::Date)),
        FieldType::Text => primitive(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        FieldType::Binary => primitive(Physical::BYTE_ARRAY, None),
    }
    .build()
}

pub(super) fn write_row_group<W: Write + Send>(
    columns: &[ColumnValues],
    file: &mut ParquetFile<W>,
) -> Result<()> {
    let mut group = file.next_row_group()?;
    for column in columns {
        let mut writer = group.next_column()?.expect("the schema was built from these columns");
        write_column(column, writer.untyped())?;
        writer.close()?;
    }
    group.close().map(drop)
}

fn write_column(column: &ColumnValues, writer: &mut ColumnWriter<'_>) -> Result<usize> {
    let levels: Vec<i16> = column.is_present.iter().map(|is_present| i16::from(*is_present)).collect();
    let levels = Some(levels.as_slice());
    match writer {
        ColumnWriter::BoolColumnWriter(writer) => {
            writer.write_batch(&present(column, |[byte]| byte != 0), levels, None)
        }
        ColumnWriter::Int32ColumnWriter(writer) => {
            let numbers = match column.field.field_type {
                FieldType::TinyInt => present(column, |bytes| i8::from_le_bytes(bytes).into()),
                FieldType::SmallInt => present(column, |bytes| i16::from_le_bytes(bytes).into()),
                _ => present(column, i32::from_le_bytes),
            };
            writer.write_batch(&numbers, levels, None)
        }
        ColumnWriter::Int64ColumnWriter(writer) => {
            writer.write_batch(&present(column, i64::from_le_bytes), levels, None)
        }
        ColumnWriter::DoubleColumnWriter(writer) => {
            writer.write_batch(&present(column, f64::from_le_bytes), levels, None)
        }
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            let numbers = present(column, |bytes| i128::from_le_bytes(bytes).to_be_bytes());
            let all = Bytes::from(numbers.into_flattened());
            let number = |at: usize| ByteArray::from(all.slice(at..at + 16)).into();
            let numbers: Vec<FixedLenByteArray> = (0..all.len()).step_by(16).map(number).collect();
            writer.write_batch(&numbers, levels, None)
        }
        ColumnWriter::ByteArrayColumnWriter(writer) => {
            let all = Bytes::copy_from_slice(&column.bytes);
            let ranges = column.offsets.windows(2).zip(&column.is_present).filter(|(_, is)| **is);
            let values: Vec<ByteArray> =
                ranges.map(|(ends, _)| all.slice(ends[0] as usize..ends[1] as usize).into()).collect();
            writer.write_batch(&values, levels, None)
        }
        ColumnWriter::Int96ColumnWriter(_) | ColumnWriter::FloatColumnWriter(_) => {
            unreachable!("no field type maps to INT96 or FLOAT")
        }
    }
}

/// Returns the non-NULL values of a fixed-width column. Parquet records NULLs only in the definition levels.
fn present<const WIDTH: usize, T>(column: &ColumnValues, read: impl Fn([u8; WIDTH]) -> T) -> Vec<T> {
    let values = column.bytes.as_chunks::<WIDTH>().0.iter().zip(&column.is_present);
    values.filter(|(_, is_present)| **is_present).map(|(bytes, _)| read(*bytes)).collect()
}
