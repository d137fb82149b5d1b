//! PostgreSQL's `numeric` functions, the mathematical and bitwise functions of integers, and the casts
//! between number types.

mod float;
mod format;
pub mod statistics;

use super::{
    ASSIGNMENT, Entry, IMPLICIT, MeteredEntry, SetEntry, Table, checked_integer, integer_arithmetic,
    out_of_range,
};
use crate::{
    Datum, Numeric, RowIterator, SqlError, SqlType,
    budget::Budget,
    error::Result,
    numeric::Rounding::{self, Down, Nearest, ToZero, Up},
};
use tollgate_schema::value::{ArithmeticError, ArithmeticOp};

pub(super) const TABLES: &[Table] = &[
    Table::Plain(NUMERIC),
    Table::Metered(METERED),
    Table::Plain(INTEGER),
    Table::Sets(SETS),
    Table::Plain(float::ENTRIES),
    Table::Plain(format::ENTRIES),
];

const NUMERIC: &[Entry] = &[
    (IMPLICIT, "int2|int4|int8 -> numeric", |args| Ok(args[0].numeric().into())),
    (ASSIGNMENT, "numeric -> int2|int4|int8", |args| bigint(args[0].numeric().to_i64())),
    ("+", "numeric, numeric -> numeric", |args| binary(args, Numeric::plus)),
    ("-", "numeric, numeric -> numeric", |args| binary(args, Numeric::minus)),
    ("*", "numeric, numeric -> numeric", |args| binary(args, Numeric::times)),
    ("/", "numeric, numeric -> numeric", |args| binary(args, Numeric::divided_by)),
    ("% mod", "numeric, numeric -> numeric", |args| binary(args, Numeric::remainder)),
    ("div", "numeric, numeric -> numeric", |args| {
        binary(args, |left, right| left.quotient(right, 0, ToZero))
    }),
    ("+", "numeric|float4|float8 -> same", |args| Ok(args[0].clone())),
    ("-", "numeric -> numeric", |args| Ok(args[0].numeric().negated().into())),
    ("abs @", "numeric -> numeric", |args| Ok(args[0].numeric().abs().into())),
    ("sign", "numeric -> numeric", |args| Ok(Numeric::from(args[0].numeric().signum()).into())),
    ("round", "numeric, int4? -> numeric", |args| round(args, Nearest)),
    ("trunc", "numeric, int4? -> numeric", |args| round(args, ToZero)),
    ("ceil ceiling", "numeric -> numeric", |args| round(args, Up)),
    ("floor", "numeric -> numeric", |args| round(args, Down)),
    ("scale", "numeric -> int4", |args| Ok(Datum::Integer(args[0].numeric().scale().into()))),
    ("min_scale", "numeric -> int4", |args| Ok(Datum::Integer(args[0].numeric().trimmed().scale().into()))),
    ("trim_scale", "numeric -> numeric", |args| Ok(args[0].numeric().trimmed().into())),
    ("width_bucket", "numeric, numeric, numeric, int4 -> int4", |args| {
        let [value, start, end, count] = [0, 1, 2, 3].map(|position| args[position].numeric());
        width_bucket(args, || {
            let offset = value.minus(&start)?.times(&count)?;
            Ok(offset.quotient(&end.minus(&start)?, 0, Down)?.plus(&Numeric::ONE)?.to_i64())
        })
    }),
    ("width_bucket", "anyelement, anyarray -> int4", |args| {
        if args[1].elements().iter().any(Datum::is_null) {
            return Err(SqlError::coded("22004", "the thresholds of width_bucket must not be NULL"));
        }
        Ok(Datum::Integer(args[1].elements().partition_point(|threshold| *threshold <= args[0]) as i64))
    }),
];

const METERED: &[MeteredEntry] = &[
    ("sqrt", "numeric -> numeric", |args, budget| Ok(args[0].numeric().sqrt(budget)?.into())),
    ("exp", "numeric -> numeric", |args, budget| Ok(args[0].numeric().exp(budget)?.into())),
    ("ln", "numeric -> numeric", |args, budget| Ok(args[0].numeric().ln(budget)?.into())),
    ("log log10", "numeric -> numeric", |args, budget| Ok(args[0].numeric().log(&10.into(), budget)?.into())),
    ("log", "numeric, numeric -> numeric", |args, budget| {
        binary(args, |base, number| number.log(base, budget))
    }),
    ("^ power pow", "numeric, numeric -> numeric", |args, budget| binary(args, |x, y| x.power(y, budget))),
    ("gcd", "int4|int8, same -> same", |args, budget| bigint(gcd(args, budget)?.to_i64())),
    ("lcm", "int4|int8, same -> same", |args, budget| bigint(lcm(args, budget)?.to_i64())),
    ("gcd", "numeric, numeric -> numeric", |args, budget| Ok(gcd(args, budget)?.into())),
    ("lcm", "numeric, numeric -> numeric", |args, budget| Ok(lcm(args, budget)?.into())),
    ("factorial", "int8 -> numeric", |args, budget| {
        if args[0].integer() < 0 {
            return Err(SqlError::coded("22003", "factorial of a negative number is undefined"));
        }

        let mut product = Numeric::ONE;
        for factor in 1..=args[0].integer() {
            budget.spend(64)?;
            product = product.times(&factor.into())?;
        }
        Ok(product.into())
    }),
];

const INTEGER: &[Entry] = &[
    ("abs @", "int2|int4|int8 -> same", |args| bigint(args[0].integer().checked_abs())),
    ("mod", "int2|int4|int8, same -> same", |args| {
        arithmetic(ArithmeticOp::Remainder, SqlType::BigInt, &args[0], &args[1])
    }),
    ("&", "int2|int4|int8, same -> same", |args| Ok((args[0].integer() & args[1].integer()).into())),
    ("|", "int2|int4|int8, same -> same", |args| Ok((args[0].integer() | args[1].integer()).into())),
    ("#", "int2|int4|int8, same -> same", |args| Ok((args[0].integer() ^ args[1].integer()).into())),
    ("~", "int2|int4|int8 -> same", |args| Ok((!args[0].integer()).into())),
    // The count of a shift wraps around, and bits that are shifted out are lost.
    ("<<", "int2, int4 -> int2", |args| {
        Ok(i64::from((args[0].integer() << (args[1].integer() & 31)) as i16).into())
    }),
    ("<<", "int4, int4 -> int4", |args| {
        Ok(i64::from((args[0].integer() << (args[1].integer() & 31)) as i32).into())
    }),
    ("<<", "int8, int4 -> int8", |args| Ok((args[0].integer() << (args[1].integer() & 63)).into())),
    (">>", "int2|int4, int4 -> same", |args| Ok((args[0].integer() >> (args[1].integer() & 31)).into())),
    (">>", "int8, int4 -> int8", |args| Ok((args[0].integer() >> (args[1].integer() & 63)).into())),
    ("to_hex", "int4 -> text", |args| Ok(format!("{:x}", args[0].integer() as i32).into())),
    ("to_hex", "int8 -> text", |args| Ok(format!("{:x}", args[0].integer()).into())),
];

const SETS: &[SetEntry] = &[
    ("generate_series", "int4|int8, same, same? -> same", |args, _| series(args, SqlType::BigInt)),
    ("generate_series", "numeric, numeric, numeric? -> numeric", |args, _| series(args, SqlType::Decimal)),
];

/// Parses a `numeric`, `real` or `double precision` value.
pub(crate) fn input(text: &str, to: SqlType) -> Result<Datum> {
    if to == SqlType::Decimal { text.parse().map(Datum::Decimal) } else { float::input(text, to) }
}

/// Formats a number.
pub fn output(datum: &Datum, from: SqlType) -> String {
    match datum {
        Datum::Float(number) => float::output(*number, from),
        exact => exact.numeric().to_string(),
    }
}

/// Applies an operator to two numbers that are represented like the type `result`, or are NULL.
pub fn arithmetic(op: ArithmeticOp, result: SqlType, left: &Datum, right: &Datum) -> Result<Datum> {
    let exact = match (result, op) {
        _ if left.is_null() || right.is_null() => return Ok(Datum::Null),
        (SqlType::Real | SqlType::Float, _) => return float::arithmetic(op, result, left, right),
        _ if result != SqlType::Decimal => return integer_arithmetic(op, result, left, right),
        (_, ArithmeticOp::Add) => Numeric::plus,
        (_, ArithmeticOp::Subtract) => Numeric::minus,
        (_, ArithmeticOp::Multiply) => Numeric::times,
        (_, ArithmeticOp::Divide) => Numeric::divided_by,
        (_, ArithmeticOp::Remainder) => Numeric::remainder,
    };

    exact(&left.numeric(), &right.numeric()).map(Datum::Decimal)
}

#[inline]
fn binary(arguments: &[Datum], apply: impl FnOnce(&Numeric, &Numeric) -> Result<Numeric>) -> Result<Datum> {
    apply(&arguments[0].numeric(), &arguments[1].numeric()).map(Datum::Decimal)
}

fn bigint(number: Option<i64>) -> Result<Datum> {
    checked_integer(number, SqlType::BigInt)
}

fn round(arguments: &[Datum], rounding: Rounding) -> Result<Datum> {
    arguments[0].numeric().round(arguments.get(1).map_or(0, Datum::integer), rounding).map(Datum::Decimal)
}

fn gcd(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Numeric> {
    let mut left = arguments[0].numeric();
    let mut right = arguments[1].numeric();
    while right.signum() != 0 {
        budget.spend(8 + right.extra_bytes())?;
        let remainder = left.remainder(&right)?;
        left = right;
        right = remainder;
    }

    // Adding the final zero gives the result the larger of the two scales.
    left.abs().plus(&right)
}

fn lcm(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Numeric> {
    let divisor = gcd(arguments, budget)?;
    if divisor.signum() == 0 {
        return Ok(divisor);
    }

    let multiple = arguments[0].numeric().quotient(&divisor, 0, ToZero)?.times(&arguments[1].numeric())?;
    multiple.abs().round(divisor.scale().into(), ToZero)
}

/// Implements `width_bucket(value, start, end, count)`. `inside` handles a value between the bounds.
fn width_bucket(arguments: &[Datum], inside: impl FnOnce() -> Result<Option<i64>>) -> Result<Datum> {
    let value = &arguments[0];
    let start = &arguments[1];
    let end = &arguments[2];
    let count = arguments[3].integer();
    if count <= 0 || start == end {
        return Err(SqlError::coded("2201G", "width_bucket requires different bounds and a positive count"));
    }

    let before = start.cmp(end);
    if value.cmp(start) == before {
        Ok(Datum::Integer(0))
    } else if value.cmp(end) == before {
        inside()?.map(Datum::Integer).ok_or_else(|| out_of_range(SqlType::Integer))
    } else {
        Ok(Datum::Integer(count + 1))
    }
}

fn series(arguments: &[Datum], sql_type: SqlType) -> Result<RowIterator> {
    let last = arguments[1].clone();
    let step = arguments.get(2).cloned().unwrap_or(Datum::Integer(1));
    let direction = step.numeric().signum().cmp(&0);
    if direction.is_eq() {
        return Err(SqlError::coded("22023", "step size cannot equal zero"));
    }

    let next = move |datum: &Datum| arithmetic(ArithmeticOp::Add, sql_type, datum, &step).ok();
    let series = std::iter::successors(Some(arguments[0].clone()), next);
    Ok(Box::new(series.take_while(move |datum| datum.cmp(&last) != direction).map(|datum| vec![datum])))
}

/// Removes the whitespace that may surround a number.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|character| matches!(character, ' ' | '\t'..='\r'))
}

pub(crate) fn division_by_zero() -> SqlError {
    ArithmeticError::DividedByZero.into()
}

pub(crate) fn check_square_root(is_negative: bool) -> Result<()> {
    if is_negative {
        return Err(SqlError::coded("2201F", "cannot take square root of a negative number"));
    }
    Ok(())
}

pub(crate) fn check_logarithm(number: f64) -> Result<()> {
    if number <= 0.0 {
        return Err(SqlError::coded("2201E", "cannot take logarithm of zero or a negative number"));
    }
    Ok(())
}

/// Checks the base of a power, given whether the exponent is negative and whether it is an integer.
pub(crate) fn check_power(base: f64, is_negative: bool, is_integer: bool) -> Result<()> {
    if base == 0.0 && is_negative {
        return Err(SqlError::coded("2201F", "cannot raise zero to a negative power"));
    }
    if base < 0.0 && !is_integer {
        return Err(SqlError::coded("2201F", "cannot raise a negative number to a fractional power"));
    }
    Ok(())
}
