//! The procedure of a policy: one event is judged next to all that is known, and the decision, the event's
//! row, the row for consumers and what explains it are one transaction. An event that comes again gets the
//! answer that it got.

use super::{
    buffers::Buffers,
    cells::{Cell, ListForm},
    evaluation::{self, Positions},
    inputs::{StoreInputs, Stores},
    late_events, output_rows, retention, side_effects,
    stored_decision::{DecisionExtras, IdentifiedDecision, ShadowEvaluation, StoredDecision},
    suppression,
    system_tables::{Partitions, random_id},
};
use crate::{
    formats::event_parameters::{self, Event},
    model::{DataSources, DecisionId, Evaluation, EventTable, OutputField, Outputs, Policy, RuleLogic},
};
use smallvec::SmallVec;
use std::{borrow::Cow, mem::take, sync::Arc};
use tollgate_cel::{RuleInputs, budget};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::Tables,
    parameter::ParameterError,
    procedure::{Code, Kind, Procedure},
    results::{Results, TableHeader},
    transaction::{Decision, MultiTx, Outcome, RULES_MAX, RuleEvaluator, RuleHit, Tx},
};
use tollgate_schema::{record::column_value, value::Value};
use tollgate_storage::{Store, typed::Access};

/// Builds the decision procedure of a policy.
pub(crate) fn decision_procedure(policy: &Arc<Policy>) -> Procedure {
    let header = answer_header(&policy.event, &policy.outputs);
    let (kind, code) = if policy.trigger.is_local {
        let (policy, parameter) = (policy.clone(), policy.event.home);
        let decide = move |tx: &mut Tx<'_>, parameters: &[u8], results: &mut Results<'_>| {
            Buffers::with(|buffers| {
                decide_here(&policy, tx, parameters, buffers, |decided, scratch| {
                    write_answer(&policy.outputs, &header, decided, scratch, results)
                })
            })
        };
        (Kind::Single { parameter }, Code::Single(Box::new(decide)))
    } else {
        let policy = policy.clone();
        let decide = move |tx: &mut MultiTx<'_>, parameters: &[u8], results: &mut Results<'_>| {
            Buffers::with(|buffers| {
                decide_everywhere(&policy, tx, parameters, buffers, |decided, scratch| {
                    write_answer(&policy.outputs, &header, decided, scratch, results)
                })
            })
        };
        (Kind::Multi, Code::Multi(Box::new(decide)))
    };
    let mut procedure =
        Procedure::new(&policy.trigger.procedure, policy.event.parameters.clone(), kind, code);
    procedure.rules = policy.logic.rules.iter().take(RULES_MAX).map(|rule| rule.name.clone()).collect();
    procedure.reads_tables = vec![policy.event.table_name.clone()];
    // A call over all partitions has nobody to make way for: wherever it runs, it has them all.
    procedure.is_bounded = !policy.trigger.is_local;
    procedure
}

/// Returns the first rule that hits. Most events fail the precondition and never reach this function.
#[inline(never)]
fn judge_first_hit(logic: &RuleLogic, event: &[Value], at_us: i64, facts: &StoreInputs<'_>) -> Option<usize> {
    let seen = logic.program.observe(event, at_us, facts);
    let first = evaluation::judge(logic, event, at_us, &seen, &mut |_| false).hits().next()?;
    Some(logic.rule_position(first))
}

/// Returns the response row for a caller whose deadline has passed, without evaluating or storing anything.
/// The decision ID is NULL unless the event has its own ID. Fails if the parameters are not a valid event.
pub fn fallback_answer(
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
    let decided = IdentifiedDecision { id: id.unwrap_or_default(), decision };
    let value = |told| match told {
        OutputField::Id if id.is_none() => Value::Null,
        told => decided.tell(told, ListForm::Json, &mut String::new()).into_value(),
    };
    Ok(policy.outputs.answer_columns().map(|(_, told)| value(told)).collect())
}

/// Decides an event in a single partition. The decision is lent to `answer` because it is costly to move.
fn decide_here(
    policy: &Policy,
    tx: &mut Tx<'_>,
    parameters: &[u8],
    buffers: &mut Buffers,
    answer: impl FnOnce(&IdentifiedDecision<'_>, &mut String),
) -> Result<(), Abort> {
    let mut event = event_parameters::read_event(
        &policy.event,
        &policy.trigger,
        parameters,
        tx.now_us(),
        take(&mut buffers.event),
    )?;
    if let Some(known) = repeated(&policy.event, tx, &event)? {
        answer(&known, &mut buffers.text);
        return Ok(());
    }
    event_parameters::resolve_time(&policy.event, &mut event, tx.now_us())?;
    let (id, now_us, mut hits) = (id_for(&policy.sources, tx, &event), tx.now_us(), Positions::new());
    let mut decided =
        IdentifiedDecision { id, decision: assess(policy, Stores::of(tx), event, &mut hits, buffers)? };
    let (checkpoint, store) = (tx.checkpoint(), &mut [tx.store_mut()]);
    persist(
        policy,
        &mut Partitions::one(store, &policy.sources, now_us, checkpoint),
        &decided,
        &hits,
        &mut buffers.text,
    )?;
    tx.decided(decided.for_counters(&hits));
    answer(&decided, &mut buffers.text);
    buffers.reclaim(&mut decided);
    Ok(())
}

fn decide_everywhere(
    policy: &Policy,
    tx: &mut MultiTx<'_>,
    parameters: &[u8],
    buffers: &mut Buffers,
    answer: impl FnOnce(&IdentifiedDecision<'_>, &mut String),
) -> Result<(), Abort> {
    let (mut event, home) = (
        event_parameters::read_event(
            &policy.event,
            &policy.trigger,
            parameters,
            tx.now_us(),
            take(&mut buffers.event),
        )?,
        policy.event.home,
    );
    let Some(home) = tx.ring().partition_of_value(&event.values[home]) else {
        let name = &policy.event.names[home];
        return Err(ParameterError::value(name, home, "must not be NULL".to_string()).into());
    };
    let home = usize::from(home);
    if let Some(known) = repeated(&policy.event, &mut tx.partition(home), &event)? {
        answer(&known, &mut buffers.text);
        return Ok(());
    }
    event_parameters::resolve_time(&policy.event, &mut event, tx.now_us())?;
    let (id, now_us, mut hits) =
        (id_for(&policy.sources, &mut tx.partition(home), &event), tx.now_us(), Positions::new());
    let checkpoint = tx.checkpoint();
    let all: SmallVec<[&Store; 16]> = tx.stores().iter().map(|store| &**store).collect();
    let stores = Stores { home: all[home], all: &all, now_us, checkpoint };
    let mut decided = IdentifiedDecision { id, decision: assess(policy, stores, event, &mut hits, buffers)? };
    drop(all);
    persist(policy, &mut Partitions::all(tx, &policy.sources), &decided, &hits, &mut buffers.text)?;
    tx.decision = decided.for_counters(&hits);
    answer(&decided, &mut buffers.text);
    buffers.reclaim(&mut decided);
    Ok(())
}

/// Returns the decision ID for a new event.
fn id_for(sources: &DataSources, tx: &mut Tx<'_>, event: &Event) -> DecisionId {
    event.id.unwrap_or_else(|| {
        let id = random_id(tx);
        sources.own_tables.prefetch_decision(tx.store(), &id);
        id
    })
}

/// Returns the stored decision if the event is a retry.
#[inline]
fn repeated(
    event_table: &EventTable,
    tx: &mut Tx<'_>,
    event: &Event,
) -> Result<Option<Box<IdentifiedDecision<'static>>>, Abort> {
    event.id.map_or(Ok(None), |id| decided_before(event_table, tx, event, id))
}

fn decided_before(
    event_table: &EventTable,
    tx: &mut Tx<'_>,
    event: &Event,
    id: DecisionId,
) -> Result<Option<Box<IdentifiedDecision<'static>>>, Abort> {
    let read = tx.read();
    let Some(known) = read.tollgate_decisions().get(&id) else { return Ok(None) };
    let mut known = StoredDecision::read(known.decision())?.into_owned();
    let values = known.event_for(event_table);
    let given = event_table.parameters.len();
    let differs = |position: &usize| {
        // A time that nobody gave is that of the first call.
        let is_now = || event.values[*position] == Value::Timestamp(tx.now_us());
        values.get(*position) != event.values.get(*position)
                // The first call may have had it, too, when no column took it yet.
                && known.had(event_table, *position)
                && !(event_table.now_values.contains(position) && is_now())
                // The stored time may be the arrival time instead of the one that was sent.
                && (*position != event_table.time || event_table.uses_caller_time())
    };
    if let Some(position) = (0..given).find(differs) {
        let (name, id) = (&event_table.names[position], event_table.id.expect("it is identified"));
        let (id_name, id) = (&event_table.names[id], &event.values[id]);
        return Err(Abort::user(format!(
            "{id_name} {id} was decided before, with another {name}: a new event needs an id of its own"
        )));
    }
    known.event = values;
    Ok(Some(Box::new(IdentifiedDecision { id, decision: known })))
}

#[inline(always)]
fn new_decision<'a>(
    policy: &'a Policy,
    event: Event,
    judgement: Evaluation<'a>,
    seen: Vec<u8>,
    circumstances: DecisionExtras<'a>,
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
        seen: seen.into(),
        judgement,
        circumstances,
    }
}

/// Evaluates the active and shadow rules without writing. `counted` receives the indexes of unmuted hits.
#[inline(always)]
fn assess<'p>(
    policy: &'p Policy,
    stores: Stores<'_>,
    event: Event,
    counted: &mut Positions,
    buffers: &mut Buffers,
) -> Result<StoredDecision<'p>, Abort> {
    let (facts, Stores { home, now_us, .. }) =
        (StoreInputs::new(&policy.sources, stores, &event.values), stores);
    let is_muted = suppression::muting(&policy.event, &policy.sources, home, &event.values, now_us);
    let (judgement, hits) =
        evaluation::evaluate(&policy.logic, &event.values, event.at_us, &facts, is_muted, buffers)?;
    let circumstances = DecisionExtras {
        muted: hits.muted.iter().map(|hit| Cow::from(&policy.logic.rules[usize::from(*hit)].name)).collect(),
        row_values: row_values(&policy.sources, home, &facts),
        shadow: policy
            .shadow
            .as_ref()
            .map(|shadow| evaluate_shadow(shadow, stores, &event.values, event.at_us)),
    };
    buffers.seen_bytes.clear();
    buffers.seen.encode(&mut buffers.seen_bytes);
    *counted = hits.counted;
    Ok(new_decision(policy, event, judgement, take(&mut buffers.seen_bytes), circumstances, now_us))
}

/// Evaluates a timer or scheduled run, applies its side effects, and returns whether they changed anything.
/// Hits raise an alert; for a schedule, only if something changed.
pub(crate) fn judge_unasked(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: DecisionId,
    values: Vec<Value>,
    at_us: i64,
    outcome: Outcome,
) -> Result<bool, Abort> {
    let (home, all) = (partitions.place_of(&values[policy.event.home]), partitions.stores());
    let (event, mut hits) = (Event { values, at_us, id: None }, Positions::new());
    let mut decision =
        assess(policy, partitions.seen_from(home, &all), event, &mut hits, &mut Buffers::default())?;
    decision.judgement.outcome = outcome;
    let decided = IdentifiedDecision { id, decision };
    let has_changed = side_effects::draw_consequences(policy, partitions, &decided, &hits)?;
    if !hits.is_empty() && (has_changed || policy.trigger.schedule.is_none()) {
        output_rows::alert(&policy.outputs, &mut partitions.at(home), &decided)?;
    }
    Ok(has_changed)
}

fn row_values(sources: &DataSources, store: &Store, facts: &impl RuleInputs) -> Vec<(i64, Option<Value>)> {
    let mut values = Vec::new();
    for (position, entity) in sources.entities.iter().enumerate() {
        let Some(table) = entity.row.filter(|_| !entity.row_columns.is_empty()) else { continue };
        let (table, row) = (store.catalog().table(table), facts.row(position));
        let value = |&(column, mark)| (mark, row.map(|row| column_value(table, row, column)));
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
    let home = partitions.place_of(&decision.event[policy.event.home]);
    let overtaking = late_events::overtaking_decisions(policy, partitions, home, decision)?;
    let tx = &mut partitions.at(home);
    output_rows::insert_row(tx, policy.event.table, &policy.event.fills, decided, scratch)?;
    if let Some((stream, fills)) = &policy.outputs.publish {
        output_rows::insert_row(tx, *stream, fills, decided, scratch)?;
    }
    policy.sources.own_tables.keep_decision(
        tx.store_mut(),
        id,
        decision,
        retention::expiry_us(policy, decision),
    )?;
    output_rows::set_timers(policy, tx, id)?;
    output_rows::queue_review(policy, tx, decided)?;
    late_events::alert_of_changes(policy, partitions, home, overtaking, decided)?;
    side_effects::draw_consequences(policy, partitions, decided, hits)?;
    policy.count(&decision.event, decision.decided_us, decision.judgement.outcome, hits);
    Ok(())
}

fn answer_header(event_table: &EventTable, outputs: &Outputs) -> TableHeader {
    TableHeader::new(outputs.answer_columns().map(|(name, told)| (name, event_table.type_of(told))))
}

fn write_answer(
    outputs: &Outputs,
    header: &TableHeader,
    decided: &IdentifiedDecision<'_>,
    scratch: &mut String,
    results: &mut Results<'_>,
) {
    results.one_row(header, |row| {
        for (_, told) in outputs.answer_columns() {
            match decided.tell(told, ListForm::Json, scratch) {
                Cell::Text(text) => row.put_str(text),
                Cell::Value(value) => row.put_value(&value),
            };
        }
    });
}

impl IdentifiedDecision<'_> {
    /// `hits`: the positions of the rules that count.
    #[inline(always)]
    fn for_counters(&self, hits: &[u16]) -> Decision {
        let judgement = &self.decision.judgement;
        Decision {
            outcome: judgement.outcome,
            // From percent.
            score: judgement.score.map_or(0, |score| score.max(0) as u16 * 10),
            hits: hits.iter().filter(|hit| usize::from(**hit) < RULES_MAX).map(|hit| 1 << hit).sum(),
        }
    }
}

impl RuleEvaluator for Policy {
    fn first_hit(&self, tx: &Tx<'_>, event: &[Value], at_us: i64) -> Result<Option<RuleHit>, Abort> {
        let facts = StoreInputs::new(&self.sources, Stores::of(tx), event);
        if !self.logic.program.may_hit(at_us, &facts) {
            return Ok(None);
        }
        let first = budget::limit(budget::EVENT_STEPS, || judge_first_hit(&self.logic, event, at_us, &facts));
        Ok(first.map_err(|error| Abort::User(error.to_string()))?.map(|rule| {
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
    let (facts, is_muted) = (
        StoreInputs::new(&policy.sources, stores, event),
        suppression::muting(&policy.event, &policy.sources, stores.home, event, stores.now_us),
    );
    // Shadow rules must never make the live decision fail.
    let Ok((judgement, _)) =
        evaluation::evaluate(&policy.logic, event, at_us, &facts, is_muted, &mut Buffers::default())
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
        outcome: judgement.outcome,
        action: judgement.action,
        rules: judgement.rules,
    }
}
