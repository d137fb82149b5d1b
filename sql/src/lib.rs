//! SQL: one planner and one executor, for statements inside a transaction and for questions to frozen views.
//! So there is one dialect, which docs/SQL.md describes. This crate never knows: IO, clocks, threads, who
//! asks.
//!
//! In reading order:
//! - [`Datum`], [`SqlType`], [`ResultSet`]: what is computed with, and what comes out.
//! - [`Script`]: a text becomes syntax trees. [`plan`]: those become [`Statement`]s, by way of `planner`
//!   (names and types), `plan` and `expression` (what it makes), and `optimize` (indexes, the order of
//!   joins).
//! - [`Query`] and [`Write`] run on [`Partitions`], by way of `execute` and `functions`.
//! - [`Transaction`]: writes whose rows are looked for in frozen views first, so that calls need not wait.
//! - [`PlanBudget`] and [`Usage`]: the CPU and memory accounting of all these stages.
//! - [`Extension`]: what a front end adds.

mod budget;
mod cast;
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
mod plan;
mod planner;
mod query;
mod script;
#[cfg(test)]
mod tests;
mod transaction;
mod types;
mod write;

pub use budget::{PlanBudget, Usage};
pub use cast::cast;
pub use datum::{Datum, Interval};
pub use error::{Constraint, ErrorKind, SqlError};
pub use execute::{Environment, SnapshotSource, Partitions};
pub use extension::{Extension, RowIterator, TableFunction};
pub use functions::Function;
pub use planner::{Conventions, Parameter, Plans, PlanContext, Statement, describe_view, plan};
pub use query::{Query, PartitionScope, Row};
pub use script::{Script, only_reads};
pub use transaction::Transaction;
pub use types::{Column, ResultSet, SqlType};
pub use write::{ChangeSize, Verb, Write};
