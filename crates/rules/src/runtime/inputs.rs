//! Reads rule inputs from the store: the rows of an event's entities, ledgers and lists.

use super::{
    backfill, backlog_entries,
    buffers::with_key,
    label_times::{EarlierRows, LabelLogs, StoredLogs},
};
use crate::model::{DataSources, EntityPath, HistoryPath, LIST_MARKER, ListUse, Routing, clip, with_text_of};
use std::{cell::Cell, ops::RangeInclusive};
use tollgate_cel::{RuleInputs, WINDOW_LIMIT, is_blank};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::TollgateBacklogEntries,
    interrupt::Checkpoint,
    partitions::{PartitionSet, restart_with},
    transaction::Tx,
};
use tollgate_schema::{
    catalog::TableId,
    row::{RowBuf, RowRef},
    types::Type,
    value::{NULL_BIGINT, Value, compare, convert},
};
use tollgate_storage::{History, Store, Timeline, key, position_of, typed::Access};

/// The number of equal timestamps in a copy above which reading the source's index is cheaper than sorting.
const TIES_MAX: usize = 256;

/// The stores that rules can read in a transaction.
#[derive(Clone, Copy)]
pub struct Stores<'a> {
    /// The event's partition.
    pub(crate) home: &'a Store,
    /// The held partitions in ascending order, or empty in a single-partition transaction.
    pub(crate) all: &'a [&'a Store],
    pub now_us: i64,
    /// The time by which list and ledger entries expire. See [`super::backlog`].
    pub as_of_us: i64,
    /// The times of the labels, unless the stored decisions have them.
    pub labels: Option<&'a dyn LabelLogs>,
    /// The cancellation point for long reads. Nested history scans could otherwise run for hours.
    pub(crate) checkpoint: Checkpoint<'a>,
    /// See [`RuleInputs::window_limit`].
    pub(crate) window_limit: usize,
}

impl<'a> Stores<'a> {
    /// Returns the stores of a single-partition transaction.
    #[inline(always)]
    pub fn from_transaction(tx: &'a Tx<'_>) -> Stores<'a> {
        Stores {
            home: tx.store(),
            all: &[],
            now_us: tx.now_us(),
            as_of_us: tx.now_us(),
            labels: None,
            checkpoint: tx.checkpoint(),
            window_limit: WINDOW_LIMIT,
        }
    }

    /// Returns stores for reading outside a transaction, without cancellation or a window limit.
    pub fn without_transaction(home: &'a Store, all: &'a [&'a Store], now_us: i64) -> Stores<'a> {
        Stores {
            home,
            all,
            now_us,
            as_of_us: now_us,
            labels: None,
            checkpoint: Checkpoint::NEVER,
            window_limit: usize::MAX,
        }
    }
}

/// The rule inputs for one event.
pub struct StoreInputs<'a> {
    sources: &'a DataSources,
    home: &'a Store,
    all: &'a [&'a Store],
    /// The event's values.
    event: &'a [Value],
    now_us: i64,
    as_of_us: i64,
    checkpoint: Checkpoint<'a>,
    /// The histories with labels that were not yet known at the event's time. Usually empty.
    earlier: Vec<EarlierRows>,
    window_limit: usize,
    /// See [`RuleInputs::take_truncation`].
    is_truncated: Cell<bool>,
}

impl<'a> StoreInputs<'a> {
    #[inline]
    pub fn new(sources: &'a DataSources, stores: Stores<'a>, event: &'a [Value]) -> StoreInputs<'a> {
        let Stores { home, all, now_us, as_of_us, labels, checkpoint, window_limit } = stores;
        let mut inputs = StoreInputs {
            sources,
            home,
            all,
            event,
            now_us,
            as_of_us,
            checkpoint,
            earlier: Vec::new(),
            window_limit,
            is_truncated: Cell::new(false),
        };
        if !sources.labeled.is_empty() {
            inputs.hide_later_labels(labels.unwrap_or(&StoredLogs { tables: &sources.system_tables, home }));
        }

        inputs
    }

    /// Hides the labels that, according to `logs`, became known after the event's time.
    fn hide_later_labels(&mut self, logs: &dyn LabelLogs) {
        for history in &self.sources.labeled {
            let Value::Timestamp(event_us) = self.event[history.time] else { continue };
            let at_us = event_us.saturating_add(history.delay_us);
            let horizon = logs.horizon(history);

            // Live events are usually past the horizon, and skip the scan.
            if at_us < horizon.known_us {
                let rows = self.stored_rows(history.source.0, history.source.1);
                let store_of = |store, row: RowRef<'_>| self.source_store(store, history.path.table, row);

                // No label takes longer than the horizon's delay, so those of older rows were all known.
                let since_us = at_us.saturating_sub(horizon.delay_us);

                // Rows before every window do not matter. Doubling the reach allows for DST.
                let first_us =
                    history.reach_us.map(|reach_us| event_us.saturating_sub(reach_us.saturating_mul(2)));
                let since_us = since_us.max(first_us.unwrap_or(i64::MIN));
                let earlier =
                    EarlierRows::find(history, rows, store_of, logs, since_us, at_us, self.window_limit);
                self.earlier.extend(earlier);
            }
        }
    }

    /// Works like [`RuleInputs::visit_history`], but skips the stored rows that match `is_skipped`.
    #[inline]
    pub(crate) fn visit_except<'s>(
        &'s self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        is_skipped: impl Fn(RowRef<'s>) -> bool,
        mut visit: impl FnMut(RowRef<'s>) -> bool,
    ) {
        self.checkpoint.check_canceled();
        let earlier = self.earlier_rows(entity, history);
        let mut visit = |row| match earlier.map_or(Some(row), |earlier| earlier.version_of(row)) {
            Some(version) => is_skipped(row) || visit(version),
            None => {
                self.is_truncated.set(true);
                false
            }
        };

        let HistoryPath { table, is_ordered, .. } = self.sources.entities[entity].histories[history];
        let rows = self.stored_rows(entity, history);

        if rows.table == table || !is_ordered {
            rows.visit(times, visit);
        } else if let Some(until_us) = rows.visit_copy(times.clone(), TIES_MAX, &mut visit) {
            // Both ways yield the same order (invariant 35). Earlier labels are known only for copied rows.
            let source = self.source_rows(entity, history);
            let rest = *times.start()..=until_us;
            if earlier.is_none() && !needs_scan(&source) {
                source.visit(rest, visit);
            } else if rows.visit_copy(rest, self.window_limit, visit).is_some() {
                self.is_truncated.set(true);
            }
        }
    }

    /// Fails if the rules would scan a table, because they read it without a complete copy and this node has
    /// yet to build the index.
    #[inline]
    pub(crate) fn require_indexes(&self, routing: &Routing) -> Result<(), Abort> {
        for &(entity, history) in &routing.indexed {
            let path = &self.sources.entities[entity].histories[history];
            if self.copy_of(path).is_none()
                && self.is_known(entity)
                && needs_scan(&self.source_rows(entity, history))
            {
                let table = &self.home.catalog().table(path.table).name;
                return Err(Abort::Unavailable(format!(
                    "an index on {table} is being built; try again later"
                )));
            }
        }

        Ok(())
    }

    /// Asks to run the transaction again after the unfinished windows are built. Returns whether it will be.
    #[cold]
    pub(crate) fn request_window_wait(&self) -> bool {
        self.home.request_window_wait() || self.all.iter().any(|store| store.request_window_wait())
    }

    /// Returns rows of `source` in the form in which a history's entity copy holds them, if it has one.
    pub(crate) fn copied_rows(
        &self,
        entity: usize,
        history: usize,
        source: TableId,
        rows: &[RowBuf],
    ) -> Vec<RowBuf> {
        let path = &self.sources.entities[entity].histories[history];
        let Some(copy) = self.copy_of(path).filter(|_| path.table == source) else { return Vec::new() };
        rows.iter().map(|row| self.home.copied_row(copy, row.as_ref())).collect()
    }

    #[inline(always)]
    pub(super) fn earlier_rows(&self, entity: usize, history: usize) -> Option<&EarlierRows> {
        self.earlier.iter().find(|rows| rows.source == (entity, history))
    }

    #[inline]
    fn stored_rows(&self, entity: usize, history: usize) -> Timeline<'_> {
        let path = &self.sources.entities[entity];
        match self.copy_of(&path.histories[history]) {
            Some(table) => {
                Timeline { stores: self.owner(path), table, index: None, key: &self.event[path.value] }
            }
            None => self.source_rows(entity, history),
        }
    }

    #[inline]
    fn source_rows(&self, entity: usize, history: usize) -> Timeline<'_> {
        let path = &self.sources.entities[entity];
        let HistoryPath { table, index, is_scattered, .. } = path.histories[history];
        let stores = if is_scattered { self.everywhere() } else { self.stores(path, table) };
        Timeline { stores, table, index, key: &self.event[path.value] }
    }

    /// Returns a history's entity copy if it is complete. The store of a backtest has no copies.
    #[inline]
    fn copy_of(&self, path: &HistoryPath) -> Option<TableId> {
        let copy = path.copy?;
        self.home.placement()?;

        // A single-partition transaction updates its copies only when it ends.
        let is_current = if path.is_scattered { !self.all.is_empty() } else { !self.home.has_copy_changes() };
        (is_current && !backfill::is_pending(self.sources, self.home, copy)).then_some(copy)
    }

    /// Returns the stores to search in a table that is replicated, or partitioned by the entity.
    #[inline]
    fn stores(&self, entity: &EntityPath, table: TableId) -> &[&'a Store] {
        let is_local = entity.is_home || self.home.catalog().is_replicated(table);
        if is_local { std::slice::from_ref(&self.home) } else { self.owner(entity) }
    }

    /// Returns the partition of an entity's key, or all stores if they are not assigned to partitions.
    #[inline]
    fn owner(&self, entity: &EntityPath) -> &[&'a Store] {
        if entity.is_home || self.all.is_empty() {
            return std::slice::from_ref(&self.home);
        }

        let Some((ring, home)) = self.home.placement() else { return self.all };
        std::slice::from_ref(
            self.partition(ring.partition_of_value(&self.event[entity.value]).unwrap_or(home)),
        )
    }

    /// Returns a partition, or restarts the transaction if it does not hold it.
    fn partition(&self, partition: u16) -> &'a &'a Store {
        let position = position_of(self.all, partition);
        &self.all[position.unwrap_or_else(|| restart_with(PartitionSet::one(partition)))]
    }

    /// Returns all partitions, or restarts the transaction if it holds only some.
    fn everywhere(&self) -> &[&'a Store] {
        if self.all.is_empty() {
            return std::slice::from_ref(&self.home);
        }

        match self.home.placement().map(|(ring, _)| ring.partitions()) {
            Some(count) if self.all.len() < count.into() => restart_with(PartitionSet::all(count)),
            _ => self.all,
        }
    }

    /// Returns the partition that has the decision of a row of `table`, which was found in `store` or in a
    /// copy there.
    fn source_store<'s>(&'s self, store: &'s Store, table: TableId, row: RowRef<'_>) -> &'s Store {
        if self.all.is_empty() {
            return store;
        }

        let Some(source) = store.partition_of_row(table, row) else { return store };
        match position_of(self.all, source) {
            Some(position) => self.all[position],
            // Further rows are likely to need further partitions, so restart only once.
            None => self.everywhere()[usize::from(source)],
        }
    }

    /// Returns whether a list has an unexpired entry that matches `text`. `key` must be an empty buffer.
    fn has_entry(&self, list: &ListUse, text: &str, key: &mut Vec<u8>) -> bool {
        debug_assert!(key.is_empty(), "the key buffer holds an earlier key");

        let Some(lists) = self.sources.lists_table else { return false };
        key::push_text(Some(list.name.as_bytes()), key);
        let name_bytes = key.len();

        let mut contains = |entry: &str| {
            key.truncate(name_bytes);
            key::push_text(Some(entry.as_bytes()), key);
            self.home.find(lists.table, key).is_some_and(|found| {
                let until_us = self.home.fixed_of(lists.table, found).integer(lists.until_offset, 8);
                until_us == NULL_BIGINT
                    || super::lists::covers(self.home.row(lists.table, found).into(), self.as_of_us)
            })
        };

        // Without its marker, the list has not been stored yet, so use the entries in the pack.
        if list.is_provisional && !contains(LIST_MARKER) {
            return list
                .matching
                .any_entry(text, |entry| list.initial_entries.iter().any(|initial| initial == entry));
        }

        list.matching.any_entry(text, |entry| contains(entry) || self.has_backlog_entry(list, entry))
    }

    #[inline]
    fn has_backlog_entry(&self, list: &ListUse, entry: &str) -> bool {
        if self.as_of_us >= self.now_us {
            return false;
        }

        let table = self.sources.system_tables.table_id(TollgateBacklogEntries::ID);
        backlog_entries::covers(self.home, table, (&list.name, entry), self.as_of_us, self.as_of_us)
    }
}

fn needs_scan(rows: &Timeline<'_>) -> bool {
    rows.index
        .is_some_and(|index| rows.stores.iter().any(|store| backfill::needs_scan(store, rows.table, index)))
}

/// Converts a number to `number_type`. Returns `None` if it already has that type or the conversion is lossy.
#[inline]
fn convert_exact(value: &Value, number_type: Type) -> Option<Value> {
    let value_type = match value {
        Value::Decimal(_) => Type::Decimal,
        Value::Float(_) => Type::Float,
        other => other.as_integer().map(|_| Type::BigInt)?,
    };

    if value_type == number_type {
        return None;
    }
    convert(value, number_type).ok().filter(|converted| compare(converted, value).is_eq())
}

/// The lookup key of an entity. Integer keys are the most common and have a fast path.
enum Key {
    Integer(i64),
    /// A string in index key encoding.
    Text(Vec<u8>),
}

impl Key {
    /// Returns `None` if the event has no key for the entity.
    #[inline(always)]
    fn new(value: &Value, column_type: Type) -> Option<Key> {
        match value {
            Value::Null => None,
            Value::Varchar(_) => Some(Key::Text(encoded(value, column_type))),
            value => value.as_integer().map(Key::Integer),
        }
    }
}

/// Returns the index encoding of a key, which is empty for NULL.
pub fn encoded(value: &Value, column_type: Type) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(24);
    match value {
        Value::Varchar(text) => key::push_text(Some(text.as_bytes()), &mut bytes),
        value => {
            if let Some(number) = value.as_integer() {
                key::push_integer(number, column_type, &mut bytes);
            }
        }
    }

    bytes
}

impl RuleInputs for StoreInputs<'_> {
    fn is_known(&self, entity: usize) -> bool {
        !is_blank(&self.event[self.sources.entities[entity].value])
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        let path = &self.sources.entities[entity];
        let table = path.row?;
        let key = Key::new(&self.event[path.value], path.key_type)?;

        let find = |store: &'_ Store| match &key {
            Key::Integer(key) => store.find_int(table, *key),
            Key::Text(key) => store.find(table, key),
        };

        self.stores(path, table).iter().find_map(|store| Some(store.row(table, find(store)?)))
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        if let Some(rows) = self.contiguous_rows(entity, history, times.clone()) {
            rows.visit(visit);
        } else {
            self.visit_except(entity, history, times, |_| false, visit);
        }
    }

    #[inline(always)]
    fn contiguous_rows(
        &self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
    ) -> Option<History<'_>> {
        // Every history scan starts here, so check for cancellation.
        self.checkpoint.check_canceled();
        let path = &self.sources.entities[entity];
        let HistoryPath { table, index, is_ordered, .. } = path.histories[history];

        // Rows that are reached through an index are contiguous only in an entity copy.
        let table = match index {
            None => table,
            Some(_) => self.copy_of(&path.histories[history]).filter(|_| !is_ordered)?,
        };

        // Rows with hidden labels must be substituted one at a time.
        if self.earlier_rows(entity, history).is_some() {
            return None;
        }

        let [store] = self.owner(path) else { return None };
        let rows = match &self.event[path.value] {
            Value::Varchar(text) => with_key(|key| {
                key::push_text(Some(text.as_bytes()), key);
                store.history_bytes(table, key)
            }),
            value => store.history(table, value.as_integer()?),
        };

        Some(rows.up_to(*times.end()).since(*times.start()))
    }

    #[inline]
    fn timeline(&self, entity: usize, history: usize) -> Option<Timeline<'_>> {
        let earlier = self.earlier_rows(entity, history);
        earlier.is_none_or(|earlier| earlier.is_large_key).then(|| self.stored_rows(entity, history))
    }

    #[inline]
    fn corrections(&self, entity: usize, history: usize) -> Vec<(RowRef<'_>, i64)> {
        self.earlier_rows(entity, history).map_or_else(Vec::new, EarlierRows::corrections)
    }

    fn ordered_timeline(&self, entity: usize, history: usize) -> Option<Timeline<'_>> {
        let source = self.earlier_rows(entity, history).is_none().then(|| self.source_rows(entity, history));
        source.filter(|source| !needs_scan(source))
    }

    fn window_limit(&self) -> usize {
        self.window_limit
    }

    fn take_truncation(&self) -> bool {
        self.is_truncated.take()
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        let list = &self.sources.lists[list];
        let is_listed = |text: &str| with_key(|key| self.has_entry(list, clip(text), key));
        let converted = list.number_type.and_then(|number_type| convert_exact(value, number_type));

        // Try both forms, because entries are not normalized if policies disagree on the list's type.
        with_text_of(value, is_listed) == Some(true)
            || converted.is_some_and(|value| with_text_of(&value, is_listed) == Some(true))
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        let path = &self.sources.entities[entity];
        let key = &self.event[path.value];
        let is_local = path.is_home || self.all.is_empty();
        let table = super::ledgers::table_as_of(self.sources.system_tables.ids(), self.as_of_us, self.now_us);

        if !self.is_known(entity) {
            return None;
        }

        // Skip formatting the key if the ledger table is empty.
        if is_local && !self.home.may_have_rows(table) {
            return Some(0);
        }

        with_text_of(key, |holder| {
            let balance = |store: &&Store| path.ledgers[ledger].balance(store, table, holder, self.as_of_us);
            self.owner(path).iter().map(balance).sum()
        })
    }
}
