//! The list entries that only an import backlog reads.
//!
//! The table of lists stays in memory, and has one row per entry. A backlog can add any number of entries
//! that have long expired, and needs the period of an entry that a later event has renewed. Those periods
//! are in a table that can move to disk. Every partition has a copy, so that a lookup needs no further lock.

use super::{
    backlog::has_started,
    buffers::with_key,
    system_tables::{IndexKey, Partitions},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateBacklogEntries, TollgateBacklogEntriesRef},
    transaction::Tx,
};
use tollgate_schema::{catalog::TableId, row::RowRef};
use tollgate_storage::{Store, key, typed::Access};

/// The index by entry, list and expiry time.
const BY_ENTRY: usize = 0;

/// Returns the periods of an entry that end after `after_us`.
fn periods<'s>(
    store: &'s Store,
    table: TableId,
    (list, entry): (&str, &str),
    after_us: i64,
) -> impl Iterator<Item = TollgateBacklogEntriesRef<'s>> + use<'s> {
    let may_exist = store.may_have_rows(table)
        && with_key(|key| {
            key::push_text(Some(entry.as_bytes()), key);
            key::push_text(Some(list.as_bytes()), key);
            store.index_may_have(table, BY_ENTRY, key)
        });

    let rows = may_exist.then(|| IndexKey::new(entry).text(list).rows(store, table, BY_ENTRY, after_us));
    rows.into_iter()
        .flatten()
        .map(TollgateBacklogEntriesRef::from)
        .filter(|period| period.removed_at().is_none())
}

/// Returns whether one period of an entry has started by `as_of_us`, and ends after `after_us`.
#[inline(never)]
pub(super) fn covers(store: &Store, table: TableId, key: (&str, &str), as_of_us: i64, after_us: i64) -> bool {
    periods(store, table, key, after_us).any(|period| has_started(period.since(), as_of_us))
}

/// Adds a period to every partition.
pub(super) fn add(partitions: &mut Partitions<'_, '_>, row: TollgateBacklogEntries<'_>) -> Result<(), Abort> {
    for partition in 0..partitions.count() {
        partitions.at(partition).tollgate_backlog_entries().upsert(row)?;
    }

    Ok(())
}

/// Returns whether an entry has a period that has not been removed.
pub(super) fn exists(tx: &Tx<'_>, list: &str, entry: &str) -> bool {
    let table = tx.tables()[usize::from(TollgateBacklogEntries::ID)];
    periods(tx.store(), table, (list, entry), 0).next().is_some()
}

/// Ends all periods of an entry in one partition. They remain in the table for replays.
pub fn remove(tx: &mut Tx<'_>, list: &str, entry: &str) -> Result<(), Abort> {
    let table = tx.tables()[usize::from(TollgateBacklogEntries::ID)];
    let removed_at = Some(tx.now_us());
    let found = periods(tx.store(), table, (list, entry), 0).map(|period| RowRef::from(period).to_buf());
    for row in Vec::from_iter(found) {
        tx.tollgate_backlog_entries()
            .upsert(TollgateBacklogEntries { removed_at, ..fields(row.as_ref()) })?;
    }

    Ok(())
}

/// Returns the fields of a stored period, as they were before any removal.
pub fn fields(row: RowRef<'_>) -> TollgateBacklogEntries<'_> {
    let period = TollgateBacklogEntriesRef::from(row);
    TollgateBacklogEntries {
        list: period.list(),
        entry: period.entry(),
        at: period.at(),
        since: period.since(),
        until: period.until(),
        decision: period.decision(),
        was_replaced: period.was_replaced(),
        removed_at: None,
    }
}
