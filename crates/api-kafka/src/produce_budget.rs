//! Limits on the decompressed and decoded size of a Produce request.

use crate::produce::ProduceError;
use tollgate_config::limits;
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Batch, Records, RecordsError},
};
use tollgate_sys::{
    memory_pool::{OutOfMemory, Reservation},
    offload::{self, NETWORK_THREAD_BYTES_MAX},
};

/// The memory and the decompression allowance of one request.
pub(crate) struct ProduceBudget {
    pub(crate) memory: Reservation,
    decompressed_bytes: usize,
    /// After one failure, the remaining batches fail without waiting for memory again.
    failure: Option<OutOfMemory>,
}

impl ProduceBudget {
    pub(crate) fn new(memory: Reservation) -> ProduceBudget {
        ProduceBudget { memory, decompressed_bytes: 0, failure: None }
    }

    /// Reserves `bytes` more until the response is ready.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> Result<(), ProduceError> {
        let total = self.memory.bytes() + bytes;
        if total > limits::KAFKA_REQUEST_DECODED_BYTES_MAX {
            return Err(too_large("decoded", limits::KAFKA_REQUEST_DECODED_BYTES_MAX));
        }
        if self.failure.is_none() {
            self.failure = self.memory.resize(total).await.err();
        }

        self.failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Decompresses a batch, on a worker thread if it turns out to be large.
    pub(crate) async fn decompress(&mut self, batch: &Batch) -> Result<Records, ProduceError> {
        let before = self.decompressed_bytes;
        if before >= limits::KAFKA_REQUEST_PLAIN_BYTES_MAX {
            return Err(too_large("decompressed", limits::KAFKA_REQUEST_PLAIN_BYTES_MAX));
        }

        self.reserve(0).await?;
        let mut limit = limits::KAFKA_INLINE_PLAIN_BYTES_MAX;
        let reserved = self.memory.bytes();
        let mut records = batch.records(limit);
        if matches!(records, Err(RecordsError::TooLarge { .. })) {
            limit = limits::KAFKA_PLAIN_BYTES_MAX;
            self.reserve(limit).await?;
            records = offload::run(async { batch.records(limit) }).await;
        }

        // Count the full limit for a corrupt batch, because decompression may have failed only at the last
        // byte.
        self.decompressed_bytes += records.as_ref().map_or(limit, Records::plain_bytes);
        let retained = reserved + records.as_ref().map_or(0, Records::plain_bytes);
        if self.memory.try_resize(retained).is_err() {
            // The reservation does not cover the records, so drop them while waiting for memory and
            // decompress them again afterward.
            drop(records);
            self.reserve(retained - reserved).await?;
            records = batch.records(limit);
        }

        if before / NETWORK_THREAD_BYTES_MAX != self.decompressed_bytes / NETWORK_THREAD_BYTES_MAX {
            tokio::task::yield_now().await;
        }

        Ok(records?)
    }
}

fn too_large(stage: &str, limit: usize) -> ProduceError {
    let message =
        format!("the request exceeds {limit} bytes when {stage}; lower the producer's max.request.size");
    ProduceError::new(ErrorCode::MessageTooLarge, message)
}

impl From<OutOfMemory> for ProduceError {
    fn from(error: OutOfMemory) -> ProduceError {
        let code = match error {
            OutOfMemory::Busy { .. } => ErrorCode::RequestTimedOut,
            OutOfMemory::TooLarge { .. } => ErrorCode::MessageTooLarge,
        };
        ProduceError::new(code, error.to_string())
    }
}
