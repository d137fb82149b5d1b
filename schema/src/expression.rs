//! Type-checked expressions for materialized views and unique indexes.
//!
//! Evaluation is deterministic: a given row produces the same value or error on every node.

mod calendar;
mod cost;
mod evaluate;
mod portable;
pub mod scalar;
pub mod time_window;

pub use calendar::DatePart;
pub use cost::{RowCostError, check_row_cost};
pub use evaluate::{ExpressionError, RowContext};

use crate::{
    catalog::{CompareOp, TableDef, TimeUnit},
    types::Type,
    value::{ArithmeticOp, Value},
};

/// A type-checked scalar expression whose column names are resolved to indexes.
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// A column of the input row.
    Column(usize),
    Literal(Value),
    Negate(Box<Expression>),
    Arithmetic {
        op: ArithmeticOp,
        left: Box<Expression>,
        right: Box<Expression>,
    },
    Call {
        function: Function,
        arguments: Vec<Expression>,
    },
    /// The value of the first branch whose condition is true.
    Case {
        branches: Vec<(Condition, Expression)>,
        otherwise: Option<Box<Expression>>,
    },
    Cast {
        operand: Box<Expression>,
        to: Type,
    },
}

/// A boolean expression in SQL's three-valued logic.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    Compare { op: CompareOp, left: Expression, right: Expression },
    IsNull(Expression),
    Not(Box<Condition>),
    And(Vec<Condition>),
    Or(Vec<Condition>),
}

impl Expression {
    /// Returns whether the expression reads a `PERSONAL` column of `table`.
    pub(crate) fn is_personal(&self, table: &TableDef) -> bool {
        match self {
            Expression::Column(column) => table.columns[*column].personal,
            Expression::Literal(_) => false,
            Expression::Negate(operand) | Expression::Cast { operand, .. } => operand.is_personal(table),
            Expression::Arithmetic { left, right, .. } => left.is_personal(table) || right.is_personal(table),
            Expression::Call { arguments, .. } => {
                arguments.iter().any(|argument| argument.is_personal(table))
            }
            Expression::Case { branches, otherwise } => {
                branches.iter().any(|(when, then)| when.is_personal(table) || then.is_personal(table))
                    || otherwise.iter().any(|value| value.is_personal(table))
            }
        }
    }
}

impl Condition {
    fn is_personal(&self, table: &TableDef) -> bool {
        match self {
            Condition::Compare { left, right, .. } => left.is_personal(table) || right.is_personal(table),
            Condition::IsNull(operand) => operand.is_personal(table),
            Condition::Not(operand) => operand.is_personal(table),
            Condition::And(all) | Condition::Or(all) => all.iter().any(|part| part.is_personal(table)),
        }
    }
}

/// A scalar function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    Abs,
    /// The first argument that is not NULL.
    Coalesce,
    /// `DECODE(value, search, result, … [, default])`: the result paired with the first search that equals
    /// the value. Two NULLs are considered equal.
    Decode,
    /// The start of the calendar unit, UTC.
    Truncate(TimeUnit),
    TimeWindow {
        unit: TimeUnit,
        count: u32,
        end: bool,
    },
    Extract(DatePart),
    /// Whole seconds, milliseconds or microseconds since 1970.
    SinceEpoch(TimeUnit),
    /// The inverse of `SinceEpoch`.
    ToTimestamp(TimeUnit),
    /// `DATEADD(unit, count, time)`. The day is clamped to the length of the target month.
    DateAdd(TimeUnit),
    Upper,
    Lower,
    Concat,
    /// `SUBSTRING(text, first [, count])`. Characters are numbered from 1.
    Substring,
}
