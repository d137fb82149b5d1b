//! A value that was observed, small enough for many to lie side by side.

use crate::{
    evaluate::{NoValue, Outcome},
    scalar::{Kind, Scalar},
};
use tollgate_schema::value::Decimal;

/// Its kind is the question's.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Observed {
    #[default]
    Missing,
    /// It is too large for its type, or something that it is computed of is.
    Overflow,
    Truth(bool),
    /// Also the microseconds of times and durations.
    Integer(i64),
    Float(f64),
    /// The upper and the lower half: as a whole it would make all others larger.
    Decimal(i64, u64),
    Text(Box<str>),
    Binary(Box<[u8]>),
}

impl Observed {
    pub(crate) fn decimal(number: Decimal) -> Observed {
        Observed::Decimal((number.0 >> 64) as i64, number.0 as u64)
    }

    /// Why it is no value of the kind that was asked for.
    #[inline]
    pub(crate) fn absence(&self) -> NoValue {
        if matches!(self, Observed::Overflow) { NoValue::Overflow } else { NoValue::Event }
    }

    #[inline]
    pub fn scalar(&self, kind: Kind) -> Option<Scalar<'_>> {
        Some(match (self, kind) {
            (Observed::Missing | Observed::Overflow, _) => return None,
            (Observed::Truth(truth), _) => Scalar::Truth(*truth),
            (Observed::Integer(micros), Kind::Time) => Scalar::Time(*micros),
            (Observed::Integer(micros), Kind::Duration) => Scalar::Duration(*micros),
            (Observed::Integer(number), _) => Scalar::Integer(*number),
            (Observed::Float(number), _) => Scalar::Float(*number),
            (Observed::Decimal(high, low), _) => Scalar::Decimal(whole(*high, *low)),
            (Observed::Text(text), _) => Scalar::Text((&**text).into()),
            (Observed::Binary(bytes), _) => Scalar::Binary((&**bytes).into()),
        })
    }
}

pub(crate) fn whole(high: i64, low: u64) -> Decimal {
    Decimal(i128::from(high) << 64 | i128::from(low))
}

impl From<Scalar<'_>> for Observed {
    fn from(value: Scalar<'_>) -> Observed {
        match value {
            Scalar::Truth(truth) => Observed::Truth(truth),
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
    fn from(absence: NoValue) -> Observed {
        match absence {
            NoValue::Row | NoValue::Event => Observed::Missing,
            NoValue::Overflow => Observed::Overflow,
        }
    }
}

impl From<Outcome<Scalar<'_>>> for Observed {
    fn from(value: Outcome<Scalar<'_>>) -> Observed {
        value.map_or_else(Observed::from, Observed::from)
    }
}
