//! Scalar types and values of the rule language, with their ordering and formatting.

use std::{
    borrow::Cow,
    cmp::Ordering,
    fmt::{self, Write as _},
};
use tollgate_schema::{
    duration, timestamp,
    types::Type,
    value::{Decimal, NULL_FLOAT, Value, compare},
};

/// The type of an expression. All integer column types map to [`Kind::Integer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Bool,
    Integer,
    Decimal,
    Float,
    Text,
    Binary,
    /// Microseconds since 1970-01-01 UTC.
    Time,
    /// Microseconds.
    Duration,
}

impl Kind {
    /// Returns the expression type for a column type.
    pub fn from_type(column_type: Type) -> Kind {
        match column_type {
            Type::TinyInt | Type::SmallInt | Type::Integer | Type::BigInt => Kind::Integer,
            Type::Float => Kind::Float,
            Type::Decimal => Kind::Decimal,
            Type::Boolean => Kind::Bool,
            Type::Varchar { .. } | Type::Uuid => Kind::Text,
            Type::Varbinary { .. } => Kind::Binary,
            Type::Timestamp => Kind::Time,
        }
    }

    pub(crate) fn is_number(self) -> bool {
        matches!(self, Kind::Integer | Kind::Decimal | Kind::Float)
    }

    /// Returns the type's name for error messages, such as `a number`.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Kind::Bool => "a boolean",
            Kind::Integer | Kind::Decimal | Kind::Float => "a number",
            Kind::Text => "a string",
            Kind::Binary => "a byte string",
            Kind::Time => "a timestamp",
            Kind::Duration => "a duration",
        }
    }
}

/// A non-null value. Timestamps and durations are in microseconds.
#[derive(Clone, Debug, PartialEq)]
pub enum Scalar<'a> {
    Bool(bool),
    Integer(i64),
    Decimal(Decimal),
    /// A finite number.
    Float(f64),
    Text(Cow<'a, str>),
    Binary(Cow<'a, [u8]>),
    Time(i64),
    Duration(i64),
}

/// Formats a duration given in microseconds, for example as `1h30m`.
pub fn format_duration(micros: i64) -> String {
    Scalar::Duration(micros).to_string()
}

impl<'a> Scalar<'a> {
    /// Converts a stored value. Returns `None` for NULL, NaN and infinity.
    pub fn from_value(value: &'a Value) -> Option<Scalar<'a>> {
        Some(match value {
            Value::Null => return None,
            Value::Float(number) => return Scalar::float(*number),
            Value::Decimal(number) => Scalar::Decimal(*number),
            Value::Varchar(text) => Scalar::Text(Cow::Borrowed(text)),
            Value::Varbinary(bytes) => Scalar::Binary(Cow::Borrowed(bytes)),
            Value::Timestamp(micros) => Scalar::Time(*micros),
            integer => Scalar::Integer(integer.as_integer()?),
        })
    }

    pub(crate) fn float(number: f64) -> Option<Scalar<'a>> {
        (number.is_finite() && number > NULL_FLOAT).then_some(Scalar::Float(number))
    }

    pub fn kind(&self) -> Kind {
        match self {
            Scalar::Bool(_) => Kind::Bool,
            Scalar::Integer(_) => Kind::Integer,
            Scalar::Decimal(_) => Kind::Decimal,
            Scalar::Float(_) => Kind::Float,
            Scalar::Text(_) => Kind::Text,
            Scalar::Binary(_) => Kind::Binary,
            Scalar::Time(_) => Kind::Time,
            Scalar::Duration(_) => Kind::Duration,
        }
    }

    pub fn into_owned(self) -> Scalar<'static> {
        match self {
            Scalar::Text(text) => Scalar::Text(Cow::Owned(text.into_owned())),
            Scalar::Binary(bytes) => Scalar::Binary(Cow::Owned(bytes.into_owned())),
            Scalar::Bool(boolean) => Scalar::Bool(boolean),
            Scalar::Integer(number) => Scalar::Integer(number),
            Scalar::Decimal(number) => Scalar::Decimal(number),
            Scalar::Float(number) => Scalar::Float(number),
            Scalar::Time(micros) => Scalar::Time(micros),
            Scalar::Duration(micros) => Scalar::Duration(micros),
        }
    }

    /// Converts to a stored value. A boolean becomes a TINYINT, and a duration becomes a BIGINT in
    /// microseconds.
    pub fn into_value(self) -> Value {
        match self {
            Scalar::Bool(boolean) => Value::from(boolean),
            Scalar::Integer(number) | Scalar::Duration(number) => Value::BigInt(number),
            Scalar::Decimal(number) => Value::Decimal(number),
            Scalar::Float(number) => Value::Float(number),
            Scalar::Text(text) => Value::Varchar(text.into_owned()),
            Scalar::Binary(bytes) => Value::Varbinary(bytes.into_owned()),
            Scalar::Time(micros) => Value::Timestamp(micros),
        }
    }

    /// Appends the `Display` form to `out`. Strings bypass the formatter for speed.
    #[inline]
    pub(crate) fn append_to(&self, out: &mut String) {
        match self {
            Scalar::Text(text) => out.push_str(text),
            other => write!(out, "{other}").expect("writing to a String cannot fail"),
        }
    }

    /// Compares two values of the same type, or any two numbers, without loss of precision.
    pub fn compare(&self, other: &Scalar<'_>) -> Ordering {
        match (self, other) {
            (Scalar::Bool(left), Scalar::Bool(right)) => left.cmp(right),
            (
                Scalar::Integer(left) | Scalar::Time(left) | Scalar::Duration(left),
                Scalar::Integer(right) | Scalar::Time(right) | Scalar::Duration(right),
            ) => left.cmp(right),
            (Scalar::Text(left), Scalar::Text(right)) => left.cmp(right),
            (Scalar::Binary(left), Scalar::Binary(right)) => left.cmp(right),
            (left, right) => compare(&left.clone().into_value(), &right.clone().into_value()),
        }
    }
}

/// Formats values as, for example, `12.5`, `2026-03-02 10:00:00` or `1h30m`.
impl fmt::Display for Scalar<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Bool(boolean) => boolean.fmt(f),
            Scalar::Integer(number) => number.fmt(f),
            Scalar::Decimal(number) => f.write_str(trim_zeros(&number.to_string())),
            Scalar::Float(number) => f.write_str(trim_zeros(&Value::Float(*number).to_string())),
            Scalar::Text(text) => f.write_str(text),
            Scalar::Binary(bytes) => bytes.iter().try_for_each(|byte| write!(f, "{byte:02X}")),
            Scalar::Time(micros) => f.write_str(trim_zeros(&timestamp::Display(*micros).to_string())),
            Scalar::Duration(micros) => duration::write(*micros, f),
        }
    }
}

/// Strips trailing fractional zeros, and the decimal point if no fraction remains.
fn trim_zeros(number: &str) -> &str {
    if !number.contains('.') || number.contains('E') {
        return number;
    }
    number.trim_end_matches('0').trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_formats() {
        let check = |scalar: Scalar<'_>, text: &str| assert_eq!(scalar.to_string(), text);
        check(Scalar::Decimal(Decimal::new(12_000, 0)), "12000");
        check(Scalar::Decimal(Decimal::new(-1250, 2)), "-12.5");
        check(Scalar::Float(5.0), "5");
        check(Scalar::Float(1e20), "1E20");
        check(Scalar::Time(1_772_445_600_000_000), "2026-03-02 10:00:00");
        check(Scalar::Time(1_772_445_600_250_000), "2026-03-02 10:00:00.25");
        check(Scalar::Duration(5_400_000_000), "1h30m");
        check(Scalar::Text("a".into()), "a");
    }
}
