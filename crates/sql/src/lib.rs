//! The SQL planner and executor, for both transactions and read snapshots. See `docs/reference/sql.md` for
//! the dialect.
//!
//! 1. [`Script`] parses SQL into syntax trees.
//! 2. [`plan()`] resolves names and types, selects indexes and orders joins, producing [`Statement`]s.
//! 3. A [`Query`] or [`Write`] runs on [`Partitions`]. A query returns a [`ResultSet`] of [`Datum`]s.
//!
//! A [`Transaction`] searches a read snapshot for the rows to change, so that it blocks a partition only
//! briefly. [`PlanBudget`] and [`Usage`] bound CPU and memory. A front end adds tables and functions through
//! [`Extension`]. This crate performs no I/O and reads no clock.

pub mod constraints;
mod dialect;
pub mod embedded;
mod execute;
mod explain;
mod expression;
mod generic;
mod optimize;
pub mod plan;
mod planner;
mod query;
mod query_syntax;
mod script;
pub mod system_view;
#[cfg(test)]
mod tests;
mod transaction;
mod write;

pub use execute::{Clock, Environment, Partitions, SnapshotSource};
pub use generic::{BoundStatement, GenericPlan};
pub use planner::personal_flow::{PersonalWrites, unmasked_copy};
pub use planner::procedure_call::{CallParameter, CallPlan, ProcedureCall};
pub use planner::token_flow::LOSES_TOKEN;
pub use planner::tokens::{NOT_A_TOKEN, TokenRole};
pub use planner::{Conventions, Parameter, PlanContext, Plans, Statement, describe_view, plan};
pub use query::{PartitionScope, Query, Row};
pub use script::{Script, main_keyword, only_reads};
use tollgate_scalar::error;
pub use tollgate_scalar::{
    Column, Constraint, Datum, ErrorKind, Extension, Function, Interval, Numeric, PlanBudget, Random,
    ResultSet, RowIterator, SqlError, SqlType, TableFunction, Usage, budget, cast, datum, functions, limits,
    numeric, postgres,
};
pub use transaction::{Outcome, Transaction};
pub use write::{ChangeSize, Verb, Write, storage_error};
