//! Export status for operators: the progress and errors of each stream partition. Export threads write it,
//! and any thread can read it.

use crate::lake::is_event_table;
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use tollgate_config::export::{ExportConfig, ExportMode};
use tollgate_engine::{call::PartitionId, high_watermarks::HighWatermarks};
use tollgate_node::background::{Supervisor, Work, WorkKind, promotion};
use tollgate_schema::catalog::{Catalog, JOURNAL_STREAM, TableId};
use tollgate_services::status::exports::{ExportState, ExportStatusSource, LakeFiles, PartitionExportStatus};
use tollgate_sys::clock;

/// The statistics of all exports that have started on this node.
#[derive(Debug, Default)]
pub struct ExportStats(Mutex<Vec<Arc<PartitionExportStats>>>);

/// The export statistics of one stream partition. A full table export is reported as partition 0.
#[derive(Debug)]
pub(crate) struct PartitionExportStats {
    pub export: String,
    /// `None` for a table export.
    pub mode: Option<ExportMode>,
    pub stream: TableId,
    pub stream_name: String,
    pub topic: String,
    pub partition: PartitionId,
    pub(crate) first: AtomicU64,
    pub(crate) end: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
    rows: AtomicU64,
    errors: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
    lost_rows: AtomicU64,
    health: Mutex<Health>,
    work: Work,
}

#[derive(Debug)]
struct Health {
    state: ExportState,
    last_error: Option<String>,
    files: Option<LakeFiles>,
}

impl ExportStats {
    /// Creates the stats for `exports`, which must already have been validated against `catalog`.
    pub fn register(
        &self,
        exports: &[ExportConfig],
        catalog: &Catalog,
        partitions: PartitionId,
        supervisor: &Supervisor,
    ) {
        let mut partition_exports = Vec::new();
        for export in exports {
            let streams = export.streams(catalog).unwrap_or_default().into_iter();
            let streams = streams.map(|stream| (stream.id, Some(export.mode()), partitions));
            let tables = export.tables(catalog).unwrap_or_default().into_iter();
            let (events, tables): (Vec<_>, Vec<_>) = tables.partition(|id| is_event_table(catalog, *id));
            let tables = tables.into_iter().map(|id| (id, None, 1));

            let journal =
                catalog.find(JOURNAL_STREAM).filter(|_| !export.packs.is_empty() || !events.is_empty());
            let journal = journal.map(|id| (id, Some(export.mode()), partitions));
            for (id, mode, partitions) in streams.chain(journal).chain(tables) {
                for partition in 0..partitions {
                    partition_exports.push(Arc::new(PartitionExportStats {
                        export: export.name.clone(),
                        mode,
                        stream: id,
                        stream_name: catalog.table(id).name.clone(),
                        topic: export.topic_of(catalog.table(id)),
                        partition,
                        first: AtomicU64::new(0),
                        end: AtomicU64::new(0),
                        acknowledged: AtomicU64::new(0),
                        rows: AtomicU64::new(0),
                        errors: AtomicU64::new(0),
                        dead_letters: AtomicU64::new(0),
                        lost_rows: AtomicU64::new(0),
                        health: Mutex::new(Health {
                            state: ExportState::Starting,
                            last_error: None,
                            files: export.is_lake().then(LakeFiles::default),
                        }),
                        work: supervisor.register(WorkKind::Export, &export.name),
                    }));
                }
            }
        }

        // When a node becomes the leader again, exports that are still configured keep their counters.
        let mut all = self.0.lock();
        let reuse_existing = |new: Arc<PartitionExportStats>| {
            all.iter().find(|existing| existing.is_same(&new)).cloned().unwrap_or(new)
        };
        *all = partition_exports.into_iter().map(reuse_existing).collect();
    }

    /// Returns whether an export writes Parquet files of streams or packs.
    pub(crate) fn has_batches(&self, export: &ExportConfig) -> bool {
        export.is_lake() && self.for_export(&export.name).iter().any(|stats| stats.mode.is_some())
    }

    /// Returns the stats of all partitions of one export.
    pub(crate) fn for_export(&self, export: &str) -> Vec<Arc<PartitionExportStats>> {
        self.0.lock().iter().filter(|stats| stats.export == export).cloned().collect()
    }
}

impl ExportStatusSource for ExportStats {
    fn status(&self, ends: &HighWatermarks) -> Vec<PartitionExportStatus> {
        self.0.lock().iter().map(|stats| stats.status(ends)).collect()
    }
}

impl PartitionExportStats {
    fn is_same(&self, other: &PartitionExportStats) -> bool {
        self.partition == other.partition
            && self.stream == other.stream
            && self.mode == other.mode
            && self.export == other.export
            && self.topic == other.topic
    }

    fn status(&self, ends: &HighWatermarks) -> PartitionExportStatus {
        let acknowledged = self.acknowledged.load(Relaxed);
        let first_offset = self.first.load(Relaxed);
        let committed = if self.mode.is_some() { ends.end(self.stream, self.partition) } else { 0 };
        let next_offset = self.end.load(Relaxed).max(committed).max(acknowledged);
        let (state, last_error, lake) = {
            let health = self.health.lock();
            (health.state, health.last_error.clone(), health.files.clone())
        };

        // The lag is unknown until the position has been loaded.
        let lag_rows = if state == ExportState::Starting { 0 } else { next_offset - acknowledged };

        let (state, last_error) = if self.work.is_withheld() {
            (ExportState::Waiting, Some(promotion::AWAITED.to_string()))
        } else {
            (state, last_error)
        };

        PartitionExportStatus {
            export: self.export.clone(),
            mode: self.mode.map_or("full_table", ExportMode::name).to_string(),
            stream: self.stream_name.clone(),
            partition: self.partition,
            topic: self.topic.clone(),
            state,
            first_offset,
            next_offset,
            acknowledged,
            lag_rows,
            rows: self.rows.load(Relaxed),
            errors: self.errors.load(Relaxed),
            dead_letters: self.dead_letters.load(Relaxed),
            lost_rows: self.lost_rows.load(Relaxed),
            last_error,
            lake,
        }
    }

    /// Marks the export as running, unless it has stopped permanently.
    pub(crate) fn mark_running(&self) {
        let mut health = self.health.lock();
        if health.state != ExportState::Stopped {
            health.state = ExportState::Running;
            self.work.succeeded();
        }
    }

    /// Records the delivery of `rows` rows.
    pub(crate) fn record_delivered(&self, rows: u64) {
        self.rows.fetch_add(rows, Relaxed);
        self.mark_running();
    }

    /// Records a written Parquet file and its row count.
    pub(crate) fn record_file(&self, path: &str, rows: u64) {
        if let Some(lake) = &mut self.health.lock().files {
            lake.files += 1;
            lake.last_file = Some(path.to_string());
            lake.last_file_us = Some(clock::wall_us());
        }
        self.record_delivered(rows);
    }

    /// Records an error that will be retried.
    pub(crate) fn record_error(&self, error: &str) {
        self.errors.fetch_add(1, Relaxed);
        let mut health = self.health.lock();
        health.last_error = Some(error.to_string());
        if health.state != ExportState::Stopped {
            health.state = ExportState::Waiting;
            self.work.failed(self.locate(error));
        }
    }

    /// Records a fatal error.
    pub(crate) fn mark_stopped(&self, error: &str) {
        self.errors.fetch_add(1, Relaxed);
        self.work.stopped(self.locate(error));

        let mut health = self.health.lock();
        health.state = ExportState::Stopped;
        health.last_error = Some(error.to_string());
    }

    fn locate(&self, error: &str) -> String {
        format!("partition {} of {}: {error}", self.partition, self.stream_name)
    }

    /// Records rows before offset `next` that were trimmed without being exported.
    pub(crate) fn record_lost(&self, rows: u64, next: u64) {
        if self.lost_rows.fetch_add(rows, Relaxed) == 0 {
            let PartitionExportStats { export, stream_name, partition, .. } = self;
            tracing::error!(
                export,
                stream = stream_name,
                partition,
                "{rows} rows before offset {next} were trimmed before they were exported, because the \
                 backlog exceeded backlog_rows_max; further losses are counted but not logged"
            );
        }
    }
}
