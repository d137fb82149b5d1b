//! Parquet round trips. `tests/compat/lake` tests third-party readers and writers.

use super::*;
use bytes::Bytes;
use tollgate_schema::value::{Decimal, Value};

fn file(fields: &[Field], rows: &[Vec<Value>]) -> Result<Bytes, ColumnarError> {
    let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields.to_vec(), Vec::new())?;
    rows.iter().try_for_each(|row| writer.push_values(row))?;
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
    let row = |at: usize| columns.iter().map(|(_, values)| values[at].clone()).collect();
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
    let is_rejected = |at: &usize| {
        let mut corrupt = whole.to_vec();
        corrupt[*at] ^= 0x15;
        rows_of(corrupt.into()).is_err()
    };
    assert!((0..whole.len()).step_by(3).filter(is_rejected).count() > 50);
}
