//! The value of an expression for a row. NULL in, NULL out, but where SQL says otherwise.

use super::{
    Condition, Expression, Function,
    time_window::{add_units, time_window, truncate},
};
use crate::{
    catalog::TimeUnit,
    types::Type,
    value::{
        ArithmeticError, ArithmeticOp, Decimal, NULL_BIGINT, Value, arithmetic, compare, convert,
        decimal::DECIMAL_ONE,
    },
};

/// Why an expression has no value for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    #[error(transparent)]
    Arithmetic(#[from] ArithmeticError),
    #[error("a value can't be had as {0}")]
    Cast(Type),
}

/// The row's value in a column.
pub type Columns<'a> = &'a dyn Fn(usize) -> Value;

impl Expression {
    /// Its value for a row.
    pub fn value(&self, row: Columns<'_>) -> Result<Value, ExpressionError> {
        match self {
            Expression::Column(column) => Ok(row(*column)),
            Expression::Literal(value) => Ok(value.clone()),
            Expression::Negate(of) => {
                Ok(arithmetic(ArithmeticOp::Subtract, &Value::BigInt(0), &of.value(row)?)?)
            }
            Expression::Arithmetic { op, left, right } => {
                Ok(arithmetic(*op, &left.value(row)?, &right.value(row)?)?)
            }
            Expression::Call { function, arguments } => function.value(arguments, row),
            Expression::Case { branches, otherwise } => {
                for (condition, value) in branches {
                    if condition.holds(row)? == Some(true) {
                        return value.value(row);
                    }
                }
                otherwise.as_ref().map_or(Ok(Value::Null), |otherwise| otherwise.value(row))
            }
            Expression::Cast { of, to } => cast(of.value(row)?, *to),
        }
    }
}

impl Condition {
    /// `None` when it is unknown.
    pub(crate) fn holds(&self, row: Columns<'_>) -> Result<Option<bool>, ExpressionError> {
        Ok(match self {
            Condition::Compare { op, left, right } => {
                let (left, right) = (left.value(row)?, right.value(row)?);
                let is_known = left != Value::Null && right != Value::Null;
                is_known.then(|| op.holds(compare(&left, &right)))
            }
            Condition::IsNull(of) => Some(of.value(row)? == Value::Null),
            Condition::Not(of) => of.holds(row)?.map(|holds| !holds),
            Condition::And(all) => first(all, false, row)?,
            Condition::Or(any) => first(any, true, row)?,
        })
    }
}

/// `wanted` once one of the conditions is, else unknown if one is, else the other. Later conditions are not
/// looked at.
fn first(conditions: &[Condition], wanted: bool, row: Columns<'_>) -> Result<Option<bool>, ExpressionError> {
    let mut outcome = Some(!wanted);
    for condition in conditions {
        match condition.holds(row)? {
            Some(holds) if holds == wanted => return Ok(Some(wanted)),
            Some(_) => {}
            None => outcome = None,
        }
    }
    Ok(outcome)
}

/// Microseconds of a second, a millisecond or a microsecond.
fn unit_us(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1_000_000,
        TimeUnit::Millisecond => 1000,
        _ => 1,
    }
}

impl Function {
    fn value(self, arguments: &[Expression], row: Columns<'_>) -> Result<Value, ExpressionError> {
        let of_time = |result: &dyn Fn(i64) -> Value| {
            Ok(match arguments[0].value(row)? {
                Value::Timestamp(time_us) => result(time_us),
                _ => Value::Null,
            })
        };
        match self {
            Function::Abs => {
                let value = arguments[0].value(row)?;
                let is_negative = value != Value::Null && compare(&value, &Value::BigInt(0)).is_lt();
                let op = if is_negative { ArithmeticOp::Subtract } else { ArithmeticOp::Add };
                Ok(arithmetic(op, &Value::BigInt(0), &value)?)
            }
            Function::Coalesce => {
                for argument in arguments {
                    let value = argument.value(row)?;
                    if value != Value::Null {
                        return Ok(value);
                    }
                }
                Ok(Value::Null)
            }
            Function::Decode => decode(arguments, row),
            Function::Truncate(unit) => of_time(&|time_us| Value::Timestamp(truncate(unit, time_us))),
            Function::TimeWindow { unit, count, end } => {
                of_time(&|time_us| Value::Timestamp(time_window(unit, count, time_us, end)))
            }
            Function::Extract(part) => of_time(&|time_us| part.of(time_us)),
            Function::SinceEpoch(unit) => of_time(&|time_us| Value::BigInt(time_us / unit_us(unit))),
            Function::ToTimestamp(unit) => {
                let Some(count) = arguments[0].value(row)?.as_integer() else { return Ok(Value::Null) };
                let time_us = count.checked_mul(unit_us(unit)).filter(|time_us| *time_us != NULL_BIGINT);
                time_us.map(Value::Timestamp).ok_or(ExpressionError::Cast(Type::Timestamp))
            }
            Function::DateAdd(unit) => {
                match (arguments[0].value(row)?.as_integer(), arguments[1].value(row)?) {
                    (Some(count), Value::Timestamp(time_us)) => add_units(unit, count, time_us)
                        .map(Value::Timestamp)
                        .ok_or(ExpressionError::Cast(Type::Timestamp)),
                    _ => Ok(Value::Null),
                }
            }
            Function::Upper | Function::Lower | Function::Concat | Function::Substring => {
                let values = arguments.iter().map(|argument| argument.value(row));
                Ok(self.text(&values.collect::<Result<Vec<_>, _>>()?).map_or(Value::Null, Value::Varchar))
            }
        }
    }
}

impl Function {
    /// What a function of texts gives; `None` of a NULL.
    fn text(self, values: &[Value]) -> Option<String> {
        let text =
            |at: usize| if let Value::Varchar(text) = &values[at] { Some(text.as_str()) } else { None };
        match self {
            Function::Upper => text(0).map(str::to_uppercase),
            Function::Lower => text(0).map(str::to_lowercase),
            Function::Concat => (0..values.len()).map(text).collect(),
            _ => {
                let first = values[1].as_integer()?;
                let count = values.get(2).map_or(Some(i64::MAX), Value::as_integer)?;
                let wanted = first..first.saturating_add(count);
                Some(
                    text(0)?.chars().zip(1..).filter(|(_, at)| wanted.contains(at)).map(|(c, _)| c).collect(),
                )
            }
        }
    }
}

fn decode(arguments: &[Expression], row: Columns<'_>) -> Result<Value, ExpressionError> {
    let (value, choices) = arguments.split_first().expect("DECODE has a value");
    let value = value.value(row)?;
    let mut choices = choices.chunks_exact(2);
    for choice in &mut choices {
        if compare(&choice[0].value(row)?, &value).is_eq() {
            return choice[1].value(row);
        }
    }
    choices.remainder().first().map_or(Ok(Value::Null), |default| default.value(row))
}

/// Fractions are cut off; all else converts as parameters do.
pub(crate) fn cast(value: Value, to: Type) -> Result<Value, ExpressionError> {
    let value = match value {
        Value::Float(number) if to.is_integer() => Value::Float(number.trunc()),
        Value::Decimal(Decimal(number)) if to.is_integer() => {
            Value::Decimal(Decimal(number - number % DECIMAL_ONE))
        }
        value => value,
    };
    convert(&value, to).map_err(|_| ExpressionError::Cast(to))
}
