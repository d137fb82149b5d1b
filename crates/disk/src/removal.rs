//! Incremental removal of large files on a background thread.
//!
//! A file system frees and discards a file's blocks on the thread that drops its last link, descriptor or
//! mapping. This took 45 to 80 ms per log segment, and one snapshot can make 30 segments obsolete. A large
//! file is therefore unlinked immediately and then truncated in small steps.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, park_timeout};
use std::time::Duration;

/// Bytes freed per step. A log sync may have to wait for one step.
const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(3);
/// Delay before each pass over the queued files. Files still in use are retried in the next pass.
const PASS_PAUSE: Duration = Duration::from_millis(100);

/// Unlinked files to truncate. If the thread cannot be started, sending fails and the removing thread frees
/// the file.
static QUEUE: LazyLock<Sender<File>> = LazyLock::new(|| {
    let (queue, files) = channel();
    let _ = thread::Builder::new().name("removal".to_owned()).spawn(move || run(&files));
    queue
});

/// Unlinks a file. Existing descriptors and mappings can still read all of it.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let is_large = fs::symlink_metadata(path)?.len() > STEP_BYTES;
    let file = if is_large { OpenOptions::new().write(true).open(path).ok() } else { None };
    let file = file.filter(|file| free_bytes(file).is_some());
    fs::remove_file(path)?;

    if let Some(file) = file {
        let _ = QUEUE.send(file);
    }

    Ok(())
}

fn run(queue: &Receiver<File>) {
    let mut files = VecDeque::new();
    while let Some(first) = files.pop_front().or_else(|| queue.recv().ok()) {
        files.extend(queue.try_iter().chain([first]));
        park_timeout(PASS_PAUSE);
        let waiting_bytes: u64 = files.iter().flat_map(File::metadata).map(|metadata| metadata.len()).sum();

        files.retain(|file| {
            // Skip the pauses when the disk is nearly full: free space matters more than log latency.
            let can_throttle = free_bytes(file).is_some_and(|free_bytes| free_bytes / 4 > waiting_bytes);
            let pause = if can_throttle { STEP_PAUSE } else { Duration::ZERO };
            let outcome = shrink(file, || park_timeout(pause));
            // After any other error the file is closed, which frees it at once.
            outcome.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        });
    }
}

/// Truncates a file to zero length in steps, unless it still has a hard link. Fails with `WouldBlock` if the
/// file is open or mapped elsewhere.
fn shrink(file: &File, mut pause: impl FnMut()) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }

    require_exclusive_access(file)?;
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
        file.set_len(step * STEP_BYTES)?;
        pause();
    }

    Ok(())
}

/// Fails if the file is open or mapped through another descriptor.
///
/// Linux grants a write lease only if it is not (see `fcntl(2)`). An unlinked file cannot be opened again, so
/// the lease is released immediately.
#[allow(unsafe_code, reason = "the standard library does not support file leases")]
fn require_exclusive_access(file: &File) -> io::Result<()> {
    /// Defined in `asm-generic/fcntl.h`. Breaking a lease sends a signal, and the default one (`SIGIO`) would
    /// terminate the process.
    const F_SETSIG: libc::c_int = 10;

    let commands =
        [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK), (libc::F_SETLEASE, libc::F_UNLCK)];
    for (command, argument) in commands {
        // SAFETY: these commands take an integer by value, and the descriptor is open while `file` lives.
        if unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }

    Ok(())
}

/// Returns the free space of the file's file system, or `None` if leases on it may miss a mapping. For
/// example, a container's overlay file system maps the underlying file instead.
#[allow(unsafe_code, reason = "the standard library does not expose `fstatfs`")]
fn free_bytes(file: &File) -> Option<u64> {
    let mut stats = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: `stats` is a writable `statfs`.
    if unsafe { libc::fstatfs(file.as_raw_fd(), stats.as_mut_ptr()) } != 0 {
        return None;
    }
    // SAFETY: `statfs` is a plain C struct, which was zeroed and then filled in by the call.
    let stats = unsafe { stats.assume_init() };

    let supported_types = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC, libc::BTRFS_SUPER_MAGIC];
    supported_types.contains(&stats.f_type).then(|| stats.f_bavail.saturating_mul(stats.f_bsize as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, RealDisk};

    #[test]
    fn shrink_truncates_in_steps_only_when_file_is_unused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("segment");
        fs::write(&path, vec![7; 2 * STEP_BYTES as usize + 1]).unwrap();

        let file = OpenOptions::new().write(true).open(&path).unwrap();
        if free_bytes(&file).is_none() {
            // The test harness would capture and hide the output of `eprintln!`.
            let notice = b"skipped: the incremental file removal test does not support this file system\n";
            io::Write::write_all(&mut io::stderr(), notice).unwrap();
            return;
        }

        let lengths = || {
            let mut lengths = Vec::new();
            let outcome = shrink(&file, || lengths.push(file.metadata().unwrap().len()));
            outcome.map(|()| lengths).map_err(|error| error.kind())
        };
        assert_eq!(lengths(), Ok(vec![]), "the file is still linked");

        let reader = File::open(&path).unwrap();
        let mapping = RealDisk.read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(lengths(), Err(io::ErrorKind::WouldBlock));

        drop(reader);
        assert_eq!(lengths(), Err(io::ErrorKind::WouldBlock), "the file is still mapped");
        assert_eq!(mapping.last(), Some(&7));

        drop(mapping);
        assert_eq!(lengths(), Ok(vec![2 * STEP_BYTES, STEP_BYTES, 0]));
    }
}
