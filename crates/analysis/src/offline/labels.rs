//! The labels in the store of an offline run that a late event must not see.

use rustc_hash::FxHashMap;
use std::collections::hash_map::Entry;
use tollgate_rules::{
    model::{DecisionId, LabeledHistory},
    runtime::{
        label_times::{Horizon, LabelLogs},
        stored_decision::LabelRecord,
    },
};
use tollgate_schema::{catalog::TableId, record::column_value, row::RowRef, value::Value};
use tollgate_storage::Store;

/// A label with a time, and the row that has it.
pub(super) struct RecentLabel {
    /// The index of the event.
    pub(super) index: u64,
    pub(super) table: TableId,
    /// The partitioning key, because the events of several customers can share an ID.
    pub(super) home: Value,
    pub(super) record: LabelRecord<'static>,
}

/// The labels that have been written, although an event from before their time can still arrive.
pub(super) struct RecentLabels {
    by_id: FxHashMap<DecisionId, Vec<RecentLabel>>,
    horizon: Horizon,
}

impl RecentLabels {
    pub(super) fn new() -> RecentLabels {
        RecentLabels { by_id: FxHashMap::default(), horizon: Horizon::NONE }
    }

    /// Adds the label of the event with this `id` and time.
    pub(super) fn insert(&mut self, id: DecisionId, at_us: i64, label: RecentLabel) {
        self.horizon.include(at_us, &label.record);
        self.by_id.entry(id).or_default().push(label);
    }

    /// Removes the label of the event at `index`.
    pub(super) fn remove(&mut self, id: DecisionId, index: u64) {
        if let Entry::Occupied(mut labels) = self.by_id.entry(id) {
            labels.get_mut().retain(|label| label.index != index);
            if labels.get().is_empty() {
                labels.remove();
            }
        }
    }
}

impl LabelLogs for RecentLabels {
    fn horizon(&self, _: &LabeledHistory) -> Horizon {
        self.horizon
    }

    fn log<'a>(&'a self, store: &'a Store, id: &DecisionId, row: RowRef<'_>) -> Vec<LabelRecord<'a>> {
        let is_own = |label: &&RecentLabel| {
            let table = store.catalog().table(label.table);
            table.partition_column.is_none_or(|column| column_value(table, row, column) == label.home)
        };
        self.by_id.get(id).into_iter().flatten().filter(is_own).map(|label| label.record.clone()).collect()
    }
}
