//! An in-memory disk with fault injection, for crash tests and the simulator.
//!
//! Written and durable state are tracked separately: per 512-byte sector for files and per operation for
//! directories. Mutating operations are numbered, and a test can cut the power during any of them. Any subset
//! of the unsynced sectors and directory changes may survive. All random choices are seeded.

mod image;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::random::SplitMix64;
use image::{Image, NameChange};
use tollgate_disk::{Disk, DiskFile};

/// The unsynced data that survives a simulated crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashRetention {
    /// None: only synced data survives.
    Durable,
    /// Everything that was written.
    Everything,
    /// A random subset of the unsynced sectors and directory changes.
    Subset,
}

/// An in-memory disk with fault injection. Clones share the same state.
#[derive(Clone)]
pub struct FaultyDisk(Arc<Mutex<State>>);

struct State {
    image: Image,
    random: SplitMix64,
    operations: u64,
    crash_at: Option<u64>,
    fail_at: Option<u64>,
    failure_kind: io::ErrorKind,
    crashed: bool,
    stays_readable: bool,
    capacity_bytes: u64,
}

struct FaultyFile {
    disk: FaultyDisk,
    inode: usize,
    path: PathBuf,
}

fn power_cut() -> io::Error {
    io::Error::other("simulated power loss")
}

/// The simulated outcome of a mutating disk operation.
enum OperationOutcome {
    Done,
    /// Power is lost during the operation.
    PowerLoss,
    /// The device reports an error.
    Failed,
}

impl FaultyDisk {
    /// Creates an empty disk with no faults scheduled.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::from_image(Image::default(), seed)
    }

    fn from_image(image: Image, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            image,
            random: SplitMix64::new(seed),
            operations: 0,
            crash_at: None,
            fail_at: None,
            failure_kind: io::ErrorKind::Other,
            crashed: false,
            stays_readable: false,
            capacity_bytes: u64::MAX,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("disk mutex poisoned")
    }

    /// Locks the state, or fails if the power was cut.
    fn powered_state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state();
        if state.crashed && !state.stays_readable { Err(power_cut()) } else { Ok(state) }
    }

    /// Returns the number of mutating operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Schedules a power loss during the given operation, counting from 1. That operation and all later ones
    /// fail.
    pub fn crash_at(&self, operation: u64) {
        self.state().crash_at = Some(operation);
    }

    /// Lets reads succeed after a power loss, so that only the next write notices it.
    pub fn stay_readable(&self) {
        self.state().stays_readable = true;
    }

    /// Returns whether the power was cut.
    #[must_use]
    pub fn is_crashed(&self) -> bool {
        self.state().crashed
    }

    /// Schedules an I/O error for the given operation. As on Linux, a failed sync marks the dirty pages
    /// clean, so a later successful sync does not make them durable.
    pub fn fail_at(&self, operation: u64) {
        self.fail_with(operation, io::ErrorKind::Other);
    }

    /// Like [`Self::fail_at`], with an error of the given kind.
    pub fn fail_with(&self, operation: u64, kind: io::ErrorKind) {
        let mut state = self.state();
        state.fail_at = Some(operation);
        state.failure_kind = kind;
    }

    /// Limits the total size of all files. A write that exceeds the limit is partially applied and fails with
    /// `StorageFull`.
    pub fn set_capacity_bytes(&self, capacity_bytes: u64) {
        self.state().capacity_bytes = capacity_bytes;
    }

    /// Returns a new disk with one possible state after a power loss. This disk is unchanged, so a test can
    /// try many outcomes.
    #[must_use]
    pub fn after_crash(&self, retention: CrashRetention, seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let image = self.state().image.after_crash(retention, &mut random);
        Self::from_image(image, random.next())
    }

    /// Durably flips one bit of a file.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u32) {
        self.state().image.flip_bit(path, offset, bit);
    }

    /// Durably replaces a file's content.
    pub fn overwrite(&self, path: &Path, content: &[u8]) {
        self.state().image.overwrite(path, content);
    }

    /// Returns the paths of all files, sorted.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        self.state().image.paths()
    }
}

impl State {
    /// Counts an operation and returns its scheduled outcome.
    fn next_outcome(&mut self) -> io::Result<OperationOutcome> {
        if self.crashed {
            return Err(power_cut());
        }

        self.operations += 1;
        if self.crash_at == Some(self.operations) {
            self.crashed = true;
            return Ok(OperationOutcome::PowerLoss);
        }

        Ok(if self.fail_at == Some(self.operations) {
            OperationOutcome::Failed
        } else {
            OperationOutcome::Done
        })
    }

    /// Applies an all-or-nothing operation, which may or may not take effect if power is lost during it.
    fn apply(&mut self, operation: impl FnOnce(&mut Image) -> io::Result<()>) -> io::Result<()> {
        match self.next_outcome()? {
            OperationOutcome::Done => operation(&mut self.image),
            OperationOutcome::PowerLoss => {
                if self.random.coin() {
                    operation(&mut self.image)?;
                }
                Err(power_cut())
            }
            OperationOutcome::Failed => Err(io::Error::new(self.failure_kind, "simulated device failure")),
        }
    }

    fn change_names(&mut self, change: NameChange) -> io::Result<()> {
        self.apply(|image| image.change_names(change))
    }
}

impl Disk for FaultyDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        let inode = state.image.new_inode();
        state.change_names(NameChange::Link { path: path.to_path_buf(), inode })?;
        drop(state);
        Ok(Arc::new(FaultyFile { disk: self.clone(), inode, path: path.to_path_buf() }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let inode = self.powered_state()?.image.find(path)?;
        Ok(Arc::new(FaultyFile { disk: self.clone(), inode, path: path.to_path_buf() }))
    }

    fn read(&self, path: &Path) -> io::Result<Bytes> {
        let state = self.powered_state()?;
        let inode = state.image.find(path)?;
        Ok(Bytes::copy_from_slice(state.image.content(inode)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.state().change_names(NameChange::Rename { from: from.to_path_buf(), to: to.to_path_buf() })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.state().change_names(NameChange::Unlink { path: path.to_path_buf() })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let state = self.powered_state()?;
        let paths = state.image.paths();
        let names = paths
            .iter()
            .filter(|path| path.parent() == Some(directory))
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned));
        Ok(names.collect())
    }

    fn create_dir(&self, _directory: &Path) -> io::Result<()> {
        // Directories are only prefixes of paths here.
        if self.is_crashed() { Err(power_cut()) } else { Ok(()) }
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        self.state().apply(|image| {
            image.sync_names(directory);
            Ok(())
        })
    }
}

impl DiskFile for FaultyFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.state();
        match state.next_outcome()? {
            OperationOutcome::Done => {
                let free_bytes = state.capacity_bytes.saturating_sub(state.image.used_bytes());
                let growth_bytes = state.image.growth_bytes(self.inode, offset, bytes.len() as u64);
                if growth_bytes > free_bytes {
                    let fitting = bytes.len() - (growth_bytes - free_bytes).min(bytes.len() as u64) as usize;
                    state.image.write(self.inode, offset, &bytes[..fitting]);
                    return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"));
                }

                state.image.write(self.inode, offset, bytes);
                Ok(())
            }
            OperationOutcome::PowerLoss => {
                let written = state.random.below(bytes.len() as u64 + 1) as usize;
                state.image.write(self.inode, offset, &bytes[..written]);
                Err(power_cut())
            }
            OperationOutcome::Failed => Err(io::Error::new(state.failure_kind, "simulated device failure")),
        }
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let state = self.disk.powered_state()?;
        let content = state.image.content(self.inode);
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        let slice = from.checked_add(buffer.len()).and_then(|to| content.get(from..to));
        buffer.copy_from_slice(slice.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        match state.next_outcome()? {
            OperationOutcome::Done => {
                state.image.sync(self.inode);
                Ok(())
            }
            // Power is lost either before the sync, or after it completes but before it returns.
            // `after_crash` simulates partial syncs.
            OperationOutcome::PowerLoss => {
                if state.random.coin() {
                    state.image.sync(self.inode);
                }
                Err(power_cut())
            }
            OperationOutcome::Failed => {
                state.image.forget_unsynced(self.inode);
                Err(io::Error::new(
                    state.failure_kind,
                    format!("simulated device failure while syncing {}", self.path.display()),
                ))
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.powered_state()?.image.content(self.inode).len() as u64)
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.disk.state().apply(|image| {
            image.set_len(self.inode, len_bytes);
            Ok(())
        })
    }
}
