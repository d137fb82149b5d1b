//! From what is on disk to partitions that are up to date: the newest snapshot of each that is whole, then
//! the log behind it. The partitions are independent, so several are recovered at the same time.

use super::{
    recovery_progress::RecoveryProgress,
    snapshot_files::{SnapshotDirectory, SnapshotFiles},
};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use tollgate_cluster::{
    log::{RecoveredGroup, SnapshotMeta},
    replica::{self, Position},
    snapshot::SnapshotHead,
};
use tollgate_engine::{
    block,
    call::PartitionId,
    partition::{Fatal, Partition, PartitionState},
    round,
};
use tollgate_schema::{catalog::Catalog, store::Store};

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
pub(crate) type Blocks = Vec<(u64, Bytes)>;

impl Recovery<'_> {
    /// Recovers every partition up to an entry that is committed. `threads`: how many it may use; `None`:
    /// one for each partition.
    pub fn run(&self, log: &RecoveredGroup, through_index: u64, threads: Option<usize>) -> Result<NodeState> {
        let blocks = blocks_by_partition(log, self.partitions)?;
        let threads = threads.unwrap_or(blocks.len());
        // All blocks are counted before any is applied, or the progress would go back with each partition.
        let begun = for_each_partition(Vec::from_iter(&blocks), threads, |id, blocks| {
            let mut report = ReplayReport::default();
            let (partition, head) = self.begin(id, &mut report)?;
            check(log, blocks, head.as_ref())?;
            let missing = self.missing_blocks(&partition, blocks, &mut report)?;
            Ok(((partition, missing), (head.map(|head| head.meta), report)))
        })?;
        let (work, (bases, reports)): (Vec<_>, (Vec<Option<SnapshotMeta>>, Vec<ReplayReport>)) =
            begun.into_iter().unzip();
        let partitions = for_each_partition(work, threads, |_, (mut partition, missing)| {
            self.replay(&mut partition, log, missing, through_index)?;
            Ok(partition)
        })?;
        let sum = |part: fn(&ReplayReport) -> u64| reports.iter().map(part).sum();
        let report = ReplayReport {
            blocks: sum(|report| report.blocks),
            log_bytes: sum(|report| report.log_bytes),
            snapshots_refused: sum(|report| report.snapshots_refused),
        };
        Ok(NodeState { partitions, snapshots: SnapshotFiles::new(self.snapshots.clone(), bases), report })
    }

    /// A partition as its newest usable snapshot has it.
    pub(super) fn begin(
        &self,
        id: PartitionId,
        report: &mut ReplayReport,
    ) -> Result<(Partition, Option<SnapshotHead>)> {
        let (state, head) = self.snapshots.newest_usable(id, &mut report.snapshots_refused)?.unzip();
        let state = state.unwrap_or_else(|| PartitionState::empty(Store::new(self.initial.clone())));
        Ok((Partition::new(id, state, self.snapshots.legacy.clone()), head))
    }

    /// Those of its blocks that a partition lacks. They count towards the report and the progress.
    pub(super) fn missing_blocks<'b>(
        &self,
        partition: &Partition,
        blocks: &'b Blocks,
        report: &mut ReplayReport,
    ) -> Result<&'b [(u64, Bytes)], Fatal> {
        let blocks = &blocks[blocks.partition_point(|&(index, _)| index <= partition.applied_index())..];
        // All are looked at before any is applied: a block of a newer program is told at once.
        for &(index, ref data) in blocks {
            block::decode(data).map_err(|error| Fatal::Block { partition: partition.id, index, error })?;
            report.blocks += 1;
            report.log_bytes += data.len() as u64;
        }
        self.progress.found(report.log_bytes);
        Ok(blocks)
    }

    /// Applies the [missing blocks](Recovery::missing_blocks) of a partition, up to an entry.
    pub(super) fn replay(
        &self,
        partition: &mut Partition,
        log: &RecoveredGroup,
        blocks: &[(u64, Bytes)],
        through_index: u64,
    ) -> Result<(), Fatal> {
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

/// Does a step for each partition's item on so many threads, and answers in the partitions' order. The error
/// is that of the first partition which has one.
fn for_each_partition<T: Send, U: Send>(
    items: Vec<T>,
    threads: usize,
    step: impl Fn(PartitionId, T) -> Result<U> + Sync,
) -> Result<Vec<U>> {
    let threads = threads.min(items.len());
    let waiting = Mutex::new((0..).zip(items));
    let work = || {
        let next = || waiting.lock().next();
        Vec::from_iter(std::iter::from_fn(next).map(|(id, item)| (id, step(id, item))))
    };
    let mut outcomes: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|t| t.join().expect("a panic here was a bug and was reported")).collect()
    });
    outcomes.sort_by_key(|(id, _)| *id);
    let told = |(id, outcome): (_, Result<U>)| {
        outcome.with_context(|| format!("partition {id} could not be recovered"))
    };
    outcomes.into_iter().map(told).collect()
}

/// Takes the rounds of a log apart.
pub(crate) fn blocks_by_partition(log: &RecoveredGroup, partitions: u16) -> Result<Vec<Blocks>, Fatal> {
    let mut blocks = vec![Vec::new(); usize::from(partitions)];
    for (index, data) in log.blocks() {
        for part in round::decode(data, partitions).map_err(|error| Fatal::Round { index, error })? {
            blocks[usize::from(part.partition)].push((index, part.block));
        }
    }
    Ok(blocks)
}

/// Whether the log and a partition's newest snapshot are of one node and one past, with nothing missing
/// between them.
pub(crate) fn check(log: &RecoveredGroup, blocks: &Blocks, snapshot: Option<&SnapshotHead>) -> Result<()> {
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
             backup (`tollgate restore`, docs/BACKUP.md)",
            head.group,
            head.meta.index
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
