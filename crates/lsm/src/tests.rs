//! Tests of trees against a map, on a disk in memory that counts reads.

mod bounds;
mod model;

use crate::{DataFiles, Engine, Purge, Sizes, Space, Tree};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::{DataFile, Disk, DiskFile};
use tollgate_storage::tier::{
    ALL_TIMES, Batch, Change, DiskError, DiskTree, NEVER, Scan, Trees, encode_time,
};

const AMPLE: Space = Space { merge_bytes: u64::MAX, reclaim_bytes: u64::MAX };
const NO_CUTOFF: i64 = i64::MIN;

type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;
type Entries = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
struct TestDisk {
    files: Mutex<BTreeMap<PathBuf, Arc<TestFile>>>,
    read_bytes: Arc<AtomicU64>,
    lacks_descriptors: AtomicBool,
}

struct TestFile {
    bytes: Mutex<Vec<u8>>,
    read_bytes: Arc<AtomicU64>,
}

impl Disk for TestDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = Arc::new(TestFile { bytes: Mutex::default(), read_bytes: self.read_bytes.clone() });
        self.files.lock().insert(path.into(), file.clone());
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if self.lacks_descriptors.load(Relaxed) {
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        Ok(self.files.lock().get(path).ok_or(io::ErrorKind::NotFound)?.clone())
    }

    fn read(&self, path: &Path) -> io::Result<Bytes> {
        Ok(self.files.lock()[path].bytes.lock().clone().into())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.files.lock().remove(path);
        Ok(())
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        unreachable!()
    }

    fn list(&self, _: &Path) -> io::Result<Vec<String>> {
        unreachable!()
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for TestFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.set_len(self.len()?.max(offset + bytes.len() as u64))?;
        self.bytes.lock()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_bytes.fetch_add(buffer.len() as u64, Relaxed);
        io::Read::read_exact(&mut &self.bytes.lock()[offset as usize..], buffer)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().len() as u64)
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.bytes.lock().resize(len_bytes as usize, 0);
        Ok(())
    }
}

struct Fixture {
    disk: Arc<TestDisk>,
    engine: Arc<Engine>,
    tree: Arc<Tree>,
    rng: SmallRng,
}

impl Fixture {
    fn new(sizes: Sizes) -> Fixture {
        let disk = Arc::new(TestDisk::default());
        let engine = Engine::new(DataFiles::new(disk.clone(), "/".into(), 1), sizes, 1 << 20);
        Fixture { disk, tree: engine.create(0), engine, rng: SmallRng::seed_from_u64(1) }
    }

    /// Returns an entry of a random entity with an even number for each time.
    fn events(&mut self, times: impl IntoIterator<Item = i64>) -> Changes {
        let event =
            |time| (key(self.rng.random::<u32>() & !1, time), Some(self.rng.random::<[u8; 24]>().to_vec()));
        times.into_iter().map(event).collect()
    }

    fn write(&mut self, cutoff: i64, changes: &Changes) {
        self.tree = self.tree.write(cutoff, &batch(changes), &mut |_| Ok(())).unwrap();
    }

    /// Writes and compacts events.
    fn add(&mut self, times: impl IntoIterator<Item = i64>) -> Changes {
        let events = self.events(times);
        self.write(NO_CUTOFF, &events);
        self.compact();
        events
    }

    fn compact(&self) {
        let mut steps = 0..10_000;
        assert!(
            steps.any(|_| !self.tree.compact(AMPLE, &mut |_| Ok(())).unwrap()),
            "compaction does not end"
        );
    }

    fn checkpoint(&self) -> Vec<DataFile> {
        self.engine.checkpoint(0, &Trees::from([((3, 1), self.tree.clone() as Arc<dyn DiskTree>)])).unwrap()
    }

    /// Opens a checkpoint with empty caches.
    fn open(&mut self, files: &[DataFile]) -> io::Result<()> {
        self.engine = Engine::new(self.engine.files.clone(), self.engine.sizes, 1 << 20);
        self.tree = Tree::downcast(&self.engine.open(0, files)?[&(3, 1)]);
        Ok(())
    }

    fn restart(&mut self) {
        self.open(&self.checkpoint()).unwrap();
    }

    fn tree_bytes(&self) -> u64 {
        self.tree.files().iter().map(|file| file.bytes).sum()
    }

    fn disk_bytes(&self) -> u64 {
        self.disk.files.lock().values().map(|file| file.len().unwrap()).sum()
    }

    /// Returns the bytes read since the last call.
    fn read_bytes(&self) -> u64 {
        self.disk.read_bytes.swap(0, Relaxed)
    }
}

fn key(entity: u32, time: i64) -> Vec<u8> {
    [&entity.to_be_bytes()[..], &encode_time(time), &encode_time(time)].concat()
}

fn batch(changes: &Changes) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in changes {
        batch.push(Change { key, prefix_len: 4, value: value.as_deref() });
    }
    batch.sort();
    batch
}

fn read(tree: &Tree, scan: &Scan<'_>) -> Result<Entries, DiskError> {
    let mut cursor = tree.scan(scan);
    let mut entries = Vec::new();
    while let Some((key, value)) = cursor.next()? {
        entries.push((key.to_vec(), value.to_vec()));
    }
    Ok(entries)
}

fn read_entity(tree: &Tree, entity: u32) -> Result<Entries, DiskError> {
    let prefix = entity.to_be_bytes();
    read(
        tree,
        &Scan { from: &prefix, to: Some(&(entity + 1).to_be_bytes()), prefix: Some(&prefix), ..Scan::ALL },
    )
}
