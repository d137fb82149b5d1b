//! The progress and errors of imports, as reported to operators.

use serde::{Deserialize, Serialize};

/// A provider of import status.
pub trait ImportStatusSource: Send + Sync {
    /// Returns one entry per configured import on the leader, and none on a follower.
    fn status(&self) -> Vec<ImportStatus>;
}

/// The state of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ImportState {
    /// The import is connecting to the brokers.
    #[default]
    Starting,
    Running,
    /// An operator has paused the import.
    Paused,
    /// The import has failed and will retry automatically.
    Waiting,
    /// The import cannot continue without skipping or repeating records, and needs operator action.
    Stopped,
}

/// The current status of an import.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ImportStatus {
    pub name: String,
    pub topic: String,
    /// The destination of the records, such as `policy shop.checkout`.
    pub target: String,
    pub state: ImportState,
    /// The reason for the state `waiting` or `stopped`, or a problem that does not block the import.
    pub error: Option<String>,
    /// The sum of the partitions' lags, or null if the end of any partition is unknown.
    pub lag_records: Option<u64>,
    /// The age of the oldest record that may still have to be applied, or null if it is unknown.
    pub lag_seconds: Option<u64>,
    /// Records consumed since this node started, including dead letters.
    pub records: u64,
    /// Dead letters written since this node started.
    pub dead_letters: u64,
    pub partitions: Vec<ImportPartitionStatus>,
}

/// The position of an import in one partition of its topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ImportPartitionStatus {
    pub partition: i32,
    /// The offset below which all records have been applied.
    pub next_offset: i64,
    /// The offset after the last committed record, or null if the brokers have not reported it.
    pub end_offset: Option<i64>,
}

impl ImportPartitionStatus {
    /// Returns the number of offsets that remain, which includes those of compacted records and of
    /// transaction markers.
    pub fn lag_records(&self) -> Option<u64> {
        Some((self.end_offset? - self.next_offset).max(0) as u64)
    }
}
