//! Integer arithmetic in PostgreSQL's widths, and the casts and input of integers, OIDs and booleans.

use super::{ASSIGNMENT, EXPLICIT, Entry, IMPLICIT, Table, invalid_input, number::trim, out_of_range};
use crate::{Datum, SqlError, SqlType, error::Result};
use std::num::IntErrorKind;
use tollgate_schema::value::{
    ArithmeticError,
    ArithmeticOp::{self, Add, Divide, Multiply, Remainder, Subtract},
};

pub(super) const TABLES: &[Table] = &[Table::Plain(ENTRIES)];

const BINARY: &str = "int2|int4|int8, same -> same";

const ENTRIES: &[Entry] = &[
    ("+", BINARY, |args| integer_arithmetic(Add, SqlType::BigInt, &args[0], &args[1])),
    ("-", BINARY, |args| integer_arithmetic(Subtract, SqlType::BigInt, &args[0], &args[1])),
    ("*", BINARY, |args| integer_arithmetic(Multiply, SqlType::BigInt, &args[0], &args[1])),
    ("/", BINARY, |args| integer_arithmetic(Divide, SqlType::BigInt, &args[0], &args[1])),
    ("%", BINARY, |args| integer_arithmetic(Remainder, SqlType::BigInt, &args[0], &args[1])),
    ("+", "int2|int4|int8 -> same", |args| Ok(args[0].clone())),
    ("-", "int2|int4|int8 -> same", |args| checked_integer(args[0].integer().checked_neg(), SqlType::BigInt)),
    ("num_nulls", "any... => int4", |args| {
        Ok((args.iter().filter(|value| value.is_null()).count() as i64).into())
    }),
    ("num_nonnulls", "any... => int4", |args| {
        Ok((args.iter().filter(|value| !value.is_null()).count() as i64).into())
    }),
    (ASSIGNMENT, "int2|int4|int8 -> int2|int4", |args| Ok(args[0].clone())),
    (IMPLICIT, "int2|int4 -> oid", |args| Ok(i64::from(args[0].integer() as u32).into())),
    (IMPLICIT, "int8 -> oid", |args| Ok(args[0].clone())),
    (ASSIGNMENT, "oid -> int4", |args| Ok(i64::from(args[0].integer() as i32).into())),
    (ASSIGNMENT, "oid -> int8", |args| Ok(args[0].clone())),
    (EXPLICIT, "int4 -> bool", |args| Ok((args[0].integer() != 0).into())),
    (EXPLICIT, "bool -> int4", |args| Ok(i64::from(args[0] == true.into()).into())),
    (ASSIGNMENT, "bool -> text|varchar", |args| Ok(args[0].to_string().into())),
];

/// Returns the result of a checked operation as a value of an integer type.
///
/// # Errors
///
/// Fails if `number` is `None` or outside the range of the type.
#[inline]
pub fn checked_integer(number: Option<i64>, sql_type: SqlType) -> Result<Datum> {
    let fits = |number: &i64| match sql_type {
        SqlType::Integer => i32::try_from(*number).is_ok(),
        SqlType::SmallInt => i16::try_from(*number).is_ok(),
        SqlType::TinyInt => i8::try_from(*number).is_ok(),
        SqlType::Oid => u32::try_from(*number).is_ok(),
        _ => true,
    };

    number.filter(fits).map(Datum::Integer).ok_or_else(|| out_of_range(sql_type))
}

/// Applies an operator to two integers, either of which may be NULL.
///
/// # Errors
///
/// Fails on division by zero, or if the value does not fit in the type `result`.
#[inline]
pub fn integer_arithmetic(op: ArithmeticOp, result: SqlType, left: &Datum, right: &Datum) -> Result<Datum> {
    let (&Datum::Integer(left), &Datum::Integer(right)) = (left, right) else { return Ok(Datum::Null) };
    let number = match op {
        Add => left.checked_add(right),
        Subtract => left.checked_sub(right),
        Multiply => left.checked_mul(right),
        Divide | Remainder if right == 0 => return Err(ArithmeticError::DividedByZero.into()),
        Divide => left.checked_div(right),
        Remainder => Some(left.wrapping_rem(right)),
    };

    checked_integer(number, result)
}

pub(super) fn input(text: &str, to: SqlType) -> Result<Datum> {
    let number = match trim(text).parse::<i64>() {
        Ok(number @ -0x8000_0000..0) if to == SqlType::Oid => Some(i64::from(number as u32)),
        Err(error) if matches!(error.kind(), IntErrorKind::Empty | IntErrorKind::InvalidDigit) => {
            return Err(invalid_input(to, text));
        }
        parsed => parsed.ok(),
    };

    checked_integer(number, to).map_err(|error| {
        let message = format!("value \"{text:.60}\" is out of range for type {}", to.postgres_name());
        SqlError { message, ..error }
    })
}

/// Parses a boolean, whose words may be abbreviated to a unique prefix.
pub(super) fn boolean_input(text: &str) -> Result<Datum> {
    let prefix = trim(text);
    let is_prefix =
        |word: &&str| word.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    let is_true = ["true", "yes", "on", "1"].iter().any(is_prefix);
    let is_false = ["false", "no", "off", "0"].iter().any(is_prefix);

    if is_true == is_false { Err(invalid_input(SqlType::Boolean, text)) } else { Ok(is_true.into()) }
}
