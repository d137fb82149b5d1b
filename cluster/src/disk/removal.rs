//! Gives the blocks of removed files back a few at a time, on a thread of its own.
//!
//! A file system frees a file when its last name, descriptor and mapping are gone, on the thread that lets
//! go, and tells the disk of it. That took 45 to 80 ms for each segment of the log, and a snapshot makes
//! thirty of them needless at once. So a large file loses its name at once and is then cut from its end.
//!
//! It never knows: what a file was for.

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

/// A sync of the log may have to wait for one step.
const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(3);
/// Files wait so long for their turn, and those that are still read for their next one.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// If the thread can't be started, nobody receives, and each file is freed by whoever removes it.
static QUEUE: LazyLock<Sender<File>> = LazyLock::new(|| {
    let (queue, files) = channel();
    drop(thread::Builder::new().name("removal".to_owned()).spawn(move || run(&files)));
    queue
});

/// Removes a file's name. Whoever has it open or mapped can read all of it for as long as he likes.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let is_large = fs::symlink_metadata(path)?.len() > STEP_BYTES;
    let file = is_large.then(|| OpenOptions::new().write(true).open(path).ok()).flatten();
    let file = file.filter(|file| free_bytes(file).is_some());
    fs::remove_file(path)?;
    file.into_iter().for_each(|file| drop(QUEUE.send(file)));
    Ok(())
}

fn run(queue: &Receiver<File>) {
    let mut files = VecDeque::new();
    while let Some(first) = files.pop_front().or_else(|| queue.recv().ok()) {
        files.extend(queue.try_iter().chain([first]));
        park_timeout(ROUND_PAUSE);
        let waiting_bytes: u64 = files.iter().flat_map(File::metadata).map(|facts| facts.len()).sum();
        files.retain(|file| {
            // Room for the log matters more than its latency.
            let has_time = free_bytes(file).is_some_and(|free_bytes| free_bytes / 4 > waiting_bytes);
            let outcome = shrink(file, || park_timeout(STEP_PAUSE * u32::from(has_time)));
            // After any other error the file is closed, which frees it at once.
            outcome.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        });
    }
}

/// Cuts a file to nothing, unless it has another name. `WouldBlock`: somebody else has it open or mapped.
fn shrink(file: &File, mut pause: impl FnMut()) -> io::Result<()> {
    let facts = file.metadata()?;
    if facts.nlink() > 0 {
        return Ok(());
    }
    require_sole_use(file)?;
    for step in (0..facts.len().div_ceil(STEP_BYTES)).rev() {
        file.set_len(step * STEP_BYTES)?;
        pause();
    }
    Ok(())
}

/// Linux grants a write lease only while no process has the file open or mapped by another descriptor
/// (fcntl(2)). Without a name it gets no new ones, so the lease is given back at once.
#[allow(unsafe_code, reason = "the standard library has no call for leases")]
fn require_sole_use(file: &File) -> io::Result<()> {
    /// From `asm-generic/fcntl.h`. A lease that is broken sends a signal, and the usual one ends the process.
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

/// What is free in the file's file system. `None` unless its leases are known to see every mapping: one that
/// is stacked on another, as a container's is, maps the file below.
#[allow(unsafe_code, reason = "the standard library has no call for a file system's facts")]
fn free_bytes(file: &File) -> Option<u64> {
    let mut facts = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: `facts` is a writable statfs, and all zeros are a valid value of that plain C struct, so
    // `assume_init` is sound whether or not the call has filled it.
    let (outcome, facts) =
        unsafe { (libc::fstatfs(file.as_raw_fd(), facts.as_mut_ptr()), facts.assume_init()) };
    let is_local = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC, libc::BTRFS_SUPER_MAGIC];
    (outcome == 0 && is_local.contains(&facts.f_type))
        .then(|| facts.f_bavail.saturating_mul(facts.f_bsize as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, RealDisk};

    #[test]
    fn a_file_is_cut_in_steps_and_only_when_nobody_else_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("segment");
        fs::write(&path, vec![7; 2 * STEP_BYTES as usize + 1]).unwrap();
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        if free_bytes(&file).is_none() {
            // The test harness would capture and hide the output of `eprintln!`.
            let notice = b"skipped: the incremental file removal test does not support this file system\n";
            return io::Write::write_all(&mut io::stderr(), notice).unwrap();
        }
        let lengths = || {
            let mut lengths = Vec::new();
            let outcome = shrink(&file, || lengths.push(file.metadata().unwrap().len()));
            outcome.map(|()| lengths).map_err(|error| error.kind())
        };
        assert_eq!(lengths(), Ok(vec![]), "it has a name");
        let (reader, mapping) = (File::open(&path).unwrap(), RealDisk.read(&path).unwrap());
        fs::remove_file(&path).unwrap();
        assert_eq!(lengths(), Err(io::ErrorKind::WouldBlock));
        drop(reader);
        assert_eq!(lengths(), Err(io::ErrorKind::WouldBlock), "it is still mapped");
        assert_eq!(mapping.last(), Some(&7));
        drop(mapping);
        assert_eq!(lengths(), Ok(vec![2 * STEP_BYTES, STEP_BYTES, 0]));
    }
}
