//! Square roots, logarithms and powers of [`Numeric`] values.
//!
//! Each function derives PostgreSQL's result scale from an estimate of the result. It then computes in binary
//! fixed point with guard digits, and rounds to that scale.

use super::{DIGITS_MAX, Numeric, Rounding, overflow, power_of_ten, result_scale};
use crate::{
    budget::Budget,
    error::Result,
    postgres::number::{check_logarithm, check_power, check_square_root, division_by_zero},
};
use bigdecimal::{Zero, num_bigint::BigInt};
use std::f64::consts::LN_10;

/// The base-10 logarithm of e, at the precision that determines PostgreSQL's result scales.
#[expect(clippy::approx_constant)]
const LOG10_E: f64 = 0.434_294_481_903_252;

/// An integer power of up to this many bits is computed exactly.
const EXACT_POWER_BITS_MAX: u64 = 8_192;

/// Arithmetic on integers that represent multiples of `2^-bits`.
#[derive(Clone, Copy)]
struct FixedPoint {
    bits: u64,
}

impl FixedPoint {
    fn with_digits(digits: i64) -> FixedPoint {
        FixedPoint { bits: digits.max(0) as u64 * 10 / 3 + 64 }
    }

    fn encode(self, number: &Numeric) -> BigInt {
        (number.large() << self.bits) / power_of_ten(number.places())
    }

    fn decode(self, number: BigInt, scale: i64) -> Result<Numeric> {
        // Round off the accumulated error first, so that an exact tie is recognized.
        let guarded =
            Rounding::Nearest.divide(number * power_of_ten(scale + 10), BigInt::from(1) << self.bits);
        Numeric::checked(Rounding::Nearest.divide(guarded, power_of_ten(10)), scale)
    }

    /// Sums the Taylor series for `x / 2^n`, and squares the sum `n` times.
    fn exp(self, x: &BigInt, budget: &mut Budget<'_>) -> Result<BigInt> {
        let halvings = x.bits().saturating_sub(self.bits) + 8;
        let bits = self.bits + halvings;
        let mut sum = BigInt::ZERO;
        let mut term = BigInt::from(1) << bits;
        let mut index = 0_u32;

        while !term.is_zero() {
            budget.spend(64 + (bits as usize / 128).pow(2))?;
            sum += &term;
            index += 1;
            term = ((term * x) >> bits) / index;
        }

        Ok((0..halvings).fold(sum, |power, _| (&power * &power) >> bits) >> halvings)
    }

    /// Refines an estimate with Halley's method, which triples the number of correct bits in each step.
    fn ln(self, number: &Numeric, budget: &mut Budget<'_>) -> Result<BigInt> {
        let leading_zeros = 4 * number.leading_digits().0.min(0).unsigned_abs();
        let wide = FixedPoint { bits: self.bits + leading_zeros };
        let x = wide.encode(number);
        let mut correct_bits = 36;
        let estimate = (number.approximate_ln(16) * (1_u64 << 48) as f64) as i64;
        let mut logarithm = BigInt::from(estimate) << (wide.bits - 48);

        while correct_bits < self.bits {
            let power = wide.exp(&logarithm, budget)?;
            logarithm += ((&x - &power) << (wide.bits + 1)) / (&x + power);
            correct_bits *= 3;
        }

        Ok(logarithm >> leading_zeros)
    }
}

impl Numeric {
    pub(crate) fn sqrt(&self, budget: &mut Budget<'_>) -> Result<Numeric> {
        check_square_root(self.signum() < 0)?;
        self.sqrt_at(result_scale(2 * self.leading_digits().0.div_euclid(4) + 1, &[self]), budget)
    }

    /// Returns the square root of a non-negative number, at a scale that is no less than its own.
    pub(crate) fn sqrt_at(&self, scale: i64, budget: &mut Budget<'_>) -> Result<Numeric> {
        budget.spend(256 + 32 * self.extra_bytes())?;
        Numeric::checked((self.large_at(2 * scale + 2).sqrt() + 5) / 10, scale)
    }

    /// Returns the natural logarithm of the number, truncated to at most 16 significant digits.
    fn approximate_ln(&self, precision: u32) -> f64 {
        let (exponent, digits) = self.leading_digits();
        let digits = digits - digits % 10_u64.pow(16 - precision);
        libm::log(digits as f64 / 1e15) + exponent as f64 * LN_10
    }

    /// Estimates the decimal exponent of the natural logarithm. Fails unless the number is positive.
    fn ln_exponent(&self) -> Result<i64> {
        check_logarithm(self.signum() as f64)?;
        if (Numeric::new(9, 1)..=Numeric::new(11, 1)).contains(self) {
            return Ok(self.minus(&Numeric::ONE)?.leading_digits().0);
        }

        // PostgreSQL's estimate uses the first two base-10,000 digits.
        let precision = 5 + self.leading_digits().0.rem_euclid(4) as u32;
        Ok(libm::log10(self.approximate_ln(precision).abs()) as i64)
    }

    pub(crate) fn ln(&self, budget: &mut Budget<'_>) -> Result<Numeric> {
        self.ln_at(result_scale(self.ln_exponent()?, &[self]), budget)
    }

    fn ln_at(&self, scale: i64, budget: &mut Budget<'_>) -> Result<Numeric> {
        let fixed = FixedPoint::with_digits(scale);
        fixed.decode(fixed.ln(self, budget)?, scale)
    }

    pub(crate) fn log(&self, base: &Numeric, budget: &mut Budget<'_>) -> Result<Numeric> {
        let base_exponent = base.ln_exponent()?;
        let scale = result_scale(self.ln_exponent()? - base_exponent, &[self, base]);
        if *base == Numeric::ONE {
            return Err(division_by_zero());
        }

        let fixed = FixedPoint::with_digits(scale + 4 - 2 * base_exponent.min(0));
        fixed.decode((fixed.ln(self, budget)? << fixed.bits) / fixed.ln(base, budget)?, scale)
    }

    pub(crate) fn exp(&self, budget: &mut Budget<'_>) -> Result<Numeric> {
        let digits = digits_of_exp(self.to_f64())?;
        let scale = result_scale(digits, &[self]);
        if digits < -scale - 1 {
            return Ok(Numeric::new(0, scale as u16));
        }

        let fixed = FixedPoint::with_digits(scale + digits.max(0));
        fixed.decode(fixed.exp(&fixed.encode(self), budget)?, scale)
    }

    pub(crate) fn power(&self, exponent: &Numeric, budget: &mut Budget<'_>) -> Result<Numeric> {
        let is_integer = exponent.trimmed().scale() == 0;
        check_power(self.signum() as f64, exponent.signum() < 0, is_integer)?;
        let count = exponent.to_i64().and_then(|count| i32::try_from(count).ok()).filter(|_| is_integer);

        // PostgreSQL 15 does not adapt the scale of an integer power to the size of the result.
        let integer_scale = result_scale(0, &[self]);
        let unscaled = self.large();
        let unit = power_of_ten(self.places());
        if let Some(count) = count
            && let bits = unscaled.bits().max(unit.bits()) * u64::from(count.unsigned_abs())
            && bits <= EXACT_POWER_BITS_MAX
        {
            budget.spend(128 + bits as usize)?;
            let ratio = if count < 0 { [unit * self.signum(), self.abs().large()] } else { [unscaled, unit] };
            let [dividend, divisor] = ratio.map(|part| part.pow(count.unsigned_abs()));
            let power = Rounding::Nearest.divide(dividend * power_of_ten(integer_scale), divisor);
            return Numeric::checked(power, integer_scale);
        }

        if self.signum() == 0 {
            return Ok(Numeric::new(0, 16));
        }

        let base = self.abs();
        // PostgreSQL's estimate has about eight digits, which matters if the result is a power of ten.
        let places = (8 - base.ln_exponent()?).min(DIGITS_MAX);
        let estimate = base.ln_at(places, budget)?.times(exponent)?.round(places, Rounding::Nearest)?;
        let digits = digits_of_exp(estimate.to_f64())?;
        let scale = if count.is_some() { integer_scale } else { result_scale(digits, &[self, exponent]) };
        if digits < -scale - 1 {
            return Ok(Numeric::new(0, scale as u16));
        }

        let fixed = FixedPoint::with_digits(scale + digits.max(0) + exponent.leading_digits().0.max(0));
        let logarithm = fixed.ln(&base, budget)? * exponent.large() / power_of_ten(exponent.places());
        let power = fixed.decode(fixed.exp(&logarithm, budget)?, scale)?;
        let is_negative = self.signum() < 0 && exponent.remainder(&2.into())?.signum() != 0;
        Ok(if is_negative { power.negated() } else { power })
    }
}

/// Estimates the decimal exponent of `e^x`, and fails if it is too large.
fn digits_of_exp(x: f64) -> Result<i64> {
    let digits = ((x * LOG10_E) as i64).max(-2 * DIGITS_MAX);
    if digits > DIGITS_MAX { Err(overflow()) } else { Ok(digits) }
}
