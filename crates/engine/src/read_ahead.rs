//! Reads a decision's rows from disk before it runs. Meanwhile the call is *parked*: it holds no locks, and
//! delays only the calls that must run after it. Reading ahead only fills a cache and never affects results.

use crate::{partition::Partition, prefetch::Stores, queue::EntryId};
use tollgate_rules::{Policy, runtime::routing::KeyRead};
use tollgate_schema::ring::Ring;
use tollgate_storage::tier::ReadAhead;

pub(crate) struct DiskRead(ReadAhead, KeyRead);

/// A call that waits for rows on disk.
pub struct ParkedCall {
    pub(crate) id: EntryId,
    pub(crate) reads: Vec<DiskRead>,
}

impl ParkedCall {
    /// Loads the rows into the cache, blocking on the disk. If that fails, the call repeats the read and
    /// reports the error.
    pub fn load(&mut self) {
        for DiskRead(disk, read) in self.reads.drain(..) {
            if disk.load(read.table, &read.key, read.times).is_err() {
                break;
            }
        }
    }
}

/// Returns the reads of a decision that the cache cannot serve.
pub(crate) fn missing(
    policy: &Policy,
    ring: &Ring,
    partitions: &[Option<Box<Partition>>],
    parameters: &[u8],
    now_us: i64,
) -> Vec<DiskRead> {
    let uncached = |read: KeyRead| {
        let store = partitions.store(read.partition)?;
        let times = store.uncached_times(read.table, &read.key, read.times.clone())?;
        Some(DiskRead(store.read_ahead().clone(), KeyRead { times, ..read }))
    };
    policy.reads(ring, parameters, now_us).into_iter().filter_map(uncached).collect()
}
