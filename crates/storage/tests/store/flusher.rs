//! Flushes a store at random: installs come late, out of order or never, the disk fails, and the cache
//! shrinks.

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::sync::Arc;
use tollgate_storage::{
    ReadSnapshot, Store,
    tier::{DiskError, Flush, FlushOptions, MemoryDisk, SegmentCache},
};

pub(crate) struct Flusher {
    random: SmallRng,
    pub(crate) disk: MemoryDisk,
    pub(crate) cache: Arc<SegmentCache>,
    pending: Vec<Flush>,
    /// Whether streams move too, which requires committed snapshots.
    pub(crate) moves_streams: bool,
}

pub(crate) fn sections(snapshot: &ReadSnapshot, flush: &Flush) -> Vec<(u32, Vec<u8>)> {
    let mut sections = Vec::new();
    let written = snapshot.write_flushed::<()>(flush, &mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok(())
    });

    written.unwrap();
    sections
}

impl Flusher {
    pub(crate) fn new(seed: u64) -> Flusher {
        let random = SmallRng::seed_from_u64(seed);
        let cache = SegmentCache::new(4 << 20);
        Flusher { random, disk: MemoryDisk::default(), cache, pending: Vec::new(), moves_streams: false }
    }

    /// Flushes all eligible tables.
    pub(crate) fn flush(&mut self, snapshot: &ReadSnapshot) -> Result<Flush, DiskError> {
        let is_moved = |id: &u16| self.moves_streams || !snapshot.catalog().table(*id).is_stream();
        let tables = (0..snapshot.catalog().tables.len() as u16).filter(is_moved).collect();
        snapshot.flush(FlushOptions { tables: &tables, bytes_min: 0, cache: &self.cache }, &mut self.disk)
    }

    /// Commits all writes and moves all rows to disk.
    pub(crate) fn spill(&mut self, store: &mut Store) {
        store.release_to(store.mark());
        assert!(store.install(self.flush(&store.freeze()).unwrap()));
        drop(store.take_replaced());
    }

    /// Like `spill`, but leaves no rows resident or cached.
    pub(crate) fn evict(&mut self, store: &mut Store) {
        let capacity_bytes = self.cache.stats().capacity_bytes;
        self.cache.set_capacity(0);
        self.spill(store);
        self.cache.set_capacity(capacity_bytes);
    }

    /// Takes a snapshot and loads it, as a restart does.
    pub(crate) fn reload(&mut self, store: &Store) -> Store {
        let snapshot = store.freeze();
        let flush = self.flush(&snapshot).unwrap();
        let sections = sections(&snapshot, &flush);
        let disk = Some((flush.trees(), self.cache.clone()));
        Store::load_tiered(store.catalog().clone(), sections, disk).unwrap()
    }

    pub(crate) fn step(&mut self, store: &mut Store) {
        store.release_pins();
        match self.random.random_range(0..24) {
            choice @ 0..8 if choice == 0 || self.pending.is_empty() => {
                let flush = self.flush(&store.freeze()).unwrap();
                self.pending.push(flush);
            }
            0..8 => {
                let flush = self.pending.swap_remove(self.random.random_range(0..self.pending.len()));
                self.without_reads(|| store.install(flush));
            }
            8 => self.pending.clear(),
            9 => {
                self.disk.fail_writes(true);
                let _ = self.flush(&store.freeze());
                self.disk.fail_writes(false);
            }
            10 => self.cache.set_capacity(*[0, 4 << 10, 32 << 10, 4 << 20].choose(&mut self.random).unwrap()),
            _ => {}
        }
    }

    pub(crate) fn without_reads<T>(&self, action: impl FnOnce() -> T) -> T {
        let reads = self.disk.reads();
        let result = action();
        assert_eq!(self.disk.reads(), reads, "the disk was read");
        result
    }
}
