//! Integration and simulation tests that require no third-party programs. They are one target so that they
//! are linked once. `cargo test --test all MODULE` runs one module.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod capacity;
mod cluster;
mod command_line;
mod durability;
mod golden;
mod hostile;
mod in_process;
mod kafka;
mod kill9;
mod operations;
mod payments;
mod plpgsql;
mod postgres;
mod procedures;
mod rules;
mod security;
mod simulator;
mod sql;
mod support;
mod system;
mod workbench;
