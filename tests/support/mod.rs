//! What the tests share: a server in a directory of its own ([`server`]) or three ([`cluster`]), HTTP by hand
//! ([`http`]), the metro's line ([`line`]), a node in the test's process ([`node`]) or only its [`engine`],
//! streams ([`stream`]), a Kafka broker ([`kafka_broker`]), a client of the Kafka port ([`kafka_client`])
//! and one of PostgreSQL's ([`postgres_client`]), programs in other languages ([`programs`],
//! [`programs_kafka`]), the limit of open files ([`files`]), what the published risk service answers
//! ([`published_assessment`]), [`certificates`], and the one place where a test waits ([`wait`]). An object
//! store and a collector of traces are [`service`]s, and [`faults`] spoils disks and clocks.

pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod faults;
pub(crate) mod files;
pub(crate) mod http;
pub(crate) mod kafka_broker;
pub(crate) mod kafka_client;
pub(crate) mod line;
pub(crate) mod node;
pub(crate) mod postgres_client;
pub(crate) mod programs;
pub(crate) mod programs_kafka;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod stream;
pub(crate) mod wait;

pub(crate) use kafka_broker::KafkaBroker;
pub(crate) use server::{Server, Settings};
