//! Evaluates expressions against a row, with SQL's NULL semantics.

use super::{
    Condition, Expression, Function, scalar,
    time_window::{add_units, time_window, truncate, unit_length},
};
use crate::{
    types::Type,
    value::{ArithmeticError, ArithmeticOp, Value, arithmetic},
};

/// An error in evaluating an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    #[error(transparent)]
    Arithmetic(#[from] ArithmeticError),
    #[error("cannot cast the value to {0}")]
    Cast(Type),
}

/// The input of an evaluation: a function that returns the row's value in a column.
pub type RowContext<'a> = dyn Fn(usize) -> Value + 'a;

impl Expression {
    /// Evaluates the expression for `row`.
    ///
    /// # Errors
    ///
    /// Fails on overflow, division by zero or an invalid cast.
    pub fn value(&self, row: &RowContext<'_>) -> Result<Value, ExpressionError> {
        match self {
            Expression::Column(column) => Ok(row(*column)),
            Expression::Literal(value) => Ok(value.clone()),
            Expression::Negate(operand) => {
                Ok(arithmetic(ArithmeticOp::Subtract, &Value::BigInt(0), &operand.value(row)?)?)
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
            Expression::Cast { operand, to } => {
                scalar::cast(&operand.value(row)?, *to).map_err(|_| ExpressionError::Cast(*to))
            }
        }
    }
}

impl Condition {
    /// Evaluates the condition for `row`. Returns `None` for SQL's UNKNOWN.
    pub fn holds(&self, row: &RowContext<'_>) -> Result<Option<bool>, ExpressionError> {
        Ok(match self {
            Condition::Compare { op, left, right } => {
                let left = left.value(row)?;
                let right = right.value(row)?;
                let is_known = left != Value::Null && right != Value::Null;
                is_known.then(|| op.holds(scalar::compare(&left, &right)))
            }
            Condition::IsNull(operand) => Some(operand.value(row)? == Value::Null),
            Condition::Not(operand) => operand.holds(row)?.map(|holds| !holds),
            Condition::And(all) => short_circuit(all, false, row)?,
            Condition::Or(any) => short_circuit(any, true, row)?,
        })
    }
}

/// Evaluates AND (`wanted` is `false`) or OR (`wanted` is `true`) in three-valued logic. Stops at the first
/// condition that equals `wanted`.
fn short_circuit(
    conditions: &[Condition],
    wanted: bool,
    row: &RowContext<'_>,
) -> Result<Option<bool>, ExpressionError> {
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

impl Function {
    fn value(self, arguments: &[Expression], row: &RowContext<'_>) -> Result<Value, ExpressionError> {
        let map_timestamp = |result: &dyn Fn(i64) -> Value| {
            Ok(match arguments[0].value(row)? {
                Value::Timestamp(time_us) => result(time_us),
                _ => Value::Null,
            })
        };

        match self {
            Function::Abs => Ok(scalar::abs(&arguments[0].value(row)?)?),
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
            Function::Truncate(unit) => map_timestamp(&|time_us| Value::Timestamp(truncate(unit, time_us))),
            Function::TimeWindow { unit, count, end } => {
                map_timestamp(&|time_us| Value::Timestamp(time_window(unit, count, time_us, end)))
            }
            Function::Extract(part) => map_timestamp(&|time_us| part.extract(time_us)),
            Function::SinceEpoch(unit) => {
                map_timestamp(&|time_us| Value::BigInt(scalar::since_epoch(time_us, unit_length(unit).1)))
            }
            Function::ToTimestamp(unit) => {
                let Some(count) = arguments[0].value(row)?.as_integer() else { return Ok(Value::Null) };
                let time_us = scalar::to_timestamp(count, unit_length(unit).1);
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

    /// Evaluates a string function. Returns `None` if any argument is NULL.
    fn text(self, values: &[Value]) -> Option<String> {
        let text =
            |index: usize| if let Value::Varchar(text) = &values[index] { Some(text.as_str()) } else { None };
        match self {
            Function::Upper => text(0).map(scalar::uppercase),
            Function::Lower => text(0).map(scalar::lowercase),
            Function::Concat => (0..values.len()).map(text).collect(),
            _ => {
                let length = match values.get(2) {
                    Some(length) => Some(length.as_integer()?),
                    None => None,
                };
                Some(scalar::substring(text(0)?, values[1].as_integer()?, length).to_owned())
            }
        }
    }
}

fn decode(arguments: &[Expression], row: &RowContext<'_>) -> Result<Value, ExpressionError> {
    let (value, choices) = arguments.split_first().expect("DECODE has a value");
    let value = value.value(row)?;
    let (choices, default) = choices.as_chunks();
    for [search, result] in choices {
        if scalar::compare(&search.value(row)?, &value).is_eq() {
            return result.value(row);
        }
    }

    default.first().map_or(Ok(Value::Null), |default| default.value(row))
}
