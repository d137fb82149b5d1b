//! Explains decisions for the HTTP API and `tollgate explain`.
//!
//! An explanation reevaluates the stored event and observations (query results) with the ruleset that made
//! the decision. It is therefore unaffected by later changes to rules, lists and histories. An explanation
//! changes only if a new release changes the behavior of a built-in function.

use crate::{
    decisions::EncodedRow,
    histories::{EntityHistory, PastEvent},
    responses::{
        ConditionExplanation, Contribution, DecisionExplanation, DecisionFields, DecisionRuleset,
        DecisionSummary, EntityHistoryPage, ExplainedRule, HistoryEvent, ModelExplanation, Numeric,
        RuleExplanation, ShadowDecision,
    },
};
use serde_json::{Map, Value as Json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_cel::{Observations, Part, Truth, budget, is_blank};
use tollgate_procedures::{
    json::{JsonValue, Style},
    transaction::Outcome,
};
use tollgate_rules::{
    formats::json_response,
    model::{
        ColumnSource, DecisionId, Evaluation, Level, NO_SCORE, ObservedEvent, OutputField, Policy, Rule,
        Texts, hex, iso, outcome_name,
    },
    runtime::{
        evaluation::Hits,
        precedence::{self, Resolution},
        side_effects,
        stored_decision::{DecisionExtras, StoredDecision},
    },
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    record::decode_row,
    row::RowRef,
    types::Type,
    value::{Value, timestamp},
};

/// Returns whether `policy` has the decision's ruleset and can decode its observations.
pub fn can_explain(policy: &Policy, decision: &StoredDecision<'_>) -> bool {
    policy.id.ruleset == decision.ruleset
        && (decision.extras.import.is_some()
            || decision.extras.is_refusal
            || Observations::decode(&policy.logic.program, &decision.observations).is_ok())
}

/// Budget steps for one explanation. This is lower than an event's budget, because an explanation scans no
/// history and every string that it computes ends up in the response.
const EXPLANATION_STEPS: u64 = budget::EVENT_STEPS / 10;

/// Budget steps for one decision in a list of decisions. A decision that needs more shows only its stored
/// reasons.
const LIST_ENTRY_STEPS: u64 = EXPLANATION_STEPS / super::decisions::DECISIONS_MAX as u64;

/// Returns the summary of a decision for list views. Without `policy`, it omits the event ID and entity keys.
pub fn summary(
    id: &DecisionId,
    decision: &StoredDecision<'_>,
    policy: Option<&Arc<Policy>>,
) -> DecisionSummary {
    let evaluation = &decision.evaluation;
    let values = policy.map_or_else(Vec::new, |policy| decision.event_for(&policy.event));
    let entity_keys = policy.map(|policy| {
        let entities = policy.sources.entities.iter();
        let keys = entities.map(|entity| (entity.name.clone(), json_of(&values[entity.value])));
        keys.collect::<Map<String, Json>>()
    });

    let event = policy.and_then(|policy| policy.event.id).map(|id| &values[id]);
    let DecisionExtras { muted, shadow, .. } = &decision.extras;
    DecisionSummary {
        decision: DecisionFields {
            id: decision.public_id(id),
            event: event.and_then(text_of),
            policy: decision.policy.to_string(),
            pack: decision.pack.to_string(),
            about: entity_keys.unwrap_or_default(),
            at: iso(decision.decided_us),
            event_at: iso(decision.at_us),
            action: evaluation.action.to_string(),
            outcome: outcome_name(evaluation.outcome).to_string(),
            level: evaluation.level.as_deref().map(String::from),
            score: evaluation.score,
            severity: evaluation.severity.as_deref().map(String::from),
            coverage: evaluation.coverage,
            reasons: strings(evaluation.reasons.iter()),
            advice: strings(evaluation.advice.iter()),
        },
        rules: strings(&evaluation.rules),
        version: DecisionRuleset {
            ruleset: decision.ruleset.to_string(),
            muted: strings(muted),
            shadow: shadow.as_ref().map(|shadow| ShadowDecision {
                ruleset: shadow.ruleset.to_string(),
                action: shadow.action.to_string(),
                rules: strings(&shadow.rules),
            }),
        },
        grounds: None,
        what: None,
        amount: policy.and_then(|policy| numeric(&values[policy.event.money?])),
        currency: policy.and_then(|policy| policy.event.currency_of(&values)).map(String::from),
        label: None,
        is_fraud: None,
        imported: decision.extras.import.is_some(),
    }
}

fn strings(texts: impl IntoIterator<Item: AsRef<str>>) -> Vec<String> {
    texts.into_iter().map(|text| text.as_ref().to_string()).collect()
}

/// Explains a decision. This evaluates every part of every rule, so it can exceed the budget even though the
/// decision did not. The result then has an `unexplained` field instead of the details.
pub fn explain(id: &DecisionId, decision: &StoredDecision<'_>, policy: &Arc<Policy>) -> DecisionExplanation {
    // The rules explain the decline that the control group has withheld.
    if decision.is_in_control_group() {
        let (outcome, action) = decision.ruling();
        let mut declined = decision.clone();
        declined.evaluation.outcome = outcome;
        declined.evaluation.action = action.into();
        declined.extras.control = None;

        let explained = explain(id, &declined, policy);
        let action = &decision.evaluation.action;
        return DecisionExplanation {
            decision: summary(id, decision, Some(policy)).decision,
            sentence: format!("{action} for the control group, instead of {}", explained.sentence),
            ..explained
        };
    }

    budget::limit(EXPLANATION_STEPS, || explain_in_full(id, decision, policy)).unwrap_or_else(|error| {
        DecisionExplanation { unexplained: Some(error.to_string()), ..outline(id, decision, policy) }
    })
}

/// Returns the parts of an explanation that need no reevaluation.
fn outline(id: &DecisionId, decision: &StoredDecision<'_>, policy: &Arc<Policy>) -> DecisionExplanation {
    let summary = summary(id, decision, Some(policy));
    DecisionExplanation {
        decision: summary.decision,
        rules: summary.rules.into_iter().map(ExplainedRule::Name).collect(),
        version: summary.version,
        values: Map::new().into(),
        sentence: sentence(decision, None),
        ..DecisionExplanation::default()
    }
}

fn explain_in_full(
    id: &DecisionId,
    decision: &StoredDecision<'_>,
    policy: &Arc<Policy>,
) -> DecisionExplanation {
    let outline = outline(id, decision, policy);
    let event = decision.event_for(&policy.event);
    let values = policy.event.names.iter().zip(&event).enumerate();

    // Omit columns that were added after the decision.
    let values = values.filter(|(position, _)| decision.has_column(&policy.event, *position));
    let values = values
        .map(|(position, (name, value))| {
            (name.clone(), typed_json(value, policy.event.type_of(OutputField::Value(position))))
        })
        .collect();
    if decision.extras.import.is_some() || decision.extras.is_refusal {
        return DecisionExplanation { values, ..outline };
    }

    let observations = match Observations::decode(&policy.logic.program, &decision.observations) {
        Ok(observations) => observations,
        Err(error) => return DecisionExplanation { values, unexplained: Some(error.to_string()), ..outline },
    };

    let observed = ObservedEvent { event: &event, at_us: decision.at_us, observations: &observations };
    let evaluation = &decision.evaluation;
    let (hits, resolution) = hits_of(policy, evaluation);
    let effective_reasons = effective_reasons(policy, &observed, evaluation, &hits, resolution);

    let rules =
        policy.logic.rules.iter().map(|rule| explain_rule(policy, rule, &observed, evaluation, resolution));
    let scores = policy.logic.program.scores(&event, decision.at_us, &observations).into_iter();
    let models = scores.map(|model| ModelExplanation {
        name: model.name.to_string(),
        score: model.score,
        method: model.contributions.as_ref().map(|effects| effects.method.to_string()),
        contributions: model
            .contributions
            .map(|effects| largest_contributions(&model.inputs, &effects.values)),
        inputs: model.inputs,
    });

    DecisionExplanation {
        values,
        grounds: effective_reasons.as_ref().map(|reasons| strings(reasons.iter())),
        sentence: sentence(decision, effective_reasons),
        rules: rules.map(ExplainedRule::Details).collect(),
        features: json_response::features(&policy.logic, &event, decision.at_us, &observations),
        remarks: remarks(policy, &observed, decision, &hits),
        models: models.collect(),
        ..outline
    }
}

fn largest_contributions(inputs: &[(String, String)], values: &[f64]) -> Vec<Contribution> {
    const SHOWN_MAX: usize = 10;

    let contributions = inputs.iter().cloned().zip(values).map(|((input, value), exact)| Contribution {
        input,
        value,
        contribution: (exact * 1e6).round() / 1e6,
    });

    let mut largest = Vec::from_iter(contributions.filter(|input| input.contribution != 0.0));
    largest.sort_by(|left, right| right.contribution.abs().total_cmp(&left.contribution.abs()));
    largest.truncate(SHOWN_MAX);
    largest
}

/// Returns notes on how the action was chosen and on the decision's side effects.
fn remarks(
    policy: &Policy,
    observed: &ObservedEvent<'_>,
    decision: &StoredDecision<'_>,
    hits: &[&Rule],
) -> Vec<String> {
    let &ObservedEvent { event, at_us, observations } = observed;
    let evaluation = &decision.evaluation;
    let is_hit = |rule: &Rule| has_hit(rule, evaluation);
    let deciding = hits.iter().copied().fold(None, Rule::deciding);
    let deciding = deciding.filter(|rule| rule.action.as_deref() == Some(&evaluation.action));

    let is_muted = |rule: &Rule| decision.extras.muted.iter().any(|muted| *muted == rule.name);
    let rows = policy.logic.rules.iter().filter(|rule| is_hit(rule) || is_muted(rule));
    let first_rows: BTreeMap<usize, &Rule> =
        rows.filter_map(|row| Some((row.first_hit_table?, row))).collect();

    let remark = |rule: &Rule| {
        let name = &rule.name;
        if !is_hit(rule) {
            let first = *first_rows.get(&rule.first_hit_table?).filter(|first| first.name != *name)?;
            let holds = policy.logic.program.holds(rule.condition, event, at_us, observations) == Truth::Yes;
            return holds.then(|| {
                format!("{name} also matched, but only the first matching row applies: {}.", first.name)
            });
        }

        if policy.logic.program.overflows(rule.condition, event, at_us, observations) {
            return Some(format!("{name} is treated as a match because its arithmetic overflowed."));
        }
        if let Some(fault) = policy.logic.fault(rule.condition, observed) {
            return Some(format!("{name} is treated as a match because {fault}."));
        }
        if policy.logic.overflows_scan_limit(rule.condition, observed) {
            return Some(format!("{name} is treated as a match because it exceeded the scan limit."));
        }

        let (action, deciding) =
            rule.action.as_ref().filter(|action| **action != evaluation.action).zip(deciding)?;
        let why = if deciding.precedence == rule.precedence { "comes first" } else { "takes precedence" };
        Some(format!("{name} has action {action}, but {} {why}.", deciding.name))
    };

    let mut remarks = Vec::from_iter(definition_remarks(policy, observed, hits));
    remarks.extend(policy.logic.rules.iter().filter_map(remark));
    remarks.extend(score_remarks(policy, evaluation, hits, deciding));
    if evaluation.coverage < 100 {
        remarks.extend(missing_keys(policy, event));
    }
    if observations.exceed_scan_limit() {
        let limit = policy.logic.program.scan_limit();
        remarks.push(format!("Values that need a scan of more than {limit} rows (scan_limit) are unknown."));
    }

    let mut matched = Hits::default();
    for (position, rule) in (0..).zip(&policy.logic.rules).filter(|(_, rule)| is_hit(rule)) {
        matched.counted.push(position);
        matched.unevaluated.extend(policy.logic.fault(rule.condition, observed).map(|_| position));
    }
    remarks.extend(side_effects::describe(policy, &matched, evaluation.outcome, event));
    remarks.extend(follow_up_remark(policy));
    remarks
}

/// Returns notes on how the points led to the score and action. `deciding` is the rule that set the action,
/// if any.
fn score_remarks(
    policy: &Policy,
    evaluation: &Evaluation<'_>,
    hits: &[&Rule],
    deciding: Option<&Rule>,
) -> Vec<String> {
    let Some(scoring) = &policy.logic.scoring else { return Vec::new() };

    let mut remarks = Vec::new();
    for (group, (name, cap)) in scoring.groups.iter().enumerate() {
        let points: i64 = hits.iter().filter(|rule| rule.group == Some(group)).map(|rule| rule.points).sum();
        if points > *cap {
            remarks.push(format!("Group {name} has {points} points, capped at {cap}."));
        }
    }

    let Some(score) = evaluation.score else { return remarks };
    if score == NO_SCORE {
        let score = scoring.score(hits.iter().copied());
        let Level { level, action, .. } = scoring.level(score.into());
        if *action == evaluation.action && *action != policy.logic.otherwise && deciding.is_none() {
            remarks.push(format!(
                "The matched rules alone score {score}, which is level {level} with action {action}."
            ));
        }
        return remarks;
    }

    let points = scoring.points(hits.iter().copied());
    match &scoring.formula {
        Some(formula) if formula.uses_points => {
            remarks.push(format!("The score is {}, with {points} points.", formula.text));
        }
        Some(formula) => remarks.push(format!("The score is {}.", formula.text)),
        None if points != i64::from(score) => remarks.push(format!("Score {score} ({points} raw points).")),
        None => {}
    }

    let level = scoring.level(score.into());
    if level.action != evaluation.action
        && let Some(rule) = deciding
    {
        remarks.push(format!("The score maps to {}, but {} takes precedence.", level.action, rule.name));
    }

    remarks
}

/// Returns a note for each missing entity key. Conditions do not mention the key, so without this note the
/// explanation would not show why they could not be evaluated.
fn missing_keys(policy: &Policy, event: &[Value]) -> impl Iterator<Item = String> {
    policy.sources.entities.iter().filter(|entity| is_blank(&event[entity.value])).map(|entity| {
        format!("{} is missing, so no {} data is available.", policy.event.names[entity.value], entity.name)
    })
}

/// Returns a note about delayed rules, which can create ledger entries that refer to this decision.
fn follow_up_remark(policy: &Policy) -> Option<String> {
    let names = policy.delayed_rule_names().join(", ");
    policy.has_follow_ups().then(|| format!("Rules that run after the decision are not shown here: {names}."))
}

/// Returns the definitions of the `[let]` names in matched conditions, because a name alone hides its
/// threshold.
fn definition_remarks(
    policy: &Policy,
    observed: &ObservedEvent<'_>,
    hits: &[&Rule],
) -> impl Iterator<Item = String> {
    let parts = hits.iter().flat_map(|rule| {
        policy.logic.program.explain(rule.condition, observed.event, observed.at_us, observed.observations)
    });
    let names: BTreeSet<String> = parts
        .filter(|part| part.holds == Truth::Yes)
        .map(|part| part.text.trim_matches(['!', '(', ')', ' ']).to_string())
        .collect();
    let named = policy.logic.lets.iter().filter(move |(name, _)| names.contains(name));

    named.map(|(name, text)| format!("{name} is defined as {}.", text.trim()))
}

fn explain_rule(
    policy: &Policy,
    rule: &Rule,
    observed: &ObservedEvent<'_>,
    evaluation: &Evaluation<'_>,
    resolution: Resolution<'_>,
) -> RuleExplanation {
    let program = &policy.logic.program;
    let holds = program.holds(rule.condition, observed.event, observed.at_us, observed.observations);
    let is_hit = has_hit(rule, evaluation);
    let parts = program.explain(rule.condition, observed.event, observed.at_us, observed.observations);
    let parts = parts.into_iter().map(|Part { text, holds, inputs }| ConditionExplanation {
        text,
        holds: truth(holds),
        seen: inputs,
    });

    let text = |id| program.text(id, observed.event, observed.at_us, observed.observations).to_string();
    RuleExplanation {
        name: rule.name.clone(),
        // In a first-hit table, a later row is not a hit even if its condition is true.
        hit: if is_hit { Some(true) } else { truth(holds).map(|_| false) },
        points: rule.points,
        action: rule.action.clone(),
        reason: rule.reason.map(text),
        customer: rule.customer.map(text),
        advice: rule.advice.clone(),
        when: rule.when.clone(),
        parts: parts.collect(),
        overruled: is_hit && resolution.is_overridden(rule),
        overflows: is_hit && holds == Truth::Unknown,
    }
}

/// Converts a truth value. `None` (JSON `null`) means that a required value was missing.
fn truth(truth: Truth) -> Option<bool> {
    match truth {
        Truth::Yes => Some(true),
        Truth::No => Some(false),
        Truth::Unknown => None,
    }
}

fn has_hit(rule: &Rule, evaluation: &Evaluation<'_>) -> bool {
    evaluation.rules.iter().any(|hit| *hit == rule.name)
}

/// Returns the matched rules and their conflict resolution.
fn hits_of<'p>(policy: &'p Policy, evaluation: &Evaluation<'_>) -> (Vec<&'p Rule>, Resolution<'p>) {
    let hits: Vec<_> = policy.logic.rules.iter().filter(|rule| has_hit(rule, evaluation)).collect();
    let resolution = precedence::resolve(&policy.logic, hits.iter().copied(), evaluation.outcome);
    (hits, resolution)
}

/// Returns the reasons that support a decision's outcome. Returns `None` if the stored reasons suffice, or if
/// this version of the policy did not make the decision.
pub fn effective_reasons_for(policy: &Policy, decision: &StoredDecision<'_>) -> Option<Vec<String>> {
    let evaluation = &decision.evaluation;
    if policy.id.ruleset != decision.ruleset
        || policy.id.name != decision.policy
        || evaluation.rules.is_empty()
    {
        return None;
    }

    let event = decision.event_for(&policy.event);
    let observations = Observations::decode(&policy.logic.program, &decision.observations).ok()?;
    let (hits, resolution) = hits_of(policy, evaluation);
    let observed = ObservedEvent { event: &event, at_us: decision.at_us, observations: &observations };

    budget::limit(LIST_ENTRY_STEPS, || effective_reasons(policy, &observed, evaluation, &hits, resolution))
        .ok()?
        .map(|reasons| strings(reasons.iter()))
}

/// Returns the reasons that support the outcome, if the stored reasons would be misleading. That happens if a
/// matched rule does not support the outcome, or if a rule with an action has no reason. A rule without a
/// reason is listed by name. If no rule supports the outcome, the score formula is the reason.
fn effective_reasons(
    policy: &Policy,
    observed: &ObservedEvent<'_>,
    evaluation: &Evaluation<'_>,
    hits: &[&Rule],
    resolution: Resolution<'_>,
) -> Option<Texts> {
    // Only the stored reasons mention the scan limit and the event's faults.
    if observed.observations.exceed_scan_limit()
        || hits.iter().any(|rule| policy.logic.fault(rule.condition, observed).is_some())
        || policy.logic.score_fault(observed, evaluation.score, hits.iter().copied()).is_some()
    {
        return None;
    }

    let (supporting, others): (Vec<&Rule>, _) =
        hits.iter().partition(|rule| resolution.explains_outcome(rule));
    let lacks_reason = supporting.iter().any(|rule| rule.action.is_some() && rule.reason.is_none());
    let formula = match &policy.logic.scoring {
        Some(scoring) if supporting.is_empty() && evaluation.score != Some(NO_SCORE) => {
            scoring.formula.as_ref()
        }
        _ => None,
    };
    if formula.is_none() && others.is_empty() && (!lacks_reason || evaluation.reasons.is_empty()) {
        return None;
    }

    let mut effective_reasons = Texts::default();
    let mut write = policy.logic.program.text_writer(observed.event, observed.at_us, observed.observations);
    effective_reasons.fill(supporting.into_iter(), |rule, out| match rule.reason {
        Some(reason) => write(reason, out),
        None => out.push_str(&rule.name),
    });

    // If there is no score, the last reason lists the missing values.
    if evaluation.score == Some(NO_SCORE)
        && let Some(missing) = evaluation.reasons.iter().last()
    {
        effective_reasons.push(missing);
    }

    if let Some(formula) = formula {
        effective_reasons.push(&format!("the score comes from {}", formula.text));
    } else if effective_reasons.is_empty() {
        effective_reasons.push("no matched rule requires this action");
    }

    Some(effective_reasons)
}

/// Summarizes a decision in a sentence, such as `REJECT, score 72: High-risk country; The device is an
/// emulator.` Uses `effective_reasons` if present, and otherwise the stored reasons.
fn sentence(decision: &StoredDecision<'_>, effective_reasons: Option<Texts>) -> String {
    let evaluation = &decision.evaluation;
    let mut sentence = evaluation.action.to_string();
    if decision.extras.import.is_some() {
        let action = if sentence.is_empty() { sentence } else { format!(" with action {sentence}") };
        return format!("Imported{action}. No rules were evaluated.");
    }

    match evaluation.score {
        None => {}
        Some(NO_SCORE) => {
            let coverage = evaluation.coverage;
            sentence.push_str(&format!(", no score: only {coverage}% of the rules could be evaluated"));
        }
        Some(score) => sentence.push_str(&format!(", score {score}")),
    }

    if let Some(effective_reasons) = effective_reasons {
        sentence.push_str(&format!(": {}.", effective_reasons.joined()));
    } else if evaluation.reasons.is_empty() && evaluation.rules.is_empty() {
        sentence.push_str(": no rule matched.");
    } else if evaluation.reasons.is_empty() {
        sentence.push_str(&format!(": {}.", evaluation.rules.join(", ")));
    } else {
        sentence.push_str(&format!(": {}.", evaluation.reasons.joined()));
    }

    if !decision.extras.muted.is_empty() {
        let muted = decision.extras.muted.join(", ");
        sentence.push_str(&format!(" Ignored (suppressed or demoted): {muted}."));
    }

    sentence
}

/// Formats an event row for an entity history. Returns `None` if the row does not match the table's layout.
fn event(policy: &Policy, catalog: &Catalog, row: &EncodedRow) -> Option<HistoryEvent> {
    let table = catalog.table(catalog.find(&policy.event.table_name)?);
    let values = values_of(table, row)?;
    let value_of = |wanted: ColumnSource| {
        let column = policy.event.column_sources.iter().position(|source| *source == wanted)?;
        Some(&values[column]).filter(|value| **value != Value::Null)
    };
    let output = |output| value_of(ColumnSource::Output(output));
    let id = policy
        .event
        .id
        .and_then(|id| value_of(ColumnSource::Value(id)))
        .map(|id| hex(&policy.event.decision_id(&id.to_string())));

    Some(HistoryEvent {
        at: value_of(ColumnSource::Value(policy.event.time)).and_then(text_of),
        id: id.or_else(|| text_of(output(OutputField::Id)?)),
        action: output(OutputField::Action).and_then(text_of),
        score: output(OutputField::Score).and_then(numeric),
        level: output(OutputField::Level).and_then(text_of),
        values: named(table, &values).into(),
        ..HistoryEvent::default()
    })
}

/// Decodes a row. Returns `None` if the table was altered after the row was read.
fn values_of(table: &TableDef, row: &EncodedRow) -> Option<Vec<Value>> {
    let fits = row.fixed.len() == table.layout.fixed_width;
    fits.then(|| decode_row(table, RowRef { fixed: &row.fixed, tail: &row.tail }))
}

fn named(table: &TableDef, values: &[Value]) -> Map<String, Json> {
    let columns = table.visible().iter().zip(values);
    columns
        .map(|(column, value)| (column.name.to_ascii_lowercase(), typed_json(value, column.column_type)))
        .collect()
}

/// Formats an entity's row, balances and events for one policy.
pub fn history(
    policy: &Policy,
    catalog: &Catalog,
    entity: usize,
    history: &EntityHistory,
) -> EntityHistoryPage {
    let path = &policy.sources.entities[entity];
    let row = path.row.zip(history.row.as_ref()).and_then(|(table, row)| {
        let table = catalog.table(table);
        Some(named(table, &values_of(table, row)?))
    });
    let balances = history.balances.iter().map(|balance| (balance.ledger.clone(), balance.points.into()));

    EntityHistoryPage {
        kind: path.name.clone(),
        pack: policy.id.pack.clone(),
        policy: policy.id.name.clone(),
        description: history.description.clone(),
        row,
        ledgers: balances.collect(),
        events: history.events.iter().filter_map(|event| past_event(policy, catalog, event)).collect(),
        before: history.next_page_us.map(exact_time),
        missing_index: if history.is_partial { policy.missing_index(catalog, entity) } else { None },
    }
}

/// Formats a timestamp with microsecond precision, for use as a page cursor.
fn exact_time(at_us: i64) -> String {
    format!("{}Z", timestamp::Display(at_us).to_string().replacen(' ', "T", 1))
}

/// Formats an event row together with its decision.
pub fn past_event(policy: &Policy, catalog: &Catalog, past: &PastEvent) -> Option<HistoryEvent> {
    let mut shown = event(policy, catalog, &past.row)?;
    if past.id.is_some() || past.record.is_some() {
        shown.id = past.id.clone();
    }
    if let Some(record) = &past.record {
        shown.what = Some(record.summary.clone());
        shown.values = record.values.clone();
    }

    if let Some(decision) = &decision_of(past) {
        let evaluation = &decision.evaluation;
        return Some(HistoryEvent {
            action: Some(evaluation.action.to_string()),
            score: evaluation.score.map(|score| Numeric::Number(score.into())),
            level: evaluation.level.as_deref().map(String::from),
            // Another policy that shares the table may have made the decision.
            pack: Some(decision.pack.to_string()),
            policy: Some(decision.policy.to_string()),
            grounds: effective_reasons_for(policy, decision),
            ruleset: Some(decision.ruleset.to_string()),
            outcome: Some(Some(outcome_name(evaluation.outcome).to_string())),
            reasons: Some(strings(evaluation.reasons.iter())),
            rules: Some(strings(&evaluation.rules)),
            ..shown
        });
    }

    if let Some(action) = shown.action.as_deref()
        && past.record.is_none()
    {
        let outcome = policy.logic.outcome(action);
        shown.outcome = Some((outcome != Outcome::None).then(|| outcome_name(outcome).to_string()));
    }

    Some(shown)
}

/// Returns the time at which an event was decided, if its decision is available.
pub fn decided_us(past: &PastEvent) -> Option<i64> {
    Some(decision_of(past)?.decided_us)
}

fn decision_of(past: &PastEvent) -> Option<StoredDecision<'_>> {
    StoredDecision::read(past.decision.as_ref()?).ok()
}

/// Explains the decision that an event's row records, with the observations of the active rules.
pub fn explain_replayed(policy: &Arc<Policy>, past: &PastEvent) -> Option<DecisionExplanation> {
    let decision = decision_of(past).filter(|decision| decision.extras.reference.is_some())?;
    Some(DecisionExplanation {
        judged_again: Some(!decision.extras.is_refusal),
        judged_otherwise: Some(past.has_different_outcome),
        ..explain(&DecisionId::default(), &decision, policy)
    })
}

impl DecisionExplanation {
    /// Adds the description of the event's row, if it has one.
    pub fn describe(&mut self, past: &PastEvent) {
        if let Some(record) = &past.record {
            self.values = record.values.clone();
            self.what = Some(record.summary.clone());
            self.passed = Some(record.passed.clone());
        }
    }
}

/// Converts a value to JSON in the same format as policy responses.
pub fn json_of(value: &Value) -> Json {
    let exact = JsonValue::new(value, false, Style::Policy);
    let json = serde_json::json!(exact);
    if !matches!(value, Value::Decimal(_)) {
        return json;
    }

    // Return a DECIMAL as a string if an f64 would lose digits.
    let digits = serde_json::to_string(&exact).expect("a decimal is a valid JSON number");
    let rounded = json.to_string();
    if rounded == digits { json } else { Json::String(digits) }
}

fn typed_json(value: &Value, column_type: Type) -> Json {
    value.as_boolean(column_type).map_or_else(|| json_of(value), Json::Bool)
}

/// Converts a numeric value like [`json_of`]. Returns `None` for NULL.
pub fn numeric(value: &Value) -> Option<Numeric> {
    match json_of(value) {
        Json::Number(number) => Some(Numeric::Number(number)),
        _ => text_of(value).map(Numeric::Text),
    }
}

pub(crate) fn text_of(value: &Value) -> Option<String> {
    match json_of(value) {
        Json::Null => None,
        Json::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}
