//! Parsing, formatting and calendar arithmetic for TIMESTAMP values. A timestamp is a number of microseconds
//! since the Unix epoch, and dates use the proleptic Gregorian calendar in UTC.

use jiff::{
    civil,
    fmt::temporal::{DateTimeParser, Pieces},
    tz::TimeZoneDatabase,
};
use std::fmt::{self, Write as _};

pub const MICROS_PER_SECOND: i64 = 1_000_000;
pub const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;

/// The calendar repeats after an era of 400 years.
const DAYS_PER_ERA: i64 = 146_097;

/// A calendar date. Unlike jiff's dates, which end at the year 9999, it covers the full TIMESTAMP range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Date {
    pub year: i32,
    /// The month, from 1 to 12.
    pub month: u32,
    /// The day of the month, starting at 1.
    pub day: u32,
}

impl Date {
    /// Converts a number of days since 1970-01-01 to a date. Supports the full TIMESTAMP range.
    pub fn from_days(days: i64) -> Date {
        // Count 400-year eras from 0000-03-01, so that each leap day falls at the end of a year.
        let days = days + 719_468;
        let era = days.div_euclid(DAYS_PER_ERA);
        let day_of_era = days.rem_euclid(DAYS_PER_ERA);
        let year_of_era =
            (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);

        let shifted_month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
        let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
        let year = year_of_era + era * 400 + i64::from(month <= 2);

        Date { year: year as i32, month: month as u32, day: day as u32 }
    }

    /// Returns the number of days since 1970-01-01.
    pub fn to_days(self) -> i64 {
        let year = i64::from(self.year) - i64::from(self.month <= 2);
        let era = year.div_euclid(400);
        let year_of_era = year.rem_euclid(400);
        let month = i64::from(self.month);
        let shifted_month = if month > 2 { month - 3 } else { month + 9 };
        let day_of_year = (153 * shifted_month + 2) / 5 + i64::from(self.day) - 1;
        let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;

        era * DAYS_PER_ERA + day_of_era - 719_468
    }

    /// Returns the number of months since January 1970.
    pub fn to_months(self) -> i64 {
        (i64::from(self.year) - 1970) * 12 + i64::from(self.month) - 1
    }

    /// Returns the first day of a month, counted from January 1970.
    pub fn from_months(months: i32) -> Date {
        Date { year: 1970 + months.div_euclid(12), month: months.rem_euclid(12) as u32 + 1, day: 1 }
    }

    /// Returns the number of days since January 1 of the same year.
    pub fn days_since_new_year(self) -> i64 {
        self.to_days() - Date { month: 1, day: 1, ..self }.to_days()
    }
}

/// Returns the weekday of a day counted from 1970-01-01, a Thursday. Monday is 0.
#[inline]
pub fn days_since_monday(days: i64) -> i64 {
    (days + 3).rem_euclid(7)
}

/// Returns the weekday of a day counted from 1970-01-01. Sunday is 0.
#[inline]
pub fn days_since_sunday(days: i64) -> i64 {
    days_since_monday(days + 1)
}

/// Returns the UTC date of a timestamp.
pub fn date_of(timestamp_us: i64) -> Date {
    Date::from_days(timestamp_us.div_euclid(MICROS_PER_DAY))
}

/// A wrapper that formats a timestamp as VoltDB does: `yyyy-MM-dd hh:mm:ss.ffffff`.
#[derive(Clone, Copy, Debug)]
pub struct Display(pub i64);

impl fmt::Display for Display {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date { year, month, day } = date_of(self.0);
        let micros = self.0.rem_euclid(MICROS_PER_DAY);
        let seconds = micros / MICROS_PER_SECOND;
        let hour = seconds / 3600;
        let minute = seconds / 60 % 60;
        let second = seconds % 60;
        let fraction = micros % MICROS_PER_SECOND;

        // Every policy response contains a timestamp, and zero-padding with `write!` is slow.
        let mut text = *b"-00-00 00:00:00.000000";
        let parts =
            [(3, month.into()), (6, day.into()), (9, hour), (12, minute), (15, second), (22, fraction)];
        for (mut end, mut number) in parts {
            while number > 0_i64 {
                end -= 1;
                text[end] = b'0' + (number % 10) as u8;
                number /= 10;
            }
        }

        write!(f, "{year:04}")?;
        f.write_str(str::from_utf8(&text).expect("digits are ASCII"))
    }
}

/// Formats a timestamp as `2026-03-02T10:00:00.000000Z`.
pub fn iso(micros: i64) -> String {
    let mut text = String::with_capacity(32);
    write!(text, "{}Z", Display(micros)).expect("writing to a String cannot fail");
    let space = text.len() - " 10:00:00.000000Z".len();
    text.replace_range(space..=space, "T");
    text
}

/// Parses like [`parse_iso8601`], but accepts only VoltDB's format, `YYYY-MM-DD[ hh:mm:ss[.ffffff]]`, with an
/// optional `T` separator and trailing `Z`. The keys of stored rows depend on exactly what this accepts.
pub fn parse_timestamp(text: &str) -> Option<i64> {
    // A digit is the maximum for its position. Only zeros can follow the microseconds.
    let limits = b"9999-99-99T99:99:59.999999".iter().chain(std::iter::repeat(&b'0'));
    let local = text.strip_suffix('Z').unwrap_or(text);
    let fits = local.bytes().zip(limits).all(|(byte, &limit)| match limit {
        b'0'..=b'9' => (b'0'..=limit).contains(&byte),
        b'T' => matches!(byte, b'T' | b' '),
        _ => byte == limit,
    });

    if fits && matches!(local.len(), 10 | 19..) { parse_iso8601(text) } else { None }
}

/// Parses like [`parse_iso8601`], but also accepts the negative and long years that [`Display`] prints.
pub fn parse_any_year(text: &str) -> Option<i64> {
    const YEAR_DIGITS_MAX: usize = 6;
    const YEARS_PER_ERA: i64 = 400;

    if let Some(micros) = parse_iso8601(text) {
        return Some(micros);
    }

    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text),
    };
    let year_digits = digits.bytes().take_while(u8::is_ascii_digit).count();
    if !(1..=YEAR_DIGITS_MAX).contains(&year_digits) || (!negative && year_digits <= 4) {
        return None;
    }

    // The calendar repeats every 400 years. Parse the text with the equivalent year between 2000 and 2399,
    // then shift the result by whole 400-year eras.
    let year: i64 = digits[..year_digits].parse().ok()?;
    let year = if negative { -year } else { year };
    let equivalent = 2000 + year.rem_euclid(YEARS_PER_ERA);
    let eras = (year - equivalent) / YEARS_PER_ERA;

    let within = parse_timestamp(&format!("{equivalent:04}{}", &digits[year_digits..]))?;
    let micros = i128::from(within) + i128::from(eras) * i128::from(DAYS_PER_ERA * MICROS_PER_DAY);
    i64::try_from(micros).ok()
}

/// Parses an ISO 8601, RFC 3339 or RFC 9557 date or timestamp into microseconds since the Unix epoch. The
/// default time zone is UTC, and sub-microsecond digits are truncated.
pub fn parse_iso8601(text: &str) -> Option<i64> {
    ParsedTimestamp::parse(text).map(ParsedTimestamp::utc_us)
}

/// A timestamp parsed from text.
#[derive(Clone, Copy, Debug)]
pub struct ParsedTimestamp {
    utc_us: i64,
    has_zone: bool,
}

impl ParsedTimestamp {
    /// Parses the formats of [`parse_iso8601`]. Returns `None` if the text is malformed, or if its UTC offset
    /// contradicts its time zone.
    pub fn parse(text: &str) -> Option<ParsedTimestamp> {
        // Clients send microseconds as text, so `20240229` must not be read as a date.
        if text.parse::<i64>().is_ok() {
            return None;
        }
        Self::parse_standard(text).or_else(|| Self::parse_standard(&normalize(text)?))
    }

    fn parse_standard(text: &str) -> Option<ParsedTimestamp> {
        const EPOCH: civil::DateTime = civil::date(1970, 1, 1).at(0, 0, 0, 0);

        let pieces = Pieces::parse(text).ok()?;
        let (local, offset) = if pieces.time_zone_annotation().is_some() {
            let zoned =
                DateTimeParser::new().parse_zoned_datetime_with(&TimeZoneDatabase::bundled(), text).ok()?;
            (zoned.datetime(), Some(zoned.offset()))
        } else {
            (pieces.date().to_datetime(pieces.time().unwrap_or_default()), pieces.to_numeric_offset())
        };

        // `jiff::Timestamp` cannot represent 9999-12-31, a common value for "never".
        let elapsed = local.duration_since(EPOCH);
        let local_us =
            elapsed.as_secs() * MICROS_PER_SECOND + i64::from(elapsed.subsec_nanos().div_euclid(1000));
        let offset_us = offset.map_or(0, |offset| i64::from(offset.seconds()) * MICROS_PER_SECOND);
        (offset_us.abs() < MICROS_PER_DAY)
            .then_some(ParsedTimestamp { utc_us: local_us - offset_us, has_zone: offset.is_some() })
    }

    /// Returns whether the text specified `Z`, a UTC offset or a time zone.
    pub fn has_zone(self) -> bool {
        self.has_zone
    }

    /// Returns microseconds since the Unix epoch, assuming UTC if the text had no offset.
    pub fn utc_us(self) -> i64 {
        self.utc_us
    }
}

/// Rewrites two forms that jiff rejects: a date followed by `Z`, and more than nine fractional digits.
fn normalize(text: &str) -> Option<String> {
    if let Some((date, "Z")) = text.split_at_checked(10) {
        return Some(format!("{date}T00:00Z"));
    }

    let (seconds, fraction) = text.split_once('.')?;
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
    (digits > 9).then(|| format!("{seconds}.{}{}", &fraction[..9], &fraction[digits..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_and_formats() {
        let check = |text: &str, expected: Option<i64>| assert_eq!(parse_timestamp(text), expected, "{text}");
        check("1970-01-01", Some(0));
        check("1970-01-01Z", Some(0));
        check("9999-12-31 23:59:59.999999000000", Some(253_402_300_799_999_999));
        check("1970-01-01 00:00:00.000001", Some(1));
        check("1969-12-31 23:59:59.9", Some(-100_000));
        check("2024-02-29T12:00:00", Some(1_709_208_000 * MICROS_PER_SECOND));
        check("2024-02-29T12:00:00Z", Some(1_709_208_000 * MICROS_PER_SECOND));
        check("2024-02-29 12:00:00.123456000", Some(1_709_208_000_123_456));

        for invalid in [
            "",
            "2023-02-29",
            "2024-13-01",
            "2024-00-01",
            "2024-01-00",
            "2024-01-01 ",
            "2024-01-01 24:00:00",
            "2024-01-01 23:60:00",
            "2024-01-01 23:00:60",
            "2024-01-01 23:00:00.",
            "2024-01-01 23:00:00.1234567",
            "2024-01-01 23:00",
            "2024-01-01 23:00:00+01:00",
            "2024/01/01",
        ] {
            check(invalid, None);
        }

        assert_eq!(Display(1_709_208_000_123_456).to_string(), "2024-02-29 12:00:00.123456");
    }

    #[test]
    fn parses_iso8601_variants() {
        let nine = parse_timestamp("2026-03-02 09:00:00");
        assert!(nine.is_some());
        assert_eq!(parse_iso8601("1969-12-31T23:59:59.9999999Z"), Some(-1));
        assert_eq!(parse_iso8601("2016-12-31T23:59:60Z"), Some(1_483_228_799_000_000));

        for text in [
            "2026-03-02T09:00Z",
            "2026-03-02t09:00:00z",
            "2026-03-02T09:00:00,0",
            "20260302T090000Z",
            "2026-03-02T10:00:00+01:00[Europe/Paris]",
            "2026-03-02T10:00[Europe/Paris]",
            "2026-03-02T09:00Z[Europe/Paris]",
            "2026-03-02T10:00:00.000000999999+01:00",
            "2026-03-02T09:00:00.000000999Z",
            "2026-03-02T10:00:00+01:00",
            "2026-03-02T10:00:00.000+0100",
            "2026-03-02 10:00:00+01",
            "2026-03-02T04:30-04:30",
            "2026-03-01T23:00:00-10:00",
        ] {
            assert_eq!(parse_iso8601(text), nine, "{text}");
            assert_eq!(parse_timestamp(text), None, "{text}");
        }

        for invalid in [
            "+01:00",
            "2026-03-02+01:00",
            "20260302",
            "2026-03-02T10:00:00+05:00[Europe/Paris]",
            "2026-03-02T10:00:00[Europe/Nowhere]",
            "2026-03-02T10:00:00+1",
            "2026-03-02T10:00:00+24:00",
            "2026-03-02T10:00:00Z+01:00",
            "2026-03-02T10:00:00.Z",
            "é-03-02T10:00:00é01:00",
        ] {
            assert_eq!(parse_iso8601(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn formats_extreme_values() {
        assert_eq!(Display(i64::MIN).to_string(), "-290308-12-21 19:59:05.224192");
        assert_eq!(Display(i64::MAX).to_string(), "294247-01-10 04:00:54.775807");
    }

    #[test]
    fn consecutive_days_round_trip() {
        let mut last = Date { year: 1599, month: 12, day: 31 };
        for days in last.to_days() + 1..(Date { year: 2405, month: 1, day: 1 }).to_days() {
            let date = Date::from_days(days);
            assert_eq!(date.to_days(), days);

            let next_day = Date { day: last.day + 1, ..last };
            let next_month = Date { month: last.month + 1, day: 1, ..last };
            let next_year = Date { year: last.year + 1, month: 1, day: 1 };
            assert!([next_day, next_month, next_year].contains(&date), "{last:?} then {date:?}");
            last = date;
        }
    }

    proptest! {
        #[test]
        fn print_and_parse(timestamp_us in parse_timestamp("0000-01-01").unwrap()..parse_timestamp("9999-12-31").unwrap()) {
            prop_assert_eq!(parse_timestamp(&Display(timestamp_us).to_string()), Some(timestamp_us));
        }

        #[test]
        fn arbitrary_strings_do_not_panic(text in "[0-9: .TZ+-]{0,30}|.{0,30}") {
            let _ = parse_iso8601(&text);
        }
    }
}
