//! The Kafka port: its protocol, ingestion, retention and metrics. The subdirectories hold the programs that
//! test it with third-party clients.

mod avro;
mod cells;
mod exactly_once;
mod import;
mod lag;
mod protocol;
mod registry;
mod retention;
