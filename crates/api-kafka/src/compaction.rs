//! Compaction: of the records of a key only the last is kept. A log is read twice: for the last offset of
//! each key, then batch by batch, and a batch with records that are no longer needed is replaced by what is
//! left.

use crate::{broker::KafkaBroker, topics::Topic};
use bytes::Bytes;
use rustc_hash::FxHashMap;
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::logs::{KeptBatch, LogReplace};
use tollgate_protocol::kafka::records::{Batch, Batches, Compression, Record, Retained, retain};
use tollgate_sys::offload::{self, NETWORK_THREAD_BYTES_MAX};

/// Read at a time.
const READ_BYTES: usize = 1 << 20;
/// Keys that are remembered for one log, in bytes; records of others stay until a later time.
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

/// The batches from the one that holds an offset on, some of them, and where the log ends.
async fn read(
    front: &KafkaBroker,
    topic: &Topic,
    part: i32,
    offset: i64,
) -> Result<(Vec<StoredBatch>, i64), CallError> {
    let from_there = topic.log_read(part, offset, READ_BYTES);
    let page = system::call(&front.context.router, Some(front.home(part)), from_there).await?;
    let batches = page.batches.into_iter().filter_map(|KeptBatch { base_offset, batch }| {
        let batch = Batches::new(batch.freeze()).next()?.ok()?;
        Some(StoredBatch { base_offset, batch })
    });
    Ok((batches.collect(), page.bounds.next_offset))
}

/// Compacts one partition's log. Records younger than `before_ms` stay as they are; the deletion of a key is
/// told until it is older than `deleted_before_ms`. How many records went.
pub(crate) async fn compact(
    front: &KafkaBroker,
    topic: &Topic,
    part: i32,
    before_ms: i64,
    deleted_before_ms: i64,
) -> Result<u64, CallError> {
    let mut last: FxHashMap<Bytes, i64> = FxHashMap::default();
    let (mut key_bytes, mut offset, mut end) = (0, 0, 0);
    loop {
        let (batches, next) = read(front, topic, part, offset).await?;
        end = next.max(end);
        let Some(behind) = batches.last().map(StoredBatch::next_offset) else { break };
        for kept in &batches {
            let scan = async {
                let Ok(records) = kept.batch.records(limits::KAFKA_PLAIN_BYTES_MAX) else { return };
                for record in records.map_while(Result::ok) {
                    let Some(key) = record.key.clone() else { continue };
                    let at = kept.offset(&record);
                    if let Some(known) = last.get_mut(&key) {
                        *known = at;
                    } else if key_bytes < KEY_BYTES_MAX {
                        key_bytes += key.len() + size_of::<(Bytes, i64)>();
                        // A copy, or one key would hold its whole batch.
                        last.insert(Bytes::copy_from_slice(&key), at);
                    }
                }
            };
            offload::when(kept.is_expensive(), scan).await;
        }
        offset = behind;
    }
    let (mut offset, mut gone) = (0, 0);
    loop {
        let (batches, _) = read(front, topic, part, offset).await?;
        let Some(behind) = batches.last().map(StoredBatch::next_offset) else { return Ok(gone) };
        for kept in batches.iter().filter(|kept| kept.next_offset() < end) {
            let is_needed = |record: &Record| {
                let time_ms = kept.time_ms(record);
                let Some(at) = record.key.as_ref().and_then(|key| last.get(key)) else { return true };
                let is_last = *at == kept.offset(record);
                time_ms >= before_ms || is_last && (record.value.is_some() || time_ms >= deleted_before_ms)
            };
            // What can't be read stays.
            let rewrite = async { retain(&kept.batch, limits::KAFKA_PLAIN_BYTES_MAX, is_needed) };
            let left = match offload::when(kept.is_expensive(), rewrite).await {
                Ok(Retained::Some(bytes)) => bytes,
                Ok(Retained::Nothing) => Bytes::new(),
                Ok(Retained::All) | Err(_) => continue,
            };
            let count =
                Batches::new(left.clone()).next().and_then(Result::ok).map_or(0, |b| b.head.record_count);
            let (topic, next_offset) = (topic.number(), kept.next_offset());
            let call = LogReplace { topic, part, next_offset, batch: left };
            system::call(&front.context.router, Some(front.home(part)), call).await?;
            gone += (kept.batch.head.record_count - count) as u64;
        }
        offset = behind;
    }
}
