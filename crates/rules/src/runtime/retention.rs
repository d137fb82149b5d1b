//! The time from which the TTL of a decision counts.
//!
//! Decisions, labels and reviews are retained as long as the event's row. They store only this *base time*,
//! and their [tables](tollgate_schema::decision_tables) supply the period.

use super::{
    stored_decision::StoredDecision,
    system_tables::{IndexKey, find_by_id},
};
use crate::model::{ColumnSource, EventTable, NEVER_US, Policies, Policy, SystemTables};
use std::{ops::Bound, sync::Arc};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateIndexer, TollgateIndexerRef, TollgateRebases},
    transaction::Tx,
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, Ttl},
    decision_tables::{DecisionRow, DecisionTable, TTL_BASE, ttl_base},
    record::decode_row,
    types::Type,
    value::Value,
};
use tollgate_storage::{Store, dynamic, key, tier::Direction, typed::Access};

/// The minimum retention of a decision. The row of an event older than the table's TTL expires immediately,
/// but retries must still be detected.
const RETRY_US: i64 = 3_600_000_000;

/// Returns the base time of a decision whose event has the policy's column layout.
pub fn base_us(policy: &Policy, decision: &StoredDecision<'_>) -> i64 {
    let ttl = policy.event.ttl.as_ref();
    let row_us = ttl.map_or(decision.at_us, |ttl| row_base_us(&policy.event, ttl, decision));

    // Backdating an event must not cut short its review or timers.
    let is_open = policy.has_follow_ups() || policy.outputs.is_reviewed(decision.evaluation.outcome);
    let age_max_us = if is_open { 0 } else { ttl.map_or(i64::MAX, |ttl| (ttl.period_us - RETRY_US).max(0)) };
    row_us.max(decision.decided_us.saturating_sub(age_max_us))
}

/// Returns the time in the TTL column of an event's row, assuming that the row is not updated.
fn row_base_us(event: &EventTable, ttl: &Ttl, decision: &StoredDecision<'_>) -> i64 {
    let default_us = event.is_ttl_from_now.then_some(decision.decided_us);
    let base_us = match event.column_sources.get(ttl.column) {
        Some(&ColumnSource::Value(value)) if value == event.time => Some(decision.at_us),
        Some(&ColumnSource::Value(value)) => match &decision.event[value] {
            Value::Timestamp(time_us) => Some(*time_us),
            Value::Null => default_us,
            other => other.as_integer().map(|count| count.saturating_mul(ttl.unit_us)),
        },
        Some(ColumnSource::Output(_)) => Some(decision.decided_us),
        Some(ColumnSource::Default) | None => default_us,
    };

    base_us.map_or(NEVER_US, |base_us| base_us.min(NEVER_US))
}

/// Starts to recompute the base times of the event tables whose TTL a schema change has moved to another
/// column. A change of the period needs no work.
///
/// Only a policy can interpret the stored events. If the table has none, the work waits for one.
pub fn schedule_rebase(
    store: &mut Store,
    before: &Catalog,
    policies_before: &Policies,
    policies: &Policies,
) -> Result<(), Abort> {
    let catalog = store.catalog().clone();
    let tables = SystemTables::new(&catalog);
    let mut tx = tables.tx(store, 0);

    for old in before.tables.iter().filter(|table| !table.is_internal()) {
        let Some(table) = catalog.decision_table_of(DecisionTable::Decisions, &old.name) else { continue };
        let decisions = i32::from(table);
        let Some(new) = catalog.find(&old.name) else {
            tx.tollgate_rebases().delete(decisions)?;
            continue;
        };

        let writer = writers(policies_before, decisions).chain(writers(policies, decisions)).next();
        let origin = |events: &TableDef| match &events.ttl {
            Some(ttl) => (Some(events.columns[ttl.column].name.to_ascii_lowercase()), ttl.unit_us),
            None => (writer.and_then(|policy| policy.event.names.get(policy.event.time).cloned()), 1),
        };
        if origin(old) != origin(catalog.table(new)) && !tx.store().is_empty(table) {
            tx.tollgate_rebases().upsert(TollgateRebases { decisions, from_us: None })?;
        }
    }

    Ok(())
}

/// Returns the policies that store their decisions in a table.
fn writers(policies: &Policies, decisions: i32) -> impl Iterator<Item = &Policy> {
    let storing = policies.iter().map(Arc::as_ref).filter(|policy| policy.stores_decisions());
    storing.filter(move |policy| i32::from(policy.sources.records.decisions) == decisions)
}

/// A time before all decisions, at which the indexer's watermark starts.
pub const EARLIEST_US: i64 = -(1 << 61);

/// Makes expiry wait for the indexer from the first decision on.
pub fn start_watermark(store: &mut Store) -> Result<(), Abort> {
    let tables = SystemTables::new(store.catalog());
    if !tables.decisions().is_empty() && store.count(tables.table_id(TollgateIndexer::ID)) == 0 {
        tables.tx(store, 0).tollgate_indexer().insert(TollgateIndexer {
            id: 0,
            started_us: i64::MAX,
            watermark_us: EARLIEST_US,
            stale_from_us: EARLIEST_US,
            stale_to_us: EARLIEST_US,
        })?;
    }

    Ok(())
}

/// Returns the latest cutoff that spares the decisions which the indexer has yet to add to the totals, or
/// `None` if the table has none. This matters only if the indexer was interrupted, such as by an outage.
pub fn uncounted_cutoff(store: &Store, table: TableId) -> Option<i64> {
    let definition = store.catalog().table(table);
    if definition.decision_table()? != DecisionTable::Decisions {
        return None;
    }

    let progress = store.scan(store.catalog().find("TOLLGATE_INDEXER")?).next()?;
    let mut from = Vec::new();
    key::push_integer(TollgateIndexerRef::from(progress.row()).watermark_us(), Type::Timestamp, &mut from);
    let oldest = store
        .reader(table)
        .index_range(0, Bound::Included(&from), Bound::Unbounded, Direction::Forward)
        .next()?;

    let age_max_us = (definition.ttl.as_ref()?.period_us - RETRY_US).max(0);
    Some(DecisionRow(oldest.row()).at().saturating_sub(age_max_us))
}

/// Returns whether some of the base times in a table are out of date.
pub fn is_rebasing(store: &Store, table: TableId) -> bool {
    let catalog = store.catalog();
    let Some(kind) = catalog.table(table).decision_table() else { return false };

    let decisions = table - kind as TableId;
    catalog
        .find("TOLLGATE_REBASES")
        .is_some_and(|rebases| store.find_int(rebases, decisions.into()).is_some())
}

/// Recomputes the base times of about `rows_max` decisions. Returns `false` if there was nothing to do.
pub fn rebase_step(policies: &Policies, tx: &mut Tx<'_>, rows_max: usize) -> Result<bool, Abort> {
    let pending = tx.read().tollgate_rebases().scan().map(|row| (row.decisions(), row.from_us()));
    let can_advance = |&(decisions, _): &(i32, Option<i64>)| {
        writers(policies, decisions).next().is_some() || tx.store().is_empty(decisions as TableId)
    };
    let Some((decisions, from_us)) = pending.filter(can_advance).min() else { return Ok(false) };
    let Some(first) = writers(policies, decisions).next() else {
        tx.tollgate_rebases().delete(decisions)?;
        return Ok(true);
    };

    let mut from = Vec::new();
    key::push_integer(from_us.unwrap_or(i64::MIN), Type::Timestamp, &mut from);
    let records = first.sources.records;
    let store = tx.store();
    let rows = store.index_range(records.decisions, 0, Bound::Included(&from), Bound::Unbounded);

    let mut changes = Vec::new();
    let mut last_us = None;
    let mut next_us = None;
    for (count, row) in rows.map(DecisionRow).enumerate() {
        // The cursor is only a timestamp, so a step cannot end between decisions of the same time.
        if count > rows_max && last_us != Some(row.at()) {
            next_us = Some(row.at());
            break;
        }
        last_us = Some(row.at());

        // The policy may have been renamed or moved to another table.
        let mut decision = StoredDecision::from_row(row, store)?;
        let by_name = writers(policies, decisions)
            .find(|policy| policy.id.name == decision.policy && policy.id.pack == decision.pack);
        let policy = by_name.unwrap_or(first);
        decision.adapt_to(&policy.event);
        let base_us = base_us(policy, &decision);

        let labels = IndexKey::new(row.id()).all(store, records.labels, 0).map(|row| (records.labels, row));
        let review = find_by_id(store, records.review_times, row.id()).map(|row| (records.review_times, row));
        let related = labels.chain(review).chain([(records.decisions, row.0)]);
        for (table, row) in related.filter(|(_, row)| ttl_base(*row) != base_us) {
            let mut values = decode_row(store.catalog().table(table), row);
            values[TTL_BASE] = Value::Timestamp(base_us);
            changes.push((table, values));
        }
    }

    for (table, values) in changes {
        dynamic::upsert(tx.store_mut(), table, &values, &[], 0)?;
    }

    if next_us.is_some() {
        tx.tollgate_rebases().upsert(TollgateRebases { decisions, from_us: next_us })?;
    } else {
        tx.tollgate_rebases().delete(decisions)?;
    }

    Ok(true)
}
