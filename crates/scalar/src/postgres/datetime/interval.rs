//! Interval arithmetic. Months, days and time are computed separately, and every operation fails on overflow.

use super::{DAY, overflow};
use crate::{Interval, error::Result};
use tollgate_schema::value::ArithmeticError;

impl Interval {
    pub(super) fn checked<T: Into<i128>>(months: T, days: T, micros: T) -> Result<Interval> {
        match (i32::try_from(months.into()), i32::try_from(days.into()), i64::try_from(micros.into())) {
            (Ok(months), Ok(days), Ok(micros)) => Ok(Interval { months, days, micros }),
            _ => Err(overflow("interval")),
        }
    }

    fn parts(self) -> [i128; 3] {
        [self.months.into(), self.days.into(), self.micros.into()]
    }

    /// Returns the sum.
    pub fn plus(self, other: Interval) -> Result<Interval> {
        let left = self.parts();
        let right = other.parts();
        Interval::checked(left[0] + right[0], left[1] + right[1], left[2] + right[2])
    }

    /// Returns the difference.
    pub fn minus(self, other: Interval) -> Result<Interval> {
        let left = self.parts();
        let right = other.parts();
        Interval::checked(left[0] - right[0], left[1] - right[1], left[2] - right[2])
    }

    /// Returns the interval with every sign reversed.
    pub fn negated(self) -> Result<Interval> {
        Interval::default().minus(self)
    }

    /// Multiplies the interval. A fractional month counts 30 days, and a fractional day 24 hours.
    pub fn times(self, factor: f64) -> Result<Interval> {
        self.scaled(|part| part * factor)
    }

    /// Divides the interval, treating fractions as [`Interval::times`] does.
    pub fn divided_by(self, divisor: f64) -> Result<Interval> {
        if divisor == 0.0 {
            return Err(ArithmeticError::DividedByZero.into());
        }
        self.scaled(|part| part / divisor)
    }

    fn scaled(self, scale: impl Fn(f64) -> f64) -> Result<Interval> {
        // The order of the floating-point operations and the rounding to six places determine the last digit.
        let round = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let [months, days, micros] = self.parts().map(|part| scale(part as f64));
        let month_days = round(months.fract() * 30.0);
        let seconds = round((days.fract() + month_days - month_days.trunc()) * 86_400.0);
        let days = days.trunc() + month_days.trunc() + (seconds / 86_400.0).trunc();
        let micros = (micros + seconds % 86_400.0 * 1e6).round_ties_even();
        if micros.is_nan() {
            return Err(overflow("interval"));
        }

        Interval::checked(months as i128, days as i128, micros as i128)
    }

    /// Converts each 24 hours to a day.
    pub(super) fn justify_hours(self) -> Result<Interval> {
        let [months, days, micros] = self.parts();
        let day = i128::from(DAY);
        Interval::checked(months, (days * day + micros) / day, (days * day + micros) % day)
    }

    /// Converts each 30 days to a month.
    pub(super) fn justify_days(self) -> Result<Interval> {
        let [months, days, micros] = self.parts();
        Interval::checked((months * 30 + days) / 30, (months * 30 + days) % 30, micros)
    }

    /// Converts both hours and days, and gives all parts the same sign.
    pub(super) fn justify(self) -> Result<Interval> {
        let length = self.length_us();
        let day = i128::from(DAY);
        Interval::checked(length / day / 30, length / day % 30, length % day)
    }
}
