//! Writes the rows that follow from a decision: events, stream rows, alerts, timers and reviews.

use super::{cases, cells::ListFormat, retention, stored_decision::IdentifiedDecision};
use crate::model::{ColumnSource, DecisionId, FollowUp, OutputField, Outputs, Policy, ReviewState};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateReviews, TollgateTimers},
    transaction::Tx,
};
use tollgate_schema::value::Value;
use tollgate_storage::{KeyCheck, dynamic, typed::Access};

pub(crate) fn alert(
    outputs: &Outputs,
    tx: &mut Tx<'_>,
    decided: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    let Some((stream, column_sources)) = &outputs.alerts else { return Ok(()) };
    insert_row(tx, *stream, column_sources, decided, &mut String::new())
}

pub fn insert_row(
    tx: &mut Tx<'_>,
    table: u16,
    column_sources: &[ColumnSource],
    decided: &IdentifiedDecision<'_>,
    scratch: &mut String,
) -> Result<(), Abort> {
    let now_us = tx.now_us();
    Ok(dynamic::insert_columns(tx.store_mut(), table, now_us, KeyCheck::Full, |position, column| {
        match column_sources.get(position) {
            Some(ColumnSource::Value(value)) => column.put_value(&decided.decision.event[*value]),
            Some(&ColumnSource::Output(OutputField::Computed(key, column_type))) => {
                match decided.decision.computed_value(key, column_type) {
                    Value::Null => column.put_default(now_us),
                    value => column.put_value(&value),
                }
            }
            Some(ColumnSource::Output(field)) => {
                decided.output_cell(*field, ListFormat::Text, scratch).put_into(*field, column)
            }
            Some(ColumnSource::Default) | None => column.put_default(now_us),
        }
    })?)
}

pub(crate) fn set_timers(policy: &Policy, tx: &mut Tx<'_>, id: &DecisionId) -> Result<(), Abort> {
    for &FollowUp { delay_us, .. } in &policy.follow_ups {
        let due = tx.now_us() + delay_us;
        tx.tollgate_timers().upsert(TollgateTimers { id, delay_us, due })?;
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
