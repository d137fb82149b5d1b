//! Hides a label from events that are dated before it became known.
//!
//! An event's row holds its latest label, and its decision holds a log of the labels that came with a time.
//! Each table has a [`Horizon`], after which all of its labels are known. An event at or after the horizon
//! reads rows as they are. Any other event reads copies of the affected rows, with the labels of its time.

use super::{
    buffers::with_key,
    labeled_rows, labels,
    stored_decision::{DecisionHeader, LabelRecord},
    system_tables::Partitions,
};
use crate::model::{DecisionId, LabeledHistory, SystemTables, decision_id, hex, text_of};
use rustc_hash::{FxBuildHasher, FxHashMap};
use smallvec::SmallVec;
use std::hash::BuildHasher;
use tollgate_cel::RowBudget;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateCounters, TollgateCountersRef},
};
use tollgate_schema::{
    catalog::TableId,
    record::column_value,
    row::{RowBuf, RowRef},
};
use tollgate_storage::{Store, Timeline, key};

/// Returns the label that an event at `at_us` sees. `log` holds the records of one column, oldest first.
///
/// Among labels with a time, the latest known one applies, regardless of the order of arrival. A label
/// without a time supersedes everything that was recorded before it.
pub fn label_at<'l>(log: impl Iterator<Item = &'l LabelRecord<'l>>, at_us: i64) -> Option<&'l str> {
    // `None` sorts first, so a record without a time is always visible and loses to any with a time.
    let known = current(log).into_iter().filter(|record| record.visible_us() <= Some(at_us));
    known.max_by_key(|record| record.known_us)?.label.as_deref()
}

/// Returns the records of one column that no later record has superseded.
pub fn current<'l>(log: impl Iterator<Item = &'l LabelRecord<'l>>) -> SmallVec<&'l LabelRecord<'l>, 4> {
    let mut current = SmallVec::<&LabelRecord<'_>, 4>::new();
    for record in log {
        // Importing a file again with another delay corrects the time of its labels.
        let is_corrected = |old: &LabelRecord<'_>| record.is_imported && old.label == record.label;
        current
            .retain(|old| record.known_us.is_some() && old.known_us != record.known_us && !is_corrected(old));
        current.push(record);
    }

    current
}

/// Upper bounds on the label times of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// The time at which all labels are known.
    pub known_us: i64,
    /// The longest time between an event and its label.
    pub delay_us: i64,
}

impl Horizon {
    /// The horizon of a table without label times.
    pub const NONE: Horizon = Horizon { known_us: i64::MIN, delay_us: 0 };

    /// Extends the horizon to a label of an event at `at_us`.
    pub fn include(&mut self, at_us: i64, record: &LabelRecord<'_>) {
        let Some(known_us) = record.visible_us() else { return };
        self.known_us = self.known_us.max(known_us);
        self.delay_us = self.delay_us.max(known_us.saturating_sub(at_us));
    }

    /// Returns the names of the counters that store a table's horizon.
    pub(crate) fn counter_names(table: &str) -> [String; 2] {
        ["time", "delay"].map(|bound| format!("label {bound} {}", hex(&decision_id(table, ""))))
    }

    /// Extends the stored horizon of a table. Every partition has a copy.
    pub fn store(self, table: &str, partitions: &mut Partitions<'_, '_>) -> Result<(), Abort> {
        if self == Horizon::NONE {
            return Ok(());
        }

        for (name, bound) in Horizon::counter_names(table).iter().zip([self.known_us, self.delay_us]) {
            for partition in 0..partitions.count() {
                let mut tx = partitions.at(partition);
                if tx.read().tollgate_counters().get(name).is_none_or(|row| row.next_number() < bound) {
                    tx.tollgate_counters().upsert(TollgateCounters { name, next_number: bound })?;
                }
            }
        }

        Ok(())
    }
}

/// A source of label logs: the stored decisions, or the state of a backtest.
pub trait LabelLogs {
    /// Returns the horizon of a history's table.
    fn horizon(&self, history: &LabeledHistory) -> Horizon;
    /// Returns the label log of the event with this `id` and `row`, which is in `store`.
    fn log<'a>(&'a self, store: &'a Store, id: &DecisionId, row: RowRef<'_>) -> Vec<LabelRecord<'a>>;
}

/// The label logs of the stored decisions.
pub(crate) struct StoredLogs<'a> {
    pub(crate) tables: &'a SystemTables,
    pub(crate) home: &'a Store,
}

impl LabelLogs for StoredLogs<'_> {
    fn horizon(&self, history: &LabeledHistory) -> Horizon {
        let table = self.tables.table_id(TollgateCounters::ID);
        let [time, delay] = &history.counters;
        let read = |name: &str| {
            let row = with_key(|key| {
                key::push_text(Some(name.as_bytes()), key);
                self.home.find(table, key)
            })?;
            Some(TollgateCountersRef::from(self.home.row(table, row)).next_number())
        };

        if self.home.count(table) == 0 {
            return Horizon::NONE;
        }

        let Some(known_us) = read(time) else { return Horizon::NONE };
        let Some(delay_us) = read(delay) else { return Horizon::NONE };
        Horizon { known_us, delay_us }
    }

    fn log<'a>(&'a self, store: &'a Store, id: &DecisionId, _: RowRef<'_>) -> Vec<LabelRecord<'a>> {
        let row = self.tables.decision_row(store, id);
        let header = row.and_then(|row| DecisionHeader::from_row(row, store).ok());
        header.and_then(|header| header.extras().ok()).map_or_else(Vec::new, |extras| extras.labels)
    }
}

/// The rows of one history that had other labels at the time of an event.
pub(crate) struct EarlierRows {
    /// The indexes of the entity and its history.
    pub(crate) source: (usize, usize),
    /// Each stored row with its earlier version, by the hash of the stored row.
    rows: FxHashMap<u64, Vec<[RowBuf; 2]>>,
    time_offset: usize,
    /// The timestamp of the newest row that the window limit left unchecked.
    unchecked_us: Option<i64>,
    /// Whether all rows were checked, and there are so many that rules should correct totals and summaries
    /// instead of scanning.
    pub(crate) is_large_key: bool,
}

impl EarlierRows {
    /// Finds the rows of `timeline` after `since_us` whose labels were different at `at_us`. `store_of` maps
    /// a row and the store in which it was found to the store of its decision.
    #[inline(never)]
    pub(crate) fn find<'a>(
        history: &LabeledHistory,
        timeline: Timeline<'a>,
        store_of: impl Fn(&'a Store, RowRef<'_>) -> &'a Store,
        logs: &dyn LabelLogs,
        since_us: i64,
        at_us: i64,
        window_limit: usize,
    ) -> Option<EarlierRows> {
        let time_offset = history.path.time_offset;
        let mut unchecked_us = None;
        let mut rows = FxHashMap::<_, Vec<_>>::default();

        let mut check = |store: &'a Store, row: RowRef<'_>| {
            let log_of = |id: &DecisionId| logs.log(store_of(store, row), id, row);
            if let Some(earlier) = earlier_row(history, store, timeline.table, row, log_of, at_us) {
                rows.entry(hash_of(row)).or_default().push([row.to_buf(), earlier]);
            }
        };

        let labeled = labeled_rows::of_large_key(history, timeline, since_us, window_limit);
        if let Some(labeled) = &labeled {
            for row in labeled {
                check(timeline.stores[0], row.as_ref());
            }
        } else {
            // Visit one store at a time, because a merged scan would not reveal where each row came from.
            for stores in timeline.stores.chunks(1) {
                let mut budget = RowBudget::new(window_limit / timeline.stores.len());
                Timeline { stores, ..timeline }.visit(since_us..=i64::MAX, |row| {
                    if !budget.admits(row) {
                        unchecked_us = unchecked_us.max(Some(row.integer(time_offset, 8)));
                        return false;
                    }

                    check(stores[0], row);
                    true
                });
            }
        }

        let may_differ = !rows.is_empty() || unchecked_us.is_some();
        let is_large_key = labeled.is_some();
        may_differ.then_some(EarlierRows {
            source: history.source,
            rows,
            time_offset,
            unchecked_us,
            is_large_key,
        })
    }

    /// Implements [`RuleInputs::corrections`](tollgate_cel::RuleInputs::corrections).
    pub(crate) fn corrections(&self) -> Vec<(RowRef<'_>, i64)> {
        let pairs = self.rows.values().flatten();
        pairs.flat_map(|[stored, earlier]| [(stored.as_ref(), -1), (earlier.as_ref(), 1)]).collect()
    }

    /// Returns the version of a stored row that the event sees, or `None` if it is unknown.
    pub(crate) fn version_of<'a>(&'a self, row: RowRef<'a>) -> Option<RowRef<'a>> {
        if Some(row.integer(self.time_offset, 8)) <= self.unchecked_us {
            return None;
        }

        let mut candidates = self.rows.get(&hash_of(row)).into_iter().flatten();
        Some(
            candidates
                .find(|[stored, _]| stored.as_ref() == row)
                .map_or(row, |[_, earlier]| earlier.as_ref()),
        )
    }
}

fn hash_of(row: RowRef<'_>) -> u64 {
    FxBuildHasher.hash_one((row.fixed, row.tail))
}

/// Returns a row with its labels at `at_us`. `found_in` is the history's table or its entity copy.
fn earlier_row<'l>(
    history: &LabeledHistory,
    store: &Store,
    found_in: TableId,
    row: RowRef<'_>,
    log_of: impl FnOnce(&DecisionId) -> Vec<LabelRecord<'l>>,
    at_us: i64,
) -> Option<RowBuf> {
    let events = &store.catalog().table(history.path.table).name;
    let table = store.catalog().table(found_in);
    // Removing a label has no time, so NULL is the same for all events.
    if history.columns.iter().all(|column| column_value(table, row, *column).is_null()) {
        return None;
    }

    let id = decision_id(events, &text_of(&column_value(table, row, history.id?))?);
    let log = log_of(&id);

    let mut earlier = None::<RowBuf>;
    for &column in &history.columns {
        let log = log.iter().filter(|record| record.is_for(&table.columns[column].name));
        if log.clone().any(|record| record.visible_us() > Some(at_us)) {
            // Build on the previous column's result, so that the copy has all labels of that time.
            let row = earlier.as_ref().map_or(row, RowBuf::as_ref);
            let with_label = |label| labels::with_label(table, row, column, label, at_us).ok();
            // An old label may no longer fit its column.
            earlier = with_label(label_at(log, at_us)).or_else(|| with_label(None));
        }
    }

    earlier
}
