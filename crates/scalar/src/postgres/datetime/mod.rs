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
    (IMPLICIT, "date -> timestamp", |args, _| Ok(args[0].clone())),
    (IMPLICIT, "date|timestamp -> timestamptz", |args, call| timestamp(to_utc(args[0].integer(), call.zone))),
    (IMPLICIT, "time -> interval", |args, _| Ok(Datum::Interval(Interval::from_micros(args[0].integer())))),
    (ASSIGNMENT, "timestamptz -> timestamp", |args, call| timestamp(local(args, call))),
    (ASSIGNMENT, "timestamp|timestamptz -> date", |args, call| date(local(args, call).div_euclid(DAY))),
    (ASSIGNMENT, "timestamp|timestamptz -> time", |args, call| Ok(time(local(args, call)))),
    (ASSIGNMENT, "interval -> time", |args, _| Ok(time(args[0].interval().micros))),
];

const OPERATORS: &[BoundEntry] = &[
    ("+", "date, int4 -> date", |args, _| date(days(&args[0]) + args[1].integer())),
    ("+", "int4, date -> date", |args, _| date(days(&args[1]) + args[0].integer())),
    ("-", "date, int4 -> date", |args, _| date(days(&args[0]) - args[1].integer())),
    ("-", "date, date -> int4", |args, _| Ok((days(&args[0]) - days(&args[1])).into())),
    ("+", "date, time -> timestamp", |args, _| {
        timestamp(args[0].integer().saturating_add(args[1].integer()))
    }),
    ("+", "time, date -> timestamp", |args, _| {
        timestamp(args[0].integer().saturating_add(args[1].integer()))
    }),
    ("+", "date, interval -> timestamp", |args, call| shift(&args[0], args[1].interval(), call)),
    ("+", "timestamp|timestamptz, interval -> same", |args, call| shift(&args[0], args[1].interval(), call)),
    ("+", "interval, date|timestamp -> timestamp", |args, call| shift(&args[1], args[0].interval(), call)),
    ("+", "interval, timestamptz -> timestamptz", |args, call| shift(&args[1], args[0].interval(), call)),
    ("-", "date, interval -> timestamp", |args, call| shift(&args[0], args[1].interval().negated()?, call)),
    ("-", "timestamp|timestamptz, interval -> same", |args, call| {
        shift(&args[0], args[1].interval().negated()?, call)
    }),
    ("-", "timestamp|timestamptz, same -> interval", |args, _| {
        difference(args)?.justify_hours().map(Datum::Interval)
    }),
    ("+", "time, interval -> time", |args, _| Ok(time(args[0].integer() + args[1].interval().micros % DAY))),
    ("+", "interval, time -> time", |args, _| Ok(time(args[1].integer() + args[0].interval().micros % DAY))),
    ("-", "time, interval -> time", |args, _| Ok(time(args[0].integer() - args[1].interval().micros % DAY))),
    ("-", "time, time -> interval", |args, _| difference(args).map(Datum::Interval)),
    ("+", "interval, interval -> interval", |args, _| {
        args[0].interval().plus(args[1].interval()).map(Datum::Interval)
    }),
    ("-", "interval, interval -> interval", |args, _| {
        args[0].interval().minus(args[1].interval()).map(Datum::Interval)
    }),
    ("-", "interval -> interval", |args, _| args[0].interval().negated().map(Datum::Interval)),
    ("*", "interval, float8 -> interval", |args, _| {
        args[0].interval().times(args[1].float()).map(Datum::Interval)
    }),
    ("*", "float8, interval -> interval", |args, _| {
        args[1].interval().times(args[0].float()).map(Datum::Interval)
    }),
    ("/", "interval, float8 -> interval", |args, _| {
        args[0].interval().divided_by(args[1].float()).map(Datum::Interval)
    }),
];

const PLAIN: &[Entry] = &[
    ("date_trunc", "text, timestamp -> timestamp", |args| truncate(args, &UTC)),
    ("date_trunc", "text, interval -> interval", |args| {
        field::truncate_interval(field::truncation_unit(args[0].as_str())?, args[1].interval())
            .map(Datum::Interval)
    }),
    ("date_bin", "interval, timestamp, timestamp -> timestamp", date_bin),
    ("date_bin", "interval, timestamptz, timestamptz -> timestamptz", date_bin),
    ("justify_hours", "interval -> interval", |args| args[0].interval().justify_hours().map(Datum::Interval)),
    ("justify_days", "interval -> interval", |args| args[0].interval().justify_days().map(Datum::Interval)),
    ("justify_interval", "interval -> interval", |args| args[0].interval().justify().map(Datum::Interval)),
    ("isfinite", "date|timestamp|timestamptz|interval -> bool", |_| Ok(true.into())),
    ("make_date", "int4, int4, int4 -> date", |args| make_date(args).map(Datum::Timestamp)),
    ("make_time", "int4, int4, float8 -> time", |args| make_time(args).map(Datum::Timestamp)),
    ("make_timestamp", "int4, int4, int4, int4, int4, float8 -> timestamp", |args| {
        make_timestamp(args, &UTC)
    }),
    ("make_interval", "int4?, int4?, int4?, int4?, int4?, int4?, float8? -> interval", make_interval),
    ("to_timestamp", "float8 -> timestamptz", |args| {
        timestamp(micros_of(args[0].float() - (EPOCH_US / SECOND) as f64)?.saturating_add(EPOCH_US))
    }),
    // The result would be a `time with time zone`.
    ("timezone", "text|interval, time -> unsupported", |_| Ok(Datum::Null)),
];

const BOUND: &[BoundEntry] = &[
    ("extract", "text, date|time|timestamp|timestamptz|interval -> numeric", |args, call| {
        field::extract(args[0].as_str(), &args[1], call.types[1], call.zone)
    }),
    ("date_part", "text, date|time|timestamp|timestamptz|interval -> float8", |args, call| {
        field::date_part(args[0].as_str(), &args[1], call.types[1], call.zone)
    }),
    ("date_trunc", "text, timestamptz -> timestamptz", |args, call| truncate(args, call.zone)),
    ("date_trunc", "text, timestamptz, text -> timestamptz", |args, call| {
        truncate(args, &*zone_argument(&args[2], call)?)
    }),
    ("timezone", "text|interval, timestamptz -> timestamp", |args, call| {
        timestamp(to_local(args[1].integer(), &*zone_argument(&args[0], call)?))
    }),
    ("timezone", "text|interval, timestamp -> timestamptz", |args, call| {
        timestamp(to_utc(args[1].integer(), &*zone_argument(&args[0], call)?))
    }),
    ("age", "timestamp|timestamptz, same -> interval", |args, call| {
        calendar::age(args[0].integer(), args[1].integer(), zone_of(call.types[0], call.zone))
            .map(Datum::Interval)
    }),
    ("make_timestamptz", "int4, int4, int4, int4, int4, float8, text? -> timestamptz", make_timestamptz),
    ("to_char", "timestamp|timestamptz|interval, text -> text", |args, call| {
        let zone = (call.types[0] == SqlType::Timestamp).then_some(call.zone);
        template::to_char(&args[0], template_argument(&args[1], call)?, zone)
    }),
    ("to_timestamp", "text, text -> timestamptz", |args, call| {
        let (local, offset) = template_input::parse(args[0].as_str(), template_argument(&args[1], call)?)?;
        timestamp(offset.map_or_else(|| to_utc(local, call.zone), |offset| local - offset))
    }),
    ("to_date", "text, text -> date", |args, call| {
        date(template_input::parse(args[0].as_str(), template_argument(&args[1], call)?)?.0.div_euclid(DAY))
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
    if micros.abs() < i64::MAX as f64 { Ok(micros as i64) } else { Err(overflow("number of seconds")) }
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

    let zone = if months == 0 && days == 0 { zone::fixed(micros).map(Cow::Owned) } else { None };
    zone.ok_or_else(|| {
        SqlError::coded("22023", "a time zone interval must be under 26 hours, without months or days")
    })
}

fn template_argument<'d>(argument: &'d Datum, call: &mut Call<'_, '_>) -> Result<&'d str> {
    call.budget.spend(template::STEPS_PER_BYTE * argument.as_str().len())?;
    Ok(argument.as_str())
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
        let ordered = |from: i64, to: i64| (from.min(to), Some(from.max(to)));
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
