//! Mathematical and bitwise functions. They use `libm` so that results are identical on every platform.

use super::Entry;
use crate::{
    Datum, SqlError,
    cast::{arithmetic, operand},
    error::Result,
    numeric::Rounding,
};
use std::f64::consts::PI;
use tollgate_schema::{
    expression::scalar,
    types::Type,
    value::{ArithmeticError, ArithmeticOp, NULL_FLOAT},
};

pub(super) const ENTRIES: &[Entry] = &[
    ("abs", "number -> same", |a| Ok(Datum::from(&scalar::abs(&operand(&a[0])?)?))),
    ("sign", "number -> integer", |a| {
        Ok((i64::from(a[0].float() > 0.0) - i64::from(a[0].float() < 0.0)).into())
    }),
    ("ceiling ceil", "number -> same", |a| round(&a[0], 0, Rounding::Up)),
    ("floor", "number -> same", |a| round(&a[0], 0, Rounding::Down)),
    ("round", "number, bigint? -> same", |a| {
        round(&a[0], a.get(1).map_or(0, Datum::integer), Rounding::Nearest)
    }),
    ("trunc", "number, bigint? -> same", |a| {
        round(&a[0], a.get(1).map_or(0, Datum::integer), Rounding::ToZero)
    }),
    ("mod", "bigint, bigint -> bigint", |a| arithmetic(ArithmeticOp::Remainder, &a[0], &a[1])),
    ("mod", "decimal, decimal -> decimal", |a| arithmetic(ArithmeticOp::Remainder, &a[0], &a[1])),
    ("mod", "float, float -> float", |a| arithmetic(ArithmeticOp::Remainder, &a[0], &a[1])),
    ("pi", "-> float", |_| float(PI)),
    ("exp", "float -> float", |a| float(libm::exp(a[0].float()))),
    ("ln log", "float -> float", |a| float(libm::log(a[0].float()))),
    ("log", "float, float -> float", |a| float(libm::log(a[1].float()) / libm::log(a[0].float()))),
    ("log10", "float -> float", |a| float(libm::log10(a[0].float()))),
    ("power pow", "float, float -> float", |a| float(libm::pow(a[0].float(), a[1].float()))),
    ("sqrt", "float -> float", |a| float(a[0].float().sqrt())),
    ("sin", "float -> float", |a| float(libm::sin(a[0].float()))),
    ("cos", "float -> float", |a| float(libm::cos(a[0].float()))),
    ("tan", "float -> float", |a| float(libm::tan(a[0].float()))),
    ("cot", "float -> float", |a| float(1.0 / libm::tan(a[0].float()))),
    ("sec", "float -> float", |a| float(1.0 / libm::cos(a[0].float()))),
    ("csc", "float -> float", |a| float(1.0 / libm::sin(a[0].float()))),
    ("asin", "float -> float", |a| float(libm::asin(a[0].float()))),
    ("acos", "float -> float", |a| float(libm::acos(a[0].float()))),
    ("atan", "float -> float", |a| float(libm::atan(a[0].float()))),
    ("atan2", "float, float -> float", |a| float(libm::atan2(a[0].float(), a[1].float()))),
    ("degrees", "float -> float", |a| float(a[0].float().to_degrees())),
    ("radians", "float -> float", |a| float(a[0].float().to_radians())),
    ("bitand", "bigint, bigint -> bigint", |a| bigint(a[0].integer() & a[1].integer())),
    ("bitor", "bigint, bigint -> bigint", |a| bigint(a[0].integer() | a[1].integer())),
    ("bitxor", "bigint, bigint -> bigint", |a| bigint(a[0].integer() ^ a[1].integer())),
    ("bitnot", "bigint -> bigint", |a| bigint(!a[0].integer())),
    ("bit_shift_left", "bigint, bigint -> bigint", |a| shift(a, u64::checked_shl)),
    ("bit_shift_right", "bigint, bigint -> bigint", |a| shift(a, u64::checked_shr)),
];

fn float(number: f64) -> Result<Datum> {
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
