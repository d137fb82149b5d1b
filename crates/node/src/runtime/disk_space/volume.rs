//! One file system of the data directory, and the space and inodes that the node holds in reserve on it.

use super::{STEP_BYTES, Writer, is_full};
use parking_lot::Mutex;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tollgate_disk::{Disk, DiskFile};
use tollgate_sys::usage;

/// Number of empty files in the reserve, and how many of them only the WAL may use.
const INODES: usize = 128;
const LOG_INODES: usize = 8;

pub(super) struct Volume {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    /// The normal size of the reserve.
    pub(super) base_bytes: u64,
    reserve: Mutex<Reserve>,
    /// Set from a failed operation until the reserve is restored. The file system's statistics show neither a
    /// quota nor a lack of inodes as a lack of space.
    is_exhausted: AtomicBool,
    /// Set while the WAL waits for space. A thin-provisioned volume can refill the reserve, and still fail
    /// every sync.
    pub(super) is_log_waiting: AtomicBool,
}

#[derive(Default)]
struct Reserve {
    file: Option<Arc<dyn DiskFile>>,
    inodes: usize,
}

impl Volume {
    pub(super) fn new(disk: Arc<dyn Disk>, directory: &Path, base_bytes: u64) -> Volume {
        Volume {
            disk,
            directory: directory.into(),
            base_bytes,
            reserve: Mutex::default(),
            is_exhausted: false.into(),
            is_log_waiting: false.into(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join("reserve").join(name)
    }

    /// Returns the space that the reserve occupies, which is none on a file system without preallocation.
    fn held_bytes(&self) -> u64 {
        fs::metadata(self.path("space")).map_or(0, |file| file.len().min(file.blocks() * 512))
    }

    /// Returns the free space, including what the reserve holds beyond its normal size.
    pub(super) fn free_bytes(&self) -> u64 {
        let extra_bytes = self.held_bytes().saturating_sub(self.base_bytes);
        if self.is_exhausted.load(Relaxed) || self.is_log_waiting.load(Relaxed) {
            return extra_bytes;
        }

        usage::disk_free_bytes(&self.directory).saturating_add(extra_bytes)
    }

    /// Returns whether all that remains is the last quarter of the reserve, which is for schema changes.
    pub(super) fn is_depleted(&self) -> bool {
        self.is_log_waiting.load(Relaxed)
            || self.free_bytes().saturating_add(self.held_bytes()) < self.base_bytes / 4
    }

    /// Resizes the reserve to its normal size plus `extra_bytes`, as far as the free space allows.
    pub(super) fn refill(&self, extra_bytes: u64) {
        let outcome = self.try_refill(self.base_bytes + extra_bytes);
        self.set_exhausted(outcome.as_ref().is_err_and(is_full));

        if let Err(error) = outcome {
            tracing::debug!("cannot refill the reserve of disk space: {error}");
        }
    }

    fn try_refill(&self, target_bytes: u64) -> io::Result<()> {
        if self.base_bytes == 0 {
            return Ok(());
        }

        let Reserve { file, inodes } = &mut *self.reserve.lock();
        if file.is_none() {
            self.disk.create_dir(&self.directory.join("reserve"))?;
            *file = Some(self.open("space")?);
        }
        let resized = file.as_deref().map_or(Ok(()), |file| self.resize(file, target_bytes));

        while *inodes < INODES {
            self.open(&inodes.to_string())?;
            *inodes += 1;
        }
        resized
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        match self.disk.open(&self.path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.create(&self.path(name)),
            opened => opened,
        }
    }

    fn resize(&self, file: &dyn DiskFile, target_bytes: u64) -> io::Result<()> {
        let mut bytes = file.len()?;
        if bytes > target_bytes {
            return file.set_len(target_bytes);
        }

        // Small state files do not draw on the reserve, so they need some space outside it.
        let free_bytes = usage::disk_free_bytes(&self.directory).saturating_sub(2 * STEP_BYTES);
        let end = target_bytes.min(bytes.saturating_add(free_bytes));

        // Growing in steps takes as much as a quota allows.
        while bytes < end {
            let step_bytes = (end - bytes).min(16 * STEP_BYTES);
            file.allocate(bytes, step_bytes)?;
            bytes += step_bytes;
            file.set_len(bytes)?;
        }
        Ok(())
    }

    fn set_exhausted(&self, is_exhausted: bool) {
        if !self.is_exhausted.swap(is_exhausted, Relaxed) && is_exhausted {
            tracing::warn!("{} is out of disk space, quota or inodes", self.directory.display());
        }
    }

    /// Releases one step of space. Returns `false` if the writer has used up its share.
    pub(super) fn release_space(&self, writer: Writer) -> bool {
        self.set_exhausted(true);

        let bytes_min = if writer == Writer::Log { 0 } else { self.base_bytes / 2 };
        self.reserve.lock().file.as_ref().is_some_and(|file| {
            let bytes = file.len().unwrap_or(0);
            bytes > bytes_min && file.set_len(bytes.saturating_sub(STEP_BYTES)).is_ok()
        })
    }

    /// Releases one inode, unless the writer has used up its share.
    pub(super) fn release_inode(&self, writer: Writer) {
        self.set_exhausted(true);

        let inodes_min = if writer == Writer::Log { 0 } else { LOG_INODES };
        let mut reserve = self.reserve.lock();
        if reserve.inodes > inodes_min {
            reserve.inodes -= 1;
            // If this fails, so does the caller's next attempt.
            let _ = self.disk.remove(&self.path(&reserve.inodes.to_string()));
        }
    }
}
