//! The progress and errors of exports, as reported to operators.

use serde::{Deserialize, Serialize};
use tollgate_engine::{call::PartitionId, high_watermarks::HighWatermarks};

/// A provider of export status.
pub trait ExportStatusSource: Send + Sync {
    /// Returns one entry per export, stream and partition. The lag is measured against `ends`.
    fn status(&self, ends: &HighWatermarks) -> Vec<PartitionExportStatus>;
}

/// The files that a Parquet export has written since this node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LakeFiles {
    #[schema(required = false)]
    pub files: u64,
    /// The path of the latest file, relative to the export's destination.
    pub last_file: Option<String>,
    pub last_file_us: Option<i64>,
}

/// The state of one partition's export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ExportState {
    /// The export is determining its starting position.
    Starting,
    Running,
    /// The export has failed and will retry automatically.
    Waiting,
    /// The export has failed permanently and needs operator action.
    Stopped,
}

/// The current status of one partition's export.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PartitionExportStatus {
    pub export: String,
    pub mode: String,
    pub stream: String,
    #[schema(value_type = u16)]
    pub partition: PartitionId,
    pub topic: String,
    pub state: ExportState,
    /// The offset of the oldest retained row.
    pub first_offset: u64,
    /// The offset that the stream's next row will get.
    pub next_offset: u64,
    /// The offset below which all rows have been exported.
    pub acknowledged: u64,
    pub lag_rows: u64,
    /// Rows exported since this node started.
    pub rows: u64,
    pub errors: u64,
    pub dead_letters: u64,
    pub lost_rows: u64,
    pub last_error: Option<String>,
    #[serde(flatten)]
    #[schema(value_type = LakeFiles)]
    pub lake: Option<LakeFiles>,
}
