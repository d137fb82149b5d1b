//! Bounds on *orphans*: decisions whose event row is gone or has changed.
//!
//! Decisions have no index by entity, so an erasure finds them through their event rows. Two counters per
//! event table and partition delimit the decisions that it must scan instead. They only increase.

use crate::model::{Policies, Policy, SystemTables};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateCounters, TollgateCountersRef},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    decision_tables::DecisionTable,
};
use tollgate_storage::{ReadSnapshot, Store, key};

const EDITED: &str = "edited";
const LATE: &str = "late";

/// The possible orphans among the decisions on one event table in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Orphans {
    /// The time of the last edit or schema change that may have orphaned the decisions made until then.
    pub edited_us: Option<i64>,
    /// The longest time by which the decision on a backdated event outlives the event's row.
    pub late_us: Option<i64>,
}

impl Orphans {
    /// Reads the counters of the event table with this name.
    pub fn read(snapshot: &ReadSnapshot, tables: &SystemTables, events: &str) -> Orphans {
        let [edited_us, late_us] = [EDITED, LATE].map(|kind| {
            let mut encoded = Vec::new();
            key::push_text(Some(counter_name(kind, events).as_bytes()), &mut encoded);

            let row = snapshot.reader(tables.table_id(TollgateCounters::ID)).get(&encoded)?;
            Some(TollgateCountersRef::from(row.row()).next_number())
        });

        Orphans { edited_us, late_us }
    }
}

/// Records the edits of a transaction at `now_us`. Call this at its end, without the write guard.
#[inline]
pub fn record_edits(store: &mut Store, now_us: i64) -> Result<(), Abort> {
    while let Some(table) = store.take_edited_table() {
        let name = counter_name(EDITED, &store.catalog().table(table).name);
        let tables = SystemTables::new(store.catalog());
        raise(store, &tables, &name, now_us)?;
    }

    Ok(())
}

/// Records the event tables that the change from the catalog `before` has recreated or altered.
pub fn record_schema_change(store: &mut Store, before: &Catalog, now_us: i64) -> Result<(), Abort> {
    let after = store.catalog().clone();
    for table in &after.tables {
        if before.decision_table_of(DecisionTable::Decisions, &table.name).is_some()
            && before.find(&table.name).is_none_or(|old| !preserves_rows(before.table(old), table))
        {
            raise(store, &SystemTables::new(&after), &counter_name(EDITED, &table.name), now_us)?;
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
            raise(store, &tables, &counter_name(EDITED, &old.event.table_name), now_us)?;
        }
    }

    Ok(())
}

/// Returns whether all values remain, and no decision whose row has expired is retained for longer.
fn preserves_rows(old: &TableDef, new: &TableDef) -> bool {
    let keeps_columns = old.columns.iter().all(|column| {
        new.column(&column.name)
            .is_some_and(|position| new.columns[position].column_type == column.column_type)
    });
    let keeps_expiry = match (&old.ttl, &new.ttl) {
        (Some(old_ttl), Some(new_ttl)) => {
            old.columns[old_ttl.column].name == new.columns[new_ttl.column].name
                && old_ttl.unit_us == new_ttl.unit_us
                && old_ttl.period_us >= new_ttl.period_us
        }
        (old_ttl, new_ttl) => old_ttl.is_none() && new_ttl.is_none(),
    };

    keeps_columns && keeps_expiry && old.partition_column.is_some() == new.partition_column.is_some()
}

/// Records that a decision outlives its event's row by `late_us`.
#[inline]
pub(super) fn record_lateness(
    store: &mut Store,
    tables: &SystemTables,
    events: &str,
    late_us: i64,
) -> Result<(), Abort> {
    if late_us <= 0 {
        return Ok(());
    }

    // Rounding up to about a minute makes writes rare.
    raise(store, tables, &counter_name(LATE, events), late_us | ((1 << 26) - 1))
}

/// Returns the name of a counter. Tables with a long common prefix share one, which only widens the bounds.
fn counter_name(kind: &str, events: &str) -> String {
    format!("{kind} {}", events.get(..events.len().min(56)).unwrap_or_default())
}

fn raise(store: &mut Store, tables: &SystemTables, name: &str, value: i64) -> Result<(), Abort> {
    let mut tx = tables.tx(store, 0);
    if tx.read().tollgate_counters().get(name).is_none_or(|row| row.next_number() < value) {
        tx.tollgate_counters().upsert(TollgateCounters { name, next_number: value })?;
    }

    Ok(())
}
