//! Log compaction, which retains only the latest record for each key.
//!
//! The first pass over a log finds the latest offset of each key. The second pass rewrites the batches that
//! contain obsolete records.

use crate::{broker::KafkaBroker, topics::Topic};
use bytes::Bytes;
use rustc_hash::FxHashMap;
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::logs::{LogReplace, TopicBatch};
use tollgate_protocol::kafka::records::{Batch, Batches, Compression, Record, Retained, retain};
use tollgate_sys::offload::{self, NETWORK_THREAD_BYTES_MAX};

/// The number of bytes per read.
const READ_BYTES: usize = 1 << 20;
/// The memory limit of one log's key map. Records whose keys do not fit are left for a later run.
const KEY_BYTES_MAX: usize = 64 << 20;

/// A record batch stored in a topic's log.
struct StoredBatch {
    base_offset: i64,
    batch: Batch,
}

impl StoredBatch {
    /// Returns whether reading the records may take too long for the network thread.
    fn is_expensive(&self) -> bool {
        self.batch.head.compression() != Ok(Compression::None)
            || self.batch.bytes.len() > NETWORK_THREAD_BYTES_MAX
    }

    fn next_offset(&self) -> i64 {
        self.base_offset + i64::from(self.batch.head.last_offset_delta) + 1
    }

    fn offset(&self, record: &Record) -> i64 {
        self.base_offset + i64::from(record.offset_delta)
    }

    fn time_ms(&self, record: &Record) -> i64 {
        self.batch.head.time_ms(record.timestamp_delta_ms)
    }
}

/// Returns a page of batches, starting with the one that contains `offset`, and the log end offset.
async fn read(
    broker: &KafkaBroker,
    topic: &Topic,
    part: i32,
    offset: i64,
) -> Result<(Vec<StoredBatch>, i64), CallError> {
    let call = topic.log_read(part, offset, READ_BYTES);
    let page = system::call(&broker.context.router, Some(broker.data_partition(part)), call).await?;
    let batches = page.batches.into_iter().filter_map(|TopicBatch { base_offset, batch }| {
        let batch = Batches::new(batch.freeze()).next()?.ok()?;
        Some(StoredBatch { base_offset, batch })
    });
    Ok((batches.collect(), page.bounds.next_offset))
}

/// Compacts one partition's log, and returns the number of records removed.
///
/// Records with timestamps at or after `before_ms` are retained. Tombstones are retained until they are older
/// than `deleted_before_ms`.
pub(crate) async fn compact(
    broker: &KafkaBroker,
    topic: &Topic,
    part: i32,
    before_ms: i64,
    deleted_before_ms: i64,
) -> Result<u64, CallError> {
    let mut latest: FxHashMap<Bytes, i64> = FxHashMap::default();
    let mut key_bytes = 0;
    let mut offset = 0;
    let mut end = 0;

    loop {
        let (batches, next) = read(broker, topic, part, offset).await?;
        end = next.max(end);
        let Some(page_end) = batches.last().map(StoredBatch::next_offset) else { break };
        for stored in &batches {
            let scan = async {
                let Ok(records) = stored.batch.records(limits::KAFKA_PLAIN_BYTES_MAX) else { return };
                for record in records.map_while(Result::ok) {
                    let Some(key) = record.key.clone() else { continue };
                    let key_offset = stored.offset(&record);
                    if let Some(known) = latest.get_mut(&key) {
                        *known = key_offset;
                    } else if key_bytes < KEY_BYTES_MAX {
                        key_bytes += key.len() + size_of::<(Bytes, i64)>();
                        // Copy the key, because a slice would keep its whole batch in memory.
                        latest.insert(Bytes::copy_from_slice(&key), key_offset);
                    }
                }
            };
            offload::when(stored.is_expensive(), scan).await;
        }

        offset = page_end;
    }

    let mut offset = 0;
    let mut removed = 0;
    loop {
        let (batches, _) = read(broker, topic, part, offset).await?;
        let Some(page_end) = batches.last().map(StoredBatch::next_offset) else { return Ok(removed) };
        for stored in batches.iter().filter(|stored| stored.next_offset() < end) {
            let is_needed = |record: &Record| {
                let time_ms = stored.time_ms(record);
                let Some(key_offset) = record.key.as_ref().and_then(|key| latest.get(key)) else {
                    return true;
                };

                let is_last = *key_offset == stored.offset(record);
                time_ms >= before_ms || is_last && (record.value.is_some() || time_ms >= deleted_before_ms)
            };

            // Batches that cannot be decoded are left unchanged.
            let rewrite = async { retain(&stored.batch, limits::KAFKA_PLAIN_BYTES_MAX, is_needed) };
            let retained = match offload::when(stored.is_expensive(), rewrite).await {
                Ok(Retained::Some(bytes)) => bytes,
                Ok(Retained::Nothing) => Bytes::new(),
                Ok(Retained::All) | Err(_) => continue,
            };

            let count = Batches::new(retained.clone())
                .next()
                .and_then(Result::ok)
                .map_or(0, |batch| batch.head.record_count);
            let call = LogReplace {
                topic: topic.number(),
                part,
                next_offset: stored.next_offset(),
                batch: retained,
            };
            system::call(&broker.context.router, Some(broker.data_partition(part)), call).await?;
            removed += (stored.batch.head.record_count - count) as u64;
        }

        offset = page_end;
    }
}
