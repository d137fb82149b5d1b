//! Out-of-order events. An event that arrives after newer events of its entity is counted at its own
//! timestamp. The decisions on the newer events are not changed. Instead, they are reevaluated with the
//! current rules, lists and ledgers, and an alert reports each decision that would have differed if the late
//! event had arrived on time, or that the scan limit keeps from being checked.

use super::{
    buffers::Buffers,
    evaluation::{self, Hits},
    inputs::{StoreInputs, encoded},
    notifications, output_rows,
    stored_decision::{IdentifiedDecision, StoredDecision},
    system_tables::{self, Partitions},
};
use crate::model::{DataSources, Evaluation, Policy, RuleLogic, text_of};
use std::{collections::BTreeSet, ops::RangeInclusive};
use tollgate_cel::{Observations, RowBudget, RuleInputs};
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    catalog::TableId,
    record::column_value,
    row::{RowBuf, RowRef},
    value::Value,
};
use tollgate_storage::Timeline;

/// The maximum number of recent decisions to reevaluate. This work adds to the late event's latency.
const DECISIONS_MAX: usize = 32;

/// The decisions to reevaluate for a late event.
#[derive(Default)]
pub(crate) struct LaterDecisions {
    candidates: Vec<LaterDecision>,
    /// Whether more than [`DECISIONS_MAX`] events are newer.
    is_partial: bool,
}

/// A decision on an event that is newer than the late one.
struct LaterDecision {
    decided: IdentifiedDecision<'static>,
    /// That event's row, and the rows with the same timestamp that arrived after it.
    unseen: Vec<RowBuf>,
    /// The table of those rows.
    table: TableId,
}

/// Returns the decisions on events newer than `late`. Call this before inserting the late event's row.
/// Decisions that would already differ under the current rules and data are skipped, because the late event
/// is not the cause.
pub(crate) fn later_decisions(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    home: usize,
    late: &StoredDecision<'_>,
) -> Result<LaterDecisions, Abort> {
    if !policy.outputs.alerts_if_late {
        return Ok(LaterDecisions::default());
    }

    let store = partitions.store(home);
    let value = |row, value| {
        policy.event.column_of(value).map_or(Value::Null, |column| {
            column_value(store.catalog().table(policy.event.table), row, column)
        })
    };

    let key = encoded(&late.event[policy.event.home], policy.sources.entities[0].key_type);
    let rows = store.history_bytes(policy.event.table, &key).since(late.at_us).take(DECISIONS_MAX + 1);
    let time = |row| value(row, policy.event.time);
    let is_newer = |row| matches!(time(row), Value::Timestamp(at_us) if at_us > late.at_us);
    let newer: Vec<_> = rows.take_while(|row| is_newer(*row)).collect();

    let mut found = Vec::new();
    for (index, &row) in newer.iter().take(DECISIONS_MAX).enumerate() {
        let id = value(row, policy.event.id.expect("late-event alerts require an ID column"));
        let id = policy.event.decision_id(&text_of(&id).unwrap_or_default());
        let id = policy.own_decision_id(store, id);
        let Some(decided) = system_tables::decision_in(&policy.event, &policy.sources, store, &id)? else {
            continue;
        };

        // No rules evaluated an imported or refused event, so it has no decision to revise.
        if decided.decision.extras.import.is_some() || decided.decision.extras.is_refusal {
            continue;
        }

        // Rows are newest first, so those up to `index` with the same time were not visible to this event.
        let unseen = newer[..=index].iter().filter(|other| time(**other) == time(row));
        let later = LaterDecision {
            decided,
            table: policy.event.table,
            unseen: unseen.map(|row| row.to_buf()).collect(),
        };
        let (evaluation, hits, _) = reevaluate(&policy.logic, &policy.sources, partitions, home, &later)?;
        if hits.is_past_scan_limit || evaluation.action == later.decided.decision.evaluation.action {
            found.push(later);
        }
    }

    Ok(LaterDecisions { candidates: found, is_partial: newer.len() > DECISIONS_MAX })
}

/// Raises an alert for each decision that the late event would have changed. Call this after inserting the
/// late event's row.
pub(crate) fn alert_on_changes(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    LaterDecisions { candidates, is_partial }: LaterDecisions,
    late: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    debug_assert!(candidates.len() <= DECISIONS_MAX, "reevaluation must be bounded");

    for later in candidates {
        // The rules may read the late event's row through an entity copy.
        partitions.deliver_copies()?;
        let (evaluation, hits, observations) =
            reevaluate(&policy.logic, &policy.sources, partitions, home, &later)?;
        let IdentifiedDecision { id, mut decision } = later.decided;
        let original = &decision.evaluation.action;
        let revised = &evaluation.action;
        if hits.is_past_scan_limit || original != revised {
            let late = &late.decision.event[policy.event.id.expect("late-event alerts require an ID column")];
            let message = if hits.is_past_scan_limit {
                format!("{original} could not be checked after {late} arrived late")
            } else {
                format!("{original} would have been {revised} if {late} had arrived on time")
            };
            decision.extras.computed =
                policy.logic.computed_values(&decision.event, decision.at_us, &observations)?;

            let finding = IdentifiedDecision { id, decision: StoredDecision { evaluation, ..decision } };
            raise(policy, partitions, home, finding, &message)?;
        }
    }

    if is_partial {
        let message = format!("Arrived late, and only the newest {DECISIONS_MAX} later events were checked");
        let finding = IdentifiedDecision { id: late.id, decision: late.decision.clone() };
        raise(policy, partitions, home, finding, &message)?;
    }

    Ok(())
}

/// Raises an alert with `message` as its first reason.
fn raise(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    mut finding: IdentifiedDecision<'_>,
    message: &str,
) -> Result<(), Abort> {
    let reasons = &mut finding.decision.evaluation.reasons;
    *reasons = std::iter::once(message).chain(reasons.iter()).collect();

    output_rows::alert(&policy.outputs, &mut partitions.at(home), &finding)?;
    notifications::publish_finding(policy, partitions, home, &finding, "late_event")
}

fn reevaluate<'p>(
    logic: &'p RuleLogic,
    sources: &'p DataSources,
    partitions: &Partitions<'_, '_>,
    home: usize,
    later: &LaterDecision,
) -> Result<(Evaluation<'p>, Hits, Observations), Abort> {
    debug_assert!(!later.unseen.is_empty(), "an event must not see its own row");

    let stores = partitions.held_stores();
    let decision = &later.decided.decision;
    let mut stores = partitions.stores_for(home, &stores);
    stores.as_of_us = decision.extras.backlog_us.unwrap_or(stores.now_us);
    let inputs = StoreInputs::new(sources, stores, &decision.event);
    let inputs = WithoutRows { inputs, sources, table: later.table, rows: &later.unseen };
    let mut buffers = Buffers::default();

    // Mute the rules that were muted originally, so that an expired suppression cannot cause an alert.
    let (evaluation, hits) = evaluation::evaluate(
        logic,
        &decision.event,
        decision.at_us,
        &inputs,
        |rule| decision.has_muted(&rule.name),
        &mut buffers,
    )?;

    Ok((evaluation, hits, buffers.observations))
}

/// Rule inputs that hide the given rows, so that a reevaluated event sees neither itself nor later arrivals.
struct WithoutRows<'a> {
    inputs: StoreInputs<'a>,
    sources: &'a DataSources,
    table: TableId,
    rows: &'a [RowBuf],
}

impl WithoutRows<'_> {
    /// Returns a history's timeline and the hidden rows in it, unless finding them exceeds the window limit.
    fn locate(&self, entity: usize, history: usize) -> Option<(Timeline<'_>, Vec<RowRef<'_>>)> {
        let timeline = self.inputs.timeline(entity, history)?;
        let path = &self.sources.entities[entity].histories[history];
        let mut found = Vec::new();
        if path.table != self.table {
            return Some((timeline, found));
        }

        let copied = self.inputs.copied_rows(entity, history, self.table, self.rows);
        let mut budget = RowBudget::new(self.window_limit());
        for time_us in
            BTreeSet::from_iter(self.rows.iter().map(|row| row.as_ref().integer(path.time_offset, 8)))
        {
            timeline.visit(time_us..=time_us, |row| {
                if self.rows.iter().chain(&copied).any(|unseen| unseen.as_ref() == row) {
                    found.push(row);
                }
                found.len() < self.rows.len() && budget.admits(row)
            });
        }

        (!budget.is_exceeded()).then_some((timeline, found))
    }
}

impl RuleInputs for WithoutRows<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.inputs.is_known(entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.inputs.row(entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        self.inputs.balance(entity, ledger)
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let copied = self.inputs.copied_rows(entity, history, self.table, self.rows);
        let is_unseen = |row| self.rows.iter().chain(&copied).any(|unseen| unseen.as_ref() == row);
        self.inputs.visit_except(entity, history, times, is_unseen, visit);
    }

    fn timeline(&self, entity: usize, history: usize) -> Option<Timeline<'_>> {
        self.locate(entity, history).map(|(timeline, _)| timeline)
    }

    fn corrections(&self, entity: usize, history: usize) -> Vec<(RowRef<'_>, i64)> {
        let Some((_, hidden)) = self.locate(entity, history) else { return Vec::new() };
        let earlier = self.inputs.earlier_rows(entity, history);

        let mut corrections = self.inputs.corrections(entity, history);
        for row in hidden {
            corrections.push((earlier.and_then(|earlier| earlier.version_of(row)).unwrap_or(row), -1));
        }
        corrections
    }

    fn has_later_rows(&self) -> bool {
        false
    }

    fn window_limit(&self) -> usize {
        self.inputs.window_limit()
    }

    fn take_truncation(&self) -> bool {
        self.inputs.take_truncation()
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.inputs.is_listed(list, value)
    }
}
