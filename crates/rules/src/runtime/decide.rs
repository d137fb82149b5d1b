//! Decides an event, whether a port, a PL/pgSQL procedure or a Rust procedure submitted it. `decide`
//! evaluates the event against stored data, then writes the decision, the event row, the stream row and all
//! side effects in the caller's transaction.

use super::{
    backlog::{backlog_time, event_backlog_time, note_if_restamped},
    buffers::Buffers,
    cells::{Cell, ListFormat},
    control_group, decision_ids,
    evaluation::{self, Hits},
    inputs::{StoreInputs, Stores},
    journal,
    label_times::LabelLogs,
    late_events,
    output_rows::{self, OtherColumns},
    retries::{self, Precedent},
    side_effects,
    stored_decision::{DecisionExtras, IdentifiedDecision, ShadowEvaluation, StoredDecision},
    suppression,
    system_tables::{Partitions, random_id},
    unflagged,
};
use crate::{
    formats::event_parameters::{self, Event},
    model::{DataSources, DecisionId, Evaluation, EventTable, OutputField, Outputs, Policy, Texts},
};
use smallvec::SmallVec;
use std::{borrow::Cow, mem::take, sync::Arc};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{
    abort::Abort,
    parameter::ParameterError,
    procedure::{Code, Kind, Procedure},
    results::{Results, TableHeader},
    statistics::CountedDecision,
    transaction::{AnyTx, Decision, Outcome, RULES_MAX},
};
use tollgate_schema::{record::column_value, row::RowRef, value::Value};
use tollgate_storage::Store;

/// Builds the procedure through which ports call a policy. A retried event receives its original response.
pub(crate) fn decision_procedure(policy: &Arc<Policy>) -> Procedure {
    let header = response_header(&policy.event, &policy.outputs);
    let (kind, code) = procedure_code(policy, move |policy, mut tx, event, buffers, results| {
        let submitted = Submitted { event, row: None, refusal: None, needs_id: true };
        decide(policy, &mut tx, submitted, buffers, |decided, _, scratch| {
            write_response(&policy.outputs, &header, decided, scratch, results);
        })
    });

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

/// Returns the partitioning and code of a procedure that decodes an event of `policy` and passes it to
/// `work`.
pub(super) fn procedure_code(
    policy: &Arc<Policy>,
    work: impl Fn(&Arc<Policy>, AnyTx<'_, '_>, Event, &mut Buffers, &mut Results<'_>) -> Result<(), Abort>
    + Send
    + Sync
    + 'static,
) -> (Kind, Code) {
    let shared = policy.clone();
    let run = move |tx: AnyTx<'_, '_>, parameters: &[u8], results: &mut Results<'_>| {
        Buffers::with(|buffers| {
            let values = take(&mut buffers.event);
            let event = event_parameters::read_routed_event(
                &shared.event,
                &shared.trigger,
                parameters,
                tx.decision_id(),
                tx.queued_us().unwrap_or_else(|| tx.now_us()),
                values,
            )?;
            work(&shared, tx, event, buffers, results)
        })
    };

    if policy.trigger.routing.is_single_partition {
        let code = Code::Single(Box::new(move |tx, bytes, results| run(AnyTx::Single(tx), bytes, results)));
        (Kind::Single { parameter: policy.event.home }, code)
    } else {
        (Kind::Multi, Code::Multi(Box::new(move |tx, bytes, results| run(AnyTx::Multi(tx), bytes, results))))
    }
}

/// Returns the response row for a caller whose deadline has passed, without evaluating or storing anything.
/// The decision ID is NULL unless the event has its own ID. Fails if the parameters are not a valid event.
///
/// Returns `None` if the event is valid only as a retry, which only its transaction can tell.
pub fn fallback_response(
    policy: &Policy,
    parameters: &[u8],
    now_us: i64,
    reason: &str,
) -> Result<Option<Vec<Value>>, ParameterError> {
    let table = &policy.event;
    let mut event = event_parameters::read_event(table, &policy.trigger, parameters, now_us, Vec::new())?;
    if let Err(refusal) = event_parameters::check_inputs(table, &mut event) {
        return if event.id.is_some() { Ok(None) } else { Err(refusal) };
    }

    let id = event.id;
    let decision = new_decision(
        policy,
        event,
        evaluation::fallback(&policy.logic, reason),
        Vec::new(),
        DecisionExtras::default(),
        now_us,
    );

    Ok(Some(response_row(&policy.outputs, id, decision)))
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

/// An event and the caller's instructions for it.
pub(super) struct Submitted<'e> {
    pub(super) event: Event,
    /// See [`OtherColumns::given`].
    pub(super) row: Option<RowRef<'e>>,
    /// The reason for which the caller has already rejected the event.
    pub(super) refusal: Option<&'static str>,
    /// Whether the caller needs an ID even if the decision is not stored.
    pub(super) needs_id: bool,
}

/// Decides an event.
///
/// `respond` receives the decision by reference, because it is costly to move. It also receives whether the
/// event is a retry. Every write has succeeded by then.
#[inline]
pub(super) fn decide<'p, T>(
    policy: &'p Arc<Policy>,
    tx: &mut AnyTx<'_, '_>,
    Submitted { mut event, row, refusal, needs_id }: Submitted<'_>,
    buffers: &mut Buffers,
    respond: impl FnOnce(&IdentifiedDecision<'p>, bool, &mut String) -> T,
) -> Result<T, Abort> {
    let queued_us = tx.queued_us();
    let partitions = Partitions::of(tx, &policy.sources);
    let now_us = partitions.now_us;
    let home = home_partition(&policy.event, &partitions, &event)?;

    // Check for a retry first: its time may no longer be acceptable, but it must get its original response.
    let is_further = match retries::check(policy, &partitions, home, &mut event)? {
        Precedent::Retry(earlier) => return Ok(respond(&earlier, true, &mut buffers.text)),
        Precedent::OtherPolicy => true,
        Precedent::None => false,
    };

    event_parameters::accept_new(&policy.event, &mut event, queued_us, now_us)?;
    let id = event.id.or_else(|| policy.event.result_columns.is_none().then(|| new_id(policy, tx, home)));

    // Evaluate before writing, so that the event does not appear in its own history.
    let mut partitions = Partitions::of(tx, &policy.sources);
    partitions.backlog_us = event_backlog_time(&policy.event, event.at_us, queued_us, now_us);
    let mut hits = Hits::default();
    let mut decision = match refusal {
        Some(reason) => refused(policy, event, reason, now_us, buffers),
        None => {
            let held = partitions.held_stores();
            assess(policy, partitions.stores_for(home, &held), event, &mut hits, buffers)?
        }
    };
    decision.extras.backlog_us = partitions.backlog_us;

    if let Some(control) = &policy.control
        && decision.evaluation.outcome.is_declined()
        && refusal.is_none()
        && !buffers.observations.exceed_scan_limit()
    {
        control_group::draw(policy, control, &mut partitions, home, &mut decision, &hits.counted)?;
    }

    // A row leads only to the first decision on its event ID, so a further one must be stored.
    let result =
        if is_further { None } else { unflagged::record(policy, partitions.store_mut(home), &decision)? };
    let mut decided = IdentifiedDecision { id: id.unwrap_or_default(), decision };
    if result.is_some() && needs_id {
        decided.decision.extras.reference = Some(unflagged::reference(policy, &decided.decision));
    }
    if result.is_none() && id.is_none() {
        // The row must lead to its decision.
        decided.id = unflagged::derived_id(policy, &decided.decision);
    }

    let columns = OtherColumns { given: row, result };
    persist(policy, &mut partitions, home, &decided, &hits, columns, &mut buffers.text)
        .map_err(|abort| if is_further { retries::explain_duplicate(policy, abort) } else { abort })?;
    if policy.has_follow_ups() && refusal.is_none() {
        // Timers commit with the decision, so a crash cannot lose a delayed rule (invariant 30).
        let arrival_us = queued_us.and_then(|queued_us| backlog_time(queued_us, now_us)).unwrap_or(now_us);
        output_rows::set_timers(policy, &mut partitions.at(home), &decided.id, arrival_us)?;
    }

    let StoredDecision { event, evaluation, at_us, .. } = &decided.decision;
    note_if_restamped(policy, *at_us, queued_us);
    count(policy, tx, event, evaluation, &hits.counted);

    let response = respond(&decided, false, &mut buffers.text);
    buffers.reclaim(&mut decided);
    Ok(response)
}

/// Returns the partition that stores an event.
#[inline]
pub(super) fn home_partition(
    table: &EventTable,
    partitions: &Partitions<'_, '_>,
    event: &Event,
) -> Result<usize, ParameterError> {
    match &event.values[table.home] {
        Value::Null => Err(ParameterError::value(&table.names[table.home], table.home, "must not be NULL")),
        key => Ok(partitions.index_of(key)),
    }
}

/// Returns a random ID for a decision in partition `home`.
fn new_id(policy: &Policy, tx: &mut AnyTx<'_, '_>, home: usize) -> DecisionId {
    let id = match tx {
        AnyTx::Single(tx) => random_id(tx),
        AnyTx::Multi(tx) => random_id(&mut tx.partition(home)),
    };

    policy.prefetch_decision(Partitions::of(tx, &policy.sources).store(home), &id);
    id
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

/// Returns the decision on an event that the calling procedure has rejected.
fn refused<'p>(
    policy: &'p Policy,
    event: Event,
    reason: &str,
    now_us: i64,
    buffers: &mut Buffers,
) -> StoredDecision<'p> {
    let evaluation = evaluation::refusal(reason, take(&mut buffers.reasons));
    let extras = DecisionExtras { is_refusal: true, ..DecisionExtras::default() };
    new_decision(policy, event, evaluation, Vec::new(), extras, now_us)
}

/// Evaluates the active and shadow rules without writing. `matched` receives the rules that matched.
#[inline(always)]
pub(super) fn assess<'p>(
    policy: &'p Policy,
    stores: Stores<'_>,
    event: Event,
    matched: &mut Hits,
    buffers: &mut Buffers,
) -> Result<StoredDecision<'p>, Abort> {
    debug_assert!(matched.counted.is_empty(), "the hits of an earlier event would be overwritten");

    let inputs = StoreInputs::new(&policy.sources, stores, &event.values);
    inputs.require_indexes(&policy.trigger.routing)?;

    let Stores { home, now_us, .. } = stores;
    if let Some(outcome) = unflagged::outcome_without_match(policy)
        && !policy.logic.may_match(&event.values, event.at_us, &inputs)
    {
        let evaluation = evaluation::without_rules(&policy.logic.otherwise, outcome, Texts::default());
        return Ok(new_decision(policy, event, evaluation, Vec::new(), DecisionExtras::default(), now_us));
    }

    let is_muted = suppression::mute_filter(&policy.event, &policy.sources, stores, &event.values);
    let (evaluation, hits) =
        evaluation::evaluate(&policy.logic, &event.values, event.at_us, &inputs, is_muted, buffers)?;
    if buffers.observations.exceed_scan_limit() && inputs.request_window_wait() {
        return Err(Abort::Unavailable("the windows of a very large key are being built".to_string()));
    }

    let extras = DecisionExtras {
        muted: hits.muted.iter().map(|hit| Cow::from(&policy.logic.rules[usize::from(*hit)].name)).collect(),
        computed: policy.logic.computed_values(&event.values, event.at_us, &buffers.observations)?,
        row_values: row_values(&policy.sources, home, &inputs),
        shadow: policy
            .shadow
            .as_ref()
            .map(|shadow| evaluate_shadow(shadow, stores, &event.values, event.at_us)),
        ..DecisionExtras::default()
    };

    // Storing the observations lets the decision be explained after the data has changed.
    buffers.observation_bytes.clear();
    buffers.observations.encode(&mut buffers.observation_bytes);
    *matched = hits;
    Ok(new_decision(policy, event, evaluation, take(&mut buffers.observation_bytes), extras, now_us))
}

/// Evaluates a timer or scheduled run, applies its side effects, and returns whether they changed anything. A
/// match raises an alert, except in a scheduled run that changed nothing. So does an exceeded scan limit.
/// See [`Stores::labels`] for `labels`.
pub fn evaluate_in_background(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: DecisionId,
    values: Vec<Value>,
    at_us: i64,
    outcome: Outcome,
    labels: Option<&dyn LabelLogs>,
) -> Result<bool, Abort> {
    // One transaction evaluates many timers or entities, and each must see the writes of the earlier ones.
    partitions.deliver_copies()?;
    let home = partitions.index_of(&values[policy.event.home]);
    let held = partitions.held_stores();

    let event = Event { values, at_us, id: None, refusal: None, omitted: Default::default() };
    let mut hits = Hits::default();
    let mut buffers = Buffers::default();
    let stores = Stores { labels, ..partitions.stores_for(home, &held) };
    let mut decision = assess(policy, stores, event, &mut hits, &mut buffers)?;
    drop(held);

    // No caller sees the reason, and the decision is not stored.
    let is_unevaluated = hits.counted.is_empty()
        && buffers.observations.exceed_scan_limit()
        && !decision.evaluation.reasons.is_empty();

    // The caller's outcome, not that of these rules, determines whether rewards are granted.
    decision.evaluation.outcome = outcome;
    let decided = IdentifiedDecision { id, decision };
    let has_changed = side_effects::apply(policy, partitions, &decided, &hits)?;

    if is_unevaluated || !hits.counted.is_empty() && (has_changed || policy.trigger.schedule.is_none()) {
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

/// Writes an event's row, its decision and all side effects.
#[inline]
fn persist(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    decided: &IdentifiedDecision<'_>,
    hits: &Hits,
    columns: OtherColumns<'_>,
    scratch: &mut String,
) -> Result<(), Abort> {
    let IdentifiedDecision { id, decision } = decided;
    let now_us = partitions.now_us;

    // Newer decisions are reevaluated before and after the insert, to isolate the effect of this event.
    let later_decisions = late_events::later_decisions(policy, partitions, home, decision)?;

    output_rows::insert_event(&policy.event, partitions.store_mut(home), now_us, decided, columns, scratch)?;
    if partitions.store(home).is_journaled(&policy.event.table_name) {
        // A label stores an unflagged decision under the ID that it derives from the row.
        let is_derived = policy.event.result_columns.is_some() && *id == DecisionId::default();
        let id = if is_derived { unflagged::derived_id(policy, decision) } else { *id };
        journal::record_decision(policy, partitions.store_mut(home), &id, decision)?;
    }
    if let Some((stream, column_sources)) = &policy.outputs.publish {
        output_rows::insert_row(&mut partitions.at(home), *stream, column_sources, decided, scratch)?;
    }

    if columns.result.is_some() {
        // No rule has matched, so there is nothing else to write.
        decision_ids::record(policy, partitions, home, id, decision)?;
    } else {
        policy.insert_decision(partitions, home, id, decision)?;
        late_events::alert_on_changes(policy, partitions, home, later_decisions, decided)?;

        if !decision.extras.is_refusal {
            output_rows::queue_review(policy, &mut partitions.at(home), home, decided)?;
            side_effects::apply(policy, partitions, decided, hits)?;
        }
    }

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

/// Reports a decision to the statistics of its procedure and its policy. `hits` holds the indexes of the
/// matched rules that are not muted.
#[inline(always)]
pub(super) fn count(
    policy: &Arc<Policy>,
    tx: &mut AnyTx<'_, '_>,
    event: &[Value],
    evaluation: &Evaluation<'_>,
    hits: &[u16],
) {
    debug_assert!(hits.is_sorted_by(|left, right| left < right), "each rule matches once, in order");

    let outcome = evaluation.outcome;
    let decided_us = tx.decision_time_us();
    tx.decided(Decision {
        outcome,
        // Convert from percent to per mille.
        score: evaluation.score.map_or(0, |score| score.max(0) as u16 * 10),
        hits: hits.iter().filter(|hit| usize::from(**hit) < RULES_MAX).map(|hit| 1 << hit).sum(),
    });

    if let Some(statistics) = tx.statistics() {
        let customer = if hits.is_empty() { None } else { policy.customer(event).cloned() };
        let hits = if hits.is_empty() { SmallVec::new() } else { SmallVec::from(hits) };
        statistics.push(policy, CountedDecision { outcome, decided_us, hits, customer });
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
    let is_muted = suppression::mute_filter(&policy.event, &policy.sources, stores, event);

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
