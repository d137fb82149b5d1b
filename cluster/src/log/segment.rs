//! Segment file names, and the pool of *spares*: preallocated or recycled files that become new segments.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use tollgate_disk::{Disk, DiskFile, write_zeros};

use super::error::LogError;
use super::format::{COUNT_MAX, SegmentHeader};
use crate::LAYOUT_VERSION;

pub(super) fn segment_name(number: u64) -> String {
    format!("{number:016x}.log")
}

pub(super) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".log").filter(|digits| digits.len() == 16)?;
    // Parsing also accepts a sign and uppercase digits, which would give one segment several names.
    u64::from_str_radix(digits, 16).ok().filter(|number| segment_name(*number) == name)
}

fn spare_name(number: u64) -> String {
    format!("spare-{number:016x}.log")
}

pub(super) fn parse_spare_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("spare-")?.strip_suffix(".log")?;
    u64::from_str_radix(digits, 16).ok().filter(|&number| number <= COUNT_MAX)
}

#[derive(Default)]
struct Pool {
    /// File numbers of the spares that are ready for use.
    ready: Vec<u64>,
    /// Spares awaiting removal because they may contain old records.
    discarded: Vec<u64>,
    next_number: u64,
}

/// The spare segment files of one log directory, shared by the log thread and the preallocator.
pub(super) struct SparePool {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    pool: Mutex<Pool>,
}

impl SparePool {
    pub(super) fn new(disk: Arc<dyn Disk>, directory: PathBuf) -> Self {
        Self { disk, directory, pool: Mutex::default() }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().expect("spare pool mutex poisoned")
    }

    pub(super) fn ready_count(&self) -> usize {
        self.pool().ready.len()
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(spare_name(number))
    }

    fn new_number(&self) -> u64 {
        let mut pool = self.pool();
        pool.next_number += 1;
        pool.next_number
    }

    /// Adds a spare found at startup to the pool, or removes it if it has the wrong size.
    pub(super) fn adopt(&self, number: u64, segment_bytes: u64) -> Result<(), LogError> {
        let path = self.path(number);
        let file = self.disk.open(&path).map_err(LogError::io("open", &path))?;
        let file_bytes = file.len().map_err(LogError::io("stat", &path))?;

        let mut pool = self.pool();
        pool.next_number = pool.next_number.max(number);
        if file_bytes == segment_bytes {
            pool.ready.push(number);
            return Ok(());
        }

        drop(pool);
        self.disk.remove(&path).map_err(LogError::io("remove", &path))
    }

    pub(super) fn begin(self: &Arc<Self>, disk: Arc<dyn Disk>, bytes: u64) -> Result<NewSpare, LogError> {
        let number = self.new_number();
        let path = self.path(number);
        let file = disk.create(&path).map_err(LogError::io("create", &path))?;
        Ok(NewSpare { spares: self.clone(), disk, number, file, unwritten: 0..bytes })
    }

    /// Durably creates a segment from a spare, or from a new empty file if no spare is ready.
    pub(super) fn start_segment(&self, header: SegmentHeader) -> Result<Arc<dyn DiskFile>, LogError> {
        assert_eq!(header.version, LAYOUT_VERSION, "only the newest version is written");

        let spare = self.pool().ready.pop();
        let spare_path = self.path(spare.unwrap_or_else(|| self.new_number()));
        let file = match spare {
            Some(_) => self.disk.open(&spare_path).map_err(LogError::io("open", &spare_path))?,
            None => self.disk.create(&spare_path).map_err(LogError::io("create", &spare_path))?,
        };

        // Sync the header before the rename: recovery treats a segment with an invalid header as corrupt.
        file.write_at(0, &header.encode()).map_err(LogError::io("write", &spare_path))?;
        file.sync().map_err(LogError::io("sync", &spare_path))?;

        let path = self.directory.join(segment_name(header.number));
        self.disk.rename(&spare_path, &path).map_err(LogError::io("rename", &spare_path))?;
        self.sync_directory(&*self.disk)?;
        Ok(file)
    }

    /// Durably turns an obsolete segment into a spare.
    pub(super) fn recycle(&self, segment: u64) -> Result<(), LogError> {
        let number = self.new_number();
        let path = self.directory.join(segment_name(segment));
        self.disk.rename(&path, &self.path(number)).map_err(LogError::io("rename", &path))?;
        self.sync_directory(&*self.disk)?;
        // Only now may the file be overwritten: a crash can no longer bring back its old name.
        self.pool().ready.push(number);
        Ok(())
    }

    /// Marks all current spares for removal, so that none of them becomes a segment.
    pub(super) fn discard_all(&self) {
        let Pool { ready, discarded, .. } = &mut *self.pool();
        discarded.append(ready);
    }

    /// Durably removes the discarded spares.
    pub(super) fn remove_discarded(&self, disk: &dyn Disk) -> Result<(), LogError> {
        // The lock is released during each removal, so that the log thread does not wait for it.
        loop {
            let Some(number) = self.pool().discarded.last().copied() else {
                return self.sync_directory(disk);
            };
            let path = self.path(number);
            disk.remove(&path).map_err(LogError::io("remove", &path))?;
            self.pool().discarded.retain(|other| *other != number);
        }
    }

    /// Durably removes an obsolete segment.
    pub(super) fn remove(&self, segment: u64) -> Result<(), LogError> {
        let path = self.directory.join(segment_name(segment));
        self.disk.remove(&path).map_err(LogError::io("remove", &path))?;
        self.sync_directory(&*self.disk)
    }

    fn sync_directory(&self, disk: &dyn Disk) -> Result<(), LogError> {
        disk.sync_dir(&self.directory).map_err(LogError::io("sync", &self.directory))
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
}

/// A spare segment that is being filled with zeros. Dropping it before it is complete removes the file.
pub struct NewSpare {
    spares: Arc<SparePool>,
    disk: Arc<dyn Disk>,
    number: u64,
    file: Arc<dyn DiskFile>,
    unwritten: Range<u64>,
}

impl NewSpare {
    /// Bytes written and synced per step. Small steps avoid delaying log syncs.
    pub const STEP_BYTES: u64 = 512 << 10;

    /// Returns the number of bytes left to write.
    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        self.unwritten.end - self.unwritten.start
    }

    /// Fills the rest of the spare and adds it to the pool.
    pub fn fill(mut self) -> Result<(), LogError> {
        while let Some(unfinished) = self.fill_step()? {
            self = unfinished;
        }
        Ok(())
    }

    /// Fills the next step. Returns `None` once the spare is complete and has been added to the pool.
    pub fn fill_step(mut self) -> Result<Option<NewSpare>, LogError> {
        debug_assert!(self.unwritten.start <= self.unwritten.end, "the spare was filled past its end");

        let path = self.spares.path(self.number);
        let Range { start, end } = self.unwritten.clone();
        let to = end.min(start + Self::STEP_BYTES);

        write_zeros(&*self.file, start, to).map_err(LogError::io("fill", &path))?;
        self.file.sync().map_err(LogError::io("sync", &path))?;
        if to == end {
            self.spares.sync_directory(&*self.disk)?;
            self.spares.pool().ready.push(self.number);
        }

        self.unwritten.start = to;
        Ok((to < end).then_some(self))
    }
}

impl Drop for NewSpare {
    fn drop(&mut self) {
        if !self.unwritten.is_empty() {
            // If removal fails, the next startup removes the file.
            let _ = self.disk.remove(&self.spares.path(self.number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::FaultyDisk;

    /// If incomplete spares were not removed, every attempt on a full disk would leave another file behind.
    #[test]
    fn dropping_incomplete_spare_removes_its_file() {
        let disk = Arc::new(FaultyDisk::new(1));
        let directory = Path::new("/log");
        disk.create_dir(directory).unwrap();

        let pool = Arc::new(SparePool::new(disk.clone(), directory.to_path_buf()));
        let half = pool.begin(disk.clone(), 1 << 20).unwrap().fill_step().unwrap();
        assert!(half.is_some() && pool.ready_count() == 0);

        drop(half);
        assert_eq!(disk.list(directory).unwrap(), Vec::<String>::new());

        pool.begin(disk.clone(), 1 << 20).unwrap().fill().unwrap();
        assert_eq!((disk.list(directory).unwrap().len(), pool.ready_count()), (1, 1));
    }

    #[test]
    fn file_names_round_trip_and_invalid_names_are_rejected() {
        assert_eq!(parse_segment_name(&segment_name(0xabc)), Some(0xabc));
        assert_eq!(parse_spare_name(&spare_name(7)), Some(7));
        for name in ["1.log", "spare-0000000000000007.log", "00000000000000zz.log", "+000000000000007.log"] {
            assert_eq!(parse_segment_name(name), None, "{name}");
        }
    }
}
