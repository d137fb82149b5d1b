//! The server's side of SASL: PLAIN (RFC 4616), SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), as
//! state machines from bytes to bytes. Bytes from outside are believed nothing, and an unknown user cannot be
//! told from a wrong password. Never knows sockets, a port's frames, clocks, where randomness comes from.
//!
//! In reading order: `exchange`, one client's way to its user; `plain` and `scram`, the mechanisms;
//! `message`, how SCRAM's messages are read; `error`, what can be wrong.
//!
//! Passwords and names are taken as their UTF-8 bytes, without SASLprep: so do Kafka's clients.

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

/// A message of a client is at most so long.
pub const MESSAGE_BYTES_MAX: usize = 4096;
/// A user's name is at most so long.
pub const NAME_BYTES_MAX: usize = 256;
