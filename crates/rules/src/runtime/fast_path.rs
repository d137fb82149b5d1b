//! A fast path for a compiled procedure's event that no rule can match, such as most taps.
//!
//! If the policy stores only flagged decisions, such an event needs only its row and an increment of a tally.
//! The fast path writes exactly what [`decide`](super::decide) would, without building a decision. It leaves
//! every other case to that function: invalid or defaulted values, and the first event of each tally.

use super::{
    backlog::event_backlog_time,
    decide::count,
    evaluation,
    inputs::{StoreInputs, Stores},
    unflagged::{self, ResultHash},
};
use crate::{
    formats::event_parameters::{TIMES_US, default_of},
    model::{ColumnSource, Evaluation, OutputField, Policy, Texts},
};
use smallvec::SmallVec;
use std::sync::Arc;
use tollgate_cel::is_blank;
use tollgate_procedures::{
    Abort, Tx,
    callee::PolicyDecision,
    transaction::{AnyTx, Outcome},
};
use tollgate_schema::{
    record::value_at,
    row::{RowRef, Slot},
    value::Value,
};
use tollgate_storage::typed::Access;

type Values = SmallVec<Value, 8>;

/// The parts of an unflagged decision that are the same for all events.
pub(super) struct FastPath {
    policy: Arc<Policy>,
    /// The location of each of the event's values in a row.
    slots: Vec<Slot>,
    arrival_offset: usize,
    result_offset: usize,
    accepted: ResultHash,
}

impl FastPath {
    /// Returns `None` unless the policy stores rows as they are passed, and writes nothing else for them.
    /// `field_columns` holds the table column of each field.
    pub(super) fn new(policy: &Arc<Policy>, field_columns: &[Option<usize>]) -> Option<FastPath> {
        let table = &policy.event;
        let mut response = policy.outputs.response_columns();
        let is_plain = policy.runs_in_one_partition()
            && policy.outputs.publish.is_none()
            && !response.any(|(_, field)| matches!(field, OutputField::Computed(..)))
            && !table.column_sources.iter().any(|source| matches!(source, ColumnSource::Output(_)))
            && !table.needs_preparation()
            && table.rounded.is_empty()
            && table.is_time_given
            && table.names.len() == field_columns.len();
        if !is_plain {
            return None;
        }

        let outcome = unflagged::outcome_without_match(policy)?;
        let accepted = evaluation::without_rules(&policy.logic.otherwise, outcome, Texts::default());
        let columns = table.result_columns?;
        let offset_of = |column: usize| match table.slots[column] {
            Slot::Fixed { offset } => Some(offset as usize),
            Slot::Tail { .. } => None,
        };

        Some(FastPath {
            policy: policy.clone(),
            slots: field_columns.iter().map(|column| Some(table.slots[(*column)?])).collect::<Option<_>>()?,
            arrival_offset: offset_of(columns.arrival)?,
            result_offset: offset_of(columns.result)?,
            accepted: ResultHash::new(policy, policy.id.ruleset, &accepted, None),
        })
    }

    /// Decides an event, or returns `None` if it needs the general path. Writes nothing unless it succeeds.
    #[inline]
    pub(super) fn decide(
        &self,
        tx: &mut Tx<'_>,
        row: RowRef<'_>,
        refusal: Option<&'static str>,
    ) -> Result<Option<PolicyDecision<'_>>, Abort> {
        let policy = &self.policy;
        if tx.store().is_journaled(&policy.event.table_name) {
            return Ok(None);
        }

        let now_us = AnyTx::Single(tx).decision_time_us();
        let mut event = Values::new();
        let Some(at_us) = self.read(row, now_us, &mut event) else { return Ok(None) };
        if event_backlog_time(&policy.event, at_us, tx.queued_us, now_us).is_some() {
            return Ok(None);
        }

        let (evaluation, hash) = if let Some(reason) = refusal {
            let evaluation = evaluation::refusal(reason, Texts::default());
            let hash = ResultHash::new(policy, policy.id.ruleset, &evaluation, None);
            (evaluation, hash)
        } else {
            let inputs = StoreInputs::new(&policy.sources, Stores::from_transaction(tx), &event);
            inputs.require_indexes(&policy.trigger.routing)?;
            if policy.logic.may_match(&event, at_us, &inputs) {
                return Ok(None);
            }

            let action = &policy.logic.otherwise;
            (evaluation::without_rules(action, Outcome::Accept, Texts::default()), self.accepted.clone())
        };

        let store = tx.store_mut();
        let savepoint = store.mark();
        let tally = hash.tally_id(policy, &event, now_us);
        if !unflagged::add_to_tally(policy, policy.sources.system_tables.tx(store, now_us), tally, &event, 1)?
        {
            return Ok(None);
        }

        let mut fixed = SmallVec::<u8, 128>::from(row.fixed);
        fixed[self.arrival_offset..][..size_of::<i64>()].copy_from_slice(&now_us.to_le_bytes());
        fixed[self.result_offset..][..size_of::<i32>()].copy_from_slice(&hash.id().to_le_bytes());
        if let Err(error) = store.insert(policy.event.table, RowRef { fixed: &fixed, tail: row.tail }) {
            store.rollback_to(savepoint);
            return Err(error.into());
        }

        count(policy, &mut AnyTx::Single(tx), &event, &evaluation, &[]);
        let Evaluation { action, outcome, .. } = evaluation;
        Ok(Some(PolicyDecision {
            id: None,
            action,
            outcome,
            score: None,
            rules: Vec::new(),
            reasons: Vec::new(),
            response: Vec::new(),
        }))
    }

    /// Decodes the event and returns its time, unless the policy would reject or replace a value.
    #[inline]
    fn read(&self, row: RowRef<'_>, now_us: i64, event: &mut Values) -> Option<i64> {
        let table = &self.policy.event;
        for (position, (slot, parameter)) in self.slots.iter().zip(&table.parameters).enumerate() {
            let value = value_at(row, *slot, parameter.column_type);
            if value.is_null() && !default_of(table, position, now_us).ok()?.is_null() {
                return None;
            }

            table.bounds[position].check(&value).ok()?;
            event.push(value);
        }

        let Value::Timestamp(at_us) = event[table.time] else { return None };
        let is_valid = TIMES_US.contains(&at_us)
            && !event[table.home].is_null()
            && !table.text_keys.iter().any(|key| is_blank(&event[*key]))
            && table.time_bounds.resolve(at_us, now_us).is_ok_and(|resolved_us| resolved_us == at_us);
        is_valid.then_some(at_us)
    }
}
