//! Renders query results as CSV or JSON.

use crate::text::{put_float, put_hex, put_integer, put_timestamp};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{borrow::Cow, io};
use tollgate_sql::{Datum, ResultSet, SqlType, postgres};

/// The length of the ` HH:mm:ss.ffffff` suffix of a formatted timestamp.
const TIME_OF_DAY_BYTES: usize = 16;

/// Appends a datum as text. Appends nothing for NULL. Booleans, doubles, timestamps and binary values have
/// the same format as in exports, and other types have PostgreSQL's.
fn put_datum(datum: &Datum, sql_type: SqlType, out: &mut Vec<u8>) {
    match datum {
        Datum::Null => {}
        Datum::Integer(number) => put_integer(*number, out),
        Datum::Boolean(flag) => out.extend_from_slice(flag.to_string().as_bytes()),
        Datum::Float(number) if sql_type != SqlType::Real => put_float(*number, out),
        Datum::Timestamp(micros) if sql_type != SqlType::Time => {
            put_timestamp(*micros, out);
            if sql_type == SqlType::Date {
                out.truncate(out.len() - TIME_OF_DAY_BYTES);
            }
        }
        Datum::Binary(bytes) => put_hex(bytes, out),
        _ => out.extend_from_slice(postgres::output(datum, sql_type, &postgres::UTC).as_bytes()),
    }
}

/// Writes RFC 4180 CSV with a header row. NULL is an empty field, and the empty string is `""`. Text is
/// formatted by [`spreadsheet_field`].
pub fn csv(result: &ResultSet, sink: &mut impl io::Write) -> io::Result<()> {
    let mut out = Vec::new();
    let names: Vec<Datum> = result.columns.iter().map(|column| Datum::text(&column.name)).collect();
    for row in std::iter::once(&names).chain(&result.rows) {
        for (position, (datum, column)) in row.iter().zip(&result.columns).enumerate() {
            if position > 0 {
                out.push(b',');
            }

            match datum {
                Datum::Text(text) => put_spreadsheet_text(text, &mut out),
                Datum::Array(_) | Datum::Jsonb(_) => {
                    put_spreadsheet_text(&postgres::output(datum, column.sql_type, &postgres::UTC), &mut out);
                }
                _ => put_datum(datum, column.sql_type, &mut out),
            }

            sink.write_all(&out)?;
            out.clear();
        }

        sink.write_all(b"\r\n")?;
    }

    Ok(())
}

/// Returns whether a spreadsheet would evaluate `text` as a formula. A negative number is not one.
pub fn is_formula(text: &str) -> bool {
    let is_negative = text.starts_with('-') && text.parse::<f64>().is_ok();
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_negative
}

/// Formats a field of a CSV file for people. A formula gets a leading apostrophe. Semicolons and tabs are
/// quoted too, because a spreadsheet may split the text there and evaluate the rest.
pub fn spreadsheet_field(text: &str) -> Cow<'_, str> {
    let guard = if is_formula(text) { "'" } else { "" };
    if guard.is_empty() && !text.contains(['"', ',', ';', '\t', '\r', '\n']) {
        return text.into();
    }
    format!("\"{guard}{}\"", text.replace('"', "\"\"")).into()
}

/// Appends a [`spreadsheet_field`]. The empty string is quoted, to distinguish it from NULL.
pub fn put_spreadsheet_text(text: &str, out: &mut Vec<u8>) {
    let field = if text.is_empty() { "\"\"".into() } else { spreadsheet_field(text) };
    out.extend_from_slice(field.as_bytes());
}

/// Appends a CSV field that preserves `text` exactly. The empty string is quoted, unlike NULL.
pub fn put_csv_text(text: &str, out: &mut Vec<u8>) {
    if text.is_empty() || text.bytes().any(|byte| matches!(byte, b'"' | b',' | b'\r' | b'\n')) {
        out.extend_from_slice(format!("\"{}\"", text.replace('"', "\"\"")).as_bytes());
    } else {
        out.extend_from_slice(text.as_bytes());
    }
}

/// The JSON representation of a TIMESTAMP or DATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFormat {
    /// Microseconds since the Unix epoch, as in procedure results.
    Microseconds,
    Text,
}

/// A query result that serializes as `{"columns":[{"name","type"}],"rows":[[…]]}`.
///
/// DECIMAL values are strings, to preserve their precision. Non-finite FLOAT values are also strings, and
/// VARBINARY values are hexadecimal.
pub struct JsonResult<'a>(pub &'a ResultSet, pub TimeFormat);

impl Serialize for JsonResult<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let JsonResult(ResultSet { columns, rows }, time_format) = *self;
        let headers = columns
            .iter()
            .map(|column| serde_json::json!({ "name": column.name, "type": column.sql_type.to_string() }));
        let rows = rows.iter().map(|row| {
            Sequence(
                row.iter()
                    .zip(columns)
                    .map(move |(datum, column)| JsonDatum(datum, column.sql_type, time_format)),
            )
        });

        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("columns", &Sequence(headers))?;
        map.serialize_entry("rows", &Sequence(rows))?;
        map.end()
    }
}

struct Sequence<I>(I);

impl<I: Iterator<Item: Serialize> + Clone> Serialize for Sequence<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

struct JsonDatum<'a>(&'a Datum, SqlType, TimeFormat);

impl Serialize for JsonDatum<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let JsonDatum(datum, sql_type, time_format) = *self;
        match datum {
            Datum::Null => serializer.serialize_unit(),
            Datum::Boolean(flag) => serializer.serialize_bool(*flag),
            Datum::Integer(number) => serializer.serialize_i64(*number),
            Datum::Timestamp(micros)
                if time_format == TimeFormat::Microseconds && sql_type != SqlType::Time =>
            {
                serializer.serialize_i64(*micros)
            }
            Datum::Float(number) if number.is_finite() && sql_type == SqlType::Real => {
                serializer.serialize_f32(*number as f32)
            }
            Datum::Float(number) if number.is_finite() => serializer.serialize_f64(*number),
            Datum::Text(text) => serializer.serialize_str(text),
            Datum::Array(elements) => {
                let element_type = sql_type.element().unwrap_or_default();
                serializer
                    .collect_seq(elements.iter().map(|element| JsonDatum(element, element_type, time_format)))
            }
            _ => {
                let mut text = Vec::new();
                put_datum(datum, sql_type, &mut text);
                serializer.serialize_str(&String::from_utf8_lossy(&text))
            }
        }
    }
}
