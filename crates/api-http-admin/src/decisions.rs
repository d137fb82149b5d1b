//! Handlers for `/api/v1/decisions`: counters per policy, and the explanation of a decision.

use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams},
    budget,
    error::{ApiError, Result},
    histories,
    masking::masked_for,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::Arc;
use tollgate_api_http::{
    route,
    routing::{Routes, Subject},
};
use tollgate_casework::{
    decisions::{DecisionFind, EncodedDecision},
    explanation,
    histories::first_key,
    responses::DecisionExplanation,
};
use tollgate_node::{calls::system::SystemCalls, security::Caller};
use tollgate_procedures::transaction::Outcome;
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy, decision_id,
    model::{DecisionId, iso},
    parse_id,
    runtime::{stored_decision::StoredDecision, unflagged::Reference},
};
use tollgate_services::status::historical_packs;
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    vec![
        route!(explain_decision, Read(Decisions), Leader, Retry, subject = Subject::Decision),
        route!(get_decision_totals, Read(Decisions), Leader, Retry),
    ]
}

fn decode(stored: EncodedDecision) -> Result<(DecisionId, StoredDecision<'static>)> {
    let decision = StoredDecision::read(&stored.decision);
    decision.map(|decision| (stored.id, decision.into_owned())).map_err(ApiError::internal)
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
    tag = "decisions",
    params(("id" = String, Path, description = "A decision ID or an event ID."), ExplainParams),
    responses((status = 200, description = "The explanation.", body = DecisionExplanation)),
)]
async fn explain_decision(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    QueryParams(ExplainParams { number }): QueryParams<ExplainParams>,
) -> Result<Json<DecisionExplanation>> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    let mut found = find(&context, &registry, &id).await?;

    // A reference contains the key of the first entity.
    let may_look_up = |policy: &Policy| {
        let entity = policy.sources.entities.first();
        entity.is_none_or(|entity| caller.may_look_up(policy, registry.catalog(), &entity.name))
    };
    for (_, event) in histories::find_events(&context, &registry, &id, may_look_up).await? {
        if let Some(decision) = event.decision {
            let (_, decision) = decode(EncodedDecision { id: DecisionId::default(), decision })?;
            let id = event.id.as_deref().and_then(parse_id).unwrap_or_default();
            found.push((id, decision));
        }
    }

    found.sort_by_key(|(_, decision)| decision.decided_us);
    found.dedup_by_key(|(id, decision)| decision.public_id(id) + &decision.decided_us.to_string());
    let summary =
        |(id, decision): &_| explanation::summary(id, decision, active_policy(&registry, decision).as_ref());
    let same_id = (found.len() > 1).then(|| found.iter().map(summary).collect());
    let (id, decision) = found.swap_remove(choose(&found, &id, number)?);

    let active = active_policy(&registry, &decision);
    let key = active.as_ref().and_then(|active| first_key(&active.event, &active.sources, &decision));
    let mut row = None;
    if let Some((active, key)) = active.as_ref().zip(key.as_deref())
        && active.event.result_columns.is_some()
    {
        let policy = &active.id.full_name;
        let reference = Reference { policy, key, at_us: decision.at_us, arrival_us: decision.decided_us };
        row = histories::find_events(&context, &registry, &reference.to_string(), |_| true).await?.pop();
    }

    let replayed = row.as_ref().and_then(|(policy, event)| explanation::explain_replayed(policy, event));
    let (mut explained, policy) = match replayed.zip(active.clone()) {
        Some(replayed) => replayed,
        None => {
            let policy = match active.clone().filter(|policy| explanation::can_explain(policy, &decision)) {
                Some(policy) => policy,
                None => historical_policy(&context, &registry, decision.clone()).await?,
            };
            (explanation::explain(&id, &decision, &policy), policy)
        }
    };

    explained.same_id = same_id;
    if let Some((_, event)) = &row {
        explained.describe(event);
    }
    if let Some(current) = active.filter(|current| current.event.table_name == policy.event.table_name)
        && let Some(key) = key
    {
        let times = (decision.at_us, decision.decided_us);
        let history = histories::events_up_to(&context, &registry, &current, &key, times).await?;
        explained.history = Some(history);
    }

    explanation_response(&context, &registry, &caller, explained).await
}

/// Masks an explanation and adds its version number.
async fn explanation_response(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    explained: DecisionExplanation,
) -> Result<Json<DecisionExplanation>> {
    let versions = crate::versions::read(context, &explained.decision.pack).await?;
    let ruleset = tollgate_rules::model::Ruleset::parse(&explained.version.ruleset);
    let mut masked = masked_for(context, registry, caller, explained, "decision").await?;
    masked.version_number = ruleset.and_then(|ruleset| versions.number(ruleset));
    Ok(Json(masked))
}

type FoundDecision = (DecisionId, StoredDecision<'static>);

/// Returns the index of the decision to explain. The default is the strictest one, because users usually want
/// to know why an event was rejected.
fn choose(found: &[FoundDecision], id: &str, number: Option<usize>) -> Result<usize> {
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

/// Returns all stored decisions with the given ID. Event IDs can repeat across tables and partitions.
async fn find(context: &HttpContext, registry: &Registry, text: &str) -> Result<Vec<FoundDecision>> {
    // Search all tables, because a table can outlive the policy that evaluated its events.
    let tables = registry
        .catalog()
        .tables
        .iter()
        .filter(|table| table.partition_column.is_some() && !table.is_internal());
    let mut ids: Vec<DecisionId> = tables.map(|table| decision_id(&table.name, text)).collect();
    for policy in registry.policies().iter() {
        ids.extend(policy.decision_ids(policy.event.decision_id_of_text(text)));
    }
    ids.extend(parse_id(text));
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

    Ok(found)
}

/// Compiles the version of the policy that made a decision.
async fn historical_policy(
    context: &HttpContext,
    registry: &Registry,
    decision: StoredDecision<'static>,
) -> Result<Arc<Policy>> {
    let version = (decision.pack.to_string(), decision.ruleset);
    let current_catalog = registry.catalog().clone();
    let policy = historical_packs::compile(&context.router, version, move |pack| {
        pack.into_policy_of(&decision, &current_catalog)
    });
    let policy = policy.await.map_err(|error| match error {
        historical_packs::LoadError::Call(error) => error.into(),
        historical_packs::LoadError::Slot(error) => error.into(),
        other => ApiError::internal(other),
    })?;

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
    tag = "decisions",
    responses((status = 200, description = "The totals.", body = DecisionTotals)),
)]
async fn get_decision_totals(State(context): AppState) -> Result<Json<DecisionTotals>> {
    let registry = context.router.registry();
    let policies = registry.named().filter_map(|registered| registered.decision_policy());
    let policies: Vec<PolicyTotals> = policies.map(|policy| totals(policy)).collect();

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

fn totals(policy: &Policy) -> PolicyTotals {
    let outcomes = policy.stats.counters.outcomes();
    let hits = policy.stats.counters.hits();
    let [accept, review, reject, block] = [Outcome::Accept, Outcome::Review, Outcome::Reject, Outcome::Block]
        .map(|outcome| outcomes[outcome as usize]);
    let rules = policy.logic.rules.iter().zip(hits);
    let entities = policy.sources.entities.iter();
    let entities =
        entities.map(|entity| (entity.name.clone(), policy.event.names[entity.value].as_str().into()));

    PolicyTotals {
        policy: policy.id.name.clone(),
        pack: policy.id.pack.clone(),
        procedure: policy.trigger.procedure.clone(),
        entities: entities.collect(),
        ruleset: policy.id.ruleset.to_string(),
        decisions_total: outcomes.iter().sum(),
        outcomes: OutcomeTotals { accept, review, reject, block },
        rules: rules.map(|(rule, hits_total)| RuleTotal { name: rule.name.clone(), hits_total }).collect(),
    }
}
