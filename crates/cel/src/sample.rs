//! Statistics that need all values of a window: the standard deviation and percentiles.

use crate::{
    budget,
    evaluate::{NoValue, Outcome},
    moments::{Moments, fixed_point},
    scalar::{Kind, Scalar},
};
use std::cmp::Ordering;
use tollgate_schema::value::{Decimal, decimal::DECIMAL_ONE};

/// The rank of the largest value. A rank is a percentage with six fractional digits.
pub(crate) const RANK_MAX: u32 = 100_000_000;

/// Budget steps for storing a value and for its share of the final, linear-time pass.
const VALUE_STEPS: u64 = 8;

/// The values of a window, all of one type.
#[derive(Default)]
pub(crate) struct Sample {
    /// Integers and decimals as unscaled decimals, or durations in microseconds.
    exact: Vec<i128>,
    floats: Vec<f64>,
}

impl Sample {
    pub(crate) fn add(&mut self, value: &Scalar<'_>) {
        budget::charge(VALUE_STEPS);
        match *value {
            Scalar::Integer(number) => self.exact.push(Decimal::from_integer(number).0),
            Scalar::Decimal(number) => self.exact.push(number.0),
            Scalar::Duration(micros) => self.exact.push(micros.into()),
            Scalar::Float(number) => self.floats.push(number),
            _ => {}
        }
    }

    /// Returns the sample standard deviation of values of type `kind`, which requires at least two.
    pub(crate) fn deviation(mut self, kind: Kind) -> Outcome<Scalar<'static>> {
        let count = (self.exact.len() + self.floats.len()) as f64;
        if count < 2.0 {
            return Err(NoValue::Row);
        }

        // Sorting makes the rounding independent of the order of rows with equal timestamps.
        budget::charge(count as u64 * VALUE_STEPS);
        self.exact.sort_unstable();
        self.floats.sort_unstable_by(f64::total_cmp);

        // Subtracting the minimum preserves the precision of large values, and equal values yield exactly 0.
        let unit = if kind == Kind::Duration { 1.0 } else { DECIMAL_ONE as f64 };
        let exact = self.exact.iter().map(|value| value.abs_diff(self.exact[0]) as f64 / unit);
        let values = exact.chain(self.floats.iter().map(|value| value - self.floats[0]));
        let mean = values.clone().sum::<f64>() / count;
        let squares: f64 = values.map(|value| (value - mean) * (value - mean)).sum();
        deviation_of(squares / (count - 1.0), kind)
    }

    /// Returns the exact moments of the values, unless one has no fixed-point form.
    pub(crate) fn moments(&self, kind: Kind) -> Option<Moments> {
        let exact = self.exact.iter().map(|&number| match kind {
            Kind::Integer => Some(number / DECIMAL_ONE),
            _ => fixed_point(&Scalar::Decimal(Decimal(number))),
        });

        let mut moments = Moments::default();
        for number in exact.chain(self.floats.iter().map(|number| fixed_point(&Scalar::Float(*number)))) {
            moments.add(number?, 1);
        }

        Some(moments)
    }

    /// Returns the percentile of `count` values, given a function that returns them in ascending order.
    pub(crate) fn percentile_of_sorted(
        kind: Kind,
        rank: u32,
        count: i64,
        mut value_at: impl FnMut(i64) -> Scalar<'static>,
    ) -> Outcome<Scalar<'static>> {
        let position = (count - 1) as u128 * u128::from(rank);
        let whole = u128::from(RANK_MAX);
        let mut neighbors = Sample::default();
        neighbors.add(&value_at((position / whole) as i64));
        neighbors.add(&value_at(position.div_ceil(whole) as i64));
        neighbors.percentile(kind, (position % whole) as u32)
    }

    /// Returns the value at `rank`, interpolating linearly like SQL's `PERCENTILE_CONT`.
    pub(crate) fn percentile(mut self, kind: Kind, rank: u32) -> Outcome<Scalar<'static>> {
        if kind == Kind::Float {
            let (low, high, part) = neighbors(&mut self.floats, rank, f64::total_cmp)?;
            let value = low + (high - low) * (part as f64 / f64::from(RANK_MAX));
            return Scalar::float(value).ok_or(NoValue::Overflow);
        }

        let (low, high, part) = neighbors(&mut self.exact, rank, i128::cmp)?;
        let gap = high.abs_diff(low);
        let whole = u128::from(RANK_MAX);
        let value = low.saturating_add_unsigned(gap / whole * part + gap % whole * part / whole);

        Ok(match kind {
            Kind::Duration => Scalar::Duration(value as i64),
            _ => Scalar::Decimal(Decimal(value)),
        })
    }
}

/// Returns the standard deviation of values of type `kind` that have the given variance.
pub(crate) fn deviation_of(variance: f64, kind: Kind) -> Outcome<Scalar<'static>> {
    let deviation = libm::sqrt(variance);
    let result = match kind {
        Kind::Duration => i64::try_from(deviation.round() as i128).ok().map(Scalar::Duration),
        _ => Scalar::float(deviation),
    };
    result.ok_or(NoValue::Overflow)
}

/// Returns the values on either side of `rank`, and its position between them on a scale up to [`RANK_MAX`].
fn neighbors<T: Copy>(
    values: &mut [T],
    rank: u32,
    order: impl Fn(&T, &T) -> Ordering + Copy,
) -> Outcome<(T, T, u128)> {
    let position = values.len().checked_sub(1).ok_or(NoValue::Row)? as u128 * u128::from(rank);
    let index = position / u128::from(RANK_MAX);
    let part = position % u128::from(RANK_MAX);
    let (_, low, above) = values.select_nth_unstable_by(index as usize, order);
    let high = if part > 0 { above.iter().copied().min_by(order) } else { None };
    Ok((*low, high.unwrap_or(*low), part))
}
