//! PostgreSQL's dates, times, timestamps and intervals.
//!
//! All but intervals are a `Datum::Timestamp`. A `timestamptz` counts microseconds since 1970 in UTC, a
//! `timestamp` and a `date` count them in local time, and a `time` counts them since midnight. A calculation
//! without a time zone is therefore the same calculation in UTC.

mod calendar;
mod field;
mod input;
mod interval;
mod interval_text;
mod output;
mod template;
mod template_input;
mod zone;

pub use calendar::{add, checked};
pub use field::Unit;
pub use input::input;
pub use interval_text::parse_interval;
pub use output::{output, output_json};
pub use zone::{OFFSET_MAX_US, REGULAR_SINCE_US, find_zone, is_aligned, is_utc, session_zone};

use super::{ASSIGNMENT, BoundEntry, Call, Entry, IMPLICIT, SetEntry, Table, TimeZone, UTC};
use crate::{Datum, Interval, RowIterator, SqlError, SqlType, error::Result};
use calendar::midnight;
use std::borrow::Cow;
use tollgate_schema::timestamp::{MICROS_PER_DAY as DAY, MICROS_PER_SECOND as SECOND};
use zone::{to_local, to_utc};

const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// PostgreSQL's epoch, 2000-01-01, which is the origin of its binary formats and of its rounding.
pub const EPOCH_US: i64 = 10_957 * DAY;

/// The cost of looking a time zone up by its name.
const ZONE_STEPS: usize = 64;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub(super) const TABLES: &[Table] = &[
    Table::Bound(CASTS),
    Table::Bound(OPERATORS),
    Table::Plain(PLAIN),
    Table::Bound(BOUND),
    Table::Sets(SETS),
];

const CASTS: &[BoundEntry] = &[
    (IMPLICIT, "date -> timestamp", |a, _| Ok(a[0].clone())),
    (IMPLICIT, "date|timestamp -> timestamptz", |a, call| timestamp(to_utc(a[0].integer(), call.zone))),
    (IMPLICIT, "time -> interval", |a, _| Ok(Datum::Interval(Interval::from_micros(a[0].integer())))),
    (ASSIGNMENT, "timestamptz -> timestamp", |a, call| timestamp(local(a, call))),
    (ASSIGNMENT, "timestamp|timestamptz -> date", |a, call| date(local(a, call).div_euclid(DAY))),
    (ASSIGNMENT, "timestamp|timestamptz -> time", |a, call| Ok(time(local(a, call)))),
    (ASSIGNMENT, "interval -> time", |a, _| Ok(time(a[0].interval().micros))),
];

const OPERATORS: &[BoundEntry] = &[
    ("+", "date, int4 -> date", |a, _| date(days(&a[0]) + a[1].integer())),
    ("+", "int4, date -> date", |a, _| date(days(&a[1]) + a[0].integer())),
    ("-", "date, int4 -> date", |a, _| date(days(&a[0]) - a[1].integer())),
    ("-", "date, date -> int4", |a, _| Ok((days(&a[0]) - days(&a[1])).into())),
    ("+", "date, time -> timestamp", |a, _| timestamp(a[0].integer().saturating_add(a[1].integer()))),
    ("+", "time, date -> timestamp", |a, _| timestamp(a[0].integer().saturating_add(a[1].integer()))),
    ("+", "date, interval -> timestamp", |a, call| shift(&a[0], a[1].interval(), call)),
    ("+", "timestamp|timestamptz, interval -> same", |a, call| shift(&a[0], a[1].interval(), call)),
    ("+", "interval, date|timestamp -> timestamp", |a, call| shift(&a[1], a[0].interval(), call)),
    ("+", "interval, timestamptz -> timestamptz", |a, call| shift(&a[1], a[0].interval(), call)),
    ("-", "date, interval -> timestamp", |a, call| shift(&a[0], a[1].interval().negated()?, call)),
    ("-", "timestamp|timestamptz, interval -> same", |a, call| {
        shift(&a[0], a[1].interval().negated()?, call)
    }),
    ("-", "timestamp|timestamptz, same -> interval", |a, _| {
        difference(a)?.justify_hours().map(Datum::Interval)
    }),
    ("+", "time, interval -> time", |a, _| Ok(time(a[0].integer() + a[1].interval().micros % DAY))),
    ("+", "interval, time -> time", |a, _| Ok(time(a[1].integer() + a[0].interval().micros % DAY))),
    ("-", "time, interval -> time", |a, _| Ok(time(a[0].integer() - a[1].interval().micros % DAY))),
    ("-", "time, time -> interval", |a, _| difference(a).map(Datum::Interval)),
    ("+", "interval, interval -> interval", |a, _| {
        a[0].interval().plus(a[1].interval()).map(Datum::Interval)
    }),
    ("-", "interval, interval -> interval", |a, _| {
        a[0].interval().minus(a[1].interval()).map(Datum::Interval)
    }),
    ("-", "interval -> interval", |a, _| a[0].interval().negated().map(Datum::Interval)),
    ("*", "interval, float8 -> interval", |a, _| a[0].interval().times(a[1].float()).map(Datum::Interval)),
    ("*", "float8, interval -> interval", |a, _| a[1].interval().times(a[0].float()).map(Datum::Interval)),
    ("/", "interval, float8 -> interval", |a, _| {
        a[0].interval().divided_by(a[1].float()).map(Datum::Interval)
    }),
];

const PLAIN: &[Entry] = &[
    ("date_trunc", "text, timestamp -> timestamp", |a| truncate(a, &UTC)),
    ("date_trunc", "text, interval -> interval", |a| {
        field::truncate_interval(field::truncation_unit(a[0].as_str())?, a[1].interval()).map(Datum::Interval)
    }),
    ("date_bin", "interval, timestamp, timestamp -> timestamp", date_bin),
    ("date_bin", "interval, timestamptz, timestamptz -> timestamptz", date_bin),
    ("justify_hours", "interval -> interval", |a| a[0].interval().justify_hours().map(Datum::Interval)),
    ("justify_days", "interval -> interval", |a| a[0].interval().justify_days().map(Datum::Interval)),
    ("justify_interval", "interval -> interval", |a| a[0].interval().justify().map(Datum::Interval)),
    ("isfinite", "date|timestamp|timestamptz|interval -> bool", |_| Ok(true.into())),
    ("make_date", "int4, int4, int4 -> date", |a| make_date(a).map(Datum::Timestamp)),
    ("make_time", "int4, int4, float8 -> time", |a| make_time(a).map(Datum::Timestamp)),
    ("make_timestamp", "int4, int4, int4, int4, int4, float8 -> timestamp", |a| make_timestamp(a, &UTC)),
    ("make_interval", "int4?, int4?, int4?, int4?, int4?, int4?, float8? -> interval", make_interval),
    ("to_timestamp", "float8 -> timestamptz", |a| {
        timestamp(micros_of(a[0].float() - (EPOCH_US / SECOND) as f64)?.saturating_add(EPOCH_US))
    }),
    // The result would be a `time with time zone`.
    ("timezone", "text|interval, time -> unsupported", |_| Ok(Datum::Null)),
];

const BOUND: &[BoundEntry] = &[
    ("extract", "text, date|time|timestamp|timestamptz|interval -> numeric", |a, call| {
        field::extract(a[0].as_str(), &a[1], call.types[1], call.zone)
    }),
    ("date_part", "text, date|time|timestamp|timestamptz|interval -> float8", |a, call| {
        field::date_part(a[0].as_str(), &a[1], call.types[1], call.zone)
    }),
    ("date_trunc", "text, timestamptz -> timestamptz", |a, call| truncate(a, call.zone)),
    ("date_trunc", "text, timestamptz, text -> timestamptz", |a, call| {
        truncate(a, &*zone_argument(&a[2], call)?)
    }),
    ("timezone", "text|interval, timestamptz -> timestamp", |a, call| {
        timestamp(to_local(a[1].integer(), &*zone_argument(&a[0], call)?))
    }),
    ("timezone", "text|interval, timestamp -> timestamptz", |a, call| {
        timestamp(to_utc(a[1].integer(), &*zone_argument(&a[0], call)?))
    }),
    ("age", "timestamp|timestamptz, same -> interval", |a, call| {
        calendar::age(a[0].integer(), a[1].integer(), zone_of(call.types[0], call.zone)).map(Datum::Interval)
    }),
    ("make_timestamptz", "int4, int4, int4, int4, int4, float8, text? -> timestamptz", make_timestamptz),
    ("to_char", "timestamp|timestamptz|interval, text -> text", |a, call| {
        let zone = (call.types[0] == SqlType::Timestamp).then_some(call.zone);
        template::to_char(&a[0], template_argument(&a[1], call)?, zone)
    }),
    ("to_timestamp", "text, text -> timestamptz", |a, call| {
        let (local, offset) = template_input::parse(a[0].as_str(), template_argument(&a[1], call)?)?;
        timestamp(offset.map_or_else(|| to_utc(local, call.zone), |offset| local - offset))
    }),
    ("to_date", "text, text -> date", |a, call| {
        date(template_input::parse(a[0].as_str(), template_argument(&a[1], call)?)?.0.div_euclid(DAY))
    }),
    ("overlaps", "time|timestamp|timestamptz, same, same, same => bool", overlaps),
    ("overlaps", "time|timestamp|timestamptz, interval, same, same => bool", overlaps),
    ("overlaps", "time|timestamp|timestamptz, same, same, interval => bool", overlaps),
    ("overlaps", "time|timestamp|timestamptz, interval, same, interval => bool", overlaps),
];

const SETS: &[SetEntry] = &[("generate_series", "timestamp|timestamptz, same, interval -> same", series)];

#[cold]
fn overflow(noun: &str) -> SqlError {
    SqlError::coded("22008", format!("{noun} out of range"))
}

/// Returns the zone in which to calculate with a value of `sql_type`.
fn zone_of(sql_type: SqlType, session: &TimeZone) -> &TimeZone {
    if sql_type == SqlType::Timestamp { session } else { &UTC }
}

/// Returns the first argument in local time.
fn local(arguments: &[Datum], call: &Call<'_, '_>) -> i64 {
    to_local(arguments[0].integer(), zone_of(call.types[0], call.zone))
}

fn timestamp(micros: i64) -> Result<Datum> {
    checked(micros).map(Datum::Timestamp)
}

fn date(days: i64) -> Result<Datum> {
    midnight(days).map(Datum::Timestamp)
}

fn time(micros: i64) -> Datum {
    Datum::Timestamp(micros.rem_euclid(DAY))
}

fn days(date: &Datum) -> i64 {
    date.integer().div_euclid(DAY)
}

fn micros_of(seconds: f64) -> Result<i64> {
    let micros = (seconds * 1e6).round_ties_even();
    (micros.abs() < i64::MAX as f64).then_some(micros as i64).ok_or_else(|| overflow("number of seconds"))
}

fn shift(start: &Datum, interval: Interval, call: &Call<'_, '_>) -> Result<Datum> {
    add(start.integer(), interval, zone_of(call.result, call.zone)).map(Datum::Timestamp)
}

fn difference(arguments: &[Datum]) -> Result<Interval> {
    Interval::from_micros(arguments[0].integer()).minus(Interval::from_micros(arguments[1].integer()))
}

fn truncate(arguments: &[Datum], zone: &TimeZone) -> Result<Datum> {
    field::truncate(arguments[0].as_str(), arguments[1].integer(), zone).map(Datum::Timestamp)
}

fn date_bin(arguments: &[Datum]) -> Result<Datum> {
    calendar::bin(arguments[0].interval(), arguments[1].integer(), arguments[2].integer())
        .map(Datum::Timestamp)
}

/// Returns the zone with a name, or with an interval as its offset east of Greenwich.
fn zone_argument(argument: &Datum, call: &mut Call<'_, '_>) -> Result<Cow<'static, TimeZone>> {
    call.budget.spend(ZONE_STEPS)?;
    let Datum::Interval(Interval { months, days, micros }) = *argument else {
        return find_zone(argument.as_str());
    };

    let zone = zone::fixed(micros).filter(|_| (months, days) == (0, 0)).map(Cow::Owned);
    zone.ok_or_else(|| {
        SqlError::coded("22023", "a time zone interval must be under 26 hours, without months or days")
    })
}

fn template_argument<'d>(argument: &'d Datum, call: &mut Call<'_, '_>) -> Result<&'d str> {
    call.budget.spend(template::STEPS_PER_BYTE * argument.as_str().len()).map(|()| argument.as_str())
}

/// Builds a date from a year, month and day. A negative year is before Christ.
fn make_date(arguments: &[Datum]) -> Result<i64> {
    match arguments[0].integer() {
        0 => Err(overflow("year 0")),
        year => {
            calendar::make_date(year + i64::from(year < 0), arguments[1].integer(), arguments[2].integer())
        }
    }
}

fn make_time(arguments: &[Datum]) -> Result<i64> {
    match micros_of(arguments[2].float())? {
        micros @ ..=MINUTE => calendar::make_time(arguments[0].integer(), arguments[1].integer(), micros),
        _ => Err(overflow("number of seconds")),
    }
}

fn make_timestamp(arguments: &[Datum], zone: &TimeZone) -> Result<Datum> {
    timestamp(to_utc(make_date(arguments)? + make_time(&arguments[3..])?, zone))
}

/// Implements `make_timestamptz`, in which a numeric zone is an ISO 8601 offset.
fn make_timestamptz(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let zone = match arguments.get(6).map(Datum::as_str) {
        None => Cow::Borrowed(call.zone),
        Some(mut text) if text.starts_with(|first| matches!(first, '+' | '-' | '0'..='9')) => {
            let zone = input::offset(&mut text).filter(|_| text.is_empty()).map(Cow::Owned);
            zone.ok_or_else(|| SqlError::coded("22023", "expected a UTC offset between -15:59 and +15:59"))?
        }
        Some(_) => zone_argument(&arguments[6], call)?,
    };

    make_timestamp(arguments, &zone)
}

fn make_interval(arguments: &[Datum]) -> Result<Datum> {
    let [years, months, weeks, days, hours, minutes] =
        std::array::from_fn(|position| i128::from(arguments.get(position).map_or(0, Datum::integer)));
    let micros = i128::from(micros_of(arguments.get(6).map_or(0.0, Datum::float))?);
    let micros = (hours * 60 + minutes) * i128::from(MINUTE) + micros;
    Interval::checked(years * 12 + months, weeks * 7 + days, micros).map(Datum::Interval)
}

/// Implements OVERLAPS. A period with one NULL endpoint starts at the other one and has an unknown end.
fn overlaps(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let mut periods = [(0, None); 2];
    for (period, ends) in periods.iter_mut().zip(arguments.chunks(2)) {
        let ordered = |one: i64, other: i64| (one.min(other), Some(one.max(other)));
        *period = match *ends {
            [Datum::Timestamp(start), Datum::Timestamp(end)] => ordered(start, end),
            [Datum::Timestamp(start), Datum::Interval(length)] => match call.types[0] {
                SqlType::Time => ordered(start, (start + length.micros % DAY).rem_euclid(DAY)),
                other => ordered(start, add(start, length, zone_of(other, call.zone))?),
            },
            [Datum::Timestamp(start), _] | [_, Datum::Timestamp(start)] => (start, None),
            _ => return Ok(Datum::Null),
        };
    }

    periods.sort_unstable();
    Ok(match periods {
        [(first, Some(end)), (second, _)] if first == second || second < end => true.into(),
        [(_, Some(_)), (_, Some(_))] => false.into(),
        _ => Datum::Null,
    })
}

fn series(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<RowIterator> {
    let last = arguments[1].integer();
    let step = arguments[2].interval();
    let direction = step.length_us().cmp(&0);
    let zone = zone_of(call.types[0], call.zone).clone();
    if direction.is_eq() {
        return Err(SqlError::coded("22023", "step size cannot equal zero"));
    }

    let all =
        std::iter::successors(Some(arguments[0].integer()), move |micros| add(*micros, step, &zone).ok());
    let within = all.take_while(move |micros| micros.cmp(&last) != direction);
    Ok(Box::new(within.map(|micros| vec![Datum::Timestamp(micros)])))
}

/// Rounds a time, timestamp or interval to `precision` fractional digits.
pub fn apply_modifier(datum: &Datum, sql_type: SqlType, precision: i32) -> Result<Datum> {
    let unit = 10_i128.pow(6 - precision.clamp(0, 6) as u32);
    let round = |micros: i64, origin: i64| {
        let distance = i128::from(micros) - i128::from(origin);
        (distance + distance.signum() * (unit / 2)) / unit * unit + i128::from(origin)
    };
    if let Datum::Interval(Interval { months, days, micros }) = *datum {
        return Interval::checked(months.into(), days.into(), round(micros, 0)).map(Datum::Interval);
    }

    checked(round(datum.integer(), if sql_type == SqlType::Time { 0 } else { EPOCH_US }))
        .map(Datum::Timestamp)
}
