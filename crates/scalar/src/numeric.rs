//! [`Numeric`], an exact decimal number with a display scale, and its arithmetic under PostgreSQL's rules.
//!
//! Each operation first tries 128-bit integers, and allocates only if they overflow.

mod math;
#[cfg(test)]
mod tests;

use crate::{
    ErrorKind, SqlError, SqlType,
    error::Result,
    postgres::{
        invalid_input,
        number::{division_by_zero, trim},
    },
};
use bigdecimal::{Signed, ToPrimitive, num_bigint::BigInt};
use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
    sync::Arc,
};
use tollgate_schema::value::{Decimal, decimal::DECIMAL_SCALE};

/// Maximum number of digits on each side of the decimal point. It bounds the cost of an operation.
pub const DIGITS_MAX: i64 = 1_000;

/// The number of significant digits that PostgreSQL aims for in an inexact result.
const SIGNIFICANT_DIGITS: i64 = 16;

const POWERS_OF_TEN: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }

    powers
};

/// A finite decimal number. The scale affects its output, but not its order or hash: 1.0 equals 1.00.
#[derive(Clone)]
pub struct Numeric(Repr);

/// The unscaled integer and the scale.
#[derive(Clone)]
enum Repr {
    /// An `i128` as its high and low halves, because its alignment would leave no space for `Datum`'s tag.
    Small(i64, u64, u16),
    /// An integer that does not fit in an `i128`.
    Large(Arc<BigInt>, u16),
}

/// A rounding mode.
#[derive(Clone, Copy, Debug)]
pub enum Rounding {
    Down,
    Up,
    ToZero,
    /// Rounds half away from zero.
    Nearest,
    /// Rounds half to even.
    Even,
}

impl Rounding {
    /// Returns the rounded quotient. The divisor must be positive.
    pub(crate) fn divide<T: Signed + Ord + Clone>(self, dividend: T, divisor: T) -> T {
        let quotient = dividend.clone() / divisor.clone();
        let rest = dividend - quotient.clone() * divisor.clone();
        let half = rest.abs().cmp(&(divisor - rest.abs()));
        let is_away_from_zero = match self {
            Rounding::Down => rest.is_negative(),
            Rounding::Up => rest.is_positive(),
            Rounding::ToZero => false,
            Rounding::Even if half.is_eq() => !(quotient.clone() % (T::one() + T::one())).is_zero(),
            Rounding::Nearest | Rounding::Even => half.is_ge(),
        };

        if is_away_from_zero { quotient + rest.signum() } else { quotient }
    }
}

fn power_of_ten(exponent: i64) -> BigInt {
    BigInt::from(10).pow(exponent as u32)
}

fn overflow() -> SqlError {
    SqlError::coded(
        "22003",
        format!(
            "value overflows numeric format, which allows {DIGITS_MAX} digits on each side of the decimal \
             point; round intermediate results or use double precision"
        ),
    )
}

/// Returns the scale of an inexact result that is estimated to be near `10^exponent`.
fn result_scale(exponent: i64, operands: &[&Numeric]) -> i64 {
    let scales = operands.iter().map(|operand| operand.places());
    scales.fold(SIGNIFICANT_DIGITS - exponent, i64::max).min(DIGITS_MAX)
}

impl Numeric {
    pub const ZERO: Numeric = Numeric::new(0, 0);
    pub const ONE: Numeric = Numeric::new(1, 0);

    /// Creates the number `unscaled / 10^scale`. The scale must not exceed [`DIGITS_MAX`].
    #[inline]
    pub const fn new(unscaled: i128, scale: u16) -> Numeric {
        Numeric(Repr::Small((unscaled >> 64) as i64, unscaled as u64, scale))
    }

    fn from_large(unscaled: BigInt, scale: u16) -> Numeric {
        match unscaled.to_i128() {
            Some(small) => Numeric::new(small, scale),
            None => Numeric(Repr::Large(Arc::new(unscaled), scale)),
        }
    }

    /// Creates a number if it is within the limits. A negative scale appends zeros.
    fn checked(unscaled: BigInt, scale: i64) -> Result<Numeric> {
        let digits = DIGITS_MAX + scale;
        if scale.abs() > DIGITS_MAX
            || unscaled.bits() as i64 > 3 * digits && unscaled.abs() >= power_of_ten(digits)
        {
            return Err(overflow());
        }

        let unscaled = if scale < 0 { unscaled * power_of_ten(-scale) } else { unscaled };
        Ok(Numeric::from_large(unscaled, scale.max(0) as u16))
    }

    /// Returns the number of digits after the decimal point.
    #[inline]
    pub fn scale(&self) -> u16 {
        let (Repr::Small(.., scale) | Repr::Large(_, scale)) = self.0;
        scale
    }

    #[inline]
    fn places(&self) -> i64 {
        self.scale().into()
    }

    #[inline]
    fn small(&self) -> Option<i128> {
        let Repr::Small(high, low, _) = self.0 else { return None };
        Some(i128::from(high) << 64 | i128::from(low))
    }

    /// Returns `self * 10^scale`, or `None` on overflow or if `scale` is less than the number's scale.
    #[inline]
    fn small_at(&self, scale: i64) -> Option<i128> {
        match usize::try_from(scale - self.places()).ok()? {
            0 => self.small(),
            zeros => self.small()?.checked_mul(*POWERS_OF_TEN.get(zeros)?),
        }
    }

    fn large(&self) -> BigInt {
        match &self.0 {
            Repr::Large(unscaled, _) => BigInt::clone(unscaled),
            Repr::Small(..) => self.small().unwrap_or_default().into(),
        }
    }

    /// Returns `self * 10^scale`, where `scale` is at least the number's scale.
    fn large_at(&self, scale: i64) -> BigInt {
        self.large() * power_of_ten(scale - self.places())
    }

    /// Returns the size to charge for a long number, which is about the length of its text.
    #[inline]
    pub fn extra_bytes(&self) -> usize {
        match &self.0 {
            Repr::Small(.., scale) => usize::from(*scale).saturating_sub(POWERS_OF_TEN.len()),
            Repr::Large(unscaled, scale) => 64 + (unscaled.bits() as usize / 3).max((*scale).into()),
        }
    }

    /// Returns -1, 0 or 1.
    pub fn signum(&self) -> i64 {
        match &self.0 {
            Repr::Large(unscaled, _) if unscaled.is_negative() => -1,
            Repr::Large(..) => 1,
            Repr::Small(high, low, _) => (*high, *low).cmp(&(0, 0)) as i64,
        }
    }

    /// Returns the number with the opposite sign.
    pub fn negated(&self) -> Numeric {
        match self.small().and_then(i128::checked_neg) {
            Some(small) => Numeric::new(small, self.scale()),
            None => Numeric::from_large(-self.large(), self.scale()),
        }
    }

    /// Returns the absolute value.
    pub fn abs(&self) -> Numeric {
        if self.signum() < 0 { self.negated() } else { self.clone() }
    }

    /// Removes trailing zeros from the fraction.
    #[inline]
    pub fn trimmed(&self) -> Numeric {
        #[inline(always)]
        fn strip<T: Signed + Clone + From<i32>>(mut unscaled: T, mut scale: u16) -> (T, u16) {
            for (zeros, unit) in [(8, 100_000_000), (2, 100), (1, 10)] {
                while scale >= zeros && (unscaled.clone() % T::from(unit)).is_zero() {
                    unscaled = unscaled / T::from(unit);
                    scale -= zeros;
                }
            }
            (unscaled, scale)
        }

        let Some(small) = self.small() else {
            let (unscaled, scale) = strip(self.large(), self.scale());
            return Numeric::from_large(unscaled, scale);
        };

        // 64-bit division by a constant compiles to a multiplication.
        let (unscaled, scale) = match i64::try_from(small).map(|narrow| strip(narrow, self.scale())) {
            Ok((unscaled, scale)) => (unscaled.into(), scale),
            Err(_) => strip(small, self.scale()),
        };
        Numeric::new(unscaled, scale)
    }

    /// Rounds or pads to `places` decimal places. A negative value rounds to the left of the decimal point.
    pub fn round(&self, places: i64, rounding: Rounding) -> Result<Numeric> {
        match self.small_at(places.max(-1)) {
            _ if places > DIGITS_MAX => Err(overflow()),
            Some(padded) => Ok(Numeric::new(padded, places as u16)),
            None => self.quotient(&Numeric::ONE, places.max(-DIGITS_MAX), rounding),
        }
    }

    /// Casts to `NUMERIC(precision, scale)`.
    pub fn fit(&self, precision: i64, scale: i64) -> Result<Numeric> {
        let rounded = self.round(scale, Rounding::Nearest)?;
        let digits = precision.saturating_sub(scale);
        if rounded.signum() != 0 && rounded.leading_digits().0 >= digits {
            return Err(SqlError::coded(
                "22003",
                format!(
                    "numeric field overflow: the absolute value of a numeric({precision},{scale}) must be \
                     less than 10^{digits}"
                ),
            ));
        }

        Ok(rounded)
    }

    /// Rounds to the 12 decimal places of a DECIMAL column. Returns `None` if the value is out of its range.
    #[inline]
    pub fn to_decimal(&self) -> Option<Decimal> {
        Decimal::from_unscaled(self.rounded_at(DECIMAL_SCALE.into())?)
    }

    /// Returns the equal DECIMAL, or `None` if the value has too many digits on either side of the point.
    #[inline]
    pub fn to_exact_decimal(&self) -> Option<Decimal> {
        let fits = self.places() <= DECIMAL_SCALE.into();
        self.to_decimal().filter(|decimal| fits || *self == Numeric::from(*decimal))
    }

    /// Rounds half away from zero. Returns `None` if the value is out of range.
    pub fn to_i64(&self) -> Option<i64> {
        self.rounded_at(0)?.try_into().ok()
    }

    /// Returns `self * 10^scale` rounded to an integer, or `None` on overflow.
    #[inline]
    pub fn rounded_at(&self, scale: i64) -> Option<i128> {
        self.small_at(scale).or_else(|| self.round(scale, Rounding::Nearest).ok()?.small())
    }

    /// Returns the nearest `f64`, which may be zero or infinite.
    pub fn to_f64(&self) -> f64 {
        match self.small() {
            // Both operands are exact, so the quotient is correctly rounded.
            Some(small) if small.unsigned_abs() < 1 << 53 && self.scale() <= 22 => {
                small as i64 as f64 / POWERS_OF_TEN[usize::from(self.scale())] as f64
            }
            _ => self.to_string().parse().expect("a decimal number is a valid float"),
        }
    }

    /// Applies an integer operation to both numbers at the larger of their scales.
    #[inline(always)]
    fn aligned(
        &self,
        other: &Numeric,
        small: impl Fn(i128, i128) -> Option<i128>,
        large: fn(BigInt, BigInt) -> BigInt,
    ) -> Result<Numeric> {
        let scale = self.places().max(other.places());
        match self.small_at(scale).and_then(|left| small(left, other.small_at(scale)?)) {
            Some(result) => Ok(Numeric::new(result, scale as u16)),
            None => Numeric::checked(large(self.large_at(scale), other.large_at(scale)), scale),
        }
    }

    /// Returns the sum, with the larger of the two scales.
    pub fn plus(&self, other: &Numeric) -> Result<Numeric> {
        self.aligned(other, i128::checked_add, |left, right| left + right)
    }

    /// Returns the difference, with the larger of the two scales.
    pub fn minus(&self, other: &Numeric) -> Result<Numeric> {
        self.aligned(other, i128::checked_sub, |left, right| left - right)
    }

    /// Returns the remainder, with the sign of `self` and the larger of the two scales.
    pub fn remainder(&self, other: &Numeric) -> Result<Numeric> {
        if other.signum() == 0 {
            return Err(division_by_zero());
        }
        self.aligned(other, i128::checked_rem, |left, right| left % right)
    }

    /// Returns the product, with the sum of the two scales.
    pub fn times(&self, other: &Numeric) -> Result<Numeric> {
        let scale = self.places() + other.places();
        match self.small().and_then(|left| left.checked_mul(other.small()?)) {
            Some(product) if scale <= DIGITS_MAX => Ok(Numeric::new(product, scale as u16)),
            _ => Numeric::checked(self.large() * other.large(), scale),
        }
    }

    /// Returns the quotient, with at least 16 significant digits and at least the scale of each operand.
    pub fn divided_by(&self, other: &Numeric) -> Result<Numeric> {
        // PostgreSQL estimates the quotient from the first base-10,000 digit of each operand.
        let [left, right] = [self, other].map(|number| {
            let (exponent, digits) = number.leading_digits();
            (exponent.div_euclid(4), digits / 10_u64.pow(15 - exponent.rem_euclid(4) as u32))
        });
        let weight = left.0 - right.0 - i64::from(left.1 <= right.1);
        self.quotient(other, result_scale(4 * weight, &[self, other]), Rounding::Nearest)
    }

    /// Returns the quotient at a scale between `-DIGITS_MAX` and `DIGITS_MAX`.
    pub(crate) fn quotient(&self, other: &Numeric, scale: i64, rounding: Rounding) -> Result<Numeric> {
        match other.signum() {
            0 => return Err(division_by_zero()),
            -1 => return self.negated().quotient(&other.negated(), scale, rounding),
            _ => {}
        }

        let shift = other.places().max(self.places() - scale);
        match (self.small_at(shift + scale), other.small_at(shift), u16::try_from(scale)) {
            (Some(left), Some(right), Ok(scale)) => Ok(Numeric::new(rounding.divide(left, right), scale)),
            _ => {
                Numeric::checked(rounding.divide(self.large_at(shift + scale), other.large_at(shift)), scale)
            }
        }
    }

    /// Returns the exponent in scientific notation and the first 16 digits. Both are 0 for zero.
    fn leading_digits(&self) -> (i64, u64) {
        let (head, dropped) = match &self.0 {
            Repr::Small(..) => (self.small(), 0),
            Repr::Large(unscaled, _) => {
                let dropped = unscaled.bits() as i64 * 301 / 1_000 - 20;
                ((&**unscaled / power_of_ten(dropped)).to_i128(), dropped)
            }
        };

        let head = head.unwrap_or_default().unsigned_abs();
        let Some(exponent) = head.checked_ilog10() else { return (0, 0) };
        let unit = POWERS_OF_TEN[exponent.abs_diff(15) as usize] as u128;
        let digits = if exponent > 15 { head / unit } else { head * unit };
        (i64::from(exponent) + dropped - self.places(), digits as u64)
    }
}

impl From<i64> for Numeric {
    #[inline]
    fn from(integer: i64) -> Numeric {
        Numeric::new(integer.into(), 0)
    }
}

/// Removes trailing zeros, because a stored DECIMAL has no scale of its own.
impl From<Decimal> for Numeric {
    #[inline]
    fn from(decimal: Decimal) -> Numeric {
        Numeric::new(decimal.0, DECIMAL_SCALE as u16).trimmed()
    }
}

impl Ord for Numeric {
    fn cmp(&self, other: &Numeric) -> Ordering {
        let scale = self.places().max(other.places());
        match (self.small_at(scale), other.small_at(scale)) {
            (Some(left), Some(right)) => left.cmp(&right),
            _ => self.large_at(scale).cmp(&other.large_at(scale)),
        }
    }
}

impl PartialOrd for Numeric {
    fn partial_cmp(&self, other: &Numeric) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Numeric {
    fn eq(&self, other: &Numeric) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Numeric {}

impl Hash for Numeric {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.trimmed().0 {
            Repr::Small(high, low, scale) => (high, scale, low).hash(state),
            Repr::Large(unscaled, scale) => (scale, unscaled).hash(state),
        }
    }
}

impl FromStr for Numeric {
    type Err = SqlError;

    /// Parses a number with an optional sign, fraction, exponent and surrounding whitespace.
    fn from_str(input: &str) -> Result<Numeric> {
        let text = trim(input);
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        if ["nan", "inf", "infinity"].iter().any(|word| word.eq_ignore_ascii_case(unsigned)) {
            let message = format!("type numeric does not support {text}; use double precision");
            return Err(SqlError::new(ErrorKind::Unsupported, message));
        }

        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = whole.bytes().chain(fraction.bytes()).map(|byte| byte.wrapping_sub(b'0'));
        let exponent = match trim(exponent).parse::<i32>() {
            Ok(exponent) if matches!(digits.clone().max(), Some(0..=9)) => exponent,
            _ => return Err(invalid_input(SqlType::Decimal, input)),
        };

        let scale = fraction.len() as i64 - i64::from(exponent);
        let digits = digits.skip_while(|digit| *digit == 0);
        let magnitude = match digits.clone().count() as i64 {
            ..=38 if (0..=DIGITS_MAX).contains(&scale) => {
                Numeric::new(digits.fold(0, |sum, digit| sum * 10 + i128::from(digit)), scale as u16)
            }
            count if count > 2 * DIGITS_MAX => return Err(overflow()),
            _ => Numeric::checked(digits.fold(BigInt::ZERO, |sum, digit| sum * 10_u8 + digit), scale)?,
        };

        Ok(if text.starts_with('-') { magnitude.negated() } else { magnitude })
    }
}

impl fmt::Display for Numeric {
    /// Prints all digits of the scale, without an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = match self.small() {
            Some(small) => small.unsigned_abs().to_string(),
            None => self.large().magnitude().to_string(),
        };
        let sign = if self.signum() < 0 { "-" } else { "" };
        let scale = usize::from(self.scale());
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));

        write!(f, "{sign}{whole:0>1}{}{fraction:0>scale$}", if scale > 0 { "." } else { "" })
    }
}

impl fmt::Debug for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
