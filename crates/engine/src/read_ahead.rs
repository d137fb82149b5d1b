//! Reads a call's rows from disk before it runs. Meanwhile the call is *parked*: it holds no locks, and
//! delays only the calls that must run after it. Reading ahead only fills a cache and never affects results.

use crate::{idempotency::KeyHash, partition::Partition, prefetch::Stores, queue::EntryId};
use std::ops::RangeInclusive;
use tollgate_rules::{Policy, model::DecisionId, runtime::routing::KeyRead};
use tollgate_schema::{catalog::TableId, ring::Ring, value::Value};
use tollgate_storage::{
    Store,
    tier::{ALL_TIMES, ReadAhead},
};

pub(crate) struct DiskRead {
    disk: ReadAhead,
    table: TableId,
    key: Value,
    times: RangeInclusive<i64>,
}

/// A call that waits for rows on disk.
pub struct ParkedCall {
    pub(crate) id: EntryId,
    pub(crate) reads: Vec<DiskRead>,
}

impl ParkedCall {
    /// Loads the rows into the cache, blocking on the disk. If that fails, the call repeats the read and
    /// reports the error.
    pub fn load(&mut self) {
        for DiskRead { disk, table, key, times } in self.reads.drain(..) {
            if disk.load(table, &key, times).is_err() {
                break;
            }
        }
    }
}

/// Returns the read of the row that may have the reply for an idempotency key, unless a filter rules it out.
pub(crate) fn missing_reply(store: &Store, hash: &KeyHash) -> Option<DiskRead> {
    if !store.is_tiered() {
        return None;
    }

    let table = hash.table(store)?;
    let key = Value::Varbinary(hash.stored().to_vec());
    let times = store.uncached_times(table, &key, ALL_TIMES)?;
    Some(DiskRead { disk: store.read_ahead().clone(), table, key, times })
}

/// Returns the reads of a decision that the cache cannot serve.
pub(crate) fn missing(
    policy: &Policy,
    ring: &Ring,
    partitions: &[Option<Box<Partition>>],
    parameters: &[u8],
    decision_id: Option<DecisionId>,
    now_us: i64,
) -> Vec<DiskRead> {
    let mut reads = Vec::new();
    policy.visit_reads(ring, parameters, decision_id, now_us, |KeyRead { partition, table, key, times }| {
        let Some(store) = partitions.store(partition) else { return false };
        let Some(times) = store.uncached_times(table, key, times) else { return false };

        reads.push(DiskRead { disk: store.read_ahead().clone(), table, key: key.clone(), times });
        true
    });

    reads
}
