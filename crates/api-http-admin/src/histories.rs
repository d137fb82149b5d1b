//! `/api/v1/decisions/about/{key}`: returns the event history of an entity, such as a card, account or
//! device.

use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams, TimestampArg, parse_outcomes},
    error::{ApiError, Result},
    masking::masked_for,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, sync::Arc};
use tollgate_api_http::{
    route,
    routing::{Routes, Subject},
};
use tollgate_casework::{
    decisions::DECISIONS_MAX,
    explanation,
    histories::{EntityHistory, EntityRead, EventFind, PastEvent, outcome_bits},
    responses::{EntityHistoryPage, HistoryEvent},
};
use tollgate_node::{
    calls::system::{self, SystemCalls},
    security::Caller,
};
use tollgate_procedures::{system_call::SystemCall, transaction::Outcome};
use tollgate_registry::Registry;
use tollgate_rules::{Policy, model::iso, runtime::unflagged::Reference};
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    vec![route!(get_entity_history, Read(Decisions), Leader, Retry, subject = Subject::Entity)]
}

/// The histories and events to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct HistoryFilter {
    /// The entity's name in policies, such as `card`.
    kind: Option<String>,
    /// A policy name, optionally qualified as `pack.policy`.
    policy: Option<String>,
    /// A comma-separated list of outcomes: `accept`, `review`, `reject` or `block`.
    outcome: Option<String>,
    /// A timestamp. Only earlier events are returned.
    #[param(value_type = Option<String>)]
    before: Option<TimestampArg>,
    /// The number of events per history. The default is 50.
    limit: Option<usize>,
}

/// The histories of all entities with one key.
#[derive(Serialize, Deserialize, ToSchema)]
struct EntityHistories {
    /// The time of the response.
    as_of: String,
    /// The requested key.
    key: String,
    /// One history for each policy and entity kind that has data for the key.
    histories: Vec<EntityHistoryPage>,
}

const DEFAULT_LIMIT: usize = 50;

/// A key with at least this many digits may be a card, account or phone number.
pub(crate) const NUMBER_DIGITS_MIN: usize = 8;

/// The time bound, limit and outcome filter for reading an entity's events.
#[derive(Clone, Copy)]
struct Page {
    before_us: i64,
    limit: usize,
    outcomes: u16,
}

/// Get the event history of a card, account or device
#[utoipa::path(
    get,
    path = "/api/v1/decisions/about/{key}",
    tag = "decisions",
    params(("key" = String, Path, description = "The entity key."), HistoryFilter),
    responses((status = 200, description = "The histories.", body = EntityHistories)),
)]
async fn get_entity_history(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(key): Path<String>,
    QueryParams(filter): QueryParams<HistoryFilter>,
) -> Result<Json<EntityHistories>> {
    let page = Page {
        before_us: filter.before.map_or(i64::MAX, |before| before.0),
        limit: filter.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, DECISIONS_MAX),
        outcomes: outcome_bits(parse_outcomes(filter.outcome.as_deref())?),
    };

    let matches =
        |filter: &Option<String>, name: &String| filter.as_ref().is_none_or(|filter| filter == name);
    let registry = context.router.registry();

    let mut histories = Vec::new();
    let mut token_check = Ok(());
    let policies = registry.policies().iter().filter(|policy| policy.trigger.schedule.is_none());
    for policy in policies.filter(|policy| {
        [&policy.id.name, &policy.id.full_name].into_iter().any(|name| matches(&filter.policy, name))
    }) {
        for (entity, path) in policy.sources.entities.iter().enumerate() {
            if !matches(&filter.kind, &path.name)
                || !caller.may_look_up(policy, registry.catalog(), &path.name)
            {
                continue;
            }

            token_check = token_check.and_then(|()| path.check_token(&key));
            let history = read(&context, policy, entity, &key, page).await?;
            if let Some(history) = history.filter(|history| has_data(history) || history.is_partial) {
                histories.push(explanation::history(policy, registry.catalog(), entity, &history));
            }
        }
    }

    // Reject an untokenized card number, because an empty result could be mistaken for a clean history.
    if histories.is_empty() && key.bytes().filter(u8::is_ascii_digit).count() >= NUMBER_DIGITS_MIN {
        token_check.map_err(|error| ApiError::malformed(error.to_string()))?;
    }

    let response = EntityHistories { as_of: iso(clock::wall_us()), key, histories };
    Ok(Json(masked_for(&context, &registry, &caller, response, "the history of").await?))
}

/// Reads an entity's row, balances and newest event.
pub(crate) async fn latest(
    context: &HttpContext,
    policy: &Policy,
    entity: usize,
    key: &str,
) -> Result<Option<EntityHistory>> {
    let page = Page { before_us: i64::MAX, limit: 1, outcomes: outcome_bits(Outcome::ALL) };
    read(context, policy, entity, key, page).await
}

pub(crate) fn has_data(history: &EntityHistory) -> bool {
    let has_points = history.balances.iter().any(|balance| balance.points != 0);
    history.row.is_some() || !history.events.is_empty() || history.next_page_us.is_some() || has_points
}

/// Reads a page of an entity's history. Returns `None` if the key is not valid for that kind of entity.
async fn read(
    context: &HttpContext,
    policy: &Policy,
    entity: usize,
    key: &str,
    Page { before_us, limit, outcomes }: Page,
) -> Result<Option<EntityHistory>> {
    let Some(value) = policy.key(entity, key) else { return Ok(None) };
    let path = &policy.sources.entities[entity];
    let limit = limit as u32;
    let entity = path.name.clone();
    let key = key.to_string();
    let call = EntityRead { policy: policy.into(), entity, key, before_us, limit, outcomes };

    if path.is_home {
        return Ok(Some(
            system::call(&context.router, context.router.ring().partition_of_value(&value), call).await?,
        ));
    }

    let Some(mut history) = call_all_partitions(context, &call).await?.into_iter().reduce(merge) else {
        return Ok(None);
    };

    // Drop events older than the end of any partition's page, because that range is incomplete.
    history.events.retain(|event| Some(event.at_us) >= history.next_page_us);
    history.events.sort_by_key(|event| Reverse(event.at_us));
    if let Some(last_us) = history.events.get(limit as usize - 1).map(|event| event.at_us)
        && history.events.last().is_some_and(|oldest| oldest.at_us < last_us)
    {
        history.events.retain(|event| event.at_us >= last_us);
        history.next_page_us = Some(last_us);
    }

    Ok(Some(history))
}

fn merge(mut merged: EntityHistory, other: EntityHistory) -> EntityHistory {
    for (sum, part) in merged.balances.iter_mut().zip(&other.balances) {
        sum.points += part.points;
    }

    merged.events.extend(other.events);
    EntityHistory {
        row: merged.row.or(other.row),
        is_partial: merged.is_partial || other.is_partial,
        next_page_us: merged.next_page_us.max(other.next_page_us),
        ..merged
    }
}

async fn call_all_partitions<C: SystemCall>(context: &HttpContext, call: &C) -> Result<Vec<C::Answer>> {
    let mut calls = SystemCalls::new(&context.router);
    let handles = (0..context.router.ring().partitions()).map(|partition| calls.add(Some(partition), call));
    let handles = handles.collect::<Result<Vec<_>, _>>()?;
    let mut results = calls.run().await?;
    Ok(handles.into_iter().map(|handle| results.take(handle)).collect::<Result<_, _>>()?)
}

/// Returns the rows that a reference or an event ID names, in the tables that record unflagged decisions.
pub(crate) async fn find_events(
    context: &HttpContext,
    registry: &Registry,
    id: &str,
    may_look_up: impl Fn(&Policy) -> bool,
) -> Result<Vec<(Arc<Policy>, PastEvent)>> {
    let reference = Reference::parse(id);
    let mut found = Vec::new();
    for policy in registry.policies().iter().filter(|policy| policy.event.result_columns.is_some()) {
        let is_named = reference.as_ref().is_some_and(|reference| reference.policy == policy.id.full_name);
        if is_named && may_look_up(policy) || !is_named && policy.event.id.is_some() {
            let call = EventFind { policy: (&**policy).into(), id: id.to_string() };
            let events = system::call(&context.router, None, call).await?;
            found.extend(events.into_iter().map(|event| (policy.clone(), event)));
        }
    }

    Ok(found)
}

/// Returns the history shown in an explanation: the latest events of the policy's first entity that occurred
/// by `at_us` and had arrived by `decided_us`.
pub(crate) async fn events_up_to(
    context: &HttpContext,
    registry: &Registry,
    policy: &Policy,
    key: &str,
    (at_us, decided_us): (i64, i64),
) -> Result<Vec<HistoryEvent>> {
    let page = Page { before_us: at_us + 1, limit: DEFAULT_LIMIT, outcomes: outcome_bits(Outcome::ALL) };
    let events = read(context, policy, 0, key, page).await?.map_or_else(Vec::new, |history| history.events);
    let known = events.iter().filter(|event| {
        explanation::decided_us(event).is_none_or(|event_decided_us| event_decided_us <= decided_us)
    });
    Ok(known.filter_map(|event| explanation::past_event(policy, registry.catalog(), event)).collect())
}
