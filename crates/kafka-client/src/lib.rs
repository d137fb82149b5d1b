//! The librdkafka clients with which imports and exports reach an external Kafka cluster.
//!
//! - `connector` validates the user's properties and creates clients, and `tokens` logs them in with OAuth.
//! - `client` has the requests that producers and consumers share, and `events` collects their callbacks.
//! - [`admin`] and [`records`] make the calls that the `rdkafka` crate lacks, with the help of `native`.

pub mod admin;
mod client;
mod connector;
mod events;
mod native;
pub mod records;
mod tokens;

pub use client::{Client, Consumer, Producer, TopicMetadata};
pub use connector::Connector;
pub use events::{DeliveryReport, Events};

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use std::time::Duration;

/// The timeout of a request. It is short because shutdown waits for running requests.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The time without progress after which a client is replaced. librdkafka retries without a limit, and some
/// of its states outlast the failure that caused them. A new client also starts from the configured brokers.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason that a client cannot be created, or that its request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot create a Kafka client: {0}")]
    Creation(KafkaError),
    #[error("cannot get an OAuth token: {0}")]
    Token(String),
    #[error("cannot reach the brokers: {0}")]
    Unreachable(String),
    #[error("topic {0} does not exist")]
    NoTopic(String),
    #[error("cannot {operation} topic {topic}: {reason}")]
    Refused { operation: &'static str, topic: String, code: Code, reason: String },
}
