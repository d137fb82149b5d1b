//! Metrics published by the node's threads. Each thread has its own slot, so readers never need an executor's
//! lock.

use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use tollgate_cluster::log::LogStats;
use tollgate_engine::{counters::Counters, engine::Engine, expiry::ExpiryCounts};
use tollgate_storage::TableMemory;
use tollgate_sys::throttle::Throttle;

/// The latest metrics of each executor and background thread.
#[derive(Debug, Default)]
pub struct StatusBoard {
    /// Indexed by executor.
    executors: Vec<Mutex<ExecutorMetrics>>,
    pub log: Mutex<LogMetrics>,
    pub snapshots: Mutex<SnapshotMetrics>,
    pub recovery: Mutex<RecoveryMetrics>,
}

/// The metrics that an executor publishes every tick.
#[derive(Clone, Debug, Default)]
struct ExecutorMetrics {
    counters: Counters,
    partitions: Vec<PartitionMetrics>,
    last_timestamp_us: i64,
}

/// The state and resource use of one partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionMetrics {
    pub partition: u16,
    pub leads: bool,
    pub applied_index: u64,
    /// Memory use per table. It is refreshed only about once per second, because that traverses the tables.
    pub memory: Vec<TableMemory>,
    /// First and next offset of each stream, by table.
    pub streams: Vec<(u16, u64, u64)>,
    /// The expiry counts of each table with a TTL.
    pub expired: Vec<ExpiryCounts>,
}

/// This node's replication role and position for one partition.
#[derive(Clone, Copy, Debug, Serialize, utoipa::ToSchema)]
pub struct PartitionRole {
    pub partition: u16,
    pub leads: bool,
    pub applied_index: u64,
}

/// WAL statistics since startup.
#[derive(Clone, Debug, Default)]
pub struct LogMetrics {
    pub stats: LogStats,
    pub syncs: u64,
    /// The time spent writing and syncing, in microseconds.
    pub sync_us: u64,
}

/// Snapshot statistics since startup.
#[derive(Clone, Debug, Default, Serialize, utoipa::ToSchema)]
pub struct SnapshotMetrics {
    pub taken: u64,
    pub failed: u64,
    pub last_bytes: u64,
    pub last_ms: u64,
    /// The time of the last snapshot in milliseconds since the Unix epoch, or 0 if there was none since
    /// startup.
    pub last_at_ms: i64,
    pub running: bool,
}

/// Statistics of the recovery at startup.
#[derive(Clone, Debug, Default, Serialize, utoipa::ToSchema)]
pub struct RecoveryMetrics {
    pub ms: u64,
    pub blocks: u64,
    /// The number of corrupt snapshots that were skipped.
    pub snapshots_refused: u64,
}

impl StatusBoard {
    /// Returns a closure that reports whether the WAL was written since its previous invocation.
    pub(crate) fn watch_calls(&self) -> impl FnMut() -> bool {
        let syncs = || self.log.lock().syncs;
        let mut previous = syncs();
        move || std::mem::replace(&mut previous, syncs()) != previous
    }

    /// Returns a throttle for background work on the calling thread.
    pub fn throttle(self: &Arc<Self>) -> Throttle {
        let board = self.clone();
        Throttle::new(move || board.log.lock().syncs)
    }

    pub fn new(executors: usize) -> StatusBoard {
        StatusBoard { executors: (0..executors).map(|_| Mutex::default()).collect(), ..Default::default() }
    }

    /// Publishes an executor's metrics. Memory use and stream offsets are updated only if `with_memory` is
    /// set.
    pub fn publish(&self, executor: usize, engine: &Engine, with_memory: bool) {
        let mut metrics = self.executors[executor].lock();
        metrics.counters.clone_from(&engine.counters);
        for partition in engine.partitions() {
            metrics.last_timestamp_us = metrics.last_timestamp_us.max(partition.last_timestamp_us());
            let index = metrics.partitions.iter().position(|p| p.partition == partition.id);
            let index = index.unwrap_or_else(|| {
                metrics
                    .partitions
                    .push(PartitionMetrics { partition: partition.id, ..PartitionMetrics::default() });
                metrics.partitions.len() - 1
            });
            let entry = &mut metrics.partitions[index];
            entry.leads = partition.is_serving();
            entry.applied_index = partition.applied_index();
            entry.expired.clear();
            entry.expired.extend(partition.expired());
            if with_memory {
                entry.memory = partition.store().memory();
                entry.streams = partition.streams();
            }
        }
    }

    /// Returns the counters of each executor.
    pub fn counters(&self) -> Vec<Counters> {
        self.executors.iter().map(|metrics| metrics.lock().counters.clone()).collect()
    }

    /// Returns the roles of all partitions, in partition order.
    pub fn roles(&self) -> Vec<PartitionRole> {
        let role = |metrics: &PartitionMetrics| PartitionRole {
            partition: metrics.partition,
            leads: metrics.leads,
            applied_index: metrics.applied_index,
        };
        let mut all = Vec::new();
        for executor in &self.executors {
            all.extend(executor.lock().partitions.iter().map(role));
        }
        all.sort_by_key(|role| role.partition);
        all
    }

    /// Returns the time of the latest transaction in any partition.
    pub fn last_timestamp_us(&self) -> i64 {
        self.executors.iter().map(|metrics| metrics.lock().last_timestamp_us).max().unwrap_or(0)
    }

    /// Sums a measure over the tables of all partitions.
    pub fn sum_tables(&self, measure: impl Fn(&TableMemory) -> u64) -> u64 {
        let sum = |metrics: &ExecutorMetrics| {
            metrics.partitions.iter().flat_map(|it| &it.memory).map(&measure).sum::<u64>()
        };
        self.executors.iter().map(|metrics| sum(&metrics.lock())).sum()
    }

    /// Returns the memory that rows occupy, without indexes and free slots.
    pub fn row_bytes(&self) -> u64 {
        self.sum_tables(|table| table.copied_bytes() - table.reusable_bytes)
    }

    /// Returns the metrics of all partitions, in partition order.
    pub fn partitions(&self) -> Vec<PartitionMetrics> {
        let mut all: Vec<_> =
            self.executors.iter().flat_map(|metrics| metrics.lock().partitions.clone()).collect();
        all.sort_by_key(|p| p.partition);
        all
    }
}
