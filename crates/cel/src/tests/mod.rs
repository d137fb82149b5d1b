//! End-to-end tests that compile and evaluate expressions.

mod conformance;
mod errors;
mod functions;
mod hot_keys;
mod oracle;
mod packs;
mod random;
mod reference;
mod semantics;
mod statistics;
mod support;
