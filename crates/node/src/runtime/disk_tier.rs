//! The node's disk tier: the trees of each partition, the caches, and the removal of unreferenced data files.
//!
//! The tier is local to the node and is never logged. The snapshot thread flushes rows into it, and the
//! `compactor` merges its files.

pub(super) mod compactor;
mod writer;

use super::disk_space::{DiskSpace, Writer};
use anyhow::Result;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tollgate_cluster::snapshot;
use tollgate_disk::{DataFile, FileLock, WriteThrottle, parse_data_file_name};
use tollgate_engine::call::PartitionId;
use tollgate_lsm::{DataFiles, Engine, Lease, Purge, Sizes, Space, TEMPORARY, Tree};
use tollgate_rules::{CompiledCatalog, tiering::tiered_tables};
use tollgate_schema::catalog::TableId;
use tollgate_storage::{
    ReadSnapshot, Store,
    tier::{Flush, FlushOptions, SegmentCache, TreeId, Trees},
};
use tollgate_sys::{clock, usage};
use writer::FlushWriter;

pub use tollgate_lsm::verify as verify_file;

/// The block cache may use one part in this many of the memory limit.
const BLOCK_CACHE_DIVISOR: u64 = 32;

/// The trees and caches of all partitions.
pub struct DiskTier {
    pub files: Arc<DataFiles>,
    /// The cache of decoded history rows.
    pub cache: Arc<SegmentCache>,
    /// The effective value of `limits.memory_bytes`.
    pub memory_limit_bytes: u64,
    pub(super) engine: Arc<Engine>,
    pub space: Arc<DiskSpace>,
    is_stopping: AtomicBool,
    /// The trees of each partition's latest flush or loaded snapshot.
    trees: Mutex<BTreeMap<PartitionId, Trees>>,
    /// The arguments of the last call to [`DiskTier::select`].
    selection: Mutex<Option<(BTreeSet<TableId>, u64)>>,
    /// Whether snapshots also move the rows of all streams, because those use too much memory.
    pub(super) moves_streams: AtomicBool,
    /// Partitions that may have unreferenced files.
    pub(super) uncollected: Mutex<BTreeSet<u32>>,
    /// Unreferenced files that were in use at the last collection, by partition and ID.
    leased: Mutex<BTreeSet<(u32, u64)>>,
    /// The files of the snapshots that are being fetched. They are retained between attempts.
    pub(crate) incoming: Mutex<BTreeMap<PartitionId, Vec<Lease>>>,
}

/// The size and activity of the disk tier. Counters are totals since startup.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DiskTierStats {
    /// Size of the current data files.
    pub bytes: u64,
    pub files: u64,
    /// Memory that the next snapshot can free.
    pub unflushed_bytes: u64,
    /// Memory used by the history cache, the block cache and Bloom filters.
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
pub fn pin_files(directory: &Path) -> io::Result<FileLock> {
    FileLock::shared(File::open(directory)?)
}

impl DiskTier {
    /// Creates the tier of a snapshot directory. `memory_limit_bytes` is the value of `limits.memory_bytes`.
    pub fn open(directory: &Path, memory_limit_bytes: u64, space: Arc<DiskSpace>) -> Arc<DiskTier> {
        let limit = usage::memory_max(usage::usage(directory), memory_limit_bytes);
        let files = DataFiles::new(space.disk(Writer::Background), directory.into(), clock::entropy());
        Arc::new(DiskTier { space, ..DiskTier::new(files, Sizes::DEFAULT, limit) })
    }

    /// Creates a tier that has no trees until snapshots are loaded or rows are flushed.
    pub fn new(files: Arc<DataFiles>, sizes: Sizes, memory_limit_bytes: u64) -> DiskTier {
        DiskTier {
            engine: Engine::new(files.clone(), sizes, memory_limit_bytes / BLOCK_CACHE_DIVISOR),
            files,
            cache: SegmentCache::new(memory_limit_bytes / 8),
            memory_limit_bytes,
            space: Arc::default(),
            is_stopping: false.into(),
            trees: Mutex::default(),
            selection: Mutex::default(),
            moves_streams: false.into(),
            uncollected: Mutex::default(),
            leased: Mutex::default(),
            incoming: Mutex::default(),
        }
    }

    /// Makes flushes move those of `tables` that have at least `bytes_min`, instead of all [`tiered_tables`].
    /// A table that already has rows on disk is always flushed.
    pub fn select(&self, tables: BTreeSet<TableId>, bytes_min: u64) {
        *self.selection.lock() = Some((tables, bytes_min));
    }

    /// Aborts the compactions in progress, for shutdown.
    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    fn trees(&self) -> Vec<(PartitionId, TreeId, Arc<Tree>)> {
        let mut all = Vec::new();
        for (&partition, trees) in self.trees.lock().iter() {
            all.extend(trees.iter().map(|(&id, tree)| (partition, id, Tree::downcast(tree))));
        }
        all
    }

    /// Returns the files of the current trees, with their partitions.
    pub fn current_files(&self) -> Vec<(u32, DataFile)> {
        let mut all = Vec::new();
        for (partition, _, tree) in self.trees() {
            all.extend(tree.files().into_iter().map(|file| (u32::from(partition), file)));
        }
        all
    }

    /// Returns the size of the trees that no table uses anymore. The next flush releases them.
    pub(super) fn dropped_bytes(&self) -> u64 {
        let trees = self.trees.lock();
        let dropped = trees.values().flat_map(Trees::values).filter(|tree| Arc::strong_count(tree) == 1);
        dropped.flat_map(|tree| Tree::downcast(tree).files()).map(|file| file.bytes).sum()
    }

    /// Reads a whole data file, and reports it if it is corrupt.
    pub fn verify(&self, partition: u32, file: DataFile) -> io::Result<()> {
        let outcome = verify_file(&*self.files.disk, &self.files.path(partition, file.id), file);
        if outcome.as_ref().err().is_none_or(tollgate_lsm::is_corruption) {
            self.engine.set_corrupt(partition, file, outcome.is_err());
        }
        outcome
    }

    /// Returns a current tree that the latest purge has not covered.
    pub(super) fn unpurged_tree(&self, purge: Purge) -> Option<Arc<Tree>> {
        self.trees().into_iter().map(|(_, _, tree)| tree).find(|tree| tree.needs_purge(purge))
    }

    /// Returns the current trees of a partition.
    pub(super) fn trees_of(&self, partition: PartitionId) -> Trees {
        self.trees.lock().get(&partition).cloned().unwrap_or_default()
    }

    /// Replaces the trees of a partition that are compacted.
    pub(super) fn set_trees(&self, partition: PartitionId, trees: Trees) {
        // Dropping a tree can remove files, so release the lock first.
        let replaced = self.trees.lock().insert(partition, trees);
        drop(replaced);
    }

    /// Writes the changes of the tiered tables to new trees. Returns `None` if the rows need no trees. The
    /// caller should install the result in the partition's store, or the next flush repeats the work.
    pub(super) fn flush(
        &self,
        partition: PartitionId,
        rows: &ReadSnapshot,
        throttle: &mut WriteThrottle<'_>,
    ) -> Result<Option<Flush>> {
        self.flush_with(partition, rows, self.moves_streams.load(Relaxed), throttle)
    }

    fn flush_with(
        &self,
        partition: PartitionId,
        rows: &ReadSnapshot,
        moves_streams: bool,
        throttle: &mut WriteThrottle<'_>,
    ) -> Result<Option<Flush>> {
        let catalog = rows.catalog();
        let selection = self.selection.lock().clone();
        let (mut tables, bytes_min) = selection.unwrap_or_else(|| {
            (tiered_tables(catalog, &CompiledCatalog::from(catalog.clone()).policies()), 0)
        });
        // The selection may come from a newer catalog than this read snapshot has.
        tables.retain(|&id| usize::from(id) < catalog.tables.len());
        if moves_streams {
            tables.extend((0..catalog.tables.len() as TableId).filter(|id| catalog.table(*id).is_stream()));
        }

        let options = FlushOptions { tables: &tables, bytes_min, cache: &self.cache };
        // Even without a flush, the new snapshot displaces an old one whose files may become garbage. An
        // earlier process may also have left temporary files.
        self.uncollected.lock().extend([partition.into(), TEMPORARY]);
        if !rows.needs_flush(options) {
            self.set_trees(partition, Trees::new());
            return Ok(None);
        }

        self.files.disk.create_dir(&self.files.directory)?;
        let flush =
            rows.flush(options, &mut FlushWriter { tier: self, partition: partition.into(), throttle })?;
        self.set_trees(partition, flush.trees());
        Ok(Some(flush))
    }

    /// Moves rows to disk without writing a snapshot, for recovery and offline tools. The store must have no
    /// uncommitted writes.
    pub fn spill(&self, partition: PartitionId, store: &mut Store) -> Result<()> {
        let flush = self.flush_with(partition, &store.freeze(), true, &mut |_| self.require_disk_space())?;
        let Some(flush) = flush else { return Ok(()) };
        let trees = flush.trees();
        store.install(flush);
        drop(store.take_replaced());

        for tree in trees.values().map(Tree::downcast) {
            while self.compact(&tree)? {}
        }
        self.engine.balance_filters();
        Ok(())
    }

    /// Runs one step of compaction on each tree, in place of the compaction thread.
    pub fn compact_all(&self) -> io::Result<()> {
        self.engine.balance_filters();
        self.trees().iter().try_for_each(|(_, _, tree)| self.compact(tree).map(drop))
    }

    /// Runs one step of compaction if the disk has room. Returns whether the tree changed.
    fn compact(&self, tree: &Tree) -> io::Result<bool> {
        let free_bytes = self.space.free_bytes();
        let space = Space {
            merge_bytes: free_bytes.saturating_sub(self.headroom_bytes()),
            reclaim_bytes: free_bytes.saturating_sub(self.space.floor_bytes()),
        };
        tree.compact(space, &mut |_| self.check_compaction(self.space.floor_bytes()))
    }

    /// Fails if a compaction must be aborted.
    fn check_compaction(&self, free_bytes_min: u64) -> io::Result<()> {
        if self.is_stopping.load(Relaxed) {
            return Err(io::Error::other("the node is shutting down"));
        }
        require_free(&self.space, free_bytes_min)
    }

    /// Returns the free space that optional work must leave.
    fn headroom_bytes(&self) -> u64 {
        usage::disk_resume_bytes(self.space.free_bytes_min())
    }

    /// Fails if using more disk space could make the node reject writes.
    pub(crate) fn require_disk_space(&self) -> io::Result<()> {
        require_free(&self.space, self.headroom_bytes())
    }

    /// Protects the files of a snapshot that is being fetched, and releases those of earlier attempts.
    pub(crate) fn expect_files(&self, partition: PartitionId, files: &[DataFile]) {
        // Take the new leases before dropping the old ones, so that files in both sets stay protected.
        let leases = files.iter().map(|file| self.files.lease(file.id)).collect();
        self.incoming.lock().insert(partition, leases);
        self.uncollected.lock().insert(partition.into());
    }

    /// Switches a partition to the trees of a snapshot from another node.
    pub(super) fn adopt(&self, partition: PartitionId, trees: Trees) {
        self.set_trees(partition, trees);
        self.incoming.lock().remove(&partition);
        self.uncollected.lock().insert(partition.into());
    }

    /// Removes the data files that no snapshot lists and no tree or transfer uses. Must not be called while a
    /// snapshot is being written or adopted.
    pub fn collect_garbage(&self) -> io::Result<()> {
        let mut partitions = std::mem::take(&mut *self.uncollected.lock());
        let is_released = |&(_, id): &(u32, u64)| !self.files.is_leased(id);
        partitions.extend(self.leased.lock().extract_if(.., is_released).map(|(partition, _)| partition));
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
        let is_pinned = match File::open(directory) {
            Ok(file) => {
                FileLock::exclusive(file).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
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
            if is_pinned {
                self.uncollected.lock().insert(partition);
            } else if !self.files.remove_unused(partition, id)? {
                self.leased.lock().insert((partition, id));
            }
        }

        Ok(())
    }

    /// Returns the data files that the snapshot file `name` lists.
    pub fn files_of(&self, name: &str) -> io::Result<Vec<DataFile>> {
        Ok(snapshot::read_header(&*self.files.disk.open(&self.files.directory.join(name))?)?.files)
    }

    /// Returns the data files that are not part of a current tree.
    pub(super) fn obsolete_files(&self) -> io::Result<BTreeSet<PathBuf>> {
        let names = self.files.disk.list(&self.files.directory)?;
        let names = names.iter().filter(|name| parse_data_file_name(name).is_some());
        let mut paths: BTreeSet<_> = names.map(|name| self.files.directory.join(name)).collect();

        for (partition, file) in self.current_files() {
            paths.remove(&self.files.path(partition, file.id));
        }
        Ok(paths)
    }

    /// Returns the total size of the files that were compacted or expired after a snapshot had listed them.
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
        let files = self.current_files();

        DiskTierStats {
            bytes: files.iter().map(|(_, file)| file.bytes).sum(),
            files: files.len() as u64,
            cache_bytes: cache.bytes + self.engine.cached_bytes(),
            cache_capacity_bytes: cache.capacity_bytes
                + self.block_cache_capacity()
                + self.engine.filter_bytes(),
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

fn require_free(space: &DiskSpace, bytes: u64) -> io::Result<()> {
    let free_bytes = space.free_bytes();
    if free_bytes >= bytes {
        return Ok(());
    }

    let text = format!("writing data files needs {bytes} free bytes, but the disk has only {free_bytes}");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}
