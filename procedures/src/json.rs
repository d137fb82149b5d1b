//! Converts JSON values to SQL values without losing numeric precision.

use crate::parameter::CSV_NULL;
use std::fmt;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{Value, check_text_length, convert, number},
};

/// Parses a JSON null, string or number, inferring its SQL type. `target` names the expected type in errors.
pub fn infer_value(text: &str, target: impl fmt::Display) -> Result<Value, String> {
    Ok(match text.as_bytes().first() {
        Some(b'n') => Value::Null,
        Some(b'"') => match serde_json::from_str::<String>(text).map_err(|error| error.to_string())? {
            text if text == CSV_NULL => Value::Null,
            text => Value::Varchar(text),
        },
        Some(b'[') => return Err(format!("expected {target}, found an array")),
        Some(b'{') => return Err(format!("expected {target}, found an object")),
        Some(b't' | b'f') => return Err(format!("expected {target}, found {text}")),
        _ => number::parse_value(text).ok_or_else(|| format!("{text} is out of range for {target}"))?,
    })
}

/// Borrows the contents of a JSON string if it has no escapes and fits `declared`. This is a zero-copy fast
/// path for [`value_of`].
#[inline]
pub fn plain_text(text: &str, declared: Type) -> Option<&str> {
    let Type::Varchar { max, .. } = declared else { return None };
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    (inner.len() <= max as usize && !inner.contains('\\')).then_some(inner)
}

/// Converts a JSON value to the `declared` type.
///
/// # Errors
///
/// Fails if the value has an incompatible type, is out of range or is too long.
pub fn value_of(text: &str, declared: Type) -> Result<Value, String> {
    // VoltDB has no boolean type and uses TINYINT instead.
    if let (Type::Boolean | Type::TinyInt, "true" | "false") = (declared, text) {
        return Ok(Value::from(text == "true"));
    }
    let value = infer_value(text, declared)?;
    let value = match (declared, value) {
        (Type::Varchar { .. }, number @ (Value::BigInt(_) | Value::Decimal(_) | Value::Float(_))) => {
            return Err(format!("expected {declared}, found the number {number}; put it in quotes"));
        }
        (_, value) => value,
    };
    // String parameters of compiled procedures have no declared length, so only the global limit applies.
    let target = match declared {
        VARCHAR_DEFAULT => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        declared => declared,
    };
    if let (Value::Varchar(text), Type::Varchar { max, in_bytes }) = (&value, target) {
        // Avoid `convert`, which would copy the string again.
        return check_text_length(text, max, in_bytes).map(|()| value).map_err(|error| error.to_string());
    }
    convert(&value, target).map_err(|error| error.to_string())
}
