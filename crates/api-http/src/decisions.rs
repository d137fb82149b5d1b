//! `/api/v1/decisions`: what policies decided lately, what they decided in all, and why one decision was
//! made.

use crate::{
    HttpContext,
    arguments::{Options, ok},
    budget,
    error::ApiError,
    histories,
};
use axum::{
    extract::{Extension, Path, State},
    response::Response,
};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;
use tollgate_engine::counters::Counters;
use tollgate_node::{calls::system::SystemCalls, security::Caller};
use tollgate_procedures::transaction::Outcome;
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy,
    casework::{
        decisions::{DECISIONS_MAX, DecisionFind, DecisionsLatest, KeptDecision},
        explanation,
        histories::{action_of, first_key},
        masking,
    },
    decision_id,
    model::{DecisionId, iso, outcome_word},
    parse_id,
    runtime::stored_decision::StoredDecision,
};
use tollgate_services::status::historical_packs;
use tollgate_sys::clock;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DecisionFilter {
    limit: Option<usize>,
    /// A cursor from an earlier response. Only newer decisions are returned.
    after: Option<i64>,
    action: Option<String>,
    /// A comma-separated list of outcomes: `accept`, `review`, `reject` or `block`.
    outcome: Option<String>,
    policy: Option<String>,
    /// A rule that must have hit.
    rule: Option<String>,
    /// The key of an entity, of any kind, that the decision concerns.
    about: Option<String>,
}

const LIMIT: usize = 50;

/// So many decisions are looked at for one answer: a filter that nothing passes ends.
const LOOKED_AT_MAX: usize = 20_000;

/// The newest decisions that are wanted, the newest first.
pub(crate) async fn list(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Options(wanted): Options<DecisionFilter>,
) -> Result<Response, ApiError> {
    // A filter may decode thousands of decisions.
    budget::offload_handler().await;
    let mut outcomes = outcomes_of(wanted.outcome.as_deref())?;
    let limit = wanted.limit.unwrap_or(LIMIT).clamp(1, DECISIONS_MAX);
    let (registry, now_us) = (context.router.registry(), clock::wall_us());
    let (mut found, mut newest_us, mut looked_at) = (Vec::new(), wanted.after.unwrap_or(0), 0);
    // These are read first, so that their times never move the cursor past a decision that is kept.
    outcomes.retain(|outcome| wanted.action.as_ref().is_none_or(|action| action == action_of(*outcome)));
    // Only those that were refused tell their rules.
    outcomes.retain(|outcome| wanted.rule.is_none() || *outcome != Outcome::Accept);
    let mut recorded =
        histories::newest(&context, &caller, wanted.about.as_deref(), newest_us, limit, &outcomes).await?;
    recorded.retain(|(_, summary)| wanted.passes(summary));
    let (mut before_us, mut complete_us) = (i64::MAX, i64::MAX);
    while found.len() < limit && looked_at < LOOKED_AT_MAX {
        let Page { decisions: page, next_us, read_us } =
            page_before(&context, before_us, limit.max(LIMIT)).await?;
        complete_us = complete_us.min(read_us);
        looked_at += page.len();
        for (id, decision) in page {
            newest_us = newest_us.max(decision.decided_us);
            let policy = policy_of(&registry, &decision);
            if wanted.after.is_some_and(|after_us| decision.decided_us <= after_us) {
                before_us = 0;
                break;
            }
            let mut summary = explanation::summary(&id, &decision, policy.as_ref());
            if wanted.passes(&summary) && found.len() < limit {
                let grounds = policy.and_then(|policy| explanation::grounds_by(&policy, &decision));
                summary.extend(grounds.map(|grounds| ("grounds".to_string(), json!(grounds))));
                found.push((decision.decided_us, summary));
            }
        }
        match next_us {
            Some(next_us) if before_us > 0 => before_us = next_us,
            _ => break,
        }
    }
    found.extend(recorded);
    found.sort_by_key(|(at_us, _)| std::cmp::Reverse(*at_us));
    let newest_us = found.first().map_or(newest_us, |(at_us, _)| newest_us.max(*at_us));
    // A partition that was read early may yet make decisions that are older than the newest one here.
    let cursor = newest_us.min(complete_us).max(wanted.after.unwrap_or(0));
    let found: Vec<_> = found.into_iter().take(limit).map(|(_, summary)| summary).collect();
    let mut found = masked_for(&context, &registry, &caller, found.into(), "the newest decisions").await?;
    // What he asks for has to match what he sees, or he could try every key.
    if let Json::Array(all) = &mut found {
        all.retain(|summary| summary.as_object().is_some_and(|summary| wanted.passes(summary)));
    }
    ok(&json!({ "as_of": iso(now_us), "cursor": cursor.to_string(), "decisions": found }))
}

/// The outcomes that a request names, with commas between them; all if it names none.
pub(crate) fn outcomes_of(words: Option<&str>) -> Result<Vec<Outcome>, ApiError> {
    let Some(words) = words else { return Ok(Outcome::ALL.to_vec()) };
    let known = || Outcome::ALL.into_iter().skip(1);
    let outcome = |word: &str| {
        known().find(|outcome| outcome_word(*outcome) == word).ok_or_else(|| {
            let known = known().map(outcome_word).collect::<Vec<_>>().join(", ");
            ApiError::malformed(format!(
                "outcome: {word:?} is none; there are {known}, with commas between several"
            ))
        })
    };
    words.split(',').map(outcome).collect()
}

impl DecisionFilter {
    fn passes(&self, summary: &Map<String, Json>) -> bool {
        let is = |member: &str, wanted: &Option<String>| {
            wanted.as_ref().is_none_or(|wanted| summary[member].as_str() == Some(wanted))
        };
        let is_outcome = |wanted: &String| wanted.split(',').any(|wanted| summary["outcome"] == wanted);
        let has_hit =
            |wanted: &String| summary["rules"].as_array().into_iter().flatten().any(|it| it == wanted);
        let is_about = |wanted: &String| {
            let mut about = summary["about"].as_object().into_iter().flat_map(Map::values);
            about.any(|key| match key {
                Json::String(key) => key == wanted,
                number => number.to_string().eq(wanted),
            })
        };
        is("action", &self.action)
            && is("policy", &self.policy)
            && self.rule.as_ref().is_none_or(has_hit)
            && self.outcome.as_ref().is_none_or(is_outcome)
            && self.about.as_ref().is_none_or(is_about)
    }
}

/// Decisions of all partitions, the newest first.
struct Page {
    decisions: Vec<Found>,
    /// There may be more before this moment.
    next_us: Option<i64>,
    /// The earliest moment at which a partition was read.
    read_us: i64,
}

/// The newest ones before a moment.
async fn page_before(context: &HttpContext, before_us: i64, limit: usize) -> Result<Page, ApiError> {
    let mut calls = SystemCalls::new(&context.router);
    let wanted = DecisionsLatest { before_us, limit: limit as i64 };
    let places = (0..context.router.ring().partitions()).map(|partition| calls.add(Some(partition), &wanted));
    let places = places.collect::<Result<Vec<_>, _>>()?;
    let mut answers = calls.run().await?;
    let (mut page, mut from_us, mut read_us) = (Vec::new(), None, i64::MAX);
    for place in places {
        let answer = answers.take(place)?;
        read_us = read_us.min(answer.read_us);
        let of_partition = answer.decisions.into_iter().map(read).collect::<Result<Vec<_>, _>>()?;
        // This partition has more behind its last one, so nobody's older ones are complete.
        if let Some((_, oldest)) = of_partition.last().filter(|_| of_partition.len() == limit) {
            from_us = from_us.max(Some(oldest.decided_us));
        }
        page.extend(of_partition);
    }
    page.retain(|(_, decision)| Some(decision.decided_us) >= from_us);
    page.sort_by_key(|(_, decision)| std::cmp::Reverse(decision.decided_us));
    Ok(Page { decisions: page, next_us: from_us, read_us })
}

fn read(kept: KeptDecision) -> Result<(DecisionId, StoredDecision<'static>), ApiError> {
    let decision = StoredDecision::read(&kept.decision);
    decision
        .map(|decision| (kept.id, decision.into_owned()))
        .map_err(|error| ApiError::internal(error.to_string()))
}

/// The policy as it is now.
fn policy_of(registry: &Registry, decision: &StoredDecision<'_>) -> Option<Arc<Policy>> {
    registry
        .policies()
        .get(&decision.pack, &decision.policy)
        .filter(|policy| policy.keeps_decisions())
        .cloned()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Choice {
    /// Which of the decisions that have the id, from 1 and the oldest first.
    number: Option<usize>,
}

/// Why a decision was made. `id`: the decision's, or the event's own.
pub(crate) async fn explain(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Options(Choice { number }): Options<Choice>,
) -> Result<Response, ApiError> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    if let Some(explained) = histories::explain(&context, &caller, &id).await? {
        return ok(&masked_for(&context, &registry, &caller, explained.into(), "decision").await?);
    }
    let mut found = find(&context, &registry, &id).await?;
    let summary =
        |(id, decision): &_| explanation::summary(id, decision, policy_of(&registry, decision).as_ref());
    let namesakes: Option<Json> = (found.len() > 1).then(|| found.iter().map(summary).collect());
    let (id, decision) = found.swap_remove(choose(&found, &id, number)?);
    let in_force = policy_of(&registry, &decision);
    let policy = match in_force.clone().filter(|policy| explanation::can_explain(policy, &decision)) {
        Some(policy) => policy,
        None => former_policy(&context, &registry, decision.clone()).await?,
    };
    let mut explained = explanation::explain(&id, &decision, &policy);
    explained.extend(namesakes.map(|all| ("same_id".to_string(), all)));
    if let Some(now) = in_force.filter(|now| now.event.table_name == policy.event.table_name)
        && let Some(key) = first_key(&now.event, &now.sources, &decision)
    {
        let times = (decision.at_us, decision.decided_us);
        let history = histories::up_to(&context, &registry, &now, &key, times).await?;
        explained.insert("history".to_string(), history);
    }
    ok(&masked_for(&context, &registry, &caller, explained.into(), "decision").await?)
}

/// An answer about decisions as a caller may see it. `source`: what the audit trail calls it.
pub(crate) async fn masked_for(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    answer: Json,
    source: &str,
) -> Result<Json, ApiError> {
    if context.security.is_open() {
        return Ok(answer);
    }
    let mut former = Vec::new();
    for version in masking::former_rulesets(registry.mask_context(), &answer) {
        former.extend(context.former_exposures.get(&context.router, version).await?);
    }
    Ok(caller.view_of(|answer| masking::mask(registry.mask_context(), &former, answer), answer, source))
}

type Found = (DecisionId, StoredDecision<'static>);

/// The place of the decision that is explained. Most people ask why something was refused, so without a
/// number it is the strictest.
fn choose(found: &[Found], id: &str, number: Option<usize>) -> Result<usize, ApiError> {
    let strictest = (0..found.len()).max_by_key(|place| found[*place].1.judgement.outcome as u8);
    match (strictest, number) {
        (None, _) => Err(ApiError::not_found(format!(
            "there is no decision {id}: ids are those of decisions and of the events they were made for, and a \
             decision is kept only as long as its event's row"
        ))),
        (Some(place), None) => Ok(place),
        (_, Some(number)) if (1..=found.len()).contains(&number) => Ok(number - 1),
        (_, Some(number)) => Err(ApiError::not_found(format!(
            "there is no decision number {number} by the id {id}: they go from 1 to {}",
            found.len()
        ))),
    }
}

/// All decisions by that id, the oldest first: two tables, or two partitions of one, may each have an event
/// of it.
async fn find(context: &HttpContext, registry: &Registry, text: &str) -> Result<Vec<Found>, ApiError> {
    // A table outlives the policy that judged its events.
    let tables = registry
        .catalog()
        .tables
        .iter()
        .filter(|table| table.partition_column.is_some() && !table.is_internal());
    let mut ids: Vec<DecisionId> = tables.map(|table| decision_id(&table.name, text)).collect();
    ids.extend(
        registry.policies().iter().map(|policy| policy.event.decision_id_of_text(text)).chain(parse_id(text)),
    );
    ids.sort_unstable();
    ids.dedup();
    let mut calls = SystemCalls::new(&context.router);
    let mut places = Vec::new();
    for partition in 0..context.router.ring().partitions() {
        for id in &ids {
            places.push(calls.add(Some(partition), &DecisionFind { id: *id })?);
        }
    }
    let mut answers = calls.run().await?;
    let mut found = Vec::new();
    for place in places {
        found.extend(answers.take(place)?.map(read).transpose()?);
    }
    found.sort_by_key(|(_, decision)| decision.decided_us);
    Ok(found)
}

/// The policy as it was when it decided.
async fn former_policy(
    context: &HttpContext,
    registry: &Registry,
    decision: StoredDecision<'static>,
) -> Result<Arc<Policy>, ApiError> {
    let (version, today) = ((decision.pack.to_string(), decision.ruleset), registry.catalog().clone());
    let policy = historical_packs::compile(&context.router, version, move |pack| {
        pack.into_policy_of(&decision, &today)
    });
    let policy = policy.await?.map_err(ApiError::internal)?;
    policy.map(Arc::new).ok_or_else(|| ApiError::internal("the kept rules lack its policy".to_string()))
}

/// What was decided since the server has the policies as they are.
pub(crate) async fn summary(State(context): State<Arc<HttpContext>>) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let policies = registry.named().filter_map(|registered| registered.policy.as_ref());
    let shown =
        policies.map(|policy| totals(policy, policy.stats.counters.outcomes(), policy.stats.counters.hits()));
    let policies: Vec<Json> = shown.chain(totals_of_compiled(&context, &registry)).collect();
    let total: u64 = policies.iter().filter_map(|policy| policy["decisions_total"].as_u64()).sum();
    let latency = context.latency.last_interval(clock::wall_us() / 1000).histogram;
    let ms = |quantile| latency.value_at_quantile(quantile) as f64 / 1000.0;
    let answer = json!({
        "as_of": iso(clock::wall_us()),
        "decisions_total": total,
        "latency_ms": { "p50": ms(0.5), "p99": ms(0.99) },
        "policies": policies,
    });
    ok(&answer)
}

fn totals(policy: &Policy, outcomes: [u64; Outcome::ALL.len()], hits: impl Iterator<Item = u64>) -> Json {
    let named = Outcome::ALL.into_iter().zip(outcomes).skip(1);
    let named = named.map(|(outcome, count)| (outcome_word(outcome).to_string(), Json::from(count)));
    let rules = policy.logic.rules.iter().zip(hits);
    let entities = policy.sources.entities.iter();
    let entities = entities.map(|entity| (entity.name.clone(), json!(policy.event.names[entity.value])));
    json!({
        "policy": policy.id.name,
        "pack": policy.id.pack,
        "procedure": policy.trigger.procedure,
        "compiled": policy.trigger.is_asked,
        "entities": entities.collect::<Map<_, _>>(),
        "ruleset": policy.id.ruleset.to_string(),
        "decisions_total": outcomes.iter().sum::<u64>(),
        "outcomes": named.collect::<Map<_, _>>(),
        "rules": rules.map(|(rule, hits)| json!({ "name": rule.name, "hits_total": hits })).collect::<Json>(),
    })
}

/// Executors count for compiled procedures, since the start. One that has decided nothing is left out: every
/// node has the metro's, whatever it is used for.
fn totals_of_compiled(context: &HttpContext, registry: &Registry) -> Vec<Json> {
    let mut counters = Counters::default();
    context.board.counters().iter().for_each(|of_executor| counters.add(of_executor));
    let shown = registry.procedures().iter().zip(&counters.procedures).filter_map(|(registered, counted)| {
        let (policy, mut outcomes) = (registered.asked.as_ref()?, counted.outcomes);
        outcomes[Outcome::None as usize] = 0;
        let hits = counted.rules.as_deref().copied().unwrap_or_default();
        outcomes.iter().any(|count| *count > 0).then(|| totals(policy, outcomes, hits.into_iter()))
    });
    shown.collect()
}
