//! The records that a partition has applied of a split Kafka batch.
//!
//! The shares of a split batch commit independently. If a deployment assigns the records to other partitions
//! before the retry, only these rows show which of them are missing. A row exists for as long as its batch is
//! in the [producer's state](tollgate_procedures::builtin::producers).

use tollgate_procedures::builtin::{producers::ProducerBatch, tables::TollgateProducerSharesRef};
use tollgate_schema::{catalog::TableId, types::Type, value::Value};
use tollgate_storage::{
    Store,
    dynamic::{self, DynamicError},
    key,
};

/// Returns the table, or `None` if no leader has created it yet.
fn table(store: &Store) -> Option<TableId> {
    store.catalog().find("TOLLGATE_PRODUCER_SHARES")
}

fn key_values(batch: &ProducerBatch, sequence: i32) -> [Value; 4] {
    [
        Value::BigInt(batch.topic),
        Value::Integer(batch.part),
        Value::BigInt(batch.producer),
        Value::Integer(sequence),
    ]
}

/// Returns the encoded key of a producer's state, with which the keys of its shares start.
pub fn producer_key(topic: i64, part: i32, producer: i64) -> Vec<u8> {
    let mut encoded = Vec::new();
    key::push_integer(topic, Type::BigInt, &mut encoded);
    key::push_integer(part.into(), Type::Integer, &mut encoded);
    key::push_integer(producer, Type::BigInt, &mut encoded);
    encoded
}

/// Stores the offsets, within `batch`, of the records that this partition has applied.
pub fn record(
    store: &mut Store,
    batch: &ProducerBatch,
    offsets: &[i64],
    at_us: i64,
) -> Result<(), DynamicError> {
    let Some(table) = table(store) else { return Ok(()) };
    let encode = |offset| u16::try_from(offset).expect("a larger batch is not split").to_le_bytes();

    let mut row = Vec::from(key_values(batch, batch.sequence));
    row.push(Value::SmallInt(batch.epoch));
    row.push(Value::Timestamp(at_us));
    row.push(Value::Varbinary(offsets.iter().copied().flat_map(encode).collect()));
    dynamic::upsert(store, table, &row, &[], at_us)
}

/// Deletes the row of the batch that starts at `sequence` and has the same producer as `batch`.
pub(crate) fn forget(store: &mut Store, batch: &ProducerBatch, sequence: i32) -> Result<(), DynamicError> {
    let Some(table) = table(store) else { return Ok(()) };
    dynamic::delete(store, table, &key_values(batch, sequence)).map(drop)
}

/// Returns the offsets that [`record`] has stored for a batch.
pub fn offsets(store: &Store, batch: &ProducerBatch) -> Option<Vec<i64>> {
    let mut encoded = producer_key(batch.topic, batch.part, batch.producer);
    key::push_integer(batch.sequence.into(), Type::Integer, &mut encoded);

    let table = table(store)?;
    let row = TollgateProducerSharesRef::from(store.row(table, store.find(table, &encoded)?));
    let (offsets, _) = row.offsets().as_chunks();
    (row.epoch() == batch.epoch)
        .then(|| offsets.iter().map(|bytes| u16::from_le_bytes(*bytes).into()).collect())
}
