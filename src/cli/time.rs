//! Parses timestamps and durations given on the command line.

use std::time::Duration;
use tollgate_schema::value::timestamp::ParsedTimestamp;

/// Maximum duration (100 years), which keeps timestamp arithmetic in range.
const SECONDS_MAX: u64 = 100 * 366 * 86_400;

/// Parses an integer with a unit, such as `30s`, `5m`, `12h` or `7d`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let split = text.len() - text.chars().next_back().map_or(0, char::len_utf8);
    let (number, unit) = text.split_at(split);
    let unit_s = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86_400,
        _ => return Err(format!("invalid duration {text:?}; expected a value such as 30s, 5m, 12h or 7d")),
    };
    let number: u64 =
        number.trim().parse().map_err(|_| format!("{number:?} is not a non-negative integer"))?;
    let seconds = number.checked_mul(unit_s).filter(|&seconds| seconds <= SECONDS_MAX);
    seconds.map(Duration::from_secs).ok_or_else(|| format!("{text} exceeds the maximum of 100 years"))
}

/// Parses an RFC 3339 timestamp or a relative time such as `5m ago` into Unix microseconds.
pub(super) fn parse(text: &str, now_us: i64) -> Result<i64, String> {
    let text = text.trim();
    if let Some(ago) = text.strip_suffix("ago") {
        return Ok(now_us - duration(ago.trim_end())?.as_micros() as i64);
    }
    let invalid = || {
        format!(
            "invalid timestamp {text:?}; expected a value such as 2026-12-17T14:02:11Z, \
             2026-12-17T15:02:11+01:00 or `5m ago`"
        )
    };
    // A timestamp without a time zone would be ambiguous.
    let timestamp = ParsedTimestamp::parse(text).filter(|timestamp| timestamp.has_zone());
    timestamp.map(ParsedTimestamp::utc_us).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        for (text, seconds) in [("30s", 30), ("5m", 300), ("12h", 43_200), ("7d", 604_800), ("0d", 0)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)));
        }
        for invalid in ["", "7", "d", "-1d", "1.5h", "7 days", "99999999999999d", "5é"] {
            assert!(duration(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn parses_timestamps() {
        let now_us = 1_800_000_000_000_000;
        let check = |text: &str, expected: i64| assert_eq!(parse(text, now_us), Ok(expected), "{text}");
        check("1970-01-01T00:00:01Z", 1_000_000);
        check("2024-02-29 12:00:00.123456Z", 1_709_208_000_123_456);
        check("2024-02-29T13:30:00+01:30", 1_709_208_000_000_000);
        check("2024-02-29T04:00:00-08:00", 1_709_208_000_000_000);
        check("5m ago", now_us - 300_000_000);
        check("5 m ago", now_us - 300_000_000);
        for invalid in [
            "",
            "2024-02-29T12:00:00",
            "2024-02-30T12:00:00Z",
            "ago",
            "yesterday",
            "é",
            "2024-02-29T12:00:00+1:00",
            "2024-02-29T12:00:00ZZ",
            "2024-02-29T12:00:00Z+01:00",
        ] {
            assert!(parse(invalid, now_us).is_err(), "{invalid}");
        }
    }
}
