//! The projected time until memory or the disk is full.
//!
//! Process memory and free disk space rise and fall with every snapshot, so their slope is misleading. The
//! projection uses sizes that a flush does not change: the tables that always stay in memory, and the disk
//! space that the data would take if it were flushed now.

use super::node_status::ProcessMonitor;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use tollgate_node::runtime::disk_tier::DiskTierStats;
use tollgate_registry::Registry;
use tollgate_rules::tiering::tiered_tables;
use tollgate_storage::TableMemory;
use tollgate_sys::{clock, usage};

const SAMPLE_INTERVAL_MS: u64 = 2_000;
/// One hour of samples.
const SAMPLES_MAX: usize = 1_800;
const SAMPLES_MIN: usize = 6;
/// Ten years. Slower growth counts as none.
const HORIZON_S: f64 = 3_650.0 * 86_400.0;
/// Tables that stay in memory are stored in each of the retained snapshots.
const RETAINED_SNAPSHOTS: f64 = 2.0;

/// The remaining capacity of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CapacityStatus {
    pub memory: Projection,
    pub disk: Projection,
}

/// The growth of the data in memory or on disk over the last hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Projection {
    /// The space left until writes are rejected. For memory, this includes cached and unflushed rows.
    pub available_bytes: u64,
    /// Null until there are enough samples, which takes about ten seconds.
    pub growth_bytes_per_s: Option<f64>,
    /// The time until no space is left. Null if the growth is unknown, or if it takes more than ten years.
    pub full_in_s: Option<u64>,
}

impl Projection {
    fn new(available_bytes: u64, trend: &Trend) -> Projection {
        let growth_bytes_per_s = trend.bytes_per_s();
        let seconds = growth_bytes_per_s.map(|growth| available_bytes as f64 / growth);
        let seconds = seconds.filter(|seconds| (0.0..HORIZON_S).contains(seconds));
        let full_in_s = if available_bytes == 0 { Some(0) } else { seconds.map(|seconds| seconds as u64) };
        Projection { available_bytes, growth_bytes_per_s, full_in_s }
    }
}

/// Recent samples of a size, as milliseconds and bytes.
#[derive(Default)]
struct Trend(VecDeque<(u64, f64)>);

impl Trend {
    fn push(&mut self, now_ms: u64, bytes: f64) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now_ms, bytes));
    }

    /// Returns the median slope between samples that are half the window apart (Theil's incomplete method).
    /// It ignores outliers, such as a sample taken during a flush.
    fn bytes_per_s(&self) -> Option<f64> {
        if self.0.len() < SAMPLES_MIN {
            return None;
        }

        let pairs = self.0.iter().zip(self.0.iter().skip(self.0.len() / 2));
        let mut slopes =
            Vec::from_iter(pairs.map(|(old, new)| (new.1 - old.1) * 1e3 / (new.0 - old.0) as f64));
        let middle = slopes.len() / 2;
        let (_, median, _) = slopes.select_nth_unstable_by(middle, f64::total_cmp);
        Some(*median)
    }
}

/// A measurement of all tables.
#[derive(Default)]
struct Sizes {
    /// The memory of the tables that are not tiered.
    memory_only_bytes: u64,
    unflushed_bytes: u64,
    /// The rows of tiered tables, in either tier.
    tiered_rows: u64,
    disk_rows: u64,
    file_bytes: u64,
}

/// The recent growth of a node's data.
#[derive(Default)]
pub struct Growth {
    memory: Trend,
    disk: Trend,
    has_disk_rows: bool,
}

impl Growth {
    fn record(&mut self, now_ms: u64, sizes: &Sizes) {
        let has_disk_rows = sizes.disk_rows > 0 && sizes.file_bytes > 0;
        if self.has_disk_rows != has_disk_rows {
            self.has_disk_rows = has_disk_rows;
            self.disk = Trend::default();
        }

        let tiered_bytes = if has_disk_rows {
            sizes.file_bytes as f64 / sizes.disk_rows as f64 * sizes.tiered_rows as f64
        } else {
            // The compression ratio is unknown until the first flush.
            sizes.unflushed_bytes as f64
        };

        self.memory.push(now_ms, sizes.memory_only_bytes as f64);
        self.disk.push(now_ms, tiered_bytes + RETAINED_SNAPSHOTS * sizes.memory_only_bytes as f64);
    }
}

impl ProcessMonitor {
    /// Samples the table sizes if a sample is due.
    pub fn sample_growth(&self, registry: &Registry) {
        let now_ms = clock::stopwatch_us() / 1000;
        let mut growth = self.growth.lock();
        if growth.memory.0.back().is_some_and(|(last_ms, _)| now_ms < last_ms + SAMPLE_INTERVAL_MS) {
            return;
        }

        let tiered = tiered_tables(registry.catalog(), registry.policies());
        let file_bytes = self.board.disk_tier.lock().bytes;
        let is_tiered = |table: &TableMemory| table.disk_rows > 0 || tiered.contains(&table.table);
        let mut sizes = Sizes { file_bytes, ..Sizes::default() };

        for table in self.board.partitions().iter().flat_map(|partition| &partition.memory) {
            let bytes = (table.copied_bytes() + table.index_bytes).saturating_sub(table.reusable_bytes);
            if is_tiered(table) {
                sizes.unflushed_bytes += bytes;
                sizes.tiered_rows += table.rows;
                sizes.disk_rows += table.disk_rows;
            } else {
                sizes.memory_only_bytes += bytes;
            }
        }

        growth.record(now_ms, &sizes);
    }
}

impl CapacityStatus {
    pub fn gather(monitor: &ProcessMonitor, tier: &DiskTierStats) -> CapacityStatus {
        let usage = monitor.usage();
        let limits = &monitor.config.limits;
        let limit = usage::memory_max(usage, limits.memory_bytes);
        let needed = usage.used_bytes(limit).saturating_sub(tier.unflushed_bytes + tier.cache_bytes);
        let growth = monitor.growth.lock();

        CapacityStatus {
            memory: Projection::new(limit.saturating_sub(needed), &growth.memory),
            disk: Projection::new(usage.disk_free_bytes.saturating_sub(limits.disk_free_bytes), &growth.disk),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes 10 rows per second, which take 800 bytes in memory and 100 on disk.
    #[test]
    fn flushes_do_not_affect_the_projection() {
        for (flush_every_s, memory_bytes_per_s) in [(7, 0), (600, 0), (5_000, 0), (600, 500)] {
            let mut growth = Growth::default();
            for second in (0..12_000).step_by(2) {
                let tiered_rows = 1_000 + 10 * second;
                let unflushed = 10 * (second % flush_every_s);
                let disk_rows = tiered_rows - unflushed;

                // In some samples, the files have been written but the rows have not moved yet.
                let file_bytes = 100 * if second % 20 == 0 { tiered_rows } else { disk_rows };
                let memory_only_bytes = 9_000 + memory_bytes_per_s * second;
                let sizes = Sizes {
                    memory_only_bytes,
                    unflushed_bytes: 800 * unflushed,
                    tiered_rows,
                    disk_rows,
                    file_bytes,
                };

                growth.record(1_000 * second, &sizes);
                if second % 250 == 100 {
                    let memory = Projection::new(1_000_000, &growth.memory).full_in_s;
                    let disk = Projection::new(1_000_000, &growth.disk).full_in_s;
                    assert_eq!(memory, 1_000_000u64.checked_div(memory_bytes_per_s));
                    assert_eq!(disk, Some(1_000_000 / (1_000 + 2 * memory_bytes_per_s)));
                }
            }
        }
    }

    #[test]
    fn only_recent_growth_is_projected() {
        let full_in_s = |samples: u64, bytes: fn(f64) -> f64| {
            let mut trend = Trend::default();
            for second in 0..samples {
                trend.push(1_000 * second, bytes(second as f64));
            }
            Projection::new(1_000, &trend).full_in_s
        };

        assert_eq!([0, 5, 6].map(|samples| full_in_s(samples, |second| second)), [None, None, Some(1_000)]);
        assert_eq!(full_in_s(100, |second| 100.0 - second), None);
        assert_eq!(full_in_s(9_000, |second| second.min(7_000.0)), None);
        assert_eq!(Projection::new(0, &Trend::default()).full_in_s, Some(0));
    }
}
