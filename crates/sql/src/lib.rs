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

mod budget;
pub mod cast;
mod datum;
mod dialect;
mod error;
mod execute;
mod explain;
mod expression;
mod extension;
mod functions;
pub mod limits;
mod optimize;
pub mod plan;
mod planner;
mod query;
mod script;
pub mod system_view;
#[cfg(test)]
mod tests;
mod transaction;
mod types;
mod write;

pub use budget::{PlanBudget, Usage};
pub use cast::cast;
pub use datum::{Datum, Interval};
pub use error::{Constraint, ErrorKind, SqlError};
pub use execute::{Environment, Partitions, SnapshotSource};
pub use extension::{Extension, RowIterator, TableFunction};
pub use functions::Function;
pub use planner::{Conventions, Parameter, PlanContext, Plans, Statement, describe_view, plan};
pub use query::{PartitionScope, Query, Row};
pub use script::{Script, only_reads};
pub use transaction::Transaction;
pub use types::{Column, ResultSet, SqlType};
pub use write::{ChangeSize, Verb, Write};
