//! The stored procedure of a policy. It evaluates an event against stored data, then writes the decision, the
//! event row, the stream row and all side effects in one transaction. A retried event receives its original
//! response.

use super::{
    buffers::Buffers,
    cells::{Cell, ListFormat},
    decision_ids,
    evaluation::{self, Positions},
    inputs::{StoreInputs, Stores},
    late_events, output_rows, side_effects,
    stored_decision::{DecisionExtras, IdentifiedDecision, ShadowEvaluation, StoredDecision},
    suppression,
    system_tables::{Partitions, id_of, random_id},
};
use crate::{
    formats::event_parameters::{self, Event},
    model::{DataSources, DecisionId, Evaluation, EventTable, OutputField, Outputs, Policy, RuleLogic},
};
use std::{borrow::Cow, mem::take, sync::Arc};
use tollgate_cel::{RuleInputs, budget};
use tollgate_procedures::{
    abort::Abort,
    parameter::ParameterError,
    procedure::{Code, Kind, Procedure},
    results::{Results, TableHeader},
    transaction::{Decision, MultiTx, Outcome, RULES_MAX, RuleEvaluator, RuleHit, Tx},
};
use tollgate_schema::{decision_tables::DecisionRow, record::column_value, value::Value};
use tollgate_storage::{Store, typed::Access};

/// Builds the decision procedure of a policy.
pub(crate) fn decision_procedure(policy: &Arc<Policy>) -> Procedure {
    let header = response_header(&policy.event, &policy.outputs);
    let (kind, code) = if policy.trigger.routing.is_single_partition {
        let parameter = policy.event.home;
        let policy = policy.clone();
        let decide = move |tx: &mut Tx<'_>, parameters: &[u8], results: &mut Results<'_>| {
            Buffers::with(|buffers| {
                decide_single_partition(&policy, tx, parameters, buffers, |decided, scratch| {
                    write_response(&policy.outputs, &header, decided, scratch, results)
                })
            })
        };

        (Kind::Single { parameter }, Code::Single(Box::new(decide)))
    } else {
        let policy = policy.clone();
        let decide = move |tx: &mut MultiTx<'_>, parameters: &[u8], results: &mut Results<'_>| {
            Buffers::with(|buffers| {
                decide_multi_partition(&policy, tx, parameters, buffers, |decided, hits, scratch| {
                    if let Some(hits) = hits {
                        decided.count(&policy, hits);
                    }
                    write_response(&policy.outputs, &header, decided, scratch, results)
                })
            })
        };

        (Kind::Multi, Code::Multi(Box::new(decide)))
    };

    let mut procedure = Procedure::new(&policy.trigger.procedure, policy.event.fields().to_vec(), kind, code);
    procedure.prepared_parameters =
        policy.event.has_computed_inputs().then(|| policy.event.parameters.clone());
    procedure.token_parameters.clone_from(&policy.event.tokens);

    let columns = policy.outputs.response_columns().map(|(name, field)| (name, policy.event.type_of(field)));
    procedure = procedure.returning(columns);
    procedure.result_types = vec![procedure.result_columns.iter().map(|column| column.1).collect()];
    procedure.rules = policy.logic.rules.iter().take(RULES_MAX).map(|rule| rule.name.clone()).collect();
    procedure.reads_tables = vec![policy.event.table_name.clone()];

    // Mark multi-partition calls as bounded so that slow ones are not restarted. A restart would not help
    // other calls, because the restarted call would hold the same partitions again.
    procedure.is_bounded = !policy.trigger.routing.is_single_partition;
    let policy = policy.clone();
    procedure.with_footprint(move |ring, parameters| policy.footprint(ring, parameters))
}

/// Returns the first rule that matches. Most events fail the precondition and never reach this function.
#[inline(never)]
fn evaluate_first_match(
    logic: &RuleLogic,
    event: &[Value],
    at_us: i64,
    inputs: &StoreInputs<'_>,
) -> Option<usize> {
    let observations = logic.program.observe(event, at_us, inputs);
    if observations.exceed_scan_limit() {
        inputs.request_window_wait();
    }

    let first =
        evaluation::evaluate_conditions(logic, event, at_us, &observations, &mut |_| false).hits().next()?;
    Some(logic.rule_position(first))
}

/// Returns the response row for a caller whose deadline has passed, without evaluating or storing anything.
/// The decision ID is NULL unless the event has its own ID. Fails if the parameters are not a valid event.
pub fn fallback_response(
    policy: &Policy,
    parameters: &[u8],
    now_us: i64,
    reason: &str,
) -> Result<Vec<Value>, ParameterError> {
    let event = event_parameters::read_event(&policy.event, &policy.trigger, parameters, now_us, Vec::new())?;
    let id = event.id;
    let decision = new_decision(
        policy,
        event,
        evaluation::fallback(&policy.logic, reason),
        Vec::new(),
        DecisionExtras::default(),
        now_us,
    );

    Ok(response_row(&policy.outputs, id, decision))
}

/// Returns the response fields of a decision that is not being stored, and so may have no ID.
pub(super) fn response_row(
    outputs: &Outputs,
    id: Option<DecisionId>,
    decision: StoredDecision<'_>,
) -> Vec<Value> {
    let decided = IdentifiedDecision { id: id.unwrap_or_default(), decision };
    let value = |field| match field {
        OutputField::Id if id.is_none() => Value::Null,
        field => decided.output_cell(field, ListFormat::Json, &mut String::new()).into_value(),
    };
    outputs.response_columns().map(|(_, field)| value(field)).collect()
}

/// Decides an event in a single partition. The decision is passed to `respond` by reference because it is
/// costly to move.
fn decide_single_partition(
    policy: &Policy,
    tx: &mut Tx<'_>,
    parameters: &[u8],
    buffers: &mut Buffers,
    respond: impl FnOnce(&IdentifiedDecision<'_>, &mut String),
) -> Result<(), Abort> {
    let mut event = event_parameters::read_event(
        &policy.event,
        &policy.trigger,
        parameters,
        tx.now_us(),
        take(&mut buffers.event),
    )?;

    // Check for a retry first: its time may no longer be acceptable, but it must get its original response.
    if let Some(stored) = check_retry(policy, tx, &event)? {
        respond(&stored, &mut buffers.text);
        return Ok(());
    }

    event_parameters::resolve_time(&policy.event, &mut event, tx.now_us())?;
    let id = id_for(policy, tx, &event);
    let now_us = tx.now_us();
    let mut hits = Positions::new();

    // Evaluate before writing, so that the event does not appear in its own history.
    let mut decided = IdentifiedDecision {
        id,
        decision: assess(policy, Stores::from_transaction(tx), event, &mut hits, buffers)?,
    };

    let checkpoint = tx.checkpoint();
    let mut stores = [tx.store_mut()];
    let mut partitions = Partitions::one(&mut stores, &policy.sources, now_us, checkpoint);
    persist(policy, &mut partitions, &decided, &hits, &mut buffers.text)?;

    // Statistics cannot be rolled back, so count only after every write has succeeded.
    decided.count(policy, &hits);
    tx.decided(decided.for_counters(&hits));
    respond(&decided, &mut buffers.text);
    buffers.reclaim(&mut decided);

    Ok(())
}

/// Decides an event without counting it. Unless the event is a retry, `respond` also receives the rule hits.
pub(super) fn decide_multi_partition(
    policy: &Policy,
    tx: &mut MultiTx<'_>,
    parameters: &[u8],
    buffers: &mut Buffers,
    respond: impl FnOnce(&IdentifiedDecision<'_>, Option<&[u16]>, &mut String),
) -> Result<(), Abort> {
    let mut event = event_parameters::read_event(
        &policy.event,
        &policy.trigger,
        parameters,
        tx.now_us(),
        take(&mut buffers.event),
    )?;

    let home = home_partition(&policy.event, tx, &event)?;
    if let Some(stored) = check_retry_everywhere(policy, tx, home, &event)? {
        respond(&stored, None, &mut buffers.text);
        return Ok(());
    }

    event_parameters::resolve_time(&policy.event, &mut event, tx.now_us())?;
    let id = id_for(policy, &mut tx.partition(home), &event);
    let mut hits = Positions::new();

    let mut partitions = Partitions::all(tx, &policy.sources);
    let held = partitions.held_stores();
    let stores = partitions.stores_for(home, &held);
    let mut decided = IdentifiedDecision { id, decision: assess(policy, stores, event, &mut hits, buffers)? };
    drop(held);
    persist(policy, &mut partitions, &decided, &hits, &mut buffers.text)?;

    tx.decision = decided.for_counters(&hits);
    respond(&decided, Some(&hits), &mut buffers.text);
    buffers.reclaim(&mut decided);
    Ok(())
}

/// Returns the partition that stores an event.
pub(super) fn home_partition(
    table: &EventTable,
    tx: &MultiTx<'_>,
    event: &Event,
) -> Result<usize, ParameterError> {
    let partition = tx.ring().partition_of_value(&event.values[table.home]).map(usize::from);
    partition.ok_or_else(|| ParameterError::value(&table.names[table.home], table.home, "must not be NULL"))
}

/// Returns the decision ID for a new event.
fn id_for(policy: &Policy, tx: &mut Tx<'_>, event: &Event) -> DecisionId {
    event.id.unwrap_or_else(|| {
        let id = random_id(tx);
        policy.prefetch_decision(tx.store(), &id);
        id
    })
}

/// Returns the stored decision if the event is a retry.
#[inline]
pub(super) fn check_retry(
    policy: &Policy,
    tx: &mut Tx<'_>,
    event: &Event,
) -> Result<Option<Box<IdentifiedDecision<'static>>>, Abort> {
    let now_us = tx.now_us();
    let store = tx.store();
    let row = event.id.and_then(|id| policy.decision_row(store, &id));
    row.map(|row| previous_decision(&policy.event, event, store, row, now_us)).transpose()
}

/// Like [`check_retry`], but also fails if an event in another partition than `home` has the ID.
pub(super) fn check_retry_everywhere(
    policy: &Policy,
    tx: &mut MultiTx<'_>,
    home: usize,
    event: &Event,
) -> Result<Option<Box<IdentifiedDecision<'static>>>, Abort> {
    let Some(id) = event.id else { return Ok(None) };
    let partitions = Partitions::all(tx, &policy.sources);
    let candidates = decision_ids::locate(policy, &partitions, &id);
    if candidates.is_empty() {
        return Ok(None);
    }

    let find = |partition: usize| {
        let store = partitions.store(partition);
        Some((store, policy.decision_row(store, &id)?))
    };

    // A retry has the same key, so it is found at home without involving another partition.
    let mut found = find(home);
    if found.is_none() && policy.checks_ids_globally() {
        found = partitions.require(candidates).iter().map(usize::from).find_map(find);
    }

    found
        .map(|(store, row)| previous_decision(&policy.event, event, store, row, partitions.now_us))
        .transpose()
}

fn previous_decision(
    event_table: &EventTable,
    event: &Event,
    store: &Store,
    row: DecisionRow<'_>,
    now_us: i64,
) -> Result<Box<IdentifiedDecision<'static>>, Abort> {
    let mut stored = StoredDecision::from_row(row, store)?.into_owned();
    let values = stored.event_for(event_table);

    let parameter_count = event_table.parameters.len();
    let differs = |position: &usize| {
        // An omitted timestamp defaults to the current time, so it differs on every retry.
        let is_now = || event.values[*position] == Value::Timestamp(now_us);
        values.get(*position) != event.values.get(*position)
                // Ignore columns that were added after the original call.
                && stored.has_column(event_table, *position)
                && !(event_table.now_values.contains(position) && is_now())
                // A new exchange rate must not turn a retry into a different event.
                && event_table.assignment(*position).is_none_or(|assignment| !assignment.is_redundant)
                // The stored time may be the arrival time instead of the one that was sent.
                && (*position != event_table.time || event_table.uses_caller_time())
    };

    if let Some(position) = (0..parameter_count).find(differs) {
        let name = &event_table.names[position];
        let id = event_table.id.expect("the event has an ID column");
        let id_name = &event_table.names[id];
        let id = &event.values[id];

        return Err(Abort::user(format!(
            "{id_name} {id} was already decided with a different {name}; use a unique ID for each event"
        )));
    }

    if stored.extras.import.is_some() {
        return Err(Abort::user(
            "this event was imported, so it has no decision; use a backtest to evaluate it",
        ));
    }

    // Response fields refer to the event's values by their position in the current layout.
    stored.event = values;
    Ok(Box::new(IdentifiedDecision { id: id_of(row.id()), decision: stored }))
}

#[inline(always)]
fn new_decision<'a>(
    policy: &'a Policy,
    event: Event,
    evaluation: Evaluation<'a>,
    observations: Vec<u8>,
    extras: DecisionExtras<'a>,
    now_us: i64,
) -> StoredDecision<'a> {
    StoredDecision {
        policy: Cow::from(&policy.id.name),
        pack: Cow::from(&policy.id.pack),
        ruleset: policy.id.ruleset,
        decided_us: now_us,
        at_us: event.at_us,
        event: event.values,
        columns: Cow::from(&policy.event.columns),
        observations: observations.into(),
        evaluation,
        extras,
    }
}

/// Evaluates the active and shadow rules without writing. `counted` receives the indexes of the matched rules
/// that are not muted.
#[inline(always)]
pub(super) fn assess<'p>(
    policy: &'p Policy,
    stores: Stores<'_>,
    event: Event,
    counted: &mut Positions,
    buffers: &mut Buffers,
) -> Result<StoredDecision<'p>, Abort> {
    debug_assert!(counted.is_empty(), "the hits of an earlier event would be overwritten");

    let inputs = StoreInputs::new(&policy.sources, stores, &event.values);
    inputs.require_indexes(&policy.trigger.routing)?;

    let Stores { home, now_us, .. } = stores;
    let is_muted = suppression::mute_filter(&policy.event, &policy.sources, home, &event.values, now_us);
    let (evaluation, hits) =
        evaluation::evaluate(&policy.logic, &event.values, event.at_us, &inputs, is_muted, buffers)?;
    if buffers.observations.exceed_scan_limit() && inputs.request_window_wait() {
        return Err(Abort::Unavailable("the windows of a very large key are being built".to_string()));
    }

    let extras = DecisionExtras {
        import: None,
        labels: Vec::new(),
        muted: hits.muted.iter().map(|hit| Cow::from(&policy.logic.rules[usize::from(*hit)].name)).collect(),
        computed: policy.logic.computed_values(&event.values, event.at_us, &buffers.observations)?,
        row_values: row_values(&policy.sources, home, &inputs),
        shadow: policy
            .shadow
            .as_ref()
            .map(|shadow| evaluate_shadow(shadow, stores, &event.values, event.at_us)),
    };

    // Storing the observations lets the decision be explained after the data has changed.
    buffers.observation_bytes.clear();
    buffers.observations.encode(&mut buffers.observation_bytes);
    *counted = hits.counted;
    Ok(new_decision(policy, event, evaluation, take(&mut buffers.observation_bytes), extras, now_us))
}

/// Evaluates a timer or scheduled run, applies its side effects, and returns whether they changed anything. A
/// match raises an alert, except in a scheduled run that changed nothing. So does an exceeded scan limit.
pub fn evaluate_in_background(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: DecisionId,
    values: Vec<Value>,
    at_us: i64,
    outcome: Outcome,
) -> Result<bool, Abort> {
    // One transaction evaluates many timers or entities, and each must see the writes of the earlier ones.
    partitions.deliver_copies()?;
    let home = partitions.index_of(&values[policy.event.home]);
    let held = partitions.held_stores();

    let event = Event { values, at_us, id: None };
    let mut hits = Positions::new();
    let mut buffers = Buffers::default();
    let mut decision = assess(policy, partitions.stores_for(home, &held), event, &mut hits, &mut buffers)?;
    drop(held);

    // No caller sees the reason, and the decision is not stored.
    let is_unevaluated = hits.is_empty()
        && buffers.observations.exceed_scan_limit()
        && !decision.evaluation.reasons.is_empty();

    // The caller's outcome, not that of these rules, determines whether rewards are granted.
    decision.evaluation.outcome = outcome;
    let decided = IdentifiedDecision { id, decision };
    let has_changed = side_effects::apply(policy, partitions, &decided, &hits)?;

    if is_unevaluated || !hits.is_empty() && (has_changed || policy.trigger.schedule.is_none()) {
        output_rows::alert(&policy.outputs, &mut partitions.at(home), &decided)?;
        // A backtest has no ring, and nothing reads or trims its streams.
        if partitions.ring().is_some() {
            let kind = if policy.trigger.schedule.is_some() { "scheduled" } else { "delayed" };
            super::notifications::publish_finding(policy, partitions, home, &decided, kind)?;
        }
    }

    Ok(has_changed)
}

/// Captures the columns of entity rows that the rules read. See [`DecisionExtras::row_values`].
fn row_values(sources: &DataSources, store: &Store, inputs: &impl RuleInputs) -> Vec<(i64, Option<Value>)> {
    let mut values = Vec::new();
    for (position, entity) in sources.entities.iter().enumerate() {
        let Some(table) = entity.row else { continue };
        if entity.row_columns.is_empty() {
            continue;
        }

        let table = store.catalog().table(table);
        let row = inputs.row(position);
        let value = |&(column, hash)| (hash, row.map(|row| column_value(table, row, column)));
        values.extend(entity.row_columns.iter().map(value));
    }

    values
}

/// Writes a decision and all its side effects.
fn persist(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    hits: &[u16],
    scratch: &mut String,
) -> Result<(), Abort> {
    let IdentifiedDecision { id, decision } = decided;
    let home = partitions.index_of(&decision.event[policy.event.home]);

    // Newer decisions are reevaluated before and after the insert, to isolate the effect of this event.
    let later_decisions = late_events::later_decisions(policy, partitions, home, decision)?;

    let mut tx = partitions.at(home);
    output_rows::insert_row(&mut tx, policy.event.table, &policy.event.column_sources, decided, scratch)?;
    if let Some((stream, column_sources)) = &policy.outputs.publish {
        output_rows::insert_row(&mut tx, *stream, column_sources, decided, scratch)?;
    }

    policy.insert_decision(partitions, home, id, decision)?;

    // Timers commit with the decision, so a crash cannot lose a delayed rule (invariant 30).
    let mut tx = partitions.at(home);
    output_rows::set_timers(policy, &mut tx, id)?;
    output_rows::queue_review(policy, &mut tx, home, decided)?;
    late_events::alert_on_changes(policy, partitions, home, later_decisions, decided)?;
    side_effects::apply(policy, partitions, decided, hits)?;

    // Delivery can restart the transaction, so it must precede the counting of the decision.
    partitions.deliver_copies()
}

fn response_header(event_table: &EventTable, outputs: &Outputs) -> TableHeader {
    TableHeader::new(outputs.response_columns().map(|(name, field)| (name, event_table.type_of(field))))
}

fn write_response(
    outputs: &Outputs,
    header: &TableHeader,
    decided: &IdentifiedDecision<'_>,
    scratch: &mut String,
    results: &mut Results<'_>,
) {
    results.one_row(header, |row| {
        for (_, field) in outputs.response_columns() {
            match decided.output_cell(field, ListFormat::Json, scratch) {
                Cell::Text(text) => row.put_str(text),
                Cell::Value(value) => row.put_value(&value),
            };
        }
    });
}

impl IdentifiedDecision<'_> {
    /// Records the decision in the policy's statistics.
    fn count(&self, policy: &Policy, hits: &[u16]) {
        policy.count(&self.decision.event, self.decision.decided_us, self.decision.evaluation.outcome, hits);
    }

    /// Summarizes the decision for procedure statistics. `hits` holds the indexes of the matched rules that
    /// are not muted.
    #[inline(always)]
    fn for_counters(&self, hits: &[u16]) -> Decision {
        debug_assert!(hits.is_sorted_by(|left, right| left < right), "each rule matches once, in order");

        let evaluation = &self.decision.evaluation;
        Decision {
            outcome: evaluation.outcome,
            // Convert from percent to per mille.
            score: evaluation.score.map_or(0, |score| score.max(0) as u16 * 10),
            hits: hits.iter().filter(|hit| usize::from(**hit) < RULES_MAX).map(|hit| 1 << hit).sum(),
        }
    }
}

impl RuleEvaluator for Policy {
    fn first_hit(&self, tx: &Tx<'_>, event: &[Value], at_us: i64) -> Result<Option<RuleHit>, Abort> {
        let inputs = StoreInputs::new(&self.sources, Stores::from_transaction(tx), event);
        if !self.logic.program.may_match(at_us, &inputs) {
            return Ok(None);
        }

        let first =
            budget::limit(budget::EVENT_STEPS, || evaluate_first_match(&self.logic, event, at_us, &inputs));
        let first = first.map_err(|error| Abort::User(error.to_string()))?;

        Ok(first.map(|rule| {
            let action = self.logic.rules[rule].action.as_ref();
            RuleHit { rule, outcome: action.map_or(Outcome::None, |action| self.logic.outcome(action)) }
        }))
    }
}

/// The action recorded when shadow rules exceed the evaluation budget.
const OVER_BUDGET: &str = "OVER_BUDGET";

/// Evaluates an event with shadow rules, which cannot write.
fn evaluate_shadow<'p>(
    policy: &'p Policy,
    stores: Stores<'_>,
    event: &[Value],
    at_us: i64,
) -> ShadowEvaluation<'p> {
    let inputs = StoreInputs::new(&policy.sources, stores, event);
    let is_muted =
        suppression::mute_filter(&policy.event, &policy.sources, stores.home, event, stores.now_us);

    // Shadow rules must never make the live decision fail.
    let evaluate = |()| {
        evaluation::evaluate(&policy.logic, event, at_us, &inputs, is_muted, &mut Buffers::default()).ok()
    };
    let Some((evaluation, _)) = inputs.require_indexes(&policy.trigger.routing).ok().and_then(evaluate)
    else {
        let action = OVER_BUDGET.into();
        return ShadowEvaluation {
            ruleset: policy.id.ruleset,
            outcome: Outcome::Review,
            action,
            rules: Vec::new(),
        };
    };

    ShadowEvaluation {
        ruleset: policy.id.ruleset,
        outcome: evaluation.outcome,
        action: evaluation.action,
        rules: evaluation.rules,
    }
}
