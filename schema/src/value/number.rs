//! Parses JSON numbers from their source text, to avoid the precision loss of going through `f64`. Used for
//! topic messages and HTTP parameters.

use super::{Decimal, Value, decimal::DECIMAL_SCALE};

/// The largest exponent magnitude accepted for a DECIMAL or an integer.
const EXPONENT_MAX: i32 = 64;

/// Parses a number as BIGINT if it is an integer in range, as DECIMAL if that is exact, and otherwise as
/// FLOAT. Returns `None` if the text is malformed or out of range.
pub fn parse_value(text: &str) -> Option<Value> {
    // Fast path for amounts such as 12.50, which have no exponent to expand.
    if let Some((_, fraction)) = text.split_once('.')
        && (1..=DECIMAL_SCALE as usize).contains(&fraction.trim_end_matches('0').len())
        && let Ok(decimal) = text.parse()
    {
        return Some(Value::Decimal(decimal));
    }

    match parse_integer(text) {
        // `i64::MIN` is reserved for NULL.
        Some(i64::MIN) => return None,
        Some(integer) => return Some(Value::BigInt(integer)),
        None => {}
    }

    if let Some(plain) = expand_exponent(text) {
        let places = plain.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        if places <= DECIMAL_SCALE as usize
            && let Ok(decimal) = plain.parse::<Decimal>()
        {
            return Some(Value::Decimal(decimal));
        }
    }

    text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float)
}

/// Parses a number as `i64`. Returns `None` if it has a fractional part or is out of range.
pub fn parse_integer(text: &str) -> Option<i64> {
    if let Ok(integer) = text.parse() {
        return Some(integer);
    }
    expand_exponent(text)?.parse().ok()
}

/// Rewrites a number without an exponent or trailing fractional zeros, so `12.5e3` becomes `12500`. Returns
/// `None` if the text is malformed or the exponent is outside -64 to 64.
pub fn expand_exponent(text: &str) -> Option<String> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    if !(-EXPONENT_MAX..=EXPONENT_MAX).contains(&exponent) {
        return None;
    }

    let (sign, digits) = mantissa.strip_prefix('-').map_or(("", mantissa), |digits| ("-", digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut digit_bytes = whole.bytes().chain(fraction.bytes()).peekable();
    if digit_bytes.peek().is_none() || !digit_bytes.all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    // Pad both sides with zeros, so that the shifted decimal point stays within the string.
    let padding = "0".repeat(exponent.unsigned_abs() as usize);
    let all = [&padding, whole, fraction, &padding].concat();
    let point = usize::try_from(exponent.abs() + exponent).ok()? + whole.len();
    let (whole, fraction) = all.split_at_checked(point)?;

    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    let fraction = fraction.trim_end_matches('0');

    Some(if fraction.is_empty() { [sign, whole].concat() } else { [sign, whole, ".", fraction].concat() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use rand::{SeedableRng as _, rngs::SmallRng};

    #[test]
    fn numbers_keep_every_digit() {
        let check = |text: &str, expected: Option<i64>| assert_eq!(parse_integer(text), expected, "{text}");
        check("9007199254740993", Some(9_007_199_254_740_993));
        check("-9223372036854775808", Some(i64::MIN));
        check("1.0", Some(1));
        check("-0.0", Some(0));
        check("12.5e3", Some(12_500));
        check("100E-2", Some(1));
        check("0.5", None);

        for text in ["", "-", ".", "e5", "0-1"] {
            check(text, None);
        }

        check("9223372036854775808", None);
        check("1e400", None);
        check("1e99999999999", None);
        assert_eq!(expand_exponent("-1.50e-3").as_deref(), Some("-0.0015"));
    }

    #[test]
    fn exponent_shift_round_trips() {
        let mut random = SmallRng::seed_from_u64(4);
        for _ in 0..20_000 {
            let number = random.random::<i64>() >> random.random_range(0..64);
            let places: i32 = random.random_range(0..40);
            let moved = expand_exponent(&format!("{number}e-{places}")).unwrap();
            assert_eq!(parse_integer(&format!("{moved}e{places}")), Some(number), "{moved} {places}");
        }
    }

    #[test]
    fn values_keep_every_digit() {
        let check = |text: &str, expected: Option<Value>| assert_eq!(parse_value(text), expected, "{text}");
        let decimal = |text: &str| Some(Value::Decimal(text.parse().unwrap()));
        check("9007199254740993", Some(Value::BigInt(9_007_199_254_740_993)));
        check("-9223372036854775807", Some(Value::BigInt(-i64::MAX)));
        check("1.0", Some(Value::BigInt(1)));
        check("12.5e3", Some(Value::BigInt(12_500)));
        check("1E2", Some(Value::BigInt(100)));
        check("100e-2", Some(Value::BigInt(1)));
        check("0.1", decimal("0.1"));
        check("-1.5e-3", decimal("-0.0015"));
        check("99999999999999999999999999.999999999999", decimal("99999999999999999999999999.999999999999"));
        check("18446744073709551616", decimal("18446744073709551616"));
        check("0.0000000000001", Some(Value::Float(1e-13)));
        check("1e300", Some(Value::Float(1e300)));
        check("1e400", None);
        check("1e99999999999", None);
        check("-9223372036854775808", None);
        check("-9223372036854775808.0", None);
        check(&format!("1.{}", "0".repeat(5000)), Some(Value::BigInt(1)));
        check(&format!("{}7e1", "0".repeat(5000)), Some(Value::BigInt(70)));
        check(&"9".repeat(5000), None);
    }

    proptest! {
        #[test]
        fn decimals_parse_exactly(whole in any::<i64>(), fraction in "[0-9]{1,12}", exponent in -70_i32..70) {
            let decimal = format!("{whole}.{fraction}");
            let expected: Decimal = decimal.parse().unwrap();
            match parse_value(&decimal).unwrap() {
                Value::BigInt(integer) => prop_assert_eq!(Decimal::from_integer(integer), expected),
                Value::Decimal(value) => prop_assert_eq!(value, expected),
                other => prop_assert!(false, "{:?}", other),
            }
            let _ = parse_value(&format!("{decimal}e{exponent}"));
        }

        #[test]
        fn arbitrary_strings_do_not_panic(text in "[-0-9.eE+]{0,20}") {
            let _ = parse_value(&text);
        }
    }
}
