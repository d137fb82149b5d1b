//! What a view computes of a row: checked expressions and their values. An expression has a value or an error
//! for every row, the same one everywhere. Knows nothing of SQL text, of views and of how rows are kept.

mod calendar;
mod cost;
mod evaluate;
pub mod scalar;
pub mod time_window;

pub use calendar::DatePart;
pub use cost::check_row_cost;
pub use evaluate::{ExpressionError, RowContext, Semantics};

use crate::{
    catalog::{CompareOp, TimeUnit},
    types::Type,
    value::{ArithmeticOp, Value},
};

/// Names are positions, types agree.
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// Of the row.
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
    /// The first branch whose condition holds.
    Case {
        branches: Vec<(Condition, Expression)>,
        otherwise: Option<Box<Expression>>,
    },
    Cast {
        of: Box<Expression>,
        to: Type,
    },
}

/// What is true, false, or unknown for a NULL.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    Compare { op: CompareOp, left: Expression, right: Expression },
    IsNull(Expression),
    Not(Box<Condition>),
    And(Vec<Condition>),
    Or(Vec<Condition>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    Abs,
    /// The first argument that is not NULL.
    Coalesce,
    /// `DECODE(value, search, result, … [, default])`: the result behind the first search that equals the
    /// value. A NULL equals a NULL here.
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
    /// The other way round.
    ToTimestamp(TimeUnit),
    /// `DATEADD(unit, count, time)`. A day that the new month does not have becomes its last one.
    DateAdd(TimeUnit),
    Upper,
    Lower,
    Concat,
    /// `SUBSTRING(text, first [, count])`, in characters that count from 1.
    Substring,
}
