//! Parses timestamps given on the command line.

use anyhow::{Context, Result};
use tollgate_schema::{duration, value::timestamp::ParsedTimestamp};

/// Parses an RFC 3339 timestamp or a relative time such as `5m ago` into Unix microseconds.
pub(super) fn parse(text: &str, now_us: i64) -> Result<i64> {
    let text = text.trim();
    if let Some(ago) = text.strip_suffix("ago") {
        return Ok(now_us - duration::parse_us(&ago.replace(' ', ""))?);
    }

    let invalid = || {
        format!(
            "invalid timestamp {text:?}; expected a value such as 2026-12-17T14:02:11Z, \
             2026-12-17T15:02:11+01:00 or `5m ago`"
        )
    };

    // A timestamp without a time zone would be ambiguous.
    let timestamp = ParsedTimestamp::parse(text).filter(|timestamp| timestamp.has_zone());
    timestamp.map(ParsedTimestamp::utc_us).with_context(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timestamps() {
        let now_us = 1_800_000_000_000_000;
        let check = |text: &str, expected: i64| assert_eq!(parse(text, now_us).unwrap(), expected, "{text}");
        check("1970-01-01T00:00:01Z", 1_000_000);
        check("2024-02-29 12:00:00.123456Z", 1_709_208_000_123_456);
        check("2024-02-29T13:30:00+01:30", 1_709_208_000_000_000);
        check("2024-02-29T04:00:00-08:00", 1_709_208_000_000_000);
        check("5m ago", now_us - 300_000_000);
        check("1h30m ago", now_us - 5_400_000_000);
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
