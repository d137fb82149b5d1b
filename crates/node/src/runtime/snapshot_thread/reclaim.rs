//! Snapshots whose purpose is to free disk space.
//!
//! WAL segments and data files are removed only once no retained snapshot needs them. A node that is idle or
//! rejects writes has no other reason to take one.

use super::Snapshots;
use crate::runtime::log_thread;
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    time::{Duration, Instant},
};
use tollgate_cluster::{consensus::Consensus, snapshot};
use tollgate_disk::DataFile;
use tollgate_engine::call::PartitionId;
use tollgate_sys::clock;

/// Minimum reclaimable space that justifies a snapshot, unless the disk is low.
const GAIN_BYTES_MIN: u64 = 1 << 20;

/// Time without a snapshot after which an idle node releases a large share of its data files.
const IDLE_DELAY: Duration = Duration::from_secs(3);

/// The same for a node with writes, whose regular snapshots usually suffice.
const BUSY_DELAY: Duration = Duration::from_secs(20);

/// Time without a snapshot after which even a small share is released.
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// Minimum pause between the snapshots of a node whose disk is low.
const SHORTAGE_DELAY: Duration = Duration::from_secs(1);

/// The inputs to the decision whether a snapshot would free space.
pub(super) struct ReclaimState {
    /// The total size of replaced data files at the start of each of the last two snapshots, oldest first.
    replaced_bytes: [u64; 2],
    /// The size of the largest snapshot file.
    file_bytes_max: u64,
    /// The end and the duration of the last snapshot.
    finished: Instant,
    duration: Duration,
    /// Whether a snapshot has succeeded since the disk became low.
    has_compacted: bool,
    /// The peak size of all rows since a full follower was last offered smaller snapshots.
    peak_row_bytes: u64,
}

impl ReclaimState {
    pub(super) fn new() -> ReclaimState {
        ReclaimState {
            replaced_bytes: [0; 2],
            file_bytes_max: 0,
            finished: clock::now(),
            duration: Duration::ZERO,
            has_compacted: false,
            peak_row_bytes: 0,
        }
    }

    /// Records a successful snapshot, given the time and the total size of replaced files at its start.
    pub(super) fn record_snapshot(&mut self, started: Instant, replaced_bytes: u64) {
        self.replaced_bytes = [self.replaced_bytes[1], replaced_bytes];
        self.finished = clock::now();
        self.duration = started.elapsed();
    }
}

impl Snapshots {
    pub(super) fn is_disk_low(&self) -> bool {
        self.source.space.available_bytes() == 0
    }

    /// Returns whether maintenance should wait, because a corrupt file may keep it from making progress.
    pub(super) fn is_maintenance_paused(&self) -> bool {
        self.reclaim.finished.elapsed() < BUSY_DELAY
            && !self.source.board.scrub.lock().partitions().is_empty()
    }

    /// Updates the space budget after the snapshot files have changed.
    pub(super) fn measure_snapshot_files(&mut self) {
        let entries = fs::read_dir(&self.files.directory.path).into_iter().flatten().flatten();
        let sizes = entries.filter_map(|entry| {
            snapshot::parse_file_name(entry.file_name().to_str()?)?;
            Some(entry.metadata().ok()?.len())
        });
        self.reclaim.file_bytes_max = sizes.max().unwrap_or(0);
        self.estimate_next_snapshot();
    }

    /// A snapshot stores the changes in the WAL once more, and replaces one partition's file at a time.
    fn estimate_next_snapshot(&self) {
        self.source.space.set_snapshot_bytes(self.uncovered_bytes() + self.reclaim.file_bytes_max);
    }

    /// Frees disk space if the disk is low or the gain is worthwhile.
    pub(super) fn reclaim_space(&mut self) {
        self.estimate_next_snapshot();
        self.source.space.refill_reserve();
        if self.is_disk_low() {
            self.relieve_shortage();
            return;
        }

        self.reclaim.has_compacted = false;
        self.relieve_full_follower();
        if !self.may_retry() || !(self.is_log_too_large_for_disk() || self.has_files_to_release()) {
            return;
        }

        // A follower cannot advance the log, so its snapshot would not displace the previous one.
        let can_advance =
            self.has_new_entries() || self.source.replication.leadership().leader_epoch.is_some();
        if self.take().is_ok() && !can_advance {
            self.drop_previous_snapshots(0..self.source.config.partitions);
        }
    }

    /// Takes snapshots once the data has shrunk, because a full follower can catch up only from those.
    fn relieve_full_follower(&mut self) {
        if !self.source.replication.read(Consensus::has_full_follower) {
            self.reclaim.peak_row_bytes = 0;
            return;
        }

        let bytes = self.source.board.row_bytes() + self.source.board.sum_tables(|table| table.disk_bytes);
        self.reclaim.peak_row_bytes = self.reclaim.peak_row_bytes.max(bytes);
        let has_shrunk = self.reclaim.peak_row_bytes - bytes > GAIN_BYTES_MIN.max(bytes / 8);
        let has_paused = self.reclaim.finished.elapsed() >= IDLE_DELAY.max(4 * self.reclaim.duration);

        // The second snapshot truncates the log, which makes Raft offer it.
        if has_shrunk && has_paused && self.may_retry() && self.take().and_then(|_| self.take()).is_ok() {
            self.reclaim.peak_row_bytes = bytes;
        }
    }

    /// Returns whether a later snapshot could make the node reject writes while it is being written.
    fn is_log_too_large_for_disk(&self) -> bool {
        self.uncovered_bytes() > GAIN_BYTES_MIN.max(self.source.space.headroom_bytes() / 2)
    }

    /// Returns whether enough data files are expired, replaced or part of dropped tables.
    fn has_files_to_release(&self) -> bool {
        let tier = &self.files.directory.tier;
        let file_bytes = self.source.board.disk_tier.lock().bytes;
        let live_bytes = self.source.board.sum_tables(|table| table.disk_bytes);
        let expired_bytes = self.memory.expired_bytes();
        let expired_share = expired_bytes as f64 / (live_bytes + expired_bytes).max(1) as f64;
        let gain_bytes = (file_bytes as f64 * expired_share) as u64
            + tier.dropped_bytes()
            + (tier.replaced_bytes() - self.reclaim.replaced_bytes[0]);

        let cost_bytes = self.reclaim.file_bytes_max * u64::from(self.source.config.partitions);
        let is_corrupt = !self.source.board.scrub.lock().partitions().is_empty();
        let delay = if is_corrupt || gain_bytes <= (file_bytes / 8).max(4 * cost_bytes) {
            DELAY_MAX
        } else if self.memory.is_idle() {
            IDLE_DELAY
        } else {
            BUSY_DELAY
        };

        gain_bytes > GAIN_BYTES_MIN && self.reclaim.finished.elapsed() >= delay
    }

    fn relieve_shortage(&mut self) {
        // These steps need no space, and provide some for the snapshot.
        self.drop_previous_snapshots(0..self.source.config.partitions);
        if let Err(error) = self.source.spares.remove_all() {
            tracing::warn!("cannot remove spare log segments: {error}");
        }

        self.source.space.refill_reserve();
        self.resume_stuck_log();

        // Writes are rejected, so any new entry is likely to be a deletion or a cutoff.
        let state = &self.reclaim;
        let may_gain = !state.has_compacted
            || self.has_new_entries()
            || self.files.directory.tier.replaced_bytes() > state.replaced_bytes[1];
        let has_paused = state.finished.elapsed() >= SHORTAGE_DELAY.max(state.duration);
        if may_gain && has_paused && self.may_retry() && self.take().is_ok() {
            let is_first = !std::mem::replace(&mut self.reclaim.has_compacted, true);
            self.drop_previous_snapshots(0..self.source.config.partitions);

            self.source.space.refill_reserve();

            // The open segment can be removed only after the WAL has moved on to a new one. That draws on the
            // reserve, while another program may take the space of the old one.
            if is_first || self.source.board.log.lock().stats.bytes > GAIN_BYTES_MIN / 2 {
                let (reply, _) = crossbeam::channel::bounded(1);
                self.source.replication.send_to_log(log_thread::Request::Seal(reply));
            }
        }
    }

    /// Discards one partition if the WAL has used up the reserve, and the other members are healthy. The node
    /// could otherwise neither vote nor learn that the data has shrunk.
    fn resume_stuck_log(&mut self) {
        let is_stuck = |consensus: &Consensus| consensus.is_log_stuck() && consensus.may_discard_partitions();

        // If the first partition did not help, another program is taking the space.
        if self.source.space.is_shared_reserve_depleted()
            && self.source.replication.read(is_stuck)
            && self.source.board.failed_partitions().is_empty()
        {
            for partition in 0..self.source.config.partitions {
                match self.discard(partition, &[]) {
                    Ok(()) => return,
                    Err(error) => tracing::debug!(partition, "cannot discard data files: {error:#}"),
                }
            }
        }
    }

    /// Frees the space of a partition's data files, except for `needed`, so that the leader's snapshot fits.
    /// Until that arrives, the partition is like a corrupt one, also after a restart.
    pub(super) fn discard(&mut self, id: PartitionId, needed: &[DataFile]) -> Result<()> {
        let tier = self.files.directory.tier.clone();
        let mut files = tier.files_of(&self.files.directory.newest_name(id)?)?;
        files.retain(|file| !needed.contains(file));
        ensure!(!files.is_empty(), "partition {id} has no outdated data files");
        ensure!(
            self.source.replication.read(Consensus::may_discard_partitions),
            "the local copy of partition {id} is still needed"
        );
        self.drop_previous_snapshots([id]);

        let directory = fs::File::open(&tier.files.directory)?;
        let _lock =
            tollgate_disk::FileLock::exclusive(directory).context("a backup is reading the data files")?;
        tracing::warn!(partition = id, "discarding outdated data files to make space for the leader's");

        let board = self.source.board.clone();
        let (reply, failed) = crossbeam::channel::bounded(1);
        self.source.executors.visit(id, move |partition| {
            partition.fail();
            board.publish(partition, true);
            let _ = reply.send(());
        })?;
        failed.recv().context("the node is shutting down")?;
        tier.set_trees(id, Default::default());

        // The store has the files open, so removing them would free nothing. A hard link may be a backup.
        for path in files.iter().map(|file| tier.files.path(id.into(), file.id)) {
            if fs::metadata(&path).is_ok_and(|metadata| metadata.nlink() == 1) {
                tier.files.disk.open(&path)?.set_len(0)?;
            }
        }

        self.source.space.refill_reserve();
        Ok(())
    }

    /// Retains only the newest snapshots of `partitions`, and the data files and log entries that they need.
    pub(super) fn drop_previous_snapshots(&mut self, partitions: impl IntoIterator<Item = PartitionId>) {
        // The previous snapshot may be the only way to recover from a corrupt file.
        let corrupt = self.source.board.scrub.lock().partitions();
        for partition in partitions.into_iter().filter(|partition| !corrupt.contains(partition)) {
            if let Err(error) = self.files.drop_previous(partition) {
                tracing::warn!(partition, "cannot remove the previous snapshot: {error:#}");
            }
        }

        self.collect_garbage();
        self.source.replication.change(|consensus| self.files.report(consensus));
    }
}
