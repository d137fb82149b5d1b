//! Analysis of expressions on a timestamp column, for pre-aggregation and range lookups.

use crate::{
    Datum, Function, SqlType,
    expression::{Expr, Slot},
    functions::{Pattern, time::UNITS},
    plan::Period,
    postgres::{
        TimeZone,
        datetime::{OFFSET_MAX_US, REGULAR_SINCE_US, Unit, find_zone, is_aligned, is_utc},
    },
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{CompareOp, TimeUnit},
    value::ArithmeticOp,
};

/// The maximum number of distinct time zones to examine, which bounds the cost of planning.
const ZONES_MAX: usize = 4;

/// Returns the longest period to which the timestamp in slot `time` can be truncated without changing the
/// value of any reader. If that holds only from some point in time, it also returns that point.
pub(super) fn period_of(readers: &[&Expr], time: Slot, session: &TimeZone) -> Option<(Period, Option<i64>)> {
    let mut analysis = Analysis { time, zones: vec![session.clone()] };
    let limit = readers.iter().map(|expr| analysis.period(expr)).min()??;
    let period = longest(|length| {
        length <= limit as i64 && analysis.zones.iter().all(|zone| is_aligned(zone, length))
    })?;
    Some((period, (!analysis.zones.iter().all(is_utc)).then_some(REGULAR_SINCE_US)))
}

/// Returns the longest period whose length in microseconds satisfies `accepts`.
fn longest(accepts: impl Fn(i64) -> bool) -> Option<Period> {
    [Period::Hour, Period::Minute, Period::Second].into_iter().find(|period| accepts(*period as i64))
}

fn as_call(expr: &Expr) -> (&str, &[Expr]) {
    match expr {
        Expr::Call(function, arguments) => (&function.name, arguments),
        Expr::Arithmetic(ArithmeticOp::Divide, sides) => ("/", &sides[..]),
        _ => ("", &[]),
    }
}

struct Analysis {
    time: Slot,
    /// The zones in which the timestamp is read.
    zones: Vec<TimeZone>,
}

impl Analysis {
    fn period(&mut self, expr: &Expr) -> Option<Period> {
        if *expr == Expr::Slot(self.time)
            || expr.subquery().is_some_and(|inner| inner.outer.contains(&self.time))
        {
            return None;
        }

        self.bucket(expr).or_else(|| {
            expr.operands().iter().map(|operand| self.period(operand)).min().unwrap_or(Some(Period::Hour))
        })
    }

    /// Returns the period if `expr` itself maps the timestamp to a bucket.
    fn bucket(&mut self, expr: &Expr) -> Option<Period> {
        use Expr::Literal;

        let (source, period) = match as_call(expr) {
            ("truncate" | "date_trunc", [Literal(Datum::Integer(unit)), source])
            | ("time_window", [Literal(Datum::Integer(unit)), Literal(_), source]) => {
                match UNITS[*unit as usize].1? {
                    TimeUnit::Microsecond | TimeUnit::Millisecond => return None,
                    TimeUnit::Second => (source, Period::Second),
                    TimeUnit::Minute => (source, Period::Minute),
                    _ => (source, Period::Hour),
                }
            }
            (
                name @ ("date_trunc" | "extract" | "date_part"),
                [Literal(Datum::Text(unit)), source, zone @ ..],
            ) => {
                for zone in zone {
                    self.add_zone(zone)?;
                }
                match Unit::named(unit).ok()? {
                    Unit::Second if name == "date_trunc" => (source, Period::Second),
                    Unit::Minute => (source, Period::Minute),
                    unit if (Unit::Hour..=Unit::IsoYear).contains(&unit) => (source, Period::Hour),
                    _ => return None,
                }
            }
            ("::date", [source]) => (source, Period::Hour),
            ("date_bin", [Literal(stride), source, Literal(origin)]) => (
                source,
                longest(|length| stride.interval().micros % length == 0 && origin.integer() % length == 0)?,
            ),
            // Grafana generates `floor(extract(epoch from time) / 300) * 300`. The divisor is limited because
            // a larger one would round the last microsecond of a bucket up into the next bucket.
            ("floor", [quotient]) => {
                let ("/", [epoch, Literal(divisor)]) = as_call(quotient) else { return None };
                let seconds = match divisor {
                    Datum::Integer(seconds) => *seconds,
                    Datum::Decimal(seconds) if seconds.scale() == 0 => seconds.to_i64()?,
                    _ => return None,
                };

                if !(1..=1_000_000).contains(&seconds) {
                    return None;
                }

                let length_us = seconds * Period::Second as i64;
                (epoch_source(epoch)?, longest(|length| length_us % length == 0)?)
            }
            _ => return None,
        };

        self.is_shifted_time(source).then_some(period)
    }

    /// Returns whether `expr` is the timestamp, possibly converted between time zones.
    fn is_shifted_time(&mut self, expr: &Expr) -> bool {
        match as_call(expr) {
            ("::timestamp" | "::timestamptz", [source]) => self.is_shifted_time(source),
            ("timezone", [zone, source]) => self.is_shifted_time(source) && self.add_zone(zone).is_some(),
            _ => *expr == Expr::Slot(self.time),
        }
    }

    fn add_zone(&mut self, name: &Expr) -> Option<()> {
        let Expr::Literal(Datum::Text(name)) = name else { return None };
        let zone = find_zone(name).ok()?.into_owned();
        if !self.zones.contains(&zone) {
            if self.zones.len() >= ZONES_MAX {
                return None;
            }
            self.zones.push(zone);
        }

        Some(())
    }
}

/// Matches `extract(epoch from source)`.
fn epoch_source(expr: &Expr) -> Option<&Expr> {
    match as_call(expr) {
        ("_extract_decimal", [Expr::Literal(unit), source])
            if UNITS[unit.integer() as usize].0 == "epoch" =>
        {
            Some(source)
        }
        ("extract", [Expr::Literal(unit), source]) if Unit::named(unit.as_str()) == Ok(Unit::Epoch) => {
            Some(source)
        }
        _ => None,
    }
}

/// Matches `column::timestamptz op other` for a `date` or `timestamp` column, and returns the bounds on the
/// column that follow from it in any time zone. The bounds do not replace the condition.
pub(super) fn local_bounds<'e>(
    cast: &'e Expr,
    op: CompareOp,
    other: &Expr,
) -> Vec<(&'e Expr, CompareOp, Expr)> {
    use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};

    let Expr::Call(function, _) = cast else { return Vec::new() };
    let ("::timestamptz", [column]) = as_call(cast) else { return Vec::new() };

    let is_local = matches!(function.parameter(0), Pattern::Type(from) if from.is_datetime());
    let sides = [(Greater, GreaterOrEqual, -OFFSET_MAX_US), (Less, LessOrEqual, OFFSET_MAX_US)].into_iter();
    let sides = sides.filter(|(strict, bound, _)| is_local && [Equal, *strict, *bound].contains(&op));

    Vec::from_iter(sides.map(|(_, bound, margin)| {
        let widen =
            Function::typed("widen", &[SqlType::Timestamp], SqlType::LocalTimestamp, move |time, _| {
                Ok(Datum::Timestamp(time[0].integer().saturating_add(margin).max(i64::MIN + 1)))
            });
        (column, bound, Expr::Call(Arc::new(widen), vec![other.clone()]))
    }))
}
