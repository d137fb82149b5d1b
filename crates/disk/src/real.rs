//! The [`Disk`] implementation backed by the operating system's file system.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use memmap2::Mmap;

use super::{Disk, DiskFile};

/// The operating system's file system. Whole-file reads are memory-mapped.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

struct RealFile(File);

/// An advisory lock on a file or directory. It is released on drop or when the process exits for any reason.
#[derive(Debug)]
pub struct FileLock(File);

#[allow(clippy::disallowed_methods, reason = "the lock is released explicitly on drop")]
impl FileLock {
    /// Takes an exclusive lock without waiting.
    ///
    /// # Errors
    ///
    /// Fails with `WouldBlock` if the file is already locked.
    pub fn exclusive(file: File) -> io::Result<FileLock> {
        file.try_lock()?;
        Ok(FileLock(file))
    }

    /// Takes a shared lock, waiting for any exclusive one.
    pub fn shared(file: File) -> io::Result<FileLock> {
        file.lock_shared()?;
        Ok(FileLock(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process has a copy of it between `fork` and `exec`.
        let _ = self.0.unlock();
    }
}

impl RealDisk {
    /// Locks a directory, creating it if necessary.
    ///
    /// # Errors
    ///
    /// Fails with `WouldBlock` if another process holds the lock.
    pub fn lock(directory: &Path) -> io::Result<FileLock> {
        Self.create_dir(directory)?;
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).open(directory.join("LOCK"))?;
        FileLock::exclusive(file)
    }
}

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile(OpenOptions::new().read(true).write(true).open(path)?)))
    }

    fn read(&self, path: &Path) -> io::Result<Bytes> {
        let file = File::open(path)?;
        if file.metadata()?.len() == 0 {
            return Ok(Bytes::new()); // an empty file cannot be mapped
        }

        // SAFETY: the mapping is sound as long as the bytes in use are neither modified nor truncated.
        // `RealDisk::lock` keeps other processes out of the data directory. Within this process, the contract
        // of `Disk::read` forbids writes to the mapped range:
        // - The log never changes or recycles a segment that it has mapped.
        // - The log truncates a segment only after the last byte that it has returned.
        // - Snapshot files are written once, under a temporary name.
        // - A removed file is truncated only when it is no longer mapped.
        #[allow(unsafe_code, reason = "memory mapping lets recovery scan about 500 MB of log per second")]
        let mapping = unsafe { Mmap::map(&file)? };
        Ok(Bytes::from_owner(mapping))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        super::removal::remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }

        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        if directory.is_dir() {
            return Ok(());
        }

        if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            self.create_dir(parent)?;
            if let Err(error) = fs::create_dir(directory)
                && error.kind() != io::ErrorKind::AlreadyExists
            {
                return Err(error);
            }
            self.sync_dir(parent)
        } else {
            fs::create_dir_all(directory)?;
            self.sync_dir(Path::new("."))
        }
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        File::open(directory)?.sync_all()
    }
}

impl DiskFile for RealFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    #[allow(unsafe_code, reason = "the standard library does not expose `fallocate`")]
    fn allocate(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let descriptor = self.0.as_raw_fd();
        // SAFETY: the call takes only integers, and the descriptor is open while `self` lives.
        if unsafe { libc::fallocate(descriptor, libc::FALLOC_FL_KEEP_SIZE, offset as i64, bytes as i64) } == 0
        {
            return Ok(());
        }

        // After any other failure, the write allocates the space or reports the problem.
        let error = io::Error::last_os_error();
        if matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)) { Err(error) } else { Ok(()) }
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.0.set_len(len_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_lock_is_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        let lock = RealDisk::lock(&path).unwrap();
        assert_eq!(RealDisk::lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        drop(lock);
        RealDisk::lock(&path).unwrap();
    }

    #[test]
    fn lock_is_released_while_a_copy_of_its_descriptor_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let lock = RealDisk::lock(directory.path()).unwrap();
        let _inherited = lock.0.try_clone().unwrap();

        drop(lock);
        RealDisk::lock(directory.path()).unwrap();
    }

    #[test]
    fn file_is_readable_after_write_sync_and_rename() {
        let directory = tempfile::tempdir().unwrap();
        let nested = directory.path().join("a/b");
        RealDisk.create_dir(&nested).unwrap();

        let file = RealDisk.create(&nested.join("x.tmp")).unwrap();
        file.write_at(3, b"hello").unwrap();
        file.sync().unwrap();
        RealDisk.rename(&nested.join("x.tmp"), &nested.join("x")).unwrap();
        RealDisk.sync_dir(&nested).unwrap();
        assert_eq!(RealDisk.list(&nested).unwrap(), ["x"]);

        let mapped = RealDisk.read(&nested.join("x")).unwrap();
        assert_eq!(&mapped[..], b"\0\0\0hello");

        RealDisk.remove(&nested.join("x")).unwrap();
        assert_eq!(&mapped[3..], b"hello", "a mapping stays valid after its file is removed");
    }
}
