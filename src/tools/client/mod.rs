//! Tollgate's own client of the VoltDB protocol, for the command line, the simulators and the demo: plain
//! threads and blocking sockets. Never knows: the server's insides, what a procedure means, the terminal.
//!
//! In reading order:
//! - [`address`]: where a server is; [`error`]: what can go wrong, in words that say what to do.
//! - `credentials`: who a tool is; `channel`: its connection, with TLS or without.
//! - [`connection`]: one call at a time; [`answer`]: what a call brought back.
//! - [`pipeline`]: many calls under way on one connection; [`slots`]: which call a reply belongs to.
//! - [`pacer`]: when calls are due at a rate; [`latency`]: how long they took.
//! - [`declared`]: what the server says of its tables and procedures.
//! - [`http`]: the client of the HTTP API; [`testing`]: mock servers.

pub mod address;
pub mod answer;
mod channel;
pub mod connection;
mod credentials;
pub mod declared;
pub mod error;
pub mod http;
pub mod latency;
pub mod pacer;
pub mod pipeline;
mod slots;
mod socket;
pub mod testing;

pub use address::ServerAddress;
pub use answer::{CallResponse, ResultTable};
pub use connection::Connection;
pub use credentials::Credentials;
pub use error::ClientError;
pub use pipeline::{Pipeline, Reply};
