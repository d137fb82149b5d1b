//! The kinds of background work, and the properties that each must declare.

use super::Backoff;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkKind {
    /// A task that `CREATE TASK` declares.
    Task,
    /// The runs of a scheduled policy.
    Schedule,
    /// The consumption of a topic.
    Import,
    /// The reports of an import's offsets to its consumer group.
    ImportOffsets,
    Export,
    Backup,
    Webhook,
    /// The leader's upkeep of the data, such as firing timers and indexing decisions.
    Maintenance,
    /// Each node's upkeep of its own files and queues, such as snapshots and compaction.
    Storage,
}

impl WorkKind {
    /// Returns the name that the status and the metrics use.
    pub fn name(self) -> &'static str {
        match self {
            WorkKind::Task => "task",
            WorkKind::Schedule => "schedule",
            WorkKind::Import => "import",
            WorkKind::ImportOffsets => "import_offsets",
            WorkKind::Export => "export",
            WorkKind::Backup => "backup",
            WorkKind::Webhook => "webhook",
            WorkKind::Maintenance => "maintenance",
            WorkKind::Storage => "storage",
        }
    }

    /// Returns whether the work changes anything outside the database. The match has no wildcard, so that a
    /// new kind cannot omit the decision.
    pub(super) fn reaches_outside(self) -> bool {
        use WorkKind::*;

        match self {
            ImportOffsets | Export | Backup | Webhook => true,
            Task | Schedule | Import | Maintenance | Storage => false,
        }
    }

    pub(super) fn runs_on_followers(self) -> bool {
        self == WorkKind::Storage
    }

    pub(super) fn backoff(self) -> Backoff {
        let seconds = Duration::from_secs;

        // A run can scan whole tables, and a backup starts by reading all manifests.
        match self {
            WorkKind::Task => Backoff::new(seconds(1), seconds(300)),
            WorkKind::Schedule => Backoff::new(seconds(10), seconds(300)),
            WorkKind::Backup => Backoff::new(seconds(1), seconds(30)),
            WorkKind::Import => Backoff::new(seconds(1), seconds(10)),
            _ => Backoff::default(),
        }
    }
}
