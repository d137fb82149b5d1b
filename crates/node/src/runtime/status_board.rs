//! Metrics published by the node's threads. Readers never need the lock of the scheduler or a partition.

use crate::background::Supervisor;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_cluster::log::LogStats;
use tollgate_engine::{counters::Counters, expiry::ExpiryCounts, partition::Partition};
use tollgate_storage::TableMemory;
use tollgate_sys::throttle::Throttle;

/// The latest metrics of each partition and background thread.
#[derive(Debug, Default)]
pub struct StatusBoard {
    counters: Mutex<Counters>,
    partitions: Mutex<BTreeMap<u16, PartitionMetrics>>,
    pub supervisor: Arc<Supervisor>,
    pub log: Mutex<LogMetrics>,
    pub snapshots: Mutex<SnapshotMetrics>,
    pub backup: Mutex<BackupStatus>,
    pub recovery: Mutex<RecoveryMetrics>,
    /// The pending deployments, while this node is the leader.
    pub deployments: Mutex<Vec<tollgate_rules::deploy::deployments::DeploymentProgress>>,
    pub disk_tier: Mutex<super::disk_tier::DiskTierStats>,
    pub scrub: Mutex<super::scrub::ScrubState>,
}

/// The state and resource use of one partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionMetrics {
    pub partition: u16,
    pub leads: bool,
    /// See [`Partition::has_failed`].
    pub has_failed: bool,
    pub applied_index: u64,
    pub last_timestamp_us: i64,
    /// See [`Store::catalog_changes`](tollgate_storage::Store::catalog_changes).
    pub catalog_changes: u64,
    /// Memory use per table. It is refreshed only about once per second, because that traverses the tables.
    pub memory: Vec<TableMemory>,
    /// First and next offset of each stream, by table.
    pub streams: Vec<(u16, u64, u64)>,
    /// The expiry counts of each table with a TTL.
    pub expired: Vec<ExpiryCounts>,
}

/// This node's replication role and position for one partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, utoipa::ToSchema)]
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

/// The status of continuous backup.
#[derive(Clone, Debug, Default, Serialize, utoipa::ToSchema)]
pub struct BackupStatus {
    /// The time up to which all acknowledged transactions are backed up, in microseconds since the Unix
    /// epoch. It is 0 if no backup has completed since this node became the leader.
    pub last_success_us: i64,
    /// The error of the last attempt, if it failed.
    pub error: Option<String>,
    /// The error of the last pruning run, if it failed.
    pub pruning_error: Option<String>,
    /// Number of failed attempts since startup.
    pub failures: u64,
    /// Number of times since startup that the node's log did not continue the backup.
    pub gaps: u64,
    /// Bytes written to the target since startup.
    pub written_bytes: u64,
}

impl StatusBoard {
    /// Returns a closure that reports whether the WAL was written since its previous invocation.
    pub(crate) fn watch_log_writes(&self) -> impl FnMut() -> bool {
        let syncs = || self.log.lock().syncs;
        let mut previous = syncs();
        move || {
            let before = previous;
            previous = syncs();
            previous != before
        }
    }

    /// Returns a throttle for background work on the calling thread.
    pub fn throttle(self: &Arc<Self>) -> Throttle {
        let board = self.clone();
        Throttle::new(move || board.log.lock().syncs)
    }

    /// Publishes a partition's metrics. Memory use and stream offsets are updated only if `with_memory` is
    /// set.
    pub fn publish(&self, partition: &Partition, with_memory: bool) {
        // Measure before taking the lock, which all partitions share.
        let measured = with_memory.then(|| (partition.store().memory(), partition.streams()));
        let mut partitions = self.partitions.lock();
        let entry = partitions.entry(partition.id).or_default();
        entry.partition = partition.id;
        entry.leads = partition.is_serving();
        entry.has_failed = partition.has_failed();
        entry.applied_index = partition.applied_index();
        entry.last_timestamp_us = entry.last_timestamp_us.max(partition.last_timestamp_us());
        entry.catalog_changes = partition.store().catalog_changes();
        entry.expired.clear();
        entry.expired.extend(partition.expired());

        if let Some((memory, streams)) = measured {
            entry.memory = memory;
            entry.streams = streams;
        }
    }

    pub(super) fn publish_counters(&self, counters: &Counters) {
        self.counters.lock().clone_from(counters);
    }

    pub fn counters(&self) -> Counters {
        self.counters.lock().clone()
    }

    /// Returns the roles of all partitions, in partition order.
    pub fn roles(&self) -> Vec<PartitionRole> {
        let role = |metrics: &PartitionMetrics| PartitionRole {
            partition: metrics.partition,
            leads: metrics.leads,
            applied_index: metrics.applied_index,
        };
        self.partitions.lock().values().map(role).collect()
    }

    /// Returns the partitions that no longer apply the log.
    pub(crate) fn failed_partitions(&self) -> BTreeSet<u16> {
        self.partitions
            .lock()
            .values()
            .filter(|metrics| metrics.has_failed)
            .map(|metrics| metrics.partition)
            .collect()
    }

    /// Returns the time of the latest transaction in any partition.
    pub fn last_timestamp_us(&self) -> i64 {
        self.partitions.lock().values().map(|metrics| metrics.last_timestamp_us).max().unwrap_or(0)
    }

    /// Returns the number of catalog changes that the first partition has applied. All partitions apply the
    /// same changes.
    pub(crate) fn catalog_changes(&self) -> u64 {
        self.partitions.lock().get(&0).map_or(0, |metrics| metrics.catalog_changes)
    }

    /// Sums a measure over the tables of all partitions.
    pub fn sum_tables(&self, measure: impl Fn(&TableMemory) -> u64) -> u64 {
        self.partitions.lock().values().flat_map(|metrics| &metrics.memory).map(measure).sum()
    }

    /// Returns the memory that rows occupy, without indexes and free slots.
    pub fn row_bytes(&self) -> u64 {
        self.sum_tables(|table| table.copied_bytes() - table.reusable_bytes)
    }

    /// Returns the metrics of all partitions, in partition order.
    pub fn partitions(&self) -> Vec<PartitionMetrics> {
        self.partitions.lock().values().cloned().collect()
    }
}
