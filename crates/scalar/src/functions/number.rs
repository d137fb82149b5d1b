//! The mathematical and bitwise functions that only VoltDB has, and its rounding.

use super::Entry;
use crate::{Datum, SqlError, cast::operand, error::Result, numeric::Rounding};
use tollgate_schema::{
    types::Type,
    value::{ArithmeticError, NULL_FLOAT},
};

pub(super) const ENTRIES: &[Entry] = &[
    ("sec", "float -> float", |args| float(1.0 / args[0].float().cos())),
    ("csc", "float -> float", |args| float(1.0 / args[0].float().sin())),
    ("bitand", "bigint, bigint -> bigint", |args| bigint(args[0].integer() & args[1].integer())),
    ("bitor", "bigint, bigint -> bigint", |args| bigint(args[0].integer() | args[1].integer())),
    ("bitxor", "bigint, bigint -> bigint", |args| bigint(args[0].integer() ^ args[1].integer())),
    ("bitnot", "bigint -> bigint", |args| bigint(!args[0].integer())),
    ("bit_shift_left", "bigint, bigint -> bigint", |args| shift(args, u64::checked_shl)),
    ("bit_shift_right", "bigint, bigint -> bigint", |args| shift(args, u64::checked_shr)),
];

pub(super) fn float(number: f64) -> Result<Datum> {
    if number.is_finite() && number > NULL_FLOAT {
        return Ok(Datum::Float(number));
    }
    Err(SqlError::value(format!("function result {number:e} is not a valid FLOAT")))
}

/// Converts to a BIGINT, rejecting `i64::MIN`, which is reserved for NULL.
fn bigint(number: i64) -> Result<Datum> {
    if number == i64::MIN { Err(ArithmeticError::TooLarge(Type::BigInt).into()) } else { Ok(number.into()) }
}

/// Performs a logical shift, which fills with zeros in both directions.
fn shift(arguments: &[Datum], by: fn(u64, u32) -> Option<u64>) -> Result<Datum> {
    let places = u32::try_from(arguments[1].integer().min(64))
        .map_err(|_| SqlError::value("shift count must not be negative"))?;
    bigint(by(arguments[0].integer() as u64, places).unwrap_or(0) as i64)
}

/// Rounds to `places` decimal places. A negative value rounds to the left of the decimal point.
pub(super) fn round(number: &Datum, places: i64, rounding: Rounding) -> Result<Datum> {
    let places = places.clamp(-26, 300) as i32;
    let exact = || number.numeric().round(places.min(12).into(), rounding);
    match number {
        Datum::Integer(_) => bigint(exact()?.to_i64().unwrap_or(i64::MIN)),
        Datum::Decimal(_) => Ok(Datum::from(&operand(&exact()?.into())?)),
        other => {
            let factor = libm::pow(10.0, places.into());
            let scaled = other.float() * factor;
            let whole = match rounding {
                Rounding::Down => scaled.floor(),
                Rounding::Up => scaled.ceil(),
                Rounding::ToZero => scaled.trunc(),
                Rounding::Nearest => scaled.round(),
                Rounding::Even => scaled.round_ties_even(),
            };

            float(if scaled.is_finite() { whole / factor } else { other.float() })
        }
    }
}
