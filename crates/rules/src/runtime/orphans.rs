//! Marks the event tables that may have *orphans*: decisions that are stored under another time than their
//! event row. An analysis of such a table must also read the rows after its period.

use super::system_tables::IndexKey;
use crate::model::{Policies, Policy, SystemTables};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateCounters},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    decision_tables::DecisionTable,
};
use tollgate_storage::{ReadSnapshot, Store};

/// Returns whether the event table with this name may have orphans in a partition.
pub fn may_exist(snapshot: &ReadSnapshot, tables: &SystemTables, events: &str) -> bool {
    let encoded = IndexKey::new(counter_name(events)).into_bytes();
    snapshot.reader(tables.table_id(TollgateCounters::ID)).get(&encoded).is_some()
}

/// Like [`may_exist`], in a transaction.
pub(super) fn is_marked(store: &Store, events: &str) -> bool {
    let counters = store.catalog().find("TOLLGATE_COUNTERS");
    counters.is_some_and(|counters| IndexKey::new(counter_name(events)).find(store, counters).is_some())
}

/// Records the edits of a transaction at `now_us`. Call this at its end, without the write guard.
#[inline]
pub fn record_edits(store: &mut Store, now_us: i64) -> Result<(), Abort> {
    while let Some(table) = store.take_edited_table() {
        let name = store.catalog().table(table).name.clone();
        if !is_marked(store, &name) {
            mark(store, &SystemTables::new(store.catalog()), &name, now_us)?;
        }
    }

    super::journal::record_rows(store, now_us)
}

/// Records the event tables that the change from the catalog `before` has recreated or given another
/// TTL column.
pub fn record_schema_change(store: &mut Store, before: &Catalog, now_us: i64) -> Result<(), Abort> {
    // Migrating rows does not change them, and their layout may be outdated by now.
    store.take_row_writes();

    let ttl_column = |table: &TableDef| Some(table.columns[table.ttl.as_ref()?.column].name.clone());
    let after = store.catalog().clone();
    for table in &after.tables {
        if before.decision_table_of(DecisionTable::Decisions, &table.name).is_some()
            && before.find(&table.name).is_none_or(|old| ttl_column(before.table(old)) != ttl_column(table))
        {
            mark(store, &SystemTables::new(&after), &table.name, now_us)?;
        }
    }

    Ok(())
}

/// Records the event tables whose rows no longer lead to the earlier decisions in the same way.
pub fn record_policy_change(
    store: &mut Store,
    before: &Policies,
    after: &Policies,
    now_us: i64,
) -> Result<(), Abort> {
    fn linkage(Policy { id, event, .. }: &Policy) -> (&String, &String, [Option<&String>; 2], bool) {
        let columns = [event.id, Some(event.time)].map(|value| event.names.get(value?));
        (&id.pack, &event.table_name, columns, event.uses_caller_time())
    }

    for old in before.iter().filter(|policy| policy.stores_decisions()) {
        if !after.iter().any(|new| new.stores_decisions() && linkage(new) == linkage(old)) {
            let tables = SystemTables::new(store.catalog());
            mark(store, &tables, &old.event.table_name, now_us)?;
        }
    }

    Ok(())
}

/// Returns the name of a table's mark. Tables with a long common prefix share one.
fn counter_name(events: &str) -> String {
    format!("orphans {}", &events[..events.floor_char_boundary(56)])
}

/// Marks an event table, unless it already has a mark.
pub(super) fn mark(store: &mut Store, tables: &SystemTables, events: &str, now_us: i64) -> Result<(), Abort> {
    let name = &counter_name(events);
    let mut tx = tables.tx(store, now_us);
    if tx.read().tollgate_counters().get(name).is_none() {
        tx.tollgate_counters().insert(TollgateCounters { name, next_number: now_us })?;
    }

    Ok(())
}
