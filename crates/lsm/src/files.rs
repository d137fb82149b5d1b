//! The data files of a snapshot directory: naming, verification and removal.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::{DataFile, Disk, DiskFile, data_file_name};

/// Size of each read during verification, and of the work between two checks during a compaction.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;

/// The data files of all partitions.
pub struct DataFiles {
    pub disk: Arc<dyn Disk>,
    pub directory: PathBuf,
    pub counters: Counters,
    next_id: AtomicU64,
    leases: Mutex<BTreeMap<u64, Weak<()>>>,
}

/// Totals since startup.
#[derive(Default)]
pub struct Counters {
    pub flushed_bytes: AtomicU64,
    pub compacted_bytes: AtomicU64,
    /// Size of the tables that compactions have replaced.
    pub replaced_bytes: AtomicU64,
    /// Lookups and range scans, including those that the block cache serves.
    pub reads: AtomicU64,
    pub read_errors: AtomicU64,
}

/// A guard that prevents the removal of a data file.
pub struct Lease {
    _shared: Arc<()>,
}

impl DataFiles {
    /// Creates a handle without accessing the disk. New files are numbered from `first_id`, which must be
    /// random so that no two processes use the same ID.
    pub fn new(disk: Arc<dyn Disk>, directory: PathBuf, first_id: u64) -> Arc<DataFiles> {
        Arc::new(DataFiles {
            disk,
            directory,
            counters: Counters::default(),
            next_id: first_id.into(),
            leases: Mutex::default(),
        })
    }

    pub(crate) fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed)
    }

    /// Returns the path of a data file.
    pub fn path(&self, partition: u32, id: u64) -> PathBuf {
        self.directory.join(data_file_name(partition, id))
    }

    /// Protects a file, which need not exist yet, from removal.
    pub fn lease(&self, id: u64) -> Lease {
        let mut leases = self.leases.lock();
        let shared = leases.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        leases.insert(id, Arc::downgrade(&shared));
        Lease { _shared: shared }
    }

    /// Removes a file that no snapshot references. Returns `false` if it is still in use.
    pub fn remove_unused(&self, partition: u32, id: u64) -> io::Result<bool> {
        let mut leases = self.leases.lock();
        if leases.get(&id).is_some_and(|lease| lease.strong_count() > 0) {
            return Ok(false);
        }

        leases.remove(&id);
        match self.disk.remove(&self.path(partition, id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(true),
        }
    }

    /// Writes a new data file, reads it back, and syncs it and the directory.
    pub fn write(&self, partition: u32, number: u64, content: &[u8]) -> io::Result<DataFile> {
        let entry =
            DataFile { id: self.new_id(), number, bytes: content.len() as u64, crc: crc32c::crc32c(content) };
        let path = self.path(partition, entry.id);
        let written =
            self.disk.create(&path).and_then(|file| file.write_at(0, content).and_then(|()| file.sync()));
        written.map_err(|error| describe("write", &path, &error))?;

        verify(&*self.disk, &path, entry)?;
        self.disk.sync_dir(&self.directory)?;
        Ok(entry)
    }
}

/// Reads a whole data file, and fails unless it has the expected length and checksum.
pub fn verify(disk: &dyn Disk, path: &Path, expected: DataFile) -> io::Result<()> {
    let compare = |file: Arc<dyn DiskFile>| {
        if checksum(&*file, &mut io::sink())? == expected.crc {
            Ok(())
        } else {
            Err(io::Error::other("the file is corrupt: checksum mismatch"))
        }
    };

    open_complete(disk, path, expected).and_then(compare).map_err(|error| describe("read", path, &error))
}

/// Opens a data file, and fails unless it has the expected length.
pub(crate) fn open_complete(
    disk: &dyn Disk,
    path: &Path,
    expected: DataFile,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = disk.open(path)?;
    match file.len()? {
        bytes if bytes == expected.bytes => Ok(file),
        bytes => Err(io::Error::other(format!("the file has {bytes} bytes instead of {}", expected.bytes))),
    }
}

/// Returns the CRC of a file, and passes its content to `copy`.
pub(crate) fn checksum(file: &dyn DiskFile, copy: &mut dyn io::Write) -> io::Result<u32> {
    let bytes = file.len()?;
    let mut buffer = Vec::new();
    let mut crc = 0;

    for offset in (0..bytes).step_by(CHUNK_BYTES as usize) {
        buffer.resize(CHUNK_BYTES.min(bytes - offset) as usize, 0);
        file.read_at(offset, &mut buffer)?;
        copy.write_all(&buffer)?;
        crc = crc32c::crc32c_append(crc, &buffer);
    }
    Ok(crc)
}

pub(crate) fn describe(operation: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {operation} {}: {error}", path.display()))
}
