//! Time units, and the functions that take one: `extract`, `date_part` and `date_trunc`.

use super::{
    DAY, HOUR, MINUTE, SECOND,
    calendar::{JULIAN_EPOCH, checked, iso_week, make_date, midnight, ordinal},
    zone::{offset_at, to_local, to_utc},
    zone_of,
};
use crate::{Datum, Interval, Numeric, SqlError, SqlType, error::Result};
use jiff::tz::TimeZone;
use tollgate_schema::timestamp::{Date, date_of, days_since_monday, days_since_sunday};

/// A unit of time, in ascending order, or another field that can be extracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    Dow,
    IsoDow,
    Doy,
    IsoYear,
    Julian,
    Epoch,
    Timezone,
    TimezoneHour,
    TimezoneMinute,
}

impl Unit {
    /// Looks up a unit by any of its spellings, ignoring case.
    pub fn named(name: &str) -> Result<Unit> {
        Ok(match name {
            "microsecond" | "microseconds" | "us" | "usec" | "usecs" | "usecond" | "useconds" => {
                Unit::Microsecond
            }
            "millisecond" | "milliseconds" | "ms" | "msec" | "msecs" | "msecond" | "mseconds" => {
                Unit::Millisecond
            }
            "second" | "seconds" | "s" | "sec" | "secs" => Unit::Second,
            "minute" | "minutes" | "m" | "min" | "mins" => Unit::Minute,
            "hour" | "hours" | "h" | "hr" | "hrs" => Unit::Hour,
            "day" | "days" | "d" => Unit::Day,
            "week" | "weeks" | "w" => Unit::Week,
            "month" | "months" | "mon" | "mons" => Unit::Month,
            "quarter" | "qtr" => Unit::Quarter,
            "year" | "years" | "y" | "yr" | "yrs" => Unit::Year,
            "decade" | "decades" | "dec" | "decs" => Unit::Decade,
            "century" | "centuries" | "c" | "cent" => Unit::Century,
            "millennium" | "millenniums" | "millennia" | "mil" | "mils" => Unit::Millennium,
            "dow" => Unit::Dow,
            "isodow" => Unit::IsoDow,
            "doy" => Unit::Doy,
            "isoyear" => Unit::IsoYear,
            "julian" => Unit::Julian,
            "epoch" => Unit::Epoch,
            "timezone" => Unit::Timezone,
            "timezone_hour" => Unit::TimezoneHour,
            "timezone_minute" => Unit::TimezoneMinute,
            _ if name.bytes().any(|byte| byte.is_ascii_uppercase()) => {
                Unit::named(&name.to_ascii_lowercase())?
            }
            _ => return Err(unknown_unit(name)),
        })
    }

    /// Returns the length of the unit, in which one part is nonzero. Returns zero for other fields.
    pub fn length(self) -> Interval {
        let (months, days, micros) = match self {
            Unit::Microsecond => (0, 0, 1),
            Unit::Millisecond => (0, 0, 1_000),
            Unit::Second => (0, 0, SECOND),
            Unit::Minute => (0, 0, MINUTE),
            Unit::Hour => (0, 0, HOUR),
            Unit::Day => (0, 1, 0),
            Unit::Week => (0, 7, 0),
            Unit::Month => (1, 0, 0),
            Unit::Quarter => (3, 0, 0),
            Unit::Year => (12, 0, 0),
            Unit::Decade => (120, 0, 0),
            Unit::Century => (1_200, 0, 0),
            Unit::Millennium => (12_000, 0, 0),
            _ => (0, 0, 0),
        };

        Interval { months, days, micros }
    }

    fn years(self) -> i64 {
        (self.length().months / 12).into()
    }

    fn unsupported(self, sql_type: SqlType) -> SqlError {
        let name = format!("{self:?}").to_lowercase();
        SqlError::coded(
            "0A000",
            format!("unit \"{name}\" is not supported for type {}", sql_type.postgres_name()),
        )
    }
}

fn unknown_unit(name: &str) -> SqlError {
    SqlError::coded(
        "22023",
        format!("unit \"{name:.40}\" not recognized; use a unit such as hour, day or month"),
    )
}

/// Returns a field of a time. The fields for seconds and their fractions are in microseconds.
fn time_field(unit: Unit, micros: i64) -> Option<i64> {
    match unit {
        Unit::Microsecond | Unit::Millisecond | Unit::Second => Some(micros % MINUTE),
        Unit::Minute => Some(micros / MINUTE % 60),
        Unit::Hour => Some(micros / HOUR),
        _ => None,
    }
}

fn date_field(unit: Unit, days: i64) -> Option<i64> {
    let date = Date::from_days(days);
    Some(match unit {
        Unit::Day => date.day.into(),
        Unit::Week => iso_week(days).1,
        Unit::Month => date.month.into(),
        Unit::Quarter => date.month.div_ceil(3).into(),
        Unit::Decade => date.year.div_euclid(10).into(),
        Unit::Year | Unit::Century | Unit::Millennium => ordinal(date.year.into(), unit.years()),
        Unit::Dow => days_since_sunday(days),
        Unit::IsoDow => days_since_monday(days) + 1,
        Unit::Doy => date.days_since_new_year() + 1,
        Unit::IsoYear => ordinal(iso_week(days).0, 1),
        _ => return None,
    })
}

fn interval_field(unit: Unit, interval: Interval) -> Option<i64> {
    let months = i64::from(interval.months);
    match unit {
        Unit::Day => Some(interval.days.into()),
        Unit::Month => Some(months % 12),
        Unit::Quarter => Some(months % 12 / 3 + 1),
        Unit::Year | Unit::Decade | Unit::Century | Unit::Millennium => Some(months / 12 / unit.years()),
        _ => time_field(unit, interval.micros),
    }
}

/// Returns the seconds in the years, months and days of an interval. A year counts 365.25 days.
fn calendar_seconds(Interval { months, days, .. }: Interval) -> [i64; 3] {
    [i64::from(months / 12) * 31_557_600, i64::from(months % 12) * 2_592_000, i64::from(days) * 86_400]
}

/// Returns a field as an unscaled number and its scale.
fn field(unit: Unit, value: &Datum, from: SqlType, zone: &TimeZone) -> Result<(i128, u16)> {
    let micros = value.integer();
    let number = match (from, unit) {
        (SqlType::Interval, Unit::Epoch) => {
            let seconds: i64 = calendar_seconds(value.interval()).iter().sum();
            return Ok((i128::from(seconds) * i128::from(SECOND) + i128::from(value.interval().micros), 6));
        }
        (SqlType::Interval, _) => interval_field(unit, value.interval()),
        (SqlType::Date, Unit::Epoch) => Some(micros / SECOND),
        (SqlType::Date, Unit::Julian) => Some(micros.div_euclid(DAY) + JULIAN_EPOCH),
        (SqlType::Date, _) => date_field(unit, micros.div_euclid(DAY)),
        (_, Unit::Epoch) => return Ok((micros.into(), 6)),
        (SqlType::Time, _) => time_field(unit, micros),
        (SqlType::Timestamp, Unit::Timezone) => Some(offset_at(micros, zone) / SECOND),
        (SqlType::Timestamp, Unit::TimezoneHour) => Some(offset_at(micros, zone) / HOUR),
        (SqlType::Timestamp, Unit::TimezoneMinute) => Some(offset_at(micros, zone) / MINUTE % 60),
        _ => {
            let local = to_local(micros, zone_of(from, zone));
            time_field(unit, local.rem_euclid(DAY)).or_else(|| date_field(unit, local.div_euclid(DAY)))
        }
    };

    let scale = if unit <= Unit::Second { unit.length().micros.ilog10() as u16 } else { 0 };
    Ok((number.ok_or_else(|| unit.unsupported(from))?.into(), scale))
}

pub(super) fn extract(unit: &str, value: &Datum, from: SqlType, zone: &TimeZone) -> Result<Datum> {
    field(Unit::named(unit)?, value, from, zone).map(|(number, scale)| Numeric::new(number, scale).into())
}

pub(super) fn date_part(unit: &str, value: &Datum, from: SqlType, zone: &TimeZone) -> Result<Datum> {
    let unit = Unit::named(unit)?;
    let from = if from == SqlType::Date && unit != Unit::Julian { SqlType::LocalTimestamp } else { from };
    let (number, scale) = field(unit, value, from, zone)?;
    let divisor = f64::from(10_u32.pow(scale.into()));
    let fraction = number % i128::from(SECOND);

    // The parts are converted separately, which determines the last digit.
    Ok(Datum::Float(match (unit, value) {
        (Unit::Epoch, Datum::Interval(interval)) => calendar_seconds(*interval)
            .iter()
            .fold(interval.micros as f64 / 1e6, |sum, part| sum + *part as f64),
        (Unit::Second | Unit::Millisecond, _) => {
            (number - fraction) as f64 / divisor + fraction as f64 / divisor
        }
        _ => number as f64 / divisor,
    }))
}

pub(super) fn truncation_unit(name: &str) -> Result<Unit> {
    match Unit::named(name)? {
        unit if unit <= Unit::Millennium => Ok(unit),
        unit if unit >= Unit::Timezone => Err(SqlError::unsupported("truncating to a time zone field")),
        _ => Err(unknown_unit(name)),
    }
}

/// Truncates a timestamp in local time. Units below a day keep the offset of the original.
pub(super) fn truncate(unit: &str, micros: i64, zone: &TimeZone) -> Result<i64> {
    let unit = truncation_unit(unit)?;
    let local = to_local(micros, zone);
    let days = local.div_euclid(DAY);
    let start = match unit {
        _ if unit < Unit::Day => {
            return checked(micros.saturating_sub(local.rem_euclid(unit.length().micros)));
        }
        Unit::Day => midnight(days)?,
        Unit::Week => midnight(days - days_since_monday(days))?,
        _ => {
            // Centuries and millennia begin in the year 1.
            let origin = if unit > Unit::Decade { 12 } else { 0 };
            let months = date_of(local).to_months() + 1970 * 12;
            let months = months - (months - origin).rem_euclid(unit.length().months.into());
            make_date(months.div_euclid(12), months.rem_euclid(12) + 1, 1)?
        }
    };

    checked(to_utc(start, zone))
}

pub(super) fn truncate_interval(unit: Unit, interval: Interval) -> Result<Interval> {
    let Interval { months, days, micros } = interval;
    match unit {
        _ if unit < Unit::Day => {
            Ok(Interval { months, days, micros: micros - micros % unit.length().micros })
        }
        Unit::Day => Ok(Interval { months, days, micros: 0 }),
        _ if unit.length().months == 0 => Err(unit.unsupported(SqlType::Interval)),
        _ => Ok(Interval { months: months - months % unit.length().months, days: 0, micros: 0 }),
    }
}
