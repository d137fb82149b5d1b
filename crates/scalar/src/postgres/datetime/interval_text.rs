//! Text input of intervals: `1 year 2 days 03:04 ago`, the SQL standard's `1-2 3 4:05:06`, and ISO 8601's
//! `P1Y2DT3H`.

use super::{
    DAY, HOUR, MINUTE, SECOND, Unit,
    field::truncate_interval,
    input::{TEXT_BYTES_MAX, clock, digits, malformed, take},
};
use crate::{Interval, SqlType, error::Result};

/// Parses an interval with a qualifier such as `DAY TO MINUTE`. The qualifier's last field is the unit of a
/// bare number, and less significant fields are discarded. `[Unit::Second; 2]` is the same as no qualifier.
pub fn parse_interval(text: &str, qualifier: [Unit; 2]) -> Result<Interval> {
    let mut sum = Sum::default();
    let parsed = match text.strip_prefix('P') {
        _ if text.trim_ascii().len() > TEXT_BYTES_MAX => None,
        Some(designators) => sum.add_iso8601(designators),
        None => sum.add_words(&text.trim_ascii().to_ascii_lowercase(), qualifier),
    };
    if parsed.is_none() || sum.units == 0 {
        return Err(malformed(text, SqlType::Interval));
    }

    let interval = Interval::checked(sum.months, sum.days, sum.micros)?;
    if qualifier[1] == Unit::Second { Ok(interval) } else { truncate_interval(qualifier[1], interval) }
}

/// The parts read so far. They cannot overflow, because each unit occurs only once.
#[derive(Default)]
struct Sum {
    months: i128,
    days: i128,
    micros: i128,
    /// One bit for each unit that has occurred.
    units: u32,
}

impl Sum {
    /// Records the units from `first` to `last`. Returns `None` if one of them has already occurred.
    fn claim(&mut self, first: Unit, last: Unit) -> Option<()> {
        let units = (2_u32 << last as u32) - (1 << first as u32);
        if self.units & units != 0 {
            return None;
        }

        self.units |= units;
        Some(())
    }

    /// Adds a quantity. A fraction of a year is rounded to months, and other fractions carry down.
    fn add(&mut self, whole: i64, fraction: f64, unit: Unit) -> Option<()> {
        self.claim(if unit == Unit::Second && fraction != 0.0 { Unit::Microsecond } else { unit }, unit)?;
        let Interval { months, days, micros } = unit.length();
        self.months += i128::from(whole) * i128::from(months);
        self.days += i128::from(whole) * i128::from(days);
        self.micros += i128::from(whole) * i128::from(micros);

        if unit >= Unit::Year {
            self.months += (fraction * f64::from(months / 12) * 12.0).round_ties_even() as i128;
        } else {
            let days = fraction * f64::from(months * 30 + days);
            let micros = days.fract() * DAY as f64 + fraction * micros as f64;
            self.days += days as i128;
            self.micros += if micros.fract().abs() > 0.5 { micros.round() } else { micros } as i128;
        }

        Some(())
    }

    fn add_iso8601(&mut self, mut rest: &str) -> Option<()> {
        let mut is_time = false;
        while !rest.is_empty() {
            let number = take(&mut rest, |character| matches!(character, '0'..='9' | '.' | '-'));
            let (designator, after) = rest.split_at_checked(1)?;
            rest = after;

            let unit = match (designator, is_time) {
                ("T", _) if number.is_empty() => {
                    is_time = true;
                    continue;
                }
                ("M", false) => Unit::Month,
                ("Y" | "W" | "D", false) | ("H" | "M" | "S", true) => Unit::named(designator).ok()?,
                _ => return None,
            };

            let number: f64 = number.parse().ok()?;
            self.add(number as i64, number.fract(), unit)?;
        }

        Some(())
    }

    /// Reads the words from right to left, because a number gets its unit from what follows it.
    fn add_words(&mut self, text: &str, qualifier: [Unit; 2]) -> Option<()> {
        let mut words = words(text)?;
        let mut unit = qualifier[1];
        let is_ago = words.pop_if(|(_, word)| *word == "ago").is_some();
        for (sign, word) in words.into_iter().rev() {
            if word.starts_with(char::is_alphabetic) {
                unit = Unit::named(word)
                    .ok()
                    .filter(|unit| *unit <= Unit::Millennium && *unit != Unit::Quarter)?;
            } else if word.contains(':') {
                let lacks_hours = qualifier == [Unit::Minute, Unit::Second] && word.matches(':').count() == 1;
                let [hours, minutes, micros] =
                    if lacks_hours { clock(&format!("0:{word}")) } else { clock(word) }?;

                // PostgreSQL would discard the fraction of a day that follows the time.
                if minutes >= 60 || micros >= 61 * SECOND || self.micros != 0 {
                    return None;
                }

                self.claim(Unit::Microsecond, Unit::Hour)?;
                self.micros = i128::from(sign * hours) * i128::from(HOUR)
                    + i128::from(sign * (minutes * MINUTE + micros));
                unit = Unit::Day;
            } else if let Some((years, months)) = word.split_once('-') {
                let months = digits(months).filter(|months| *months < 12)?;
                unit = Unit::Month;
                self.add(sign * digits(years)?.checked_mul(12)?.checked_add(months)?, 0.0, unit)?;
            } else {
                let (whole, fraction) = word.split_at(word.find('.').unwrap_or(word.len()));
                let whole = if whole.is_empty() { 0 } else { digits(whole)? };
                let fraction: f64 = if fraction.len() > 1 { fraction.parse().ok()? } else { 0.0 };
                self.add(sign * whole, sign as f64 * fraction, unit)?;
                if unit == Unit::Hour {
                    unit = Unit::Day;
                }
            }
        }

        if is_ago {
            self.months = -self.months;
            self.days = -self.days;
            self.micros = -self.micros;
        }

        Some(())
    }
}

/// Splits text into unit names and numeric words, each with its sign as 1 or -1.
fn words(mut rest: &str) -> Option<Vec<(i64, &str)>> {
    let mut words = Vec::new();
    loop {
        take(&mut rest, |character| character.is_ascii_whitespace() || matches!(character, ',' | '@'));
        if rest.is_empty() {
            return Some(words);
        }

        let sign = if rest.starts_with('-') { -1 } else { 1 };
        let mut word = take(&mut rest, |character| character.is_ascii_alphabetic());
        if word.is_empty() {
            rest = rest.strip_prefix(['+', '-']).unwrap_or(rest).trim_ascii_start();
            word = take(&mut rest, |character| matches!(character, '0'..='9' | '.' | ':' | '-'));
        } else if rest.starts_with(['-', '.'])
            || rest.starts_with(|next| matches!(next, '0'..='9' | '+'))
                && !matches!(word, "y" | "mon" | "d" | "h" | "m" | "s")
        {
            // Only the shortest unit names can directly precede a number, as in `1h30m`.
            return None;
        }

        if word.is_empty() {
            return None;
        }
        words.push((sign, word));
    }
}
