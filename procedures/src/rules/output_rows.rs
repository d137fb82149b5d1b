//! Writes the rows that follow from a decision: events, stream rows, alerts, timers and reviews.

use super::{
    cells::ListForm,
    lifetimes,
    model::{DecisionId, Fill, FollowUp, Outputs, Policy, ReviewState},
    stored::Decided,
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateReviews, TollgateTimers},
    transaction::Tx,
};
use tollgate_schema::{dynamic, typed::Access};

pub(super) fn alert(outputs: &Outputs, tx: &mut Tx<'_>, decided: &Decided<'_>) -> Result<(), Abort> {
    outputs
        .alerts
        .iter()
        .try_for_each(|(stream, fills)| insert_row(tx, *stream, fills, decided, &mut String::new()))
}

pub(super) fn insert_row(
    tx: &mut Tx<'_>,
    table: u16,
    fills: &[Fill],
    decided: &Decided<'_>,
    scratch: &mut String,
) -> Result<(), Abort> {
    let now_us = tx.now_us();
    Ok(dynamic::insert_columns(tx.store_mut(), table, now_us, |position, column| {
        match fills.get(position) {
            Some(Fill::Value(value)) => column.put_value(&decided.decision.event[*value]),
            Some(Fill::Told(told)) => decided.tell(*told, ListForm::Text, scratch).put_into(*told, column),
            Some(Fill::Default) | None => column.put_default(now_us),
        }
    })?)
}

pub(super) fn set_timers(policy: &Policy, tx: &mut Tx<'_>, id: &DecisionId) -> Result<(), Abort> {
    for &FollowUp { delay_us, .. } in &policy.follow_ups {
        let due = tx.now_us() + delay_us;
        tx.tollgate_timers().upsert(TollgateTimers { id, delay_us, due })?;
    }
    Ok(())
}

pub(super) fn queue_review(
    policy: &Policy,
    tx: &mut Tx<'_>,
    Decided { id, decision }: &Decided<'_>,
) -> Result<(), Abort> {
    if !policy.outputs.is_reviewed(decision.judgement.outcome) {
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
        expires: lifetimes::expiry_us(policy, decision),
    })?;
    Ok(())
}
