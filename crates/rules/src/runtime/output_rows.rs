//! Writes the rows that follow from a decision: events, stream rows, alerts, timers and reviews.

use super::{cases, cells::ListFormat, retention, stored_decision::IdentifiedDecision};
use crate::model::{
    ColumnSource, DecisionId, EventTable, FollowUp, OutputField, Outputs, Policy, ReviewState,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateReviews, TollgateTimers},
    transaction::Tx,
};
use tollgate_schema::{
    catalog::TableId,
    record::{ColumnWriter, RowError, value_at},
    row::RowRef,
    value::Value,
};
use tollgate_storage::{KeyCheck, Store, dynamic, typed::Access};

pub(crate) fn alert(
    outputs: &Outputs,
    tx: &mut Tx<'_>,
    decided: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    let Some((stream, column_sources)) = &outputs.alerts else { return Ok(()) };
    insert_row(tx, *stream, column_sources, decided, &mut String::new())
}

pub(super) fn insert_row(
    tx: &mut Tx<'_>,
    table: TableId,
    column_sources: &[ColumnSource],
    decided: &IdentifiedDecision<'_>,
    scratch: &mut String,
) -> Result<(), Abort> {
    let now_us = tx.now_us();
    Ok(dynamic::insert_columns(tx.store_mut(), table, now_us, KeyCheck::Full, |position, column| {
        put_column(column_sources.get(position), decided, now_us, scratch, column)
    })?)
}

/// The values in an event's row that come from neither the event nor its decision.
#[derive(Clone, Copy, Default)]
pub struct OtherColumns<'r> {
    /// The row that a compiled procedure passed. Its values replace the defaults.
    pub(super) given: Option<RowRef<'r>>,
    /// The result of a decision that is not stored.
    pub(super) result: Option<i32>,
}

/// Inserts the row of a decided event.
#[inline]
pub fn insert_event(
    event: &EventTable,
    store: &mut Store,
    now_us: i64,
    decided: &IdentifiedDecision<'_>,
    other: OtherColumns<'_>,
    scratch: &mut String,
) -> Result<(), Abort> {
    let decision = &decided.decision;
    let is_declined = decision.evaluation.outcome.is_declined() && !decision.extras.is_refusal;
    let replaced = if is_declined { &event.declined_values[..] } else { &[] };

    insert_event_row(store, event, now_us, |position, writer| {
        if let Some((_, value)) = replaced.iter().find(|(column, _)| *column == position) {
            return writer.put_value(value);
        }

        let source = event.column_sources.get(position).filter(|source| **source != ColumnSource::Default);
        match (source, event.result_columns, other.given) {
            (None, Some(columns), _) if position == columns.arrival => {
                writer.put_value(&Value::Timestamp(now_us))
            }
            (None, Some(columns), _) if position == columns.result => writer.put_value(&other.result.into()),
            (None, _, Some(row)) => {
                let value = value_at(row, event.slots[position], writer.column.column_type);
                writer.put_value(&value)
            }
            _ => put_column(source, decided, now_us, scratch, writer),
        }
    })
}

/// Inserts the row of an event that has a decision, and is therefore not an edit of its table.
#[inline(always)]
pub fn insert_event_row(
    store: &mut Store,
    event: &EventTable,
    now_us: i64,
    put: impl FnMut(usize, ColumnWriter<'_>) -> Result<(), RowError>,
) -> Result<(), Abort> {
    let insert = |store: &mut Store| dynamic::insert_columns(store, event.table, now_us, KeyCheck::Full, put);
    Ok(store.without_edit_tracking(insert)?)
}

#[inline(always)]
fn put_column(
    source: Option<&ColumnSource>,
    decided: &IdentifiedDecision<'_>,
    now_us: i64,
    scratch: &mut String,
    writer: ColumnWriter<'_>,
) -> Result<(), RowError> {
    match source {
        Some(ColumnSource::Value(value)) => writer.put_value(&decided.decision.event[*value]),
        Some(&ColumnSource::Output(OutputField::Computed(key, column_type))) => {
            match decided.decision.computed_value(key, column_type) {
                Value::Null => writer.put_default(now_us),
                value => writer.put_value(&value),
            }
        }
        Some(ColumnSource::Output(field)) => {
            decided.output_cell(*field, ListFormat::Text, scratch).put_into(*field, writer)
        }
        Some(ColumnSource::Default) | None => writer.put_default(now_us),
    }
}

pub(crate) fn set_timers(
    policy: &Policy,
    tx: &mut Tx<'_>,
    id: &DecisionId,
    arrival_us: i64,
) -> Result<(), Abort> {
    for &FollowUp { delay_us, .. } in &policy.follow_ups {
        let due = arrival_us + delay_us;
        super::timers::enqueue(tx, TollgateTimers { id, delay_us, pack: &policy.id.pack, due })?;
    }
    Ok(())
}

pub(crate) fn queue_review(
    policy: &Policy,
    tx: &mut Tx<'_>,
    partition: usize,
    IdentifiedDecision { id, decision }: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    if !policy.outputs.is_reviewed(decision.evaluation.outcome) {
        return Ok(());
    }

    tx.tollgate_reviews().upsert(TollgateReviews {
        id,
        policy: &policy.id.full_name,
        state: ReviewState::Open as i8,
        at: decision.decided_us,
        reviewer: None,
        claimed_at: None,
        closed_at: None,
        verdict: None,
        note: None,
    })?;

    let now_us = decision.decided_us;
    let row = [
        Value::Varbinary(id.to_vec()),
        Value::Timestamp(now_us),
        Value::Timestamp(retention::base_us(policy, decision)),
    ];
    dynamic::upsert(tx.store_mut(), policy.sources.records.review_times, &row, &[], now_us)?;

    cases::add_review(policy, tx, partition, id, decision)
}
