//! The time from which the TTL of a decision counts.
//!
//! Decisions, labels and reviews are retained as long as the event's row. They store only this *base time*,
//! and their [tables](tollgate_schema::decision_tables) supply the period.

use super::{stored_decision::StoredDecision, system_tables::find_by_id};
use crate::model::{ColumnSource, EventTable, NEVER_US, Policies, Policy};
use std::collections::BTreeSet;
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    catalog::{Catalog, TableDef, Ttl},
    decision_tables::{DecisionRow, TTL_BASE},
    record::{column_value, decode_row},
    value::Value,
};
use tollgate_storage::{Store, dynamic, tier::Direction};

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

/// Returns the time by which a decision outlives its event's row.
pub(super) fn lateness_us(policy: &Policy, decision: &StoredDecision<'_>) -> i64 {
    let row_us = policy.event.ttl.as_ref().map_or(decision.at_us, |ttl| {
        row_base_us(&policy.event, ttl, decision).max(decision.decided_us.saturating_sub(ttl.period_us))
    });
    base_us(policy, decision).saturating_sub(row_us)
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

/// Recomputes the base times of the event tables whose TTL a schema change has moved to another column.
/// Such a change also rewrites the event table. A change of the period needs no work.
pub fn rebase(store: &mut Store, before: &Catalog, policies: &Policies) -> Result<(), Abort> {
    let mut seen = BTreeSet::new();
    for policy in policies.iter().filter(|policy| policy.stores_decisions()) {
        let event = &policy.event;
        let origin = |table: &TableDef| match &table.ttl {
            Some(ttl) => (Some(table.columns[ttl.column].name.to_ascii_lowercase()), ttl.unit_us),
            None => (event.names.get(event.time).cloned(), 1),
        };

        if seen.insert(event.table)
            && let Some(old) = before.find(&event.table_name)
            && origin(before.table(old)) != origin(store.catalog().table(event.table))
        {
            rebase_table(store, policy, policies)?;
        }
    }

    Ok(())
}

fn rebase_table(store: &mut Store, first: &Policy, policies: &Policies) -> Result<(), Abort> {
    let records = first.sources.records;
    for table in [records.decisions, records.labels, records.review_times] {
        let definition = store.catalog().table(table);
        let mut changed = Vec::new();

        for row in store.reader(table).rows(Direction::Forward) {
            let row = row.row();
            let id = row.tail_value(0).unwrap_or_default();
            let Some(stored) = find_by_id(store, records.decisions, id) else { continue };
            let mut decision = StoredDecision::read(DecisionRow(stored).decision())?;

            // The policy may have been renamed or moved to another table.
            let policy = match policies.get(&decision.pack, &decision.policy) {
                Some(policy) if policy.event.table == first.event.table => &**policy,
                _ => first,
            };
            decision.adapt_to(&policy.event);

            let base = Value::Timestamp(base_us(policy, &decision));
            if column_value(definition, row, TTL_BASE) != base {
                let mut values = decode_row(definition, row);
                values[TTL_BASE] = base;
                changed.push(values);
            }
        }

        for values in changed {
            dynamic::upsert(store, table, &values, &[], 0)?;
        }
    }

    Ok(())
}
