//! Calendar arithmetic for `TRUNCATE`, `TIME_WINDOW` and `DATEADD`, in UTC.

use crate::{
    catalog::TimeUnit,
    value::{
        NULL_BIGINT,
        timestamp::{Date, MICROS_PER_DAY, MICROS_PER_SECOND, date_of},
    },
};

const SECOND_US: i128 = MICROS_PER_SECOND as i128;
const DAY_US: i128 = MICROS_PER_DAY as i128;

/// Monday, 1969-12-29: three days before the epoch's Thursday.
const FIRST_MONDAY_US: i128 = -3 * DAY_US;

/// The length of a time unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Length {
    Fixed { us: i128, origin_us: i128 },
    Months(i128),
}

fn length(unit: TimeUnit) -> Length {
    let fixed = |us| Length::Fixed { us, origin_us: 0 };
    match unit {
        TimeUnit::Microsecond => fixed(1),
        TimeUnit::Millisecond => fixed(1000),
        TimeUnit::Second => fixed(SECOND_US),
        TimeUnit::Minute => fixed(60 * SECOND_US),
        TimeUnit::Hour => fixed(3600 * SECOND_US),
        TimeUnit::Day => fixed(DAY_US),
        TimeUnit::Week => Length::Fixed { us: 7 * DAY_US, origin_us: FIRST_MONDAY_US },
        TimeUnit::Month => Length::Months(1),
        TimeUnit::Quarter => Length::Months(3),
        TimeUnit::Year => Length::Months(12),
    }
}

/// Returns the length of a unit as months and microseconds. Exactly one of them is zero.
pub fn unit_length(unit: TimeUnit) -> (i32, i64) {
    match length(unit) {
        Length::Fixed { us, .. } => (0, us as i64),
        Length::Months(months) => (months as i32, 0),
    }
}

/// Truncates a timestamp to the start of its `unit`. NULL is returned unchanged.
pub fn truncate(unit: TimeUnit, time_us: i64) -> i64 {
    time_window(unit, 1, time_us, false)
}

/// Returns the start of the window of `count` units that contains `time_us`, or its exclusive end if `end` is
/// set.
///
/// Windows are aligned to 1970-01-01, except that weeks are aligned to Monday, 1969-12-29. NULL is returned
/// unchanged, and a `count` of 0 is treated as 1.
pub fn time_window(unit: TimeUnit, count: u32, time_us: i64, end: bool) -> i64 {
    if time_us == NULL_BIGINT {
        return NULL_BIGINT;
    }

    let count = i128::from(count.max(1));
    let time = i128::from(time_us);
    let window = match length(unit) {
        Length::Fixed { us, origin_us } => {
            let width = us * count;
            ((time - origin_us).div_euclid(width) + i128::from(end)) * width + origin_us
        }
        Length::Months(months) => {
            let width = months * count;
            let window = month_of(time_us).div_euclid(width) + i128::from(end);
            days_before_month(window * width) * DAY_US
        }
    };

    // The first and last windows extend beyond the TIMESTAMP range, whose lowest value is reserved for NULL.
    window.clamp(i128::from(NULL_BIGINT) + 1, i128::from(i64::MAX)) as i64
}

/// Implements `DATEADD`, clamping the day to the length of the target month. Returns `None` on overflow.
pub fn add_units(unit: TimeUnit, count: i64, time_us: i64) -> Option<i64> {
    let count = i128::from(count);
    let time = i128::from(time_us);
    let later = match length(unit) {
        Length::Fixed { us, .. } => time + count * us,
        Length::Months(months) => {
            let from = month_of(time_us);
            let to = month_of(time_us) + count * months;
            let day = days_before_month(to) + time.div_euclid(DAY_US) - days_before_month(from);
            day.min(days_before_month(to + 1) - 1) * DAY_US + time.rem_euclid(DAY_US)
        }
    };

    i64::try_from(later).ok().filter(|later| *later != NULL_BIGINT)
}

/// Returns the month of a timestamp, counted from January 1970.
fn month_of(time_us: i64) -> i128 {
    date_of(time_us).to_months().into()
}

/// Returns the days from 1970-01-01 to the start of a month. Saturates far outside the range of TIMESTAMP.
fn days_before_month(month: i128) -> i128 {
    Date::from_months(month.clamp(i32::MIN.into(), i32::MAX.into()) as i32).to_days().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;
    const DAY: i64 = 86_400 * SECOND;

    #[test]
    fn months_match_reference_calendar() {
        let mut year = 1600i64;
        let mut month = 1;
        let mut day = 1;

        // 1600-01-01 is 135140 days before the epoch.
        for epoch_day in -135_140..150_000i64 {
            let months = (year - 1970) * 12 + month - 1;
            for time in [epoch_day * DAY, epoch_day * DAY + DAY - 1] {
                assert_eq!(month_of(time), i128::from(months), "{year}-{month}-{day}");
            }

            let first = (epoch_day - day + 1) * DAY;
            assert_eq!(truncate(TimeUnit::Month, epoch_day * DAY + 5), first);

            let leap = year % 4 == 0 && year % 100 != 0 || year % 400 == 0;
            let days = [31, 28 + i64::from(leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
            day += 1;
            if day > days[month as usize - 1] {
                month += 1;
                day = 1;
            }
            if month > 12 {
                year += 1;
                month = 1;
            }
        }
    }

    #[test]
    fn truncates_to_start_of_unit() {
        // 2024-02-29 13:45:56.789012, a Thursday.
        let time = 19_782 * DAY + (13 * 3600 + 45 * 60 + 56) * SECOND + 789_012;
        let check = |unit, expected| assert_eq!(truncate(unit, time), expected, "{unit:?}");
        check(TimeUnit::Microsecond, time);
        check(TimeUnit::Millisecond, time - 12);
        check(TimeUnit::Second, time - 789_012);
        check(TimeUnit::Minute, time - 56_789_012);
        check(TimeUnit::Hour, 19_782 * DAY + 13 * 3600 * SECOND);
        check(TimeUnit::Day, 19_782 * DAY);
        check(TimeUnit::Week, 19_779 * DAY);
        check(TimeUnit::Month, 19_754 * DAY);
        check(TimeUnit::Quarter, 19_723 * DAY);
        check(TimeUnit::Year, 19_723 * DAY);
    }

    #[test]
    fn windows_align_to_epoch() {
        let check = |unit, count, time, start, end| {
            assert_eq!(time_window(unit, count, time, false), start);
            assert_eq!(time_window(unit, count, time, true), end);
        };
        check(TimeUnit::Second, 30, 29_999_999, 0, 30 * SECOND);
        check(TimeUnit::Second, 30, 30_000_000, 30 * SECOND, 60 * SECOND);
        check(TimeUnit::Second, 30, -1, -30 * SECOND, 0);
        check(TimeUnit::Second, 30, -30_000_001, -60 * SECOND, -30 * SECOND);
        check(TimeUnit::Week, 1, 0, -3 * DAY, 4 * DAY);
        check(TimeUnit::Week, 2, 4 * DAY, -3 * DAY, 11 * DAY);
        check(TimeUnit::Week, 1, -3 * DAY - 1, -10 * DAY, -3 * DAY);
        check(TimeUnit::Quarter, 2, -1, -184 * DAY, 0);
        check(TimeUnit::Year, 4, 366 * DAY, 0, 1461 * DAY);
        check(TimeUnit::Month, 1, -1, -31 * DAY, 0);
        assert_eq!(time_window(TimeUnit::Day, 0, 5, false), 0);
    }

    #[test]
    fn extreme_timestamps_are_clamped() {
        for unit in [TimeUnit::Second, TimeUnit::Week, TimeUnit::Month, TimeUnit::Year] {
            assert_eq!(truncate(unit, NULL_BIGINT), NULL_BIGINT);
            assert_eq!(time_window(unit, u32::MAX, i64::MIN + 1, false), i64::MIN + 1);
            assert_eq!(time_window(unit, u32::MAX, i64::MAX, true), i64::MAX);
        }
    }
}
