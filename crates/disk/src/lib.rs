//! The file system interface of the write-ahead log, snapshots and the disk tier. Tests replace [`RealDisk`]
//! with an implementation that injects faults.
//!
//! Calls block, so the server makes them from background threads. The crate's only thread frees removed
//! files.

mod data_file;
mod real;
mod removal;

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub use data_file::{DataFile, data_file_name, parse_data_file_name};
pub use real::{FileLock, RealDisk};

/// A directory tree with explicit durability: only synced changes are guaranteed to survive a power loss.
///
/// A file's content is durable after [`DiskFile::sync`]. Creating, renaming or removing a file is durable
/// after [`Disk::sync_dir`] on its directory.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file, truncating any existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Returns the file's entire content, which may be memory-mapped.
    ///
    /// While holding the bytes, the caller must not modify that range of the file. It may append to, rename
    /// or remove the file.
    fn read(&self, path: &Path) -> io::Result<Bytes>;
    /// Renames a file within the directory tree, replacing `to` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Bytes returned by [`Disk::read`] stay readable. The disk space may be freed a few
    /// seconds later.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted names of the files in `directory`, without descending into subdirectories.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;
    /// Durably creates a directory and its parents.
    fn create_dir(&self, directory: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, directory: &Path) -> io::Result<()>;
}

/// An open file. All offsets are in bytes from the start.
#[allow(clippy::len_without_is_empty)]
pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes` at `offset`, extending the file if necessary.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Allocates space for a range without changing the file's length, if the file system supports that.
    fn allocate(&self, _offset: u64, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Fills `buffer` from `offset`. Fails with `UnexpectedEof` if the file is too short.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Makes the content durable (`fdatasync`). After an error, data written since the last successful sync
    /// may be lost, even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;
    /// Returns the file size in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Truncates or zero-extends the file to `len_bytes`.
    fn set_len(&self, len_bytes: u64) -> io::Result<()>;
}

/// Size of each write issued by [`write_zeros`].
const ZERO_CHUNK_BYTES: usize = 256 * 1024;

/// A callback that throttles background writes. It receives the number of bytes written since its last call
/// and may block. Returning an error aborts the write.
pub type WriteThrottle<'a> = dyn FnMut(u64) -> io::Result<()> + 'a;

/// Fills the range `from..to` with zeros. Later writes to that range allocate no blocks, so syncing them
/// needs no file system journal entry.
pub fn write_zeros(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0u8; ZERO_CHUNK_BYTES];
    let mut offset = from;
    while offset < to {
        let chunk_bytes = (to - offset).min(ZERO_CHUNK_BYTES as u64);
        file.write_at(offset, &zeros[..chunk_bytes as usize])?;
        offset += chunk_bytes;
    }

    Ok(())
}
