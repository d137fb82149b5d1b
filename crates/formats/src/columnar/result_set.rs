//! Writes a query result as an Arrow stream or a Parquet file. Times, intervals and arrays become strings.

use super::{ColumnarError, ColumnarFormat, ColumnarWriter, Field, FieldType};
use crate::cells::Cell;
use std::io::Write;
use tollgate_schema::value::{Decimal, decimal::DECIMAL_SCALE};
use tollgate_sql::{Datum, Numeric, ResultSet, SqlType, postgres};

impl From<SqlType> for FieldType {
    fn from(sql_type: SqlType) -> FieldType {
        match sql_type {
            SqlType::Date => FieldType::Date,
            SqlType::LocalTimestamp => FieldType::LocalTimestamp,
            SqlType::Time => FieldType::Time,
            SqlType::Real => FieldType::Real,
            other => other.column_type().into(),
        }
    }
}

fn unscaled(number: &Numeric, scale: i8) -> Option<Decimal> {
    Decimal::from_unscaled(number.rounded_at(scale.into())?)
}

/// Returns the scale for a column's decimals. It is 12, unless they need more digits on one side of the
/// point. If 38 digits are not enough for both sides, the fraction is rounded.
fn decimal_scale(result: &ResultSet, position: usize) -> i8 {
    let mut places = DECIMAL_SCALE as u16;
    let mut largest = Numeric::ZERO;
    for number in result.rows.iter().filter_map(|row| row.get(position)).map(Datum::numeric) {
        places = places.max(number.trimmed().scale());
        largest = largest.max(number.abs());
    }

    (0..=places.min(38) as i8).rfind(|scale| unscaled(&largest, *scale).is_some()).unwrap_or(0)
}

/// Writes `result` as a complete file and returns the flushed `out`.
pub fn write_result_set<W: Write + Send>(
    format: ColumnarFormat,
    result: &ResultSet,
    out: W,
) -> Result<W, ColumnarError> {
    let mut scales = vec![0; result.columns.len()];
    let mut fields = Vec::new();
    for (position, column) in result.columns.iter().enumerate() {
        let field_type = match (column.sql_type, column.declared.map(FieldType::from)) {
            (SqlType::Decimal, Some(declared @ FieldType::Numeric { .. })) => {
                scales[position] = DECIMAL_SCALE as i8;
                declared
            }
            (SqlType::Decimal, _) => {
                scales[position] = decimal_scale(result, position);
                FieldType::ScaledDecimal(scales[position])
            }
            // VoltDB's conventions return these types as their storage types.
            (
                SqlType::Timestamp,
                Some(declared @ (FieldType::Date | FieldType::Time | FieldType::LocalTimestamp)),
            )
            | (SqlType::Float, Some(declared @ FieldType::Real)) => declared,
            (other, _) => other.into(),
        };
        fields.push(Field::new(&column.name, field_type));
    }

    let mut writer = ColumnarWriter::new(format, fields, out)?;
    for row in &result.rows {
        writer.check_width(row.len())?;
        for (position, (datum, column)) in row.iter().zip(&result.columns).enumerate() {
            let text;
            let cell = match datum {
                Datum::Null => Cell::Null,
                Datum::Boolean(flag) => Cell::Integer((*flag).into()),
                Datum::Integer(number) => Cell::Integer(*number),
                Datum::Float(number) => Cell::Float(*number),
                Datum::Decimal(number) => {
                    // Rounding must preserve at least the precision of a float.
                    let is_precise = |digits: &Decimal| {
                        digits.0.abs() >= 10_i128.pow(15)
                            || Numeric::new(digits.0, scales[position] as u16) == *number
                    };
                    let digits = unscaled(number, scales[position]).filter(is_precise);

                    Cell::Decimal(digits.ok_or_else(|| ColumnarError::Column {
                        name: column.name.clone(),
                        reason: "the values need more than 38 digits; round them or cast to float".into(),
                    })?)
                }
                Datum::Timestamp(micros) => Cell::Timestamp(*micros),
                Datum::Text(text) => Cell::Text(text.as_bytes()),
                Datum::Binary(bytes) => Cell::Binary(bytes),
                Datum::Interval(_) | Datum::Array(_) | Datum::Jsonb(_) => {
                    text = postgres::output(datum, column.sql_type, &postgres::UTC);
                    Cell::Text(text.as_bytes())
                }
            };
            writer.push(position, cell)?;
        }

        writer.end_row()?;
    }

    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::{cast::AsArray, types::Decimal128Type};

    fn through_arrow(numbers: &[&str]) -> Result<Vec<String>, ColumnarError> {
        let rows = numbers.iter().map(|text| vec![Datum::Decimal(text.parse().unwrap())]).collect();
        let result = ResultSet { columns: vec![tollgate_sql::Column::new("n", SqlType::Decimal)], rows };
        let bytes = write_result_set(ColumnarFormat::Arrow, &result, Vec::new())?;
        let batch = arrow_ipc::reader::StreamReader::try_new(&bytes[..], None)?.next().unwrap()?;
        let column = batch.column(0).as_primitive::<Decimal128Type>();
        Ok((0..column.len()).map(|row| column.value_as_string(row)).collect())
    }

    #[test]
    fn decimal_scale_adapts_to_the_values() {
        assert_eq!(through_arrow(&["2.5000000000000000"]).unwrap(), ["2.500000000000"]);
        assert_eq!(through_arrow(&["0.33333333333333333333"]).unwrap(), ["0.33333333333333333333"]);
        assert_eq!(through_arrow(&["-1e35", "1.5"]).unwrap()[1], "1.50");
        assert!(through_arrow(&["1e35", "0.001"]).is_err());
        assert!(through_arrow(&["1e38"]).is_err());
    }
}
