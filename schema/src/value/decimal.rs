//! Construction, parsing and formatting of [`Decimal`].

pub(super) mod arithmetic;

use std::{fmt, str::FromStr};

use super::Decimal;

/// The number of digits after the decimal point.
pub const DECIMAL_SCALE: u32 = 12;
/// The maximum number of digits before the decimal point.
pub const DECIMAL_INTEGER_DIGITS_MAX: usize = 26;
/// The unscaled representation of 1, which is `10^12`.
pub const DECIMAL_ONE: i128 = 10_i128.pow(DECIMAL_SCALE);
/// The exclusive upper bound on the unscaled magnitude.
const MAGNITUDE_LIMIT: i128 = 10_i128.pow(38);

/// An error in parsing a DECIMAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecimalError {
    #[error("not a decimal number")]
    Malformed,
    #[error("more than {DECIMAL_INTEGER_DIGITS_MAX} digits before the decimal point")]
    OutOfRange,
    #[error("more than {DECIMAL_SCALE} digits after the decimal point")]
    Inexact,
}

impl Decimal {
    pub const ZERO: Decimal = Decimal(0);
    pub const ONE: Decimal = Decimal(DECIMAL_ONE);
    pub const MAX: Decimal = Decimal(MAGNITUDE_LIMIT - 1);
    pub const MIN: Decimal = Decimal(1 - MAGNITUDE_LIMIT);

    /// Creates the number `digits / 10^places`. For example, `Decimal::new(25, 2)` is 0.25.
    ///
    /// # Panics
    ///
    /// Panics if `places` is greater than 12.
    pub const fn new(digits: i64, places: u32) -> Decimal {
        assert!(places <= DECIMAL_SCALE, "DECIMAL supports at most 12 decimal places");
        Decimal(digits as i128 * 10_i128.pow(DECIMAL_SCALE - places))
    }

    /// Creates the number `unscaled / 10^12`, or returns `None` if it has more than 38 digits.
    pub fn from_unscaled(unscaled: i128) -> Option<Decimal> {
        (-MAGNITUDE_LIMIT < unscaled && unscaled < MAGNITUDE_LIMIT).then_some(Decimal(unscaled))
    }

    /// Converts an integer. Every `i64` is in range.
    pub const fn from_integer(integer: i64) -> Decimal {
        Decimal::new(integer, 0)
    }

    /// Returns the value as an integer, or `None` if it has a fractional part.
    pub fn to_integer(self) -> Option<i128> {
        (self.0 % DECIMAL_ONE == 0).then_some(self.0 / DECIMAL_ONE)
    }

    /// Converts the value to `f64`, which may lose precision.
    pub fn to_f64(self) -> f64 {
        // Both operands are exact, so the quotient is correctly rounded.
        if self.0.unsigned_abs() < 1 << f64::MANTISSA_DIGITS {
            return self.0 as i64 as f64 / DECIMAL_ONE as f64;
        }

        // Converting the integer and fractional parts separately loses less precision.
        (self.0 / DECIMAL_ONE) as f64 + (self.0 % DECIMAL_ONE) as f64 / DECIMAL_ONE as f64
    }

    /// Converts a float, rounding half away from zero to 12 decimal places.
    ///
    /// It starts from the shortest decimal that identifies the float. The exact binary value of 20000.01
    /// would give 20000.009999999998, which is below a threshold of the same amount.
    ///
    /// # Errors
    ///
    /// Fails if the number is not finite or is out of range.
    pub fn from_f64(number: f64) -> Result<Decimal, DecimalError> {
        if !number.is_finite() {
            return Err(DecimalError::Malformed);
        }
        Decimal::parse_rounded(&number.to_string(), DECIMAL_SCALE)
    }

    /// Parses `[+|-]digits[.digits]`, rounding half away from zero to `places` decimal places, at most 12.
    /// Use it only where the user has requested rounding, and [`str::parse`] otherwise.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed or the number is out of range.
    pub fn parse_rounded(text: &str, places: u32) -> Result<Decimal, DecimalError> {
        parse(text, places.min(DECIMAL_SCALE)).map(|(number, _)| number)
    }
}

impl fmt::Display for Decimal {
    /// Prints all 12 decimal places, as VoltDB does. A precision such as `{:.2}` rounds half away from zero.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let magnitude = self.0.unsigned_abs();
        if f.precision().is_some() || f.width().is_some() || f.sign_plus() {
            let places = f.precision().map_or(DECIMAL_SCALE, |places| DECIMAL_SCALE.min(places as u32));
            let unit = 10_u128.pow(DECIMAL_SCALE - places);
            let rounded = magnitude / unit + u128::from(magnitude % unit * 2 >= unit);

            let one = 10_u128.pow(places);
            let places = places as usize;
            let whole = rounded / one;
            let fraction = rounded % one;
            let digits = if places == 0 { whole.to_string() } else { format!("{whole}.{fraction:0places$}") };
            return f.pad_integral(self.0 >= 0 || rounded == 0, "", &digits);
        }

        let one = DECIMAL_ONE.unsigned_abs();
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{}.{:012}", magnitude / one, magnitude % one)
    }
}

impl FromStr for Decimal {
    type Err = DecimalError;

    /// Parses `[+|-]digits[.digits]`. Fails if a digit after the twelfth decimal place is not zero.
    fn from_str(text: &str) -> Result<Decimal, DecimalError> {
        let (number, is_exact) = parse(text, DECIMAL_SCALE)?;
        if is_exact { Ok(number) } else { Err(DecimalError::Inexact) }
    }
}

/// Returns the number rounded to `places` decimal places, and whether that is its exact value.
#[inline]
fn parse(text: &str, places: u32) -> Result<(Decimal, bool), DecimalError> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };

    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !all_digits(whole) || !all_digits(fraction) {
        return Err(DecimalError::Malformed);
    }

    let whole = whole.trim_start_matches('0');
    if whole.len() > DECIMAL_INTEGER_DIGITS_MAX {
        return Err(DecimalError::OutOfRange);
    }

    let digit = |byte: u8| i128::from(byte - b'0');
    let mut units = whole.bytes().fold(0, |sum, byte| sum * 10 + digit(byte));
    let mut rest = fraction.bytes();
    for _ in 0..places {
        units = units * 10 + rest.next().map_or(0, digit);
    }

    let is_exact = rest.clone().all(|byte| byte == b'0');
    if rest.next().is_some_and(|byte| byte >= b'5') {
        units += 1;
    }

    let unscaled = units * 10_i128.pow(DECIMAL_SCALE - places);
    let number = Decimal::from_unscaled(if negative { -unscaled } else { unscaled });
    Ok((number.ok_or(DecimalError::OutOfRange)?, is_exact))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn amounts_convert_to_the_nearest_float() {
        for text in ["1.14", "-1.36", "19.99", "0.000000000001", "123456.78"] {
            assert_eq!(Ok(text.parse::<Decimal>().unwrap().to_f64()), text.parse(), "{text}");
        }
    }

    #[test]
    fn floats_convert_without_binary_noise() {
        for text in
            ["20000.01", "-1234567.89", "99999999999.9999", "0.000000000001", "100000000000000000000000"]
        {
            assert_eq!(Decimal::from_f64(text.parse().unwrap()), text.parse(), "{text}");
        }

        assert_eq!(Decimal::from_f64(2.0 / 3.0), "0.666666666667".parse());
        assert_eq!(Decimal::from_f64(f64::MIN_POSITIVE), Ok(Decimal::ZERO));
        assert_eq!(Decimal::from_f64(f64::MAX), Err(DecimalError::OutOfRange));
    }

    #[test]
    fn parses_and_formats() {
        let check = |text: &str, unscaled: i128| assert_eq!(text.parse(), Ok(Decimal(unscaled)), "{text}");
        check("1", DECIMAL_ONE);
        check("-1.5", -1_500_000_000_000);
        check(".5", 500_000_000_000);
        check("+00007.", 7 * DECIMAL_ONE);
        check("0.00000000000100", 1);
        check("99999999999999999999999999.999999999999", 10_i128.pow(38) - 1);
        assert_eq!(
            "99999999999999999999999999.9999999999995".parse::<Decimal>(),
            Err(DecimalError::OutOfRange)
        );
        assert_eq!("100000000000000000000000000".parse::<Decimal>(), Err(DecimalError::OutOfRange));

        for malformed in ["", ".", "-", "1e5", "1.2.3", "1-", "NaN", "٣"] {
            assert_eq!(malformed.parse::<Decimal>(), Err(DecimalError::Malformed), "{malformed}");
        }

        assert_eq!(Decimal(-1_500_000_000_000).to_string(), "-1.500000000000");
        assert_eq!(Decimal::from_f64(0.1).map(|decimal| decimal.0), Ok(100_000_000_000));
    }

    #[test]
    fn excess_digits_are_rounded_only_on_request() {
        for (text, places, rounded) in [
            ("0.0000000000005", 12, Decimal(1)),
            ("-0.00000000000049", 12, Decimal::ZERO),
            ("1.0049999999999999", 2, Decimal::ONE),
        ] {
            assert_eq!(text.parse::<Decimal>(), Err(DecimalError::Inexact));
            assert_eq!(Decimal::parse_rounded(text, places), Ok(rounded));
        }
    }

    #[test]
    fn honors_format_options() {
        let price = Decimal::new(-12_345, 3);
        assert_eq!(
            format!("{price:.2}|{price:9.1}|{price:<5.0}|{price:.99}"),
            "-12.35|    -12.3|-12  |-12.345000000000"
        );

        let little = Decimal::new(-4, 3);
        assert_eq!(
            format!("{little:.2}|{:+.1}|{:08.2}", Decimal::ONE, Decimal::new(5, 1)),
            "0.00|+1.0|00000.50"
        );
        assert_eq!(format!("{:.0}", Decimal::MAX), "100000000000000000000000000");
    }

    proptest! {
        #[test]
        fn print_and_parse(unscaled in -MAGNITUDE_LIMIT + 1..MAGNITUDE_LIMIT) {
            prop_assert_eq!(Decimal(unscaled).to_string().parse(), Ok(Decimal(unscaled)));
        }

        #[test]
        fn arbitrary_strings_do_not_panic(text in ".{0,40}") {
            let _ = text.parse::<Decimal>();
        }
    }
}
