//! Kafka's protocol.
//!
//! - [`records`]: record batches; [`protocol`]: requests and responses;
//! - [`groups`]: who is in a consumer group;
//! - [`server`]: connections, and what requests do.

pub mod groups;
pub mod protocol;
pub(crate) mod server;
