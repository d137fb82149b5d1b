//! Duration literals, such as `30d`, `1h30m` and `250ms`.

use std::fmt;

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

/// Parses a duration such as `1h30m` into microseconds.
///
/// # Errors
///
/// Returns a user-facing message if the duration is malformed or out of range.
pub fn parse(text: &str) -> Result<i64, String> {
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let too_long = || format!("duration \"{text}\" is out of range");
    let mut total = 0_i64;
    loop {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let unit_end = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        let known = UNITS.iter().find(|(name, _)| *name == unit);
        let (Some((_, unit_us)), false) = (known, number.is_empty()) else {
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

fn syntax_error(text: &str, number: &str, unit: &str) -> String {
    let number = if number.is_empty() { "1" } else { number };
    let word = unit.trim().to_ascii_lowercase();
    let suggestion = SUGGESTIONS.iter().find(|(name, _)| *name == word).map(|(_, unit)| *unit);
    match suggestion {
        Some(unit) if unit.len() > 2 => {
            format!(
                "invalid duration \"{text}\": months and years vary in length; use days, as in \"{unit}\""
            )
        }
        Some(unit) => format!("invalid duration \"{text}\"; did you mean \"{number}{unit}\"?"),
        None => format!(
            "invalid duration \"{text}\"; use a value such as \"500ms\", \"30s\", \"10m\", \"1h\", \
             \"30d\" or \"2w\""
        ),
    }
}

/// Formats a duration such as `1h30m`. The largest unit used is the day.
pub(crate) fn write(micros: i64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
            assert_eq!(parse(text), Ok(micros), "{text}");
        }
        for (text, part) in [
            ("1hour", "did you mean \"1h\""),
            ("10 minutes", "did you mean \"10m\""),
            ("day", "did you mean \"1d\""),
            ("1month", "\"30d\""),
            ("1x", "such as \"500ms\""),
            ("", "such as \"500ms\""),
            ("5", "such as \"500ms\""),
            ("1.2.3s", "invalid duration"),
            ("9999999999999999d", "out of range"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(part), "{error}");
        }
    }
}
