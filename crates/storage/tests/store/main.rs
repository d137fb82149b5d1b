//! Integration tests for the store. Most run random workloads and compare the result with a naive model.

#![allow(clippy::unwrap_used, reason = "tests report failures by panicking")]

mod any_schema;
mod catalog_changes;
mod compare;
mod corrupt_input;
mod effects;
mod equal_times;
mod expiry;
mod expression_keys;
mod flusher;
mod generate;
mod golden;
mod guarded;
mod model;
mod prepared_changes;
mod random_ddl;
mod random_work;
mod replicated;
mod tiered;
mod tiered_schemas;
mod tiered_streams;
mod totals;

mod validation;
mod view_expressions;
mod view_rollback;
