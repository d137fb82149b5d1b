//! Implements `EXTRACT` for timestamps, in UTC.

use super::time_window::truncate;
use crate::{
    catalog::TimeUnit,
    value::{
        Decimal, Value,
        timestamp::{MICROS_PER_DAY, MICROS_PER_SECOND, date_of},
    },
};

/// A date or time field that `EXTRACT` can return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatePart {
    Year,
    Quarter,
    Month,
    Day,
    /// The day of the week, from 1 (Sunday) to 7.
    DayOfWeek,
    DayOfYear,
    /// The ISO 8601 week number. A week belongs to the year that contains its Thursday.
    Week,
    /// The day of the week, from 0 (Monday) to 6.
    Weekday,
    Hour,
    Minute,
    /// The seconds, including the fractional part.
    Second,
}

impl DatePart {
    /// Extracts this field from a timestamp. Returns a DECIMAL for `Second` and an INTEGER otherwise.
    pub fn extract(self, time_us: i64) -> Value {
        let date = date_of(time_us);
        let in_day = time_us.rem_euclid(MICROS_PER_DAY);
        let weekday = days_since(time_us, TimeUnit::Week);

        Value::Integer(match self {
            DatePart::Year => date.year,
            DatePart::Quarter => (date.month as i32 - 1) / 3 + 1,
            DatePart::Month => date.month as i32,
            DatePart::Day => date.day as i32,
            DatePart::DayOfWeek => (weekday + 1) % 7 + 1,
            DatePart::DayOfYear => days_since(time_us, TimeUnit::Year) + 1,
            DatePart::Week => {
                let thursday = time_us.saturating_add(i64::from(3 - weekday) * MICROS_PER_DAY);
                days_since(thursday, TimeUnit::Year) / 7 + 1
            }
            DatePart::Weekday => weekday,
            DatePart::Hour => (in_day / (3600 * MICROS_PER_SECOND)) as i32,
            DatePart::Minute => (in_day / (60 * MICROS_PER_SECOND) % 60) as i32,
            DatePart::Second => {
                return Value::Decimal(Decimal(i128::from(in_day % (60 * MICROS_PER_SECOND)) * 1_000_000));
            }
        })
    }
}

/// Returns the number of whole days since the start of the enclosing `unit`.
fn days_since(time_us: i64, unit: TimeUnit) -> i32 {
    let days = |time_us: i64| time_us.div_euclid(MICROS_PER_DAY);
    (days(time_us) - days(truncate(unit, time_us))) as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::timestamp::parse_timestamp;

    #[test]
    fn extracts_date_parts() {
        let check = |text: &str, expected: [i32; 10]| {
            let time_us = parse_timestamp(text).expect("a timestamp");
            use DatePart::{Day, DayOfWeek, DayOfYear, Hour, Minute, Month, Quarter, Week, Weekday, Year};
            let parts = [Year, Quarter, Month, Day, DayOfWeek, DayOfYear, Week, Weekday, Hour, Minute];
            assert_eq!(parts.map(|part| part.extract(time_us)), expected.map(Value::Integer), "{text}");
        };

        check("2024-05-06 07:08:09", [2024, 2, 5, 6, 2, 127, 19, 0, 7, 8]);
        check("2023-01-01 23:59:59", [2023, 1, 1, 1, 1, 1, 52, 6, 23, 59]);
        check("2020-12-31 00:00:00", [2020, 4, 12, 31, 5, 366, 53, 3, 0, 0]);
        check("2019-12-30 00:00:00", [2019, 4, 12, 30, 2, 364, 1, 0, 0, 0]);
        check("1969-12-31 23:00:00", [1969, 4, 12, 31, 4, 365, 1, 2, 23, 0]);
        assert_eq!(DatePart::Second.extract(-1), Value::Decimal("59.999999".parse().expect("a number")));

        for time_us in [i64::MIN + 1, i64::MAX] {
            assert!(matches!(DatePart::Week.extract(time_us), Value::Integer(1..=53)));
        }
    }
}
