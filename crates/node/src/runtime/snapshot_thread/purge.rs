//! The purge, which removes deleted rows from this node's WAL and snapshots. Backups are not affected.
//!
//! The WAL switches to a new segment, and snapshots are taken until both retained ones cover the old
//! segments. Normal truncation then removes those segments, so durability is never reduced.
//!
//! By then, the deletions have been flushed to the disk tier. Its trees are purged, and snapshots are taken
//! until none lists a replaced data file.

use super::Snapshots;
use crate::runtime::{directory, disk_tier::compactor, log_thread};
use anyhow::{Context, Result};
use crossbeam::channel::Receiver;
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};
use tollgate_cluster::{
    consensus::{Consensus, PurgeProgress},
    snapshot,
};

/// Stores the requested and completed purge indexes, so that a purge resumes after a restart.
const FILE: &str = "purge.json";

/// The boundary between the WAL segments to remove and the new ones.
#[derive(Clone, Copy)]
pub(super) struct Seal {
    /// The requested purge index at the time the WAL was sealed.
    wanted_index: u64,
    segment: u64,
    /// Upper bound of the entry indexes in the old segments.
    last_index: u64,
}

/// The stage of a purge in the disk tier.
pub(super) enum Stage {
    Merging(Receiver<io::Result<BTreeSet<PathBuf>>>),
    /// Waiting for the removal of `files`, which snapshots up to `last_index` may list.
    Removing {
        files: BTreeSet<PathBuf>,
        last_index: u64,
    },
}

pub(super) fn read(data_dir: &Path) -> Result<PurgeProgress> {
    let path = data_dir.join(FILE);
    if !path.try_exists()? {
        return Ok(PurgeProgress::default());
    }

    let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
    read().with_context(|| format!("cannot read {} (it can be deleted)", path.display()))
}

impl Snapshots {
    /// Advances a pending purge by one step.
    pub(super) fn purge(&mut self) -> Result<()> {
        let replication = self.source.replication.clone();
        let (purge, (committed_index, last_index)) =
            replication.read(|consensus| (consensus.purge(), consensus.committed_and_last_index()));

        // A purging member needs two snapshots at different log positions. Only the leader can advance the
        // log, so it appends an empty block while any member is purging.
        let is_any_purging = |consensus: &Consensus| {
            consensus.unpurged_members(purge.wanted_index).iter().any(|node| node.is_in_progress)
        };
        if purge.wanted_index > 0
            && replication.leadership().leader_epoch.is_some()
            && replication.read(is_any_purging)
        {
            self.source.executors.advance(0)?;
        }

        if purge.done_index >= purge.wanted_index || committed_index < purge.wanted_index {
            return Ok(());
        }

        let seal = match self.seal {
            // A tail that was not committed may have been replaced by a shorter one.
            Some(seal) => Seal { last_index: seal.last_index.min(last_index), ..seal },
            // The log may have grown since `last_index` was read, so do not clamp a new seal to it.
            None => self.seal_log(purge)?,
        };

        self.seal = Some(seal);
        self.source.spares.remove_discarded()?;

        // The old segments can go only once the older of the two retained snapshots covers them.
        if self.files.cut_index() < Some(seal.last_index) {
            if committed_index >= seal.last_index && self.has_new_entries() {
                self.take()?;
            }
        } else if self.source.board.log.lock().stats.first_segment > seal.segment
            && self.purge_data_files()?
        {
            // A request that arrived after sealing is not covered, and starts another purge.
            self.save_purge(PurgeProgress { done_index: seal.wanted_index, ..purge })?;
            self.seal = None;
            self.purge_stage = None;
            tracing::info!("purged deleted rows from the log and the snapshots");
        }

        Ok(())
    }

    /// Advances the purge of the disk tier by one step, and returns whether it is complete.
    fn purge_data_files(&mut self) -> Result<bool> {
        let tier = self.files.directory.tier.clone();
        match &self.purge_stage {
            None if tier.stats().files == 0 && tier.obsolete_files()?.is_empty() => return Ok(true),
            None => {
                let (reply, outcome) = crossbeam::channel::bounded(1);
                let sent = self.compactor.send(compactor::Request::Purge(reply));
                sent.ok().context("the compaction thread has stopped")?;
                self.purge_stage = Some(Stage::Merging(outcome));
            }
            Some(Stage::Merging(outcome)) => {
                let Ok(outcome) = outcome.try_recv() else { return Ok(false) };
                self.purge_stage = None;
                let replaced = outcome.inspect_err(|_| {
                    // Start over, so that the next attempt includes the rows that are deleted meanwhile.
                    self.seal = None;
                    self.source.board.snapshots.lock().failed += 1;
                })?;

                // The files of an unfinished transfer may contain deleted rows too.
                tier.incoming.lock().clear();
                let newest = (0..self.source.config.partitions).map(|id| self.files.newest_index(id));
                let last_index = newest.max().unwrap_or(0);

                // Each thread sees the unfinished files of the other as obsolete.
                let files = &replaced & &tier.obsolete_files()?;
                self.purge_stage = Some(Stage::Removing { files, last_index });
            }
            // A store that did not install its flush continues from trees that the purge did not see.
            Some(Stage::Removing { .. }) if tier.unpurged_tree(tollgate_lsm::Purge::All).is_some() => {
                self.purge_stage = None
            }
            Some(Stage::Removing { files, .. }) if files.is_disjoint(&tier.obsolete_files()?) => {
                // The removed files must not reappear after a crash.
                tier.files.disk.sync_dir(&tier.files.directory)?;
                return Ok(true);
            }
            Some(Stage::Removing { last_index, .. }) => {
                if self.files.cut_index() <= Some(*last_index) && self.has_new_entries() {
                    self.take()?;
                }
            }
        }

        Ok(false)
    }

    /// Prepares for adopting the snapshot `file`, whose data files the sender may not have purged yet. If
    /// this node has finished a purge that others are still running, it requests another one.
    pub(super) fn repeat_purge(&mut self, file: &Path) -> Result<()> {
        self.purge_stage = None;
        let purge = self.source.replication.read(Consensus::purge);
        let others = self.source.replication.read(|consensus| consensus.unpurged_members(purge.done_index));
        if purge.done_index >= purge.wanted_index
            && others.iter().any(|member| member.is_in_progress)
            && !snapshot::read_header(&*self.files.directory.disk.open(file)?)?.files.is_empty()
        {
            self.save_purge(PurgeProgress { wanted_index: purge.done_index + 1, ..purge })?;
        }

        Ok(())
    }

    fn seal_log(&self, purge: PurgeProgress) -> Result<Seal> {
        // Record the request first, so that the purge resumes after a crash.
        self.save_purge(purge)?;
        let (reply, segment) = crossbeam::channel::bounded(1);
        self.source.replication.send_to_log(log_thread::Request::Seal(reply));

        let segment =
            segment.recv_timeout(super::READ_SNAPSHOT_TIMEOUT).context("the log is stalled or stopped")?;
        // Read the index after sealing, so that it covers every entry in the old segments.
        let (_, last_index) = self.source.replication.read(Consensus::committed_and_last_index);
        Ok(Seal { wanted_index: purge.wanted_index, segment, last_index })
    }

    fn save_purge(&self, purge: PurgeProgress) -> Result<()> {
        let data_dir = &self.source.config.data_dir;
        directory::write(data_dir, &data_dir.join(FILE), &serde_json::to_string(&purge)?)?;
        self.source.replication.change(|consensus| consensus.record_purge(purge));
        Ok(())
    }
}
