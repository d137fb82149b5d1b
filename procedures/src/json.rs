//! JSON values as values of declared types, for calls and for messages: no digit is lost, and what does not
//! fit is refused with the reason. Never knows: what the value is for.

use crate::parameter::CSV_NULL;
use std::fmt;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{Value, check_text_length, convert, number, timestamp::parse_moment},
};

/// A JSON value as what it suggests; else the reason why it is not `wanted`.
pub fn value_like(text: &str, wanted: impl fmt::Display) -> Result<Value, String> {
    Ok(match text.as_bytes().first() {
        Some(b'n') => Value::Null,
        Some(b'"') => match serde_json::from_str::<String>(text).map_err(|error| error.to_string())? {
            text if text == CSV_NULL => Value::Null,
            text => Value::Varchar(text),
        },
        Some(b'[') => return Err(format!("an array is not {wanted}")),
        Some(b'{') => return Err(format!("an object is not {wanted}")),
        Some(b't' | b'f') => return Err(format!("{text} is not {wanted}")),
        _ => number::value_of(text).ok_or_else(|| format!("{text} is out of range for {wanted}"))?,
    })
}

/// What [`value_of`] makes of a JSON string that has no escape and fits the declared type, without a copy.
#[inline]
pub fn plain_text(text: &str, declared: Type) -> Option<&str> {
    let Type::Varchar { max, .. } = declared else { return None };
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    (inner.len() <= max as usize && !inner.contains('\\')).then_some(inner)
}

/// A JSON value as a value of the declared type; else the reason.
pub fn value_of(text: &str, declared: Type) -> Result<Value, String> {
    // A TINYINT stands for a truth value, for which VoltDB has no type.
    if let (Type::TinyInt, "true" | "false") = (declared, text) {
        return Ok(Value::from(text == "true"));
    }
    let value = value_like(text, declared)?;
    let value = match (declared, value) {
        (Type::Varchar { .. }, number @ (Value::BigInt(_) | Value::Decimal(_) | Value::Float(_))) => {
            return Err(format!("{number} is a number, not {declared}: put it in quotes"));
        }
        (Type::Timestamp, Value::Varchar(text)) => {
            parse_moment(text.trim()).map_or(Value::Varchar(text), Value::Timestamp)
        }
        (_, value) => value,
    };
    // A procedure's own text parameter declares no length: only the limit of any value holds.
    let wanted = match declared {
        VARCHAR_DEFAULT => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        declared => declared,
    };
    if let (Value::Varchar(text), Type::Varchar { max, in_bytes }) = (&value, wanted) {
        // A conversion would copy the text once more.
        return check_text_length(text, max, in_bytes).map(|()| value).map_err(|error| error.to_string());
    }
    convert(&value, wanted).map_err(|error| error.to_string())
}
