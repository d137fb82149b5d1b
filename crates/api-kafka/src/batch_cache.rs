//! A cache of stream rows encoded as record batches, shared by all consumers.
//!
//! Only an erasure changes committed rows, and that empties the cache. Eviction is first in, first out.

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicUsize, Ordering},
};

/// The capacity of the cache.
const BYTES_MAX: usize = 64 << 20;

/// The approximate bookkeeping overhead per batch.
const OVERHEAD_BYTES: usize = 200;

/// A topic's `StreamTopic::serial` and a partition index. `Topic::number` is not used, because it is derived
/// from the name, so a recreated topic would see the cached batches of its predecessor.
pub(crate) type CacheKey = (i64, i32);

/// A memory-bounded cache of record batches, keyed by stream, partition and offset.
#[derive(Default)]
pub(crate) struct BatchCache {
    state: Mutex<CacheState>,
    rotation: AtomicUsize,
}

#[derive(Default)]
struct CacheState {
    /// The value of `CallRouter::erasure_epoch` at which the batches were read.
    epoch: u64,
    /// The batches of each partition, keyed by the offset of their first row.
    partitions: FxHashMap<CacheKey, BTreeMap<i64, CachedBatch>>,
    /// The keys in insertion order.
    order: VecDeque<(CacheKey, i64)>,
    bytes: usize,
}

/// An encoded batch and the offset that follows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CachedBatch {
    pub(crate) next_offset: i64,
    pub(crate) batch: Bytes,
}

impl CachedBatch {
    fn weight(&self) -> usize {
        self.batch.len() + OVERHEAD_BYTES
    }
}

impl BatchCache {
    /// Returns a round-robin starting index in `0..count`.
    pub(crate) fn next_start_index(&self, count: usize) -> usize {
        self.rotation.fetch_add(1, Ordering::Relaxed) % count.max(1)
    }

    /// Locks the batches of an erasure epoch, and drops older ones. Returns `None` if the epoch has ended.
    fn lock(&self, epoch: u64) -> Option<MutexGuard<'_, CacheState>> {
        let mut state = self.state.lock();
        if state.epoch < epoch {
            *state = CacheState { epoch, ..CacheState::default() };
        }
        (state.epoch == epoch).then_some(state)
    }

    /// Returns the cached batch that contains `offset`.
    pub(crate) fn get(&self, epoch: u64, key: CacheKey, offset: i64) -> Option<CachedBatch> {
        let state = self.lock(epoch)?;
        let (_, cached) = state.partitions.get(&key)?.range(..=offset).next_back()?;
        (cached.next_offset > offset).then(|| cached.clone())
    }

    /// Adds a batch. `epoch` must have been read before its rows were.
    pub(crate) fn put(&self, epoch: u64, key: CacheKey, base_offset: i64, cached: CachedBatch) {
        let Some(mut state) = self.lock(epoch) else { return };
        state.bytes += cached.weight();
        let previous = state.partitions.entry(key).or_default().insert(base_offset, cached);
        match previous {
            Some(previous) => state.bytes -= previous.weight(),
            None => state.order.push_back((key, base_offset)),
        }

        while state.bytes > BYTES_MAX {
            let (key, base_offset) = state.order.pop_front().expect("a non-empty cache has a queued key");
            let batches = state.partitions.get_mut(&key).expect("queued keys are cached");
            let evicted = batches.remove(&base_offset).expect("queued keys are cached");
            state.bytes -= evicted.weight();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_batches_are_evicted() {
        let cache = BatchCache::default();
        let batch = Bytes::from(vec![0; 1 << 20]);
        for index in 0..100 {
            let cached = CachedBatch { next_offset: index * 10 + 10, batch: batch.clone() };
            cache.put(0, (1, 2), index * 10, cached.clone());
            cache.put(0, (1, 2), index * 10, cached.clone());
            assert_eq!(cache.get(0, (1, 2), index * 10 + 9), Some(cached));
            assert_eq!(cache.get(0, (1, 2), index * 10 + 10), None);
            assert_eq!(cache.get(0, (1, 3), index * 10), None);
        }

        assert_eq!(cache.get(0, (1, 2), 0), None);

        let weight = (1 << 20) + OVERHEAD_BYTES;
        assert_eq!(cache.state.lock().bytes, BYTES_MAX / weight * weight);
        assert_eq!(cache.state.lock().order.len(), BYTES_MAX / weight);
    }

    #[test]
    fn batches_from_before_an_erasure_are_never_returned() {
        let cache = BatchCache::default();
        let cached = CachedBatch { next_offset: 1, batch: Bytes::new() };
        cache.put(0, (1, 2), 0, cached.clone());
        assert_eq!(cache.get(1, (1, 2), 0), None);

        cache.put(0, (1, 2), 0, cached);
        assert_eq!(cache.get(1, (1, 2), 0), None);
    }
}
