//! Parquet round trips and corrupt files. `tests/compat/lake` tests third-party readers and writers.

use super::*;
use arrow_array::{types::*, *};
use arrow_buffer::i256;
use bytes::Bytes;
use parquet::{arrow::ArrowWriter, basic::Compression, file::properties::WriterProperties};
use std::sync::Arc;
use tollgate_schema::value::{Decimal, Value};

fn file(fields: &[Field], rows: &[Vec<Value>]) -> Result<Bytes, ColumnarError> {
    let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields.to_vec(), Vec::new())?;
    for row in rows {
        writer.push_values(row)?;
    }
    Ok(writer.finish()?.into())
}

fn rows_of(file: Bytes) -> Result<Vec<Vec<Value>>, ColumnarError> {
    ParquetReader::open(file)?.collect()
}

/// Returns one column of each type and three rows: low values, NULLs and high values.
fn every_type() -> (Vec<Field>, Vec<Vec<Value>>) {
    let integers = |max: i64| [Value::BigInt(-max), Value::BigInt(max)];
    let columns = [
        (FieldType::Boolean, [false.into(), true.into()]),
        (FieldType::TinyInt, integers(127)),
        (FieldType::SmallInt, integers(32_767)),
        (FieldType::Integer, integers(i32::MAX.into())),
        (FieldType::BigInt, integers(i64::MAX)),
        (FieldType::Float, [(-0.5).into(), f64::INFINITY.into()]),
        (FieldType::Decimal, [Decimal::MIN.into(), Decimal::MAX.into()]),
        (FieldType::Timestamp, [Value::Timestamp(-1), Value::Timestamp(i64::MAX)]),
        (FieldType::Text, ["".into(), "Zürich".into()]),
        (FieldType::Binary, [Vec::<u8>::new().into(), vec![0_u8, 255].into()]),
    ];

    let row = |index: usize| columns.iter().map(|(_, values)| values[index].clone()).collect();
    let fields = columns.iter().map(|(field_type, _)| Field::new(format!("{field_type:?}"), *field_type));
    (fields.collect(), vec![row(0), vec![Value::Null; columns.len()], row(1)])
}

#[test]
fn every_type_round_trips() {
    let (fields, rows) = every_type();
    assert_eq!(rows_of(file(&fields, &rows).unwrap()).unwrap(), rows);
    assert_eq!(rows_of(file(&fields, &[]).unwrap()).unwrap().len(), 0);
}

#[test]
fn stored_rows_keep_their_declared_types_and_load_back() {
    use arrow_schema::{DataType, TimeUnit::Microsecond};
    use tollgate_schema::{ddl, record::encode_row, row::RowBuf};

    let columns = [
        ("date", "1969-03-01", DataType::Date32),
        ("time", "23:59:58.5", DataType::Utf8),
        ("timestamp", "2025-03-01 01:02:03", DataType::Timestamp(Microsecond, None)),
        ("timestamptz", "2025-03-01 01:02:03", DataType::Timestamp(Microsecond, Some("UTC".into()))),
        ("real", "0.1", DataType::Float32),
        ("numeric(10, 2)", "-12.34", DataType::Decimal128(10, 2)),
        ("numeric(38, 0)", "10000000000000000000000000", DataType::Decimal128(26, 0)),
    ];
    let declarations = columns.iter().zip(0..).map(|((name, ..), number)| format!("c{number} {name}"));
    let text = format!("CREATE TABLE t ({})", Vec::from_iter(declarations).join(", "));
    let mut catalog = Default::default();
    ddl::change(&mut catalog, ddl::Input { text: &text, dialect: ddl::Dialect::PostgreSql }).unwrap();
    let table = catalog.table(0);

    let assign = |values: Vec<Value>| {
        let pairs = table.columns.iter().zip(values);
        Vec::from_iter(pairs.map(|(column, value)| column.declared_type().assign(&value).unwrap()))
    };
    let values = assign(columns.iter().map(|(_, text, _)| Value::from(*text)).collect());
    let mut row = RowBuf::default();
    encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).unwrap();

    let stored = StoredColumns::new(table);
    let write = |format| {
        let mut writer = ColumnarWriter::new(format, stored.fields(), Vec::new()).unwrap();
        writer.push_stored(&stored, row.as_ref(), &[]).unwrap();
        Bytes::from(writer.finish().unwrap())
    };

    let arrow =
        arrow_ipc::reader::StreamReader::try_new(std::io::Cursor::new(write(ColumnarFormat::Arrow)), None);
    let file = write(ColumnarFormat::Parquet);
    let parquet = parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder::try_new(file.clone());
    for schema in [arrow.unwrap().schema(), parquet.unwrap().schema().clone()] {
        let types = Vec::from_iter(schema.fields().iter().map(|field| field.data_type()));
        assert_eq!(types, Vec::from_iter(columns.iter().map(|(.., data_type)| data_type)));
    }

    assert_eq!(assign(rows_of(file).unwrap().remove(0)), values);
}

#[test]
fn row_order_is_preserved_across_row_groups() {
    let row = |number: i64| vec![if number % 7 == 0 { Value::Null } else { Value::BigInt(number % 100) }];
    let rows: Vec<_> = (0..140_000).map(row).collect();
    assert!(rows_of(file(&[Field::new("n", FieldType::BigInt)], &rows).unwrap()).unwrap() == rows);
}

#[test]
fn names_are_made_distinct() {
    let fields = ["a", "A", "a_2", "", "a"].map(|name| Field::new(name, FieldType::Text));
    let reader = ParquetReader::open(file(&fields, &[]).unwrap()).unwrap();
    let names: Vec<&str> = reader.columns().iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["a", "A_2", "a_2_2", "column", "a_3"]);
}

#[test]
fn invalid_value_error_names_column() {
    let error =
        |row: Vec<Value>| file(&[Field::new("n", FieldType::TinyInt)], &[row]).unwrap_err().to_string();
    assert_eq!(error(vec![Value::BigInt(300)]), "column n: 300 is out of range for TinyInt");
    assert_eq!(error(vec!["x".into()]), "column n: value does not match the column type TinyInt");
    assert_eq!(error(vec![]), "a row has 0 values for 1 columns");
}

#[test]
fn corrupt_file_is_rejected() {
    let (fields, rows) = every_type();
    let whole = file(&fields, &rows).unwrap();
    let error = rows_of(whole.slice(..whole.len() - 1)).unwrap_err().to_string();
    assert!(error.starts_with("invalid or corrupt Parquet file"), "{error}");

    let is_rejected = |offset: &usize| {
        let mut corrupt = whole.to_vec();
        corrupt[*offset] ^= 0x15;
        rows_of(corrupt.into()).is_err()
    };
    assert!((0..whole.len()).step_by(3).filter(is_rejected).count() > 50);
}

fn foreign_file(array: ArrayRef, codec: Compression) -> Vec<u8> {
    let is_nullable = array.is_nullable();
    let batch = RecordBatch::try_from_iter_with_nullable([("c", array, is_nullable)]).unwrap();
    let properties = WriterProperties::builder().set_compression(codec).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn foreign_types_are_converted_or_rejected() {
    let wide = |digits: i128, zeros, scale| {
        let digits = i256::from_i128(digits) * i256::from_i128(10).wrapping_pow(zeros);
        Arc::new(Decimal256Array::from(vec![digits]).with_precision_and_scale(76, scale).unwrap())
    };
    let half = <Float16Type as ArrowPrimitiveType>::Native::from_f32(1.5);
    let cases: Vec<(ArrayRef, Result<Value, &str>)> = vec![
        (wide(-125, 58, 60), Ok(Decimal::new(-125, 2).into())),
        (wide(-15, 0, 13), Ok("-0.0000000000015".into())),
        (wide(1, 26, 0), Err("out of range for DECIMAL")),
        (wide(1, 75, 12), Err("out of range for DECIMAL")),
        (Arc::new(UInt8Array::from(vec![255])), Ok(Value::BigInt(255))),
        (Arc::new(UInt64Array::from(vec![u64::MAX])), Err("out of range for BIGINT")),
        (Arc::new(Float16Array::from(vec![half])), Ok(1.5.into())),
        (Arc::new(Date32Array::from(vec![-1])), Ok(Value::Timestamp(-86_400_000_000))),
        (Arc::new(TimestampSecondArray::from(vec![2])), Ok(Value::Timestamp(2_000_000))),
        (Arc::new(Date64Array::from(vec![86_400_000])), Ok(Value::Timestamp(86_400_000_000))),
        (Arc::new(TimestampNanosecondArray::from(vec![-1])), Ok(Value::Timestamp(-1))),
        (Arc::new(TimestampMillisecondArray::from(vec![i64::MAX])), Err("out of range for TIMESTAMP")),
        (Arc::new(LargeStringArray::from(vec!["a"])), Ok("a".into())),
        (Arc::new(Int8DictionaryArray::from_iter(["a"])), Ok("a".into())),
        (Arc::new(NullArray::new(1)), Ok(Value::Null)),
        (Arc::new(Time32MillisecondArray::from(vec![1])), Err("column c: unsupported Parquet type")),
    ];

    for (array, expected) in cases {
        let rows = rows_of(foreign_file(array, Compression::LZ4_RAW).into());
        match expected {
            Ok(value) => assert_eq!(rows.unwrap(), [[value]]),
            Err(reason) => assert!(rows.unwrap_err().to_string().contains(reason), "{reason}"),
        }
    }
}

#[test]
fn hostile_sizes_are_rejected_before_decoding() {
    let footer = |bytes: &[u8]| [b"PAR1", bytes, &(bytes.len() as u32).to_le_bytes(), b"PAR1"].concat();
    // Replaces the uncompressed size in the header of the dictionary page, which has 8 entries.
    let page = |codec, size: &[u8]| {
        let file = foreign_file(Arc::new(Int32Array::from_iter_values(0..8)), codec);
        [&file[..7], size, &file[8..]].concat()
    };
    let deep =
        [b"\x29\xfc\x80\x80\x01", &b"\x35\x00\x18\x01a\x15\x02\x00".repeat(1 << 14)[..], b"\0"].concat();

    for (file, expected) in [
        (footer(b"\x49\xfc\xff\xff\xff\xff\x07\x00"), "truncated"),
        (footer(b"\x29\x1c\x48\x01a\x15\xfe\xff\xff\xff\x0f\x00\x00"), "schema is incomplete"),
        (footer(&deep), "nested too deeply"),
        (footer(&[0x1c; 1000]), "nested too deeply"),
        (page(Compression::SNAPPY, b"\xfe\xff\xff\xff\x0f"), "larger than 512 MiB"),
        (page(Compression::SNAPPY, &[2]), "inconsistent sizes"),
        (page(Compression::GZIP(Default::default()), &[20]), "expands beyond"),
        (page(Compression::BROTLI(Default::default()), &[20]), "expands beyond"),
    ] {
        let error = rows_of(file.into()).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
