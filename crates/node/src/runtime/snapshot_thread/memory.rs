//! The memory budget of the disk tier, and the installation of flushes, which frees memory.
//!
//! The memory that other data leaves below `limits.memory_bytes` is divided among the history cache,
//! unflushed rows, and headroom for the rows that arrive during a flush.

use super::{SnapshotSource, Snapshots};
use crate::runtime::{disk_tier::DiskTierStats, executors::READ_SNAPSHOT_TIMEOUT};
use anyhow::Result;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tollgate_engine::{call::PartitionId, engine::Freshness, partition::Partition};
use tollgate_procedures::builtin::replies;
use tollgate_schema::catalog::TableId;
use tollgate_storage::tier::Flush;
use tollgate_sys::{allocator, clock, usage};

/// Time to wait for the sizes of the partitions. One that is lent to a long call keeps its previous size.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(100);

/// Streams stay in memory while they use at most one part in this many of the limit. Beyond that, they count
/// as unflushed rows.
const STREAM_DIVISOR: u64 = 32;

/// The last measurement of the tiered tables.
#[derive(Default)]
pub(super) struct MemoryState {
    tables: Arc<BTreeSet<TableId>>,
    /// Indexed by partition.
    partitions: Vec<Measurement>,
    /// The WAL's total size at each of the last two measurements. Followers apply entries after logging
    /// them, so the sizes are final only if both are current.
    measured_at: [Option<u64>; 2],
    /// Whether the unflushed rows have used up their budget.
    pub(super) is_short: bool,
    /// The size of the streams if they count as unflushed rows, and otherwise 0.
    stream_bytes: u64,
    /// The size of the tables after the last snapshot, if it found nothing to flush.
    futile_bytes: Option<u64>,
    /// Set by the executors, which may be too busy scanning to answer a measurement in time.
    has_unbuilt_indexes: Arc<AtomicBool>,
}

/// The work that awaits a partition's next flush.
#[derive(Clone, Default)]
struct Measurement {
    unflushed_bytes: u64,
    stream_bytes: u64,
    expired_bytes: u64,
    needs_maintenance: bool,
}

impl MemoryState {
    fn unflushed_bytes(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.unflushed_bytes).sum::<u64>() + self.stream_bytes
    }

    /// Returns the uncompressed size of the disk rows that have expired since the last flush.
    pub(super) fn expired_bytes(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.expired_bytes).sum()
    }

    /// Returns whether a flush has work to do even without new writes.
    pub(super) fn needs_maintenance(&self) -> bool {
        self.partitions.iter().any(|partition| partition.needs_maintenance)
    }

    /// Returns whether lookups scan the disk, because no flush has built their index yet.
    pub(super) fn has_unbuilt_indexes(&self) -> bool {
        self.has_unbuilt_indexes.load(Relaxed)
    }

    /// Returns whether delaying a flush would slow down clients more than the flush does.
    pub(super) fn is_urgent(&self) -> bool {
        self.is_short || self.has_unbuilt_indexes()
    }

    /// Returns whether the WAL did not grow between the last two measurements.
    pub(super) fn is_idle(&self) -> bool {
        self.measured_at[0] == self.measured_at[1]
    }

    /// Returns whether another snapshot might free memory.
    pub(super) fn can_shrink(&self) -> bool {
        self.futile_bytes != Some(self.unflushed_bytes())
    }
}

/// The memory for cached histories and filters, and the size of unflushed rows that starts a snapshot.
struct Budget {
    cache_bytes: u64,
    flush_bytes: u64,
}

impl Budget {
    fn new(limit_bytes: u64, other_bytes: u64) -> Budget {
        let available = limit_bytes.saturating_sub(other_bytes);
        // Each snapshot also rewrites all other tables, so it must free enough to be worthwhile.
        let floor = limit_bytes / 32;
        // 55% for the cache and 15% for unflushed rows leave 30% for rows that arrive during a flush.
        Budget { cache_bytes: floor.max(available / 20 * 11), flush_bytes: floor.max(available / 20 * 3) }
    }
}

impl Snapshots {
    /// Selects the tables to flush, resizes the cache, sets the thresholds for backpressure and publishes the
    /// statistics.
    pub(super) fn balance_memory(&mut self) {
        let tier = self.files.directory.tier.clone();
        let tables = (self.source.tiered_tables)();
        let stats = tier.stats();
        let limit = tier.memory_limit_bytes;
        let unflushed_bytes = self.measure_unflushed(&tables);

        let mut wake_bytes = u64::MAX;
        let mut stall_bytes = u64::MAX;
        self.memory.is_short = false;

        // The tables of replies are always selected, so they count only once they have rows.
        if tables.len() > replies::TABLES.len() || stats.files > 0 || unflushed_bytes > 0 {
            let usage = usage::usage(&self.source.config.data_dir);
            let used = usage.used_bytes(limit);
            // Count the block cache at its capacity, because it can grow to that size at any time.
            let other_bytes =
                used.saturating_sub(unflushed_bytes + stats.cache_bytes) + tier.block_cache_capacity();
            let budget = Budget::new(limit, other_bytes);

            // Every decision probes Bloom filters, so they have the first claim on half of the cache.
            let filter_capacity = budget.cache_bytes / 2;
            tier.engine.set_filter_capacity(filter_capacity);
            tier.cache.set_capacity(budget.cache_bytes - tier.engine.filter_bytes().min(filter_capacity));

            // A node that rejects writes never uses up the budget, but still needs the memory back.
            let is_stuck = used > limit / 20 * 19 && self.memory.is_idle() && unflushed_bytes > limit / 256;
            self.memory.is_short = unflushed_bytes >= budget.flush_bytes || is_stuck;

            // Waiting is pointless while snapshots fail.
            if self.retry_at.is_none() {
                // Measure again when the flush budget could be used up, and stall writes at 85% of the limit.
                let remaining = budget.flush_bytes.saturating_sub(unflushed_bytes);
                wake_bytes = usage.live_bytes + remaining.max(budget.flush_bytes / 16).max(1);
                stall_bytes = usage.live_bytes + (limit / 20 * 17).saturating_sub(used);
            }
        } else {
            // Nothing can move yet, but a burst of stream rows must not go unnoticed until the next check.
            wake_bytes = allocator::live_bytes() + limit / 8;
        }

        // Streams move only under pressure, because most of their rows are trimmed soon.
        tier.moves_streams.store(self.memory.is_short && self.memory.stream_bytes > 0, Relaxed);

        // Small tables normally stay in the snapshot file, but under pressure they move too.
        tier.select(tables, if self.memory.is_short { 0 } else { self.source.config.snapshot.inline_bytes });
        self.source.backpressure.set_thresholds(wake_bytes, stall_bytes);
        let stalled_ms = self.source.backpressure.stalled_ms();
        *self.source.board.disk_tier.lock() = DiskTierStats { unflushed_bytes, stalled_ms, ..stats };
    }

    fn measure_unflushed(&mut self, tables: &BTreeSet<TableId>) -> u64 {
        let appended_bytes = Some(self.appended_bytes());
        let partitions = self.source.config.partitions;
        let state = &mut self.memory;
        if state.measured_at != [appended_bytes; 2]
            || *state.tables != *tables
            || self.source.backpressure.is_active()
        {
            state.measured_at = [state.measured_at[1], appended_bytes];
            state.tables = Arc::new(tables.clone());
            state.partitions.resize(partitions.into(), Measurement::default());

            let (reply, sizes) = crossbeam::channel::unbounded();
            for id in 0..partitions {
                let reply = reply.clone();
                let tables = state.tables.clone();
                let has_unbuilt_indexes = state.has_unbuilt_indexes.clone();
                let measure = move |partition: &mut Partition| {
                    let store = partition.store();
                    has_unbuilt_indexes.fetch_or(store.has_unbuilt_indexes(), Relaxed);
                    let measurement = Measurement {
                        unflushed_bytes: store.flushable_bytes(&tables),
                        stream_bytes: store.flushable_stream_bytes(),
                        expired_bytes: store.expired_bytes(),
                        needs_maintenance: store.needs_maintenance(),
                    };
                    let _ = reply.send((id, measurement));
                };

                // This fails only at shutdown.
                let _ = self.source.executors.visit(id, measure);
            }

            let deadline = clock::now() + MEASURE_TIMEOUT;
            for _ in 0..partitions {
                match sizes.recv_deadline(deadline) {
                    Ok((id, measurement)) => state.partitions[usize::from(id)] = measurement,
                    // Measure again next time, even if the log has not grown.
                    Err(_) => state.measured_at = [None; 2],
                }
            }

            // A partition that has not answered may still be building an index.
            let is_indexing = state.has_unbuilt_indexes();
            if is_indexing || state.measured_at[1].is_some() {
                self.source.replication.change(|consensus| consensus.set_indexing(is_indexing));
            }
        }

        let stream_bytes: u64 = state.partitions.iter().map(|partition| partition.stream_bytes).sum();
        let allowance = self.files.directory.tier.memory_limit_bytes / STREAM_DIVISOR;
        state.stream_bytes = if stream_bytes > allowance { stream_bytes } else { 0 };
        state.unflushed_bytes()
    }

    /// Updates the budget after a snapshot. The memory of flushed rows is returned to the operating system,
    /// unless it was prefaulted on purpose.
    pub(super) fn rebalance_after_snapshot(&mut self, has_flushed: bool) {
        if has_flushed && self.source.config.memory.ready_bytes == 0 {
            allocator::purge();
        }

        let has_kept_streams = self.memory.stream_bytes > 0 && !self.memory.is_short;
        self.memory.measured_at = [None; 2];
        self.memory.partitions.clear();
        // Use a new flag, because a late measurement from before the flush can still set the old one.
        self.memory.has_unbuilt_indexes = Arc::default();
        self.balance_memory();

        // Remember a snapshot that freed nothing, so that a shortage does not trigger them in a loop.
        let is_futile = !has_flushed && !has_kept_streams && self.retry_at.is_none();
        self.memory.futile_bytes = is_futile.then(|| self.memory.unflushed_bytes());
    }
}

/// Switches a partition's store to the flushed rows on disk, and frees their memory on the calling thread.
pub(super) fn install(source: &SnapshotSource, partition: PartitionId, flush: Flush) -> Result<()> {
    let executors = &source.executors;
    let visit = |flush: Option<Flush>| {
        let (reply, replaced) = crossbeam::channel::bounded(1);
        let board = source.board.clone();
        executors.visit(partition, move |partition: &mut Partition| {
            if let Some(flush) = flush {
                partition.store_mut().install(flush);
                // An idle node would otherwise report the old table sizes for several seconds.
                board.publish(partition, true);
            }
            // After a timeout, the tables are dropped here.
            let _ = reply.send(partition.store_mut().take_replaced());
        })?;

        anyhow::Ok(replaced.recv_timeout(READ_SNAPSHOT_TIMEOUT)?.is_some())
    };

    let has_rows = flush.rows_written > 0;
    if !visit(Some(flush))? && has_rows {
        // The store retains the old tables until the writes in flight have committed.
        executors.freeze(partition, Freshness::Local, READ_SNAPSHOT_TIMEOUT)?;
        visit(None)?;
    }

    Ok(())
}
