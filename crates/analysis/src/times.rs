//! Parses the timestamps that occur in files of past events.

use jiff::fmt::strtime;
use tollgate_schema::value::{
    Decimal,
    decimal::DECIMAL_SCALE,
    timestamp::{Date, MICROS_PER_DAY, MICROS_PER_SECOND, parse_iso8601},
};

/// The years 1980 to 2199 in Unix seconds. The range is narrow enough to determine the unit of a number.
const EPOCH_SECONDS: std::ops::Range<i128> = 315_532_800..7_258_118_400;

/// Formats other than ISO 8601 in which the day cannot be mistaken for the month.
const DATE_FORMATS: [&str; 3] = ["%Y/%m/%d", "%d.%m.%Y", "%Y-%m-%d"];
const TIME_FORMATS: [&str; 5] = [" %H:%M:%S%.f", " %H:%M", "", " %H:%M:%S%.f %z", " %H:%M:%S%.f %:z"];

/// The time format of spreadsheets, which count days from December 30, 1899.
pub const SERIAL_FORMAT: &str = "excel";
const SERIAL_UNIX_EPOCH: f64 = 25_569.0;

/// The serial numbers from March 1900, before which spreadsheets disagree, to the year 9999.
const SERIAL_DAYS: std::ops::Range<f64> = 61.0..2_958_466.0;

/// Parses a timestamp in an unambiguous format, and returns microseconds since the Unix epoch. The default
/// time zone is UTC.
pub fn parse_time(text: &str) -> Option<i64> {
    parse_plain(text.as_bytes()).or_else(|| {
        let text = text.trim().trim_end_matches(" UTC");
        if let Ok(number) = Decimal::parse_rounded(text, DECIMAL_SCALE) {
            return parse_epoch(number);
        }

        let formats = DATE_FORMATS.iter().flat_map(|date| TIME_FORMATS.iter().map(move |time| [*date, time]));
        let mut times = formats.filter_map(|format| parse_with(&format.concat(), text));

        // `%Y` also accepts two digits, as in the ambiguous 03/02/26.
        parse_iso8601(text).or_else(|| times.find(|time_us| *time_us > -200 * 365 * MICROS_PER_DAY))
    })
}

/// Parses a time of day such as `19:30` or `7:30:05 PM`, and returns microseconds since midnight.
pub fn parse_clock(text: &str) -> Option<i64> {
    let formats = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
    let time = formats.iter().find_map(|format| strtime::parse(format, text.trim()).ok()?.to_time().ok())?;
    Some(time.duration_since(jiff::civil::Time::midnight()).as_micros() as i64)
}

/// Parses a timestamp with a `strptime` format or [`SERIAL_FORMAT`].
pub fn parse_with(format: &str, text: &str) -> Option<i64> {
    if format == SERIAL_FORMAT {
        return parse_serial(text);
    }

    let parsed = strtime::parse(format, text.trim()).ok()?;
    let standard = match parsed.to_timestamp() {
        Ok(instant) => instant.to_string(),
        Err(_) => match parsed.iana_time_zone() {
            Some(zone) => format!("{}[{zone}]", parsed.to_datetime().ok()?),
            None => parsed.to_datetime().ok()?.to_string(),
        },
    };

    parse_iso8601(&standard)
}

/// Parses a serial date with a decimal point or comma. Spreadsheets are precise to a millisecond.
fn parse_serial(text: &str) -> Option<i64> {
    let days = text.trim().replace(',', ".").parse().ok().filter(|days| SERIAL_DAYS.contains(days))?;
    let time_ms = (days - SERIAL_UNIX_EPOCH) * (MICROS_PER_DAY / 1000) as f64;
    Some(time_ms.round() as i64 * 1000)
}

/// Parses the most common format, `2026-03-02 10:00:00`. The general parser handles the end of a month.
fn parse_plain(text: &[u8]) -> Option<i64> {
    let text: &[u8; 19] = text.strip_suffix(b"Z").unwrap_or(text).try_into().ok()?;
    let [b'-', b'-', b' ' | b'T', b':', b':'] = [4, 7, 10, 13, 16].map(|offset| text[offset]) else {
        return None;
    };
    let number = |offset: usize, max: u32| {
        let tens = char::from(text[offset]).to_digit(10)?;
        let number = tens * 10 + char::from(text[offset + 1]).to_digit(10)?;
        (number <= max).then_some(number)
    };

    let year = (number(0, 99)? * 100 + number(2, 99)?) as i32;
    let date = Date { year, month: number(5, 12)?, day: number(8, 28)? };
    let seconds = i64::from(number(11, 23)? * 3600 + number(14, 59)? * 60 + number(17, 59)?);

    (date.month > 0 && date.day > 0).then(|| date.to_days() * MICROS_PER_DAY + seconds * MICROS_PER_SECOND)
}

/// Converts seconds, milliseconds, microseconds or nanoseconds since the Unix epoch.
fn parse_epoch(number: Decimal) -> Option<i64> {
    let mut seconds = [1, 1_000, 1_000_000, 1_000_000_000].map(Decimal::from_integer).into_iter();
    let second = seconds.find(|second| EPOCH_SECONDS.contains(&(number.0 / second.0)))?;
    Some((number.0 / (second.0 / i128::from(MICROS_PER_SECOND))) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_formats_give_the_same_time() {
        let expected = Some(1_772_445_600_000_000);
        for text in [
            "2026-03-02 10:00:00",
            "2026-03-02T10:00:00Z",
            "2026-03-02 11:00:00+01",
            "2026-03-02 11:00:00.000 +0100",
            "2026-03-02 10:00:00 UTC",
            "2026/03/02 10:00",
            "02.03.2026 10:00:00",
            "1772445600",
            "1772445600.0",
            "1772445600000",
            "1772445600000000",
            "1772445600000000000",
        ] {
            assert_eq!(parse_time(text), expected, "{text}");
        }

        assert_eq!(parse_with("%m/%d/%Y %I:%M %p", "3/2/2026 10:00 AM"), expected);
        assert_eq!(parse_with(SERIAL_FORMAT, "46083.4166666667"), expected);
        assert_eq!(parse_with(SERIAL_FORMAT, "46083,4166666667"), expected);
        assert_eq!(parse_with(SERIAL_FORMAT, "1772445600"), None);
        assert_eq!(parse_with("%s", "7"), Some(7_000_000));
    }

    #[test]
    fn ambiguous_and_invalid_times_are_rejected() {
        for text in ["03/02/2026", "03/02/26", "20260302", "17", "2026-02-30 10:00:00", "2026-00-02 10:00:00"]
        {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
