//! WAL compaction for a node that is low on disk space.
//!
//! Such a node rejects writes, so its WAL would never reach `snapshot.log_bytes`. It requests a
//! [scrub](super::scrub) instead, which replaces both snapshots and removes old and spare WAL segments. This
//! also works on a follower.

use super::Snapshots;
use std::{fs, io};
use tollgate_cluster::consensus::Consensus;
use tollgate_config::Config;
use tollgate_sys::usage;

/// Minimum reclaimable space that justifies writing two snapshots.
const GAIN_BYTES_MIN: u64 = 1 << 20;

/// Cap on the disk space that snapshots leave for the WAL, which is otherwise a quarter of
/// `limits.disk_free_bytes`.
const LOG_RESERVE_BYTES_MAX: u64 = 256 << 20;

impl Snapshots {
    /// Starts a compaction if disk space is short and the log has grown or the tables have shrunk.
    pub(super) fn compact_if_disk_low(&mut self) {
        let source = &self.source;
        let row_bytes = source.board.row_bytes();
        self.peak_row_bytes = self.peak_row_bytes.max(row_bytes);
        let (scrub, (committed_index, _)) =
            source.replication.read(|consensus| (consensus.scrub(), consensus.committed_and_last_index()));
        if self.has_disk_space(0)
            || scrub.done_index < scrub.wanted_index
            || committed_index <= scrub.done_index
        {
            return;
        }
        let files = fs::read_dir(source.config.data_dir.join("log")).into_iter().flatten().flatten();
        let log_bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        let deleted_bytes = self.peak_row_bytes - row_bytes;
        if log_bytes + 2 * deleted_bytes >= GAIN_BYTES_MIN.max(row_bytes / 100) {
            tracing::warn!(
                log_bytes,
                deleted_bytes,
                "disk space is short: compacting the log and the snapshots"
            );
            source.replication.change(Consensus::request_scrub);
            self.peak_row_bytes = row_bytes;
        }
    }
}

/// Fails a snapshot before it fills the disk, because a failed log write would stop the node.
pub(super) fn check_log_reserve(config: &Config) -> io::Result<()> {
    let free_bytes = usage::disk_free_bytes(&config.data_dir);
    if free_bytes >= LOG_RESERVE_BYTES_MAX.min(config.limits.disk_free_bytes / 4) {
        return Ok(());
    }
    let text =
        format!("the last {free_bytes} free bytes are reserved for the log: delete data or enlarge the disk");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}
