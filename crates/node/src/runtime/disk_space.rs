//! The budget of disk space, and the handling of a full disk.
//!
//! Space is freed only by logging a change and then taking a snapshot, and both need space themselves. The
//! node therefore rejects writes while the next snapshot still fits. If another program fills the disk, the
//! node's writes draw on a preallocated *reserve* file. Once that is exhausted, snapshots fail and the WAL
//! waits, which the rest of the node treats like any stalled disk.

use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::Notify;
use tollgate_disk::{Disk, DiskFile, RealDisk};
use tollgate_sys::usage;

const RESERVE_FILE: &str = "reserve";

/// Cap on the reserve, which is otherwise a quarter of `limits.disk_free_bytes`.
const RESERVE_BYTES_MAX: u64 = 16 << 20;

/// The unit in which files are allocated and the reserve is released. It is small, because another program
/// may take whatever is released and not used at once.
const STEP_BYTES: u64 = 64 << 10;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The space budget of a data directory.
pub struct DiskSpace {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The value of `limits.disk_free_bytes`.
    limit_bytes: u64,
    /// An estimate of the space that the next snapshot needs.
    snapshot_bytes: AtomicU64,
    reserve: Mutex<Option<Arc<dyn DiskFile>>>,
    /// Bytes written since `consumed` was last signaled.
    written_bytes: AtomicU64,
    /// Signaled when free space may have fallen too far to wait for the next periodic check.
    pub consumed: Notify,
}

/// The source of a write, which determines its behavior on a full disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// May use the whole reserve, and then waits. It also waits for file descriptors.
    Log,
    /// May use half of the reserve, and then fails.
    Background,
}

impl Default for DiskSpace {
    /// Returns a budget without a limit or a reserve.
    fn default() -> DiskSpace {
        DiskSpace::new(Path::new(""), 0)
    }
}

impl DiskSpace {
    /// Creates a budget without accessing the disk. `limit_bytes` is the value of `limits.disk_free_bytes`.
    pub fn new(directory: &Path, limit_bytes: u64) -> DiskSpace {
        DiskSpace {
            disk: Arc::new(RealDisk),
            directory: directory.into(),
            limit_bytes,
            snapshot_bytes: 0.into(),
            reserve: Mutex::default(),
            written_bytes: 0.into(),
            consumed: Notify::new(),
        }
    }

    /// Returns the file system for a writer.
    pub fn disk(self: &Arc<Self>, writer: Writer) -> Arc<dyn Disk> {
        Arc::new(BudgetedDisk { space: self.clone(), writer })
    }

    pub(super) fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Relaxed);
    }

    /// Returns the free space below which the node rejects writes.
    pub fn free_bytes_min(&self) -> u64 {
        self.limit_bytes.max(self.critical_bytes())
    }

    /// Returns the free space below which further log entries could make the next snapshot impossible.
    pub fn critical_bytes(&self) -> u64 {
        if self.limit_bytes == 0 { 0 } else { self.snapshot_bytes.load(Relaxed) + self.limit_bytes / 2 }
    }

    /// Returns the free space at which even a compaction that frees space stops. Its input is released only
    /// by the next snapshot, so that must still fit.
    pub(super) fn floor_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Relaxed) + self.reserve_bytes() / 4
    }

    /// Returns the space that can be used without making the node reject writes.
    pub fn available_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(usage::disk_resume_bytes(self.free_bytes_min()))
    }

    /// Returns how much may be logged before the next check, such that a snapshot still fits afterward.
    pub fn log_budget_bytes(&self) -> u64 {
        // Even a full disk admits a `TRUNCATE`, which the reserve covers.
        const BYTES_MIN: u64 = 4 << 10;

        if self.limit_bytes == 0 {
            return u64::MAX;
        }

        // One third each is for the log, for the snapshot, and for entries that are not yet written.
        (self.free_bytes().saturating_sub(self.floor_bytes()) / 3).max(BYTES_MIN)
    }

    /// Returns the space for a download that replaces existing files, and so may briefly exceed the limit.
    pub(crate) fn download_bytes_max(&self) -> u64 {
        self.free_bytes().saturating_sub(self.floor_bytes())
    }

    pub(super) fn free_bytes(&self) -> u64 {
        usage::disk_free_bytes(&self.directory)
    }

    fn reserve_bytes(&self) -> u64 {
        RESERVE_BYTES_MAX.min(self.limit_bytes / 4)
    }

    /// Opens the reserve, and restores its size as far as the free space allows.
    pub fn refill_reserve(&self) {
        if let Err(error) = self.try_refill_reserve() {
            tracing::debug!("cannot refill the reserve of disk space: {error}");
        }
    }

    fn try_refill_reserve(&self) -> io::Result<()> {
        let mut reserve = self.reserve.lock();
        if reserve.is_none() && self.reserve_bytes() > 0 {
            let path = self.directory.join(RESERVE_FILE);
            *reserve = Some(match self.disk.open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.create(&path)?,
                opened => opened?,
            });
        }

        let Some(file) = &*reserve else { return Ok(()) };
        let bytes = file.len()?;
        let growth_bytes = self.reserve_bytes().saturating_sub(bytes).min(self.free_bytes() / 2);
        if growth_bytes >= STEP_BYTES {
            file.allocate(bytes, growth_bytes)?;
            file.set_len(bytes + growth_bytes)?;
        }

        Ok(())
    }

    /// Shrinks the reserve by one step. Returns `false` if the writer has used up its share.
    fn release(&self, writer: Writer) -> bool {
        self.consumed.notify_one();

        let bytes_min = if writer == Writer::Log { 0 } else { self.reserve_bytes() / 2 };
        self.reserve.lock().as_ref().is_some_and(|file| {
            let bytes = file.len().unwrap_or(0);
            bytes > bytes_min && file.set_len(bytes.saturating_sub(STEP_BYTES)).is_ok()
        })
    }

    fn count_write(&self, writer: Writer, bytes: u64) {
        // The snapshot thread cannot update its estimate while it is busy.
        if writer == Writer::Log {
            self.snapshot_bytes.fetch_add(bytes, Relaxed);
        }

        if self.written_bytes.fetch_add(bytes, Relaxed) + bytes > (self.limit_bytes / 16).max(1 << 20) {
            self.written_bytes.store(0, Relaxed);
            self.consumed.notify_one();
        }
    }
}

/// Returns whether an operation failed for lack of disk space.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// A file system that repeats the operations that fail for lack of resources. It never repeats a sync,
/// because the kernel may have dropped the data and would then report success (invariant 14).
#[derive(Clone)]
struct BudgetedDisk {
    space: Arc<DiskSpace>,
    writer: Writer,
}

impl BudgetedDisk {
    fn retry<T>(
        &self,
        is_retryable: fn(&io::Error) -> bool,
        operation: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut has_waited = false;
        loop {
            let error = match operation() {
                Err(error) if is_retryable(&error) => error,
                outcome => return outcome,
            };
            if is_full(&error) && self.space.release(self.writer) {
                continue;
            }
            if self.writer != Writer::Log {
                return Err(error);
            }

            if !has_waited {
                tracing::error!("the write-ahead log is stalled until this condition ends: {error}");
                has_waited = true;
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(BudgetedFile { disk: self.clone(), allocated_bytes: file.len()?.into(), file }))
    }
}

impl Disk for BudgetedDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let create = || self.space.disk.create(path);
        self.wrap(self.retry(|error| is_full(error) || lacks_descriptors(error), create)?)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.wrap(self.retry(lacks_descriptors, || self.space.disk.open(path))?)
    }

    fn read(&self, path: &Path) -> io::Result<Bytes> {
        self.space.disk.read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(is_full, || self.space.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.retry(is_full, || self.space.disk.remove(path))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.space.disk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        self.space.disk.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        // This error comes from opening the directory, before the sync.
        self.retry(lacks_descriptors, || self.space.disk.sync_dir(directory))
    }
}

struct BudgetedFile {
    disk: BudgetedDisk,
    file: Arc<dyn DiskFile>,
    allocated_bytes: AtomicU64,
}

impl DiskFile for BudgetedFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        // Allocating first avoids a torn record, and a lack of space that only the sync would report.
        let end = offset + bytes.len() as u64;
        if self.disk.writer == Writer::Log && end > self.allocated_bytes.load(Relaxed) {
            let allocated_bytes = end.next_multiple_of(STEP_BYTES);
            self.allocate(offset, allocated_bytes - offset)?;
            self.allocated_bytes.store(allocated_bytes, Relaxed);
        }

        self.disk.retry(is_full, || self.file.write_at(offset, bytes))?;
        self.disk.space.count_write(self.disk.writer, bytes.len() as u64);
        Ok(())
    }

    fn allocate(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.disk.retry(is_full, || self.file.allocate(offset, bytes))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.allocated_bytes.fetch_min(len_bytes, Relaxed);
        self.disk.retry(is_full, || self.file.set_len(len_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_cluster::faulty_disk::FaultyDisk;

    #[test]
    fn full_disk_fails_background_writes_and_only_delays_the_log() {
        let disk = FaultyDisk::new(1);
        let space = DiskSpace::new(Path::new("/simulated"), 16 * STEP_BYTES);
        let space = Arc::new(DiskSpace { disk: Arc::new(disk.clone()), ..space });
        space.refill_reserve();
        disk.set_capacity_bytes(4 * STEP_BYTES);

        let half = vec![1; 2 * STEP_BYTES as usize];
        let snapshot = space.disk(Writer::Background).create(Path::new("/snapshot")).unwrap();
        snapshot.write_at(0, &half).unwrap();
        assert!(is_full(&snapshot.write_at(2 * STEP_BYTES, &half).unwrap_err()));

        let log = space.disk(Writer::Log).create(Path::new("/log")).unwrap();
        log.write_at(0, &half).unwrap();

        let operations = disk.operations();
        let writer = std::thread::spawn(move || log.write_at(2 * STEP_BYTES, &half));
        while disk.operations() == operations {
            std::thread::yield_now();
        }
        disk.remove(Path::new("/snapshot")).unwrap();

        writer.join().unwrap().unwrap();
        assert_eq!(disk.read(Path::new("/log")).unwrap(), vec![1_u8; 4 * STEP_BYTES as usize]);
    }

    #[test]
    fn minimum_leaves_space_for_the_next_snapshot() {
        for (limit_bytes, snapshot_bytes, expected) in [(100, 10, 100), (100, 500, 550), (0, 500, 0)] {
            let space = DiskSpace::new(Path::new(""), limit_bytes);
            space.set_snapshot_bytes(snapshot_bytes);
            assert_eq!(space.free_bytes_min(), expected);
        }
    }
}
