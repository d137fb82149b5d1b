//! Rebuilding of a corrupt or failed partition on a running member.
//!
//! Like crash recovery, a rebuild loads a snapshot and replays the local WAL on top. The result replaces
//! the partition at the same log position, so the member keeps its log and its vote. A leader suspends calls
//! only for the final swap.

use super::{CHECK_INTERVAL, Snapshots};
use crate::runtime::{
    executors::READ_SNAPSHOT_TIMEOUT, recover::Spiller, replication::Replication,
    snapshot_files::CorruptFiles,
};
use anyhow::{Context, Result, ensure};
use std::{path::Path, sync::Arc};
use tollgate_cluster::{consensus::Consensus, replica::FOUNDING_INDEX};
use tollgate_engine::{
    call::PartitionId,
    engine::Freshness,
    partition::{Partition, PartitionState},
    round,
};
use tollgate_storage::{Store, tier::DiskError};
use tollgate_sys::clock;

/// Number of WAL replays before the partition is locked. Each applies what arrived during the previous one.
const UNLOCKED_PASSES: usize = 4;

impl Snapshots {
    /// Rebuilds a partition from another node's snapshot `file`, or else from its own latest snapshot.
    pub(super) fn rebuild(&mut self, id: PartitionId, file: Option<&Path>) -> Result<()> {
        let tier = self.files.directory.tier.clone();
        let trees = tier.trees_of(id);
        if let Err(error) = self.replace_partition(id, file) {
            tier.set_trees(id, trees);
            return Err(error);
        }

        if file.is_some() {
            self.source.board.scrub.lock().record_repair(id);
            self.unsaved_repairs.insert(id);
            self.save_repairs();
        }

        Ok(())
    }

    /// Replaces the snapshots of repaired partitions, which still list the corrupt files.
    pub(super) fn save_repairs(&mut self) {
        for id in self.unsaved_repairs.clone() {
            if let Err(error) = self.take_one(id) {
                tracing::warn!(partition = id, "cannot take a snapshot of a repaired partition: {error:#}");
                continue;
            }

            self.unsaved_repairs.remove(&id);
            self.drop_previous_snapshots([id]);
        }
    }

    fn replace_partition(&mut self, id: PartitionId, file: Option<&Path>) -> Result<()> {
        let state = match file {
            Some(file) => {
                self.repeat_purge(file)?;
                self.files.directory.load_received(id, file)?
            }
            None => match self.files.directory.newest_usable(id, CorruptFiles::Avoid, &mut 0)? {
                Some((state, _)) => state,
                None => PartitionState::empty(Store::new(Arc::default())),
            },
        };

        let mut replay = Replay {
            partition: Partition::new(id, state),
            partitions: self.source.config.partitions,
            replication: self.source.replication.clone(),
        };
        let tier = self.files.directory.tier.clone();
        let mut spiller = Spiller::new(&tier, replay.partitions);
        let mut flushed_at = clock::now();
        for _ in 0..UNLOCKED_PASSES {
            let index = replay.replication.read(Consensus::delivered_index);
            while replay.partition.applied_index() < index {
                ensure!(!self.stop.is_stopped(), "the node is shutting down");
                let bytes = replay.step(index)?;
                spiller.count(&mut replay.partition, bytes);

                if flushed_at.elapsed() >= CHECK_INTERVAL {
                    self.flush_others(id);
                    flushed_at = clock::now();
                }
            }
        }

        self.source.replication.change(|consensus| consensus.set_replacing_partition(true));
        let outcome = self.swap(replay);
        self.source.replication.change(|consensus| consensus.set_replacing_partition(false));
        outcome
    }

    fn swap(&self, replay: Replay) -> Result<()> {
        let board = self.source.board.clone();
        let (reply, outcome) = crossbeam::channel::bounded(1);
        self.source.executors.visit(replay.partition.id, move |partition| {
            let replaced = replay.replace(partition);
            board.publish(partition, true);
            let _ = reply.send(replaced);
        })?;
        outcome.recv().context("the partition was not replaced")?
    }

    /// Keeps the other partitions within the memory budget during a long replay.
    fn flush_others(&mut self, rebuilt: PartitionId) {
        self.balance_memory();
        if self.memory.is_short {
            for id in (0..self.source.config.partitions).filter(|&id| id != rebuilt) {
                // The next regular snapshot reports any failure.
                let _ = self.take_one(id);
            }
        }
    }

    /// Takes a snapshot of one partition.
    pub(super) fn take_one(&mut self, id: PartitionId) -> Result<()> {
        let view = self.source.executors.freeze(id, Freshness::Local, READ_SNAPSHOT_TIMEOUT)?;
        self.write_one(view).map(drop)
    }
}

/// A new copy of a partition that is catching up with the WAL.
struct Replay {
    partition: Partition,
    partitions: u16,
    replication: Replication,
}

impl Replay {
    /// Applies some of the entries up to `last_index`, and returns the size of the partition's blocks.
    fn step(&mut self, last_index: u64) -> Result<u64> {
        let first_index = self.partition.applied_index().max(FOUNDING_INDEX) + 1;
        let entries = self.replication.read(|consensus| consensus.read_log(first_index, last_index));
        let entries = entries.with_context(|| format!("cannot read entry {first_index} from the log"))?;

        let mut bytes = 0;
        for (position, data) in entries {
            let mut block = None;
            if !data.is_empty() {
                let parts = round::decode(&data, self.partitions)?;
                block =
                    parts.into_iter().find(|part| part.partition == self.partition.id).map(|part| part.block);
            }

            DiskError::catch(|| self.partition.apply(position, block.as_ref()))??;
            bytes += block.map_or(0, |block| block.len() as u64);
        }

        Ok(bytes)
    }

    /// Catches up with `current` and replaces it.
    fn replace(mut self, current: &mut Partition) -> Result<()> {
        let index = current.applied_index();
        ensure!(!current.is_serving(), "the partition is still serving calls");
        ensure!(self.partition.applied_index() <= index, "the snapshot is ahead of this node's log");

        while self.partition.applied_index() < index {
            self.step(index)?;
        }

        current.replace(self.partition, self.partitions);
        Ok(())
    }
}
