//! The failures that interrupt an import, or an operator's command.

use rdkafka::error::KafkaError;
use tollgate_formats::FormatError;
use tollgate_kafka_client::ClientError;
use tollgate_node::calls::{CallError, router::AdmissionError};
use tollgate_services::{
    records::{DecoderError, NoTokenKey},
    schema_registry::SchemasError,
};

const SEEK: &str = "choose where to continue with `tollgate import seek`";

/// The reason that an import cannot proceed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("unknown import {name:.64}{hint}")]
    UnknownImport { name: String, hint: String },
    #[error("the import has not started yet; move all of its partitions instead")]
    NotStarted,
    #[error("the import does not consume partition {0}")]
    UnknownPartition(i32),
    #[error("offset {offset} is outside partition {partition}; use an offset from {first} to {end}")]
    InvalidOffset { partition: i32, offset: i64, first: i64, end: i64 },

    #[error("cannot {operation}: {reason}")]
    Kafka { operation: &'static str, reason: String },
    #[error(transparent)]
    Client(ClientError),
    #[error("partitions {partitions:?} are unavailable: {reason}")]
    Unavailable { partitions: Vec<i32>, reason: String },
    #[error("topic {0} does not exist; create it, or correct `topic`")]
    NoTopic(String),
    #[error("{0}; deploy it, or correct the [[import]] section")]
    NoTarget(String),
    #[error(
        "procedure {procedure} has no parameter {key}, so its records cannot be divided among the cells; add \
         one, or import reference data with `table`"
    )]
    NoCellKey { procedure: String, key: String },
    #[error(
        "the primary key of table {table} lacks the cell key {key}, so an update or a tombstone could miss \
         the cell that has its row; add {key} to the primary key"
    )]
    PrimaryKeySpansCells { table: String, key: String },
    #[error(
        "topic {topic} has {count} partitions instead of the {expected} in [cell], which sends keys to cells \
         that lack their history; raise the count to a multiple of {expected}, or use another topic"
    )]
    PartitionCount { topic: String, count: i32, expected: u16 },
    #[error(transparent)]
    Decoder(#[from] DecoderError),
    #[error(transparent)]
    NoTokenKey(#[from] NoTokenKey),
    #[error(transparent)]
    Registry(#[from] SchemasError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),

    #[error("the stored offsets are those of topic {stored}, not {configured}; {SEEK}")]
    OtherTopic { stored: String, configured: String },
    #[error("topic {0} was deleted and created again, so the stored offsets no longer apply; {SEEK}")]
    Recreated(String),
    #[error(
        "partition {partition} no longer has offset {offset}, because its records were deleted or truncated \
         before they were imported; {SEEK}"
    )]
    OffsetLost { partition: i32, offset: i64 },
    #[error("the import's thread panicked; see the server log, and then run `tollgate import resume`")]
    Panicked,
}

impl ImportError {
    /// Returns whether an operator must act before the import tries again.
    pub fn is_fatal(&self) -> bool {
        use ImportError::{OffsetLost, OtherTopic, Panicked, Recreated};
        matches!(self, OtherTopic { .. } | Recreated(_) | OffsetLost { .. } | Panicked)
    }

    pub(crate) fn kafka(operation: &'static str) -> impl Fn(KafkaError) -> ImportError {
        move |error| ImportError::Kafka { operation, reason: error.to_string() }
    }
}

impl From<ClientError> for ImportError {
    fn from(error: ClientError) -> ImportError {
        match error {
            ClientError::NoTopic(topic) => ImportError::NoTopic(topic),
            error => ImportError::Client(error),
        }
    }
}

impl From<AdmissionError> for ImportError {
    fn from(error: AdmissionError) -> ImportError {
        ImportError::Call(error.into())
    }
}

impl From<FormatError> for ImportError {
    fn from(error: FormatError) -> ImportError {
        ImportError::Decoder(error.into())
    }
}
