//! The caches and settings that all trees share, and the writing of batches.

use crate::{
    DataFiles, Tree,
    block::{Block, FLUSH_LEVEL},
    distribution::Sampler,
    run::may_hold,
    table::Table,
    table_writer::{Output, Pacer},
    tree::Version,
};
use parking_lot::Mutex;
use quick_cache::{
    OptionsBuilder, UnitWeighter, Weighter,
    sync::{Cache, DefaultLifecycle},
};
use rustc_hash::FxBuildHasher;
use std::{
    hash::Hash,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::{DiskFile, WriteThrottle};
use tollgate_storage::tier::Batch;

/// The partition of the trees that are never part of a checkpoint. Their files are not synced.
pub const TEMPORARY: u32 = u32::MAX;

/// Number of cached file descriptors. Other files are reopened when they are read.
const OPEN_FILES_MAX: u64 = 256;
/// The number of shards is fixed, so that a simulation does the same I/O on every machine.
const CACHE_SHARDS: usize = 16;

/// The sizes of the units of storage. Files can be read with any sizes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The uncompressed size of a full block. Larger blocks compress better, but slow down uncached lookups.
    pub(crate) block_bytes: usize,
    /// The size at which a file or a compaction step ends.
    pub(crate) file_bytes: u64,
    /// The uncompressed size of the time windows of a small tree.
    pub(crate) window_bytes_min: u64,
}

impl Sizes {
    /// The sizes for a server.
    pub const DEFAULT: Sizes =
        Sizes { block_bytes: 12 << 10, file_bytes: 32 << 20, window_bytes_min: 1 << 20 };
    /// Sizes with which little data behaves like a large tree, for tests.
    pub const TINY: Sizes = Sizes { block_bytes: 256, file_bytes: 4 << 10, window_bytes_min: 2 << 10 };

    /// Returns the size from which a block ends between two prefixes that are read as ranges.
    pub(crate) fn small_block_bytes(self) -> usize {
        self.block_bytes / 6
    }

    /// Returns the size of an index block. Smaller ones would enlarge the roots, which stay in memory.
    pub(crate) fn index_block_bytes(self) -> usize {
        self.block_bytes / 3
    }

    /// Returns the uncompressed size that is too small to justify another file or a rewrite.
    pub(crate) fn negligible_bytes(self) -> u64 {
        self.window_bytes_min / 8
    }
}

/// The storage engine of a node.
pub struct Engine {
    pub(crate) files: Arc<DataFiles>,
    pub(crate) sizes: Sizes,
    /// Decoded blocks by file ID and offset.
    pub(crate) blocks: Cache<(u64, u64), Arc<Block>, BlockWeighter, FxBuildHasher>,
    pub(crate) descriptors: Cache<u64, Arc<dyn DiskFile>, UnitWeighter, FxBuildHasher>,
    pub(crate) tables: Mutex<Vec<Weak<Table>>>,
    pub(crate) filter_bytes: AtomicU64,
    pub(crate) filter_capacity: AtomicU64,
    /// The number of requests for each kind of purge.
    pub(crate) purges: [AtomicU64; 2],
}

#[derive(Clone)]
pub(crate) struct BlockWeighter;

impl Weighter<(u64, u64), Arc<Block>> for BlockWeighter {
    fn weight(&self, _: &(u64, u64), block: &Arc<Block>) -> u64 {
        block.memory_bytes() as u64
    }
}

fn cache<K: Eq + Hash, V: Clone, W: Weighter<K, V> + Clone>(
    items: u64,
    weight: u64,
    weighter: W,
) -> Cache<K, V, W, FxBuildHasher> {
    let options = OptionsBuilder::new()
        .shards(CACHE_SHARDS)
        .estimated_items_capacity(items as usize)
        .weight_capacity(weight)
        .hot_allocation(0.8)
        .build()
        .expect("the options are complete");
    Cache::with_options(options, weighter, FxBuildHasher, DefaultLifecycle::default())
}

impl Engine {
    /// Creates an engine without accessing the disk. `cache_bytes` is the capacity of the block cache, and
    /// also the initial capacity for Bloom filters.
    pub fn new(files: Arc<DataFiles>, sizes: Sizes, cache_bytes: u64) -> Arc<Engine> {
        Arc::new(Engine {
            files,
            sizes,
            blocks: cache(cache_bytes / sizes.index_block_bytes() as u64, cache_bytes, BlockWeighter),
            descriptors: cache(OPEN_FILES_MAX, OPEN_FILES_MAX, UnitWeighter),
            tables: Mutex::default(),
            filter_bytes: 0.into(),
            filter_capacity: cache_bytes.into(),
            purges: Default::default(),
        })
    }

    /// Returns the memory that cached blocks and Bloom filters use.
    pub fn cached_bytes(&self) -> u64 {
        self.blocks.weight() + self.filter_bytes()
    }

    /// Returns an empty tree.
    pub fn create(self: &Arc<Self>, partition: u32) -> Arc<Tree> {
        let purged = self.purges.each_ref().map(|requests| requests.load(Relaxed));
        Tree::new(self, partition, Version { purged, ..Version::default() })
    }
}

impl Tree {
    /// Implements [`tollgate_storage::tier::DiskWriter::write`] with this tree as the base. The throttle
    /// receives uncompressed sizes, and is not called for an empty batch.
    pub fn write(
        self: &Arc<Self>,
        cutoff: i64,
        batch: &Batch,
        throttle: &mut WriteThrottle<'_>,
    ) -> io::Result<Arc<Tree>> {
        let version = self.version();
        if batch.is_empty() {
            let has_expired = version.runs.iter().any(|run| run.times.first < cutoff);
            return Ok(if has_expired { self.derive(cutoff, Vec::new()) } else { self.clone() });
        }

        let mut sampler = Sampler::default();
        for change in batch.iter() {
            sampler.add(change);
        }
        let cuts = sampler.into_distribution().outlier_cuts(self.engine.sizes.negligible_bytes());

        let mut pacer = Pacer::start(throttle)?;
        let mut output = Output::new(&self.engine, self.partition, &cuts, FLUSH_LEVEL)?;
        for change in batch.iter() {
            pacer.count(change)?;
            if change.value.is_some() || may_hold(&version.runs, change.key) {
                output.push(change)?;
            }
        }

        Ok(self.derive(cutoff, output.finish(&self.engine.files.counters.flushed_bytes)?))
    }
}
