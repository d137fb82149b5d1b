//! Where the node's threads publish how they are, each in a place of its own: whoever reads it takes no lock
//! that a call waits for. It never knows: who reads it.

use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use tollgate_cluster::log::LogStats;
use tollgate_engine::{counters::Counters, engine::Engine, expiry::ExpiryCounts};
use tollgate_storage::TableMemory;
use tollgate_sys::throttle::Throttle;

/// The last facts that each executor and each thread has published.
#[derive(Debug, Default)]
pub struct StatusBoard {
    /// By executor.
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

/// What the node is to a partition.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct PartitionRole {
    pub partition: u16,
    pub leads: bool,
    pub applied_index: u64,
}

#[derive(Clone, Debug, Default)]
pub struct LogMetrics {
    pub stats: LogStats,
    pub syncs: u64,
    /// The time spent writing and syncing, in microseconds.
    pub sync_us: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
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

#[derive(Clone, Debug, Default, Serialize)]
pub struct RecoveryMetrics {
    pub ms: u64,
    pub blocks: u64,
    /// The number of corrupt snapshots that were skipped.
    pub snapshots_refused: u64,
}

impl StatusBoard {
    /// Tells each time whether calls have written something since the time before.
    pub(crate) fn watch_calls(&self) -> impl FnMut() -> bool {
        let syncs = || self.log.lock().syncs;
        let mut known = syncs();
        move || std::mem::replace(&mut known, syncs()) != known
    }

    /// Returns a throttle for background work on the calling thread.
    pub fn throttle(self: &Arc<Self>) -> Throttle {
        let board = self.clone();
        Throttle::new(move || board.log.lock().syncs)
    }

    pub fn new(executors: usize) -> StatusBoard {
        StatusBoard { executors: (0..executors).map(|_| Mutex::default()).collect(), ..Default::default() }
    }

    /// An executor shows what it has.
    pub fn publish(&self, executor: usize, engine: &Engine, with_memory: bool) {
        let mut facts = self.executors[executor].lock();
        facts.counters.clone_from(&engine.counters);
        for partition in engine.partitions() {
            facts.last_timestamp_us = facts.last_timestamp_us.max(partition.last_timestamp_us());
            let place = facts.partitions.iter().position(|p| p.partition == partition.id);
            let place = place.unwrap_or_else(|| {
                facts
                    .partitions
                    .push(PartitionMetrics { partition: partition.id, ..PartitionMetrics::default() });
                facts.partitions.len() - 1
            });
            let shown = &mut facts.partitions[place];
            shown.leads = partition.serves();
            shown.applied_index = partition.applied_index();
            shown.expired.clear();
            shown.expired.extend(partition.expired());
            if with_memory {
                shown.memory = partition.store().memory();
                shown.streams = partition.streams();
            }
        }
    }

    /// Each executor's counters.
    pub fn counters(&self) -> Vec<Counters> {
        self.executors.iter().map(|facts| facts.lock().counters.clone()).collect()
    }

    /// Of all partitions, in order.
    pub fn roles(&self) -> Vec<PartitionRole> {
        let role = |facts: &PartitionMetrics| PartitionRole {
            partition: facts.partition,
            leads: facts.leads,
            applied_index: facts.applied_index,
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
        self.executors.iter().map(|facts| facts.lock().last_timestamp_us).max().unwrap_or(0)
    }

    /// Sums a measure over the tables of all partitions.
    pub fn sum_tables(&self, measure: impl Fn(&TableMemory) -> u64) -> u64 {
        let sum = |facts: &ExecutorMetrics| {
            facts.partitions.iter().flat_map(|it| &it.memory).map(&measure).sum::<u64>()
        };
        self.executors.iter().map(|facts| sum(&facts.lock())).sum()
    }

    /// Returns the memory that rows occupy, without indexes and free slots.
    pub fn row_bytes(&self) -> u64 {
        self.sum_tables(|table| table.copied_bytes() - table.reusable_bytes)
    }

    /// Facts of all partitions, in order.
    pub fn partitions(&self) -> Vec<PartitionMetrics> {
        let mut all: Vec<_> =
            self.executors.iter().flat_map(|facts| facts.lock().partitions.clone()).collect();
        all.sort_by_key(|p| p.partition);
        all
    }
}
