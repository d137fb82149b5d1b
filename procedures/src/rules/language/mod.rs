//! The language of rules: CEL's form and meaning over an event, the rows of entities, lists, and histories.
//! It knows catalogues, rows and timelines, but no packs of rules and no transactions.
//!
//! An expression is worked on in this order:
//! - [`tokens`] and [`parser`] make [`syntax`] of its text;
//! - [`check`] finds out what its names mean ([`names`]) and gives it types: what it lets through has an end
//!   and can't fail; the result is [`code`], in which equal parts are one;
//! - [`program`] asks the store ([`facts`]) for each event what the expressions have to know: the
//!   [`observations`]. Histories are walked once for all that is asked of them ([`walk`], [`tally`],
//!   [`sliding_sums`]), and long ones have running [`totals`];
//! - [`evaluate`] computes everything else of the event and the observations alone. [`index`] spares it most
//!   conditions, which are written as [`cases`] for that. A [`precondition`] may spare it all of them.
//!
//! [`regions`] finds conditions that are probably not meant as they stand. [`scores`] brings in models,
//! and [`timetable`] the travel times between stations. [`budget`] bounds the cost of evaluation.

pub mod budget;
mod calendar;
mod cases;
mod check;
mod code;
mod column_sums;
mod compiler;
mod error;
mod evaluate;
mod facts;
mod filter;
mod functions;
mod index;
mod names;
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
mod scalar;
mod scores;
mod signatures;
mod sliding_sums;
mod spans;
mod syntax;
mod tally;
mod timetable;
mod tokens;
mod totals;
mod walk;

#[cfg(test)]
mod tests;

pub(super) use calendar::Zone;
pub use compiler::{Compiler, ExpressionId};
pub use error::ExpressionError;
pub use facts::RuleInputs;
pub use names::{Entity, EventHistory, LedgerName, Names, Variable, find_file};
pub use observations::{Observations, ObservationsError};
pub use operands::{Operand, TextComparison};
pub use program::{ConditionResults, Missing, Part, Program, Truth};
pub use reads::{HistoryWindow, Read};
pub use regions::{Gap, Regions};
pub use scalar::span_text;
pub use spans::parse as span_us;
