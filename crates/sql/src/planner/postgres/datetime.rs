//! Planning of interval literals and of the functions that read the transaction's timestamp.

use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::Expr,
    planner::{Planner, Typed},
    postgres::{
        Modifier,
        datetime::{Unit, apply_modifier, parse_interval},
    },
};
use sqlparser::ast::{self, DateTimeField};

/// The parameters of `make_interval`.
const INTERVAL_PARAMETERS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

impl<'a> Planner<'a> {
    /// Plans `INTERVAL 'text' [field [TO field]]`.
    pub(super) fn interval_literal(&mut self, interval: &'a ast::Interval) -> Result<Typed> {
        let Expr::Literal(Datum::Text(text)) = self.expr(&interval.value)?.expr else {
            return Err(SqlError::syntax(
                "INTERVAL requires a string constant; for a variable length, write n * INTERVAL '1 day'",
            ));
        };

        let first = interval.leading_field.as_ref().map_or(Ok(Unit::Second), qualifier)?;
        let last = interval.last_field.as_ref().map_or(Ok(first), qualifier)?;
        let is_range = first > last && (first >= Unit::Month) == (last >= Unit::Month);
        if interval.last_field.is_some() && !is_range
            || interval.leading_precision.is_some() && first != Unit::Second
        {
            return Err(SqlError::syntax(
                "invalid interval qualifier; expected one such as DAY TO SECOND(3)",
            ));
        }

        let precision = interval
            .fractional_seconds_precision
            .or(interval.leading_precision)
            .map_or(6, |digits| digits.min(6));
        let value = Datum::Interval(parse_interval(&text, [first, last])?);
        Ok(Typed::literal(apply_modifier(&value, SqlType::Interval, precision as i32)?))
    }

    /// Plans a function that depends on the current time. Returns `None` for other functions.
    pub(super) fn datetime_call(&mut self, name: &str, arguments: &[Typed]) -> Result<Option<Typed>> {
        let to = match (name, arguments) {
            ("now" | "transaction_timestamp" | "statement_timestamp", [])
            | ("current_timestamp", [] | [_]) => SqlType::Timestamp,
            ("localtimestamp", [] | [_]) => SqlType::LocalTimestamp,
            ("localtime", [] | [_]) => SqlType::Time,
            ("current_date", []) => SqlType::Date,
            ("age", [start]) if start.sql_type.is_datetime() => {
                let arguments = vec![self.current_time(SqlType::Date, None)?, self.copy(start)?];
                return self.apply("age", arguments).map(Some);
            }
            ("current_time" | "clock_timestamp" | "timeofday", _) => {
                return Err(SqlError::coded(
                    "0A000",
                    format!("{name} is not supported; use now() or localtime"),
                ));
            }
            _ => return Ok(None),
        };

        let precision = match arguments.first().map(|argument| &argument.expr) {
            None => None,
            Some(&Expr::Literal(Datum::Integer(digits @ 0..))) => {
                Some(Modifier::Precision(digits.min(6) as i32))
            }
            Some(_) => {
                return Err(SqlError::syntax(format!(
                    "the precision of {name} must be an integer from 0 to 6"
                )));
            }
        };

        self.current_time(to, precision).map(Some)
    }

    fn current_time(&mut self, to: SqlType, precision: Option<Modifier>) -> Result<Typed> {
        Ok(Typed::new(self.assign_cast(Typed::new(Expr::Now, SqlType::Timestamp), to, precision)?, to))
    }

    /// Plans `make_interval`, whose arguments can be named and default to zero.
    pub(in crate::planner) fn make_interval(&mut self, arguments: &'a [ast::FunctionArg]) -> Result<Typed> {
        use ast::{FunctionArg, FunctionArgExpr};

        let invalid = || {
            let names = INTERVAL_PARAMETERS.join(", ");
            SqlError::syntax(format!("make_interval takes each of these arguments at most once: {names}"))
        };
        let mut values = INTERVAL_PARAMETERS.map(|_| None);
        let mut has_names = false;

        for (position, argument) in arguments.iter().enumerate() {
            let (position, value) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) if !has_names => (Some(position), value),
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                    has_names = true;
                    (
                        INTERVAL_PARAMETERS.iter().position(|known| name.value.eq_ignore_ascii_case(known)),
                        value,
                    )
                }
                _ => return Err(invalid()),
            };

            let slot = position.and_then(|position| values.get_mut(position)).filter(|slot| slot.is_none());
            *slot.ok_or_else(invalid)? = Some(self.expr(value)?);
        }

        let zero = || Typed::new(Expr::Literal(Datum::Integer(0)), SqlType::Integer);
        self.apply("make_interval", values.map(|value| value.unwrap_or_else(zero)).into())
    }
}

fn qualifier(field: &DateTimeField) -> Result<Unit> {
    use DateTimeField::{Day, Hour, Minute, Month, Second, Year};

    match field {
        Year | Month | Day | Hour | Minute | Second => Unit::named(&field.to_string()),
        // PostgreSQL reads any other word as a column alias.
        _ => Err(SqlError::syntax(format!(
            "{field} is not an interval qualifier; put the unit inside the quotes"
        ))),
    }
}
