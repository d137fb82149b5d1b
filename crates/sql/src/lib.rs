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

mod dialect;
mod execute;
mod explain;
mod expression;
mod optimize;
pub mod plan;
mod planner;
mod query;
mod script;
pub mod system_view;
#[cfg(test)]
mod tests;
mod transaction;
mod write;

pub use execute::{Environment, Partitions, SnapshotSource};
pub use planner::{Conventions, Parameter, PlanContext, Plans, Statement, describe_view, plan};
pub use query::{PartitionScope, Query, Row};
pub use script::{Script, only_reads};
pub use tollgate_scalar::*;
pub use transaction::Transaction;
pub use write::{ChangeSize, Verb, Write};
