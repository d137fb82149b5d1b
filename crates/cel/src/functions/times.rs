//! Timestamp and duration functions. As in CEL, month and day numbers are zero-based, except in `getDate`.

use super::{Arguments, Function};
use crate::{
    code::Resource,
    evaluate::{NoValue, Outcome},
    scalar::Scalar,
};
use tollgate_schema::{
    duration,
    timestamp::{MICROS_PER_DAY, date_of, days_since_sunday, parse_iso8601},
};

const MICROS_PER_SECOND: i64 = 1_000_000;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let micros = match arguments.scalar(0)? {
        Scalar::Text(text) if function == Function::DurationOfText => {
            return Ok(duration::parse_signed_us(&text).ok().map(Scalar::Duration));
        }
        Scalar::Text(text) => return Ok(parse_iso8601(text.trim()).map(Scalar::Time)),
        Scalar::Integer(seconds) => {
            return Ok(Some(Scalar::Time(seconds.checked_mul(MICROS_PER_SECOND).ok_or(NoValue::Overflow)?)));
        }
        Scalar::Duration(micros) => return Ok(Some(call_on_duration(function, micros))),
        Scalar::Time(micros) => micros,
        _ => return Ok(None),
    };

    if function == Function::TimeOfTime {
        return Ok(Some(Scalar::Time(micros)));
    }
    if function == Function::SecondsOfTime {
        return Ok(Some(Scalar::Integer(micros.div_euclid(MICROS_PER_SECOND))));
    }

    let offset_us = match arguments.nodes.len() {
        1 => 0,
        _ => match arguments.resource(1) {
            Some(Resource::Zone(zone)) => zone.offset_us(micros),
            _ => return Ok(None),
        },
    };

    Ok(micros.checked_add(offset_us).map(|local_us| Scalar::Integer(component(function, local_us))))
}

/// Extracts a date or time component from a local timestamp.
fn component(function: Function, local_us: i64) -> i64 {
    let date = || date_of(local_us);
    let time_of_day_us = local_us.rem_euclid(MICROS_PER_DAY);
    let seconds = time_of_day_us / MICROS_PER_SECOND;
    match function {
        Function::Year | Function::YearIn => i64::from(date().year),
        Function::Month | Function::MonthIn => i64::from(date().month) - 1,
        Function::DayOfYear | Function::DayOfYearIn => date().days_since_new_year(),
        Function::DayOfMonth | Function::DayOfMonthIn => i64::from(date().day) - 1,
        Function::Date | Function::DateIn => i64::from(date().day),
        Function::DayOfWeek | Function::DayOfWeekIn => days_since_sunday(local_us.div_euclid(MICROS_PER_DAY)),
        Function::Hours | Function::HoursIn => seconds / 3600,
        Function::Minutes | Function::MinutesIn => seconds / 60 % 60,
        Function::Seconds | Function::SecondsIn => seconds % 60,
        _ => time_of_day_us / 1000 % 1000,
    }
}

fn call_on_duration(function: Function, micros: i64) -> Scalar<'static> {
    Scalar::Integer(match function {
        Function::HoursOf => micros / (3600 * MICROS_PER_SECOND),
        Function::MinutesOf => micros / (60 * MICROS_PER_SECOND),
        Function::SecondsOf => micros / MICROS_PER_SECOND,
        Function::MillisecondsOf => micros / 1000 % 1000,
        _ => return Scalar::Duration(micros),
    })
}
