//! Export status for operators: the progress and errors of each stream partition. Export threads write it,
//! and any thread can read it.

use parking_lot::Mutex;
use serde::Serialize;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use tollgate_config::export::{ExportConfig, ExportMode};
use tollgate_engine::{call::PartitionId, high_watermarks::HighWatermarks};
use tollgate_schema::catalog::{Catalog, TableId};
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
    pub(super) first: AtomicU64,
    pub(super) end: AtomicU64,
    pub(super) acknowledged: AtomicU64,
    rows: AtomicU64,
    errors: AtomicU64,
    pub(super) dead_letters: AtomicU64,
    lost_rows: AtomicU64,
    health: Mutex<Health>,
}

#[derive(Debug)]
struct Health {
    state: ExportState,
    last_error: Option<String>,
    /// The log has it that rows wait.
    is_told: bool,
    files: Option<LakeFiles>,
}

/// What an export to the lake has written since the start of this node.
#[derive(Clone, Debug, Default, Serialize)]
pub struct LakeFiles {
    pub files: u64,
    /// Below the export's place.
    pub last_file: Option<String>,
    pub last_file_us: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportState {
    /// It finds out where to begin.
    Starting,
    Running,
    /// For the target, after an error; it goes on by itself.
    Waiting,
    /// It does not go on by itself.
    Stopped,
}

/// A partition's export at a moment.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionExportStatus {
    pub export: String,
    pub mode: &'static str,
    pub stream: String,
    pub partition: PartitionId,
    pub topic: String,
    pub state: ExportState,
    /// Of the oldest row that the stream still holds, and of the next one it will get.
    pub first_offset: u64,
    pub next_offset: u64,
    /// Every row before it has arrived.
    pub acknowledged: u64,
    pub lag_rows: u64,
    /// Since the start of this node.
    pub rows: u64,
    pub errors: u64,
    pub dead_letters: u64,
    pub lost_rows: u64,
    pub last_error: Option<String>,
    #[serde(flatten)]
    pub lake: Option<LakeFiles>,
}

impl ExportStats {
    /// They begin, of streams that are there: the configuration was checked.
    pub fn begin(&self, exports: &[ExportConfig], catalog: &Catalog, partitions: PartitionId) {
        let mut partition_exports = Vec::new();
        for export in exports {
            let streams = export.streams(catalog).unwrap_or_default().into_iter();
            let streams = streams.map(|stream| (stream.id, Some(export.mode()), partitions));
            let tables = export.tables(catalog).unwrap_or_default().into_iter().map(|id| (id, None, 1));
            for (id, mode, partitions) in streams.chain(tables) {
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
                            is_told: false,
                            files: export.is_lake().then(LakeFiles::default),
                        }),
                    }));
                }
            }
        }
        // A node that leads once more counts on for those that the cluster's configuration still has.
        let mut all = self.0.lock();
        let known =
            |new: Arc<PartitionExportStats>| all.iter().find(|it| it.is_same(&new)).cloned().unwrap_or(new);
        *all = partition_exports.into_iter().map(known).collect();
    }

    /// Those of one export.
    pub(super) fn of(&self, export: &str) -> Vec<Arc<PartitionExportStats>> {
        self.0.lock().iter().filter(|partition_export| partition_export.export == export).cloned().collect()
    }

    /// As they are now.
    pub fn status(&self, ends: &HighWatermarks) -> Vec<PartitionExportStatus> {
        self.0.lock().iter().map(|partition_export| partition_export.status(ends)).collect()
    }
}

impl PartitionExportStats {
    fn is_same(&self, other: &PartitionExportStats) -> bool {
        (self.partition, self.stream, self.mode) == (other.partition, other.stream, other.mode)
            && (&self.export, &self.topic) == (&other.export, &other.topic)
    }

    fn status(&self, ends: &HighWatermarks) -> PartitionExportStatus {
        let acknowledged = self.acknowledged.load(Relaxed);
        let first_offset = self.first.load(Relaxed);
        let committed = self.mode.map_or(0, |_| ends.end(self.stream, self.partition));
        let next_offset = self.end.load(Relaxed).max(committed).max(acknowledged);
        let (state, last_error, lake) = {
            let health = self.health.lock();
            (health.state, health.last_error.clone(), health.files.clone())
        };
        // Until it is known how far it came, nothing lags.
        let lag_rows = if state == ExportState::Starting { 0 } else { next_offset - acknowledged };
        PartitionExportStatus {
            export: self.export.clone(),
            mode: self.mode.map_or("pictures", ExportMode::name),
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

    /// Rows could leave.
    pub(super) fn runs(&self) {
        let mut health = self.health.lock();
        if health.state != ExportState::Stopped {
            health.state = ExportState::Running;
        }
    }

    /// So many rows arrived.
    pub(super) fn arrived(&self, rows: u64) {
        self.rows.fetch_add(rows, Relaxed);
        self.runs();
        if std::mem::take(&mut self.health.lock().is_told) {
            let PartitionExportStats { export, stream_name, partition, .. } = self;
            tracing::info!(export, stream = stream_name, partition, "rows leave again");
        }
    }

    /// A file with so many rows is in the lake.
    pub(super) fn note_file(&self, path: &str, rows: u64) {
        if let Some(lake) = &mut self.health.lock().files {
            let (last_file, last_file_us) = (Some(path.to_string()), Some(clock::wall_us()));
            *lake = LakeFiles { files: lake.files + 1, last_file, last_file_us };
        }
        self.arrived(rows);
    }

    /// Something went wrong; it will be tried again. Logged the first time since rows arrived.
    pub(super) fn waits(&self, error: &str) {
        self.errors.fetch_add(1, Relaxed);
        let mut health = self.health.lock();
        let PartitionExportStats { export, stream_name, partition, .. } = self;
        if !std::mem::replace(&mut health.is_told, true) {
            tracing::warn!(export, stream = stream_name, partition, "the export waits: {error}");
        } else {
            tracing::debug!(export, stream = stream_name, partition, "the export still waits: {error}");
        }
        health.last_error = Some(error.to_string());
        if health.state != ExportState::Stopped {
            health.state = ExportState::Waiting;
        }
    }

    /// It will not be tried again.
    pub(super) fn stops(&self, error: &str) {
        self.errors.fetch_add(1, Relaxed);
        let PartitionExportStats { export, stream_name, partition, .. } = self;
        tracing::error!(export, stream = stream_name, partition, "the export has stopped: {error}");
        let mut health = self.health.lock();
        health.state = ExportState::Stopped;
        health.last_error = Some(error.to_string());
    }

    pub(super) fn loses(&self, rows: u64, next: u64) {
        if self.lost_rows.fetch_add(rows, Relaxed) == 0 {
            let PartitionExportStats { export, stream_name, partition, .. } = self;
            tracing::error!(
                export,
                stream = stream_name,
                partition,
                "{rows} rows before {next} were trimmed before they could leave: the export was behind by \
                 backlog_rows_max; more are only counted"
            );
        }
    }
}
