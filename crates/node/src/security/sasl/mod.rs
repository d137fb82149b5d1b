//! Server-side SASL without I/O: PLAIN (RFC 4616), SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677). All
//! input is untrusted, and an unknown user is indistinguishable from a wrong password.
//!
//! `exchange` is the state machine, `plain` and `scram` implement the mechanisms, and `message` parses SCRAM
//! messages.
//!
//! Names are compared as UTF-8 bytes. SCRAM accepts a password both with SASLprep, which PostgreSQL clients
//! apply, and without it, as Kafka clients use it.

mod error;
mod exchange;
mod message;
mod plain;
mod scram;
#[doc(hidden)]
pub mod testing;

#[cfg(test)]
mod tests;

pub use error::SaslError;
pub use exchange::{Exchange, NONCE_BYTES, Step, Users};
pub use tollgate_config::Mechanism;

/// Maximum length of a client message.
pub const MESSAGE_BYTES_MAX: usize = 4096;
/// Maximum length of a user name.
pub const NAME_BYTES_MAX: usize = 256;
