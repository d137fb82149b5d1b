//! Text output with `DateStyle` ISO and `IntervalStyle` postgres.

use super::{DAY, SECOND, calendar::ordinal, zone::offset_at};
use crate::{Datum, Interval, SqlType};
use jiff::tz::TimeZone;
use tollgate_schema::timestamp::date_of;

/// Formats a date, time, timestamp or interval.
pub fn output(datum: &Datum, from: SqlType, zone: &TimeZone) -> String {
    format_value(datum, from, zone, false)
}

/// Formats a value as `to_json` does, without the quotes: `2024-01-02T03:04:05+00:00`.
pub fn output_json(datum: &Datum, from: SqlType, zone: &TimeZone) -> String {
    format_value(datum, from, zone, true)
}

fn format_value(datum: &Datum, from: SqlType, zone: &TimeZone, is_json: bool) -> String {
    let mut out = String::with_capacity(32);
    match from {
        SqlType::Interval => push_interval(&mut out, datum.interval()),
        SqlType::Time => push_time(&mut out, "", datum.integer()),
        _ => {
            let offset = (from == SqlType::Timestamp).then(|| offset_at(datum.integer(), zone));
            let local = datum.integer().saturating_add(offset.unwrap_or(0));
            let date = date_of(local);

            push_number(&mut out, "", ordinal(date.year.into(), 1), 4);
            push_number(&mut out, "-", date.month.into(), 2);
            push_number(&mut out, "-", date.day.into(), 2);
            if from != SqlType::Date {
                push_time(&mut out, if is_json { "T" } else { " " }, local.rem_euclid(DAY));
            }

            if let Some(offset) = offset {
                out += &format_offset(offset, if is_json { 2 } else { 1 });
            }
            if date.year <= 0 {
                out += " BC";
            }
        }
    }

    out
}

/// Appends a prefix and the zero-padded magnitude of a number. This is faster than `write!`.
fn push_number(out: &mut String, prefix: &str, number: i64, width: usize) {
    let mut digits = [b'0'; 20];
    let mut start = 20;
    let mut rest = number.unsigned_abs();
    while rest > 0 {
        start -= 1;
        digits[start] += (rest % 10) as u8;
        rest /= 10;
    }

    out.push_str(prefix);
    out.extend(digits[start.min(20 - width)..].iter().copied().map(char::from));
}

fn push_time(out: &mut String, prefix: &str, micros: i64) {
    let seconds = micros / SECOND;
    push_number(out, prefix, seconds / 3600, 2);
    push_number(out, ":", seconds / 60 % 60, 2);
    push_number(out, ":", seconds % 60, 2);
    if micros % SECOND != 0 {
        push_number(out, ".", micros % SECOND, 6);
        out.truncate(out.trim_end_matches('0').len());
    }
}

/// Formats an offset as `+hh:mm:ss`, omitting trailing zero fields beyond `fields_min`.
pub(super) fn format_offset(offset: i64, fields_min: usize) -> String {
    let mut out = String::with_capacity(9);
    push_time(&mut out, if offset < 0 { "-" } else { "+" }, offset);
    out.truncate(out.trim_end_matches(":00").len().max(3 * fields_min));
    out
}

/// Appends the nonzero parts. A positive part has a sign if it follows a negative one.
fn push_interval(out: &mut String, Interval { months, days, micros }: Interval) {
    let mut plus = "";
    for (count, unit) in [(months / 12, " year"), (months % 12, " mon"), (days, " day")] {
        if count != 0 {
            push_number(out, if count < 0 { "-" } else { plus }, count.into(), 1);
            out.extend([unit, if count == 1 { " " } else { "s " }]);
            plus = if count < 0 { "+" } else { "" };
        }
    }

    if micros != 0 || out.is_empty() {
        push_time(out, if micros < 0 { "-" } else { plus }, micros);
    } else {
        out.pop();
    }
}
