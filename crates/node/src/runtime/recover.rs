//! Crash recovery: loads the latest valid snapshot of each partition and replays the WAL on top of it.
//! Partitions are independent, so they are recovered in parallel.

use super::{
    disk_tier::DiskTier,
    recovery_progress::RecoveryProgress,
    snapshot_files::{CorruptFiles, SnapshotDirectory, SnapshotFiles},
};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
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
use tollgate_registry::{schema_change::builds::Builds, stored_models};
use tollgate_rules::CompiledCatalog;
use tollgate_schema::catalog::Catalog;
use tollgate_storage::{Store, tier::DiskError};
use tollgate_sys::threads;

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
        self.recover(log, through_index, false)
    }

    /// Like [`Recovery::run`], but a corrupt partition starts as [failed](Partition::has_failed) if
    /// there are other members to repair it from.
    pub fn run_as_member(&self, log: &RecoveredGroup, through_index: u64) -> Result<NodeState> {
        self.recover(log, through_index, true)
    }

    fn recover(&self, log: &RecoveredGroup, through_index: u64, is_member: bool) -> Result<NodeState> {
        let recover = |id, blocks: Blocks| -> Result<_> {
            let mut report = ReplayReport::default();
            let (mut partition, mut header) = self.load_snapshot(id, CorruptFiles::Avoid, &mut report)?;
            if report.snapshots_refused > 0 && check(log, &blocks, header.as_ref()).is_err() {
                // The log cannot replace the corrupt files, so serve the rows that do not need them.
                report = ReplayReport::default();
                (partition, header) = self.load_snapshot(id, CorruptFiles::Accept, &mut report)?;
            }

            let checked =
                check(log, &blocks, header.as_ref()).map_err(|error| match report.snapshots_refused {
                    0 => error,
                    _ => error.context(
                        "the snapshots or data files named above are corrupt or missing, and the log cannot \
                     replace them; restore a backup",
                    ),
                });
            let lacks_snapshot = checked.is_err() && report.snapshots_refused > 0;

            let outcome =
                checked.and_then(|()| self.replay(&mut partition, log, &blocks, through_index, &mut report));
            if let Err(error) = outcome {
                let is_unreadable =
                    lacks_snapshot || matches!(error.downcast_ref(), Some(FatalError::Disk { .. }));
                if !(is_unreadable && is_member && log.has_peers()) {
                    return Err(error);
                }

                // The error for a missing snapshot advises a restore, which this node does not need.
                let cause = if lacks_snapshot {
                    "its snapshots are corrupt or missing".to_string()
                } else {
                    error.root_cause().to_string()
                };
                tracing::error!(partition = id, "cannot recover a partition, and will repair it: {cause}");
                return Ok((self.failed_partition(id, log, through_index), None, report));
            }

            Ok((partition, header.map(|header| header.meta), report))
        };

        let results = for_each_partition(blocks_by_partition(log, self.partitions)?, recover);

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

    /// Builds the indexes that the active rules read. Builds are not logged, so a restored snapshot can lack
    /// the index of a deployment that the log has activated.
    pub fn build_indexes(&self, partitions: &mut [Partition]) -> Result<()> {
        let mut stores = Vec::from_iter(partitions.iter_mut().map(Partition::store_mut));
        if !stores.iter().any(|store| store.has_unbuilt_indexes()) {
            return Ok(());
        }

        let _models = stored_models::load(stores[0]);
        let catalog = stores[0].catalog().clone();
        let policies = CompiledCatalog::from(catalog.clone()).policies();

        while Builds::read(&stores).blocks_decisions(&catalog, &policies) {
            for (partition, store) in
                (0_u16..).zip(&mut stores).filter(|(_, store)| store.has_unbuilt_indexes())
            {
                let (rows_done, rows_total) = store.index_progress();
                tracing::info!(
                    partition,
                    rows_done,
                    rows_total,
                    "building an index that the active rules read"
                );

                self.snapshots.tier.spill(partition, store)?;
                ensure!(store.index_progress() != (rows_done, rows_total), "a data file is unreadable");
            }
        }

        Ok(())
    }

    fn failed_partition(&self, id: PartitionId, log: &RecoveredGroup, index: u64) -> Partition {
        let position = Position { index, term: log.term_of(index).unwrap_or(0) };
        let store = Store::new(self.initial.clone());
        let mut partition = Partition::new(id, PartitionState { store, position, timestamp_us: 0 });
        partition.fail();
        partition
    }

    /// Loads a partition from its latest usable snapshot, or creates an empty one.
    fn load_snapshot(
        &self,
        id: PartitionId,
        corrupt_files: CorruptFiles,
        report: &mut ReplayReport,
    ) -> Result<(Partition, Option<SnapshotHeader>)> {
        let (state, header) =
            self.snapshots.newest_usable(id, corrupt_files, &mut report.snapshots_refused)?.unzip();
        let state = state.unwrap_or_else(|| PartitionState::empty(Store::new(self.initial.clone())));
        Ok((Partition::new(id, state), header))
    }

    /// Applies the blocks after the partition's applied index, up to and including `through_index`.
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
        let mut spiller = Spiller::new(&self.snapshots.tier, self.partitions);
        for (index, data) in blocks.iter().take_while(|&&(index, _)| index <= through_index) {
            DiskError::catch(|| partition.apply(position(*index), Some(data)))?.map_err(with_remedy)?;
            // A table that was dropped must not stay in memory beside those that took its place.
            drop(partition.store_mut().take_replaced());
            self.progress.add_applied(data.len() as u64);
            spiller.count(partition, data.len() as u64);
        }

        // The last entries may have no block for this partition.
        if through_index > partition.applied_index() {
            partition.apply(position(through_index), None)?;
        }

        Ok(())
    }
}

/// Calls `work` with the blocks of each partition, and returns the results in partition order.
///
/// It starts only one thread per CPU. Every thread has a heap of its own, whose partly used pages stay
/// resident for as long as the rows in them.
fn for_each_partition<T: Send>(
    blocks: Vec<Blocks>,
    work: impl Fn(PartitionId, Blocks) -> T + Sync,
) -> Vec<T> {
    let thread_count = blocks.len().min(threads::cpu_count() as usize);
    let queue = Mutex::new((0..).zip(blocks));
    let run = || {
        let claimed = std::iter::from_fn(|| queue.lock().next());
        Vec::from_iter(claimed.map(|(id, blocks)| (id, work(id, blocks))))
    };

    let mut results: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..thread_count).map(|_| scope.spawn(run)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a recovery thread panicked")).collect()
    });

    results.sort_by_key(|(id, _)| *id);
    results.into_iter().map(|(_, result)| result).collect()
}

fn with_remedy(error: FatalError) -> anyhow::Error {
    match error {
        FatalError::Disk { .. } => anyhow::Error::new(error)
            .context("a data file is unreadable; check the disk, or restore a backup"),
        _ => error.into(),
    }
}

/// A limit on the memory of a replay. It moves rows to disk whenever a partition's tables have grown by their
/// share of a quarter of the memory limit.
pub(super) struct Spiller<'a> {
    tier: &'a DiskTier,
    budget_bytes: u64,
    unchecked_bytes: u64,
    resident_bytes: u64,
}

impl<'a> Spiller<'a> {
    pub(super) fn new(tier: &'a DiskTier, partitions: u16) -> Spiller<'a> {
        let budget_bytes = tier.memory_limit_bytes / 4 / u64::from(partitions);
        Spiller { tier, budget_bytes, unchecked_bytes: 0, resident_bytes: 0 }
    }

    /// Records that the partition has applied `bytes` of the WAL.
    pub(super) fn count(&mut self, partition: &mut Partition, bytes: u64) {
        // Measuring visits every table, so it is not done for each block.
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes <= self.budget_bytes / 16 {
            return;
        }

        self.unchecked_bytes = 0;
        partition.store_mut().release_memory();
        if table_bytes(partition.store()) > self.resident_bytes + self.budget_bytes {
            // The node can still start, and rejects writes if it is out of memory.
            if let Err(error) = self.tier.spill(partition.id, partition.store_mut()) {
                tracing::warn!("cannot move rows to disk during recovery: {error:#}");
            }
            // Some rows cannot move, so measure further growth from what remains.
            self.resident_bytes = table_bytes(partition.store());
        }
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
