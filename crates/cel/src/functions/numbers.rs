//! Math functions and numeric conversions.

use super::{Arguments, Function};
use crate::{
    budget,
    evaluate::{NoValue, Outcome},
    scalar::Scalar,
};
use tollgate_schema::value::{
    Decimal,
    decimal::{DECIMAL_ONE, DECIMAL_SCALE},
};

/// Budget steps for a power or a logarithm.
const POWER_STEPS: u64 = 4;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let first = arguments.scalar(0)?;
    let result = match function {
        Function::Least | Function::Greatest => {
            let second = arguments.scalar(1)?;
            let takes_first = first.compare(&second).is_lt() == (function == Function::Least);
            Some(if takes_first { first } else { second })
        }
        Function::Absolute | Function::Sign => match first {
            Scalar::Integer(number) if function == Function::Sign => Some(Scalar::Integer(number.signum())),
            Scalar::Integer(number) => number.checked_abs().map(Scalar::Integer),
            Scalar::Decimal(number) if function == Function::Sign => {
                Some(Scalar::Decimal(Decimal::from_integer(number.0.signum() as i64)))
            }
            Scalar::Decimal(number) => Some(Scalar::Decimal(number.abs())),
            Scalar::Float(number) if function == Function::Sign => {
                Some(Scalar::Float(if number == 0.0 { 0.0 } else { number.signum() }))
            }
            Scalar::Float(number) => Some(Scalar::Float(number.abs())),
            Scalar::Duration(micros) => micros.checked_abs().map(Scalar::Duration),
            _ => None,
        },
        Function::Floor | Function::Ceiling | Function::Round | Function::Truncate => round(function, first),
        Function::FloatOfNumber => Some(Scalar::Float(arguments.float(0)?)),
        _ => match first {
            Scalar::Text(text) => return parse_number(function, text.trim()),
            Scalar::Bool(boolean) => Some(Scalar::Integer(i64::from(boolean))),
            number => convert(function, number),
        },
    };

    result.ok_or(NoValue::Overflow).map(Some)
}

/// Evaluates a power or a logarithm. Unlike the standard library, `libm` returns the same result on every
/// platform.
pub(super) fn power<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    budget::charge(POWER_STEPS);
    let number = arguments.float(0)?;
    let result = match function {
        Function::SquareRoot => libm::sqrt(number),
        Function::Power => libm::pow(number, arguments.float(1)?),
        Function::Exp => libm::exp(number),
        Function::Log1p => libm::log1p(number),
        Function::Log2 => libm::log2(number),
        Function::Log10 => libm::log10(number),
        _ => libm::log(number),
    };

    // The infinite results of `log(0)` and `pow(0, -1)` are undefined, like a division by zero.
    let may_overflow = matches!(function, Function::Power | Function::Exp) && number != 0.0;
    match Scalar::float(result) {
        None if may_overflow && !result.is_nan() => Err(NoValue::Overflow),
        result => Ok(result),
    }
}

/// Applies `floor`, `ceil`, `round` or `trunc`, preserving the number's type.
fn round(function: Function, number: Scalar<'_>) -> Option<Scalar<'static>> {
    match number {
        Scalar::Integer(number) => Some(Scalar::Integer(number)),
        Scalar::Float(number) => Scalar::float(match function {
            Function::Floor => number.floor(),
            Function::Ceiling => number.ceil(),
            Function::Round => number.round(),
            _ => number.trunc(),
        }),
        Scalar::Decimal(Decimal(unscaled)) => {
            let below = unscaled.div_euclid(DECIMAL_ONE);
            let rest = unscaled.rem_euclid(DECIMAL_ONE);
            let rounds_up = match function {
                Function::Floor => false,
                Function::Ceiling => rest > 0,
                // Ties round away from zero.
                Function::Round if unscaled < 0 => rest * 2 > DECIMAL_ONE,
                Function::Round => rest * 2 >= DECIMAL_ONE,
                _ => unscaled < 0 && rest > 0,
            };
            Decimal::from_unscaled((below + i128::from(rounds_up)) * DECIMAL_ONE).map(Scalar::Decimal)
        }
        _ => None,
    }
}

fn parse_number(function: Function, text: &str) -> Outcome<Option<Scalar<'static>>> {
    let number = match function {
        Function::IntegerOfText => text.parse().ok().map(Scalar::Integer),
        Function::FloatOfText => text.parse().ok().and_then(Scalar::float),
        _ => Decimal::parse_rounded(text, DECIMAL_SCALE).ok().map(Scalar::Decimal),
    };

    let is_out_of_range = || text.parse::<f64>().is_ok_and(|number| number.abs() >= i64::MAX as f64);
    if number.is_none() && is_out_of_range() { Err(NoValue::Overflow) } else { Ok(number) }
}

/// Converts between numeric types. Conversion to an integer truncates toward zero.
fn convert(function: Function, number: Scalar<'_>) -> Option<Scalar<'static>> {
    match (function, number) {
        (Function::IntegerOfInteger, Scalar::Integer(number)) => Some(Scalar::Integer(number)),
        (Function::IntegerOfDecimal, Scalar::Decimal(number)) => {
            i64::try_from(number.0 / DECIMAL_ONE).ok().map(Scalar::Integer)
        }
        (Function::IntegerOfFloat, Scalar::Float(number)) => {
            let limit = 2_f64.powi(63);
            (-limit < number && number < limit).then_some(Scalar::Integer(number as i64))
        }
        (Function::DecimalOfInteger, Scalar::Integer(number)) => {
            Some(Scalar::Decimal(Decimal::from_integer(number)))
        }
        (Function::DecimalOfDecimal, Scalar::Decimal(number)) => Some(Scalar::Decimal(number)),
        (Function::DecimalOfFloat, Scalar::Float(number)) => {
            Decimal::from_f64(number).ok().map(Scalar::Decimal)
        }
        _ => None,
    }
}
