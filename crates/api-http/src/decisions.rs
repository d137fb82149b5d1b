//! Handlers for `/api/v1/decisions`: recent decisions, totals per policy, and the explanation of a decision.

use crate::{
    HttpContext,
    arguments::{QueryParams, ok},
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
        decisions::{DECISIONS_MAX, DecisionFind, DecisionsLatest, EncodedDecision},
        explanation,
        histories::{action_of, first_key},
        masking,
    },
    decision_id,
    model::{DecisionId, iso, outcome_name},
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
    /// A rule that must have matched.
    rule: Option<String>,
    /// The key of an entity, of any kind, that the decision concerns.
    about: Option<String>,
}

const DEFAULT_LIMIT: usize = 50;

/// Maximum number of decisions scanned per request, which bounds the cost of a selective filter.
const SCANNED_MAX: usize = 20_000;

/// Returns the most recent decisions that match the filter, newest first.
pub(crate) async fn list(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<DecisionFilter>,
) -> Result<Response, ApiError> {
    // A filter may decode thousands of decisions.
    budget::offload_handler().await;
    let mut outcomes = parse_outcomes(filter.outcome.as_deref())?;
    let limit = filter.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, DECISIONS_MAX);
    let (registry, now_us) = (context.router.registry(), clock::wall_us());
    let (mut found, mut newest_us, mut scanned) = (Vec::new(), filter.after.unwrap_or(0), 0);
    // Read the decisions of compiled procedures before the stored decisions of policies. In the opposite
    // order, their timestamps could move the cursor past a decision that was stored between the two reads.
    outcomes.retain(|outcome| filter.action.as_ref().is_none_or(|action| action == action_of(*outcome)));
    // Compiled procedures do not record matching rules for accepted events.
    outcomes.retain(|outcome| filter.rule.is_none() || *outcome != Outcome::Accept);
    let mut recorded =
        histories::newest(&context, &caller, filter.about.as_deref(), newest_us, limit, &outcomes).await?;
    recorded.retain(|(_, summary)| filter.matches(summary));
    let (mut before_us, mut complete_us) = (i64::MAX, i64::MAX);
    while found.len() < limit && scanned < SCANNED_MAX {
        let Page { decisions: page, next_us, read_us } =
            page_before(&context, before_us, limit.max(DEFAULT_LIMIT)).await?;
        complete_us = complete_us.min(read_us);
        scanned += page.len();
        for (id, decision) in page {
            newest_us = newest_us.max(decision.decided_us);
            let policy = active_policy(&registry, &decision);
            if filter.after.is_some_and(|after_us| decision.decided_us <= after_us) {
                before_us = 0;
                break;
            }
            let mut summary = explanation::summary(&id, &decision, policy.as_ref());
            if filter.matches(&summary) && found.len() < limit {
                let grounds =
                    policy.and_then(|policy| explanation::effective_reasons_for(&policy, &decision));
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
    // Partitions are read at different times. After its read, a partition can still make decisions that are
    // older than the newest one in this page, so the cursor must not pass the earliest read time.
    let cursor = newest_us.min(complete_us).max(filter.after.unwrap_or(0));
    let found: Vec<_> = found.into_iter().take(limit).map(|(_, summary)| summary).collect();
    let mut found = masked_for(&context, &registry, &caller, found.into(), "recent decisions").await?;
    // Filter again after masking, so that callers cannot discover masked keys by enumeration.
    if let Json::Array(all) = &mut found {
        all.retain(|summary| summary.as_object().is_some_and(|summary| filter.matches(summary)));
    }
    ok(&json!({ "as_of": iso(now_us), "cursor": cursor.to_string(), "decisions": found }))
}

/// Parses a comma-separated list of outcomes. Returns all outcomes for `None`.
pub(crate) fn parse_outcomes(words: Option<&str>) -> Result<Vec<Outcome>, ApiError> {
    let Some(words) = words else { return Ok(Outcome::ALL.to_vec()) };
    let known = || Outcome::ALL.into_iter().skip(1);
    let outcome = |word: &str| {
        known().find(|outcome| outcome_name(*outcome) == word).ok_or_else(|| {
            let known = known().map(outcome_name).collect::<Vec<_>>().join(", ");
            ApiError::malformed(format!(
                "unknown outcome {word:?}; expected a comma-separated list of: {known}"
            ))
        })
    };
    words.split(',').map(outcome).collect()
}

impl DecisionFilter {
    fn matches(&self, summary: &Map<String, Json>) -> bool {
        let field_matches = |member: &str, wanted: &Option<String>| {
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
        field_matches("action", &self.action)
            && field_matches("policy", &self.policy)
            && self.rule.as_ref().is_none_or(has_hit)
            && self.outcome.as_ref().is_none_or(is_outcome)
            && self.about.as_ref().is_none_or(is_about)
    }
}

/// A page of decisions from all partitions, newest first.
struct Page {
    decisions: Vec<FoundDecision>,
    /// The upper time bound of the next page, if there may be one.
    next_us: Option<i64>,
    /// The earliest time at which a partition was read.
    read_us: i64,
}

/// Returns the newest decisions made before `before_us`.
async fn page_before(context: &HttpContext, before_us: i64, limit: usize) -> Result<Page, ApiError> {
    let mut calls = SystemCalls::new(&context.router);
    let call = DecisionsLatest { before_us, limit: limit as i64 };
    let handles = (0..context.router.ring().partitions()).map(|partition| calls.add(Some(partition), &call));
    let handles = handles.collect::<Result<Vec<_>, _>>()?;
    let mut results = calls.run().await?;
    let (mut page, mut from_us, mut read_us) = (Vec::new(), None, i64::MAX);
    for handle in handles {
        let response = results.take(handle)?;
        read_us = read_us.min(response.read_us);
        let partition_decisions =
            response.decisions.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        // This partition reached the limit and may have older decisions. The merged page is therefore
        // complete only back to the oldest decision that this partition returned.
        if let Some((_, oldest)) = partition_decisions.last().filter(|_| partition_decisions.len() == limit) {
            from_us = from_us.max(Some(oldest.decided_us));
        }
        page.extend(partition_decisions);
    }
    page.retain(|(_, decision)| Some(decision.decided_us) >= from_us);
    page.sort_by_key(|(_, decision)| std::cmp::Reverse(decision.decided_us));
    Ok(Page { decisions: page, next_us: from_us, read_us })
}

fn decode(stored: EncodedDecision) -> Result<(DecisionId, StoredDecision<'static>), ApiError> {
    let decision = StoredDecision::read(&stored.decision);
    decision
        .map(|decision| (stored.id, decision.into_owned()))
        .map_err(|error| ApiError::internal(error.to_string()))
}

/// Returns the active version of the policy that made a decision.
fn active_policy(registry: &Registry, decision: &StoredDecision<'_>) -> Option<Arc<Policy>> {
    registry
        .policies()
        .get(&decision.pack, &decision.policy)
        .filter(|policy| policy.stores_decisions())
        .cloned()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExplainParams {
    /// The 1-based index among decisions that share the ID, oldest first.
    number: Option<usize>,
}

/// Returns the explanation of a decision. `id` is a decision ID or an event ID.
pub(crate) async fn explain(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    QueryParams(ExplainParams { number }): QueryParams<ExplainParams>,
) -> Result<Response, ApiError> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    if let Some(explained) = histories::explain(&context, &caller, &id).await? {
        return ok(&masked_for(&context, &registry, &caller, explained.into(), "decision").await?);
    }
    let mut found = find(&context, &registry, &id).await?;
    let summary =
        |(id, decision): &_| explanation::summary(id, decision, active_policy(&registry, decision).as_ref());
    let same_id: Option<Json> = (found.len() > 1).then(|| found.iter().map(summary).collect());
    let (id, decision) = found.swap_remove(choose(&found, &id, number)?);
    let active = active_policy(&registry, &decision);
    let policy = match active.clone().filter(|policy| explanation::can_explain(policy, &decision)) {
        Some(policy) => policy,
        None => historical_policy(&context, &registry, decision.clone()).await?,
    };
    let mut explained = explanation::explain(&id, &decision, &policy);
    explained.extend(same_id.map(|all| ("same_id".to_string(), all)));
    if let Some(current) = active.filter(|current| current.event.table_name == policy.event.table_name)
        && let Some(key) = first_key(&current.event, &current.sources, &decision)
    {
        let times = (decision.at_us, decision.decided_us);
        let history = histories::events_up_to(&context, &registry, &current, &key, times).await?;
        explained.insert("history".to_string(), history);
    }
    ok(&masked_for(&context, &registry, &caller, explained.into(), "decision").await?)
}

/// Masks the personal data in `response` that the caller may not see. `source` names the data in the audit
/// log.
pub(crate) async fn masked_for(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    response: Json,
    source: &str,
) -> Result<Json, ApiError> {
    if context.security.is_auth_disabled() {
        return Ok(response);
    }
    let mut historical = Vec::new();
    for version in masking::historical_rulesets(registry.mask_context(), &response) {
        historical.extend(context.historical_exposures.get(&context.router, version).await?);
    }
    Ok(caller.mask_response(
        |response| masking::mask(registry.mask_context(), &historical, response),
        response,
        source,
    ))
}

type FoundDecision = (DecisionId, StoredDecision<'static>);

/// Returns the index of the decision to explain. The default is the strictest one, because users usually want
/// to know why an event was rejected.
fn choose(found: &[FoundDecision], id: &str, number: Option<usize>) -> Result<usize, ApiError> {
    let strictest = (0..found.len()).max_by_key(|index| found[*index].1.evaluation.outcome as u8);
    match (strictest, number) {
        (None, _) => Err(ApiError::not_found(format!(
            "decision {id} not found; use a decision ID or an event ID (a decision is retained only as \
             long as its event's row)"
        ))),
        (Some(index), None) => Ok(index),
        (_, Some(number)) if (1..=found.len()).contains(&number) => Ok(number - 1),
        (_, Some(number)) => Err(ApiError::not_found(format!(
            "decision number {number} is out of range for ID {id}; expected 1 to {}",
            found.len()
        ))),
    }
}

/// Returns all decisions with the given ID, oldest first. Event IDs can repeat across tables and partitions.
async fn find(
    context: &HttpContext,
    registry: &Registry,
    text: &str,
) -> Result<Vec<FoundDecision>, ApiError> {
    // Search all tables, because a table can outlive the policy that evaluated its events.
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
    let mut handles = Vec::new();
    for partition in 0..context.router.ring().partitions() {
        for id in &ids {
            handles.push(calls.add(Some(partition), &DecisionFind { id: *id })?);
        }
    }
    let mut results = calls.run().await?;
    let mut found = Vec::new();
    for handle in handles {
        found.extend(results.take(handle)?.map(decode).transpose()?);
    }
    found.sort_by_key(|(_, decision)| decision.decided_us);
    Ok(found)
}

/// Compiles the version of the policy that made a decision.
async fn historical_policy(
    context: &HttpContext,
    registry: &Registry,
    decision: StoredDecision<'static>,
) -> Result<Arc<Policy>, ApiError> {
    let (version, current_catalog) =
        ((decision.pack.to_string(), decision.ruleset), registry.catalog().clone());
    let policy = historical_packs::compile(&context.router, version, move |pack| {
        pack.into_policy_of(&decision, &current_catalog)
    });
    let policy = policy.await?.map_err(ApiError::internal)?;
    policy.map(Arc::new).ok_or_else(|| {
        ApiError::internal("the stored ruleset does not contain the decision's policy".to_string())
    })
}

/// Returns decision totals since the active policies were loaded.
pub(crate) async fn summary(State(context): State<Arc<HttpContext>>) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let policies = registry.named().filter_map(|registered| registered.policy.as_ref());
    let entries =
        policies.map(|policy| totals(policy, policy.stats.counters.outcomes(), policy.stats.counters.hits()));
    let policies: Vec<Json> = entries.chain(compiled_procedure_totals(&context, &registry)).collect();
    let total: u64 = policies.iter().filter_map(|policy| policy["decisions_total"].as_u64()).sum();
    let latency = context.latency.last_interval(clock::wall_us() / 1000).histogram;
    let ms = |quantile| latency.value_at_quantile(quantile) as f64 / 1000.0;
    let response = json!({
        "as_of": iso(clock::wall_us()),
        "decisions_total": total,
        "latency_ms": { "p50": ms(0.5), "p99": ms(0.99) },
        "policies": policies,
    });
    ok(&response)
}

fn totals(policy: &Policy, outcomes: [u64; Outcome::ALL.len()], hits: impl Iterator<Item = u64>) -> Json {
    let named = Outcome::ALL.into_iter().zip(outcomes).skip(1);
    let named = named.map(|(outcome, count)| (outcome_name(outcome).to_string(), Json::from(count)));
    let rules = policy.logic.rules.iter().zip(hits);
    let entities = policy.sources.entities.iter();
    let entities = entities.map(|entity| (entity.name.clone(), json!(policy.event.names[entity.value])));
    json!({
        "policy": policy.id.name,
        "pack": policy.id.pack,
        "procedure": policy.trigger.procedure,
        "compiled": policy.trigger.is_custom_procedure,
        "entities": entities.collect::<Map<_, _>>(),
        "ruleset": policy.id.ruleset.to_string(),
        "decisions_total": outcomes.iter().sum::<u64>(),
        "outcomes": named.collect::<Map<_, _>>(),
        "rules": rules.map(|(rule, hits)| json!({ "name": rule.name, "hits_total": hits })).collect::<Json>(),
    })
}

/// Returns the totals of compiled procedures since startup, from the executors' counters. Procedures without
/// decisions are omitted, because every node includes the metro procedures even if it never uses them.
fn compiled_procedure_totals(context: &HttpContext, registry: &Registry) -> Vec<Json> {
    let mut counters = Counters::default();
    context.board.counters().iter().for_each(|executor_counters| counters.add(executor_counters));
    let entries =
        registry.procedures().iter().zip(&counters.procedures).filter_map(|(registered, counted)| {
            let (policy, mut outcomes) = (registered.evaluated_policy.as_ref()?, counted.outcomes);
            outcomes[Outcome::None as usize] = 0;
            let hits = counted.rules.as_deref().copied().unwrap_or_default();
            outcomes.iter().any(|count| *count > 0).then(|| totals(policy, outcomes, hits.into_iter()))
        });
    entries.collect()
}
