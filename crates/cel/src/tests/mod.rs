//! End-to-end tests that compile and evaluate expressions.

mod conformance;
mod errors;
mod faults;
mod functions;
mod hot_keys;
mod late_events;
mod oracle;
mod packs;
mod random;
mod reference;
mod semantics;
mod statistics;
mod support;
