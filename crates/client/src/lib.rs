//! A blocking client for the command line and the workload generators.
//!
//! On the Volt port, a [`Connection`] makes one call at a time and a [`Pipeline`] keeps many in flight.
//! [`http`] is the client of the HTTP API.

pub mod address;
pub mod catalog;
mod channel;
pub mod connection;
mod credentials;
pub mod error;
pub mod http;
pub mod latency;
pub mod pacer;
pub mod pipeline;
pub mod response;
mod slots;
mod socket;
pub mod testing;

pub use address::ServerAddress;
pub use connection::Connection;
pub use credentials::Credentials;
pub use error::ClientError;
pub use pipeline::{Pipeline, Reply};
pub use response::{CallResponse, ResultTable};
