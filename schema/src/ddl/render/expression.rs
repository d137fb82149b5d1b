//! Renders view expressions as canonical SQL.

use std::fmt::{self, Write};

use super::{separator, write_literal, write_typed_literal};
use crate::{
    catalog::{CompareOp, TableDef, TimeUnit},
    expression::{Condition, DatePart, Expression, Function},
    types::Type,
    value::{ArithmeticOp, Value},
};

pub(super) fn write_expression(out: &mut String, expression: &Expression, source: &TableDef) -> fmt::Result {
    match expression {
        Expression::Column(column) => out.write_str(&source.columns[*column].name),
        // Integer literals are BIGINT, so a TINYINT is a boolean.
        Expression::Literal(value @ Value::TinyInt(_)) => write_typed_literal(out, value, Type::Boolean),
        Expression::Literal(value) => write_literal(out, value),
        Expression::Negate(operand) => {
            // Without the space, a negative operand would produce `--` and start a comment.
            out.write_str("(- ")?;
            write_operand(out, operand, 3, source)?;
            out.write_char(')')
        }
        Expression::Arithmetic { op, left, right } => {
            // Omit parentheses in left-associative chains, so that long chains stay within the nesting limit.
            let precedence = precedence(*op);
            write_operand(out, left, precedence, source)?;
            out.write_str(match op {
                ArithmeticOp::Add => " + ",
                ArithmeticOp::Subtract => " - ",
                ArithmeticOp::Multiply => " * ",
                ArithmeticOp::Divide => " / ",
                ArithmeticOp::Remainder => " % ",
            })?;

            write_operand(out, right, precedence + 1, source)
        }
        Expression::Call { function, arguments } => write_call(out, *function, arguments, source),
        Expression::Case { branches, otherwise } => {
            out.write_str("CASE")?;
            for (condition, value) in branches {
                out.write_str(" WHEN ")?;
                write_condition(out, condition, source)?;
                out.write_str(" THEN ")?;
                write_expression(out, value, source)?;
            }

            if let Some(otherwise) = otherwise {
                out.write_str(" ELSE ")?;
                write_expression(out, otherwise, source)?;
            }

            out.write_str(" END")
        }
        Expression::Cast { operand, to } => {
            out.write_str("CAST(")?;
            write_expression(out, operand, source)?;
            write!(out, " AS {to})")
        }
    }
}

fn precedence(op: ArithmeticOp) -> u8 {
    match op {
        ArithmeticOp::Add | ArithmeticOp::Subtract => 1,
        ArithmeticOp::Multiply | ArithmeticOp::Divide | ArithmeticOp::Remainder => 2,
    }
}

/// Writes an operand, in parentheses if its precedence is lower than `min_precedence`.
fn write_operand(
    out: &mut String,
    operand: &Expression,
    min_precedence: u8,
    source: &TableDef,
) -> fmt::Result {
    match operand {
        Expression::Arithmetic { op, .. } if precedence(*op) < min_precedence => {
            out.write_char('(')?;
            write_expression(out, operand, source)?;
            out.write_char(')')
        }
        _ => write_expression(out, operand, source),
    }
}

fn write_call(
    out: &mut String,
    function: Function,
    arguments: &[Expression],
    source: &TableDef,
) -> fmt::Result {
    match function {
        Function::Abs => out.write_str("ABS(")?,
        Function::Coalesce => out.write_str("COALESCE(")?,
        Function::Upper => out.write_str("UPPER(")?,
        Function::Lower => out.write_str("LOWER(")?,
        Function::Concat => out.write_str("CONCAT(")?,
        Function::Substring => out.write_str("SUBSTRING(")?,
        Function::DateAdd(unit) => write!(out, "DATEADD({}, ", unit_word(unit))?,
        Function::Decode => out.write_str("DECODE(")?,
        Function::Truncate(unit) => write!(out, "TRUNCATE({}, ", unit_word(unit))?,
        Function::TimeWindow { unit, count, .. } => {
            write!(out, "TIME_WINDOW({}, {count}, ", unit_word(unit))?
        }
        Function::Extract(part) => write!(out, "EXTRACT({} FROM ", part_word(part))?,
        Function::SinceEpoch(unit) => write!(out, "SINCE_EPOCH({}, ", unit_word(unit))?,
        Function::ToTimestamp(unit) => write!(out, "TO_TIMESTAMP({}, ", unit_word(unit))?,
    }

    for (position, argument) in arguments.iter().enumerate() {
        out.write_str(separator(position))?;
        write_expression(out, argument, source)?;
    }

    out.write_str(match function {
        Function::TimeWindow { end: true, .. } => ", END)",
        Function::TimeWindow { end: false, .. } => ", START)",
        _ => ")",
    })
}

fn write_condition(out: &mut String, condition: &Condition, source: &TableDef) -> fmt::Result {
    let mut write_joined = |conditions: &[Condition], word: &str| {
        out.write_char('(')?;
        for (position, condition) in conditions.iter().enumerate() {
            if position > 0 {
                out.write_str(word)?;
            }
            write_condition(out, condition, source)?;
        }
        out.write_char(')')
    };

    match condition {
        Condition::And(conditions) => write_joined(conditions, " AND "),
        Condition::Or(conditions) => write_joined(conditions, " OR "),
        Condition::Not(operand) => {
            out.write_str("(NOT ")?;
            write_condition(out, operand, source)?;
            out.write_char(')')
        }
        Condition::IsNull(operand) => {
            write_expression(out, operand, source)?;
            out.write_str(" IS NULL")
        }
        Condition::Compare { op, left, right } => {
            write_expression(out, left, source)?;
            write!(out, " {} ", operator(*op))?;
            write_expression(out, right, source)
        }
    }
}

fn part_word(part: DatePart) -> &'static str {
    match part {
        DatePart::Year => "YEAR",
        DatePart::Quarter => "QUARTER",
        DatePart::Month => "MONTH",
        DatePart::Day => "DAY",
        DatePart::DayOfWeek => "DAY_OF_WEEK",
        DatePart::DayOfYear => "DAY_OF_YEAR",
        DatePart::Week => "WEEK",
        DatePart::Weekday => "WEEKDAY",
        DatePart::Hour => "HOUR",
        DatePart::Minute => "MINUTE",
        DatePart::Second => "SECOND",
    }
}

pub(super) fn operator(op: CompareOp) -> &'static str {
    match op {
        CompareOp::Equal => "=",
        CompareOp::NotEqual => "<>",
        CompareOp::Less => "<",
        CompareOp::LessOrEqual => "<=",
        CompareOp::Greater => ">",
        CompareOp::GreaterOrEqual => ">=",
        CompareOp::IsNull => "IS NULL",
        CompareOp::IsNotNull => "IS NOT NULL",
    }
}

pub(super) fn unit_word(unit: TimeUnit) -> &'static str {
    match unit {
        TimeUnit::Microsecond => "MICROSECOND",
        TimeUnit::Millisecond => "MILLISECOND",
        TimeUnit::Second => "SECOND",
        TimeUnit::Minute => "MINUTE",
        TimeUnit::Hour => "HOUR",
        TimeUnit::Day => "DAY",
        TimeUnit::Week => "WEEK",
        TimeUnit::Month => "MONTH",
        TimeUnit::Quarter => "QUARTER",
        TimeUnit::Year => "YEAR",
    }
}
