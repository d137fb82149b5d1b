//! The names that the writer and the readers of a Parquet export share (docs/guides/parquet-export.md).

pub const CHANGES: &str = "tollgate_changes";
pub const ERASURES: &str = "tollgate_erasures";
pub const RESTORES: &str = "tollgate_restores";

/// The Hive-style partition key. It has no leading `_`, because some readers skip such directories.
pub const DATE: &str = "tollgate_date";

pub const PARTITION: &str = "tollgate_partition";
pub const OFFSET: &str = "tollgate_offset";
pub const TIME: &str = "tollgate_time";
pub const SOURCE: &str = "tollgate_source";
pub const BATCH: &str = "tollgate_batch";

pub const EVENT: &str = "tollgate_event";
pub const POLICY: &str = "tollgate_policy";
pub const ACTION: &str = "tollgate_action";
pub const ORIGIN: &str = "tollgate_origin";
pub const BACKLOG_TIME: &str = "tollgate_backlog_time";

/// The origin of an event that the calling procedure refused.
pub const REFUSAL: &str = "refusal";
/// The origin of an event that no rules evaluated.
pub const IMPORT: &str = "import";

/// The columns that a reader adds to the decisions, from the changes.
pub const LABEL: &str = "tollgate_label";
pub const LABEL_TIME: &str = "tollgate_label_time";
pub const LABEL_COMMIT_TIME: &str = "tollgate_label_commit_time";
