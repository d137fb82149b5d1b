//! Converts call parameters to Rust types, following VoltDB's rules.
//!
//! Integers of any width are accepted if the value fits, numeric strings are parsed, and a number passed as a
//! TIMESTAMP means microseconds. Converting an integer never allocates.

use std::fmt;
use tollgate_schema::{
    codec::{self, ParamReader, RowWriter, code, params::ParamError, value::RawParam},
    ring::Ring,
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{ConvertError, Decimal, Value, check_text_length, convert, timestamp},
};
use tollgate_sql::SqlError;

/// The declaration of a procedure parameter.
#[derive(Clone, Debug, PartialEq)]
pub struct Parameter {
    pub name: String,
    pub column_type: Type,
    pub nullable: bool,
    /// Whether a caller that uses named parameters may omit this one, which differs from passing NULL. See
    /// [`crate::defaults`] for the value that is used instead.
    pub omittable: bool,
}

/// The reason that a value from a client is rejected. The caller adds the name of the parameter or field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("is missing")]
    Missing,
    #[error("must not be NULL")]
    Null,
    /// Boxed, because every parameter of every call passes through a result with this error type.
    #[error(transparent)]
    Conversion(Box<ConvertError>),
    #[error("{0}")]
    Invalid(String),
}

impl From<ConvertError> for ValueError {
    fn from(error: ConvertError) -> ValueError {
        ValueError::Conversion(Box::new(error))
    }
}

impl From<SqlError> for ValueError {
    fn from(error: SqlError) -> ValueError {
        ValueError::Invalid(error.message)
    }
}

impl From<serde_json::Error> for ValueError {
    fn from(error: serde_json::Error) -> ValueError {
        ValueError::Invalid(error.to_string())
    }
}

/// An error in a call's parameters.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ParameterError {
    #[error("procedure {procedure} takes {expected} parameters, got {got}")]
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
    pub fn value(name: &str, position: usize, reason: impl fmt::Display) -> ParameterError {
        ParameterError::Value { name: name.to_string(), position, reason: reason.to_string() }
    }
}

/// TIMESTAMP: microseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub i64);

impl fmt::Display for Timestamp {
    /// Formats the timestamp as `yyyy-MM-dd hh:mm:ss.ffffff` in UTC.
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
    fn from(time: Timestamp) -> Value {
        Value::Timestamp(time.0)
    }
}

/// A Rust type that can be used as a procedure parameter.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a procedure parameter",
    note = "parameters are `i8`, `i16`, `i32`, `i64`, `f64`, `bool`, `Decimal`, `Timestamp`, `String`, \
         `Vec<u8>`, or an `Option` of one of them"
)]
pub trait FromParameter: Sized {
    const TYPE: Type;
    const NULLABLE: bool = false;
    /// Converts an integer directly, as a fast path. Returns `None` unless `Self` is an integer type that can
    /// hold the value.
    #[inline]
    fn from_integer(_number: i64) -> Option<Self> {
        None
    }
    /// Converts a parameter, or returns the reason why it is invalid.
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError>;
}

/// The NULL marker in CSV files. VoltDB's loaders send all fields as strings, regardless of column type.
pub const CSV_NULL: &str = "\\N";

/// Returns a copy of a parameter set with NULL in place of each [`CSV_NULL`], or `None` if there is none.
/// Only the VoltDB protocols apply this. Elsewhere, a customer could type the marker to evade a rule.
#[inline]
pub fn replace_null_markers(set: &[u8]) -> Option<Vec<u8>> {
    if !set.contains(&b'\\') {
        return None;
    }

    let mut reader = ParamReader::new(set).ok()?;
    let mut out = Vec::new();
    let mut copied = 0;
    for _ in 0..reader.total() {
        let start = set.len() - reader.rest().len();
        if reader.next_param().ok()? == Some(RawParam::Varchar(CSV_NULL)) {
            out.extend_from_slice(&set[copied..start]);
            out.extend_from_slice(&code::NULL.to_be_bytes());
            copied = set.len() - reader.rest().len();
        }
    }

    (copied > 0).then(|| [&out, &set[copied..]].concat())
}

/// Returns whether `raw` represents NULL for the declared type `to`.
pub fn is_null(raw: &RawParam<'_>, to: Type) -> bool {
    let is_number = to.is_integer() || to == Type::Float;
    match *raw {
        RawParam::Null | RawParam::Omitted => true,
        RawParam::Varchar(text) => is_number && text.trim() == CSV_NULL,
        RawParam::Varbinary(bytes) => matches!(to, Type::Varchar { .. }) && bytes == CSV_NULL.as_bytes(),
        _ => false,
    }
}

/// Converts a parameter to its declared type, or returns the reason why it is invalid.
#[inline(always)]
pub fn value_of(raw: &RawParam<'_>, to: Type) -> Result<Value, ValueError> {
    // Fast path for parameters that already have the declared type. The minimum value is reserved for NULL.
    Ok(match (*raw, to) {
        (RawParam::TinyInt(number), Type::TinyInt) if number != i8::MIN => Value::TinyInt(number),
        (RawParam::Integer(number), Type::Integer) if number != i32::MIN => Value::Integer(number),
        (RawParam::BigInt(number), Type::BigInt) if number != i64::MIN => Value::BigInt(number),
        (RawParam::Timestamp(micros), Type::Timestamp) if micros != i64::MIN => Value::Timestamp(micros),
        _ => convert_parameter(raw, to)?,
    })
}

fn convert_parameter(raw: &RawParam<'_>, to: Type) -> Result<Value, ValueError> {
    if is_null(raw, to) {
        return Ok(Value::Null);
    }

    if let RawParam::Varchar(text) = raw
        && let Type::Varchar { max, in_bytes } = to
    {
        // Avoid `convert`, which would copy the string again.
        check_text_length(text, max, in_bytes)?;
        return Ok(Value::from(*text));
    }

    let value = raw
        .to_value()
        .ok_or_else(|| ValueError::Invalid(format!("cannot convert {} to {to}", raw.type_name())))?;

    convert(&value, to).or_else(|error| match (raw, to) {
        (RawParam::Varchar(text), Type::Timestamp) => lenient_timestamp(text).ok_or_else(|| error.into()),
        _ => Err(error.into()),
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

fn non_null_value(raw: &RawParam<'_>, to: Type) -> Result<Value, ValueError> {
    match value_of(raw, to)? {
        Value::Null => Err(ValueError::Null),
        value => Ok(value),
    }
}

macro_rules! integer_parameter {
    ($rust:ty, $type:expr, $null:expr) => {
        impl FromParameter for $rust {
            const TYPE: Type = $type;
            #[inline]
            fn from_integer(number: i64) -> Option<Self> {
                <$rust>::try_from(number).ok().filter(|number| *number != $null)
            }
            #[inline]
            fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
                let wide = match *raw {
                    RawParam::TinyInt(number) => i64::from(number),
                    RawParam::SmallInt(number) => i64::from(number),
                    RawParam::Integer(number) => i64::from(number),
                    RawParam::BigInt(number) => number,
                    _ => return narrow::<$rust>(convert_integer(raw, $type)?, $type),
                };
                match <$rust>::try_from(wide) {
                    Ok(number) if number != $null => Ok(number),
                    _ => narrow::<$rust>(wide, $type),
                }
            }
        }
    };
}

fn convert_integer(raw: &RawParam<'_>, to: Type) -> Result<i64, ValueError> {
    match non_null_value(raw, to)? {
        Value::TinyInt(number) => Ok(i64::from(number)),
        Value::SmallInt(number) => Ok(i64::from(number)),
        Value::Integer(number) => Ok(i64::from(number)),
        Value::BigInt(number) | Value::Timestamp(number) => Ok(number),
        other => Err(ValueError::Invalid(format!("{other:?} is not {to}"))),
    }
}

#[cold]
fn narrow<T: TryFrom<i64>>(wide: i64, to: Type) -> Result<T, ValueError> {
    // The minimum value of each integer type is reserved for NULL.
    let smallest = match to {
        Type::TinyInt => i64::from(i8::MIN),
        Type::SmallInt => i64::from(i16::MIN),
        Type::Integer => i64::from(i32::MIN),
        _ => i64::MIN,
    };

    match T::try_from(wide) {
        Ok(number) if wide != smallest => Ok(number),
        _ => Err(ValueError::Invalid(format!("{wide} is out of range for {to}"))),
    }
}

integer_parameter!(i8, Type::TinyInt, i8::MIN);
integer_parameter!(i16, Type::SmallInt, i16::MIN);
integer_parameter!(i32, Type::Integer, i32::MIN);
integer_parameter!(i64, Type::BigInt, i64::MIN);

/// Accepts the TINYINT values 1 and 0 or the strings `true` and `false`, since VoltDB has no boolean type.
impl FromParameter for bool {
    const TYPE: Type = Type::TinyInt;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        match raw.as_str().map(str::trim) {
            Some(text) if text.eq_ignore_ascii_case("true") => return Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => return Ok(false),
            _ => {}
        }

        match convert_integer(raw, Type::TinyInt)? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(ValueError::Invalid(format!("{other} is neither 1 (true) nor 0 (false)"))),
        }
    }
}

impl FromParameter for Timestamp {
    const TYPE: Type = Type::Timestamp;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        convert_integer(raw, Type::Timestamp).map(Timestamp)
    }
}

impl FromParameter for f64 {
    const TYPE: Type = Type::Float;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        match non_null_value(raw, Type::Float)? {
            Value::Float(number) => Ok(number),
            other => Err(ValueError::Invalid(format!("{other:?} is not FLOAT"))),
        }
    }
}

impl FromParameter for Decimal {
    const TYPE: Type = Type::Decimal;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        match non_null_value(raw, Type::Decimal)? {
            Value::Decimal(number) => Ok(number),
            other => Err(ValueError::Invalid(format!("{other:?} is not DECIMAL"))),
        }
    }
}

impl FromParameter for String {
    const TYPE: Type = VARCHAR_DEFAULT;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        // The parameter has no declared length, so only the global limit applies.
        match non_null_value(raw, Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true })? {
            Value::Varchar(text) => Ok(text),
            other => Err(ValueError::Invalid(format!("{other:?} is not VARCHAR"))),
        }
    }
}

impl FromParameter for Vec<u8> {
    const TYPE: Type = Type::Varbinary { max: VALUE_BYTES_MAX };
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        match non_null_value(raw, Self::TYPE)? {
            Value::Varbinary(bytes) => Ok(bytes),
            other => Err(ValueError::Invalid(format!("{other:?} is not VARBINARY"))),
        }
    }
}

impl<T: FromParameter> FromParameter for Option<T> {
    const TYPE: Type = T::TYPE;
    const NULLABLE: bool = true;
    fn from_parameter(raw: &RawParam<'_>) -> Result<Self, ValueError> {
        if is_null(raw, T::TYPE) { Ok(None) } else { T::from_parameter(raw).map(Some) }
    }
}

/// Returns the partition of a key after converting it to `key_type`.
///
/// # Errors
///
/// Fails if the key is NULL or cannot be converted.
#[inline]
pub fn partition_of(ring: &Ring, key_type: Type, raw: &RawParam<'_>) -> Result<u16, ValueError> {
    if key_type.is_integer()
        && let Some(key) = raw.as_integer()
    {
        return Ok(ring.partition_of_int(key));
    }

    match (key_type, raw) {
        (_, raw) if is_null(raw, key_type) => {
            Err(ValueError::Invalid("must not be NULL because it is the partitioning key".to_string()))
        }
        // Clients may send an integer key as eight little-endian bytes.
        (_, RawParam::Varbinary(bytes)) if key_type.is_integer() => match <[u8; 8]>::try_from(*bytes) {
            Ok(bytes) => Ok(ring.partition_of_int(i64::from_le_bytes(bytes))),
            Err(_) => Err(ValueError::Invalid(format!(
                "a binary integer key must be 8 bytes long, got {}",
                bytes.len()
            ))),
        },
        (Type::Timestamp, _) => Timestamp::from_parameter(raw).map(|time| ring.partition_of_int(time.0)),
        _ if key_type.is_integer() => i64::from_parameter(raw).map(|key| ring.partition_of_int(key)),
        (Type::Varchar { .. }, _) => {
            String::from_parameter(raw).map(|key| ring.partition_of_bytes(key.as_bytes()))
        }
        (Type::Uuid, _) => {
            value_of(raw, key_type).map(|key| ring.partition_of_bytes(key.to_string().as_bytes()))
        }
        (Type::Varbinary { .. }, _) => {
            Vec::<u8>::from_parameter(raw).map(|key| ring.partition_of_bytes(&key))
        }
        (other, _) => Err(ValueError::Invalid(format!("{other} cannot be used as a partitioning key"))),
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
