//! The node's disk tier: one LSM tree per partition, the caches, and the removal of unreferenced data files.
//!
//! The tier is local to the node and is never logged. The snapshot thread flushes rows into it, and the
//! `compactor` merges its files.

pub(super) mod compactor;
mod scratch;

use super::snapshot_thread::log_reserve_bytes;
use anyhow::Result;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_cluster::snapshot::{self, SnapshotHeader};
use tollgate_disk::{DataFile, RealDisk, WriteThrottle, parse_data_file_name};
use tollgate_engine::call::PartitionId;
use tollgate_lsm::{DataFiles, Engine, Fill, Lease, LsmEngine, Tree};
use tollgate_rules::{CompiledCatalog, tiering::tiered_tables};
use tollgate_schema::catalog::TableId;
use tollgate_storage::{
    ReadSnapshot, Store,
    tier::{DiskError, DiskView, DiskWriter, Flush, FlushOptions, SegmentCache},
};
use tollgate_sys::{clock, usage};

pub use tollgate_lsm::verify as verify_file;

/// The block cache may use one part in this many of the memory limit.
const BLOCK_CACHE_DIVISOR: u64 = 32;
/// Size of the entries that a flush writes between two calls to its throttle.
const THROTTLE_STEP_BYTES: u64 = 256 << 10;
/// Disk space beyond the reserve that a compaction step needs in order to start, unless the tree is smaller.
const COMPACTION_BYTES: u64 = 1 << 30;

/// The trees and caches of all partitions.
pub struct DiskTier {
    pub files: Arc<DataFiles>,
    /// The cache of decoded history rows.
    pub cache: Arc<SegmentCache>,
    /// The effective value of `limits.memory_bytes`.
    pub memory_limit_bytes: u64,
    engine: Box<dyn Engine>,
    limits: Arc<CompactionLimits>,
    /// The trees of the partitions that have rows on disk.
    trees: Mutex<BTreeMap<PartitionId, Arc<dyn Tree>>>,
    /// The arguments of the last call to [`DiskTier::select`].
    selection: Mutex<Option<(BTreeSet<TableId>, u64)>>,
    /// Partitions that may have unreferenced files.
    uncollected: Mutex<BTreeSet<u32>>,
    /// The files of the snapshots that are being fetched. They are retained between attempts.
    pub(crate) incoming: Mutex<BTreeMap<PartitionId, Vec<Lease>>>,
}

/// The conditions that postpone or abort compactions.
#[derive(Default)]
struct CompactionLimits {
    /// The value of `limits.disk_free_bytes`.
    disk_free_bytes: AtomicU64,
    is_stopping: AtomicBool,
}

impl CompactionLimits {
    /// Returns the free space at which a compaction is aborted. It is below the point where the node rejects
    /// writes, because compaction is how deletions free space.
    fn floor_bytes(&self) -> u64 {
        2 * log_reserve_bytes(self.disk_free_bytes.load(Relaxed))
    }
}

/// The size and activity of the disk tier. Counters are totals since startup.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DiskTierStats {
    /// Size of the current data files.
    pub bytes: u64,
    pub files: u64,
    /// Memory that the next snapshot can free.
    pub unflushed_bytes: u64,
    /// Memory used by the history cache and the block cache.
    pub cache_bytes: u64,
    pub cache_capacity_bytes: u64,
    /// Reads that the history cache served.
    pub cache_hits: u64,
    pub cache_misses: u64,
    pub flushed_bytes: u64,
    pub compacted_bytes: u64,
    /// Lookups and range scans in data files.
    pub reads: u64,
    pub read_errors: u64,
    /// Time during which writes waited for a flush.
    pub stalled_ms: u64,
}

/// Prevents the removal of data files from a snapshot directory until the result is dropped.
pub fn pin_files(directory: &Path) -> io::Result<File> {
    let lock = File::open(directory)?;
    lock.lock_shared()?;
    Ok(lock)
}

impl DiskTier {
    /// Creates the tier of a snapshot directory. `memory_limit_bytes` is the value of `limits.memory_bytes`.
    pub fn open(directory: &Path, memory_limit_bytes: u64) -> Arc<DiskTier> {
        let limit = usage::memory_max(usage::usage(directory), memory_limit_bytes);
        let files = DataFiles::new(Arc::new(RealDisk), directory.into(), clock::entropy());
        let limits = Arc::new(CompactionLimits::default());

        let shared = limits.clone();
        let directory = directory.to_owned();
        let check = move || {
            if shared.is_stopping.load(Relaxed) {
                Err(io::Error::other("the node is shutting down"))
            } else {
                require_free(&directory, shared.floor_bytes())
            }
        };

        let engine = LsmEngine::new(files.clone(), limit / BLOCK_CACHE_DIVISOR, check);
        Arc::new(DiskTier { limits, ..DiskTier::new(files, Box::new(engine), limit) })
    }

    /// Creates a tier that has no trees until snapshots are loaded or rows are flushed.
    pub fn new(files: Arc<DataFiles>, engine: Box<dyn Engine>, memory_limit_bytes: u64) -> DiskTier {
        DiskTier {
            files,
            cache: SegmentCache::new(memory_limit_bytes / 8),
            memory_limit_bytes,
            engine,
            limits: Arc::default(),
            trees: Mutex::default(),
            selection: Mutex::default(),
            uncollected: Mutex::default(),
            incoming: Mutex::default(),
        }
    }

    /// Makes flushes move those of `tables` that have at least `bytes_min`, instead of all [`tiered_tables`].
    /// A table that already has rows on disk is always flushed.
    pub fn select(&self, tables: BTreeSet<TableId>, bytes_min: u64) {
        *self.selection.lock() = Some((tables, bytes_min));
    }

    /// Keeps compactions and temporary files from making the node reject writes. `disk_free_bytes` is the
    /// value of `limits.disk_free_bytes`.
    pub fn reserve_disk_space(&self, disk_free_bytes: u64) {
        self.limits.disk_free_bytes.store(disk_free_bytes, Relaxed);
    }

    /// Aborts the compactions in progress, for shutdown.
    pub(super) fn stop(&self) {
        self.limits.is_stopping.store(true, Relaxed);
    }

    pub(super) fn tree(&self, partition: PartitionId) -> Option<Arc<dyn Tree>> {
        self.trees.lock().get(&partition).cloned()
    }

    fn trees(&self) -> BTreeMap<PartitionId, Arc<dyn Tree>> {
        self.trees.lock().clone()
    }

    /// Opens the tree of a snapshot, if it has one.
    pub(super) fn open_tree(&self, head: &SnapshotHeader) -> io::Result<Option<Arc<dyn Tree>>> {
        if head.files.is_empty() {
            return Ok(None);
        }
        self.engine.open(head.group, &head.files).map(Some)
    }

    /// Replaces the tree that a partition is flushed to.
    pub(super) fn set_tree(&self, partition: PartitionId, tree: Option<Arc<dyn Tree>>) {
        match tree {
            Some(tree) => self.trees.lock().insert(partition, tree),
            None => self.trees.lock().remove(&partition),
        };
    }

    /// Writes the changes of the tiered tables to the partition's tree. Returns `None` if the rows need no
    /// tree. The caller should install the result in the partition's store before the next flush.
    pub(super) fn flush(
        &self,
        partition: PartitionId,
        rows: &ReadSnapshot,
        throttle: &mut WriteThrottle<'_>,
    ) -> Result<Option<Flush>> {
        let catalog = rows.catalog();
        let selection = self.selection.lock().clone();
        let (mut tables, bytes_min) = selection.unwrap_or_else(|| {
            (tiered_tables(catalog, &CompiledCatalog::from(catalog.clone()).policies()), 0)
        });
        // The selection may come from a newer catalog than this read snapshot has.
        tables.retain(|&id| usize::from(id) < catalog.tables.len());

        let options = FlushOptions { tables: &tables, bytes_min, cache: &self.cache };
        // Even without a flush, the new snapshot displaces an old one whose files may become garbage.
        self.uncollected.lock().insert(partition.into());
        if !rows.needs_flush(options) {
            self.set_tree(partition, None);
            return Ok(None);
        }

        self.files.disk.create_dir(&self.files.directory)?;
        let tree = match self.tree(partition) {
            Some(tree) => tree,
            None => self.engine.open(partition.into(), &[])?,
        };
        self.set_tree(partition, Some(tree.clone()));
        Ok(Some(rows.flush(options, &mut ThrottledWriter { tree: &*tree, throttle })?))
    }

    /// Moves rows to disk without writing a snapshot, for recovery and offline tools. The store must have no
    /// uncommitted writes.
    pub fn spill(&self, partition: PartitionId, store: &mut Store) -> Result<()> {
        let flush = self.flush(partition, &store.freeze(), &mut |_| self.require_disk_space())?;
        if let Some(flush) = flush
            && let Some(tree) = self.tree(partition)
        {
            store.install(flush);
            drop(store.take_replaced());
            while self.compact(&*tree)? {}
        }
        Ok(())
    }

    /// Runs one step of compaction if the disk has room. Returns whether the tree changed.
    fn compact(&self, tree: &dyn Tree) -> io::Result<bool> {
        let needed_bytes = self.reserve_bytes().saturating_add(tree.size().live_bytes.min(COMPACTION_BYTES));
        Ok(require_free(&self.files.directory, needed_bytes).is_ok() && tree.compact()?)
    }

    fn reserve_bytes(&self) -> u64 {
        usage::disk_resume_bytes(self.limits.disk_free_bytes.load(Relaxed))
    }

    /// Fails if the disk has no space beyond the reserve.
    pub(crate) fn require_disk_space(&self) -> io::Result<()> {
        require_free(&self.files.directory, self.reserve_bytes())
    }

    /// Protects the files of a snapshot that is being fetched, and releases those of earlier attempts.
    pub(crate) fn expect_files(&self, partition: PartitionId, files: &[DataFile]) {
        // Take the new leases before dropping the old ones, so that files in both sets stay protected.
        let leases = files.iter().map(|file| self.files.lease(file.id)).collect();
        self.incoming.lock().insert(partition, leases);
        self.uncollected.lock().insert(partition.into());
    }

    /// Switches a partition to the tree of a snapshot from another node.
    pub(super) fn adopt(&self, partition: PartitionId, tree: Option<Arc<dyn Tree>>) {
        self.set_tree(partition, tree);
        self.incoming.lock().remove(&partition);
        self.uncollected.lock().insert(partition.into());
    }

    /// Removes the data files that no snapshot lists and no transfer uses. Must not be called while a
    /// snapshot is being written or adopted.
    pub fn collect_garbage(&self) -> io::Result<()> {
        let partitions = std::mem::take(&mut *self.uncollected.lock());
        if partitions.is_empty() {
            return Ok(());
        }

        let outcome = self.collect(&partitions);
        if outcome.is_err() {
            self.uncollected.lock().extend(partitions);
        }
        outcome
    }

    /// Collects the garbage of some partitions, and marks those that need another attempt.
    fn collect(&self, partitions: &BTreeSet<u32>) -> io::Result<()> {
        let DataFiles { disk, directory, .. } = &*self.files;
        let names = disk.list(directory)?;
        let files = names.iter().filter_map(|name| parse_data_file_name(name));
        let mut garbage: BTreeSet<_> =
            files.filter(|(partition, _)| partitions.contains(partition)).collect();
        if garbage.is_empty() {
            return Ok(());
        }

        // A pin that begins after this check finds only the snapshots in `names`.
        let is_pinned =
            File::open(directory).is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)));
        for name in names {
            let parsed = snapshot::parse_file_name(&name);
            let Some((partition, _)) = parsed.filter(|(id, _)| partitions.contains(id)) else { continue };
            match self.files_of(&name) {
                Ok(files) => {
                    for file in files {
                        garbage.remove(&(partition, file.id));
                    }
                }
                // The snapshot may need any of the files. If it is corrupt, the next one replaces it.
                Err(_) => garbage.retain(|&(other, _)| other != partition),
            }
        }

        if !garbage.is_empty() {
            // A removed snapshot must not reappear after a crash without its files.
            disk.sync_dir(directory)?;
        }

        for (partition, id) in garbage {
            if is_pinned || !self.files.remove_unused(partition, id)? {
                self.uncollected.lock().insert(partition);
            }
        }

        Ok(())
    }

    /// Returns the data files that the snapshot file `name` lists.
    pub fn files_of(&self, name: &str) -> io::Result<Vec<DataFile>> {
        Ok(snapshot::read_header(&*self.files.disk.open(&self.files.directory.join(name))?)?.files)
    }

    /// Returns the data files and working files that are not tables of a current tree.
    pub(super) fn obsolete_files(&self) -> io::Result<BTreeSet<PathBuf>> {
        let names = self.files.disk.list(&self.files.directory)?;
        let names = names.iter().filter(|name| parse_data_file_name(name).is_some());
        let mut paths: BTreeSet<_> = names.map(|name| self.files.directory.join(name)).collect();
        paths.extend(self.engine.working_files());

        for path in self.trees().values().flat_map(|tree| tree.paths()) {
            paths.remove(&path);
        }
        Ok(paths)
    }

    /// Returns the total input size of the finished compactions.
    pub(super) fn replaced_bytes(&self) -> u64 {
        self.files.counters.replaced_bytes.load(Relaxed)
    }

    pub(super) fn block_cache_capacity(&self) -> u64 {
        self.memory_limit_bytes / BLOCK_CACHE_DIVISOR
    }

    /// Returns the statistics, except for those about memory pressure, which the snapshot thread adds.
    pub fn stats(&self) -> DiskTierStats {
        let cache = self.cache.stats();
        let counters = &self.files.counters;
        let sizes: Vec<_> = self.trees().values().map(|tree| tree.size()).collect();

        DiskTierStats {
            bytes: sizes.iter().map(|size| size.bytes).sum(),
            files: sizes.iter().map(|size| size.files).sum(),
            cache_bytes: cache.bytes + self.engine.cached_bytes(),
            cache_capacity_bytes: cache.capacity_bytes + self.block_cache_capacity(),
            cache_hits: cache.hits,
            cache_misses: cache.misses,
            flushed_bytes: counters.flushed_bytes.load(Relaxed),
            compacted_bytes: counters.compacted_bytes.load(Relaxed),
            reads: counters.reads.load(Relaxed),
            read_errors: counters.read_errors.load(Relaxed),
            ..DiskTierStats::default()
        }
    }
}

fn require_free(directory: &Path, bytes: u64) -> io::Result<()> {
    let free_bytes = usage::disk_free_bytes(directory);
    if free_bytes >= bytes {
        return Ok(());
    }

    let text = format!("writing data files needs {bytes} free bytes, but the disk has only {free_bytes}");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

fn disk_error(error: io::Error) -> DiskError {
    DiskError(error.to_string())
}

/// A writer that reports the uncompressed size of its entries to a throttle.
struct ThrottledWriter<'a> {
    tree: &'a dyn Tree,
    throttle: &'a mut WriteThrottle<'a>,
}

impl DiskWriter for ThrottledWriter<'_> {
    fn view(&mut self) -> Result<Arc<dyn DiskView>, DiskError> {
        self.tree.view().map_err(disk_error)
    }

    fn write(&mut self, fill: Fill<'_>) -> Result<(), DiskError> {
        let mut bytes = 0;
        (self.throttle)(0).map_err(disk_error)?;
        self.tree.write(&mut |put| {
            fill(&mut |key, value| {
                bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
                if bytes >= THROTTLE_STEP_BYTES {
                    (self.throttle)(std::mem::take(&mut bytes)).map_err(disk_error)?;
                }
                put(key, value)
            })
        })
    }
}
