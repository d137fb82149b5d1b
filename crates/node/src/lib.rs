//! The runtime of one node: everything between a front end and the deterministic engine.
//!
//! - [`ports`] accepts connections and enforces connection limits.
//! - [`security`] authenticates and authorizes callers, and writes the audit log.
//! - [`calls`] admits calls and routes them to executors.
//! - [`runtime`] runs the executor, log and snapshot threads, and recovers the data directory.
//! - [`background`] supervises background work, and keeps a restored copy silent.
//! - [`peers`] connects the nodes of a cluster.
//! - [`settings`] converts the configuration, and loads the packs that it names.
//! - [`traces`] exports OpenTelemetry spans.

pub mod background;
pub mod calls;
pub mod peers;
pub mod ports;
pub mod runtime;
pub mod security;
pub mod settings;
pub mod traces;
