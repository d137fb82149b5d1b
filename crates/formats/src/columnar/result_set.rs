//! Writes a query result as an Arrow stream or a Parquet file. Intervals and arrays are written as strings.

use super::{ColumnarError, ColumnarFormat, ColumnarWriter, Field, FieldType};
use crate::cells::Cell;
use std::io::Write;
use tollgate_schema::value::timestamp::MICROS_PER_DAY;
use tollgate_sql::{Datum, ResultSet, SqlType};

impl From<SqlType> for FieldType {
    fn from(sql_type: SqlType) -> FieldType {
        match sql_type {
            SqlType::Date => FieldType::Date,
            other => other.column_type().into(),
        }
    }
}

/// Writes `result` as a complete file and returns the flushed `out`.
pub fn write_result_set<W: Write + Send>(
    format: ColumnarFormat,
    result: &ResultSet,
    out: W,
) -> Result<W, ColumnarError> {
    let fields = result.columns.iter().map(|column| Field::new(&column.name, column.sql_type));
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
                Datum::Decimal(number) => Cell::Decimal(*number),
                Datum::Timestamp(micros) if column.sql_type == SqlType::Date => {
                    Cell::Integer(micros.div_euclid(MICROS_PER_DAY))
                }
                Datum::Timestamp(micros) => Cell::Timestamp(*micros),
                Datum::Text(text) => Cell::Text(text.as_bytes()),
                Datum::Binary(bytes) => Cell::Binary(bytes),
                Datum::Interval(_) | Datum::Array(_) => {
                    text = datum.to_string();
                    Cell::Text(text.as_bytes())
                }
            };
            writer.push(position, cell)?;
        }
        writer.end_row()?;
    }
    writer.finish()
}
