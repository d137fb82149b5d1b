//! The text format of each type, which casts, literals, parameters, COPY and results share.

use super::{TimeZone, array, datetime, integer, invalid_input, json, number, text};
use crate::{
    Datum,
    SqlType::{self, *},
    budget::meter,
    error::Result,
};
use std::borrow::Cow;
use tollgate_schema::value::parse_uuid;

/// The length to which a value of type `name` is truncated.
const NAME_BYTES: usize = 63;

/// Parses a value of type `to`. The thread's [`meter`] is charged for the size of the result, because a value
/// such as `1e999` is far larger than its text.
///
/// # Errors
///
/// Fails if the value is malformed or out of range.
pub fn input(text: &str, to: SqlType, zone: &TimeZone) -> Result<Datum> {
    parse(text, to, zone).inspect(|datum| meter::charge(datum.bytes() / 2))
}

fn parse(text: &str, to: SqlType, zone: &TimeZone) -> Result<Datum> {
    match to {
        Unknown | Varchar | Text => Ok(Datum::text(text)),
        Name => Ok(Datum::text(&text[..text.floor_char_boundary(NAME_BYTES)])),
        Boolean => integer::boolean_input(text),
        TinyInt | SmallInt | Integer | BigInt | Oid | Reference(_) => integer::input(text, to),
        Decimal | Real | Float => number::input(text, to),
        Date | Time | LocalTimestamp | Timestamp | Interval => datetime::input(text, to, zone),
        Json | Jsonb => json::input(text, to),
        Uuid if text.trim() != text => Err(invalid_input(to, text)),
        Uuid => parse_uuid(text).map(Datum::text).ok_or_else(|| invalid_input(to, text)),
        Binary => text::bytea_input(text),
        Vector => {
            let elements = text.split_whitespace().map(|word| integer::input(word, BigInt));
            elements.collect::<Result<_>>().map(Datum::Array)
        }
        Array(element) => array::input(text, *element, zone),
    }
}

/// Formats a value of type `from`. NULL is formatted as an empty string.
pub fn output<'d>(datum: &'d Datum, from: SqlType, zone: &TimeZone) -> Cow<'d, str> {
    match datum {
        Datum::Boolean(flag) => if *flag { "t" } else { "f" }.into(),
        Datum::Integer(number) => number.to_string().into(),
        Datum::Float(_) | Datum::Decimal(_) => number::output(datum, from).into(),
        Datum::Timestamp(_) | Datum::Interval(_) => datetime::output(datum, from, zone).into(),
        Datum::Binary(bytes) => text::bytea_output(bytes).into(),
        Datum::Array(elements) => array::output(elements, from.element().unwrap_or_default(), zone).into(),
        _ => datum.as_str().into(),
    }
}
