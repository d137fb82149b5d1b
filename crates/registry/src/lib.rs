//! The [`Registry`] binds a catalog to the stored procedures and rule packs that run on it.
//!
//! - [`schema_change`] replaces the catalog in a multi-partition transaction.
//! - [`seed_rows`] inserts the rows that a schema file declares.
//! - [`privileges`] determines which procedures and tables a role may use.
//! - [`testing`] runs procedures without a server, and [`pack_tests`] runs the test cases of a pack.
//!
//! This crate performs no I/O and reads no clock.

pub mod drafts;
pub mod pack_tests;
pub mod privileges;
pub mod registry;
pub mod schema_change;
pub mod seed_rows;
pub mod stored_models;
pub mod stored_tests;
pub mod testing;

pub use registry::{Registry, SharedRegistry};
