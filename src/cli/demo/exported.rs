//! Configuration and progress of the demo's export to an external Kafka cluster.

use crate::cli::output::grouped;
use serde_json::{Value as Json, json};
use tollgate_config::export::ExportConfig;
use tollgate_services::status::exports::{ExportState, PartitionExportStatus};

/// Backlog limit, lower than the default to bound memory use while Kafka is unreachable.
const BACKLOG_ROWS_MAX: u64 = 1_000_000;

/// Returns an at-least-once export of the metro streams.
pub(super) fn config(brokers: &str) -> ExportConfig {
    ExportConfig {
        name: "demo".to_string(),
        brokers: brokers.to_string(),
        streams: ["FRAUD", "TRIPS", "CARD_ALERT_EXPORT"].map(str::to_string).to_vec(),
        backlog_rows_max: BACKLOG_ROWS_MAX,
        ..ExportConfig::default()
    }
}

/// Export progress, summed over all streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExportProgress {
    pub(super) rows: u64,
    pub(super) lag_rows: u64,
    pub(super) state: &'static str,
}

impl ExportProgress {
    /// Sums the progress of all partitions. Returns `None` if the demo has no export.
    pub(super) fn from_partitions(partitions: &[PartitionExportStatus]) -> Option<ExportProgress> {
        let is_any = |state| partitions.iter().any(|partition| partition.state == state);
        let state = if is_any(ExportState::Stopped) {
            "stopped"
        } else if is_any(ExportState::Waiting) {
            "waiting"
        } else if is_any(ExportState::Starting) {
            "connecting"
        } else {
            "running"
        };

        (!partitions.is_empty()).then(|| ExportProgress {
            rows: partitions.iter().map(|partition| partition.rows).sum(),
            lag_rows: partitions.iter().map(|partition| partition.lag_rows).sum(),
            state,
        })
    }

    pub(super) fn text(&self) -> String {
        format!("{} rows, {} behind, {}", grouped(self.rows), grouped(self.lag_rows), self.state)
    }

    pub(super) fn json(&self) -> Json {
        json!({ "rows": self.rows, "lag_rows": self.lag_rows, "state": self.state })
    }
}
