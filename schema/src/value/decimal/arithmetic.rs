//! Arithmetic on [`Decimal`]. Inexact results are rounded half away from zero.

use std::{
    cmp::Ordering,
    iter::Sum,
    ops::{Add, AddAssign, Div, DivAssign, Mul, MulAssign, Neg, Sub, SubAssign},
};

use super::{DECIMAL_ONE, DECIMAL_SCALE, Decimal};

impl Decimal {
    /// Returns the sum, or `None` on overflow.
    pub fn checked_add(self, other: Decimal) -> Option<Decimal> {
        self.0.checked_add(other.0).and_then(Decimal::from_unscaled)
    }

    /// Returns the difference, or `None` on overflow.
    pub fn checked_sub(self, other: Decimal) -> Option<Decimal> {
        self.0.checked_sub(other.0).and_then(Decimal::from_unscaled)
    }

    /// Returns the product rounded to 12 decimal places, or `None` on overflow.
    pub fn checked_mul(self, other: Decimal) -> Option<Decimal> {
        let negative = (self.0 < 0) != (other.0 < 0);
        from_ratio(negative, self.0.unsigned_abs(), other.0.unsigned_abs(), DECIMAL_ONE.unsigned_abs())
    }

    /// Returns the quotient rounded to 12 decimal places, or `None` on overflow or division by zero.
    pub fn checked_div(self, other: Decimal) -> Option<Decimal> {
        if other == Decimal::ZERO {
            return None;
        }
        let negative = (self.0 < 0) != (other.0 < 0);
        from_ratio(negative, self.0.unsigned_abs(), DECIMAL_ONE.unsigned_abs(), other.0.unsigned_abs())
    }

    /// Returns the absolute value.
    pub fn abs(self) -> Decimal {
        if self.0 < 0 { -self } else { self }
    }

    /// Rounds half away from zero to `places` decimal places: 2.345 becomes 2.35, and -2.345 becomes -2.35.
    ///
    /// # Panics
    ///
    /// Panics if the result has more than 38 digits, as with `Decimal::MAX.round(0)`.
    #[track_caller]
    pub fn round(self, places: u32) -> Decimal {
        let unit = unit_of(places);
        let rounded = from_ratio(self.0 < 0, self.0.unsigned_abs(), 1, unit.unsigned_abs());
        let rounded = rounded.and_then(|units| units.0.checked_mul(unit)).and_then(Decimal::from_unscaled);
        rounded.unwrap_or_else(|| out_of_range(format_args!("{self} rounded to {places} places")))
    }

    /// Truncates to `places` decimal places: 2.349 becomes 2.34, and -2.349 becomes -2.34.
    pub fn truncate(self, places: u32) -> Decimal {
        Decimal(self.0 - self.0 % unit_of(places))
    }
}

/// Returns the unscaled representation of `10^-places`.
fn unit_of(places: u32) -> i128 {
    10_i128.pow(DECIMAL_SCALE - places.min(DECIMAL_SCALE))
}

/// Returns the DECIMAL whose unscaled magnitude is `left * right / divisor`, rounded half up.
fn from_ratio(negative: bool, left: u128, right: u128, divisor: u128) -> Option<Decimal> {
    let (quotient, remainder) = ratio(left, right, divisor)?;
    let magnitude = quotient.checked_add(u128::from(remainder >= divisor - remainder))?;
    let magnitude = i128::try_from(magnitude).ok()?;
    Decimal::from_unscaled(if negative { -magnitude } else { magnitude })
}

/// Returns the quotient and remainder of `left * right / divisor`, or `None` if the quotient overflows. The
/// intermediate product may exceed 128 bits. `divisor` must be at most 2^127.
pub(in crate::value) fn ratio(left: u128, right: u128, divisor: u128) -> Option<(u128, u128)> {
    if let Some(product) = left.checked_mul(right) {
        return Some((product / divisor, product % divisor));
    }

    // Shift and add over the bits of `right`, most significant first. The partial product is always
    // `quotient * divisor + remainder`.
    let whole = left / divisor;
    let part = left % divisor;
    let mut quotient = 0_u128;
    let mut remainder = 0;

    for digit in (0..u128::BITS - right.leading_zeros()).rev() {
        let is_set = right >> digit & 1 == 1;
        let doubling = (quotient, remainder);
        let addend = if is_set { (whole, part) } else { (0, 0) };
        for (quotient_step, remainder_step) in [doubling, addend] {
            remainder += remainder_step;
            let carried = remainder >= divisor;
            if carried {
                remainder -= divisor;
            }
            quotient = quotient.checked_add(quotient_step)?.checked_add(u128::from(carried))?;
        }
    }

    Some((quotient, remainder))
}

#[cold]
#[inline(never)]
#[track_caller]
fn out_of_range(operation: std::fmt::Arguments<'_>) -> ! {
    panic!("{operation} is out of range for DECIMAL")
}

macro_rules! operator {
    ($operator:ident, $method:ident, $assign:ident, $assign_method:ident, $checked:ident, $sign:literal) => {
        /// The right operand can be a DECIMAL or an integer.
        impl<T: Into<Decimal>> $operator<T> for Decimal {
            type Output = Decimal;

            #[track_caller]
            fn $method(self, other: T) -> Decimal {
                let other = other.into();
                match self.$checked(other) {
                    Some(result) => result,
                    None => out_of_range(format_args!(concat!("{} ", $sign, " {}"), self, other)),
                }
            }
        }

        impl<T: Into<Decimal>> $assign<T> for Decimal {
            #[track_caller]
            fn $assign_method(&mut self, other: T) {
                *self = $operator::$method(*self, other);
            }
        }
    };
}

operator!(Add, add, AddAssign, add_assign, checked_add, "+");
operator!(Sub, sub, SubAssign, sub_assign, checked_sub, "-");
operator!(Mul, mul, MulAssign, mul_assign, checked_mul, "*");
operator!(Div, div, DivAssign, div_assign, checked_div, "/");

impl Neg for Decimal {
    type Output = Decimal;

    #[track_caller]
    fn neg(self) -> Decimal {
        Decimal::ZERO - self
    }
}

impl Sum for Decimal {
    #[track_caller]
    fn sum<I: Iterator<Item = Decimal>>(numbers: I) -> Decimal {
        numbers.fold(Decimal::ZERO, Decimal::add)
    }
}

impl<'a> Sum<&'a Decimal> for Decimal {
    #[track_caller]
    fn sum<I: Iterator<Item = &'a Decimal>>(numbers: I) -> Decimal {
        numbers.copied().sum()
    }
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Decimal {
            fn from(integer: $integer) -> Decimal {
                Decimal::from_integer(i64::from(integer))
            }
        }

        impl PartialEq<$integer> for Decimal {
            fn eq(&self, other: &$integer) -> bool {
                *self == Decimal::from(*other)
            }
        }

        impl PartialOrd<$integer> for Decimal {
            fn partial_cmp(&self, other: &$integer) -> Option<Ordering> {
                Some(self.cmp(&Decimal::from(*other)))
            }
        }
    )*};
}

integers!(i8, i16, i32, i64, u8, u16, u32);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// An arbitrary-precision natural number with schoolbook arithmetic, used as a reference implementation.
    /// It stores decimal digits, least significant first, without leading zeros.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Natural(Vec<u8>);

    impl Natural {
        fn new(mut digits: Vec<u8>) -> Natural {
            digits.truncate(digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1));
            Natural(digits)
        }

        fn from_integer(number: u128) -> Natural {
            Natural::new(number.to_string().bytes().rev().map(|digit| digit - b'0').collect())
        }

        fn digit(&self, place: usize) -> u8 {
            self.0.get(place).copied().unwrap_or(0)
        }

        fn compare(&self, other: &Natural) -> Ordering {
            self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
        }

        fn plus(&self, other: &Natural) -> Natural {
            let mut carry = 0;
            let places = 0..self.0.len().max(other.0.len()) + 1;
            let digits = places.map(|place| {
                let sum = self.digit(place) + other.digit(place) + carry;
                carry = sum / 10;
                sum % 10
            });

            Natural::new(digits.collect())
        }

        /// Subtracts `other`, which must not be larger than `self`.
        fn minus(&self, other: &Natural) -> Natural {
            let mut borrow = 0;
            let digits = (0..self.0.len()).map(|place| {
                let digit = 10 + self.digit(place) - other.digit(place) - borrow;
                borrow = u8::from(digit < 10);
                digit % 10
            });
            Natural::new(digits.collect())
        }

        fn times(&self, other: &Natural) -> Natural {
            let mut product = Natural(Vec::new());
            for digit in other.0.iter().rev() {
                product.0.insert(0, 0);
                product = (0..*digit).fold(Natural::new(product.0), |sum, _| sum.plus(self));
            }
            product
        }

        fn divided_by(&self, divisor: &Natural) -> (Natural, Natural) {
            let mut quotient = Vec::new();
            let mut remainder = Natural(Vec::new());
            for digit in self.0.iter().rev() {
                remainder.0.insert(0, *digit);
                remainder = Natural::new(remainder.0);
                let mut times = 0;
                while remainder.compare(divisor).is_ge() {
                    remainder = remainder.minus(divisor);
                    times += 1;
                }

                quotient.insert(0, times);
            }

            (Natural::new(quotient), remainder)
        }

        fn divided_half_up(&self, divisor: &Natural) -> Natural {
            let (quotient, remainder) = self.divided_by(divisor);
            if remainder.plus(&remainder).compare(divisor).is_ge() {
                quotient.plus(&Natural::from_integer(1))
            } else {
                quotient
            }
        }

        /// Interprets the number as an unscaled DECIMAL magnitude. Returns `None` on overflow.
        fn to_decimal(&self, negative: bool) -> Option<Decimal> {
            if self.0.len() > 38 {
                return None;
            }
            let magnitude = self.0.iter().rev().fold(0, |number, digit| number * 10 + i128::from(*digit));
            Some(Decimal(if negative { -magnitude } else { magnitude }))
        }
    }

    fn magnitude(number: Decimal) -> Natural {
        Natural::from_integer(number.0.unsigned_abs())
    }

    fn reference_sum(left: Decimal, right: Decimal) -> Option<Decimal> {
        let a = magnitude(left);
        let b = magnitude(right);
        if (left.0 < 0) == (right.0 < 0) {
            a.plus(&b).to_decimal(left.0 < 0)
        } else if a.compare(&b).is_ge() {
            a.minus(&b).to_decimal(left.0 < 0)
        } else {
            b.minus(&a).to_decimal(right.0 < 0)
        }
    }

    /// Generates decimals of every length, including the range limits and small integers.
    fn any_decimal() -> impl Strategy<Value = Decimal> {
        let places = (0..39_u32).prop_flat_map(|places| {
            let limit = 10_i128.pow(places);
            1 - limit..limit
        });

        prop_oneof![
            8 => places.prop_map(Decimal),
            1 => (-3_i64..4).prop_map(Decimal::from),
            1 => prop_oneof![Just(Decimal::MAX), Just(Decimal::MIN), Just(Decimal(1)), Just(Decimal(-1))],
        ]
    }

    proptest! {
        #[test]
        fn matches_reference_arithmetic(left in any_decimal(), right in any_decimal(), places in 0..14_u32) {
                        let a = magnitude(left);
                        let b = magnitude(right);
                        let one = magnitude(Decimal::ONE);
            let negative = (left.0 < 0) != (right.0 < 0);

            prop_assert_eq!(left.checked_add(right), reference_sum(left, right));
            prop_assert_eq!(left.checked_sub(right), reference_sum(left, Decimal(-right.0)));
            prop_assert_eq!(left.checked_mul(right), a.times(&b).divided_half_up(&one).to_decimal(negative));
            if right != 0 {
                let quotient = a.times(&one).divided_half_up(&b);
                prop_assert_eq!(left.checked_div(right), quotient.to_decimal(negative));
            }

            let unit = Natural::from_integer(10_u128.pow(12_u32.saturating_sub(places)));
            let rounded = a.divided_half_up(&unit).times(&unit).to_decimal(left.0 < 0);
            if let Some(rounded) = rounded {
                prop_assert_eq!(left.round(places), rounded);
            }
            let truncated = a.divided_by(&unit).0.times(&unit).to_decimal(left.0 < 0);
            prop_assert_eq!(Some(left.truncate(places)), truncated);
            prop_assert_eq!(left.abs(), Decimal(left.0.abs()));
        }

        #[test]
        fn integers_compare_as_decimals(left in any_decimal(), right: i64) {
            prop_assert_eq!(left.partial_cmp(&right), left.partial_cmp(&Decimal::from(right)));
            prop_assert_eq!(left == right, left.to_integer() == Some(i128::from(right)));
        }
    }

    #[test]
    fn operators_accept_decimals_and_integers() {
        let price = Decimal::new(450, 2);
        let mut total = price * 3 + Decimal::ONE / 3;
        assert_eq!(total.to_string(), "13.833333333333");

        total -= 13;
        total *= Decimal::from(2);
        assert_eq!(total, Decimal::new(1_666_666_666_666, 12));
        assert!(total > 1 && total < 2_i64 && total != 0 && -total < 0);

        let sum: Decimal = [price; 2].into_iter().sum();
        assert_eq!([price, price].iter().sum::<Decimal>(), sum);
        assert_eq!(
            (Decimal::new(-2345, 3).round(2), Decimal::new(-2349, 3).truncate(2)),
            (Decimal::new(-235, 2), Decimal::new(-234, 2))
        );
    }

    #[test]
    #[should_panic(
        expected = "99999999999999999999999999.999999999999 + 0.000000000001 is out of range for DECIMAL"
    )]
    fn overflow_panics() {
        let _ = Decimal::MAX + Decimal(1);
    }

    #[test]
    #[should_panic(expected = "1.000000000000 / 0.000000000000 is out of range for DECIMAL")]
    fn division_by_zero_panics() {
        let _ = Decimal::ONE / 0;
    }
}
