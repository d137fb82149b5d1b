//! Errors that stop an export temporarily or permanently.

use crate::{calls::CallError, retry::ResumeError, target::PROGRESS_TOPIC};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use tollgate_kafka_client::{ClientError, STALL_TIMEOUT};

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{operation}: {error}")]
    Kafka { operation: &'static str, error: KafkaError },
    #[error("cannot deliver row {offset}: {code}")]
    Row { offset: u64, code: RDKafkaErrorCode },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("no progress for {} seconds, so the producer is replaced: {}", STALL_TIMEOUT.as_secs(), .0)]
    Stalled(String),
    #[error("topic {PROGRESS_TOPIC} would let checkpoints expire; set its cleanup.policy to compact alone")]
    CheckpointsExpire,
    #[error(
        "topic {PROGRESS_TOPIC} has a replication factor of {found}, so a broker failure could lose the \
         checkpoint of rows that survive it; raise it to {required} with kafka-reassign-partitions.sh"
    )]
    CheckpointReplicas { found: usize, required: usize },
    #[error(transparent)]
    Resume(#[from] ResumeError),
    #[error("another exporter has taken over: {0}")]
    Fenced(KafkaError),
    #[error("schema registry: {0}")]
    Schemas(String),
    #[error("invalid checkpoint in the target cluster: {0}")]
    Checkpoint(String),
    #[error(
        "cannot read the checkpoint, because the transaction at offset {offset} of topic {PROGRESS_TOPIC} \
         has not ended; if this persists, abort it with kafka-transactions.sh"
    )]
    HangingTransaction { offset: i64 },
}

impl ExportError {
    /// Returns a function that wraps a Kafka error with the name of the failed operation.
    pub(crate) fn kafka(operation: &'static str) -> impl Fn(KafkaError) -> ExportError {
        move |error| ExportError::Kafka { operation, error }
    }

    /// Returns whether retrying cannot help.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, ExportError::Resume(_) | ExportError::Fenced(_))
    }
}
