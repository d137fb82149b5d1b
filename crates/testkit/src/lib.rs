//! Fixtures shared by tests and benchmarks. This crate does not depend on the server.

pub mod cables;
pub mod engine;
pub mod many_rules;
pub mod published_assessment;
