//! The rule language: a subset of CEL, extended with history windows, lists and model scores.
//!
//! A [`Compiler`] turns expressions into a [`Program`]. `lexer` and `parser` build a syntax tree, and `check`
//! resolves names and types into `code`, a graph that shares common subexpressions.
//!
//! A program evaluates an event in two steps:
//! 1. It reads [`RuleInputs`] to produce [`Observations`]. Each history is scanned once (`scan`), and long
//!    histories use running `totals` and sliding-window summaries (`hot`).
//! 2. It evaluates conditions from the event and the observations alone, so a stored decision can be
//!    explained later. The rule `index` skips most conditions.
//!
//! [`budget`] bounds the cost of evaluation. This crate performs no I/O and reads no clock.

mod aggregate;
pub mod budget;
mod calendar;
mod cases;
mod check;
mod code;
mod column_sums;
mod compiler;
mod completion;
pub mod csv_file;
mod error;
mod evaluate;
mod faults;
mod filter;
mod formula;
mod functions;
mod hot;
mod index;
mod inputs;
mod lexer;
mod lookup;
mod moments;
mod names;
mod nearest;
mod needed_fields;
mod network;
mod observations;
mod observed;
mod operands;
mod parser;
mod plan;
mod precondition;
mod program;
mod reads;
mod regions;
mod sample;
mod scalar;
mod scan;
mod scan_limit;
mod scores;
mod signatures;
mod syntax;
mod timetable;
mod tokens;
mod totals;
mod values;

#[cfg(test)]
mod tests;

pub use calendar::Zone;
pub use compiler::{Compiler, ExpressionId};
pub use completion::function_examples;
pub use error::{ExpressionError, ExpressionErrorKind};
pub use faults::{Fault, RequiredFields, is_blank};
pub use formula::{Formula, NoData};
pub use functions::parse_ip;
pub use inputs::RuleInputs;
pub use names::{Entity, EventHistory, LedgerName, MissingFile, Names, Variable, find_file};
pub use observations::{Observations, ObservationsError};
pub use operands::{Operand, TextComparison};
pub use program::{ConditionResults, Missing, Part, Program, Truth};
pub use reads::{Access, HistoryUse, HistoryWindow, QueryReads, Read};
pub use regions::{Gap, Regions};
pub use scalar::{Kind, format_duration};
pub use scan_limit::{RowBudget, SCAN_LIMIT, SCAN_LIMIT_MIN, WINDOW_LIMIT};
pub use tokens::TokenSources;
