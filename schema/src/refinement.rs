//! Column types that restrict a storage type: `TOKEN`, and PostgreSQL's types such as `NUMERIC(10, 2)`.

use crate::{
    token::{TOKEN, is_token},
    types::{TEXT, Type},
    value::{
        ConvertError, Decimal, Value, convert,
        decimal::DECIMAL_SCALE,
        round_to_decimal,
        timestamp::{MICROS_PER_DAY, parse_iso8601},
    },
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A type whose values are a subset of those of a storage [`Type`]. The time types hold the
/// declared number of fractional digits, from 0 to 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refinement {
    /// The scale is at most [`DECIMAL_SCALE`].
    Numeric {
        precision: u16,
        scale: u8,
    },
    Real,
    Date,
    /// A time of day, stored as that time on 1970-01-01.
    Time(Option<u8>),
    /// `TIMESTAMP WITHOUT TIME ZONE`.
    LocalTimestamp(Option<u8>),
    /// `TIMESTAMP(p) WITH TIME ZONE`.
    Timestamp(u8),
    /// `VARCHAR` without a length.
    Varchar,
    Json,
    Jsonb,
    /// See [`crate::token`].
    Token,
}

/// The complete type of a column. It is displayed as DDL that means the same in both dialects if it has a
/// refinement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredType {
    pub storage: Type,
    pub refinement: Option<Refinement>,
}

impl From<Type> for DeclaredType {
    fn from(storage: Type) -> DeclaredType {
        DeclaredType { storage, refinement: None }
    }
}

impl From<Refinement> for DeclaredType {
    fn from(refinement: Refinement) -> DeclaredType {
        DeclaredType { storage: refinement.storage(), refinement: Some(refinement) }
    }
}

impl DeclaredType {
    /// Returns whether this is `JSON` or `JSONB`.
    pub fn is_json(self) -> bool {
        matches!(self.refinement, Some(Refinement::Json | Refinement::Jsonb))
    }

    /// Returns whether the type excludes some values of its storage type.
    pub fn is_restricted(self) -> bool {
        !matches!(self.refinement, None | Some(Refinement::Varchar | Refinement::LocalTimestamp(None)))
    }

    /// Returns whether the types belong to one family: numbers, strings, dates and timestamps, and so on.
    pub(crate) fn is_same_family(self, other: DeclaredType) -> bool {
        let family = |declared: DeclaredType| {
            let storage = match declared.storage {
                number if number.is_integer() || number == Type::Float => Type::Decimal,
                other => other,
            };
            let is_time = matches!(declared.refinement, Some(Refinement::Time(_)));
            (std::mem::discriminant(&storage), is_time, declared.is_json())
        };

        family(self) == family(other)
    }

    /// Converts a value to the storage type, and rounds it as an assignment in PostgreSQL does. JSON is not
    /// validated here, but when the row is written.
    ///
    /// # Errors
    ///
    /// Fails if the value is malformed or out of range.
    pub fn assign(self, value: &Value) -> Result<Value, ConvertError> {
        let Some(refinement) = self.refinement else { return convert(value, self.storage) };
        let time_of_day = match (refinement, value) {
            (Refinement::Time(_), Value::Varchar(text)) => parse_iso8601(&format!("1970-01-01 {text}")),
            _ => None,
        };
        let value = match (time_of_day, refinement) {
            (Some(micros), _) => Value::Timestamp(micros),
            (None, Refinement::Numeric { scale, .. }) => round_to_decimal(value, scale.into())?,
            (None, _) => convert(value, self.storage)?,
        };

        refinement.round(&value).ok_or_else(|| match refinement {
            Refinement::Token => ConvertError::NoToken,
            _ => ConvertError::Overflow { value: value.to_string(), refinement },
        })
    }
}

impl Refinement {
    /// Returns the type in which values are stored.
    pub fn storage(self) -> Type {
        match self {
            Refinement::Numeric { .. } => Type::Decimal,
            Refinement::Real => Type::Float,
            Refinement::Varchar | Refinement::Json | Refinement::Jsonb => TEXT,
            Refinement::Token => TOKEN.storage,
            _ => Type::Timestamp,
        }
    }

    /// Returns the declared number of fractional digits of a time type.
    pub fn time_precision(self) -> Option<u8> {
        match self {
            Refinement::Time(digits) | Refinement::LocalTimestamp(digits) => digits,
            Refinement::Timestamp(digits) => Some(digits),
            _ => None,
        }
    }

    /// Rounds a value of the storage type to this type. Returns `None` if it is out of range.
    pub fn round(self, value: &Value) -> Option<Value> {
        /// PostgreSQL rounds timestamps away from its own epoch, 2000-01-01.
        const EPOCH_US: i128 = 946_684_800_000_000;

        let round_time = |micros: i64, origin: i128| {
            let dropped = 6_u8.saturating_sub(self.time_precision().unwrap_or(6));
            let rounded = origin + round_digits(i128::from(micros) - origin, dropped.into());
            i64::try_from(rounded).ok().map(Value::Timestamp)
        };

        match (self, value) {
            (Refinement::Numeric { precision, scale }, Value::Decimal(Decimal(unscaled))) => {
                let dropped = DECIMAL_SCALE.saturating_sub(scale.into());
                let rounded = round_digits(*unscaled, dropped);
                let limit = 10_u128.saturating_pow(u32::from(precision) + dropped);
                if rounded.unsigned_abs() >= limit {
                    return None;
                }
                Decimal::from_unscaled(rounded).map(Value::Decimal)
            }
            (Refinement::Real, Value::Float(number)) => {
                let real = f64::from(*number as f32);
                let fits = real.is_finite() == number.is_finite() && (real == 0.0) == (*number == 0.0);
                fits.then_some(Value::Float(real))
            }
            (Refinement::Date, Value::Timestamp(micros)) => {
                micros.checked_sub(micros.rem_euclid(MICROS_PER_DAY)).map(Value::Timestamp)
            }
            (Refinement::Time(_), Value::Timestamp(micros)) => {
                if (0..=MICROS_PER_DAY).contains(micros) {
                    round_time(*micros, 0)
                } else {
                    None
                }
            }
            (Refinement::Token, Value::Varchar(text)) if !is_token(text) => None,
            (_, Value::Timestamp(micros)) => round_time(*micros, EPOCH_US),
            _ => Some(value.clone()),
        }
    }
}

/// Rounds off the last `digits` decimal digits, half away from zero.
fn round_digits(number: i128, digits: u32) -> i128 {
    let unit = 10_i128.pow(digits);
    number.saturating_add(number.signum() * (unit / 2)) / unit * unit
}

impl fmt::Display for Refinement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refinement::Numeric { precision, scale } => return write!(f, "NUMERIC({precision}, {scale})"),
            Refinement::Real => "FLOAT4",
            Refinement::Date => "DATE",
            Refinement::Time(_) => "TIME",
            Refinement::LocalTimestamp(_) => "TIMESTAMP",
            Refinement::Timestamp(_) => "TIMESTAMPTZ",
            Refinement::Varchar => "VARCHAR",
            Refinement::Json => "JSON",
            Refinement::Jsonb => "JSONB",
            Refinement::Token => "TOKEN",
        })?;

        if let Some(digits) = self.time_precision() {
            write!(f, "({digits})")?;
        }
        Ok(())
    }
}

impl fmt::Display for DeclaredType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.refinement {
            Some(Refinement::Token) => Refinement::Token.fmt(f),
            Some(refinement) => write!(f, "PG_CATALOG.{refinement}"),
            None => self.storage.fmt(f),
        }
    }
}
