//! A total order over values of all types, used by ad hoc queries and by reference models in tests.

use std::cmp::Ordering;

use super::{Decimal, Value, decimal::DECIMAL_ONE};

/// Compares two values. NULL sorts first, followed by numbers, strings and binary values.
///
/// Numbers of different types compare numerically, and a TIMESTAMP compares as microseconds. Strings compare
/// bytewise.
pub fn compare(left: &Value, right: &Value) -> Ordering {
    match (left, right) {
        (Value::Float(left), Value::Float(right)) => compare_floats(*left, *right),
        (Value::Float(left), right) if is_number(right) => compare_float(*left, right),
        (left, Value::Float(right)) if is_number(left) => compare_float(*right, left).reverse(),
        (Value::Decimal(_), right) if is_number(right) => compare_unscaled(left, right),
        (left, Value::Decimal(_)) if is_number(left) => compare_unscaled(left, right),
        (Value::Varchar(left), Value::Varchar(right)) => left.cmp(right),
        (Value::Varbinary(left), Value::Varbinary(right)) => left.cmp(right),
        (left, right) => match (exact(left), exact(right)) {
            (Some(left), Some(right)) => left.cmp(&right),
            _ => rank(left).cmp(&rank(right)),
        },
    }
}

fn rank(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Varchar(_) => 2,
        Value::Varbinary(_) => 3,
        _ => 1,
    }
}

fn is_number(value: &Value) -> bool {
    rank(value) == 1
}

/// Returns the value of an integer or TIMESTAMP.
fn exact(value: &Value) -> Option<i64> {
    match value {
        Value::Timestamp(micros) => Some(*micros),
        other => other.as_integer(),
    }
}

fn unscaled(value: &Value) -> Decimal {
    match value {
        Value::Decimal(decimal) => *decimal,
        other => Decimal::from_integer(exact(other).expect("the value is an integer or a timestamp")),
    }
}

fn compare_unscaled(left: &Value, right: &Value) -> Ordering {
    unscaled(left).cmp(&unscaled(right))
}

/// Compares two FLOAT values. Both zeros are equal, and NaN sorts last.
#[inline]
pub fn compare_floats(left: f64, right: f64) -> Ordering {
    left.partial_cmp(&right).unwrap_or_else(|| left.is_nan().cmp(&right.is_nan()))
}

/// Compares a FLOAT with an exact number, without losing precision by converting that number to FLOAT.
fn compare_float(left: f64, right: &Value) -> Ordering {
    let right = unscaled(right).0;
    // NaN sorts last, and a magnitude of 1e27 is outside the range of every exact type.
    if left.is_nan() || left >= 1e27 {
        return Ordering::Greater;
    }
    if left <= -1e27 {
        return Ordering::Less;
    }

    let whole = left.floor();
    let fraction = (left - whole) * DECIMAL_ONE as f64;
    let by_whole = (whole as i128).cmp(&right.div_euclid(DECIMAL_ONE));
    by_whole.then_with(|| compare_floats(fraction, right.rem_euclid(DECIMAL_ONE) as f64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_value() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            (-3_i8..4).prop_map(Value::TinyInt),
            any::<i64>().prop_map(Value::BigInt),
            (-3_i64..4).prop_map(Value::Timestamp),
            (-3_i32..4).prop_map(|halves| Value::Float(f64::from(halves) / 2.0)),
            any::<f64>().prop_map(Value::Float),
            (-3_i128..4).prop_map(|halves| Value::Decimal(Decimal(halves * 500_000_000_000))),
            ".{0,2}".prop_map(Value::Varchar),
            proptest::collection::vec(any::<u8>(), 0..2).prop_map(Value::Varbinary),
        ]
    }

    #[test]
    fn across_types() {
        let check = |left: Value, right: Value, order| assert_eq!(compare(&left, &right), order);
        check(Value::TinyInt(1), Value::BigInt(1), Ordering::Equal);
        check(Value::BigInt(i64::MAX), Value::Float(9.3e18), Ordering::Less);
        check(Value::BigInt(9_007_199_254_740_993), Value::Float(9_007_199_254_740_992.0), Ordering::Greater);
        check(Value::Float(0.5), Value::Decimal(Decimal(500_000_000_000)), Ordering::Equal);
        check(Value::Float(-0.5), Value::Integer(0), Ordering::Less);
        check(Value::Null, Value::BigInt(-5), Ordering::Less);
        check(Value::Varchar("a".into()), Value::Integer(5), Ordering::Greater);
    }

    proptest! {
        #[test]
        fn order_is_total(mut values in proptest::collection::vec(any_value(), 3)) {
            values.sort_by(compare);
            let [a, b, c] = &values[..] else { unreachable!("the strategy generates three values") };
            prop_assert_ne!(compare(a, b), Ordering::Greater);
            prop_assert_ne!(compare(b, c), Ordering::Greater);
            prop_assert_ne!(compare(a, c), Ordering::Greater);
            prop_assert_eq!(compare(a, b), compare(b, a).reverse());
            prop_assert_eq!(compare(a, a), Ordering::Equal);
        }
    }
}
