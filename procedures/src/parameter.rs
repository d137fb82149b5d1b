//! How a caller's parameters become arguments of Rust types, converted as VoltDB converts them: an integer of
//! any width that fits, text that reads as a number, numbers for TIMESTAMP as microseconds. Never allocates
//! for integers.

use std::fmt;
use tollgate_schema::{
    codec::{self, RowWriter, params::ParamError, value::RawParam},
    ring::Ring,
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{Decimal, Value, check_text_length, convert, timestamp},
};

/// A parameter as a procedure declares it.
#[derive(Clone, Debug, PartialEq)]
pub struct Parameter {
    pub name: String,
    pub column_type: Type,
    pub nullable: bool,
    /// Who calls by name may leave it out though that is not NULL: of a table's own procedures, a column
    /// whose default, or whose value in a row that is there, is then taken; and the key of an update, for
    /// which the parameter of the same name before it then stands.
    pub omittable: bool,
}

/// Why a call's parameters were refused; the text names the parameter.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ParameterError {
    #[error("procedure {procedure} takes {expected} parameters, {got} were given")]
    Count { procedure: String, expected: usize, got: usize },
    #[error("parameter {name} (position {position}): {reason}")]
    Value { name: String, position: usize, reason: String },
    #[error("the parameter set is malformed: {0}")]
    Malformed(ParamError),
}

impl ParameterError {
    #[cold]
    pub fn count(procedure: &str, expected: usize, got: usize) -> ParameterError {
        ParameterError::Count { procedure: procedure.to_string(), expected, got }
    }

    #[cold]
    pub fn value(name: &str, position: usize, reason: String) -> ParameterError {
        ParameterError::Value { name: name.to_string(), position, reason }
    }
}

/// TIMESTAMP: microseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub i64);

impl fmt::Display for Timestamp {
    /// `yyyy-MM-dd hh:mm:ss.ffffff`, UTC.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        timestamp::Display(self.0).fmt(f)
    }
}

impl codec::ToCell for Timestamp {
    const TYPE: Type = Type::Timestamp;
    fn put(&self, row: &mut RowWriter<'_>) {
        row.put_timestamp(self.0);
    }
}

impl From<Timestamp> for Value {
    fn from(moment: Timestamp) -> Value {
        Value::Timestamp(moment.0)
    }
}

/// A Rust type that a parameter can become.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no type for a procedure's parameter",
    note = "parameters are `i8`, `i16`, `i32`, `i64`, `f64`, `bool`, `Decimal`, `Timestamp`, `String`, `Vec<u8>`, \
            or an `Option` of one of them"
)]
pub trait FromParameter: Sized {
    const TYPE: Type;
    const NULLABLE: bool = false;
    /// The number as this type, if it is an integer type that has it: the quick way for what calls carry
    /// most.
    #[inline]
    fn from_integer(_number: i64) -> Option<Self> {
        None
    }
    /// The reason, when it cannot be.
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String>;
}

/// NULL in a CSV file. VoltDB's loaders pass the file's fields on as text, whatever the columns' types.
pub const CSV_NULL: &str = "\\N";

/// Whether a parameter of the declared type `to` is NULL.
pub fn is_null(raw: &RawParam<'_>, to: Type) -> bool {
    let is_number = to.is_integer() || to == Type::Float;
    match *raw {
        RawParam::Null | RawParam::Omitted => true,
        RawParam::Varchar(text) => text == CSV_NULL || is_number && text.trim() == CSV_NULL,
        RawParam::Varbinary(bytes) => matches!(to, Type::Varchar { .. }) && bytes == CSV_NULL.as_bytes(),
        _ => false,
    }
}

/// A parameter as a value of its declared type, or the reason why it is none.
#[inline(always)]
pub fn value_of(raw: &RawParam<'_>, to: Type) -> Result<Value, String> {
    // Most come as they are declared. The smallest number of each width is no value of it.
    Ok(match (*raw, to) {
        (RawParam::TinyInt(number), Type::TinyInt) if number != i8::MIN => Value::TinyInt(number),
        (RawParam::Integer(number), Type::Integer) if number != i32::MIN => Value::Integer(number),
        (RawParam::BigInt(number), Type::BigInt) if number != i64::MIN => Value::BigInt(number),
        (RawParam::Timestamp(micros), Type::Timestamp) if micros != i64::MIN => Value::Timestamp(micros),
        _ => converted(raw, to)?,
    })
}

fn converted(raw: &RawParam<'_>, to: Type) -> Result<Value, String> {
    if is_null(raw, to) {
        return Ok(Value::Null);
    }
    if let (RawParam::Varchar(text), Type::Varchar { max, in_bytes }) = (raw, to) {
        // A conversion would copy the text once more.
        check_text_length(text, max, in_bytes).map_err(|error| error.to_string())?;
        return Ok(Value::from(*text));
    }
    let value = raw.to_value().ok_or_else(|| format!("{} is not {to}", raw.type_name()))?;
    convert(&value, to).or_else(|error| match (raw, to) {
        (RawParam::Varchar(text), Type::Timestamp) => {
            lenient_timestamp(text).ok_or_else(|| error.to_string())
        }
        _ => Err(error.to_string()),
    })
}

/// Parses the other strings that VoltDB accepts for a TIMESTAMP parameter: epoch microseconds, fields without
/// a leading zero (as in `java.sql.Timestamp.valueOf`), and either of them in quotes.
fn lenient_timestamp(text: &str) -> Option<Value> {
    let text = text.trim();
    let text =
        ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(text);
    if let Ok(micros) = text.parse() {
        return convert(&Value::BigInt(micros), Type::Timestamp).ok();
    }
    let mut padded = String::new();
    for field in text.split_inclusive(['-', ' ', ':']) {
        if field.bytes().take_while(u8::is_ascii_digit).count() == 1 {
            padded.push('0');
        }
        padded.push_str(field);
    }
    timestamp::parse_timestamp(&padded).map(Value::Timestamp)
}

fn slow(raw: &RawParam<'_>, to: Type) -> Result<Value, String> {
    match value_of(raw, to)? {
        Value::Null => Err("must not be NULL".to_string()),
        value => Ok(value),
    }
}

macro_rules! integer_parameter {
    ($rust:ty, $type:expr, $variant:ident, $null:expr) => {
        impl FromParameter for $rust {
            const TYPE: Type = $type;
            #[inline]
            fn from_integer(number: i64) -> Option<Self> {
                <$rust>::try_from(number).ok().filter(|v| *v != $null)
            }
            #[inline]
            fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
                let wide = match *raw {
                    RawParam::TinyInt(v) => i64::from(v),
                    RawParam::SmallInt(v) => i64::from(v),
                    RawParam::Integer(v) => i64::from(v),
                    RawParam::BigInt(v) => v,
                    _ => return slow_integer(raw, $type).and_then(|v| narrow::<$rust>(v, $type)),
                };
                match <$rust>::try_from(wide) {
                    Ok(v) if v != $null => Ok(v),
                    _ => narrow::<$rust>(wide, $type),
                }
            }
        }
    };
}

fn slow_integer(raw: &RawParam<'_>, to: Type) -> Result<i64, String> {
    match slow(raw, to)? {
        Value::TinyInt(v) => Ok(i64::from(v)),
        Value::SmallInt(v) => Ok(i64::from(v)),
        Value::Integer(v) => Ok(i64::from(v)),
        Value::BigInt(v) | Value::Timestamp(v) => Ok(v),
        other => Err(format!("{other:?} is not {to}")),
    }
}

#[cold]
fn narrow<T: TryFrom<i64>>(wide: i64, to: Type) -> Result<T, String> {
    // The smallest value of each integer type is its null.
    let smallest = match to {
        Type::TinyInt => i64::from(i8::MIN),
        Type::SmallInt => i64::from(i16::MIN),
        Type::Integer => i64::from(i32::MIN),
        _ => i64::MIN,
    };
    match T::try_from(wide) {
        Ok(v) if wide != smallest => Ok(v),
        _ => Err(format!("{wide} is out of range for {to}")),
    }
}

integer_parameter!(i8, Type::TinyInt, TinyInt, i8::MIN);
integer_parameter!(i16, Type::SmallInt, SmallInt, i16::MIN);
integer_parameter!(i32, Type::Integer, Integer, i32::MIN);
integer_parameter!(i64, Type::BigInt, BigInt, i64::MIN);

/// VoltDB has no type for it: a TINYINT, 1 or 0, or the text `true` or `false`.
impl FromParameter for bool {
    const TYPE: Type = Type::TinyInt;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        match raw.as_str().map(str::trim) {
            Some(text) if text.eq_ignore_ascii_case("true") => return Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => return Ok(false),
            _ => {}
        }
        match slow_integer(raw, Type::TinyInt)? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(format!("{other} is neither 1 (true) nor 0 (false)")),
        }
    }
}

impl FromParameter for Timestamp {
    const TYPE: Type = Type::Timestamp;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        slow_integer(raw, Type::Timestamp).map(Timestamp)
    }
}

impl FromParameter for f64 {
    const TYPE: Type = Type::Float;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        match slow(raw, Type::Float)? {
            Value::Float(v) => Ok(v),
            other => Err(format!("{other:?} is not FLOAT")),
        }
    }
}

impl FromParameter for Decimal {
    const TYPE: Type = Type::Decimal;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        match slow(raw, Type::Decimal)? {
            Value::Decimal(v) => Ok(v),
            other => Err(format!("{other:?} is not DECIMAL")),
        }
    }
}

impl FromParameter for String {
    const TYPE: Type = VARCHAR_DEFAULT;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        // A parameter has no declared length: only the limit of any value holds.
        match slow(raw, Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true })? {
            Value::Varchar(v) => Ok(v),
            other => Err(format!("{other:?} is not VARCHAR")),
        }
    }
}

impl FromParameter for Vec<u8> {
    const TYPE: Type = Type::Varbinary { max: VALUE_BYTES_MAX };
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        match slow(raw, Self::TYPE)? {
            Value::Varbinary(v) => Ok(v),
            other => Err(format!("{other:?} is not VARBINARY")),
        }
    }
}

impl<T: FromParameter> FromParameter for Option<T> {
    const TYPE: Type = T::TYPE;
    const NULLABLE: bool = true;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, String> {
        if is_null(raw, T::TYPE) { Ok(None) } else { T::from_parameter(raw).map(Some) }
    }
}

/// The partition that a key of this declared type belongs to; the key may come in any form that converts.
#[inline]
pub fn partition_of(ring: &Ring, key_type: Type, raw: &RawParam<'_>) -> Result<u16, String> {
    if let Some(key) = raw.as_integer().filter(|_| key_type.is_integer()) {
        return Ok(ring.partition_of_int(key));
    }
    match (key_type, raw) {
        (_, raw) if is_null(raw, key_type) => Err("must not be NULL: it decides the partition".to_string()),
        // A key of an integer column may come as its eight little-endian bytes.
        (t, RawParam::Varbinary(bytes)) if t.is_integer() => match <[u8; 8]>::try_from(*bytes) {
            Ok(bytes) => Ok(ring.partition_of_int(i64::from_le_bytes(bytes))),
            Err(_) => Err(format!("{} bytes are not an integer key", bytes.len())),
        },
        (Type::Timestamp, _) => Timestamp::from_parameter(raw).map(|t| ring.partition_of_int(t.0)),
        (t, _) if t.is_integer() => i64::from_parameter(raw).map(|key| ring.partition_of_int(key)),
        (Type::Varchar { .. }, _) => {
            String::from_parameter(raw).map(|key| ring.partition_of_bytes(key.as_bytes()))
        }
        (Type::Varbinary { .. }, _) => {
            Vec::<u8>::from_parameter(raw).map(|key| ring.partition_of_bytes(&key))
        }
        (other, _) => Err(format!("{other} is no type for a partitioning key")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_strings_follow_voltdb() {
        let parse = |text| value_of(&RawParam::Varchar(text), Type::Timestamp);
        for text in
            ["1714979289500000", "2024-5-6 7:8:9.5", "\"2024-05-06 07:08:09.5\"", "'1714979289500000'"]
        {
            assert_eq!(parse(text), Ok(Value::Timestamp(1_714_979_289_500_000)), "{text}");
        }
        for text in ["", "\"", "2024-2-30", "24-5-6", "\"2024-05-06", "99999999999999999999"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
