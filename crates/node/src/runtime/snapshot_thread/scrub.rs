//! Has deleted rows leave this node's disk. The log goes on in a new file, snapshots are taken until both
//! that are kept stand behind the old files, and those go as they always do, so safety never suffers.
//!
//! It never knows: which rows were deleted, backups.

use super::Snapshots;
use crate::runtime::{directory, executor::Input, log_thread};
use anyhow::{Context, Result};
use std::path::Path;
use tollgate_cluster::consensus::{Consensus, Scrub};

/// Keeps the wish as well, so that a scrub goes on after a restart.
const FILE: &str = "scrub.json";

/// Where the old files of the log end.
#[derive(Clone, Copy)]
pub(super) struct Seal {
    /// What was wanted then.
    wanted_index: u64,
    segment: u64,
    /// No entry in them is later.
    last_index: u64,
}

pub(super) fn read(data_dir: &Path) -> Result<Scrub> {
    let path = data_dir.join(FILE);
    let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
    let scrub = path.try_exists()?.then(read).transpose();
    Ok(scrub.with_context(|| format!("{}, which may be removed", path.display()))?.unwrap_or_default())
}

impl Snapshots {
    /// Takes the next step, if there is one to take.
    pub(super) fn scrub(&mut self) -> Result<()> {
        let replication = self.source.replication.clone();
        let (scrub, (committed_index, last_index)) = replication.read(|now| (now.scrub(), now.log_ends()));
        // A second snapshot needs a later entry, and only the leader can make one.
        let is_awaited =
            |now: &Consensus| now.scrub_debtors(scrub.wanted_index).iter().any(|debtor| debtor.is_at_work);
        if scrub.wanted_index > 0 && replication.leadership().tenure.is_some() && replication.read(is_awaited)
        {
            self.tell_owner(0, Input::Advance { partition: 0 })?;
        }
        if scrub.done_index >= scrub.wanted_index || committed_index < scrub.wanted_index {
            return Ok(());
        }
        let seal = match self.seal {
            // A tail that was not committed may have been replaced by a shorter one.
            Some(seal) => Seal { last_index: seal.last_index.min(last_index), ..seal },
            // The log may have grown since its end was read above, so that end must not shorten a new seal.
            None => self.seal_log(scrub)?,
        };
        self.seal = Some(seal);
        self.source.spares.remove_discarded()?;
        if self.files.cut_index() < Some(seal.last_index) {
            if committed_index >= seal.last_index && committed_index > self.files.newest_index(0) {
                self.take()?;
            }
        } else if self.source.board.log.lock().stats.first_segment > seal.segment {
            self.keep_scrub(Scrub { done_index: seal.wanted_index, ..scrub })?;
            self.seal = None;
            tracing::info!("deleted rows have left the log and the snapshots");
        }
        Ok(())
    }

    fn seal_log(&self, scrub: Scrub) -> Result<Seal> {
        self.keep_scrub(scrub)?;
        let (answer, segment) = crossbeam::channel::bounded(1);
        self.source.replication.ask_log(log_thread::Request::Seal(answer));
        let segment = segment.recv().context("the log thread is gone")?;
        let (_, last_index) = self.source.replication.read(Consensus::log_ends);
        Ok(Seal { wanted_index: scrub.wanted_index, segment, last_index })
    }

    fn keep_scrub(&self, scrub: Scrub) -> Result<()> {
        let data_dir = &self.source.config.data_dir;
        directory::write(data_dir, &data_dir.join(FILE), &serde_json::to_string(&scrub)?)?;
        self.source.replication.change(|consensus| consensus.note_scrub(scrub));
        Ok(())
    }
}
