//! Errors that stop an export temporarily or permanently.

use crate::{calls::CallError, retry::ResumeError, target::PROGRESS_TOPIC};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{operation}: {error}")]
    Kafka { operation: &'static str, error: KafkaError },
    #[error("cannot deliver row {offset}: {code}")]
    Row { offset: u64, code: RDKafkaErrorCode },
    #[error("topic {0} does not exist in the target cluster")]
    NoTopic(String),
    #[error("{0}; topic {1} does not exist in the target cluster")]
    TopicCreation(String, String),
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
