//! Exceptions to the normal truncation of the WAL: a corrupt segment leaves early, and entries stay until
//! continuous backup has copied them.

use super::Snapshots;
use crate::runtime::log_thread;
use std::time::{Duration, Instant};
use tollgate_sys::clock;

/// Interval between attempts to truncate the WAL past a corrupt segment.
const REPLACE_RETRY: Duration = Duration::from_secs(30);

/// Time for which truncation waits for the backup even if space is short.
const BACKUP_GRACE: Duration = Duration::from_secs(15);

/// Maximum growth of the WAL beyond its normal size while it waits for the backup. Recovery reads all of it.
const BACKUP_BACKLOG_BYTES_MAX: u64 = 4 << 30;

#[derive(Default)]
pub(super) struct LogRetention {
    /// The corrupt segment and the time of the last attempt to replace it.
    replaced: Option<(u64, Instant)>,
    /// The commit index and the time at which truncation began to wait for the backup.
    awaited: Option<(u64, Instant)>,
}

impl Snapshots {
    /// Makes a corrupt WAL segment obsolete while its changes are still in memory.
    pub(super) fn replace_corrupt_log(&mut self) {
        let Some(segment) = self.source.board.scrub.lock().log_segment else { return };
        let is_recent = |(number, at): (u64, Instant)| number == segment && at.elapsed() < REPLACE_RETRY;
        if self.log_retention.replaced.is_some_and(is_recent) {
            return;
        }

        // The open segment can be removed only after the WAL has moved on to a new one.
        let (reply, sealed) = crossbeam::channel::bounded(1);
        self.source.replication.send_to_log(log_thread::Request::Seal(reply));

        // With an entry in the new segment, neither recovery nor the backup needs the old one.
        if sealed.recv_timeout(REPLACE_RETRY).is_ok()
            && self.source.executors.advance(0).is_ok()
            && self.take().is_ok()
        {
            self.drop_previous_snapshots(0..self.source.config.partitions);
        }
        self.log_retention.replaced = Some((segment, clock::now()));
    }

    /// Retains the entries that the backup lacks, unless it is stalled and they endanger the node.
    pub(super) fn retain_log_for_backup(&mut self) {
        let source = &self.source;

        // The first backup of a restored copy starts from its snapshots, so it needs none of the earlier log.
        let awaits_promotion = source.board.supervisor.awaits_promotion();
        if source.config.backup.to.is_none() || awaits_promotion {
            // Members that are configured for a backup must not wait for this leader.
            let may_be_awaited = source.config.cluster.is_enabled() || awaits_promotion;
            if may_be_awaited && source.replication.leadership().is_serving {
                source.replication.change(|consensus| consensus.record_backup(consensus.delivered_index()));
            }
            return;
        }

        let log_bytes = source.board.log.lock().stats.bytes;
        let normal_bytes = source.config.snapshot.log_bytes.saturating_mul(2);
        let is_too_large = log_bytes > source.space.available_bytes()
            || log_bytes.saturating_sub(normal_bytes) > BACKUP_BACKLOG_BYTES_MAX;

        let awaited = &mut self.log_retention.awaited;
        source.replication.change(|consensus| {
            awaited.take_if(|(index, _)| *index <= consensus.backup_index());
            if consensus.awaits_backup() {
                awaited.get_or_insert((consensus.committed_and_last_index().0, clock::now()));
            }

            let gives_up = is_too_large && awaited.is_some_and(|(_, since)| since.elapsed() >= BACKUP_GRACE);
            if gives_up && consensus.awaits_backup() {
                tracing::error!(
                    log_bytes,
                    "the log is too large to retain for the stalled backup, which may now have a gap"
                );
            }
            consensus.retain_log_for_backup(!gives_up);
        });
    }
}
