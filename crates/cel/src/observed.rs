//! The compact in-memory representation of a query result.

use crate::{
    evaluate::{NoValue, Outcome},
    scalar::{Kind, Scalar},
};
use tollgate_schema::value::Decimal;

/// The result of one query. The query's node determines its exact type.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Observed {
    #[default]
    Missing,
    /// The result or an intermediate value overflowed its type.
    Overflow,
    /// The query, or one that it depends on, exceeded the scan limit.
    ScanLimit,
    Bool(bool),
    /// An integer, or a timestamp or duration in microseconds.
    Integer(i64),
    Float(f64),
    /// The high and low halves of a decimal. Storing it as an `i128` would increase the enum's alignment and
    /// size.
    Decimal(i64, u64),
    Text(Box<str>),
    Binary(Box<[u8]>),
}

impl Observed {
    pub(crate) fn decimal(number: Decimal) -> Observed {
        Observed::Decimal((number.0 >> 64) as i64, number.0 as u64)
    }

    /// Returns the reason to report when this result holds no value of the expected type.
    #[inline]
    pub(crate) fn no_value(&self) -> NoValue {
        match self {
            Observed::Overflow => NoValue::Overflow,
            Observed::ScanLimit => NoValue::ScanLimit,
            _ => NoValue::Event,
        }
    }

    /// Returns the result as a scalar of type `kind`, or `None` if it has no value.
    #[inline]
    pub fn scalar(&self, kind: Kind) -> Option<Scalar<'_>> {
        Some(match (self, kind) {
            (Observed::Missing | Observed::Overflow | Observed::ScanLimit, _) => return None,
            (Observed::Bool(boolean), _) => Scalar::Bool(*boolean),
            (Observed::Integer(micros), Kind::Time) => Scalar::Time(*micros),
            (Observed::Integer(micros), Kind::Duration) => Scalar::Duration(*micros),
            (Observed::Integer(number), _) => Scalar::Integer(*number),
            (Observed::Float(number), _) => Scalar::Float(*number),
            (Observed::Decimal(high, low), _) => Scalar::Decimal(decimal_from_halves(*high, *low)),
            (Observed::Text(text), _) => Scalar::Text((&**text).into()),
            (Observed::Binary(bytes), _) => Scalar::Binary((&**bytes).into()),
        })
    }
}

pub(crate) fn decimal_from_halves(high: i64, low: u64) -> Decimal {
    Decimal(i128::from(high) << 64 | i128::from(low))
}

impl From<Scalar<'_>> for Observed {
    fn from(value: Scalar<'_>) -> Observed {
        match value {
            Scalar::Bool(boolean) => Observed::Bool(boolean),
            Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => {
                Observed::Integer(number)
            }
            Scalar::Float(number) => Observed::Float(number),
            Scalar::Decimal(number) => Observed::decimal(number),
            Scalar::Text(text) => Observed::Text(text.into_owned().into()),
            Scalar::Binary(bytes) => Observed::Binary(bytes.into_owned().into()),
        }
    }
}

impl From<NoValue> for Observed {
    fn from(no_value: NoValue) -> Observed {
        match no_value {
            NoValue::Row | NoValue::Event => Observed::Missing,
            NoValue::ScanLimit => Observed::ScanLimit,
            NoValue::Overflow => Observed::Overflow,
        }
    }
}

impl From<Outcome<Scalar<'_>>> for Observed {
    fn from(value: Outcome<Scalar<'_>>) -> Observed {
        value.map_or_else(Observed::from, Observed::from)
    }
}
