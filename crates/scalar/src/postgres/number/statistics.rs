//! The running states of PostgreSQL's statistical aggregates.

use super::float::checked;
use crate::{Datum, Numeric, budget::Budget, error::Result};

/// The sum and the sum of squares of exact numbers.
#[derive(Clone)]
pub struct PowerSums {
    sum: Numeric,
    squares: Numeric,
}

impl PowerSums {
    /// Creates the state for one number.
    pub fn new(number: Numeric) -> Result<PowerSums> {
        Ok(PowerSums { squares: number.times(&number)?, sum: number })
    }

    /// Adds the numbers of another state.
    pub fn merge(&mut self, other: &PowerSums) -> Result<()> {
        *self = PowerSums { sum: self.sum.plus(&other.sum)?, squares: self.squares.plus(&other.squares)? };
        Ok(())
    }

    /// Returns the approximate memory size.
    pub fn bytes(&self) -> usize {
        size_of::<PowerSums>() + self.sum.extra_bytes() + self.squares.extra_bytes()
    }

    /// Returns the variance, or its root, of `count` numbers with `degrees` degrees of freedom.
    pub fn variance(
        &self,
        count: i64,
        degrees: i64,
        is_root: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Datum> {
        let PowerSums { sum, squares } = self;
        let count = Numeric::from(count);
        let spread = squares.times(&count)?.minus(&sum.times(sum)?)?;
        if spread.signum() == 0 {
            return Ok(Numeric::ZERO.into());
        }

        let variance = spread.divided_by(&count.times(&degrees.into())?)?;
        Ok(Datum::Decimal(if is_root {
            variance.sqrt_at(variance.scale().into(), budget)?
        } else {
            variance
        }))
    }
}

/// A statistic of pairs `(y, x)`. A payload selects the variable: 0 for y and 1 for x.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Statistic {
    Count,
    Mean(usize),
    Squares(usize),
    Products,
    Covariance { is_sample: bool },
    Correlation,
    Determination,
    Slope,
    Intercept,
}

/// The state of the Youngs-Cramer algorithm for one or two floating-point variables. The order of its
/// operations determines the last digits of the results.
#[derive(Clone, Copy, Default)]
pub struct Moments {
    count: f64,
    sums: [f64; 2],
    /// The sums of squared deviations from the mean.
    squares: [f64; 2],
    /// The sum of the products of both deviations.
    products: f64,
}

impl Moments {
    /// Adds one number or a pair.
    pub fn add(&mut self, values: &[Datum]) -> Result<()> {
        let weight = (self.count * (self.count + 1.0)).max(1.0);
        self.count += 1.0;
        let mut deviations = [0.0; 2];
        for (variable, value) in values.iter().map(Datum::float).enumerate() {
            let is_infinite = value.is_infinite() || self.sums[variable].is_infinite();
            self.sums[variable] += value;
            deviations[variable] =
                if is_infinite { f64::NAN } else { value * self.count - self.sums[variable] };

            let square = deviations[variable] * deviations[variable];
            self.squares[variable] +=
                if values.len() == 1 { square / weight } else { square * (1.0 / weight) };
            checked(self.sums[variable], is_infinite, true)?;
            checked(self.squares[variable], false, true)?;
        }

        self.products += deviations[0] * deviations[1] * (1.0 / weight);
        Ok(())
    }

    /// Adds the values of another state. Neither may be empty.
    pub fn merge(&mut self, other: &Moments) -> Result<()> {
        let weight = self.count * other.count / (self.count + other.count);
        let gaps =
            [0, 1].map(|variable| self.sums[variable] / self.count - other.sums[variable] / other.count);
        for (variable, gap) in gaps.into_iter().enumerate() {
            self.sums[variable] += other.sums[variable];
            self.squares[variable] += other.squares[variable] + weight * gap * gap;
            checked(self.sums[variable], !gap.is_finite(), true)?;
            checked(self.squares[variable], false, true)?;
        }

        self.products += other.products + weight * gaps[0] * gaps[1];
        self.count += other.count;
        Ok(())
    }

    /// Returns a statistic of a non-empty state, or NULL if it is undefined.
    pub fn get(&self, statistic: Statistic) -> Datum {
        let Moments { count, sums, squares: [yy, xx], products: xy } = *self;
        Datum::Float(match statistic {
            Statistic::Count => return Datum::Integer(count as i64),
            Statistic::Mean(variable) => sums[variable] / count,
            Statistic::Squares(variable) => self.squares[variable],
            Statistic::Products => xy,
            Statistic::Covariance { is_sample: true } if count < 2.0 => return Datum::Null,
            Statistic::Covariance { is_sample } => xy / (count - f64::from(is_sample)),
            _ if xx == 0.0 => return Datum::Null,
            Statistic::Correlation if yy == 0.0 => return Datum::Null,
            Statistic::Correlation => xy / (xx * yy).sqrt(),
            Statistic::Determination if yy == 0.0 => 1.0,
            Statistic::Determination => xy * xy / (xx * yy),
            Statistic::Slope => xy / xx,
            Statistic::Intercept => (sums[0] - sums[1] * xy / xx) / count,
        })
    }
}
