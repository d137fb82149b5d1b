//! Casts and arithmetic for query-only types such as DATE, INTERVAL and arrays. Column types share their
//! implementation with materialized views, in [`tollgate_schema::expression::scalar`] and
//! [`tollgate_schema::value`].

use crate::{
    Datum, ErrorKind, Interval, SqlError, SqlType,
    budget::check_array,
    error::Result,
    functions::{check_length, time},
};
use tollgate_schema::{
    expression::scalar,
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::{self, ArithmeticError, ArithmeticOp},
};

/// Converts `datum` as SQL's CAST does. Strings are parsed, and casts to integers truncate.
///
/// # Errors
///
/// Fails if the types are incompatible, or if the value is malformed or out of range.
pub fn cast(datum: Datum, to: SqlType) -> Result<Datum> {
    Ok(match (datum, to) {
        (datum @ Datum::Null, _)
        | (datum, SqlType::Unknown)
        | (datum @ Datum::Boolean(_), SqlType::Boolean)
        | (datum @ Datum::Integer(_), SqlType::BigInt)
        | (datum @ Datum::Timestamp(_), SqlType::Timestamp)
        | (datum @ Datum::Interval(_), SqlType::Interval)
        | (datum @ Datum::Text(_), SqlType::Text) => datum,
        (datum, SqlType::Vector) => cast(datum, SqlType::BigInt.array())?,
        (Datum::Integer(number), SqlType::Float) => Datum::Float(number as f64),
        (Datum::Integer(number), SqlType::Boolean) => Datum::Boolean(number != 0),
        (Datum::Text(text), SqlType::Boolean) => Datum::Boolean(parse_boolean(&text)?),
        (Datum::Text(text), SqlType::Interval) => Datum::Interval(time::parse_interval(&text)?),
        (Datum::Text(text), SqlType::Array(_)) => cast(parse_array(&text)?, to)?,
        (Datum::Array(elements), SqlType::Array(element)) => {
            Datum::Array(elements.iter().map(|datum| cast(datum.clone(), *element)).collect::<Result<_>>()?)
        }
        (datum, SqlType::Date) => {
            let micros = cast(datum, SqlType::Timestamp)?.integer();
            time::checked_timestamp(micros.checked_sub(micros.rem_euclid(MICROS_PER_DAY)))?
        }
        (datum @ (Datum::Boolean(_) | Datum::Interval(_) | Datum::Array(_)), SqlType::Text) => {
            check_length(
                datum.elements().iter().map(|element| 1 + element.bytes() - size_of::<Datum>()).sum(),
            )?;

            let text = datum.to_string();
            check_length(text.len())?;
            Datum::text(text)
        }
        (datum @ (Datum::Interval(_) | Datum::Array(_)), _)
        | (datum, SqlType::Boolean | SqlType::Interval | SqlType::Array(_)) => {
            let message = format!("cannot cast {} to {to}", SqlType::from_datum(&datum));
            return Err(SqlError::new(ErrorKind::Type, message));
        }
        (datum, _) => cast_to_column(&datum, to.column_type())?,
    })
}

/// Casts to a column type, and checks its length.
pub fn cast_to_column(datum: &Datum, to: Type) -> Result<Datum> {
    Ok(Datum::from(&scalar::cast(&datum.to_rounded_value(), to)?))
}

fn parse_boolean(text: &str) -> Result<bool> {
    value::parse_boolean(text)
        .ok_or_else(|| SqlError::value(format!("invalid input for type BOOLEAN: '{text:.40}'")))
}

/// Parses an array literal such as `{a,"b c",NULL}` into an array of strings.
fn parse_array(text: &str) -> Result<Datum> {
    let inside = text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let inside = inside.ok_or_else(|| {
        SqlError::value(format!("malformed array literal '{text:.40}'; expected a value such as '{{1,2}}'"))
    })?;

    let mut elements = Vec::new();
    let mut element = String::new();
    let mut is_quoted = false;
    let mut was_quoted = false;
    let mut characters = inside.chars().chain((!inside.trim().is_empty()).then_some(','));

    while let Some(character) = characters.next() {
        match character {
            '\\' => element.extend(characters.next()),
            '"' => {
                is_quoted = !is_quoted;
                was_quoted = true;
            }
            ',' if !is_quoted => {
                let text = if was_quoted { &element } else { element.trim() };
                let is_null = !was_quoted && text.eq_ignore_ascii_case("NULL");
                elements.push(if is_null { Datum::Null } else { Datum::text(text) });
                check_array(size_of_val(&elements[..]))?;
                element = String::new();
                was_quoted = false;
            }
            _ if character.is_whitespace() && !is_quoted && (element.is_empty() || was_quoted) => {}
            _ => element.push(character),
        }
    }

    Ok(Datum::Array(elements.into()))
}

/// Applies an arithmetic operator to operands that the planner has type-checked. For numbers, the result is
/// FLOAT if either operand is, otherwise DECIMAL if either is, otherwise BIGINT.
#[inline]
pub fn arithmetic(op: ArithmeticOp, left: &Datum, right: &Datum) -> Result<Datum> {
    if let (Datum::Integer(left), Datum::Integer(right)) = (left, right) {
        return Ok(Datum::Integer(value::integer_arithmetic(op, *left, *right)?));
    }
    general_arithmetic(op, left, right)
}

/// Converts a number to an operand of VoltDB's arithmetic.
pub(crate) fn operand(number: &Datum) -> Result<value::Value> {
    match number.to_rounded_value() {
        value::Value::Varchar(_) => Err(ArithmeticError::TooLarge(Type::Decimal).into()),
        value => Ok(value),
    }
}

fn general_arithmetic(op: ArithmeticOp, left: &Datum, right: &Datum) -> Result<Datum> {
    let too_large = || SqlError::from(ArithmeticError::TooLarge(Type::Timestamp));
    let sign = if op == ArithmeticOp::Subtract { -1.0 } else { 1.0 };
    let signed = |interval: Interval| scale(interval, sign).ok_or_else(too_large);

    Ok(match (left, right) {
        (Datum::Null, _) | (_, Datum::Null) => Datum::Null,
        (Datum::Timestamp(left), Datum::Timestamp(right)) => {
            Datum::Interval(Interval::from_micros(left.checked_sub(*right).ok_or_else(too_large)?))
        }
        (Datum::Timestamp(micros), Datum::Interval(interval))
        | (Datum::Interval(interval), Datum::Timestamp(micros)) => time::add(*micros, signed(*interval)?)?,
        (Datum::Interval(left), Datum::Interval(right)) => {
            Datum::Interval(left.plus(signed(*right)?).map_err(|_| too_large())?)
        }
        (Datum::Interval(interval), number) | (number, Datum::Interval(interval)) => {
            let factor = match op {
                ArithmeticOp::Divide if number.float() == 0.0 => {
                    return Err(ArithmeticError::DividedByZero.into());
                }
                ArithmeticOp::Divide => 1.0 / number.float(),
                _ => number.float(),
            };

            Datum::Interval(scale(*interval, factor).ok_or_else(too_large)?)
        }
        (
            Datum::Integer(_) | Datum::Float(_) | Datum::Decimal(_),
            Datum::Integer(_) | Datum::Float(_) | Datum::Decimal(_),
        ) => Datum::from(&value::arithmetic(op, &operand(left)?, &operand(right)?)?),
        _ => return Err(SqlError::new(ErrorKind::Type, "invalid operand types for arithmetic")),
    })
}

/// Multiplies an interval by `factor`, converting fractional months at 30 days each. Returns `None` on
/// overflow.
pub(crate) fn scale(interval: Interval, factor: f64) -> Option<Interval> {
    let micros = i64::try_from(Interval { months: 0, ..interval }.length_us()).ok()?;
    if factor.fract() == 0.0 && factor.abs() < 1e18 {
        let months = i64::from(interval.months).checked_mul(factor as i64)?.try_into().ok()?;
        return Some(Interval { months, days: 0, micros: micros.checked_mul(factor as i64)? });
    }

    let months = f64::from(interval.months) * factor;
    let micros = (micros as f64 * factor + months.fract() * 30.0 * MICROS_PER_DAY as f64).round();
    (months.abs() < 2e9 && micros.abs() < 9e18).then_some(Interval {
        months: months as i32,
        days: 0,
        micros: micros as i64,
    })
}
