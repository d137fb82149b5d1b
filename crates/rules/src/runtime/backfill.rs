//! Fills new [derived tables](tollgate_schema::derived) from existing data, in short transactions.
//!
//! Nothing reads a derived table while it is listed in [`BACKFILLS`], and a deployment waits for that. If DDL
//! replaces a table under active rules, for example by changing the type of its key, they search all
//! partitions meanwhile.

use super::{
    decision_ids, retention,
    stored_decision::StoredDecision,
    system_tables::{Partitions, id_of},
};
use crate::model::{DataSources, Policies};
use std::{collections::BTreeMap, ops::Bound};
use tollgate_procedures::{abort::Abort, transaction::MultiTx};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    decision_tables::{DecisionRow, DecisionTable},
    derived::{BACKFILLS, has_same_keys},
    record::column_value,
    types::Type,
    value::Value,
};
use tollgate_storage::{BackfillStep, Store, backfill_copy, dynamic, key, tier::SMALL_TABLE_ROWS};

/// The number of rows with the same cursor that a step may copy for a pending deployment.
const TIES_MAX: usize = 10_000;

/// The column of [`BACKFILLS`] that counts the processed rows.
const ROWS_DONE: usize = 2;

/// The reason that a step has failed.
#[derive(Debug)]
pub enum BackfillError {
    Abort(Abort),
    /// The copy cannot be filled in short transactions. The step has changed nothing.
    Impossible {
        copy: TableId,
        reason: String,
    },
}

impl From<Abort> for BackfillError {
    fn from(abort: Abort) -> BackfillError {
        BackfillError::Abort(abort)
    }
}

impl From<BackfillError> for Abort {
    fn from(error: BackfillError) -> Abort {
        match error {
            BackfillError::Abort(abort) => abort,
            BackfillError::Impossible { reason, .. } => Abort::user(reason),
        }
    }
}

/// Returns whether a lookup would scan a large table, because this node is still building the index.
pub fn needs_scan(store: &Store, table: TableId, index: usize) -> bool {
    store.has_disk_rows(table)
        && !store.catalog().table(table).is_view()
        && !store.reader(table).is_index_built(index)
        && store.estimated_count(table) > SMALL_TABLE_ROWS
}

/// Returns whether a derived table is still incomplete. Every partition gives the same answer.
#[inline]
pub(super) fn is_pending(sources: &DataSources, store: &Store, table: TableId) -> bool {
    sources
        .backfills
        .is_some_and(|pending| store.count(pending) > 0 && store.find_int(pending, table.into()).is_some())
}

/// Returns the table from which `target` is filled, or `None` if it is not derived.
pub fn input_of(catalog: &Catalog, target: TableId) -> Option<TableId> {
    let table = catalog.table(target);
    table.copy_source().or_else(|| {
        let events = &catalog.table(table.decision_ids_source()?).name;
        catalog.decision_table_of(DecisionTable::Decisions, events)
    })
}

/// Returns whether `target` is a copy whose key column is new in `after`, and NULL in all existing rows.
pub fn starts_empty(before: &Catalog, after: &Catalog, target: TableId) -> bool {
    let table = after.table(target);
    let Some((source, key)) = table.copy_source().zip(table.partition_column) else { return false };

    let key = &table.columns[key];
    !key.has_default()
        && before.tables.get(usize::from(source)).is_none_or(|old| old.column(&key.name).is_none())
}

/// Returns the number of processed rows for each incomplete table.
pub fn progress(stores: &[&mut Store]) -> BTreeMap<TableId, u64> {
    let mut progress = BTreeMap::new();
    let catalog = stores[0].catalog();
    let Some(backfills) = catalog.find(BACKFILLS) else { return progress };

    for row in stores.iter().flat_map(|store| store.scan(backfills)) {
        let number =
            |column| column_value(catalog.table(backfills), row.row(), column).as_integer().unwrap_or(0);
        *progress.entry(number(0) as TableId).or_default() += number(ROWS_DONE) as u64;
    }

    progress
}

fn ttl_of(catalog: &Catalog, table: TableId) -> Option<(&str, i64, i64)> {
    let table = catalog.tables.get(usize::from(table))?;
    table.ttl.as_ref().map(|ttl| (table.columns[ttl.column].name.as_str(), ttl.unit_us, ttl.period_us))
}

/// Schedules the backfills of the tables that a schema change has added to `before`, and cancels those of the
/// tables that it has dropped. Tables of up to `inline_rows_max` rows are filled at once. `stores` must hold
/// all partitions.
pub fn schedule(
    policies: &Policies,
    stores: &mut [&mut Store],
    before: &Catalog,
    inline_rows_max: u64,
) -> Result<(), Abort> {
    let catalog = stores[0].catalog().clone();
    let Some(backfills) = catalog.find(BACKFILLS) else { return Ok(()) };

    for (target, table) in (0..).zip(&catalog.tables) {
        check_cursors(stores, before, backfills, target)?;

        let was_derived =
            before.tables.get(usize::from(target)).is_some_and(|old| old.derived_from().is_some());
        let Some(input) = input_of(&catalog, target) else {
            if was_derived {
                remove(stores, backfills, target)?;
            }
            continue;
        };

        // An ID must not expire before its decision, whose base time depends on the TTL column.
        let is_outdated = table.decision_ids_source().is_some_and(|events| {
            ttl_of(before, events) != ttl_of(&catalog, events)
                && stores.iter().any(|store| retention::is_rebasing(store, input))
        });
        let is_complete = if was_derived { !is_outdated } else { starts_empty(before, &catalog, target) };
        if is_complete || stores.iter().all(|store| store.is_empty(input)) {
            continue;
        }

        // Every partition gets a cursor, even an empty one, because readers check only one (invariant 35).
        for store in stores.iter_mut() {
            set_cursor(store, backfills, target, Some(Vec::new()), 0)?;
        }

        if stores.iter().map(|store| store.estimated_count(input)).sum::<u64>().max(1) <= inline_rows_max {
            for _ in 0..=stores.len() {
                advance(policies, stores, target, inline_rows_max as usize)?;
            }
        }
    }

    Ok(())
}

/// Rejects a change from the catalog `before` that alters the meaning of a half-filled copy's cursors.
fn check_cursors(
    stores: &[&mut Store],
    before: &Catalog,
    backfills: TableId,
    copy: TableId,
) -> Result<(), Abort> {
    let after = stores[0].catalog();
    let Some((old, new)) = before.backfill_order(copy).zip(after.backfill_order(copy)) else { return Ok(()) };

    let is_same = old.len() == new.len()
        && old.into_iter().zip(new).all(|(old, new)| {
            let old = &before.table(copy).columns[old];
            let new = &after.table(copy).columns[new];
            old.name == new.name && old.refinement == new.refinement && has_same_keys(old, new)
        });
    let mut cursors = stores
        .iter()
        .filter_map(|store| store.row(backfills, store.find_int(backfills, copy.into())?).tail_value(0));
    if is_same || cursors.all(<[u8]>::is_empty) {
        return Ok(());
    }

    Err(Abort::user(
        "cannot change an index or key while an entity copy is being built from it; wait for the build, or \
         cancel its deployment",
    ))
}

/// Returns the limit on rows with the same cursor. A copy that active rules read has none, because there is
/// no deployment to reject.
fn ties_max(policies: &Policies, copy: TableId) -> usize {
    let rules = policies.iter().flat_map(|policy| policy.with_follow_ups().chain(policy.shadow.as_deref()));
    let mut paths = rules.flat_map(|rules| &rules.sources.entities).flat_map(|entity| &entity.histories);
    if paths.any(|path| path.copy == Some(copy)) { usize::MAX } else { TIES_MAX }
}

fn too_many_ties(catalog: &Catalog, source: TableId, copy: TableId) -> BackfillError {
    let table = catalog.table(source);
    let columns = catalog.backfill_order(copy).into_iter().flatten();
    let columns = Vec::from_iter(columns.map(|column| table.columns[column].name.as_str())).join(", ");
    let reason = format!(
        "cannot build an entity copy of {}: more than {TIES_MAX} rows of one partition have the same \
         ({columns}); replace the entity's index with one that ends with a distinguishing column, such as \
         the event ID, and deploy again",
        table.name
    );
    BackfillError::Impossible { copy, reason }
}

fn set_cursor(
    store: &mut Store,
    backfills: TableId,
    target: TableId,
    cursor: Option<Vec<u8>>,
    rows_done: i64,
) -> Result<(), Abort> {
    let row = [
        Value::Integer(target.into()),
        cursor.map_or(Value::Null, Value::Varbinary),
        Value::BigInt(rows_done),
    ];
    Ok(dynamic::upsert(store, backfills, &row, &[], 0)?)
}

/// Removes the rows about `target` from a system table.
fn remove(stores: &mut [&mut Store], table: TableId, target: TableId) -> Result<(), Abort> {
    for store in stores {
        dynamic::delete(store, table, &[Value::Integer(target.into())])?;
    }
    Ok(())
}

/// Advances the oldest backfill that is not waiting for an index by about `rows_max` rows. Returns `false` if
/// there is none. `stores` must hold all partitions.
pub fn step(policies: &Policies, stores: &mut [&mut Store], rows_max: usize) -> Result<bool, BackfillError> {
    for target in progress(stores).into_keys() {
        if advance(policies, stores, target, rows_max)? {
            return Ok(true);
        }
    }

    Ok(false)
}

fn advance(
    policies: &Policies,
    stores: &mut [&mut Store],
    target: TableId,
    rows_max: usize,
) -> Result<bool, BackfillError> {
    let catalog = stores[0].catalog().clone();
    let backfills = catalog.find(BACKFILLS).expect("the table is created with the first derived table");

    // A partition whose cursor is NULL has finished.
    let unfinished = stores.iter().enumerate().find_map(|(partition, store)| {
        let row = store.row(backfills, store.find_int(backfills, target.into())?);
        let rows_done = column_value(catalog.table(backfills), row, ROWS_DONE).as_integer().unwrap_or(0);
        Some((partition, row.tail_value(0)?.to_vec(), rows_done))
    });
    let Some((partition, from, rows_done)) = unfinished else {
        // Removing all cursors in one transaction makes the table readable everywhere at once.
        remove(stores, backfills, target)?;
        return Ok(true);
    };

    let store = &*stores[partition];
    let (rows, next) = match catalog.table(target).copy_source() {
        Some(source) if needs_scan(store, source, store.backfill_index(target)) => return Ok(false),
        Some(source) => {
            let step =
                backfill_copy(stores, target, partition as u16, &from, rows_max, ties_max(policies, target));
            match step.map_err(Abort::Write)? {
                BackfillStep::Copied(rows, next) => (rows, next),
                BackfillStep::TooManyTies => return Err(too_many_ties(&catalog, source, target)),
            }
        }
        None => {
            let ring = store.placement().expect("only partitions use derived tables").0.clone();
            let stores = stores.iter_mut().map(|store| &mut **store).collect();
            let mut tx = MultiTx::new(stores, &ring, &[], 0, 0);
            record_ids(policies, &mut tx, target, partition, &from, rows_max)?
        }
    };

    set_cursor(stores[partition], backfills, target, next, rows_done + rows as i64)?;
    Ok(true)
}

/// Records the IDs of a partition's decisions, in time order from index key `from`. Returns their number, and
/// the key at which to resume unless they were the last.
fn record_ids(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    target: TableId,
    partition: usize,
    from: &[u8],
    rows_max: usize,
) -> Result<(usize, Option<Vec<u8>>), Abort> {
    debug_assert!(rows_max > 0, "a step must make progress");

    let writers: Vec<_> =
        policies.iter().filter(|policy| policy.trigger.routing.decision_ids == Some(target)).collect();
    let first = writers.first().ok_or_else(|| Abort::user("no active policy uses the decision ID table"))?;
    let decisions = first.sources.records.decisions;
    let from = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };

    let mut found = Vec::new();
    let mut last_us = None;
    let mut next = None;
    let store = &*tx.stores()[partition];
    let rows = store.index_range(decisions, 0, from, Bound::Unbounded);
    for (count, row) in rows.map(DecisionRow).enumerate() {
        // The cursor is only a timestamp, so a step cannot end between decisions of the same time.
        if count >= rows_max && last_us != Some(row.at()) {
            key::push_integer(row.at(), Type::Timestamp, next.insert(Vec::new()));
            break;
        }
        last_us = Some(row.at());

        // The policy or its pack may have been renamed since the decision.
        let mut decision = StoredDecision::from_row(row, store)?.into_owned();
        let by_name = writers
            .iter()
            .find(|policy| policy.id.name == decision.policy && policy.id.pack == decision.pack);
        let policy = by_name.unwrap_or(first);
        decision.adapt_to(&policy.event);

        // The ID must also outlive a base time that earlier rules computed.
        decision.decided_us = decision.decided_us.max(row.ttl_base());
        found.push((policy, id_of(row.id()), decision));
    }

    let count = found.len();
    let mut partitions = Partitions::all(tx, &first.sources);
    for (policy, id, decision) in found {
        decision_ids::record(policy, &mut partitions, partition, &id, &decision)?;
    }

    Ok((count, next))
}
