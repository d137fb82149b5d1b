//! Exact sums of numbers and their squares. They do not depend on the order of addition and support removal,
//! so a sliding window and a scan yield bit-identical statistics.

use crate::{
    aggregate::Sum,
    code::Reducer,
    evaluate::{NoValue, Outcome},
    sample::deviation_of,
    scalar::{Kind, Scalar},
    totals::SUMMAND_MAX,
};
use tollgate_schema::value::decimal::DECIMAL_ONE;

/// Windows up to this many rows use floating-point arithmetic instead, which is faster.
pub(crate) const FLOATING_ROWS_MAX: usize = 128;

/// The fixed-point representation of the FLOAT 1.
const FLOAT_ONE: f64 = (1_u128 << 80) as f64;

/// A 384-bit two's complement integer with wrapping arithmetic, least significant word first.
#[derive(Clone, Copy, Debug, Default)]
struct Wide([u64; 6]);

impl Wide {
    fn new(number: i128) -> Wide {
        let sign = (number >> 127) as u64;
        Wide([number as u64, (number >> 64) as u64, sign, sign, sign, sign])
    }

    fn plus(mut self, other: Wide) -> Wide {
        let mut carry = false;
        for (word, other) in self.0.iter_mut().zip(other.0) {
            (*word, carry) = word.carrying_add(other, carry);
        }
        self
    }

    fn times(self, other: Wide) -> Wide {
        let mut product = Wide::default();
        for (shift, factor) in self.0.into_iter().enumerate().filter(|(_, factor)| *factor != 0) {
            let mut carry = 0;
            for (word, other) in product.0[shift..].iter_mut().zip(other.0) {
                (*word, carry) = factor.carrying_mul_add(other, *word, carry);
            }
        }

        product
    }

    fn negated(self) -> Wide {
        Wide(self.0.map(|word| !word)).plus(Wide::new(1))
    }

    fn to_f64(self) -> f64 {
        if self.0[5] >> 63 == 1 {
            return -self.negated().to_f64();
        }
        self.0.iter().rev().fold(0.0, |high, word| high * (1_u128 << 64) as f64 + *word as f64)
    }
}

/// Returns a number in fixed-point form, or `None` if it is too large or has too many fractional bits.
pub(crate) fn fixed_point(value: &Scalar<'_>) -> Option<i128> {
    match *value {
        Scalar::Integer(number) | Scalar::Duration(number) => Some(number.into()),
        Scalar::Decimal(number) => (number.0.unsigned_abs() <= SUMMAND_MAX).then_some(number.0),
        Scalar::Float(number) => {
            let scaled = number * FLOAT_ONE;
            (scaled.abs() < i128::MAX as f64 && scaled.fract() == 0.0).then_some(scaled as i128)
        }
        _ => None,
    }
}

/// The sum of [`fixed_point`] numbers and the sum of their squares.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moments {
    sum: Wide,
    squares: Wide,
}

impl Moments {
    /// Adds `count` copies of a number.
    pub(crate) fn add(&mut self, number: i128, count: i64) {
        let sum = Wide::new(count.into()).times(Wide::new(number));
        self.merge(&Moments { sum, squares: sum.times(Wide::new(number)) });
    }

    pub(crate) fn merge(&mut self, other: &Moments) {
        self.sum = self.sum.plus(other.sum);
        self.squares = self.squares.plus(other.squares);
    }

    /// Returns the sum, average or standard deviation of `count` values of type `kind`.
    pub(crate) fn result(&self, reducer: Reducer, kind: Kind, count: i64) -> Outcome<Scalar<'static>> {
        if reducer != Reducer::Deviation {
            let sum = match kind {
                Kind::Float => Sum::from_float(self.sum.to_f64() / FLOAT_ONE),
                _ => Sum::from_exact(i128::from(self.sum.0[1]) << 64 | i128::from(self.sum.0[0])),
            };
            return sum.result(kind, reducer == Reducer::Average, count);
        }

        if count < 2 {
            return Err(NoValue::Row);
        }

        let unit = match kind {
            Kind::Float => FLOAT_ONE,
            Kind::Decimal => DECIMAL_ONE as f64,
            _ => 1.0,
        };

        let spread = Wide::new(count.into()).times(self.squares).plus(self.sum.times(self.sum).negated());
        deviation_of(spread.to_f64() / (count as f64 * (count - 1) as f64) / (unit * unit), kind)
    }
}
