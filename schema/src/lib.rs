//! The data model: column types, values, the catalog and their encodings. This crate performs no I/O.
//!
//! - [`types`] and [`value`]: VoltDB's column types, and values with their conversions. [`refinement`]:
//!   PostgreSQL's column types.
//! - [`ddl`] parses and validates DDL into a [`catalog`]. [`lexer`] tokenizes all SQL text.
//! - [`expression`]: the expressions of materialized views and indexes.
//! - [`row`]: the byte layout of a row. [`record`]: a row as a list of values.
//! - [`codec`]: VoltDB's wire encoding of values, parameters and result tables.
//! - [`ring`] maps keys to partitions, [`mask`] hides personal data, and [`suggest`] corrects misspelled
//!   names.
//! - [`token`]: the type that replaces card numbers. [`redact`] removes them from untyped text.

pub mod catalog;
pub mod cell;
pub mod codec;
pub mod ddl;
pub mod decision_tables;
pub mod derived;
pub mod duration;
pub mod expression;
pub mod fingerprint;
pub mod lake;
pub mod lexer;
pub mod mask;
pub mod plpgsql;
pub mod record;
pub mod redact;
pub mod refinement;
pub mod ring;
pub mod row;
pub mod suggest;
pub mod task;
pub mod token;
pub mod types;
pub mod value;

pub use value::timestamp;
