//! From what is on disk to partitions that are up to date: the newest snapshot of each that is whole, then
//! the log behind it. The partitions are independent, so each is recovered on a thread of its own.

use super::{
    recovery_progress::RecoveryProgress,
    snapshot_files::{SnapshotDirectory, SnapshotFiles},
};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::sync::Arc;
use tollgate_cluster::{
    log::{RecoveredGroup, SnapshotMeta},
    replica::{self, Position},
    snapshot::SnapshotHeader,
};
use tollgate_engine::{
    block,
    call::PartitionId,
    partition::{FatalError, Partition, PartitionState},
    round,
};
use tollgate_schema::catalog::Catalog;
use tollgate_storage::Store;

/// What the partitions of a node are recovered with.
pub struct Recovery<'a> {
    pub partitions: u16,
    /// What a partition without data begins with.
    pub initial: Arc<Catalog>,
    pub snapshots: SnapshotDirectory,
    pub progress: &'a RecoveryProgress,
}

/// What recovery hands over.
pub struct NodeState {
    pub partitions: Vec<Partition>,
    pub snapshots: SnapshotFiles,
    pub report: ReplayReport,
}

/// What recovery had to do.
#[derive(Clone, Copy, Default)]
pub struct ReplayReport {
    /// Blocks that are in no snapshot, and their bytes.
    pub blocks: u64,
    pub log_bytes: u64,
    /// Snapshots that were not usable.
    pub snapshots_refused: u64,
}

/// The blocks of one partition that a log has, each with its index.
pub type Blocks = Vec<(u64, Bytes)>;

impl Recovery<'_> {
    /// Recovers every partition up to an entry that is committed.
    pub fn run(&self, log: &RecoveredGroup, through_index: u64) -> Result<NodeState> {
        let recover = |id, blocks: Blocks| -> Result<_> {
            let mut report = ReplayReport::default();
            let (mut partition, head) = self.begin(id, &mut report)?;
            check(log, &blocks, head.as_ref())?;
            self.replay(&mut partition, log, &blocks, through_index, &mut report)?;
            Ok((partition, head.map(|head| head.meta), report))
        };
        let work = (0..).zip(blocks_by_partition(log, self.partitions)?);
        let results: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = work.map(|(id, blocks)| scope.spawn(move || recover(id, blocks))).collect();
            threads.into_iter().map(|t| t.join().expect("a panic here was a bug and was reported")).collect()
        });
        let (mut partitions, mut report) = (Vec::new(), ReplayReport::default());
        let mut bases: Vec<Option<SnapshotMeta>> = Vec::new();
        for (id, result) in results.into_iter().enumerate() {
            let (partition, base, own) =
                result.with_context(|| format!("partition {id} could not be recovered"))?;
            partitions.push(partition);
            bases.push(base);
            report.blocks += own.blocks;
            report.log_bytes += own.log_bytes;
            report.snapshots_refused += own.snapshots_refused;
        }
        Ok(NodeState { partitions, snapshots: SnapshotFiles::new(self.snapshots.clone(), bases), report })
    }

    /// A partition as its newest usable snapshot has it.
    pub(super) fn begin(
        &self,
        id: PartitionId,
        report: &mut ReplayReport,
    ) -> Result<(Partition, Option<SnapshotHeader>)> {
        let (state, head) = self.snapshots.newest_usable(id, &mut report.snapshots_refused)?.unzip();
        let state = state.unwrap_or_else(|| PartitionState::empty(Store::new(self.initial.clone())));
        Ok((Partition::new(id, state, self.snapshots.legacy.clone()), head))
    }

    /// Applies those of its blocks that a partition lacks, up to an entry.
    pub(super) fn replay(
        &self,
        partition: &mut Partition,
        log: &RecoveredGroup,
        blocks: &Blocks,
        through_index: u64,
        report: &mut ReplayReport,
    ) -> Result<(), FatalError> {
        let blocks = &blocks[blocks.partition_point(|&(index, _)| index <= partition.applied_index())..];
        // All are looked at before any is applied: a block of a newer program is told at once.
        for &(index, ref data) in blocks {
            block::decode(data).map_err(|error| FatalError::Block {
                partition: partition.id,
                index,
                error,
            })?;
            report.blocks += 1;
            report.log_bytes += data.len() as u64;
        }
        self.progress.found(report.log_bytes);
        let position = |index| Position { index, term: log.term_of(index).expect("the log has the entry") };
        for (index, data) in blocks.iter().take_while(|&&(index, _)| index <= through_index) {
            partition.apply(position(*index), Some(data))?;
            self.progress.applied(data.len() as u64);
        }
        if through_index > partition.applied_index() {
            partition.apply(position(through_index), None)?;
        }
        Ok(())
    }
}

/// Takes the rounds of a log apart.
pub fn blocks_by_partition(log: &RecoveredGroup, partitions: u16) -> Result<Vec<Blocks>, FatalError> {
    let mut blocks = vec![Vec::new(); usize::from(partitions)];
    for (index, data) in log.blocks() {
        for part in round::decode(data, partitions).map_err(|error| FatalError::Round { index, error })? {
            blocks[usize::from(part.partition)].push((index, part.block));
        }
    }
    Ok(blocks)
}

/// Whether the log and a partition's newest snapshot are of one node and one past, with nothing missing
/// between them.
pub fn check(log: &RecoveredGroup, blocks: &Blocks, snapshot: Option<&SnapshotHeader>) -> Result<()> {
    replica::check(log, snapshot.map(|head| &head.meta))?;
    // The clocks of several members may differ by more than the time between two blocks, so only what the
    // snapshot's own leader wrote is compared.
    let Some(head) = snapshot.filter(|head| head.meta.members.is_of_one()) else { return Ok(()) };
    for &(index, ref data) in blocks.iter().filter(|(index, _)| log.term_of(*index) <= Some(head.meta.term)) {
        // One that is no block is reported by who applies it.
        let time_us = block::decode(data).map_or(head.state_us, |block| block.timestamp_us);
        let fits = if index <= head.meta.index { time_us <= head.state_us } else { time_us >= head.state_us };
        ensure!(
            fits,
            "partition {}: the snapshot at {} and block {index} of the log are of different nodes or moments. Restore a \
             backup (`tollgate restore`, docs/operations/backup.md)",
            head.group,
            head.meta.index
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
