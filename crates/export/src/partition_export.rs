//! The Kafka export of one stream partition, shared by both delivery guarantees. It reads and encodes rows,
//! passes them to a producer, saves the export position, and handles rejected rows.

use crate::{
    at_least_once::now_ms,
    calls::{CallError, Caller, Pending, PendingRows},
    dead_letters::{self, DeadLetter},
    error::ExportError,
    progress::{Failure, Progress},
    retry,
    stats::PartitionExportStats,
};
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::{Header, OwnedHeaders},
    producer::BaseRecord,
};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tollgate_config::export::ExportConfig;
use tollgate_formats::Encoder;
use tollgate_kafka_client::Producer;
use tollgate_node::{background::Backoff, calls::stream_read::SliceRange};
use tollgate_procedures::builtin::exports::{ExportCommit, ExportList, ExportPosition};
use tollgate_schema::row::{Layout, RowRef};
use tollgate_storage::StreamSlice;

/// Maximum size of one stream read.
const READ_BYTES: usize = 1 << 20;
/// Approximate per-message overhead of headers and framing.
const ROW_OVERHEAD_BYTES: usize = 200;
/// Number of low bits in a delivery tag that hold the offset.
const OFFSET_BITS: u32 = 48;

/// The position, encoder and buffers for exporting one stream partition.
pub(crate) struct PartitionExport {
    pub(crate) stats: Arc<PartitionExportStats>,
    pub(crate) progress: Progress,
    /// The stored position as of the last load or synchronous save, or `None` if none was ever stored.
    pub(crate) position: Option<u64>,
    /// Whether `position` comes from another database, whose checkpoints have another transactional ID.
    pub(crate) is_inherited: bool,
    /// The partition of the target topic that receives the rows.
    pub(crate) target_partition: i32,
    encoder: Encoder,
    /// The layout of the rows that the encoder accepts.
    layout: Layout,
    /// Whether the encoder has its schema IDs or does not need any.
    is_registered: bool,
    headers: CommonHeaders,
    /// Whether the last read reached the end of the stream.
    is_at_end: bool,
    /// The error with which the target last rejected a row.
    rejection: Code,
    /// The time of the next attempt, while a rejected row blocks the export.
    retry_at_ms: Option<u64>,
    backoff: Backoff,
    pending_save: Option<(u64, Pending<()>)>,
    value: Vec<u8>,
    key: Vec<u8>,
}

/// The header values shared by all messages of a partition.
#[derive(Clone, Debug)]
struct CommonHeaders {
    cluster: String,
    stream: String,
    partition: String,
}

/// The result of an attempt to send rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    /// All rows were sent.
    All,
    /// Sending stopped early and must wait for in-flight rows.
    Partial,
}

impl PartitionExport {
    pub(crate) fn new(
        stats: Arc<PartitionExportStats>,
        encoder: Encoder,
        layout: Layout,
        cluster_id: i64,
    ) -> PartitionExport {
        let headers = CommonHeaders {
            cluster: format!("{cluster_id:016x}"),
            stream: stats.stream_name.clone(),
            partition: stats.partition.to_string(),
        };

        let is_registered = !encoder.has_schemas();
        PartitionExport {
            stats,
            progress: Progress::new(0),
            position: None,
            is_inherited: false,
            target_partition: 0,
            encoder,
            layout,
            is_registered,
            headers,
            is_at_end: false,
            rejection: Code::InvalidRecord,
            retry_at_ms: None,
            backoff: Backoff::default(),
            pending_save: None,
            value: Vec::new(),
            key: Vec::new(),
        }
    }

    /// Loads the stored export position from the partition.
    pub(crate) fn load_position(&mut self, caller: &Caller) -> Result<(), CallError> {
        self.pending_save = None;
        let saved = caller.call(self.stats.partition, &ExportList {})?;
        let is_mine = |saved: &&ExportPosition| {
            saved.export == self.stats.export && saved.stream == self.stats.stream_name
        };

        let saved = saved.iter().find(is_mine);
        self.position = saved.map(|saved| saved.next_offset as u64);
        self.is_inherited = saved.is_some_and(|saved| saved.is_inherited);
        self.is_at_end = false;
        Ok(())
    }

    /// Registers the encoder's Avro schemas, whose IDs are embedded in each message.
    pub(crate) fn register_schemas(&mut self, caller: &Caller) -> Result<(), ExportError> {
        if self.is_registered {
            return Ok(());
        }

        let registered = caller.node.schemas.register_encoder(&self.stats.topic, &self.encoder);
        let registered = caller.block_on(registered);
        self.encoder = registered.map_err(|error| ExportError::Schemas(error.to_string()))?;
        self.is_registered = true;
        Ok(())
    }

    /// Replaces the encoder after the stream has gained columns.
    fn update_encoder(&mut self, export: &ExportConfig, caller: &Caller) -> Result<(), ExportError> {
        let registry = caller.node.router.registry();
        let stream = registry.catalog().table(self.stats.stream);
        let encoder = crate::encoder(export, stream);

        self.encoder = encoder.map_err(|error| ExportError::Schemas(format!("{error:#}")))?;
        self.layout = stream.layout.clone();
        self.is_registered = !self.encoder.has_schemas();
        Ok(())
    }

    /// Discards the in-flight state after a producer was dropped or a transaction was aborted.
    pub(crate) fn restart(&mut self) {
        self.progress.restart();
        self.is_at_end = false;
    }

    /// Returns the stream's first and next offsets.
    pub(crate) fn bounds(&mut self, caller: &Caller) -> Result<(u64, u64), CallError> {
        let slice = self.read(caller, 0)?.wait(caller)?;
        Ok(self.record_bounds(&slice))
    }

    /// Saves a position and waits until it is durable.
    pub(crate) fn save_position(
        &mut self,
        caller: &Caller,
        position: u64,
        now_ms: u64,
    ) -> Result<(), CallError> {
        self.start_save(caller, position)?.wait(caller)?;
        self.position = Some(position);
        self.progress.mark_saved(position, now_ms);
        Ok(())
    }

    /// Polls the pending save, and starts a new one if it is due. Does not wait for it to complete.
    pub(crate) fn save_position_if_due(&mut self, caller: &Caller, now_ms: u64) -> Result<(), CallError> {
        if let Some((position, pending)) = self.pending_save.take() {
            match pending.poll() {
                Ok(saved) => saved?,
                Err(pending) => {
                    self.pending_save = Some((position, pending));
                    return Ok(());
                }
            }
            self.progress.mark_saved(position, now_ms);
        }

        if let Some(position) = self.progress.position_due(now_ms) {
            self.pending_save = Some((position, self.start_save(caller, position)?));
        }
        Ok(())
    }

    fn start_save(&self, caller: &Caller, position: u64) -> Result<Pending<()>, CallError> {
        let PartitionExportStats { export, stream_name, partition, .. } = &*self.stats;
        let export = export.clone();
        let stream = stream_name.clone();
        caller.start(*partition, &ExportCommit { export, stream, next_offset: position as i64 })
    }

    /// Returns whether the send window has capacity and there may be unread rows.
    pub(crate) fn wants_rows(&self, caller: &Caller) -> bool {
        self.progress.has_capacity()
            && self.retry_at_ms.is_none_or(|at_ms| now_ms() >= at_ms)
            && (!self.is_at_end
                || caller.node.high_watermarks.end(self.stats.stream, self.stats.partition)
                    > self.progress.next())
    }

    /// Starts reading the next rows.
    pub(crate) fn start_reading(&self, caller: &Caller) -> Result<PendingRows, CallError> {
        self.read(caller, if self.progress.is_isolating() { 0 } else { READ_BYTES })
    }

    fn read(&self, caller: &Caller, bytes: usize) -> Result<PendingRows, CallError> {
        let PartitionExportStats { stream, partition, .. } = *self.stats;
        caller.rows(SliceRange { stream, partition, from: self.progress.next(), bytes })
    }

    fn record_bounds(&mut self, slice: &StreamSlice) -> (u64, u64) {
        let (first, next) = slice.bounds();
        self.stats.first.store(first, Relaxed);
        self.stats.end.store(next, Relaxed);
        (first, next)
    }

    /// Sends as many rows of `slice` as the window allows. `index` identifies this partition export in
    /// delivery reports.
    pub(crate) fn send(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        producer: &Producer,
        index: usize,
        slice: &StreamSlice,
    ) -> Result<SendOutcome, ExportError> {
        self.retry_at_ms = None;
        let (first, end) = self.record_bounds(slice);
        match self.progress.skip_trimmed(first) {
            Some(0) => {}
            Some(lost) => self.stats.record_lost(lost, first),
            None => return Ok(SendOutcome::Partial),
        }

        if !slice.has_layout(&self.layout) {
            self.update_encoder(export, caller)?;
        }
        if !slice.has_layout(&self.layout) {
            return Ok(SendOutcome::Partial);
        }
        self.register_schemas(caller)?;

        for (_, time_us, row) in slice.rows() {
            if !self.progress.has_capacity() {
                return Ok(SendOutcome::Partial);
            }

            let value = std::mem::take(&mut self.value);
            let key = std::mem::take(&mut self.key);
            let mut message = Message { time_us, value, key, has_key: false };
            message.write(&self.encoder, row);

            let outcome = self.send_one(export, caller, producer, index, &message);
            self.value = message.value;
            self.key = message.key;
            if outcome? == SendOutcome::Partial {
                return Ok(SendOutcome::Partial);
            }
        }

        self.is_at_end = self.progress.next() >= end;
        Ok(SendOutcome::All)
    }

    fn send_one(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        producer: &Producer,
        index: usize,
        message: &Message,
    ) -> Result<SendOutcome, ExportError> {
        let offset = self.progress.next();
        if self.progress.is_poison() {
            return self.reject(export, caller, message, &self.rejection.to_string());
        }

        let record = BaseRecord::with_opaque_to(&self.stats.topic, tag(index, offset))
            .partition(self.target_partition)
            .payload(message.value.as_slice())
            .timestamp(message.time_us.div_euclid(1000))
            .headers(self.headers.with_offset(offset));
        let record = if message.has_key { record.key(message.key.as_slice()) } else { record };
        match producer.send(record) {
            Ok(()) => {
                self.progress.sent(message.value.len() + message.key.len() + ROW_OVERHEAD_BYTES);
                Ok(SendOutcome::All)
            }
            Err((KafkaError::MessageProduction(Code::QueueFull), _)) => Ok(SendOutcome::Partial),
            Err((error, _)) if retry::is_too_large(&error) => {
                self.reject(export, caller, message, &error.to_string())
            }
            Err((error, _)) => Err(ExportError::Kafka { operation: "sending a row", error }),
        }
    }

    /// Records that a row was not delivered.
    pub(crate) fn record_failure(&mut self, offset: u64, code: Code) {
        let failure = retry::classify_row_error(code);
        if failure == Failure::Permanent {
            self.rejection = code;
        }
        self.progress.failed(offset, failure);
    }

    /// Returns whether the export is waiting at a rejected row.
    pub(crate) fn is_blocked(&self) -> bool {
        self.retry_at_ms.is_some()
    }

    /// Handles the rejection of the next row: skips it if the export allows that, or schedules a retry.
    fn reject(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        message: &Message,
        reason: &str,
    ) -> Result<SendOutcome, ExportError> {
        if export.skip_rejected_rows {
            self.dead_letter(caller, message, reason)?;
            return Ok(SendOutcome::All);
        }

        let offset = self.progress.next();
        let bytes = message.key.len() + message.value.len();
        self.stats.record_error(&format!(
            "row {offset} ({bytes} bytes) was rejected: {reason}; make the topic accept it (for a large row, \
             raise the topic's max.message.bytes, and message.max.bytes in the export's properties), or set \
             `skip_rejected_rows = true`"
        ));

        self.progress.clear_poison();
        self.retry_at_ms = Some(now_ms() + self.backoff.failed().as_millis() as u64);
        Ok(SendOutcome::Partial)
    }

    /// Records the next row as a dead letter instead of sending it.
    fn dead_letter(&mut self, caller: &Caller, message: &Message, reason: &str) -> Result<(), CallError> {
        let PartitionExportStats { stream_name, partition, export, .. } = &*self.stats;
        let offset = self.progress.next();
        let letter = DeadLetter {
            stream: stream_name,
            partition: *partition,
            offset,
            export,
            reason,
            time_us: message.time_us,
            key: message.has_key.then_some(&message.key[..]),
            value: &message.value,
        };

        dead_letters::append(caller, &letter)?;
        tracing::warn!(
            export,
            stream = stream_name,
            partition,
            offset,
            "row recorded as a dead letter: {reason}"
        );

        self.stats.dead_letters.fetch_add(1, Relaxed);
        self.progress.dead_lettered();
        self.publish_position();
        Ok(())
    }

    /// Publishes the acknowledged offset to the stats.
    pub(crate) fn publish_position(&self) {
        self.stats.acknowledged.store(self.progress.acknowledged(), Relaxed);
    }
}

/// An encoded row.
struct Message {
    time_us: i64,
    value: Vec<u8>,
    key: Vec<u8>,
    has_key: bool,
}

impl Message {
    fn write(&mut self, encoder: &Encoder, row: RowRef<'_>) {
        self.value.clear();
        self.key.clear();
        encoder.value(row, &mut self.value);
        self.has_key = encoder.key(row, &mut self.key);
    }
}

impl CommonHeaders {
    /// Returns the headers for one row. The offset is encoded as a big-endian integer.
    fn with_offset(&self, offset: u64) -> OwnedHeaders {
        OwnedHeaders::new_with_capacity(4)
            .insert(Header { key: "tollgate-cluster", value: Some(&self.cluster) })
            .insert(Header { key: "tollgate-stream", value: Some(&self.stream) })
            .insert(Header { key: "tollgate-partition", value: Some(&self.partition) })
            .insert(Header { key: "tollgate-offset", value: Some(&offset.to_be_bytes()[..]) })
    }
}

/// Packs a partition export's index and a row offset into a delivery tag. The offset bits last for 178 years
/// at 50,000 rows per second.
fn tag(index: usize, offset: u64) -> usize {
    assert!(index < 1 << 16 && offset < 1 << OFFSET_BITS, "delivery tag overflow");
    index << OFFSET_BITS | offset as usize
}

/// Unpacks a delivery tag into the partition export's index and the row offset.
pub(crate) fn untag(tag: usize) -> (usize, u64) {
    (tag >> OFFSET_BITS, tag as u64 & ((1 << OFFSET_BITS) - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_tags_round_trip() {
        for (index, offset) in [(0, 0), (1, 7), (65_535, (1 << 48) - 1)] {
            assert_eq!(untag(tag(index, offset)), (index, offset));
        }
    }
}
