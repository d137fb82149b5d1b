//! The log, its files and raft's promises through crashes, in one program so that it is linked once: a module
//! for each behaviour. `cargo test -p tollgate-cluster --test all MODULE` runs one.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consensus;
mod golden;
mod log_copy;
mod log_crash;
mod one_voter;
mod snapshot_crash;
mod three_voters;
mod torn_copy;
