//! The budget of disk space, and the handling of a full disk.
//!
//! Space is freed only by logging a change and then taking a snapshot, and both need space themselves. The
//! node therefore rejects writes while the next snapshot still fits, and then adds that space to a
//! preallocated *reserve*, where no other program can take it. On a full disk, the node's writes draw on the
//! reserve. If it runs out, snapshots fail and the WAL waits, like on any stalled disk.

mod volume;

use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::Notify;
use tollgate_disk::{Disk, DiskFile, RealDisk};
use tollgate_sys::usage;
use volume::Volume;

/// Cap on the reserve, which is otherwise a quarter of `limits.disk_free_bytes`.
const RESERVE_BYTES_MAX: u64 = 16 << 20;

/// The unit in which files are allocated and the reserve is released. It is small, because another program
/// may take whatever is released and not used at once.
const STEP_BYTES: u64 = 64 << 10;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The space budget of a data directory.
pub struct DiskSpace {
    /// The volumes of the snapshots and of the WAL, which are usually the same.
    data: Arc<Volume>,
    log: Arc<Volume>,
    /// The value of `limits.disk_free_bytes`.
    limit_bytes: u64,
    /// An estimate of the space that the next snapshot needs.
    snapshot_bytes: AtomicU64,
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
    /// Fails once the reserve is down to half of its normal size.
    Background,
}

impl Default for DiskSpace {
    /// Returns a budget without a limit or a reserve.
    fn default() -> DiskSpace {
        DiskSpace::new(Path::new(""), 0)
    }
}

impl DiskSpace {
    /// Creates the budget of a data directory. `limit_bytes` is the value of `limits.disk_free_bytes`.
    pub fn new(directory: &Path, limit_bytes: u64) -> DiskSpace {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        let [data, log] = ["snapshots", "log"].map(|name| {
            let path = directory.join(name);
            if device(&path).is_some() && device(&path) != device(directory) {
                path
            } else {
                directory.into()
            }
        });

        let separate_log = (device(&log) != device(&data)).then_some(log.as_path());
        DiskSpace::on_disk(Arc::new(RealDisk), &data, separate_log, limit_bytes)
    }

    fn on_disk(disk: Arc<dyn Disk>, data: &Path, separate_log: Option<&Path>, limit_bytes: u64) -> DiskSpace {
        let reserve_bytes = RESERVE_BYTES_MAX.min(limit_bytes / 4);
        let data = Arc::new(Volume::new(disk.clone(), data, reserve_bytes));
        let log = separate_log.map(|log| Arc::new(Volume::new(disk, log, reserve_bytes)));

        DiskSpace {
            log: log.unwrap_or_else(|| data.clone()),
            data,
            limit_bytes,
            snapshot_bytes: 0.into(),
            written_bytes: 0.into(),
            consumed: Notify::new(),
        }
    }

    /// Returns the file system for a writer.
    pub fn disk(self: &Arc<Self>, writer: Writer) -> Arc<dyn Disk> {
        let volume = if writer == Writer::Log { &self.log } else { &self.data };
        Arc::new(BudgetedDisk { space: self.clone(), volume: volume.clone(), writer })
    }

    pub(super) fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Relaxed);
    }

    /// Returns the free space for snapshots below which the node rejects writes.
    pub fn free_bytes_min(&self) -> u64 {
        self.limit_bytes.max(self.critical_bytes())
    }

    /// Returns the free space below which further log entries could make the next snapshot impossible.
    fn critical_bytes(&self) -> u64 {
        if self.limit_bytes == 0 { 0 } else { self.snapshot_bytes.load(Relaxed) + self.limit_bytes / 2 }
    }

    /// Returns the free space at which even a compaction that frees space stops. Its input is released only
    /// by the next snapshot, so that must still fit.
    pub(super) fn floor_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Relaxed) + self.data.base_bytes / 4
    }

    /// Returns how much the node can write before either volume is down to its given minimum.
    fn bytes_above(&self, data_bytes_min: u64, log_bytes_min: u64) -> u64 {
        let data_bytes = self.data.free_bytes().saturating_sub(data_bytes_min);
        data_bytes.min(self.log.free_bytes().saturating_sub(log_bytes_min))
    }

    /// Returns the free space and the minimum of the WAL's volume if only that is low, and otherwise those of
    /// the snapshots' volume.
    pub fn free_and_minimum_bytes(&self) -> (u64, u64) {
        let data_bytes = self.data.free_bytes();
        let log_bytes = self.log.free_bytes();
        if data_bytes >= self.free_bytes_min() && log_bytes < usage::disk_resume_bytes(self.limit_bytes) {
            return (log_bytes, self.limit_bytes);
        }

        (data_bytes, self.free_bytes_min())
    }

    /// Returns the space that can be used without making the node reject writes.
    pub fn available_bytes(&self) -> u64 {
        self.bytes_above(
            usage::disk_resume_bytes(self.free_bytes_min()),
            usage::disk_resume_bytes(self.limit_bytes),
        )
    }

    /// Returns whether a background build can write more rows and still leave space for decisions. The rows
    /// that it has logged take their space only at the next snapshot.
    pub fn admits_builds(&self) -> bool {
        self.available_bytes()
            > self.snapshot_bytes.load(Relaxed).min(self.limit_bytes) + self.limit_bytes / 4
    }

    /// Returns the space that can be used before the node [is critical](Self::is_critical).
    pub(super) fn headroom_bytes(&self) -> u64 {
        self.bytes_above(self.critical_bytes(), self.limit_bytes / 2)
    }

    /// Returns whether further log entries could leave the node unable to free space.
    pub fn is_critical(&self) -> bool {
        self.limit_bytes > 0 && self.headroom_bytes() == 0
    }

    /// Returns whether the WAL has nearly used up the reserve, on the same volume as the data files.
    pub(super) fn is_shared_reserve_depleted(&self) -> bool {
        Arc::ptr_eq(&self.data, &self.log) && self.log.is_depleted()
    }

    /// Returns how much may be logged before the next check, such that a snapshot still fits afterward.
    pub fn log_budget_bytes(&self) -> u64 {
        // Even a full disk admits a `TRUNCATE`, which the reserve covers.
        const BYTES_MIN: u64 = 4 << 10;

        if self.limit_bytes == 0 {
            return u64::MAX;
        }
        if self.log.is_depleted() {
            return 0;
        }

        // One third each is for the log, for the snapshot, and for entries that are not yet written.
        (self.bytes_above(self.floor_bytes(), 0) / 3).max(BYTES_MIN)
    }

    /// Returns the maximum size of a download that replaces `replaced_bytes` of local files. On a full disk,
    /// it must be clearly smaller than those, or the node would fall behind again at once.
    pub(crate) fn download_bytes_max(&self, replaced_bytes: u64) -> u64 {
        self.free_bytes().saturating_sub(self.floor_bytes()).saturating_add(replaced_bytes / 8 * 7)
    }

    /// Returns the free space for snapshots and data files.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.data.free_bytes()
    }

    /// Opens the reserves, and restores their size as far as the free space allows.
    pub fn refill_reserve(&self) {
        let is_low = self.available_bytes() == 0;
        self.data.refill(if is_low { self.snapshot_bytes.load(Relaxed) } else { 0 });

        if !Arc::ptr_eq(&self.data, &self.log) {
            self.log.refill(0);
        }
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

/// A file system that repeats the operations that fail for lack of resources.
#[derive(Clone)]
struct BudgetedDisk {
    space: Arc<DiskSpace>,
    volume: Arc<Volume>,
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
                outcome => {
                    if has_waited {
                        self.volume.is_log_waiting.store(false, Relaxed);
                    }
                    return outcome;
                }
            };
            if is_full(&error) {
                let has_released = self.volume.release_space(self.writer);
                self.space.consumed.notify_one();
                if has_released {
                    continue;
                }
            }
            if self.writer != Writer::Log {
                return Err(error);
            }

            self.volume.is_log_waiting.store(is_full(&error), Relaxed);
            if !has_waited {
                tracing::error!("the write-ahead log is stalled until this condition ends: {error}");
                has_waited = true;
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(BudgetedFile {
            disk: self.clone(),
            allocated_bytes: file.len()?.into(),
            file,
            unsynced: Mutex::default(),
        }))
    }
}

impl Disk for BudgetedDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let create = || match self.volume.disk.create(path) {
            Err(error) if is_full(&error) => {
                self.volume.release_inode(self.writer);
                self.volume.disk.create(path)
            }
            created => created,
        };
        self.wrap(self.retry(|error| is_full(error) || lacks_descriptors(error), create)?)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.wrap(self.retry(lacks_descriptors, || self.volume.disk.open(path))?)
    }

    fn read(&self, path: &Path) -> io::Result<Bytes> {
        self.volume.disk.read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(is_full, || self.volume.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.retry(is_full, || self.volume.disk.remove(path))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.volume.disk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        self.retry(is_full, || self.volume.disk.create_dir(directory))
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        // Unlike file content, a directory change is not dropped silently: the file system either retains it
        // or fails all further operations with another error.
        self.retry(
            |error| is_full(error) || lacks_descriptors(error),
            || self.volume.disk.sync_dir(directory),
        )
    }
}

struct BudgetedFile {
    disk: BudgetedDisk,
    file: Arc<dyn DiskFile>,
    allocated_bytes: AtomicU64,
    /// The offset and content of the WAL's writes since the last sync, in order.
    unsynced: Mutex<Vec<(u64, Vec<u8>)>>,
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

        if self.disk.writer == Writer::Log {
            let mut unsynced = self.unsynced.lock();
            // The receipt is overwritten many times between its syncs.
            unsynced.pop_if(|(start, previous)| *start == offset && previous.len() <= bytes.len());
            unsynced.push((offset, bytes.to_vec()));
        }
        Ok(())
    }

    fn allocate(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.disk.retry(is_full, || self.file.allocate(offset, bytes))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }

    fn sync(&self) -> io::Result<()> {
        let unsynced = std::mem::take(&mut *self.unsynced.lock());
        match self.file.sync() {
            // The kernel may have dropped the data, and another sync alone would then report success
            // (invariant 14). Other writers start over with a new file.
            Err(error) if is_full(&error) && self.disk.writer == Writer::Log => {
                self.disk.retry(is_full, || {
                    for (offset, bytes) in &unsynced {
                        self.file.write_at(*offset, bytes)?;
                    }
                    self.file.sync()
                })
            }
            outcome => outcome,
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        debug_assert!(self.unsynced.lock().is_empty(), "a repeated write could undo the truncation");

        self.allocated_bytes.fetch_min(len_bytes, Relaxed);
        self.disk.retry(is_full, || self.file.set_len(len_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_cluster::{
        faulty_disk::{CrashRetention, FaultyDisk},
        log::{self, GroupAppend, LogBatch, LogConfig},
    };

    fn simulated(disk: &FaultyDisk, separate_log: Option<&Path>) -> Arc<DiskSpace> {
        let space = DiskSpace::on_disk(
            Arc::new(disk.clone()),
            Path::new("/simulated"),
            separate_log,
            16 * STEP_BYTES,
        );
        space.refill_reserve();
        Arc::new(space)
    }

    #[test]
    fn log_loses_nothing_whichever_operation_finds_the_disk_full() {
        let path = Path::new("/log");
        let config =
            LogConfig { spares_at_open: 0, durability: log::Durability::Async, ..LogConfig::default() };

        for operation in 1..12 {
            let disk = FaultyDisk::new(1);
            let space = simulated(&disk, None);
            let mut writer = log::open(space.disk(Writer::Log), path, config.clone()).unwrap().writer;

            disk.fail_with(disk.operations() + operation, io::ErrorKind::QuotaExceeded);
            for index in 1..=3 {
                let part = GroupAppend::from_blocks(0, 1, index, vec![vec![7_u8; 2_000].into()]);
                writer.append(&LogBatch { groups: vec![part] }).unwrap();
            }
            writer.sync().unwrap();

            let after = Arc::new(disk.after_crash(CrashRetention::Durable, 1));
            let group = log::open(after, path, config.clone()).unwrap().take_group(0);
            assert_eq!(group.blocks().count(), 3, "operation {operation}");
        }
    }

    #[test]
    fn log_volume_without_inodes_stops_writes_until_its_reserve_is_restored() {
        let disk = FaultyDisk::new(1);
        let space = simulated(&disk, Some(Path::new("/simulated/log")));
        let files = disk.files().len();

        disk.fail_with(disk.operations() + 1, io::ErrorKind::StorageFull);
        space.disk(Writer::Log).create(Path::new("/simulated/log/segment")).unwrap();
        assert_eq!(disk.files().len(), files);
        assert_eq!(space.free_and_minimum_bytes(), (0, 16 * STEP_BYTES));
        assert!(space.is_critical() && space.log_budget_bytes() == 0 && space.free_bytes() > 0);

        space.refill_reserve();
        assert!(space.available_bytes() > 0);
    }

    #[test]
    fn low_disk_reserves_space_for_the_next_snapshot() {
        let disk = FaultyDisk::new(1);
        let space = simulated(&disk, None);
        space.set_snapshot_bytes(20 * STEP_BYTES);
        space.data.release_space(Writer::Log);
        space.refill_reserve();

        let content = vec![1; 20 * STEP_BYTES as usize];
        assert_eq!(disk.read(Path::new("/simulated/reserve/space")).unwrap().len() as u64, 24 * STEP_BYTES);
        disk.set_capacity_bytes(24 * STEP_BYTES);
        space.disk(Writer::Background).create(Path::new("/snapshot")).unwrap().write_at(0, &content).unwrap();
    }

    #[test]
    fn full_disk_fails_background_writes_and_only_delays_the_log() {
        let disk = FaultyDisk::new(1);
        let space = simulated(&disk, None);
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
