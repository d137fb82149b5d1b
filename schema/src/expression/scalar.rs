//! The scalar functions and casts that queries share with materialized views and expression indexes.
//! Arithmetic is in [`crate::value`], and calendar functions are in [`super::time_window`].
//!
//! Views and indexes are recomputed during recovery, so these functions must keep accepting every input that
//! they have ever accepted.

use std::cmp::Ordering;

use crate::{
    types::Type,
    value::{
        self, ArithmeticError, ArithmeticOp, ConvertError, NULL_BIGINT, Value, arithmetic, convert, float,
    },
};

/// Implements `CAST`. Unlike `convert`, it drops excess digits and parses PostgreSQL's `\x` binary format.
///
/// # Errors
/// Fails if the value is malformed, out of range or too long for the type.
pub fn cast(value: &Value, to: Type) -> Result<Value, ConvertError> {
    match (value, to) {
        (Value::Float(number), _) if to.is_integer() => convert(&Value::Float(number.trunc()), to),
        (Value::Decimal(number), _) if to.is_integer() => convert(&Value::Decimal(number.truncate(0)), to),
        (Value::Varchar(text), Type::Varbinary { .. }) if text.starts_with("\\x") => {
            convert(&Value::from(&text[2..]), to)
        }
        (_, Type::Decimal) => value::round_to_decimal(value, value::decimal::DECIMAL_SCALE),
        (_, Type::Boolean) if value.as_integer().is_some() => Ok(value.as_boolean(to).into()),
        _ => convert(value, to),
    }
}

/// Compares two values. A number that is compared with a FLOAT is converted to FLOAT first.
pub(super) fn compare(left: &Value, right: &Value) -> Ordering {
    let is_exact = |value: &Value| matches!(value, Value::Decimal(_)) || value.as_integer().is_some();
    match (left, right) {
        (Value::Float(_), other) | (other, Value::Float(_)) if is_exact(other) => {
            value::compare_floats(float(left), float(right))
        }
        _ => value::compare(left, right),
    }
}

/// Implements `ABS` for a number or NULL.
///
/// # Errors
/// Fails if the result is not finite.
pub fn abs(number: &Value) -> Result<Value, ArithmeticError> {
    let is_negative = !number.is_null() && float(number) < 0.0;
    arithmetic(
        if is_negative { ArithmeticOp::Subtract } else { ArithmeticOp::Add },
        &Value::BigInt(0),
        number,
    )
}

/// Maps a character to exactly one lowercase character, as the locale C.UTF-8 does.
pub fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

/// Maps a character to exactly one uppercase character.
pub fn upper(letter: char) -> char {
    let mapped = match letter as u32 {
        // Greek letters with a subscript iota, which Rust expands to two letters.
        code @ 0x1F80..=0x1FAF => char::from_u32(code | 8),
        code @ (0x1FB3 | 0x1FC3 | 0x1FF3) => char::from_u32(code + 9),
        _ => Some(letter.to_uppercase()).filter(|all| all.len() == 1).and_then(|mut all| all.next()),
    };
    mapped.unwrap_or(letter)
}

/// Implements `LOWER`.
pub fn lowercase(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(lower).collect() }
}

/// Implements `UPPER`.
pub fn uppercase(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().map(upper).collect() }
}

/// Implements `SUBSTRING`. Characters are numbered from 1. If `from` is less than 1, the positions before the
/// first character still count toward `length`. A negative length selects nothing.
pub fn substring(text: &str, from: i64, length: Option<i64>) -> &str {
    let byte_at = |position: i64| match usize::try_from(position.saturating_sub(1)).unwrap_or(0) {
        index if index >= text.len() => text.len(),
        index => text.char_indices().nth(index).map_or(text.len(), |(byte, _)| byte),
    };
    &text[byte_at(from)..byte_at(from.saturating_add(length.unwrap_or(i64::MAX).max(0)))]
}

/// Implements `TO_TIMESTAMP` for units of `unit_us` microseconds. Returns `None` on overflow.
pub fn to_timestamp(count: i64, unit_us: i64) -> Option<i64> {
    count.checked_mul(unit_us).filter(|time_us| *time_us != NULL_BIGINT)
}

/// Implements `SINCE_EPOCH` for units of `unit_us` microseconds, rounding toward zero.
pub fn since_epoch(time_us: i64, unit_us: i64) -> i64 {
    time_us / unit_us
}
