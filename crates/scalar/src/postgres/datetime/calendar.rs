//! Calendar arithmetic on timestamps. Years are astronomical, so year 0 is 1 BC.

use super::{
    DAY, HOUR, MINUTE, SECOND, overflow,
    zone::{to_local, to_utc},
};
use crate::{Interval, SqlError, error::Result};
use jiff::tz::TimeZone;
use tollgate_schema::timestamp::{Date, date_of, days_since_monday};

/// The Julian day number of 1970-01-01.
pub(super) const JULIAN_EPOCH: i64 = 2_440_588;

/// Checks that a timestamp is between Julian day 0 and the end of the year 294246.
pub fn checked(micros: impl Into<i128>) -> Result<i64> {
    let micros = i64::try_from(micros.into()).ok();
    let micros = micros.filter(|micros| (-JULIAN_EPOCH * DAY..106_751_982 * DAY).contains(micros));
    micros.ok_or_else(|| overflow("date or timestamp"))
}

/// Returns the start of a day that is counted from 1970-01-01.
pub(super) fn midnight(days: i64) -> Result<i64> {
    checked(days.saturating_mul(DAY))
}

fn month_length(date: Date) -> i64 {
    let first = Date { day: 1, ..date };
    Date::from_months(first.to_months() as i32 + 1).to_days() - first.to_days()
}

/// Returns the start of a date, or an error if the date does not exist.
pub(super) fn make_date(year: i64, month: i64, day: i64) -> Result<i64> {
    let date = Date { year: year as i32, month: month as u32, day: day as u32 };
    if year.abs() > 1_000_000 || !(1..=12).contains(&month) || !(1..=month_length(date)).contains(&day) {
        return Err(SqlError::coded(
            "22008",
            format!("date field value out of range: year {year}, month {month}, day {day}"),
        ));
    }

    midnight(date.to_days())
}

/// Returns the time since midnight, which can be 24:00:00. `micros` can include a leap second.
pub(super) fn make_time(hour: i64, minute: i64, micros: i64) -> Result<i64> {
    let is_valid =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..61 * SECOND).contains(&micros);
    let time = is_valid.then(|| hour * HOUR + minute * MINUTE + micros);
    time.filter(|time| *time <= DAY).ok_or_else(|| overflow("time field value"))
}

/// Returns the ISO 8601 year and week of a day that is counted from 1970-01-01.
pub(super) fn iso_week(days: i64) -> (i64, i64) {
    let thursday = Date::from_days(days - days_since_monday(days) + 3);
    (thursday.year.into(), thursday.days_since_new_year() / 7 + 1)
}

/// Returns the number of the year, century or millennium, which is negative before Christ and never zero.
pub(super) fn ordinal(year: i64, span: i64) -> i64 {
    (year - 1).div_euclid(span) + i64::from(year > 0)
}

/// Adds an interval to a timestamp. Months and days are added in local time, so they preserve the time of day
/// across a daylight saving transition.
pub fn add(mut micros: i64, interval: Interval, zone: &TimeZone) -> Result<i64> {
    if interval.months != 0 {
        let local = to_local(micros, zone);
        let date = date_of(local);
        let months = date.to_months() + i64::from(interval.months);
        let first = make_date(1970 + months.div_euclid(12), months.rem_euclid(12) + 1, 1)?;
        let day = i64::from(date.day).min(month_length(date_of(first)));
        micros = to_utc(first.saturating_add((day - 1) * DAY + local.rem_euclid(DAY)), zone);
    }

    if interval.days != 0 {
        let local = i128::from(to_local(micros, zone)) + i128::from(interval.days) * i128::from(DAY);
        micros = to_utc(checked(local)?, zone);
    }

    checked(micros.saturating_add(interval.micros))
}

/// Subtracts local times field by field. A borrowed month has the length of the earlier timestamp's month.
pub(super) fn age(end: i64, start: i64, zone: &TimeZone) -> Result<Interval> {
    if end < start {
        return age(start, end, zone)?.negated();
    }

    let end = to_local(end, zone);
    let start = to_local(start, zone);
    let last = date_of(end);
    let first = date_of(start);

    let time = end.rem_euclid(DAY) - start.rem_euclid(DAY);
    let days = i64::from(last.day) - i64::from(first.day) + time.div_euclid(DAY);
    let borrowed = i64::from(days < 0);
    let months = last.to_months() - first.to_months() - borrowed;

    Interval::checked(months, days + borrowed * month_length(first), time.rem_euclid(DAY))
}

/// Implements `date_bin`.
pub(super) fn bin(stride: Interval, micros: i64, origin: i64) -> Result<i64> {
    if stride.months != 0 {
        return Err(SqlError::coded("0A000", "the stride cannot contain months or years; use date_trunc"));
    }

    let stride = i64::try_from(stride.length_us()).map_err(|_| overflow("interval"))?;
    if stride <= 0 {
        return Err(SqlError::coded("22008", "stride must be greater than zero"));
    }

    let distance = micros.checked_sub(origin).ok_or_else(|| overflow("interval"))?;
    checked(micros.saturating_sub(distance.rem_euclid(stride)))
}
