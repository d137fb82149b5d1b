//! SQL arithmetic on values. A NULL operand produces NULL, and overflow is an error.

use super::{
    Decimal, NULL_FLOAT, Value,
    decimal::{DECIMAL_ONE, arithmetic::ratio},
};
use crate::types::Type;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArithmeticOp {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// An error in an arithmetic operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArithmeticError {
    #[error("division by zero")]
    DividedByZero,
    #[error("arithmetic result is too large for {0}")]
    TooLarge(Type),
}

/// Applies an operator to two values. The result is FLOAT if either operand is FLOAT, otherwise DECIMAL if
/// either is DECIMAL, and otherwise BIGINT.
///
/// # Errors
///
/// Fails on overflow and on division by zero.
///
/// # Panics
///
/// Panics if an operand is neither a number nor NULL.
pub fn arithmetic(op: ArithmeticOp, left: &Value, right: &Value) -> Result<Value, ArithmeticError> {
    if *left == Value::Null || *right == Value::Null {
        return Ok(Value::Null);
    }
    if let (Some(left), Some(right)) = (left.as_integer(), right.as_integer()) {
        return integer_arithmetic(op, left, right).map(Value::BigInt);
    }
    if matches!(left, Value::Float(_)) || matches!(right, Value::Float(_)) {
        return floats(op, float(left), float(right));
    }

    decimals(op, unscaled(left), unscaled(right))
}

/// Applies an operator to two BIGINT values.
///
/// # Errors
/// Fails on overflow and on division by zero.
#[inline]
pub fn integer_arithmetic(op: ArithmeticOp, left: i64, right: i64) -> Result<i64, ArithmeticError> {
    let result = match op {
        ArithmeticOp::Add => left.checked_add(right),
        ArithmeticOp::Subtract => left.checked_sub(right),
        ArithmeticOp::Multiply => left.checked_mul(right),
        ArithmeticOp::Divide | ArithmeticOp::Remainder if right == 0 => {
            return Err(ArithmeticError::DividedByZero);
        }
        ArithmeticOp::Divide => left.checked_div(right),
        ArithmeticOp::Remainder => left.checked_rem(right),
    };

    // `i64::MIN` is reserved for NULL.
    result.filter(|result| *result != i64::MIN).ok_or(ArithmeticError::TooLarge(Type::BigInt))
}

fn floats(op: ArithmeticOp, left: f64, right: f64) -> Result<Value, ArithmeticError> {
    let result = match op {
        ArithmeticOp::Add => left + right,
        ArithmeticOp::Subtract => left - right,
        ArithmeticOp::Multiply => left * right,
        ArithmeticOp::Divide | ArithmeticOp::Remainder if right == 0.0 => {
            return Err(ArithmeticError::DividedByZero);
        }
        ArithmeticOp::Divide => left / right,
        ArithmeticOp::Remainder => left % right,
    };

    let is_value = result.is_finite() && result > NULL_FLOAT;
    if is_value { Ok(Value::Float(result)) } else { Err(ArithmeticError::TooLarge(Type::Float)) }
}

/// Applies an operator to two unscaled DECIMAL values (the numbers multiplied by 10^12).
fn decimals(op: ArithmeticOp, left: i128, right: i128) -> Result<Value, ArithmeticError> {
    let result = match op {
        ArithmeticOp::Add => left.checked_add(right),
        ArithmeticOp::Subtract => left.checked_sub(right),
        ArithmeticOp::Multiply => mul_div(left, right, DECIMAL_ONE),
        ArithmeticOp::Divide | ArithmeticOp::Remainder if right == 0 => {
            return Err(ArithmeticError::DividedByZero);
        }
        ArithmeticOp::Divide => mul_div(left, DECIMAL_ONE, right),
        ArithmeticOp::Remainder => left.checked_rem(right),
    };

    let result = result.and_then(Decimal::from_unscaled).map(Value::Decimal);
    result.ok_or(ArithmeticError::TooLarge(Type::Decimal))
}

/// Computes `left * right / divisor`, rounding toward zero. The divisor must not be 0.
fn mul_div(left: i128, right: i128, divisor: i128) -> Option<i128> {
    let is_negative = (left < 0) ^ (right < 0) ^ (divisor < 0);
    let (magnitude, _) = ratio(left.unsigned_abs(), right.unsigned_abs(), divisor.unsigned_abs())?;
    let magnitude = i128::try_from(magnitude).ok()?;
    Some(if is_negative { -magnitude } else { magnitude })
}

/// Converts a numeric value to `f64`.
///
/// # Panics
///
/// Panics if the value is not a number.
pub fn float(value: &Value) -> f64 {
    match value {
        Value::Float(number) => *number,
        Value::Decimal(number) => number.to_f64(),
        other => other.as_integer().expect("the operand is numeric") as f64,
    }
}

fn unscaled(value: &Value) -> i128 {
    match value {
        Value::Decimal(number) => number.0,
        other => Decimal::from_integer(other.as_integer().expect("the operand is numeric")).0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decimal(text: &str) -> Value {
        Value::Decimal(text.parse().expect("a number"))
    }

    #[test]
    fn decimal_intermediates_keep_full_precision() {
        let check = |op, left: &str, right: &str, expected: &str| {
            assert_eq!(arithmetic(op, &decimal(left), &decimal(right)), Ok(decimal(expected)));
        };
        check(ArithmeticOp::Multiply, "123456789012", "-100000000.5", "-12345678962928394506");
        check(ArithmeticOp::Multiply, "0.000001", "0.0000019", "0.000000000001");
        check(ArithmeticOp::Divide, "99999999999999999999999999", "-4", "-24999999999999999999999999.75");
    }

    #[test]
    fn overflow_and_division_by_zero_are_errors() {
        let check =
            |op, left: Value, right: Value, error| assert_eq!(arithmetic(op, &left, &right), Err(error));
        let largest = Value::BigInt(i64::MAX);
        let zero = Value::TinyInt(0);
        check(ArithmeticOp::Add, largest.clone(), Value::BigInt(1), ArithmeticError::TooLarge(Type::BigInt));
        check(ArithmeticOp::Remainder, largest.clone(), zero.clone(), ArithmeticError::DividedByZero);
        check(ArithmeticOp::Divide, Value::Float(1.0), zero.clone(), ArithmeticError::DividedByZero);
        check(ArithmeticOp::Divide, decimal("1"), zero, ArithmeticError::DividedByZero);
        check(
            ArithmeticOp::Multiply,
            decimal("10000000000"),
            largest,
            ArithmeticError::TooLarge(Type::Decimal),
        );
        assert_eq!(arithmetic(ArithmeticOp::Divide, &Value::Null, &Value::TinyInt(0)), Ok(Value::Null));
    }
}
