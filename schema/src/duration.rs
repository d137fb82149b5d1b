//! Durations such as `30d`, `1h30m` and `250ms`, as written in rules, the configuration, the HTTP API and on
//! the command line.

use std::{fmt, time::Duration};

/// The longest unsigned duration (100 years), which keeps timestamp arithmetic in range.
const LENGTH_US_MAX: i64 = 36_500 * 86_400_000_000;

/// Unit suffixes and their lengths in microseconds, longest first.
const UNITS: [(&str, i64); 8] = [
    ("w", 7 * 86_400_000_000),
    ("d", 86_400_000_000),
    ("h", 3_600_000_000),
    ("m", 60_000_000),
    ("s", 1_000_000),
    ("ms", 1_000),
    ("us", 1),
    ("µs", 1),
];

/// Unsupported unit spellings and the replacement to suggest for each.
const SUGGESTIONS: [(&str, &str); 21] = [
    ("week", "w"),
    ("weeks", "w"),
    ("day", "d"),
    ("days", "d"),
    ("hour", "h"),
    ("hours", "h"),
    ("hr", "h"),
    ("hrs", "h"),
    ("minute", "m"),
    ("minutes", "m"),
    ("min", "m"),
    ("mins", "m"),
    ("second", "s"),
    ("seconds", "s"),
    ("sec", "s"),
    ("secs", "s"),
    ("millisecond", "ms"),
    ("milliseconds", "ms"),
    ("month", "30d"),
    ("months", "30d"),
    ("year", "365d"),
];

/// An invalid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error(r#"invalid duration "{0}"; use a value such as "500ms", "30s", "10m", "1h", "30d" or "2w""#)]
    Malformed(String),
    #[error(r#"invalid duration "{text}"; did you mean "{suggestion}"?"#)]
    MisspelledUnit { text: String, suggestion: String },
    #[error(r#"invalid duration "{text}": months and years vary in length; use days, as in "{days}""#)]
    CalendarUnit { text: String, days: &'static str },
    #[error(r#"duration "{0}" is out of range"#)]
    Overflow(String),
    #[error(r#"invalid duration "{0}"; use a value from 0s to 100 years"#)]
    OutOfBounds(String),
}

/// Parses a duration from zero to 100 years.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    parse_us(text).map(|length_us| Duration::from_micros(length_us.unsigned_abs()))
}

/// Parses a duration from zero to 100 years into microseconds.
pub fn parse_us(text: &str) -> Result<i64, DurationError> {
    match parse_signed_us(text)? {
        length_us @ 0..=LENGTH_US_MAX => Ok(length_us),
        _ => Err(DurationError::OutOfBounds(text.to_string())),
    }
}

/// Parses a duration of any sign and length into microseconds, as CEL's `duration()` does.
pub fn parse_signed_us(text: &str) -> Result<i64, DurationError> {
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let too_long = || DurationError::Overflow(text.to_string());
    let mut total = 0_i64;

    loop {
        let digits = rest
            .find(|character: char| !character.is_ascii_digit() && character != '.')
            .unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let unit_end = after.find(|character: char| character.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        let known = UNITS.iter().find(|(name, _)| *name == unit);
        let Some((_, unit_us)) = known else {
            return Err(syntax_error(text, number, unit));
        };

        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if fraction.contains('.') || whole.is_empty() {
            return Err(syntax_error(text, number, unit));
        }

        let whole: i64 = whole.parse().map_err(|_| too_long())?;
        let mut part = whole.checked_mul(*unit_us).ok_or_else(too_long)?;
        let mut digit_us = *unit_us;
        for digit in fraction.bytes() {
            digit_us /= 10;
            part = part.checked_add(i64::from(digit - b'0') * digit_us).ok_or_else(too_long)?;
        }

        total = total.checked_add(part).ok_or_else(too_long)?;
        if after.is_empty() {
            return Ok(if is_negative { -total } else { total });
        }

        rest = after;
    }
}

fn syntax_error(text: &str, number: &str, unit: &str) -> DurationError {
    let text = text.to_string();
    let number = if number.is_empty() { "1" } else { number };
    let word = unit.trim().to_ascii_lowercase();
    let suggestion = SUGGESTIONS.iter().find(|(name, _)| *name == word).map(|(_, unit)| *unit);

    match suggestion {
        Some(days) if days.len() > 2 => DurationError::CalendarUnit { text, days },
        Some(unit) => DurationError::MisspelledUnit { text, suggestion: format!("{number}{unit}") },
        None => DurationError::Malformed(text),
    }
}

/// Formats a duration such as `1h30m`. The largest unit used is the day.
pub fn write(micros: i64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if micros == 0 {
        return f.write_str("0s");
    }
    if micros < 0 {
        f.write_str("-")?;
    }

    let mut rest = micros.unsigned_abs();
    for (unit, unit_us) in &UNITS[1..7] {
        let unit_us = unit_us.unsigned_abs();
        if rest >= unit_us {
            write!(f, "{}{unit}", rest / unit_us)?;
            rest %= unit_us;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_and_suggests_corrections() {
        for (text, micros) in [
            ("30d", 30 * 86_400_000_000),
            ("1h30m", 5_400_000_000),
            ("250ms", 250_000),
            ("1.5s", 1_500_000),
            ("2w", 14 * 86_400_000_000),
            ("-1s", -1_000_000),
            ("0s", 0),
        ] {
            assert_eq!(parse_signed_us(text), Ok(micros), "{text}");
        }

        for (text, part) in [
            ("1hour", "did you mean \"1h\""),
            ("10 minutes", "did you mean \"10m\""),
            ("day", "did you mean \"1d\""),
            ("1month", "\"30d\""),
            ("1x", "such as \"500ms\""),
            ("", "such as \"500ms\""),
            ("5", "such as \"500ms\""),
            ("d", "invalid duration"),
            ("5é", "invalid duration"),
            ("-1d", "from 0s to 100 years"),
            ("36501d", "from 0s to 100 years"),
            ("1.2.3s", "invalid duration"),
            ("9999999999999999d", "out of range"),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
