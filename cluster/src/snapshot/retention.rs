//! Snapshot retention and log truncation for a group.
//!
//! The log is truncated only up to the second newest snapshot. If the newest one later proves corrupt, the
//! previous snapshot and the log that follows it still contain all data.

use std::path::Path;

use tollgate_disk::Disk;

use super::{SUFFIX, SnapshotError, UNFINISHED_SUFFIX, file_name, parse_name};
use crate::log::SnapshotMeta;

/// The two newest snapshots of a group that are known to be intact, because they were read back after writing
/// or used for recovery. The snapshot writer holds this state in memory; only the snapshot files are
/// persisted.
#[derive(Debug)]
pub struct RetainedSnapshots {
    group: u32,
    /// Newest first.
    snapshots: Vec<SnapshotMeta>,
}

const RETAINED_MAX: usize = 2;

impl RetainedSnapshots {
    /// Creates the state for a group that was recovered from `snapshot`, if any. Other files do not count as
    /// retained: older ones are unverified, and newer ones are corrupt.
    #[must_use]
    pub fn recovered(group: u32, snapshot: Option<SnapshotMeta>) -> Self {
        Self { group, snapshots: snapshot.into_iter().collect() }
    }

    /// Returns the log index of the newest snapshot.
    #[must_use]
    pub fn newest_index(&self) -> Option<u64> {
        self.snapshots.first().map(|newest| newest.index)
    }

    /// Records a finished snapshot, then removes the group's obsolete and unfinished files. Must not be
    /// called while another snapshot of the group is being written.
    ///
    /// Returns the second newest snapshot, up to which the log may be compacted. Returns `None` if there is
    /// none or its file is missing.
    pub fn finished(
        &mut self,
        disk: &dyn Disk,
        directory: &Path,
        finished: SnapshotMeta,
    ) -> Result<Option<SnapshotMeta>, SnapshotError> {
        // A snapshot at an existing index overwrote that file, so the older files are still needed.
        let replaced = self.snapshots.iter().position(|meta| meta.index == finished.index);
        match replaced {
            Some(position) => self.snapshots[position] = finished,
            None => self.snapshots.push(finished),
        }

        self.snapshots.sort_by_key(|meta| std::cmp::Reverse(meta.index));
        self.snapshots.truncate(RETAINED_MAX);

        let names = disk.list(directory).map_err(SnapshotError::io("list", directory))?;
        let mut removed = false;
        for name in names.iter().filter(|name| self.is_obsolete(name, replaced.is_some())) {
            let path = directory.join(name);
            disk.remove(&path).map_err(SnapshotError::io("remove", &path))?;
            removed = true;
        }

        if removed {
            disk.sync_dir(directory).map_err(SnapshotError::io("sync", directory))?;
        }

        // Without its file, the previous snapshot is no fallback, so the log must not be compacted to it.
        let previous = self.snapshots.get(1);
        Ok(previous.filter(|previous| names.contains(&file_name(self.group, previous.index))).cloned())
    }

    /// Makes `newest` the only retained snapshot, and removes the group's other files.
    pub fn retain_only(
        &mut self,
        disk: &dyn Disk,
        directory: &Path,
        newest: SnapshotMeta,
    ) -> Result<(), SnapshotError> {
        self.snapshots.clear();
        self.finished(disk, directory, newest).map(drop)
    }

    /// Returns whether a file belongs to this group and can be removed. With `keep_finished`, only unfinished
    /// files qualify.
    fn is_obsolete(&self, name: &str, keep_finished: bool) -> bool {
        if let Some((group, _)) = parse_name(name, UNFINISHED_SUFFIX) {
            return group == self.group;
        }

        parse_name(name, SUFFIX).is_some_and(|(group, index)| {
            let is_retained = self.snapshots.iter().any(|meta| meta.index == index);
            group == self.group && !is_retained && !keep_finished
        })
    }
}
