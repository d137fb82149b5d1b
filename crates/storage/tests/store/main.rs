//! The store beside a naive model under random work: rows, indexes, views, streams, undo, effects, frozen
//! views, snapshots.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod any_schema;
mod catalog_changes;
mod compare;
mod equal_times;
mod expression_keys;
mod garbage;
mod generate;
mod golden;
mod guarded;
mod model;
mod prepared_changes;
mod random_ddl;
mod random_work;
mod view_expressions;
