//! Handlers for `/api/v1/decisions`: recent decisions, totals per policy, and the explanation of a decision.

use crate::{
    HttpContext,
    arguments::{Json, QueryParams},
    budget,
    error::ApiError,
    histories,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::sync::Arc;
use tollgate_casework::{
    decisions::{DECISIONS_MAX, DecisionFind, DecisionsLatest, EncodedDecision},
    explanation,
    histories::{action_of, first_key},
    masking,
    responses::{DecisionExplanation, DecisionSummary},
};
use tollgate_node::{calls::system::SystemCalls, security::Caller};
use tollgate_procedures::transaction::Outcome;
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy, decision_id,
    model::{DecisionId, iso, outcome_name},
    parse_id,
    runtime::stored_decision::StoredDecision,
};
use tollgate_services::status::historical_packs;
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn routes() -> OpenApiRouter<Arc<HttpContext>> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(summary)).routes(routes!(explain))
}

/// The decisions to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DecisionFilter {
    /// The maximum number of decisions. The default is 50.
    limit: Option<usize>,
    /// A cursor from an earlier response. Only newer decisions are returned.
    #[param(value_type = Option<String>)]
    after: Option<i64>,
    /// An action, as the policy names it.
    action: Option<String>,
    /// A comma-separated list of outcomes: `accept`, `review`, `reject` or `block`.
    outcome: Option<String>,
    /// A policy name.
    policy: Option<String>,
    /// A rule that must have matched.
    rule: Option<String>,
    /// The key of an entity, of any kind, that the decision concerns.
    about: Option<String>,
}

/// The most recent decisions that match a filter.
#[derive(Serialize, ToSchema)]
struct DecisionPage {
    /// The time of the request.
    as_of: String,
    /// The `after` parameter with which to poll for newer decisions.
    cursor: String,
    /// The decisions, newest first.
    decisions: Vec<DecisionSummary>,
}

const DEFAULT_LIMIT: usize = 50;

/// Maximum number of decisions scanned per request, which bounds the cost of a selective filter.
const SCANNED_MAX: usize = 20_000;

/// List recent decisions
#[utoipa::path(
    get,
    path = "/api/v1/decisions",
    operation_id = "list_decisions",
    tag = "decisions",
    params(DecisionFilter),
    responses((status = 200, description = "The matching decisions.", body = DecisionPage)),
)]
async fn list(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<DecisionFilter>,
) -> Result<Json<DecisionPage>, ApiError> {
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
                summary.grounds =
                    policy.and_then(|policy| explanation::effective_reasons_for(&policy, &decision));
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
    let mut found = masked_for(&context, &registry, &caller, found, "recent decisions").await?;
    // Filter again after masking, so that callers cannot discover masked keys by enumeration.
    found.retain(|summary| filter.matches(summary));
    Ok(Json(DecisionPage { as_of: iso(now_us), cursor: cursor.to_string(), decisions: found }))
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
    fn matches(&self, DecisionSummary { decision, rules, .. }: &DecisionSummary) -> bool {
        let is_outcome = |wanted: &String| wanted.split(',').any(|wanted| decision.outcome == wanted);
        let is_about = |wanted: &String| {
            decision.about.values().any(|key| match key {
                Value::String(key) => key == wanted,
                number => number.to_string().eq(wanted),
            })
        };
        self.action.as_ref().is_none_or(|action| *action == decision.action)
            && self.policy.as_ref().is_none_or(|policy| *policy == decision.policy)
            && self.rule.as_ref().is_none_or(|rule| rules.contains(rule))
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

/// The choice among decisions with the same ID.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ExplainParams {
    /// The 1-based index among decisions that share the ID, oldest first. The default is the strictest.
    number: Option<usize>,
}

/// Explain a decision
#[utoipa::path(
    get,
    path = "/api/v1/decisions/{id}",
    operation_id = "explain_decision",
    tag = "decisions",
    params(("id" = String, Path, description = "A decision ID or an event ID."), ExplainParams),
    responses((status = 200, description = "The explanation.", body = DecisionExplanation)),
)]
async fn explain(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    QueryParams(ExplainParams { number }): QueryParams<ExplainParams>,
) -> Result<Json<DecisionExplanation>, ApiError> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    if let Some(explained) = histories::explain(&context, &caller, &id).await? {
        return Ok(Json(masked_for(&context, &registry, &caller, explained, "decision").await?));
    }
    let mut found = find(&context, &registry, &id).await?;
    let summary =
        |(id, decision): &_| explanation::summary(id, decision, active_policy(&registry, decision).as_ref());
    let same_id = (found.len() > 1).then(|| found.iter().map(summary).collect());
    let (id, decision) = found.swap_remove(choose(&found, &id, number)?);
    let active = active_policy(&registry, &decision);
    let policy = match active.clone().filter(|policy| explanation::can_explain(policy, &decision)) {
        Some(policy) => policy,
        None => historical_policy(&context, &registry, decision.clone()).await?,
    };
    let mut explained = explanation::explain(&id, &decision, &policy);
    explained.same_id = same_id;
    if let Some(current) = active.filter(|current| current.event.table_name == policy.event.table_name)
        && let Some(key) = first_key(&current.event, &current.sources, &decision)
    {
        let times = (decision.at_us, decision.decided_us);
        let history = histories::events_up_to(&context, &registry, &current, &key, times).await?;
        explained.history = Some(history);
    }
    Ok(Json(masked_for(&context, &registry, &caller, explained, "decision").await?))
}

/// Masks the personal data in `response` that the caller may not see. `source` names the data in the audit
/// log.
pub(crate) async fn masked_for<T: Serialize + DeserializeOwned>(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    response: T,
    source: &str,
) -> Result<T, ApiError> {
    if context.security.is_auth_disabled() {
        return Ok(response);
    }
    let response = serde_json::to_value(response).map_err(masking_failed)?;
    let mut historical = Vec::new();
    for version in masking::historical_rulesets(registry.mask_context(), &response) {
        historical.extend(context.historical_exposures.get(&context.router, version).await?);
    }
    let mask = |response: &mut Value| masking::mask(registry.mask_context(), &historical, response);
    serde_json::from_value(caller.mask_response(mask, response, source)).map_err(masking_failed)
}

/// Like [`masked_for`], but for ledger or list entries. `writes` selects the policies that create them.
pub(crate) fn masked_entries<T: Serialize + DeserializeOwned>(
    context: &HttpContext,
    caller: &Caller,
    writes: impl Fn(&Policy) -> bool,
    response: T,
    source: &str,
) -> Result<T, ApiError> {
    if context.security.is_auth_disabled() {
        return Ok(response);
    }
    let (registry, response) =
        (context.router.registry(), serde_json::to_value(response).map_err(masking_failed)?);
    let mask = |response: &mut Value| masking::mask_entries(registry.mask_context(), writes, response);
    serde_json::from_value(caller.mask_response(mask, response, source)).map_err(masking_failed)
}

/// Discards the error message, which could quote a personal value.
fn masking_failed(_: serde_json::Error) -> ApiError {
    ApiError::internal("cannot mask the personal data in the response".to_string())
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

/// Decision totals since the active policies were loaded.
#[derive(Serialize, ToSchema)]
struct DecisionTotals {
    /// The time of the response.
    as_of: String,
    decisions_total: u64,
    latency_ms: DecisionLatency,
    policies: Vec<PolicyTotals>,
}

/// Recent latency percentiles, in milliseconds.
#[derive(Serialize, ToSchema)]
struct DecisionLatency {
    p50: f64,
    p99: f64,
}

/// The decision totals of one policy.
#[derive(Serialize, ToSchema)]
struct PolicyTotals {
    policy: String,
    pack: String,
    /// The stored procedure that evaluates the policy.
    procedure: String,
    /// Whether that procedure is a custom one.
    compiled: bool,
    /// The event column that holds each entity's key.
    #[schema(value_type = Map<String, String>)]
    entities: Map<String, Value>,
    /// The active pack version.
    ruleset: String,
    decisions_total: u64,
    outcomes: OutcomeTotals,
    rules: Vec<RuleTotal>,
}

/// The number of decisions with each outcome.
#[derive(Serialize, ToSchema)]
struct OutcomeTotals {
    accept: u64,
    review: u64,
    reject: u64,
    block: u64,
}

/// The number of matches of one rule.
#[derive(Serialize, ToSchema)]
struct RuleTotal {
    name: String,
    hits_total: u64,
}

/// Get decision totals by policy
#[utoipa::path(
    get,
    path = "/api/v1/decisions/summary",
    operation_id = "get_decision_totals",
    tag = "decisions",
    responses((status = 200, description = "The totals.", body = DecisionTotals)),
)]
async fn summary(State(context): State<Arc<HttpContext>>) -> Result<Json<DecisionTotals>, ApiError> {
    let registry = context.router.registry();
    let policies = registry.named().filter_map(|registered| registered.decision_policy());
    let entries =
        policies.map(|policy| totals(policy, policy.stats.counters.outcomes(), policy.stats.counters.hits()));
    let policies: Vec<PolicyTotals> = entries.chain(compiled_procedure_totals(&context, &registry)).collect();
    let total: u64 = policies.iter().map(|policy| policy.decisions_total).sum();
    let latency = context.latency.last_interval(clock::wall_us() / 1000).histogram;
    let ms = |quantile| latency.value_at_quantile(quantile) as f64 / 1000.0;
    Ok(Json(DecisionTotals {
        as_of: iso(clock::wall_us()),
        decisions_total: total,
        latency_ms: DecisionLatency { p50: ms(0.5), p99: ms(0.99) },
        policies,
    }))
}

fn totals(
    policy: &Policy,
    outcomes: [u64; Outcome::ALL.len()],
    hits: impl Iterator<Item = u64>,
) -> PolicyTotals {
    let [accept, review, reject, block] =
        [Outcome::Accept, Outcome::Review, Outcome::Reject, Outcome::Block].map(|it| outcomes[it as usize]);
    let rules = policy.logic.rules.iter().zip(hits);
    let entities = policy.sources.entities.iter();
    let entities =
        entities.map(|entity| (entity.name.clone(), policy.event.names[entity.value].as_str().into()));
    PolicyTotals {
        policy: policy.id.name.clone(),
        pack: policy.id.pack.clone(),
        procedure: policy.trigger.procedure.clone(),
        compiled: policy.trigger.is_custom_procedure,
        entities: entities.collect(),
        ruleset: policy.id.ruleset.to_string(),
        decisions_total: outcomes.iter().sum(),
        outcomes: OutcomeTotals { accept, review, reject, block },
        rules: rules.map(|(rule, hits_total)| RuleTotal { name: rule.name.clone(), hits_total }).collect(),
    }
}

/// Returns the totals of compiled procedures since startup, from the executors' counters. Procedures without
/// decisions are omitted, because every node includes the metro procedures even if it never uses them.
fn compiled_procedure_totals(context: &HttpContext, registry: &Registry) -> Vec<PolicyTotals> {
    let counters = context.board.counters();
    let entries =
        registry.procedures().iter().zip(&counters.procedures).filter_map(|(registered, counted)| {
            let (policy, mut outcomes) = (registered.evaluated_policy.as_ref()?, counted.outcomes);
            outcomes[Outcome::None as usize] = 0;
            let hits = counted.rules.as_deref().copied().unwrap_or_default();
            outcomes.iter().any(|count| *count > 0).then(|| totals(policy, outcomes, hits.into_iter()))
        });
    entries.collect()
}
