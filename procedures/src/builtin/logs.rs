//! Storage for Kafka topics that retain their records.
//!
//! Each topic partition is a log of opaque record batches, keyed by offset. All procedures in this module run
//! in the partition that the caller specifies.

use super::{
    has_tables,
    producers::{self, Admission, NO_OFFSET, ProducerBatch},
    tables::{Tables, TollgateBatches, TollgateBatchesRef, TollgateLogs, TollgateLogsRef},
};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use bytes::{Bytes, BytesMut};
use std::ops::Bound;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX},
    value::Value,
};
use tollgate_storage::{
    Store, dynamic, key,
    typed::{Access, stored},
};

/// The maximum size of a batch.
pub const BATCH_BYTES_MAX: usize = VALUE_BYTES_MAX as usize;
/// The maximum number of batches that one [`LogRead`] returns, or one [`LogTrim`] or [`LogDrop`] deletes.
pub const BATCHES_PER_CALL_MAX: usize = 500;

system_call! {
    /// Appends a batch unless it is a duplicate from an idempotent producer.
    LogAppend("@LogAppend") -> Appended {
        topic: i64,
        part: i32,
        /// The number of records, at least 1.
        count: i32,
        max_time_us: i64,
        /// The producer ID. Negative if the producer is not idempotent.
        producer: i64,
        epoch: i16,
        sequence: i32,
        batch: Bytes,
    }
}

message! {
    /// The result of an append.
    struct Appended {
        admission: Admission,
        /// The offset of the batch's first record, or -1 if it has none.
        base_offset: i64,
        /// The log start offset.
        first_offset: i64,
        /// The number of records whose calls failed, if the batch was for a procedure.
        failed_records: u32,
    }
}

system_call! {
    /// Reads up to `bytes` bytes of batches, starting with the batch that contains `offset`. The first batch
    /// is returned even if it exceeds the limit.
    LogRead("@LogRead") -> LogPage {
        topic: i64,
        part: i32,
        offset: i64,
        bytes: u64,
    }
}

system_call! {
    /// Reads the first batch that has a record at or after `time_us`.
    LogFind("@LogFind") -> LogPage {
        topic: i64,
        part: i32,
        time_us: i64,
    }
}

message! {
    /// Consecutive batches of a log.
    struct LogPage {
        bounds: LogBounds,
        batches: Vec<TopicBatch>,
    }
}

message! {
    /// The first retained offset of a log and the next offset to be assigned.
    struct LogBounds {
        first_offset: i64,
        next_offset: i64,
    }
}

message! {
    struct TopicBatch {
        base_offset: i64,
        batch: BytesMut,
    }
}

system_call! {
    /// Applies retention to a log and returns its new bounds.
    ///
    /// Discards the records before `before_offset`. Also deletes the oldest batches while they are older than
    /// `before_us` or the log exceeds `retention_bytes`. The size limit never deletes the last batch. Each
    /// call deletes a limited number of batches, and the next call continues.
    LogTrim("@LogTrim") -> LogBounds {
        topic: i64,
        part: i32,
        before_offset: i64,
        before_us: i64,
        retention_bytes: i64,
    }
}

system_call! {
    /// Replaces the batch that ends at `next_offset`, or deletes it if `batch` is empty. Returns whether the
    /// batch existed.
    LogReplace("@LogReplace") -> bool {
        topic: i64,
        part: i32,
        next_offset: i64,
        batch: Bytes,
    }
}

system_call! {
    /// Deletes a topic's logs in this partition, a limited number of batches at a time. Repeat the call until
    /// it returns `false`.
    LogDrop("@LogDrop") -> bool {
        topic: i64,
    }
}

system_call! {
    /// Returns the size of each log in a partition.
    LogSizes("@LogSizes") -> Vec<LogSize> {}
}

message! {
    struct LogSize {
        topic: i64,
        part: i32,
        bytes: i64,
        /// Whether batches before the start offset are waiting for [`LogTrim`] to delete them.
        is_untrimmed: bool,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(append_once).loading(),
        Procedure::system(read).read_only(),
        Procedure::system(find).read_only(),
        Procedure::system(trim).freeing_space(),
        Procedure::system(replace).freeing_space(),
        Procedure::system(drop_topic),
        Procedure::system(sizes).read_only(),
    ]
}

/// Appends a batch of `count` records and returns its base offset.
pub fn append(
    tx: &mut Tx<'_>,
    (topic, part): (i64, i32),
    count: i32,
    max_time_us: i64,
    batch: &[u8],
) -> Result<i64, Abort> {
    let base_offset = advance(tx, (topic, part), count, batch.len() as i64)?;
    let next_offset = base_offset + i64::from(count);
    tx.tollgate_batches().insert(TollgateBatches {
        topic,
        part,
        next_offset,
        base_offset,
        max_time: max_time_us,
        batch,
    })?;

    Ok(base_offset)
}

/// Assigns the next `count` offsets of a log and returns the first. Records get offsets even if they are not
/// stored.
///
/// # Panics
///
/// Panics if `count` is not positive.
pub fn advance(tx: &mut Tx<'_>, (topic, part): (i64, i32), count: i32, bytes: i64) -> Result<i64, Abort> {
    assert!(count > 0, "a batch must contain at least one record");

    let Some(found) = tx.read().tollgate_logs().find(topic, part) else {
        let next_offset = i64::from(count);
        tx.tollgate_logs().insert(TollgateLogs { topic, part, first_offset: 0, next_offset, bytes })?;
        return Ok(0);
    };

    let base_offset = tx.read().tollgate_logs().at(found).next_offset();
    let next_offset =
        base_offset.checked_add(i64::from(count)).ok_or_else(|| Abort::user("the log is full"))?;
    tx.tollgate_logs().update_at(found, |log| {
        log.set_next_offset(next_offset);
        log.set_bytes(log.bytes().saturating_add(bytes));
    })?;

    Ok(base_offset)
}

/// The end offset of a log, which is one past its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub topic: i64,
    pub part: i32,
    pub next_offset: i64,
}

impl LogEnd {
    fn from_row(log: TollgateLogsRef<'_>) -> LogEnd {
        LogEnd { topic: log.topic(), part: log.part(), next_offset: log.next_offset() }
    }
}

/// Returns the end of every log in a partition and starts tracking writes for `take_changed_ends`.
pub fn watch(store: &mut Store) -> Vec<LogEnd> {
    if !has_tables(store) {
        return Vec::new();
    }

    store.watch(TollgateLogs::ID);
    let logs = store.scan(TollgateLogs::ID);
    logs.map(|row| LogEnd::from_row(TollgateLogsRef::from(stored(row)))).collect()
}

/// Returns the ends of the logs that were written since the previous call.
pub fn take_changed_ends(store: &mut Store) -> Vec<LogEnd> {
    let rows = store.take_written(TollgateLogs::ID);
    rows.into_iter()
        .map(|id| LogEnd::from_row(TollgateLogsRef::from(store.row(TollgateLogs::ID, id))))
        .collect()
}

/// Advances a log's start offset to its end, for topics that do not retain records.
pub fn discard_records(tx: &mut Tx<'_>, (topic, part): (i64, i32)) -> Result<(), Abort> {
    tx.tollgate_logs().update(topic, part, |log| log.set_first_offset(log.next_offset()))?;
    Ok(())
}

/// Advances the start offset of each of a topic's logs to its end. This is fast for logs of any length,
/// because [`LogTrim`] deletes the batches later.
pub fn discard_topic_records(store: &mut Store, topic: i64, now_us: i64) -> Result<(), Abort> {
    let mut rows = Vec::new();
    for row in store.scan(TollgateLogs::ID) {
        let log = TollgateLogsRef::from(stored(row));
        if log.topic() == topic {
            let end = Value::BigInt(log.next_offset());
            let bytes = Value::BigInt(log.bytes());
            rows.push([Value::BigInt(topic), Value::Integer(log.part()), end.clone(), end, bytes]);
        }
    }

    for row in rows {
        dynamic::upsert(store, TollgateLogs::ID, &row, &[], now_us)?;
    }

    Ok(())
}

fn append_once(tx: &mut Tx<'_>, call: LogAppend) -> Result<Appended, Abort> {
    let LogAppend { topic, part, count, max_time_us, producer, epoch, sequence, batch } = call;
    if count < 1 {
        return Err(Abort::user("a batch must contain at least one record"));
    }

    let producer_batch = (producer >= 0).then_some(ProducerBatch {
        topic,
        part,
        producer,
        epoch,
        sequence,
        count,
        routing: 0,
    });
    let checked = producer_batch.as_ref().map(|producer_batch| producers::admit(tx, producer_batch));
    let (admission, mut base_offset) = checked.unwrap_or((Admission::New, NO_OFFSET));

    if admission == Admission::New {
        base_offset = append(tx, (topic, part), count, max_time_us, &batch)?;
        if let Some(producer_batch) = &producer_batch {
            producers::record(tx, producer_batch, base_offset)?;
        }
    }

    Ok(Appended {
        admission,
        base_offset,
        first_offset: bounds(tx, topic, part).first_offset,
        failed_records: 0,
    })
}

fn bounds(tx: &Tx<'_>, topic: i64, part: i32) -> LogBounds {
    let log = tx.read().tollgate_logs().get(topic, part);
    let (first_offset, next_offset) = log.map_or((0, 0), |log| (log.first_offset(), log.next_offset()));
    LogBounds { first_offset, next_offset }
}

impl TopicBatch {
    fn from_row(row: TollgateBatchesRef<'_>) -> TopicBatch {
        TopicBatch { base_offset: row.base_offset(), batch: row.batch().into() }
    }
}

/// Returns the batches that contain `offset` or later offsets, in order.
fn batches_from<'t>(
    tx: &'t Tx<'_>,
    topic: i64,
    part: i32,
    offset: i64,
) -> impl Iterator<Item = TollgateBatchesRef<'t>> + use<'t> {
    const OFFSET_INDEX: usize = 0;

    let mut from = Vec::with_capacity(20);
    key::push_integer(topic, Type::BigInt, &mut from);
    key::push_integer(i64::from(part), Type::Integer, &mut from);

    let mut to = from.clone();
    key::push_integer(offset, Type::BigInt, &mut from);
    key::push_integer(i64::MAX, Type::BigInt, &mut to);

    let from = Bound::Excluded(from.as_slice());
    let to = Bound::Included(to.as_slice());
    let table = TollgateBatches::ID;
    tx.store().index_range(table, OFFSET_INDEX, from, to).map(TollgateBatchesRef::from)
}

fn read(tx: &mut Tx<'_>, call: LogRead) -> Result<LogPage, Abort> {
    let LogRead { topic, part, offset, bytes } = call;
    let mut batches = Vec::new();
    let mut total_bytes = 0;
    for row in batches_from(tx, topic, part, offset).take(BATCHES_PER_CALL_MAX) {
        total_bytes += row.batch().len() as u64;
        if total_bytes > bytes && !batches.is_empty() {
            break;
        }
        batches.push(TopicBatch::from_row(row));
    }

    Ok(LogPage { bounds: bounds(tx, topic, part), batches })
}

fn find(tx: &mut Tx<'_>, call: LogFind) -> Result<LogPage, Abort> {
    let LogFind { topic, part, time_us } = call;
    let bounds = bounds(tx, topic, part);
    let found = batches_from(tx, topic, part, bounds.first_offset).find(|row| row.max_time() >= time_us);
    Ok(LogPage { batches: found.into_iter().map(TopicBatch::from_row).collect(), bounds })
}

fn trim(tx: &mut Tx<'_>, call: LogTrim) -> Result<LogBounds, Abort> {
    let LogTrim { topic, part, before_offset, before_us, retention_bytes } = call;
    let Some(log) = tx.read().tollgate_logs().get(topic, part) else {
        return Ok(LogBounds { first_offset: 0, next_offset: 0 });
    };

    let next = log.next_offset();
    let mut first = log.first_offset().max(before_offset.min(next));
    let mut bytes = log.bytes();

    let mut expired = Vec::new();
    for row in batches_from(tx, topic, part, i64::MIN).take(BATCHES_PER_CALL_MAX) {
        let is_over_limit = bytes > retention_bytes && row.next_offset() < next;
        if row.next_offset() > first && row.max_time() >= before_us && !is_over_limit {
            break;
        }

        bytes -= row.batch().len() as i64;
        first = first.max(row.next_offset());
        expired.push(row.next_offset());
    }

    for next_offset in expired {
        tx.tollgate_batches().delete(topic, part, next_offset)?;
    }

    tx.tollgate_logs().update(topic, part, |log| {
        log.set_first_offset(first);
        log.set_bytes(bytes);
    })?;
    Ok(LogBounds { first_offset: first, next_offset: next })
}

fn replace(tx: &mut Tx<'_>, call: LogReplace) -> Result<bool, Abort> {
    let LogReplace { topic, part, next_offset, batch } = call;
    let Some(found) = tx.read().tollgate_batches().find(topic, part, next_offset) else { return Ok(false) };
    let before = tx.read().tollgate_batches().at(found).batch().len() as i64;
    if batch.is_empty() {
        tx.tollgate_batches().delete(topic, part, next_offset)?;
    } else {
        tx.tollgate_batches().update_at(found, |row| row.set_batch(&batch))?;
    }

    let size_delta = batch.len() as i64 - before;
    tx.tollgate_logs().update(topic, part, |log| log.set_bytes(log.bytes() + size_delta))?;
    Ok(true)
}

fn drop_topic(tx: &mut Tx<'_>, LogDrop { topic }: LogDrop) -> Result<bool, Abort> {
    let read = tx.read();
    let topic_logs = read.tollgate_logs().scan().filter(|log| log.topic() == topic);
    let parts: Vec<i32> = topic_logs.map(|log| log.part()).collect();
    let existed = !parts.is_empty();

    for part in parts {
        let batches = batches_from(tx, topic, part, i64::MIN).take(BATCHES_PER_CALL_MAX);
        let batches: Vec<i64> = batches.map(|row| row.next_offset()).collect();
        if batches.len() < BATCHES_PER_CALL_MAX {
            tx.tollgate_logs().delete(topic, part)?;
        }

        for next_offset in batches {
            tx.tollgate_batches().delete(topic, part, next_offset)?;
        }
    }

    Ok(existed)
}

fn sizes(tx: &mut Tx<'_>, _: LogSizes) -> Result<Vec<LogSize>, Abort> {
    let logs = tx.read().tollgate_logs().scan();
    let logs = logs.map(|log| {
        let topic = log.topic();
        let part = log.part();
        let first = batches_from(tx, topic, part, i64::MIN).next();
        let is_untrimmed = first.is_some_and(|batch| batch.next_offset() <= log.first_offset());
        LogSize { topic, part, bytes: log.bytes(), is_untrimmed }
    });

    let mut logs: Vec<_> = logs.collect();
    logs.sort_unstable_by_key(|log| (log.topic, log.part));
    Ok(logs)
}

#[cfg(test)]
mod tests {
    use super::{super::FIRST_TABLES, *};
    use crate::builtin;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::sync::Arc;

    /// A reference model of a log.
    #[derive(Default)]
    struct Model {
        first: i64,
        next: i64,
        /// Base offset, next offset, time in microseconds, bytes.
        batches: Vec<(i64, i64, i64, Vec<u8>)>,
    }

    impl Model {
        fn bytes(&self) -> i64 {
            self.batches.iter().map(|batch| batch.3.len() as i64).sum()
        }

        fn trim(&mut self, before_offset: i64, before_us: i64, retention_bytes: i64) {
            self.first = self.first.max(before_offset.min(self.next));
            while let Some((_, next, time_us, _)) = self.batches.first() {
                let is_over_limit = self.bytes() > retention_bytes && *next < self.next;
                if *next > self.first && *time_us >= before_us && !is_over_limit {
                    break;
                }

                self.first = self.first.max(*next);
                self.batches.remove(0);
            }
        }
    }

    fn expected(model: &Model, batches: &[(i64, i64, i64, Vec<u8>)]) -> LogPage {
        let bounds = LogBounds { first_offset: model.first, next_offset: model.next };
        let batch = |batch: &(i64, i64, i64, Vec<u8>)| TopicBatch {
            base_offset: batch.0,
            batch: batch.3.as_slice().into(),
        };
        LogPage { bounds, batches: batches.iter().map(batch).collect() }
    }

    /// Runs random appends, rollbacks, reads, searches and trims on four logs.
    #[test]
    fn random_operations_match_model() {
        let mut rng = SmallRng::seed_from_u64(5);
        let mut store = Store::new(Arc::new(builtin::catalog()));
        let mut models: [Model; 4] = Default::default();
        for step in 0..20_000_i64 {
            let index = rng.random_range(0..4);
            let topic = index as i64 / 2;
            let part = index as i32 % 2;
            let model = &mut models[index];
            let mut tx = Tx::new(&mut store, &FIRST_TABLES, step, 0);

            match rng.random_range(0..10) {
                0..5 => {
                    let count = rng.random_range(1..9);
                    let time_us = step * 1000 - rng.random_range(0..5000);
                    let batch = vec![step as u8; rng.random_range(1..50)];
                    let mark = tx.store().mark();
                    let base = append(&mut tx, (topic, part), count, time_us, &batch).unwrap();
                    assert_eq!(base, model.next);

                    if rng.random_ratio(1, 5) {
                        store.rollback_to(mark);
                        continue;
                    }

                    model.next += i64::from(count);
                    model.batches.push((base, model.next, time_us, batch));
                }
                5..8 => {
                    let offset = rng.random_range(model.first..=model.next);
                    let bytes = rng.random_range(0..300);
                    let mut left = bytes as usize;
                    let from = model.batches.iter().filter(|batch| batch.1 > offset);
                    let wanted: Vec<_> = from
                        .enumerate()
                        .take_while(|(index, batch)| {
                            let fits = *index == 0 || batch.3.len() <= left;
                            left = left.saturating_sub(batch.3.len());
                            fits
                        })
                        .map(|(_, batch)| batch.clone())
                        .collect();

                    let read = read(&mut tx, LogRead { topic, part, offset, bytes }).unwrap();
                    assert_eq!(read, expected(model, &wanted), "{offset} {bytes}");
                }
                8 => {
                    let time_us = step * 1000 - rng.random_range(0..50_000);
                    let found: Vec<_> = model.batches.iter().filter(|batch| batch.2 >= time_us).collect();
                    let found: Vec<_> = found.into_iter().take(1).cloned().collect();
                    let read = find(&mut tx, LogFind { topic, part, time_us }).unwrap();
                    assert_eq!(read, expected(model, &found));
                }
                _ => {
                    let offset = rng.random_range(model.first - 5..=model.next + 5);
                    let offset = if rng.random() { offset } else { 0 };
                    let time_us = if rng.random() { (step - 2000) * 1000 } else { 0 };
                    let max_bytes = if rng.random() { rng.random_range(1000..4000) } else { i64::MAX };
                    model.trim(offset, time_us, max_bytes);

                    let call = LogTrim {
                        topic,
                        part,
                        before_offset: offset,
                        before_us: time_us,
                        retention_bytes: max_bytes,
                    };
                    assert_eq!(trim(&mut tx, call).unwrap(), expected(model, &[]).bounds);

                    let log = tx.read().tollgate_logs().get(topic, part).map(|log| log.bytes());
                    assert_eq!(log.unwrap_or(0), model.bytes());
                }
            }
        }

        assert!(models.iter().all(|model| model.first > 0 && model.next > model.first));

        let mut tx = Tx::new(&mut store, &FIRST_TABLES, 0, 0);
        while drop_topic(&mut tx, LogDrop { topic: 1 }).unwrap() {}
        assert_eq!(tx.read().tollgate_logs().count(), 2, "the other topic's logs must remain");

        let batches = models[0].batches.len() + models[1].batches.len();
        assert_eq!(tx.read().tollgate_batches().count(), batches as u64);
    }
}
