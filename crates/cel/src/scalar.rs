//! A single value inside of the language, and how it is shown to people. Knows no expressions.

use crate::durations;
use std::{
    borrow::Cow,
    cmp::Ordering,
    fmt::{self, Write as _},
};
use tollgate_schema::{
    timestamp,
    types::Type,
    value::{Decimal, NULL_FLOAT, Value, compare},
};

/// What a value is. Columns of all integer types are [`Kind::Integer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Truth,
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
    pub fn of(column_type: Type) -> Kind {
        match column_type {
            Type::TinyInt | Type::SmallInt | Type::Integer | Type::BigInt => Kind::Integer,
            Type::Float => Kind::Float,
            Type::Decimal => Kind::Decimal,
            Type::Varchar { .. } => Kind::Text,
            Type::Varbinary { .. } => Kind::Binary,
            Type::Timestamp => Kind::Time,
        }
    }

    pub(crate) fn is_number(self) -> bool {
        matches!(self, Kind::Integer | Kind::Decimal | Kind::Float)
    }

    /// In a message: `a number`.
    pub(crate) fn described(self) -> &'static str {
        match self {
            Kind::Truth => "true or false",
            Kind::Integer | Kind::Decimal | Kind::Float => "a number",
            Kind::Text => "a text",
            Kind::Binary => "binary",
            Kind::Time => "a time",
            Kind::Duration => "a duration",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Scalar<'a> {
    Truth(bool),
    Integer(i64),
    Decimal(Decimal),
    /// Finite.
    Float(f64),
    Text(Cow<'a, str>),
    Binary(Cow<'a, [u8]>),
    Time(i64),
    Duration(i64),
}

/// A time span as people write it: `1h30m`.
pub fn span_text(micros: i64) -> String {
    Scalar::Duration(micros).to_string()
}

impl<'a> Scalar<'a> {
    /// `None` for NULL, and for a FLOAT that is no number.
    pub fn of(value: &'a Value) -> Option<Scalar<'a>> {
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
            Scalar::Truth(_) => Kind::Truth,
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
            Scalar::Truth(truth) => Scalar::Truth(truth),
            Scalar::Integer(number) => Scalar::Integer(number),
            Scalar::Decimal(number) => Scalar::Decimal(number),
            Scalar::Float(number) => Scalar::Float(number),
            Scalar::Time(micros) => Scalar::Time(micros),
            Scalar::Duration(micros) => Scalar::Duration(micros),
        }
    }

    /// As the rest of the store has it: a truth is a TINYINT, a duration its microseconds.
    pub fn into_value(self) -> Value {
        match self {
            Scalar::Truth(truth) => Value::from(truth),
            Scalar::Integer(number) | Scalar::Duration(number) => Value::BigInt(number),
            Scalar::Decimal(number) => Value::Decimal(number),
            Scalar::Float(number) => Value::Float(number),
            Scalar::Text(text) => Value::Varchar(text.into_owned()),
            Scalar::Binary(bytes) => Value::Varbinary(bytes.into_owned()),
            Scalar::Time(micros) => Value::Timestamp(micros),
        }
    }

    /// As it is displayed. Reasons mostly show integers and texts, for which a formatter is slow.
    #[inline]
    pub(crate) fn append_to(&self, out: &mut String) {
        match self {
            Scalar::Text(text) => out.push_str(text),
            other => write!(out, "{other}").expect("a String takes all text"),
        }
    }

    /// The order of values of one kind; numbers of any kind compare by magnitude, without loss.
    pub fn compare(&self, other: &Scalar<'_>) -> Ordering {
        match (self, other) {
            (Scalar::Truth(left), Scalar::Truth(right)) => left.cmp(right),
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

/// As people write it: `12.5`, `2026-03-02 10:00:00`, `1h30m`.
impl fmt::Display for Scalar<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Truth(truth) => truth.fmt(f),
            Scalar::Integer(number) => number.fmt(f),
            Scalar::Decimal(number) => f.write_str(without_zeros(&number.to_string())),
            Scalar::Float(number) => f.write_str(without_zeros(&Value::Float(*number).to_string())),
            Scalar::Text(text) => f.write_str(text),
            Scalar::Binary(bytes) => bytes.iter().try_for_each(|byte| write!(f, "{byte:02X}")),
            Scalar::Time(micros) => f.write_str(without_zeros(&timestamp::Display(*micros).to_string())),
            Scalar::Duration(micros) => durations::write(*micros, f),
        }
    }
}

/// Without the zeros that end a fraction, and without its point if nothing is left.
fn without_zeros(number: &str) -> &str {
    if !number.contains('.') || number.contains('E') {
        return number;
    }
    number.trim_end_matches('0').trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_as_people_write_them() {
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
