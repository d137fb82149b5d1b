//! The configuration of `lsm-tree`, and the working directories in which checkpoints are opened.

use crate::{
    DataFiles, Engine, Tree,
    files::{CHUNK_BYTES, describe, open_complete},
    io_error,
    tree::LsmTree,
    verify,
};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, Config, DescriptorTable, SequenceNumberCounter,
    checksum::ChecksummedWriter,
    compaction::{CompactionFilter, Factory, ItemAccessor, Verdict, filter::Context},
    config::{
        BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
        PinningPolicy,
    },
};
use std::{
    fs,
    io::{self, Write},
    panic::RefUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_disk::DataFile;

/// The subdirectory of the snapshot directory that holds the working directories.
const TREES: &str = "trees";
/// The subdirectory of a working directory in which `lsm-tree` stores its tables.
pub(crate) const TABLES: &str = "tables";
/// The [`DataFile::number`] of the tree's version file, which assigns its tables to levels.
pub(crate) const VERSION_FILE: u64 = u64::MAX;

/// Uncompressed size of a block, the unit of reading.
const BLOCK_BYTES: u32 = 8 << 10;
const FILTER_BITS_PER_KEY: f32 = 12.0;
/// Number of cached file descriptors. Other files are reopened when they are read.
const OPEN_FILES_MAX: usize = 128;

type Check = Arc<dyn Fn() -> io::Result<()> + Send + Sync + RefUnwindSafe>;

/// The engine of a node. Its trees share a block cache and a file descriptor cache.
pub struct LsmEngine {
    files: Arc<DataFiles>,
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    check: Check,
}

/// An open tree with its working directory, which is removed on drop.
pub(crate) struct WorkingTree {
    pub(crate) engine: AnyTree,
    /// The sequence number at which reads see all writes and compactions so far.
    pub(crate) visible: SequenceNumberCounter,
    pub(crate) path: PathBuf,
    pub(crate) partition: u32,
    pub(crate) files: Arc<DataFiles>,
    descriptors: Arc<DescriptorTable>,
}

impl LsmEngine {
    /// Creates the engine and discards the working directories of earlier processes. Compactions call `check`
    /// regularly, and are aborted if it fails.
    pub fn new(
        files: Arc<DataFiles>,
        cache_bytes: u64,
        check: impl Fn() -> io::Result<()> + Send + Sync + RefUnwindSafe + 'static,
    ) -> LsmEngine {
        // The directory may not exist. Leftovers are never read, because new directories have new names.
        let _ = fs::remove_dir_all(files.directory.join(TREES));
        let cache = Arc::new(Cache::with_capacity_bytes(cache_bytes));
        LsmEngine {
            files,
            cache,
            descriptors: Arc::new(DescriptorTable::new(OPEN_FILES_MAX)),
            check: Arc::new(check),
        }
    }

    /// Recreates the directory of a checkpoint. Checks the lengths of the tables, but does not read them.
    fn link(&self, path: &Path, partition: u32, list: &[DataFile]) -> io::Result<()> {
        fs::create_dir_all(path.join(TABLES))?;
        for &file in list {
            let source = self.files.path(partition, file.id);
            if file.number == VERSION_FILE {
                verify(&*self.files.disk, &source, file)?;
                let mut version = ChecksummedWriter::new(fs::File::create(path.join("v0"))?);
                version.write_all(&fs::read(source)?)?;

                // The number of the current version, its checksum, and the type of the checksum.
                let checksum = version.checksum().into_u128().to_le_bytes();
                fs::write(path.join("current"), [&[0; 8][..], &checksum, &[0]].concat())?;
            } else {
                open_complete(&*self.files.disk, &source, file)
                    .and_then(|_| fs::hard_link(&source, path.join(TABLES).join(file.number.to_string())))
                    .map_err(|error| describe("open", &source, &error))?;
            }
        }

        Ok(())
    }

    fn open_in(&self, path: &Path, partition: u32, list: &[DataFile]) -> io::Result<LsmTree> {
        self.link(path, partition, list)?;
        let next = SequenceNumberCounter::new(0);
        let visible = SequenceNumberCounter::new(0);
        let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY));

        // Indexes and filters are partitioned and unpinned, so only their top levels stay in memory.
        let config = Config::new(path, next.clone(), visible.clone())
            .use_cache(self.cache.clone())
            .use_descriptor_table(Some(self.descriptors.clone()))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            .filter_policy(FilterPolicy::all(filter))
            .filter_block_partitioning_policy(PinningPolicy::all(true))
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_pinning_policy(PinningPolicy::all(false))
            .index_block_pinning_policy(PinningPolicy::all(false))
            .with_compaction_filter_factory(Some(Arc::new(Interruption {
                check: self.check.clone(),
                bytes: 0,
            })));

        let engine = config.open().map_err(|error| {
            // The engine does not report which file is corrupt.
            let check =
                |&file: &DataFile| verify(&*self.files.disk, &self.files.path(partition, file.id), file);
            list.iter().try_for_each(check).err().unwrap_or_else(|| io_error(error))
        })?;

        next.set(engine.get_highest_persisted_seqno().unwrap_or(0) + 1);
        visible.set(next.get());
        let files = self.files.clone();
        let descriptors = self.descriptors.clone();
        LsmTree::new(WorkingTree { engine, visible, path: path.into(), partition, files, descriptors }, list)
    }
}

impl Engine for LsmEngine {
    fn open(&self, partition: u32, files: &[DataFile]) -> io::Result<Arc<dyn Tree>> {
        let path =
            self.files.directory.join(TREES).join(format!("{partition:08x}-{:016x}", self.files.new_id()));
        let path = std::path::absolute(path)?;

        match self.open_in(&path, partition, files) {
            Ok(tree) => Ok(Arc::new(tree)),
            Err(error) => {
                let _ = fs::remove_dir_all(&path);
                Err(error)
            }
        }
    }

    fn cached_bytes(&self) -> u64 {
        self.cache.size()
    }

    fn working_files(&self) -> Vec<PathBuf> {
        let trees = std::path::absolute(self.files.directory.join(TREES)).into_iter().flat_map(children);
        trees.flat_map(|tree| children(tree.join(TABLES))).collect()
    }
}

fn children(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

impl WorkingTree {
    /// Returns the number and path of each file in the table directory.
    pub(crate) fn table_files(&self) -> impl Iterator<Item = (u64, PathBuf)> {
        children(self.path.join(TABLES))
            .filter_map(|path| Some((path.file_name()?.to_str()?.parse().ok()?, path)))
    }
}

impl Drop for WorkingTree {
    fn drop(&mut self) {
        // An open descriptor would keep the content of a removed file on disk.
        for (number, _) in self.table_files() {
            self.descriptors.remove_for_table(&(self.engine.id(), number).into());
        }

        // If removal fails, the next startup removes the directory.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// A compaction filter that keeps every entry. It is the only way to abort a compaction.
#[derive(Clone)]
struct Interruption {
    check: Check,
    /// The size of the entries since the last check.
    bytes: u64,
}

impl Factory for Interruption {
    fn name(&self) -> &str {
        "interruption"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Interruption {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        self.bytes += (item.key().len() + item.value()?.len()) as u64;
        if self.bytes >= CHUNK_BYTES {
            self.bytes = 0;
            (self.check)()?;
        }
        Ok(Verdict::Keep)
    }
}
