//! PostgreSQL's `real` and `double precision`. A `real` is held in an `f64` and rounded after each operation.
//!
//! Like PostgreSQL, the transcendental functions call the platform's math library. The `libm` crate would
//! often differ in the last digit, even for `exp(1)`.

use super::{bigint, check_logarithm, check_power, check_square_root, division_by_zero, trim, width_bucket};
use crate::{
    Datum, Numeric, SqlError,
    SqlType::{self, Float, Real},
    error::Result,
    postgres::{ASSIGNMENT, Entry, IMPLICIT, invalid_input},
};
use std::f64::consts::PI;
use tollgate_schema::value::ArithmeticOp::{self, Add, Divide, Multiply, Remainder, Subtract};

const RADIANS_PER_DEGREE: Datum = Datum::Float(PI / 180.0);

pub(super) const ENTRIES: &[Entry] = &[
    (IMPLICIT, "int2|int4|int8 -> float4", |args| Ok(Datum::Float((args[0].integer() as f32).into()))),
    (IMPLICIT, "int2|int4|int8|float4 -> float8", |args| Ok(Datum::Float(args[0].float()))),
    (IMPLICIT, "numeric -> float4", |args| input(&args[0].numeric().to_string(), Real)),
    (IMPLICIT, "numeric -> float8", |args| checked(args[0].float(), false, args[0].numeric().signum() == 0)),
    (ASSIGNMENT, "float8 -> float4", |args| arithmetic(Multiply, Real, &args[0], &Datum::Float(1.0))),
    (ASSIGNMENT, "float4 -> numeric", |args| to_numeric(args[0].float(), Real)),
    (ASSIGNMENT, "float8 -> numeric", |args| to_numeric(args[0].float(), Float)),
    (ASSIGNMENT, "float4|float8 -> int2|int4|int8", |args| {
        bigint(to_integer(args[0].float().round_ties_even()))
    }),
    // The mixed overloads make an operation on a `real` and an integer resolve to `double precision`.
    ("+", "float4, float4 -> float4", |args| arithmetic(Add, Real, &args[0], &args[1])),
    ("+", "float4, float8 -> float8", |args| arithmetic(Add, Float, &args[0], &args[1])),
    ("+", "float8, float4|float8 -> float8", |args| arithmetic(Add, Float, &args[0], &args[1])),
    ("-", "float4, float4 -> float4", |args| arithmetic(Subtract, Real, &args[0], &args[1])),
    ("-", "float4, float8 -> float8", |args| arithmetic(Subtract, Float, &args[0], &args[1])),
    ("-", "float8, float4|float8 -> float8", |args| arithmetic(Subtract, Float, &args[0], &args[1])),
    ("*", "float4, float4 -> float4", |args| arithmetic(Multiply, Real, &args[0], &args[1])),
    ("*", "float4, float8 -> float8", |args| arithmetic(Multiply, Float, &args[0], &args[1])),
    ("*", "float8, float4|float8 -> float8", |args| arithmetic(Multiply, Float, &args[0], &args[1])),
    ("/", "float4, float4 -> float4", |args| arithmetic(Divide, Real, &args[0], &args[1])),
    ("/", "float4, float8 -> float8", |args| arithmetic(Divide, Float, &args[0], &args[1])),
    ("/", "float8, float4|float8 -> float8", |args| arithmetic(Divide, Float, &args[0], &args[1])),
    ("-", "float4|float8 -> same", |args| unary(args, |x| -x)),
    ("abs @", "float4|float8 -> same", |args| unary(args, f64::abs)),
    ("sign", "float8 -> float8", |args| unary(args, |x| f64::from(x > 0.0) - f64::from(x < 0.0))),
    ("round", "float8 -> float8", |args| unary(args, f64::round_ties_even)),
    ("trunc", "float8 -> float8", |args| unary(args, f64::trunc)),
    ("ceil ceiling", "float8 -> float8", |args| unary(args, f64::ceil)),
    ("floor", "float8 -> float8", |args| unary(args, f64::floor)),
    ("sqrt |/", "float8 -> float8", |args| {
        check_square_root(args[0].float() < 0.0)?;
        unary(args, f64::sqrt)
    }),
    ("cbrt ||/", "float8 -> float8", |args| unary(args, f64::cbrt)),
    ("ln", "float8 -> float8", |args| {
        check_logarithm(args[0].float())?;
        unary(args, f64::ln)
    }),
    ("log log10", "float8 -> float8", |args| {
        check_logarithm(args[0].float())?;
        unary(args, f64::log10)
    }),
    ("exp", "float8 -> float8", |args| {
        let x = args[0].float();
        checked(x.exp(), x.is_infinite(), x.is_infinite())
    }),
    ("^ power pow", "float8, float8 -> float8", |args| {
        let x = args[0].float();
        let y = args[1].float();
        check_power(x, y < 0.0, y.floor() == y || y.is_nan())?;
        let has_infinity = x.is_infinite() || y.is_infinite();
        checked(x.powf(y), has_infinity, has_infinity || x == 0.0)
    }),
    ("pi", "-> float8", |_| Ok(Datum::Float(PI))),
    ("degrees", "float8 -> float8", |args| arithmetic(Divide, Float, &args[0], &RADIANS_PER_DEGREE)),
    ("radians", "float8 -> float8", |args| arithmetic(Multiply, Float, &args[0], &RADIANS_PER_DEGREE)),
    ("sin", "float8 -> float8", |args| unary(args, f64::sin)),
    ("cos", "float8 -> float8", |args| unary(args, f64::cos)),
    ("tan", "float8 -> float8", |args| unary(args, f64::tan)),
    ("cot", "float8 -> float8", |args| unary(args, |x| 1.0 / x.tan())),
    ("asin", "float8 -> float8", |args| unary(args, f64::asin)),
    ("acos", "float8 -> float8", |args| unary(args, f64::acos)),
    ("atan", "float8 -> float8", |args| unary(args, f64::atan)),
    ("atan2", "float8, float8 -> float8", |args| Ok(Datum::Float(args[0].float().atan2(args[1].float())))),
    ("sinh", "float8 -> float8", |args| unary(args, f64::sinh)),
    ("cosh", "float8 -> float8", |args| unary(args, f64::cosh)),
    ("tanh", "float8 -> float8", |args| unary(args, f64::tanh)),
    ("width_bucket", "float8, float8, float8, int4 -> int4", |args| {
        let [value, start, end, count] = [0, 1, 2, 3].map(|position| args[position].float());
        if value.is_nan() || !start.is_finite() || !end.is_finite() {
            return Err(SqlError::coded("2201G", "width_bucket requires a number and finite bounds"));
        }
        width_bucket(args, || Ok(to_integer(count * (value - start) / (end - start) + 1.0)))
    }),
];

/// Rejects an infinite or zero result, unless the operands account for it.
#[inline]
pub(super) fn checked(result: f64, may_be_infinite: bool, may_be_zero: bool) -> Result<Datum> {
    if result.is_infinite() && !may_be_infinite {
        return Err(SqlError::coded("22003", "value out of range: overflow"));
    }
    if result == 0.0 && !may_be_zero {
        return Err(SqlError::coded("22003", "value out of range: underflow"));
    }
    Ok(Datum::Float(result))
}

#[inline]
pub(super) fn arithmetic(op: ArithmeticOp, sql_type: SqlType, left: &Datum, right: &Datum) -> Result<Datum> {
    let x = left.float();
    let y = right.float();
    let (result, may_be_zero) = match op {
        Add => (x + y, true),
        Subtract => (x - y, true),
        Multiply => (x * y, x == 0.0 || y == 0.0),
        Divide | Remainder if y == 0.0 && !x.is_nan() => return Err(division_by_zero()),
        Divide => (x / y, x == 0.0 || y.is_infinite()),
        Remainder => (x % y, true),
    };

    let result = if sql_type == Real { (result as f32).into() } else { result };
    checked(result, x.is_infinite() || y.is_infinite(), may_be_zero)
}

/// Applies a function that returns NaN outside its domain.
fn unary(arguments: &[Datum], function: fn(f64) -> f64) -> Result<Datum> {
    let x = arguments[0].float();
    match function(x) {
        result if x.is_nan() || !result.is_nan() => Ok(Datum::Float(result)),
        _ => Err(SqlError::coded("22003", format!("input {} is out of range", output(x, Float)))),
    }
}

fn to_integer(number: f64) -> Option<i64> {
    (i64::MIN as f64..-(i64::MIN as f64)).contains(&number).then_some(number as i64)
}

/// Returns the number of decimal digits that the type always preserves.
pub(super) fn reliable_digits(sql_type: SqlType) -> usize {
    (if sql_type == Real { f32::DIGITS } else { f64::DIGITS }) as usize
}

fn to_numeric(number: f64, from: SqlType) -> Result<Datum> {
    Ok(format!("{number:.*e}", reliable_digits(from) - 1).parse::<Numeric>()?.trimmed().into())
}

fn parse(text: &str, to: SqlType) -> Option<f64> {
    if to == Real { text.parse::<f32>().ok().map(f64::from) } else { text.parse().ok() }
}

pub(super) fn input(text: &str, to: SqlType) -> Result<Datum> {
    let number = parse(trim(text), to).ok_or_else(|| invalid_input(to, text))?;
    let mut mantissa = text.bytes().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    if (number == 0.0 || number.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9')) {
        let message = format!("\"{text:.60}\" is out of range for type {}", to.postgres_name());
        return Err(SqlError::coded("22003", message));
    }

    Ok(Datum::Float(number))
}

pub(super) fn output(number: f64, from: SqlType) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if !number.is_finite() {
        return if number.is_nan() { "NaN".to_string() } else { format!("{sign}Infinity") };
    }

    let text = shortest(number.abs(), from);
    let (mantissa, exponent) = text.split_once('e').expect("scientific notation has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    if (-4..reliable_digits(from) as i32).contains(&exponent)
        && let Ok(plain) = text.parse::<Numeric>()
    {
        return format!("{sign}{plain}");
    }
    format!("{sign}{mantissa}e{exponent:+03}")
}

/// Returns the shortest scientific notation that identifies a non-negative number.
///
/// PostgreSQL differs from Rust in two cases. It rounds the last digit half to even, and it never prints the
/// midpoint between two floats, which can only be the shortest form of a large integer.
fn shortest(number: f64, from: SqlType) -> String {
    let narrow = number as f32;
    let (text, neighbors) = match from {
        Real => (format!("{narrow:e}"), [narrow.next_down(), narrow.next_up()].map(f64::from)),
        _ => (format!("{number:e}"), [number.next_down(), number.next_up()]),
    };
    let places = text.find('e').unwrap_or_default().saturating_sub(2);
    let is_large = neighbors[1] - number > 1.0 && number < 1e41;
    if !is_large && places < reliable_digits(from) {
        return text;
    }

    let exact = |float: f64| format!("{float:.0}").parse::<Numeric>();
    let is_midpoint = |text: &str, neighbor: f64| -> Result<bool> {
        Ok(text.parse::<Numeric>()?.times(&2.into())? == exact(number)?.plus(&exact(neighbor)?)?)
    };
    let is_valid = |text: &String| {
        parse(text, from) == Some(number)
            && !(is_large && neighbors.iter().any(|neighbor| is_midpoint(text, *neighbor) == Ok(true)))
    };

    let rounded = |places: usize| format!("{number:.places$e}");
    let mut candidates = [rounded(places), text].into_iter().chain((places + 1..16).map(rounded));
    candidates.find(is_valid).unwrap_or_else(|| rounded(16))
}
