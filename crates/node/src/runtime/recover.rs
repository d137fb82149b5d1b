//! Crash recovery: loads the latest valid snapshot of each partition and replays the WAL on top of it.
//! Partitions are independent, so they are recovered in parallel.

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
use tollgate_storage::{Store, tier::DiskError};

/// The inputs to recovery.
pub struct Recovery<'a> {
    pub partitions: u16,
    /// The catalog of a partition that has no snapshot.
    pub initial: Arc<Catalog>,
    pub snapshots: SnapshotDirectory,
    pub progress: &'a RecoveryProgress,
}

/// The result of recovery.
pub struct NodeState {
    pub partitions: Vec<Partition>,
    pub snapshots: SnapshotFiles,
    pub report: ReplayReport,
}

/// Recovery statistics.
#[derive(Clone, Copy, Default)]
pub struct ReplayReport {
    /// Number of blocks not covered by a snapshot. `log_bytes` is their total size.
    pub blocks: u64,
    pub log_bytes: u64,
    /// Number of corrupt snapshots that were skipped.
    pub snapshots_refused: u64,
}

/// The blocks of one partition in the WAL, each with its log index.
pub type Blocks = Vec<(u64, Bytes)>;

impl Recovery<'_> {
    /// Recovers every partition through the committed entry `through_index`.
    pub fn run(&self, log: &RecoveredGroup, through_index: u64) -> Result<NodeState> {
        let recover = |id, blocks: Blocks| -> Result<_> {
            let mut report = ReplayReport::default();
            let (mut partition, header) = self.load_snapshot(id, &mut report)?;
            check(log, &blocks, header.as_ref()).map_err(|error| match report.snapshots_refused {
                0 => error,
                _ => error.context(
                    "the snapshots or data files named above are corrupt or missing, and the log cannot \
                     replace them; restore a backup, or empty the data directory of a cluster member",
                ),
            })?;
            self.replay(&mut partition, log, &blocks, through_index, &mut report)?;
            Ok((partition, header.map(|header| header.meta), report))
        };

        let work = (0..).zip(blocks_by_partition(log, self.partitions)?);
        let results: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = work.map(|(id, blocks)| scope.spawn(move || recover(id, blocks))).collect();
            threads.into_iter().map(|thread| thread.join().expect("a recovery thread panicked")).collect()
        });

        let mut partitions = Vec::new();
        let mut report = ReplayReport::default();
        let mut bases: Vec<Option<SnapshotMeta>> = Vec::new();
        for (id, result) in results.into_iter().enumerate() {
            let (partition, base, partition_report) =
                result.with_context(|| format!("cannot recover partition {id}"))?;
            partitions.push(partition);
            bases.push(base);
            report.blocks += partition_report.blocks;
            report.log_bytes += partition_report.log_bytes;
            report.snapshots_refused += partition_report.snapshots_refused;
        }

        Ok(NodeState { partitions, snapshots: SnapshotFiles::new(self.snapshots.clone(), bases), report })
    }

    /// Loads a partition from its latest usable snapshot, or creates an empty one.
    fn load_snapshot(
        &self,
        id: PartitionId,
        report: &mut ReplayReport,
    ) -> Result<(Partition, Option<SnapshotHeader>)> {
        let (state, header) = self.snapshots.newest_usable(id, &mut report.snapshots_refused)?.unzip();
        let state = state.unwrap_or_else(|| PartitionState::empty(Store::new(self.initial.clone())));
        Ok((Partition::new(id, state), header))
    }

    /// Applies the blocks after the partition's applied index, up to and including `through_index`. Moves
    /// rows to disk whenever the tables have grown by their share of a quarter of the memory limit.
    fn replay(
        &self,
        partition: &mut Partition,
        log: &RecoveredGroup,
        blocks: &Blocks,
        through_index: u64,
        report: &mut ReplayReport,
    ) -> Result<()> {
        debug_assert!(blocks.is_sorted_by_key(|(index, _)| *index), "the blocks are out of order");
        let blocks = &blocks[blocks.partition_point(|&(index, _)| index <= partition.applied_index())..];

        // Decode all blocks first, to fail early if one has an unsupported version.
        for &(index, ref data) in blocks {
            block::decode(data).map_err(|error| FatalError::Block {
                partition: partition.id,
                index,
                error,
            })?;
            report.blocks += 1;
            report.log_bytes += data.len() as u64;
        }

        self.progress.add_total(report.log_bytes);

        let position = |index| Position { index, term: log.term_of(index).expect("the log has the entry") };
        let budget = self.snapshots.tier.memory_limit_bytes / 4 / u64::from(self.partitions);
        let mut unchecked_bytes = 0;
        let mut resident_bytes = 0;
        for (index, data) in blocks.iter().take_while(|&&(index, _)| index <= through_index) {
            DiskError::catch(|| partition.apply(position(*index), Some(data)))??;
            self.progress.add_applied(data.len() as u64);
            unchecked_bytes += data.len() as u64;
            // Measuring visits every table, so it is not done for each block.
            if unchecked_bytes > budget / 16 {
                unchecked_bytes = 0;
                if table_bytes(partition.store()) > resident_bytes + budget {
                    // The node can still start, and rejects writes if it is out of memory.
                    if let Err(error) = self.snapshots.tier.spill(partition.id, partition.store_mut()) {
                        tracing::warn!("cannot move rows to disk during recovery: {error:#}");
                    }
                    // Some rows cannot move, so measure further growth from what remains.
                    resident_bytes = table_bytes(partition.store());
                }
            }
        }

        // The last entries may have no block for this partition.
        if through_index > partition.applied_index() {
            partition.apply(position(through_index), None)?;
        }

        Ok(())
    }
}

fn table_bytes(store: &Store) -> u64 {
    store.memory().iter().map(|table| table.copied_bytes() + table.index_bytes).sum()
}

/// Splits the rounds in the WAL into blocks, grouped by partition.
pub fn blocks_by_partition(log: &RecoveredGroup, partitions: u16) -> Result<Vec<Blocks>, FatalError> {
    let mut blocks = vec![Vec::new(); usize::from(partitions)];
    for (index, data) in log.blocks() {
        for part in round::decode(data, partitions).map_err(|error| FatalError::Round { index, error })? {
            blocks[usize::from(part.partition)].push((index, part.block));
        }
    }
    Ok(blocks)
}

/// Checks that the WAL and a partition's snapshot share the same history, with no gap between them.
pub fn check(log: &RecoveredGroup, blocks: &Blocks, snapshot: Option<&SnapshotHeader>) -> Result<()> {
    replica::check(log, snapshot.map(|header| &header.meta))?;
    // Clock skew between members can exceed the time between two blocks, so compare timestamps only if a
    // single node wrote both the snapshot and the blocks.
    let Some(header) = snapshot.filter(|header| header.meta.members.is_single_member()) else {
        return Ok(());
    };

    for &(index, ref data) in blocks.iter().filter(|(index, _)| log.term_of(*index) <= Some(header.meta.term))
    {
        // Replay reports blocks that cannot be decoded.
        let time_us = block::decode(data).map_or(header.state_us, |block| block.timestamp_us);
        // Timestamps only increase (invariant 5), so time order must agree with log order.
        let is_consistent =
            if index <= header.meta.index { time_us <= header.state_us } else { time_us >= header.state_us };
        ensure!(
            is_consistent,
            "partition {}: the snapshot at index {} and log block {index} come from different nodes or \
             points in time; restore a backup with `tollgate restore` (see docs/operations/backup.md)",
            header.group,
            header.meta.index
        );
    }

    Ok(())
}

#[cfg(test)]
mod tests;
