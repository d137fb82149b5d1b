//! The data files of a snapshot directory: naming, verification and removal.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::{DataFile, Disk, DiskFile, data_file_name};

/// Size of each read during verification.
const CHUNK_BYTES: u64 = 256 << 10;

/// The data files of all partitions.
pub struct DataFiles {
    pub disk: Arc<dyn Disk>,
    pub directory: PathBuf,
    pub counters: Counters,
    next_id: AtomicU64,
    leases: Mutex<BTreeMap<u64, Weak<()>>>,
    corrupt: Mutex<BTreeMap<u64, (u32, DataFile)>>,
    /// Whether any file has been reported since startup.
    pub(crate) has_seen_corruption: AtomicBool,
}

/// Totals since startup.
#[derive(Default)]
pub struct Counters {
    pub flushed_bytes: AtomicU64,
    pub compacted_bytes: AtomicU64,
    /// Size of the files that a checkpoint has listed and that no tree uses anymore.
    pub replaced_bytes: AtomicU64,
    /// Scans that no filter in memory could answer, including those that the block cache serves.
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
            corrupt: Mutex::default(),
            has_seen_corruption: false.into(),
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

    /// Returns whether a tree or a transfer uses a file.
    pub fn is_leased(&self, id: u64) -> bool {
        self.leases.lock().get(&id).is_some_and(|lease| lease.strong_count() > 0)
    }

    /// Records that a file is corrupt or missing. Temporary files have no other copy, and are ignored.
    pub fn report_corrupt(&self, partition: u32, file: DataFile) {
        if partition != crate::TEMPORARY {
            self.corrupt.lock().insert(file.id, (partition, file));
            self.has_seen_corruption.store(true, Relaxed);
        }
    }

    /// Returns whether the next call of [`DataFiles::take_corrupt`] would return a file.
    pub fn is_reported(&self, id: u64) -> bool {
        self.corrupt.lock().contains_key(&id)
    }

    /// Returns the files that were reported as corrupt since the last call, with their partitions.
    pub fn take_corrupt(&self) -> Vec<(u32, DataFile)> {
        std::mem::take(&mut *self.corrupt.lock()).into_values().collect()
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

    pub(crate) fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let created = self.disk.create_dir(&self.directory).and_then(|()| self.disk.create(path));
        created.map_err(|error| describe("create", path, &error))
    }

    /// Writes a new data file, reads it back, and syncs it and the directory.
    pub(crate) fn write(&self, partition: u32, content: &[u8]) -> io::Result<DataFile> {
        let entry = DataFile { id: self.new_id(), bytes: content.len() as u64, crc: crc32c::crc32c(content) };
        let path = self.path(partition, entry.id);
        let file = self.create(&path)?;
        let written = file.write_at(0, content).and_then(|()| file.sync());
        written.map_err(|error| describe("write", &path, &error))?;

        verify(&*self.disk, &path, entry)?;
        self.disk.sync_dir(&self.directory)?;
        Ok(entry)
    }
}

/// Reads a whole data file, and fails unless it has the expected length and checksum.
pub fn verify(disk: &dyn Disk, path: &Path, expected: DataFile) -> io::Result<()> {
    let compare = |file: Arc<dyn DiskFile>| {
        if checksum(&*file)? == expected.crc { Ok(()) } else { Err(corrupt("checksum mismatch")) }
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
        bytes => Err(corrupt(format_args!("it has {bytes} bytes instead of {}", expected.bytes))),
    }
}

/// Returns the CRC of a file.
fn checksum(file: &dyn DiskFile) -> io::Result<u32> {
    let bytes = file.len()?;
    let mut buffer = Vec::new();
    let mut crc = 0;

    for offset in (0..bytes).step_by(CHUNK_BYTES as usize) {
        buffer.resize(CHUNK_BYTES.min(bytes - offset) as usize, 0);
        file.read_at(offset, &mut buffer)?;
        crc = crc32c::crc32c_append(crc, &buffer);
    }
    Ok(crc)
}

/// Returns whether a failed read means that the content of a data file is lost. Other failures, such as a
/// lack of file descriptors, are transient.
pub fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(kind_of(error), InvalidData | NotFound | UnexpectedEof)
}

/// Classifies an error. The standard library has no kinds for bad sectors and file system corruption.
fn kind_of(error: &io::Error) -> io::ErrorKind {
    match error.raw_os_error() {
        Some(libc::EIO | libc::EBADMSG | libc::EUCLEAN) => io::ErrorKind::InvalidData,
        _ => error.kind(),
    }
}

pub(crate) fn corrupt(reason: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file is corrupt: {reason}"))
}

pub(crate) fn describe(operation: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(kind_of(error), format!("cannot {operation} {}: {error}", path.display()))
}
