//! Why a decision was made, for people: the stored event and observations, judged again by the rules of that
//! time. So it says the same whatever rules, lists and histories have become; only a release that mends the
//! meaning of a function changes it. Both the HTTP port and `tollgate explain` show what is written here.

use super::{
    decisions::KeptRow,
    histories::{EntityHistory, PastEvent},
};
use crate::{
    formats::json_response::write_value,
    model::{
        Case, ColumnSource, DecisionId, Evaluation, Level, NO_SCORE, OutputField, Policy, Rule, Texts, hex,
        iso, outcome_word,
    },
    runtime::{
        precedence::{self, Ruling},
        side_effects,
        stored_decision::{DecisionExtras, StoredDecision},
    },
};
use serde_json::{Map, Value as Json, json, value::RawValue};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_cel::{Observations, Part, Truth, budget};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    record::decode_row,
    row::RowRef,
    value::{Value, timestamp},
};

/// Whether it has the rules of a decision, and reads what they observed.
pub fn can_explain(policy: &Policy, decision: &StoredDecision<'_>) -> bool {
    policy.id.ruleset == decision.ruleset
        && Observations::decode(&policy.logic.program, &decision.seen).is_ok()
}

/// Budget steps for one explanation, which scans no history but returns every string that it computes.
const EXPLANATION_STEPS: u64 = budget::EVENT_STEPS / 10;

/// Budget steps for one entry of a list. Beyond this, the entry shows only its stored reasons.
const LIST_ENTRY_STEPS: u64 = EXPLANATION_STEPS / super::decisions::DECISIONS_MAX as u64;

/// What a list of decisions says of each. Without the policy, the names of its values are not known.
pub fn summary(
    id: &DecisionId,
    decision: &StoredDecision<'_>,
    policy: Option<&Arc<Policy>>,
) -> Map<String, Json> {
    let judgement = &decision.judgement;
    let values = policy.map_or_else(Vec::new, |policy| decision.event_for(&policy.event));
    let about = policy.map(|policy| {
        let entities = policy.sources.entities.iter();
        let keys = entities.map(|entity| (entity.name.clone(), json_of(&values[entity.value])));
        keys.collect::<Map<String, Json>>()
    });
    let event = policy.and_then(|policy| policy.event.id).map(|id| json_of(&values[id]));
    let summary = json!({
        "id": hex(id),
        "event": event.filter(|event| !event.is_null()).map(text_of),
        "policy": decision.policy,
        "pack": decision.pack,
        "about": about.unwrap_or_default(),
        "at": iso(decision.decided_us),
        "event_at": iso(decision.at_us),
        "action": judgement.action,
        "outcome": outcome_word(judgement.outcome),
        "level": judgement.level,
        "score": judgement.score,
        "severity": judgement.severity,
        "coverage": judgement.coverage,
        "reasons": judgement.reasons,
        "advice": judgement.advice,
        "rules": judgement.rules,
        "ruleset": decision.ruleset.to_string(),
    });
    let Json::Object(mut summary) = summary else { unreachable!("it is written as an object") };
    let DecisionExtras { muted, shadow, .. } = &decision.circumstances;
    if !muted.is_empty() {
        summary.insert("muted".to_string(), json!(muted));
    }
    if let Some(shadow) = shadow {
        let shadow =
            json!({ "ruleset": shadow.ruleset.to_string(), "action": shadow.action, "rules": shadow.rules });
        summary.insert("shadow".to_string(), shadow);
    }
    summary
}

/// Explains a decision. This evaluates every part of every rule, so it can exceed the budget even though the
/// decision did not. The result then has an `unexplained` field instead of the details.
pub fn explain(id: &DecisionId, decision: &StoredDecision<'_>, policy: &Arc<Policy>) -> Map<String, Json> {
    budget::limit(EXPLANATION_STEPS, || explain_in_full(id, decision, policy)).unwrap_or_else(|error| {
        let mut explained = summary(id, decision, Some(policy));
        explained.insert("values".to_string(), Map::new().into());
        explained.insert("sentence".to_string(), sentence(decision, None).into());
        explained.insert("unexplained".to_string(), error.to_string().into());
        explained
    })
}

fn explain_in_full(
    id: &DecisionId,
    decision: &StoredDecision<'_>,
    policy: &Arc<Policy>,
) -> Map<String, Json> {
    let mut explained = summary(id, decision, Some(policy));
    let event = decision.event_for(&policy.event);
    let values = policy.event.names.iter().zip(&event).enumerate();
    // A column that the table got since says nothing of the event.
    let values = values.filter(|(position, _)| decision.had(&policy.event, *position));
    let values: Map<String, Json> = values.map(|(_, (name, value))| (name.clone(), json_of(value))).collect();
    explained.insert("values".to_string(), values.into());
    let seen = Observations::decode(&policy.logic.program, &decision.seen);
    let case = seen.as_ref().map(|seen| Case { event: &event, at_us: decision.at_us, seen });
    let judgement = &decision.judgement;
    let (hits, ruling) = hits_of(policy, judgement);
    let grounds = case.as_ref().ok().and_then(|case| grounds(policy, case, judgement, &hits, ruling));
    explained.extend(grounds.as_ref().map(|grounds| ("grounds".to_string(), json!(grounds))));
    explained.insert("sentence".to_string(), sentence(decision, grounds).into());
    match case {
        Ok(case) => {
            let rules: Vec<Json> = policy
                .logic
                .rules
                .iter()
                .map(|rule| explain_rule(policy, rule, &case, judgement, ruling))
                .collect();
            explained.insert("rules".to_string(), rules.into());
            let remarks = remarks(policy, &case, decision, &hits);
            if !remarks.is_empty() {
                explained.insert("remarks".to_string(), remarks.into());
            }
            let scores = policy.logic.program.scores(&event, decision.at_us, case.seen);
            if !scores.is_empty() {
                explained.insert("models".to_string(), json!(scores));
            }
        }
        Err(error) => {
            explained.insert("unexplained".to_string(), error.to_string().into());
        }
    }
    explained
}

/// What the rules alone do not show of how the action came about, and what they wrote, in sentences.
fn remarks(policy: &Policy, case: &Case<'_>, decision: &StoredDecision<'_>, hits: &[&Rule]) -> Vec<String> {
    let (&Case { event, at_us, seen }, judgement) = (case, &decision.judgement);
    let is_hit = |rule: &Rule| has_hit(rule, judgement);
    let deciding = hits.iter().copied().fold(None, Rule::deciding);
    let deciding = deciding.filter(|rule| rule.action.as_deref() == Some(&judgement.action));
    let is_muted = |rule: &Rule| decision.circumstances.muted.iter().any(|muted| *muted == rule.name);
    let rows = policy.logic.rules.iter().filter(|rule| is_hit(rule) || is_muted(rule));
    let first_rows: BTreeMap<usize, &Rule> = rows.filter_map(|row| Some((row.first_of?, row))).collect();
    let remark = |rule: &Rule| {
        let name = &rule.name;
        if !is_hit(rule) {
            let first = *first_rows.get(&rule.first_of?).filter(|first| first.name != *name)?;
            let holds = policy.logic.program.holds(rule.condition, event, at_us, seen) == Truth::Yes;
            return holds
                .then(|| format!("{name} holds, too, but only the first row counts: {}.", first.name));
        }
        if policy.logic.program.overflows(rule.condition, event, at_us, seen) {
            return Some(format!("{name} counts as hit, for a number in it is too large to be computed."));
        }
        let (action, deciding) =
            rule.action.as_ref().filter(|action| **action != judgement.action).zip(deciding)?;
        let why = if deciding.precedence == rule.precedence { "stands before it" } else { "has precedence" };
        Some(format!("{name} says {action}, but {} {why}.", deciding.name))
    };
    let positions =
        (0..).zip(&policy.logic.rules).filter(|(_, rule)| is_hit(rule)).map(|(position, _)| position);
    let written =
        side_effects::tell_consequences(policy, &Vec::from_iter(positions), judgement.outcome, event);
    let of_rules = meanings_of_names(policy, case, hits).chain(policy.logic.rules.iter().filter_map(remark));
    of_rules
        .chain(score_remarks(policy, judgement, hits, deciding))
        .chain(missing_keys(policy, event).filter(|_| judgement.coverage < 100))
        .chain(written)
        .chain(follow_up_remark(policy))
        .collect()
}

/// How points became the score, and the score the action or not. `deciding`: the rule that gave the action.
fn score_remarks(
    policy: &Policy,
    judgement: &Evaluation<'_>,
    hits: &[&Rule],
    deciding: Option<&Rule>,
) -> Vec<String> {
    let scored = policy.logic.scoring.as_ref().zip(judgement.score.filter(|score| *score != NO_SCORE));
    let level =
        scored.map(|(scoring, score)| scoring.level(score.into())).filter(|it| it.action != judgement.action);
    let of_score = level
        .zip(deciding)
        .map(|(level, rule)| format!("The score says {}, but {} has precedence.", level.action, rule.name));
    let without_score = policy.logic.scoring.as_ref().filter(|_| judgement.score == Some(NO_SCORE));
    let of_known = without_score.filter(|_| judgement.action != policy.logic.otherwise).and_then(|scoring| {
        let score = scoring.score(hits.iter().copied());
        let Level { level, action, .. } = scoring.level(score.into());
        (*action == judgement.action && deciding.is_none()).then(|| {
            format!("The rules that hit have a score of {score} by themselves, which is {level}: {action}.")
        })
    });
    let groups = policy.logic.scoring.iter().flat_map(|scoring| scoring.groups.iter().enumerate());
    let of_groups = groups.filter_map(|(group, (name, most))| {
        let points: i64 = hits.iter().filter(|rule| rule.group == Some(group)).map(|rule| rule.points).sum();
        (points > *most)
            .then(|| format!("The rules of the group {name} have {points} points, of which {most} count."))
    });
    let of_points = scored.and_then(|(scoring, score)| {
        let points = scoring.points(hits.iter().copied());
        (points != i64::from(score))
            .then(|| format!("The rules that hit have {points} points, which [score] makes {score}."))
    });
    of_groups.chain(of_points).chain(of_score).chain(of_known).collect()
}

/// A rule that asks an entity does not show that entity's key, which may be why it could not be judged.
fn missing_keys(policy: &Policy, event: &[Value]) -> impl Iterator<Item = String> {
    policy.sources.entities.iter().filter(|entity| event[entity.value].is_null()).map(|entity| {
        format!(
            "{} is missing, so nothing is known of the {}.",
            policy.event.names[entity.value], entity.name
        )
    })
}

/// A ledger's entry may name this decision, although no rule of the decision has given it.
fn follow_up_remark(policy: &Policy) -> Option<String> {
    let names = policy.later_rules().join(", ");
    policy.has_follow_ups().then(|| format!("Rules that run after the decision are not shown here: {names}."))
}

/// A part of a condition that is only the name of a `[let]` does not show its limit.
fn meanings_of_names(policy: &Policy, case: &Case<'_>, hits: &[&Rule]) -> impl Iterator<Item = String> {
    let parts = hits
        .iter()
        .flat_map(|rule| policy.logic.program.explain(rule.condition, case.event, case.at_us, case.seen));
    let names: BTreeSet<String> = parts
        .filter(|part| part.holds == Truth::Yes)
        .map(|part| part.text.trim_matches(['!', '(', ')', ' ']).to_string())
        .collect();
    let named = policy.logic.lets.iter().filter(move |(name, _)| names.contains(name));
    named.map(|(name, text)| format!("{name} stands for {}.", text.trim()))
}

fn explain_rule(
    policy: &Policy,
    rule: &Rule,
    case: &Case<'_>,
    judgement: &Evaluation<'_>,
    ruling: Ruling<'_>,
) -> Json {
    let program = &policy.logic.program;
    let holds = program.holds(rule.condition, case.event, case.at_us, case.seen);
    let is_hit = has_hit(rule, judgement);
    let parts = program.explain(rule.condition, case.event, case.at_us, case.seen);
    let parts: Vec<Json> = parts
        .into_iter()
        .map(|Part { text, holds, seen }| json!({ "text": text, "holds": truth(holds), "seen": seen }))
        .collect();
    let text = |id| program.text(id, case.event, case.at_us, case.seen);
    let mut explained = json!({
        "name": rule.name,
        // A row of a table that another row was before did not hit, though its condition holds.
        "hit": if is_hit { Some(true) } else { truth(holds).map(|_| false) },
        "points": rule.points,
        "action": rule.action,
        "reason": rule.reason.map(text),
        "customer": rule.customer.map(text),
        "advise": rule.advise,
        "when": rule.when,
        "parts": parts,
    });
    if is_hit && ruling.has_lost(rule) {
        explained["overruled"] = true.into();
    }
    if is_hit && program.overflows(rule.condition, case.event, case.at_us, case.seen) {
        explained["overflows"] = true.into();
    }
    explained
}

/// `null`: something that decides it was missing.
fn truth(truth: Truth) -> Option<bool> {
    match truth {
        Truth::Yes => Some(true),
        Truth::No => Some(false),
        Truth::Unknown => None,
    }
}

fn has_hit(rule: &Rule, judgement: &Evaluation<'_>) -> bool {
    judgement.rules.iter().any(|hit| *hit == rule.name)
}

/// The rules that hit, and who of them has lost.
fn hits_of<'p>(policy: &'p Policy, judgement: &Evaluation<'_>) -> (Vec<&'p Rule>, Ruling<'p>) {
    let hits = Vec::from_iter(policy.logic.rules.iter().filter(|rule| has_hit(rule, judgement)));
    let ruling = precedence::ruling(&policy.logic, hits.iter().copied(), judgement.outcome);
    (hits, ruling)
}

/// The grounds of a decision that has some, if that very policy has made it.
pub fn grounds_by(policy: &Policy, decision: &StoredDecision<'_>) -> Option<Texts> {
    let judgement = &decision.judgement;
    if (policy.id.ruleset, &*policy.id.name) != (decision.ruleset, &*decision.policy)
        || judgement.rules.is_empty()
    {
        return None;
    }
    let (event, seen) = (
        decision.event_for(&policy.event),
        Observations::decode(&policy.logic.program, &decision.seen).ok()?,
    );
    let (hits, ruling) = hits_of(policy, judgement);
    let case = Case { event: &event, at_us: decision.at_us, seen: &seen };
    budget::limit(LIST_ENTRY_STEPS, || grounds(policy, &case, judgement, &hits, ruling)).ok()?
}

/// What speaks for a decision, where its reasons would mislead: some are of rules that do not, or a rule with
/// an action has none. A rule without a reason is named.
fn grounds(
    policy: &Policy,
    case: &Case<'_>,
    judgement: &Evaluation<'_>,
    hits: &[&Rule],
    ruling: Ruling<'_>,
) -> Option<Texts> {
    let (standing, others): (Vec<&Rule>, _) = hits.iter().partition(|rule| ruling.speaks_for_it(rule));
    let lacks_one = standing.iter().any(|rule| rule.action.is_some() && rule.reason.is_none());
    if others.is_empty() && (!lacks_one || judgement.reasons.is_empty()) {
        return None;
    }
    let (mut grounds, mut write) =
        (Texts::default(), policy.logic.program.text_writer(case.event, case.at_us, case.seen));
    grounds.fill(standing.into_iter(), |rule, out| match rule.reason {
        Some(reason) => write(reason, out),
        None => out.push_str(&rule.name),
    });
    // The last reason of a decision without a score says what was missing.
    if let Some(missing) = judgement.reasons.iter().last().filter(|_| judgement.score == Some(NO_SCORE)) {
        grounds.push(missing);
    }
    if grounds.is_empty() {
        grounds.push("no rule that hit asks for it");
    }
    Some(grounds)
}

/// The answer in a sentence: `REJECT, score 72: High-risk country; The device is an emulator.` It gives those
/// grounds, or else the decision's reasons.
fn sentence(decision: &StoredDecision<'_>, grounds: Option<Texts>) -> String {
    let judgement = &decision.judgement;
    let mut sentence = judgement.action.to_string();
    match judgement.score {
        None => {}
        Some(NO_SCORE) => {
            let judged = judgement.coverage;
            sentence.push_str(&format!(", without a score: only {judged} % of the rules could be judged"));
        }
        Some(score) => sentence.push_str(&format!(", score {score}")),
    }
    if let Some(grounds) = grounds {
        sentence.push_str(&format!(": {}.", grounds.joined()));
    } else if judgement.reasons.is_empty() && judgement.rules.is_empty() {
        sentence.push_str(": no rule hit.");
    } else if judgement.reasons.is_empty() {
        sentence.push_str(&format!(": {}.", judgement.rules.join(", ")));
    } else {
        sentence.push_str(&format!(": {}.", judgement.reasons.joined()));
    }
    if !decision.circumstances.muted.is_empty() {
        let muted = decision.circumstances.muted.join(", ");
        sentence.push_str(&format!(" Suppressed or demoted, and so not counted: {muted}."));
    }
    sentence
}

/// An event's own row, as the history of whom it is about shows it. `None`: it is no row of that table.
fn event(policy: &Policy, catalog: &Catalog, row: &KeptRow) -> Option<Json> {
    let table = catalog.table(catalog.find(&policy.event.table_name)?);
    let values = values_of(table, row)?;
    let of = |wanted: ColumnSource| {
        let column = policy.event.fills.iter().position(|fill| *fill == wanted)?;
        Some(values[column].clone()).filter(|value| *value != Value::Null)
    };
    let told = |told| of(ColumnSource::Told(told)).map_or(Json::Null, |value| json_of(&value));
    let id = policy
        .event
        .id
        .and_then(|id| of(ColumnSource::Value(id)))
        .map(|id| hex(&policy.event.decision_id(&id.to_string())));
    Some(json!({
        "at": of(ColumnSource::Value(policy.event.time)).map_or(Json::Null, |at| json_of(&at)),
        "id": id.map_or_else(|| told(OutputField::Id), Json::from),
        "action": told(OutputField::Action),
        "score": told(OutputField::Score),
        "level": told(OutputField::Level),
        "values": named(table, &values),
    }))
}

/// `None`: the table was changed since the row was read.
fn values_of(table: &TableDef, row: &KeptRow) -> Option<Vec<Value>> {
    let fits = row.fixed.len() == table.layout.fixed_width;
    fits.then(|| decode_row(table, RowRef { fixed: &row.fixed, tail: &row.tail }))
}

fn named(table: &TableDef, values: &[Value]) -> Map<String, Json> {
    let columns = table.visible().iter().zip(values);
    columns.map(|(column, value)| (column.name.to_ascii_lowercase(), json_of(value))).collect()
}

/// An entity as one policy knows it.
pub fn history(policy: &Policy, catalog: &Catalog, entity: usize, history: &EntityHistory) -> Json {
    let path = &policy.sources.entities[entity];
    let row = path.row.zip(history.row.as_ref()).and_then(|(table, row)| {
        let table = catalog.table(table);
        Some(named(table, &values_of(table, row)?))
    });
    let balances = history.balances.iter().map(|balance| (balance.ledger.clone(), balance.points.into()));
    json!({
        "kind": path.name,
        "pack": policy.id.pack,
        "policy": policy.id.name,
        "description": history.description,
        "row": row,
        "ledgers": balances.collect::<Map<_, _>>(),
        "events": history.events.iter().filter_map(|event| past_event(policy, catalog, event)).collect::<Json>(),
        "before": history.rest_us.map(exact_time),
    })
}

/// To the microsecond, for the next page goes on from it.
fn exact_time(at_us: i64) -> String {
    format!("{}Z", timestamp::Display(at_us).to_string().replacen(' ', "T", 1))
}

/// The same as [`event`], with what was decided.
pub fn past_event(policy: &Policy, catalog: &Catalog, past: &PastEvent) -> Option<Json> {
    let mut shown = event(policy, catalog, &past.row)?;
    if past.id.is_some() || past.record.is_some() {
        shown["id"] = json!(past.id);
    }
    if let Some(record) = &past.record {
        (shown["what"], shown["values"]) = (json!(record.what), record.values.clone());
    }
    if let Some(decision) = &decision_of(past) {
        // Another policy of the same table may have decided it.
        let StoredDecision { judgement, ruleset, .. } = decision;
        (shown["pack"], shown["policy"]) = (json!(decision.pack), json!(decision.policy));
        if let Some(grounds) = grounds_by(policy, decision) {
            shown["grounds"] = json!(grounds);
        }
        shown["ruleset"] = ruleset.to_string().into();
        (shown["action"], shown["outcome"]) =
            (json!(judgement.action), json!(outcome_word(judgement.outcome)));
        (shown["score"], shown["level"]) = (json!(judgement.score), json!(judgement.level));
        (shown["reasons"], shown["rules"]) = (json!(judgement.reasons), json!(judgement.rules));
    } else if let Some(action) = shown["action"].as_str().filter(|_| past.record.is_none()) {
        let outcome = policy.logic.outcome(action);
        shown["outcome"] = json!((outcome != Outcome::None).then(|| outcome_word(outcome)));
    }
    Some(shown)
}

/// When an event was decided, if it leads to its decision.
pub fn decided_us(past: &PastEvent) -> Option<i64> {
    Some(decision_of(past)?.decided_us)
}

fn decision_of(past: &PastEvent) -> Option<StoredDecision<'_>> {
    StoredDecision::read(past.decision.as_ref()?).ok()
}

/// The [`summary`] of an event that a compiled procedure has decided.
pub fn recorded(policy: &Arc<Policy>, past: &PastEvent) -> Option<Map<String, Json>> {
    let mut shown = summary(&DecisionId::default(), &decision_of(past)?, Some(policy));
    shown.insert("id".to_string(), json!(past.id));
    shown.insert("what".to_string(), json!(past.record.as_ref()?.what));
    Some(shown)
}

/// All that is known of why a compiled procedure decided so.
pub fn explain_recorded(policy: &Arc<Policy>, past: &PastEvent) -> Option<Map<String, Json>> {
    let (decision, record) = (decision_of(past)?, past.record.as_ref()?);
    let mut explained = match record.refusal {
        None => explain(&DecisionId::default(), &decision, policy),
        Some(_) => Map::from_iter([("sentence".to_string(), sentence(&decision, None).into())]),
    };
    let rules = explained.remove("rules").unwrap_or(json!([]));
    explained.extend(recorded(policy, past)?);
    let more = [
        ("rules", rules),
        ("values", record.values.clone()),
        ("passed", json!(record.passed)),
        ("judged_again", json!(record.refusal.is_none())),
        ("judged_otherwise", json!(past.is_judged_otherwise)),
    ];
    explained.extend(more.map(|(name, value)| (name.to_string(), value)));
    Some(explained)
}

/// As the answers have it.
pub fn json_of(value: &Value) -> Json {
    let mut text = Vec::new();
    write_value(value, &mut text);
    let raw: Box<RawValue> = serde_json::from_slice(&text).expect("it was written as JSON");
    // A DECIMAL may have more digits than a JSON number keeps here: it is a text then.
    let keeps_all = |parsed: &Json| {
        let shown = parsed.to_string();
        !parsed.is_f64() || matches!(value, Value::Float(_)) || shown == raw.get()
    };
    let parsed = serde_json::from_str(raw.get()).ok().filter(keeps_all);
    parsed.unwrap_or_else(|| Json::String(raw.get().to_string()))
}

fn text_of(value: Json) -> String {
    match value {
        Json::String(text) => text,
        other => other.to_string(),
    }
}
