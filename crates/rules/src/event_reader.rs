//! Descriptions of events in the terms of their domain, such as `entry at Harvard`, for investigators' tools.

use serde_json::Value as Json;
use std::collections::BTreeMap;
use tollgate_procedures::system_call::message;
use tollgate_schema::{row::RowRef, value::Value};
use tollgate_storage::Store;

/// An interpreter for the rows of an event table.
pub trait EventReader: Send + Sync {
    /// Returns a description of an event for display.
    fn record(&self, store: &Store, event: RowRef<'_>) -> EventRecord;

    /// Returns a short description of the entity with this key.
    fn description(&self, store: &Store, key: &Value) -> Option<String>;

    /// Returns the table and column names that records and descriptions expose. If any of these columns is
    /// personal, all records and descriptions are masked.
    fn columns_shown(&self) -> &'static [(&'static str, &'static str)];
}

/// Event readers, keyed by the uppercase name of their table.
pub type EventReaders = BTreeMap<String, &'static dyn EventReader>;

message! {
    /// A domain-specific description of an event.
    struct EventRecord {
        /// A short summary, such as `entry at Harvard`.
        summary: String,
        /// A JSON object to display instead of the row.
        values: Json,
        /// The procedure's built-in checks that the event passed.
        passed: Vec<String>,
    }
}
