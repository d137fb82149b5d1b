//! The interface through which investigators' tools read the events of a custom procedure, which stores no
//! decisions.

use serde_json::Value as Json;
use std::collections::BTreeMap;
use tollgate_procedures::{system_call::message, transaction::Outcome};
use tollgate_schema::{row::RowRef, value::Value};
use tollgate_storage::Store;

/// An interpreter for the event rows of a custom procedure.
pub trait EventReader: Send + Sync {
    /// Returns the name of the event table.
    fn table(&self) -> &'static str;

    /// Returns the outcome of an event, or `Outcome::None` if it was recorded without a decision.
    fn outcome(&self, event: RowRef<'_>) -> Outcome;

    /// Returns a description of an event for display.
    fn record(&self, store: &Store, event: RowRef<'_>) -> EventRecord;

    /// Returns a short description of the entity with this key.
    fn description(&self, store: &Store, key: &Value) -> Option<String>;

    /// Returns the table and column names that records and descriptions expose. If any of these columns is
    /// personal, all records and descriptions are masked.
    fn columns_shown(&self) -> &'static [(&'static str, &'static str)];

    /// Returns the name of an index on a low-cardinality column and the timestamp, with all values of that
    /// column. The index is used to find the newest events.
    fn sources(&self, store: &Store) -> (&'static str, Vec<Value>);

    /// Returns the display name of one of the values of [`EventReader::sources`].
    fn source_name(&self, _store: &Store, source: &Value) -> String {
        source.to_string()
    }

    /// Returns the singular nouns for an event and for its source, such as `tap` and `station`.
    fn nouns(&self) -> (&'static str, &'static str) {
        ("event", "source")
    }

    /// Returns the currency in whose minor unit the procedure stores amounts. A policy can override it.
    fn currency(&self) -> Option<&'static str> {
        None
    }
}

/// Event readers, keyed by procedure name.
pub type EventReaders = BTreeMap<String, &'static dyn EventReader>;

message! {
    /// A domain-specific description of a custom procedure's event.
    struct EventRecord {
        /// A short summary, such as `entry at Harvard`.
        summary: String,
        /// A JSON object to display instead of the row.
        values: Json,
        /// The procedure's built-in checks that the event passed.
        passed: Vec<String>,
        /// The built-in check that the event failed, if any. In that case, the rules were not evaluated.
        failed_check: Option<String>,
    }
}
