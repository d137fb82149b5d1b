//! Deduplicates the retries of idempotent Kafka producers.
//!
//! The latest batches are recorded per producer and topic partition. Every data partition that applies part
//! of a batch records it in the same transaction, so the record and the batch's effects commit atomically.
//!
//! A multi-partition batch commits atomically, so one record of it is enough. Once all partitions agree on a
//! producer's state, they *delegate* it to the batch's home partition, and later batches need not lock them.
//!
//! The rules follow Kafka:
//! - Sequence numbers must be contiguous, but an unknown producer may start at any number.
//! - A duplicate batch gets its original response.
//! - A newer epoch must start at sequence 0, and an older epoch is rejected.

use super::tables::{Tables, TollgateProducers};
use crate::{system_call::message, transaction::Tx};
use tollgate_storage::WriteError;

/// A batch with producer-assigned sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    pub topic: i64,
    pub part: i32,
    pub producer: i64,
    pub epoch: i16,
    /// The sequence number of the first record.
    pub sequence: i32,
    /// The number of records, at least 1.
    pub count: i32,
    /// A hash of the assignment of records to data partitions, or 0 if the batch is never split.
    pub routing: u32,
}

message! {
    /// The result of checking a batch's epoch and sequence number.
    enum Admission {
        /// The batch is next in sequence.
        New,
        /// The batch is a duplicate.
        Repeated,
        /// The batch is out of sequence.
        OutOfOrder,
        /// The producer was superseded by one with a newer epoch.
        Fenced,
        /// The batch is a duplicate, but its records now belong to other data partitions.
        Rerouted,
        /// Only some data partitions had applied the batch before it was rerouted, and it is unknown which of
        /// its records they had. Release 0.1.0 does not store that.
        Torn,
    }
}

/// The base offset of a batch that was not assigned one.
pub const NO_OFFSET: i64 = -1;

/// The base offset that a partition other than the home records if it had no record of a split batch.
pub const EMPTY_SHARE: i64 = -2;

/// An accepted batch. It is encoded in 20 little-endian bytes: 8 for the sequence numbers, 4 for the
/// routing hash and 8 for the offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedBatch {
    pub first: i32,
    pub last: i32,
    pub routing: u32,
    pub base_offset: i64,
}

/// The number of batches recorded per producer, which is Kafka's limit on in-flight requests.
const BATCHES_RETAINED: usize = 5;
const ENCODED_BATCH_BYTES: usize = 20;

impl ProducerBatch {
    fn last(&self) -> i32 {
        // Sequence numbers wrap around to 0 after `i32::MAX`.
        (i64::from(self.sequence) + i64::from(self.count) - 1).rem_euclid(1 << 31) as i32
    }

    /// Returns the sequence number with which the producer's next batch starts.
    pub fn next_sequence(&self) -> i32 {
        self.last().checked_add(1).unwrap_or(0)
    }
}

/// Checks a batch against its producer's state. Also returns the recorded base offset of a duplicate.
pub fn admit(tx: &Tx<'_>, incoming: &ProducerBatch) -> (Admission, i64) {
    let stored = tx.read();
    let Some(stored) = stored.tollgate_producers().get(incoming.topic, incoming.part, incoming.producer)
    else {
        return (Admission::New, NO_OFFSET);
    };

    if incoming.epoch != stored.epoch() {
        let admission = match (incoming.epoch > stored.epoch(), incoming.sequence) {
            (false, _) => Admission::Fenced,
            (true, 0) => Admission::New,
            (true, _) => Admission::OutOfOrder,
        };
        return (admission, NO_OFFSET);
    }

    let batches: Vec<AcceptedBatch> = decode_batches(stored.batches()).collect();
    let same = batches.iter().find(|batch| batch.first == incoming.sequence && batch.last == incoming.last());
    if let Some(batch) = same {
        let admission =
            if batch.routing == incoming.routing { Admission::Repeated } else { Admission::Rerouted };
        return (admission, batch.base_offset);
    }

    let admission = match batches.last() {
        Some(last) if incoming.sequence != last.last.checked_add(1).unwrap_or(0) => Admission::OutOfOrder,
        _ => Admission::New,
    };
    (admission, NO_OFFSET)
}

/// Records an accepted batch and its base offset. Returns the first sequence number of the batch of the same
/// epoch that it displaces, if any.
pub fn record(
    tx: &mut Tx<'_>,
    incoming: &ProducerBatch,
    base_offset: i64,
) -> Result<Option<i32>, WriteError> {
    let mut batches: Vec<AcceptedBatch> = Vec::with_capacity(BATCHES_RETAINED + 1);
    let read = tx.read();
    let stored = read.tollgate_producers().get(incoming.topic, incoming.part, incoming.producer);
    let delegated_at = stored.and_then(|stored| stored.delegated_at());
    if let Some(stored) = stored.filter(|stored| stored.epoch() == incoming.epoch) {
        batches.extend(decode_batches(stored.batches()));
    }

    batches.push(AcceptedBatch {
        first: incoming.sequence,
        last: incoming.last(),
        routing: incoming.routing,
        base_offset,
    });
    let (displaced, retained) = batches.split_at(batches.len().saturating_sub(BATCHES_RETAINED));
    write(tx, incoming, incoming.epoch, retained, delegated_at)?;
    Ok(displaced.first().map(|batch| batch.first))
}

fn write(
    tx: &mut Tx<'_>,
    ProducerBatch { topic, part, producer, .. }: &ProducerBatch,
    epoch: i16,
    batches: &[AcceptedBatch],
    delegated_at: Option<i64>,
) -> Result<(), WriteError> {
    let row = TollgateProducers {
        topic: *topic,
        part: *part,
        producer: *producer,
        epoch,
        at: tx.now_us(),
        batches: &encode_batches(batches),
        delegated_at,
    };
    tx.tollgate_producers().upsert(row)?;
    Ok(())
}

/// A producer's epoch and latest batches, without the offsets that only the home partition has.
#[derive(Debug, PartialEq, Eq)]
pub struct ProducerState {
    epoch: i16,
    batches: Vec<AcceptedBatch>,
}

/// Returns the state of a batch's producer.
pub fn state(tx: &Tx<'_>, incoming: &ProducerBatch) -> Option<ProducerState> {
    let stored = tx.read().tollgate_producers().get(incoming.topic, incoming.part, incoming.producer)?;
    let batches =
        decode_batches(stored.batches()).map(|batch| AcceptedBatch { base_offset: NO_OFFSET, ..batch });
    Some(ProducerState { epoch: stored.epoch(), batches: batches.collect() })
}

/// Replaces a delegated state with that of the home partition.
pub fn set_state(
    tx: &mut Tx<'_>,
    incoming: &ProducerBatch,
    state: Option<&ProducerState>,
) -> Result<(), WriteError> {
    match state {
        Some(state) => write(tx, incoming, state.epoch, &state.batches, None),
        None => tx.tollgate_producers().delete(incoming.topic, incoming.part, incoming.producer).map(drop),
    }
}

/// Returns the time at which the state of a batch's producer was delegated to the home partition.
pub fn delegated_at(tx: &Tx<'_>, incoming: &ProducerBatch) -> Option<i64> {
    tx.read().tollgate_producers().get(incoming.topic, incoming.part, incoming.producer)?.delegated_at()
}

/// Starts or ends the delegation in one partition.
pub fn set_delegated_at(
    tx: &mut Tx<'_>,
    incoming: &ProducerBatch,
    delegated_at: Option<i64>,
) -> Result<(), WriteError> {
    let ProducerBatch { topic, part, producer, .. } = *incoming;
    tx.tollgate_producers().update(topic, part, producer, |row| row.set_delegated_at(delegated_at)).map(drop)
}

/// Returns the value of the column `BATCHES`.
pub fn encode_batches(batches: &[AcceptedBatch]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BATCHES_RETAINED * ENCODED_BATCH_BYTES);
    for batch in batches {
        bytes.extend_from_slice(&batch.first.to_le_bytes());
        bytes.extend_from_slice(&batch.last.to_le_bytes());
        bytes.extend_from_slice(&batch.routing.to_le_bytes());
        bytes.extend_from_slice(&batch.base_offset.to_le_bytes());
    }

    bytes
}

/// Reverses [`encode_batches`].
pub fn decode_batches(bytes: &[u8]) -> impl Iterator<Item = AcceptedBatch> {
    let (batches, rest) = bytes.as_chunks::<ENCODED_BATCH_BYTES>();
    assert!(rest.is_empty(), "truncated producer state");

    batches.iter().map(|batch| {
        let sequence_at =
            |from: usize| i32::from_le_bytes(batch[from..from + 4].try_into().expect("four bytes"));
        let routing = u32::from_le_bytes(batch[8..12].try_into().expect("four bytes"));
        let base_offset = i64::from_le_bytes(batch[12..].try_into().expect("eight bytes"));
        AcceptedBatch { first: sequence_at(0), last: sequence_at(4), routing, base_offset }
    })
}

#[cfg(test)]
mod tests {
    use super::{super::FIRST_TABLES, *};
    use crate::builtin;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeMap, sync::Arc};
    use tollgate_storage::Store;

    /// A reference model that stores every batch of a producer's current epoch.
    #[derive(Default)]
    struct Model {
        epoch: i16,
        sent: Vec<(i32, i32, i64)>,
    }

    impl Model {
        fn expect(&self, incoming: &ProducerBatch) -> (Admission, i64) {
            if incoming.epoch < self.epoch {
                return (Admission::Fenced, -1);
            }
            if incoming.epoch > self.epoch {
                return (if incoming.sequence == 0 { Admission::New } else { Admission::OutOfOrder }, -1);
            }

            let retained = &self.sent[self.sent.len().saturating_sub(5)..];
            let last = (incoming.sequence as u32 + incoming.count as u32 - 1) & i32::MAX as u32;
            if let Some(batch) =
                retained.iter().find(|batch| (batch.0, batch.1) == (incoming.sequence, last as i32))
            {
                return (Admission::Repeated, batch.2);
            }

            let next = retained.last().map(|batch| (batch.1 as u32 + 1) & i32::MAX as u32);
            let is_next = next.is_none_or(|next| next == incoming.sequence as u32);
            (if is_next { Admission::New } else { Admission::OutOfOrder }, -1)
        }
    }

    /// Covers retries, gaps, new epochs and sequence wraparound, across several producers and partitions.
    #[test]
    fn admission_matches_model() {
        let mut rng = SmallRng::seed_from_u64(11);
        let mut counts = [0; 4];
        let mut store = Store::new(Arc::new(builtin::catalog()));
        let mut models: BTreeMap<(i64, i32, i64), Model> = BTreeMap::new();

        for step in 0..20_000 {
            let key = (rng.random_range(0..2), rng.random_range(0..2), rng.random_range(0..3));
            let model = models.entry(key).or_default();
            let next = model.sent.last().map_or(i32::MAX - 50, |batch| batch.1.wrapping_add(1) & i32::MAX);
            let mut sequence = next;
            let mut count = rng.random_range(1..20);
            let mut epoch = model.epoch;

            match rng.random_range(0..10) {
                0 => sequence = rng.random_range(0..=i32::MAX),
                1 | 2 if !model.sent.is_empty() => {
                    let from = model.sent.len().saturating_sub(7);
                    let retry = model.sent[rng.random_range(from..model.sent.len())];
                    sequence = retry.0;
                    count = (retry.1.wrapping_sub(retry.0) & i32::MAX) + 1;
                }
                3 if rng.random_ratio(1, 8) => {
                    epoch += 1;
                    sequence = if rng.random() { 0 } else { sequence };
                }
                4 if epoch > 0 => epoch -= 1,
                _ => {}
            }

            let (topic, part, producer) = key;
            let incoming = ProducerBatch { topic, part, producer, epoch, sequence, count, routing: 7 };
            let mut tx = Tx::new(&mut store, &FIRST_TABLES, step, 0);
            let found = admit(&tx, &incoming);
            assert_eq!(found, model.expect(&incoming), "{incoming:?} after {:?}", model.sent.last());

            counts[found.0 as usize] += 1;
            if found.0 == Admission::New {
                record(&mut tx, &incoming, step).unwrap();
                if epoch > model.epoch {
                    *model = Model { epoch, sent: Vec::new() };
                }
                model.sent.push((sequence, incoming.last(), step));
            }
        }

        assert!(counts.iter().all(|&count| count > 200), "{counts:?}");
    }
}
