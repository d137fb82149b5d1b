//! Text input of dates, times and timestamps. An ambiguous date is read as month, day, year.

use super::{
    HOUR, MONTHS, SECOND, Unit, WEEKDAYS,
    calendar::{checked, make_date, make_time},
    interval_text::parse_interval,
    overflow,
    zone::{find_zone, fixed, parse_offset, to_utc},
};
use crate::{Datum, SqlError, SqlType, error::Result};
use jiff::tz::TimeZone;
use std::borrow::Cow;

/// The maximum length of a date or interval, excluding surrounding spaces.
pub(super) const TEXT_BYTES_MAX: usize = 256;

/// Parses a date, time, timestamp or interval. `zone` applies to a `timestamptz` that does not name its own.
pub fn input(text: &str, to: SqlType, zone: &TimeZone) -> Result<Datum> {
    if to == SqlType::Interval {
        return parse_interval(text, [Unit::Second; 2]).map(Datum::Interval);
    }

    let lowercase = text.trim_ascii().to_ascii_lowercase();
    let remedy = match (lowercase.as_str(), to == SqlType::Time) {
        ("epoch", false) | ("allballs", true) => return Ok(Datum::Timestamp(0)),
        ("now", _) => "use now()",
        ("today" | "tomorrow" | "yesterday", false) => "use an expression such as current_date - 1",
        ("infinity" | "-infinity", false) => "use NULL or a distant date",
        _ => {
            let fields = Fields::parse(&lowercase, to).ok_or_else(|| malformed(text, to))?;
            return fields.resolve(to, zone)?.map(Datum::Timestamp).ok_or_else(|| malformed(text, to));
        }
    };

    Err(SqlError::coded("0A000", format!("the special value '{lowercase}' is not supported; {remedy}")))
}

pub(super) fn malformed(text: &str, to: SqlType) -> SqlError {
    let example = match to {
        SqlType::Date => "2024-03-05",
        SqlType::Time => "14:30:00",
        SqlType::Interval => "1 day 2 hours",
        SqlType::Timestamp => "2024-03-05 14:30:00+01",
        _ => "2024-03-05 14:30:00",
    };

    let name = to.postgres_name();
    let message =
        format!("invalid input syntax for type {name}: \"{text:.60}\"; expected a value such as '{example}'");
    SqlError::coded("22007", message)
}

/// Removes and returns the longest prefix whose characters satisfy `accepts`.
pub(super) fn take<'t>(rest: &mut &'t str, accepts: impl Fn(char) -> bool) -> &'t str {
    let (prefix, after) = rest.split_at(rest.find(|character| !accepts(character)).unwrap_or(rest.len()));
    *rest = after;
    prefix
}

/// Parses an integer without a sign.
pub(super) fn digits(text: &str) -> Option<i64> {
    if text.starts_with(['+', '-']) { None } else { text.parse().ok() }
}

/// Parses `ss[.fff]` into microseconds.
fn seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let fraction: f64 = if fraction.len() > 1 { fraction.parse().ok()? } else { 0.0 };
    digits(whole)?.checked_mul(SECOND)?.checked_add((fraction * 1e6).round_ties_even() as i64)
}

/// Parses `hh:mm`, `hh:mm:ss[.fff]` or `mm:ss.fff` into hours, minutes and microseconds.
pub(super) fn clock(text: &str) -> Option<[i64; 3]> {
    let (first, rest) = text.split_once(':')?;
    Some(match rest.split_once(':') {
        Some((minute, second)) => [digits(first)?, digits(minute)?, seconds(second)?],
        None if rest.contains('.') => [0, digits(first)?, seconds(rest)?],
        None => [digits(first)?, digits(rest)?, 0],
    })
}

/// Returns the position of a full or abbreviated name, starting at 1.
fn position(names: &[&str], word: &str) -> Option<i64> {
    let word = if matches!(word, "sept" | "tues" | "weds" | "thur" | "thurs") { &word[..3] } else { word };
    let found = names
        .iter()
        .position(|name| word.eq_ignore_ascii_case(if word.len() == 3 { &name[..3] } else { name }));
    found.map(|index| index as i64 + 1)
}

/// Sets a field. Returns `None` if it was already set.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// The parts of a date and time, before their ranges are checked.
#[derive(Default)]
struct Fields<'t> {
    /// The numeric parts of the date.
    numbers: Vec<&'t str>,
    /// The month, if it is written as a name.
    month: Option<i64>,
    time: Option<[i64; 3]>,
    is_pm: Option<bool>,
    is_bc: Option<bool>,
    zone: Option<Cow<'static, TimeZone>>,
}

impl<'t> Fields<'t> {
    fn parse(mut rest: &'t str, to: SqlType) -> Option<Fields<'t>> {
        if rest.len() > TEXT_BYTES_MAX {
            return None;
        }

        let mut fields = Fields::default();
        loop {
            take(&mut rest, |character| character.is_ascii_whitespace() || character == ',');
            match rest.bytes().next() {
                None => return Some(fields),
                Some(b'0'..=b'9') => fields.number(&mut rest, to)?,
                Some(b'a'..=b'z') => fields.word(&mut rest, to)?,
                Some(b'+' | b'-') => set(&mut fields.zone, Cow::Owned(offset(&mut rest)?))?,
                Some(_) => return None,
            }
        }
    }

    fn date_parts(&self) -> usize {
        self.numbers.len() + usize::from(self.month.is_some())
    }

    fn number(&mut self, rest: &mut &'t str, to: SqlType) -> Option<()> {
        let mut after = *rest;
        let number = take(&mut after, |character| character.is_ascii_digit());
        let is_time = self.date_parts() == 3 || to == SqlType::Time && !after.starts_with(['-', '/']);
        match after.chars().next() {
            next if is_time || next == Some(':') => {
                let text = take(rest, |character| matches!(character, '0'..='9' | ':' | '.'));
                let time = match (number.len(), text.len()) {
                    _ if next == Some(':') => clock(text)?,
                    (4, 4) => [digits(&text[..2])?, digits(&text[2..])?, 0],
                    (6, _) => [digits(&text[..2])?, digits(&text[2..4])?, seconds(&text[4..])?],
                    _ => return None,
                };
                return set(&mut self.time, time);
            }
            Some(separator @ ('-' | '/' | '.')) => {
                let has_name = after[1..].starts_with(char::is_alphabetic);
                return self.date(take(rest, |character| {
                    character == separator
                        || character.is_ascii_digit()
                        || has_name && character.is_ascii_alphabetic()
                }));
            }
            _ => match (number.len(), self.date_parts()) {
                (8, 0) => self.numbers = vec![&number[..4], &number[4..6], &number[6..]],
                (6, 0) => self.numbers = vec![&number[2..4], &number[4..], &number[..2]],
                (..6, _) => self.numbers.push(number),
                _ => return None,
            },
        }

        *rest = after;
        Some(())
    }

    /// Reads a complete date with separators.
    fn date(&mut self, text: &'t str) -> Option<()> {
        let is_first = self.date_parts() == 0 && self.time.is_none();
        for part in text.split(['-', '/', '.']) {
            match digits(part) {
                Some(_) => self.numbers.push(part),
                None => set(&mut self.month, position(&MONTHS, part)?)?,
            }
        }

        (is_first && self.date_parts() == 3).then_some(())
    }

    fn word(&mut self, rest: &mut &'t str, to: SqlType) -> Option<()> {
        let mut after = *rest;
        let word = take(&mut after, |character| character.is_ascii_alphabetic());
        let is_in_name = |character: char| character.is_ascii_alphanumeric() || "+-/_.:".contains(character);
        match (word, position(&MONTHS, word)) {
            (_, Some(_)) if after.starts_with(['-', '/', '.']) => return self.date(take(rest, is_in_name)),
            // A month name cannot follow both numbers.
            (_, Some(month)) if self.numbers.len() < 2 => set(&mut self.month, month)?,
            ("t", _) if self.date_parts() == if to == SqlType::Time { 0 } else { 3 } => {
                after.bytes().next().filter(u8::is_ascii_digit)?;
            }
            ("am" | "pm", _) if !after.starts_with('-') => set(&mut self.is_pm, word == "pm")?,
            ("ad" | "bc", _) => set(&mut self.is_bc, word == "bc")?,
            _ if word == "at" || position(&WEEKDAYS, word).is_some() => {}
            _ => return set(&mut self.zone, find_zone(take(rest, is_in_name)).ok()?),
        }

        *rest = after;
        Some(())
    }

    /// Returns the year, month and day, or `None` if the date is incomplete.
    fn calendar_date(&self) -> Option<[i64; 3]> {
        let short = |text: &str| if text.len() <= 2 { digits(text) } else { None };
        let (year, month, day) = match (&self.numbers[..], self.month) {
            (&[year, month, day], None) if year.len() > 2 => (year, short(month)?, day),
            (&[month, day, year], None) => (year, short(month)?, day),
            (&[year, day], Some(month)) if year.len() > 2 => (year, month, day),
            (&[day, year], Some(month)) => (year, month, day),
            _ => return None,
        };

        let year = match (digits(year)?, self.is_bc == Some(true)) {
            (number, false) if year.len() <= 2 => 1970 + (number + 30) % 100,
            (0, _) => return None,
            (number, true) => 1 - number,
            (number, false) => number,
        };
        Some([year, month, short(day)?])
    }

    /// Returns the value, or `None` if a required part is missing.
    fn resolve(&self, to: SqlType, zone: &TimeZone) -> Result<Option<i64>> {
        let [hour, minute, micros] = self.time.unwrap_or_default();
        let hour = match self.is_pm {
            Some(_) if hour > 12 => return Err(overflow("hour of the 12-hour clock")),
            Some(true) => hour % 12 + 12,
            Some(false) => hour % 12,
            None => hour,
        };

        let time = make_time(hour, minute, micros)?;
        let date = self.calendar_date().map(|[year, month, day]| make_date(year, month, day)).transpose()?;
        Ok(match (to, date) {
            (SqlType::Time, _) if date.is_some() || self.date_parts() == 0 => self.time.map(|_| time),
            (SqlType::Date, _) | (_, None) => date,
            (SqlType::Timestamp, Some(date)) => {
                Some(checked(to_utc(date + time, self.zone.as_deref().unwrap_or(zone)))?)
            }
            (_, Some(date)) => Some(checked(date + time)?),
        })
    }
}

/// Reads an ISO 8601 offset, which is positive east of Greenwich: `+hh`, `+hhmm` or `+hh:mm[:ss]`.
pub(super) fn offset(rest: &mut &str) -> Option<TimeZone> {
    let sign = if rest.starts_with('-') { -1 } else { 1 };
    *rest = rest.strip_prefix(['+', '-'])?.trim_ascii_start();
    let text = take(rest, |character| matches!(character, '0'..='9' | ':'));
    let offset = match digits(text) {
        Some(number) if text.len() > 2 => make_time(number / 100, number % 100, 0).ok()?,
        _ => parse_offset(text)?,
    };

    if offset < 16 * HOUR { fixed(sign * offset) } else { None }
}
