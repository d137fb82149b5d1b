//! Fills new [derived tables](tollgate_schema::derived) from existing data, in short transactions.
//!
//! Writes maintain a derived table from its creation, but nothing reads it while it is listed in
//! [`BACKFILLS`]. Until then, its readers search all partitions instead.

use super::{
    decision_ids,
    stored_decision::StoredDecision,
    system_tables::{Partitions, id_of},
};
use crate::model::{DataSources, Policies};
use std::ops::Bound;
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::MultiTx};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    decision_tables::{DecisionRow, DecisionTable},
    derived::BACKFILLS,
    record::decode_row,
    types::Type,
    value::Value,
};
use tollgate_storage::{Store, backfill_copy, dynamic, key};

system_call! {
    /// Advances the oldest unfinished backfill. Returns `false` if there is none.
    BackfillStep("@BackfillStep") -> bool {
        /// The approximate number of source rows to process.
        rows: u32,
    }
}

/// Returns whether a derived table is still incomplete. Every partition gives the same answer.
#[inline]
pub(super) fn is_pending(sources: &DataSources, store: &Store, table: TableId) -> bool {
    sources
        .backfills
        .is_some_and(|pending| store.count(pending) > 0 && store.find_int(pending, table.into()).is_some())
}

/// Schedules the backfills of the tables that a schema change has added to `before`, and cancels those of the
/// tables that it has dropped. `stores` must hold all partitions.
pub fn schedule(stores: &mut [&mut Store], before: &Catalog) -> Result<(), Abort> {
    let catalog = stores[0].catalog().clone();
    let Some(backfills) = catalog.find(BACKFILLS) else { return Ok(()) };
    for (target, table) in (0..).zip(&catalog.tables) {
        let was_derived =
            before.tables.get(usize::from(target)).is_some_and(|old| old.derived_from().is_some());
        if was_derived && table.is_dropped() {
            remove(stores, backfills, target)?;
        } else if !was_derived && table.derived_from().is_some() {
            let decisions = || {
                let events = &catalog.table(table.decision_ids_source()?).name;
                catalog.decision_table_of(DecisionTable::Decisions, events)
            };
            let source = table.copy_source().or_else(decisions).expect("an event table has a decision table");

            // With an empty source, the table is already complete. Otherwise, every partition gets a cursor,
            // even an empty one, because readers check only one partition (invariant 35).
            if stores.iter().any(|store| store.count(source) > 0) {
                for store in stores.iter_mut() {
                    set_cursor(store, backfills, target, Some(Vec::new()))?;
                }
            }
        }
    }

    Ok(())
}

fn set_cursor(
    store: &mut Store,
    backfills: TableId,
    target: TableId,
    cursor: Option<Vec<u8>>,
) -> Result<(), Abort> {
    let row = [Value::Integer(target.into()), cursor.map_or(Value::Null, Value::Varbinary)];
    Ok(dynamic::upsert(store, backfills, &row, &[], 0)?)
}

fn remove(stores: &mut [&mut Store], backfills: TableId, target: TableId) -> Result<(), Abort> {
    for store in stores {
        dynamic::delete(store, backfills, &[Value::Integer(target.into())])?;
    }
    Ok(())
}

pub(crate) fn step(policies: &Policies, tx: &mut MultiTx<'_>, call: BackfillStep) -> Result<bool, Abort> {
    let stores = tx.stores();
    let rows_max = call.rows.max(1) as usize;
    let catalog = stores[0].catalog().clone();
    let Some(backfills) = catalog.find(BACKFILLS) else { return Ok(false) };
    let rows = stores[0].scan(backfills).map(|row| decode_row(catalog.table(backfills), row.row()));
    let Some(target) = rows.filter_map(|row| row[0].as_integer()).min() else { return Ok(false) };

    // A partition whose cursor is NULL has finished.
    let unfinished = stores.iter().enumerate().find_map(|(partition, store)| {
        Some((partition, store.row(backfills, store.find_int(backfills, target)?).tail_value(0)?.to_vec()))
    });
    let target = target as TableId;
    let Some((partition, from)) = unfinished else {
        // Removing all cursors in one transaction makes the table readable everywhere at once.
        remove(stores, backfills, target)?;
        return Ok(true);
    };

    // Each step would otherwise scan the whole table on disk.
    if stores[partition].has_unbuilt_indexes() {
        return Err(Abort::Unavailable("the backfill is waiting for a new index to be built".to_string()));
    }

    let next = match catalog.table(target).copy_source() {
        Some(_) => backfill_copy(stores, target, partition as u16, &from, rows_max)?,
        None => record_ids(policies, tx, target, partition, &from, rows_max)?,
    };

    set_cursor(tx.stores()[partition], backfills, target, next)?;
    Ok(true)
}

/// Records the IDs of a partition's decisions, in time order from index key `from`. Returns the key at which
/// to resume, or `None` at the end.
fn record_ids(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    target: TableId,
    partition: usize,
    from: &[u8],
    rows_max: usize,
) -> Result<Option<Vec<u8>>, Abort> {
    debug_assert!(rows_max > 0, "a step must make progress");

    let writers: Vec<_> =
        policies.iter().filter(|policy| policy.trigger.routing.decision_ids == Some(target)).collect();
    let first = writers.first().ok_or_else(|| Abort::user("no active policy uses the decision ID table"))?;
    let decisions = first.sources.records.decisions;
    let from = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };

    let mut found = Vec::new();
    let mut last_us = None;
    let mut next = None;
    let rows = tx.stores()[partition].index_range(decisions, 0, from, Bound::Unbounded);
    for (count, row) in rows.map(DecisionRow).enumerate() {
        // The cursor is only a timestamp, so a step cannot end between decisions of the same time.
        if count >= rows_max && last_us != Some(row.at()) {
            key::push_integer(row.at(), Type::Timestamp, next.insert(Vec::new()));
            break;
        }
        last_us = Some(row.at());

        // The policy or its pack may have been renamed since the decision.
        let mut decision = StoredDecision::read(row.decision())?.into_owned();
        let by_name = writers
            .iter()
            .find(|policy| policy.id.name == decision.policy && policy.id.pack == decision.pack);
        let policy = by_name.unwrap_or(first);
        decision.adapt_to(&policy.event);
        found.push((policy, id_of(row.id()), decision));
    }

    let mut partitions = Partitions::all(tx, &first.sources);
    for (policy, id, decision) in found {
        decision_ids::record(policy, &mut partitions, partition, &id, &decision)?;
    }

    Ok(next)
}
