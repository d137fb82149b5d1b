//! Scrubbing, which purges deleted rows from this node's WAL and snapshots. Backups are not affected.
//!
//! The WAL switches to a new segment, and snapshots are taken until both retained ones cover the old
//! segments. Normal truncation then removes those segments, so durability is never reduced.

use super::Snapshots;
use crate::runtime::{directory, executor::Input, log_thread};
use anyhow::{Context, Result};
use std::path::Path;
use tollgate_cluster::consensus::{Consensus, Scrub};

/// Stores the requested and completed scrub indexes, so that a scrub resumes after a restart.
const FILE: &str = "scrub.json";

/// The boundary between the WAL segments to remove and the new ones.
#[derive(Clone, Copy)]
pub(super) struct Seal {
    /// The requested scrub index at the time the WAL was sealed.
    wanted_index: u64,
    segment: u64,
    /// Upper bound of the entry indexes in the old segments.
    last_index: u64,
}

pub(super) fn read(data_dir: &Path) -> Result<Scrub> {
    let path = data_dir.join(FILE);
    let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
    let scrub = path.try_exists()?.then(read).transpose();
    Ok(scrub
        .with_context(|| format!("cannot read {} (it can be deleted)", path.display()))?
        .unwrap_or_default())
}

impl Snapshots {
    /// Advances a pending scrub by one step.
    pub(super) fn scrub(&mut self) -> Result<()> {
        let replication = self.source.replication.clone();
        let (scrub, (committed_index, last_index)) =
            replication.read(|consensus| (consensus.scrub(), consensus.committed_and_last_index()));
        // A scrubbing member needs two snapshots at different log positions. Only the leader can advance the
        // log, so it appends an empty block while any member is scrubbing.
        let is_any_scrubbing = |consensus: &Consensus| {
            consensus.unscrubbed_members(scrub.wanted_index).iter().any(|node| node.is_in_progress)
        };
        if scrub.wanted_index > 0
            && replication.leadership().leader_epoch.is_some()
            && replication.read(is_any_scrubbing)
        {
            self.send_to_owner(0, Input::Advance { partition: 0 })?;
        }
        if scrub.done_index >= scrub.wanted_index || committed_index < scrub.wanted_index {
            return Ok(());
        }
        let seal = match self.seal {
            // A tail that was not committed may have been replaced by a shorter one.
            Some(seal) => Seal { last_index: seal.last_index.min(last_index), ..seal },
            // The log may have grown since `last_index` was read, so do not clamp a new seal to it.
            None => self.seal_log(scrub)?,
        };
        self.seal = Some(seal);
        self.source.spares.remove_discarded()?;
        if self.files.cut_index() < Some(seal.last_index) {
            if committed_index >= seal.last_index && committed_index > self.files.newest_index(0) {
                self.take()?;
            }
        } else if self.source.board.log.lock().stats.first_segment > seal.segment {
            self.save_scrub(Scrub { done_index: seal.wanted_index, ..scrub })?;
            self.seal = None;
            tracing::info!("purged deleted rows from the log and the snapshots");
        }
        Ok(())
    }

    fn seal_log(&self, scrub: Scrub) -> Result<Seal> {
        self.save_scrub(scrub)?;
        let (reply, segment) = crossbeam::channel::bounded(1);
        self.source.replication.send_to_log(log_thread::Request::Seal(reply));
        let segment = segment.recv().context("the log thread has stopped")?;
        let (_, last_index) = self.source.replication.read(Consensus::committed_and_last_index);
        Ok(Seal { wanted_index: scrub.wanted_index, segment, last_index })
    }

    fn save_scrub(&self, scrub: Scrub) -> Result<()> {
        let data_dir = &self.source.config.data_dir;
        directory::write(data_dir, &data_dir.join(FILE), &serde_json::to_string(&scrub)?)?;
        self.source.replication.change(|consensus| consensus.record_scrub(scrub));
        Ok(())
    }
}
