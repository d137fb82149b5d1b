//! VoltDB's timestamp functions and intervals. Calculations use UTC unless a time zone is given.

use super::{Entry, MeteredEntry, text::text};
use crate::{Datum, Interval, SqlError, cast::scale, error::Result};
use tollgate_schema::{
    catalog::TimeUnit,
    expression::{
        DatePart,
        scalar::{since_epoch, to_timestamp},
        time_window::{add_units, time_window, truncate, unit_length},
    },
    timestamp::{MICROS_PER_DAY, MICROS_PER_SECOND, date_of},
    types::Type,
    value::{ArithmeticError, Decimal},
};

pub(super) const ENTRIES: &[Entry] = &[
    ("truncate", "unit, timestamp -> timestamp", truncate_to_unit),
    ("time_window", "unit, bigint, timestamp, unit? -> timestamp", |args| {
        let count = u32::try_from(args[1].integer()).ok().filter(|count| *count > 0);
        let count =
            count.ok_or_else(|| SqlError::value("TIME_WINDOW size must be between 1 and 4294967295"))?;
        let is_end = args.get(3).is_some_and(|word| word_of(word).0 == "end");
        checked_timestamp(Some(time_window(unit(&args[0])?, count, args[2].integer(), is_end)))
    }),
    ("dateadd", "unit, bigint, timestamp -> timestamp", |args| {
        checked_timestamp(add_units(unit(&args[0])?, args[1].integer(), args[2].integer()))
    }),
    ("datediff", "unit, timestamp, timestamp -> bigint", |args| {
        let unit = unit(&args[0])?;
        let from = truncate(unit, valid_micros(&args[1])?);
        let to = truncate(unit, valid_micros(&args[2])?);
        let Interval { months, micros, .. } = unit_interval(unit);

        let difference = if months > 0 {
            (date_of(to).to_months() - date_of(from).to_months()) / i64::from(months)
        } else {
            (to - from) / micros
        };
        Ok(difference.into())
    }),
    ("since_epoch", "unit, timestamp -> bigint", |args| {
        Ok(since_epoch(args[1].integer(), fixed_us(&args[0])?).into())
    }),
    ("from_unixtime", "bigint -> timestamp", |args| {
        checked_timestamp(to_timestamp(args[0].integer(), MICROS_PER_SECOND))
    }),
    ("_extract_integer", "unit, timestamp -> integer", |args| extract(&args[0], &args[1])),
    ("_extract_decimal", "unit, timestamp -> decimal", |args| extract(&args[0], &args[1])),
    ("_extract_integer", "unit, interval -> bigint", |args| {
        extract_from_interval(&args[0], args[1].interval())
    }),
    ("_extract_decimal", "unit, interval -> decimal", |args| {
        extract_from_interval(&args[0], args[1].interval())
    }),
    ("year", "timestamp -> integer", |args| part(DatePart::Year, &args[0])),
    ("quarter", "timestamp -> integer", |args| part(DatePart::Quarter, &args[0])),
    ("month", "timestamp -> integer", |args| part(DatePart::Month, &args[0])),
    ("week weekofyear week_of_year", "timestamp -> integer", |args| part(DatePart::Week, &args[0])),
    ("day dayofmonth day_of_month", "timestamp -> integer", |args| part(DatePart::Day, &args[0])),
    ("dayofweek day_of_week", "timestamp -> integer", |args| part(DatePart::DayOfWeek, &args[0])),
    ("dayofyear day_of_year", "timestamp -> integer", |args| part(DatePart::DayOfYear, &args[0])),
    ("weekday", "timestamp -> integer", |args| part(DatePart::Weekday, &args[0])),
    ("hour", "timestamp -> integer", |args| part(DatePart::Hour, &args[0])),
    ("minute", "timestamp -> integer", |args| part(DatePart::Minute, &args[0])),
    ("second", "timestamp -> decimal", |args| part(DatePart::Second, &args[0])),
    ("min_valid_timestamp", "-> timestamp", |_| Ok(Datum::Timestamp(FIRST_US))),
    ("max_valid_timestamp", "-> timestamp", |_| Ok(Datum::Timestamp(LAST_US))),
    ("is_valid_timestamp", "timestamp -> boolean", |args| Ok(valid_micros(&args[0]).is_ok().into())),
];

/// The cost of loading the rules of a time zone.
const ZONE_STEPS: usize = 1_024;

pub(super) const METERED: &[MeteredEntry] =
    &[("format_timestamp", "timestamp, text -> text", |args, budget| {
        budget.spend(ZONE_STEPS)?;
        text(&in_zone(&args[0], args[1].as_str())?.to_string())
    })];

/// Start of VoltDB's valid timestamp range, which covers the years 1583 to 9999.
const FIRST_US: i64 = -12_212_553_600_000_000;
const LAST_US: i64 = 253_402_300_799_999_999;

/// A time keyword: its space-separated spellings, and its meaning as a unit and as a date part.
type Word = (&'static str, Option<TimeUnit>, Option<DatePart>);

/// The time units and date parts of VoltDB's functions.
pub const UNITS: &[Word] = &[
    ("year years y", Some(TimeUnit::Year), Some(DatePart::Year)),
    ("quarter quarters", Some(TimeUnit::Quarter), Some(DatePart::Quarter)),
    ("month months mon mons", Some(TimeUnit::Month), Some(DatePart::Month)),
    ("week weeks w week_of_year", Some(TimeUnit::Week), Some(DatePart::Week)),
    ("day days d day_of_month dayofmonth", Some(TimeUnit::Day), Some(DatePart::Day)),
    ("hour hours h hr hrs", Some(TimeUnit::Hour), Some(DatePart::Hour)),
    ("minute minutes m min mins", Some(TimeUnit::Minute), Some(DatePart::Minute)),
    ("second seconds s sec secs", Some(TimeUnit::Second), Some(DatePart::Second)),
    ("millisecond milliseconds millis ms", Some(TimeUnit::Millisecond), None),
    ("microsecond microseconds micros us", Some(TimeUnit::Microsecond), None),
    ("day_of_week dayofweek", None, Some(DatePart::DayOfWeek)),
    ("day_of_year dayofyear doy", None, Some(DatePart::DayOfYear)),
    ("weekday", None, Some(DatePart::Weekday)),
    ("dow", None, None),
    ("isodow", None, None),
    ("epoch", None, None),
    ("start", None, None),
    ("end", None, None),
];

/// Returns the index of `word` in [`UNITS`].
pub fn find_unit(word: &str) -> Result<usize> {
    let found = UNITS.iter().position(|known| known.0.split(' ').any(|name| name.eq_ignore_ascii_case(word)));
    found.ok_or_else(|| {
        SqlError::syntax(format!("unknown time unit {word:.40}; expected a unit such as SECOND, HOUR or DAY"))
    })
}

/// Returns whether EXTRACT has a fractional result for `UNITS[position]`.
pub fn has_fraction(position: usize) -> bool {
    UNITS[position].0 == "epoch" || UNITS[position].2 == Some(DatePart::Second)
}

fn word_of(position: &Datum) -> &'static Word {
    &UNITS[position.integer() as usize]
}

fn unsupported_unit(position: &Datum) -> SqlError {
    let name = word_of(position).0.split(' ').next().unwrap_or_default();
    SqlError::value(format!("time unit {} is not supported by this function", name.to_uppercase()))
}

fn unit(position: &Datum) -> Result<TimeUnit> {
    word_of(position).1.ok_or_else(|| unsupported_unit(position))
}

/// Returns the length of a unit in microseconds. Fails for variable-length units such as MONTH.
fn fixed_us(position: &Datum) -> Result<i64> {
    let micros = unit_interval(unit(position)?).micros;
    if micros > 0 { Ok(micros) } else { Err(unsupported_unit(position)) }
}

pub(super) fn truncate_to_unit(arguments: &[Datum]) -> Result<Datum> {
    checked_timestamp(Some(truncate(unit(&arguments[0])?, arguments[1].integer())))
}

pub(super) fn units_to_timestamp(arguments: &[Datum]) -> Result<Datum> {
    checked_timestamp(to_timestamp(arguments[1].integer(), fixed_us(&arguments[0])?))
}

fn unit_interval(unit: TimeUnit) -> Interval {
    let (months, micros) = unit_length(unit);
    Interval { months, days: 0, micros }
}

fn too_large() -> SqlError {
    ArithmeticError::TooLarge(Type::Timestamp).into()
}

/// Converts the result of checked arithmetic to a timestamp. `None` becomes an overflow error.
pub(crate) fn checked_timestamp(micros: Option<i64>) -> Result<Datum> {
    micros.filter(|micros| *micros != i64::MIN).map(Datum::Timestamp).ok_or_else(too_large)
}

fn valid_micros(value: &Datum) -> Result<i64> {
    match value.integer() {
        micros @ FIRST_US..=LAST_US => Ok(micros),
        _ => Err(SqlError::value("timestamp is out of range; the year must be between 1583 and 9999")),
    }
}

/// Adds an interval to a timestamp. When adding months, the day is clamped to the end of the month.
pub(crate) fn add(mut micros: i64, interval: Interval) -> Result<Datum> {
    if interval.months != 0 {
        let start = valid_micros(&Datum::Timestamp(micros))?;
        micros = add_units(TimeUnit::Month, interval.months.into(), start).ok_or_else(too_large)?;
    }

    let sum = checked_timestamp(micros.checked_add(interval.micros))?;
    valid_micros(&sum)?;
    Ok(sum)
}

fn part(part: DatePart, value: &Datum) -> Result<Datum> {
    Ok(Datum::from(&part.extract(value.integer())))
}

fn seconds(micros: i128) -> Datum {
    Datum::from(Decimal(micros * 1_000_000))
}

fn extract(word: &Datum, value: &Datum) -> Result<Datum> {
    match word_of(word) {
        (_, _, Some(date_part)) => part(*date_part, value),
        ("dow", ..) => Ok((part(DatePart::DayOfWeek, value)?.integer() - 1).into()),
        ("isodow", ..) => Ok((part(DatePart::Weekday, value)?.integer() + 1).into()),
        ("epoch", ..) => Ok(seconds(value.integer().into())),
        _ => Err(unsupported_unit(word)),
    }
}

fn extract_from_interval(word: &Datum, interval: Interval) -> Result<Datum> {
    let Interval { months, micros, .. } = interval;
    Ok(match word_of(word) {
        ("epoch", ..) => seconds(interval.length_us()),
        (_, Some(TimeUnit::Year), _) => i64::from(months / 12).into(),
        (_, Some(TimeUnit::Month), _) => i64::from(months % 12).into(),
        (_, Some(TimeUnit::Day), _) => (micros / MICROS_PER_DAY).into(),
        (_, Some(TimeUnit::Hour), _) => (micros / MICROS_PER_SECOND / 3_600 % 24).into(),
        (_, Some(TimeUnit::Minute), _) => (micros / MICROS_PER_SECOND / 60 % 60).into(),
        (_, Some(TimeUnit::Second), _) => seconds((micros % (60 * MICROS_PER_SECOND)).into()),
        _ => return Err(unsupported_unit(word)),
    })
}

/// Converts a timestamp to local time. `zone` is a name such as `Europe/Vienna` or an offset such as
/// `+02:00`.
fn in_zone(at: &Datum, zone: &str) -> Result<Datum> {
    let unknown = || {
        SqlError::value(format!(
            "unknown time zone '{zone:.40}'; expected a name such as Europe/Vienna or an offset such as \
             +02:00"
        ))
    };

    let micros = valid_micros(at)?;
    if zone.starts_with(['+', '-']) {
        let offset =
            parse_time_us(zone).filter(|offset| offset.abs() < MICROS_PER_DAY).ok_or_else(unknown)?;
        return checked_timestamp(Some(micros + offset));
    }

    let zone = jiff::tz::TimeZoneDatabase::bundled().get(zone).map_err(|_| unknown())?;
    let offset = zone.to_offset(jiff::Timestamp::from_microsecond(micros).map_err(|_| too_large())?);
    checked_timestamp(Some(micros + i64::from(offset.seconds()) * MICROS_PER_SECOND))
}

/// Parses `[-]hh:mm[:ss.f]` into microseconds.
fn parse_time_us(text: &str) -> Option<i64> {
    let parts = text.trim_start_matches(['+', '-']).split(':').map(|part| part.parse::<f64>().ok());
    let (hours, minutes, seconds) = match parts.collect::<Option<Vec<f64>>>()?[..] {
        [hours, minutes] => (hours, minutes, 0.0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };

    let micros = (((hours * 60.0 + minutes) * 60.0 + seconds) * 1e6).round();
    (micros.abs() < 9e18).then_some(if text.starts_with('-') { -micros } else { micros } as i64)
}

/// Parses an interval such as `1 hour 30 minutes`, `5m` or `2 days 04:05:06`. The default unit is seconds.
pub(crate) fn parse_interval(text: &str) -> Result<Interval> {
    let read = || {
        let mut sum = Interval::default();
        let mut words = text.split_whitespace().peekable();
        words.peek()?;
        while let Some(word) = words.next() {
            let part = if word.contains(':') {
                Interval::from_micros(parse_time_us(word)?)
            } else {
                let (count, name) = word.split_at(word.find(char::is_alphabetic).unwrap_or(word.len()));
                let name = if name.is_empty() { words.next().unwrap_or("second") } else { name };
                scale(unit_interval(UNITS[find_unit(name).ok()?].1?), count.parse().ok()?)?
            };
            sum = sum.plus(part).ok()?;
        }

        Some(sum)
    };

    read().ok_or_else(|| {
        SqlError::value(format!(
            "invalid input for type INTERVAL: '{text:.40}'; expected a value such as '1 hour 30 minutes'"
        ))
    })
}
