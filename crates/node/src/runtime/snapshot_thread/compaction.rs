//! Reclaiming disk space from the WAL and from replaced data files.
//!
//! A node that is low on space rejects writes, so its WAL would never reach `snapshot.log_bytes`. It requests
//! a [purge](super::purge) instead, which replaces both snapshots and removes old and spare WAL segments.
//! This also works on a follower.

use super::Snapshots;
use std::{fs, io, time::Duration};
use tollgate_cluster::consensus::Consensus;
use tollgate_config::Config;
use tollgate_sys::usage;

/// Minimum reclaimable space that justifies writing two snapshots.
const GAIN_BYTES_MIN: u64 = 1 << 20;

/// Cap on the disk space that snapshots leave for the WAL, which is otherwise a quarter of
/// `limits.disk_free_bytes`.
const LOG_RESERVE_BYTES_MAX: u64 = 256 << 20;

/// Time without a snapshot after which one is taken only to release data files.
const RECLAIM_DELAY: Duration = Duration::from_secs(3);

impl Snapshots {
    /// Returns whether compactions have replaced enough data files to justify a snapshot. The files remain
    /// until neither retained snapshot lists them, and an idle node has no other reason to take one.
    pub(super) fn has_space_to_reclaim(&self) -> bool {
        let stats = *self.source.board.disk_tier.lock();
        let snapshot_bytes = self.last.map_or(0, |(bytes, _)| bytes);
        let is_recent = self.last.is_some_and(|(_, at)| at.elapsed() < RECLAIM_DELAY);
        let replaced_bytes = self.files.directory.tier.replaced_bytes() - self.replaced_bytes[0];

        !is_recent
            && self.memory.is_idle()
            && replaced_bytes > GAIN_BYTES_MIN.max(stats.bytes / 8).max(4 * snapshot_bytes)
            && (self.source.replication.leadership().leader_epoch.is_some() || self.has_new_entries())
    }

    /// Starts a compaction if disk space is short and the log has grown or the tables have shrunk.
    pub(super) fn compact_if_disk_low(&mut self) {
        let source = &self.source;
        let row_bytes = source.board.row_bytes() + source.board.sum_tables(|table| table.disk_bytes);
        self.peak_row_bytes = self.peak_row_bytes.max(row_bytes);

        let (purge, (committed_index, _)) =
            source.replication.read(|consensus| (consensus.purge(), consensus.committed_and_last_index()));
        // Another purge gains nothing while one is running, or if nothing has committed since the last.
        if self.has_disk_space(0)
            || purge.done_index < purge.wanted_index
            || committed_index <= purge.done_index
        {
            return;
        }

        let files = fs::read_dir(source.config.data_dir.join("log")).into_iter().flatten().flatten();
        let log_bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        let deleted_bytes = self.peak_row_bytes - row_bytes;
        // Deleted rows count twice, because both retained snapshots contain them.
        if log_bytes + 2 * deleted_bytes >= GAIN_BYTES_MIN.max(source.board.row_bytes() / 100) {
            tracing::warn!(
                log_bytes,
                deleted_bytes,
                "disk space is short: compacting the log and the snapshots"
            );
            source.replication.change(Consensus::request_purge);
            self.peak_row_bytes = row_bytes;
        }
    }
}

/// Returns the disk space that only the WAL may use, given `limits.disk_free_bytes`.
pub(in crate::runtime) fn log_reserve_bytes(disk_free_bytes: u64) -> u64 {
    LOG_RESERVE_BYTES_MAX.min(disk_free_bytes / 4)
}

/// Fails a snapshot before it fills the disk, because a failed log write would stop the node.
pub(super) fn check_log_reserve(config: &Config) -> io::Result<()> {
    let free_bytes = usage::disk_free_bytes(&config.data_dir);
    if free_bytes >= log_reserve_bytes(config.limits.disk_free_bytes) {
        return Ok(());
    }

    let text =
        format!("the last {free_bytes} free bytes are reserved for the log: delete data or enlarge the disk");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}
