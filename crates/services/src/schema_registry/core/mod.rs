//! The state machine of a Confluent-compatible schema registry. It performs no I/O or authorization.
//!
//! `Registry::decide` returns the response to a request and an optional change. The caller persists that
//! change and calls `Registry::apply` before responding. If a concurrent change was persisted first, the
//! caller applies that one and retries the request.
//!
//! `subject` holds the state, `change` its transitions, and `level` the compatibility rules. `routes`
//! dispatches requests to `read`, `write` and `settings`.
//!
//! Contexts and modes other than READWRITE are not supported.

mod change;
mod level;
mod read;
mod references;
mod request;
mod response;
mod routes;
mod settings;
mod subject;
mod write;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

/// The media type of Confluent Schema Registry requests and responses.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub(crate) use change::Change;
pub(crate) use references::{Definition, Resolver};
pub(crate) use subject::Registry;
