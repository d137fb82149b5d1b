//! `GET /api/v1/entities/events`: one timeline of an entity's events across policies and packs.

use super::Directory;
use crate::{
    AppState,
    arguments::{Json, QueryParams, TimestampArg, parse_outcomes},
    budget,
    error::{ApiError, Result},
    masking::masked_for,
};
use axum::extract::{Extension, State};
use serde::{Deserialize, Serialize};
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::{
    entities::{
        distinct_events,
        timeline::{self, Cursor, EntityEvent},
    },
    explanation,
    histories::{TimelineRead, outcome_bits},
    responses::HistoryEvent,
};
use tollgate_node::{calls::system, security::Caller};
use utoipa::{IntoParams, ToSchema};

const DEFAULT_LIMIT: u32 = 50;
const LIMIT_MAX: u32 = 500;

/// The events to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct EventFilter {
    /// The entity type, such as `account`.
    #[serde(rename = "type")]
    entity_type: String,
    /// The entity key.
    key: String,
    /// A policy, as `policy` or `pack.policy`. Only the events in its table are returned.
    policy: Option<String>,
    /// A comma-separated list of outcomes: `accept`, `review`, `reject` or `block`.
    outcome: Option<String>,
    /// The earliest event time, inclusive.
    #[param(value_type = Option<String>)]
    from: Option<TimestampArg>,
    /// The latest event time, exclusive.
    #[param(value_type = Option<String>)]
    to: Option<TimestampArg>,
    /// The maximum number of events, from 1 to 500. The default is 50.
    limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// A page of an entity's events.
#[derive(Serialize, ToSchema)]
pub(super) struct EntityEventPage {
    /// The events, newest first. With an outcome filter, a page can be short or empty before the end.
    events: Vec<EntityEvent>,
    /// The `cursor` of the next page, or null if this is the last page.
    next_cursor: Option<String>,
    /// The reasons why events may be missing.
    warnings: Vec<String>,
}

/// An event with the policy that read it. Masking needs that policy as well as the one that decided it.
#[derive(Serialize, Deserialize)]
struct ScopedEvent {
    pack: String,
    policy: String,
    stream: usize,
    item: HistoryEvent,
}

pub(super) fn routes() -> Routes {
    vec![route!(list_entity_events, Read(Decisions), Leader, Retry)]
}

/// List the events of an entity
#[utoipa::path(
    get,
    path = "/api/v1/entities/events",
    tag = "casework",
    params(EventFilter),
    responses((status = 200, description = "A page of events.", body = EntityEventPage)),
)]
async fn list_entity_events(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<EventFilter>,
) -> Result<Json<EntityEventPage>> {
    budget::offload_handler().await;
    let limit = filter.limit.unwrap_or(DEFAULT_LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::parameter("limit", format!("expected a number from 1 to {LIMIT_MAX}")));
    }

    let from_us = filter.from.map_or(-i64::MAX, |time| time.0);
    let to_us = filter.to.map_or(i64::MAX, |time| time.0);
    if from_us > to_us {
        return Err(ApiError::parameter("from", "must not be later than `to`"));
    }

    let first = Cursor::before(to_us);
    let cursor = filter.cursor.as_deref().map_or(Some(first), Cursor::parse);
    let cursor =
        cursor.ok_or_else(|| ApiError::parameter("cursor", "expected the next_cursor of a page"))?.max(first);
    let outcomes = outcome_bits(parse_outcomes(filter.outcome.as_deref())?);
    let directory = Directory::new(&context, &caller).in_policy(filter.policy.as_deref())?;
    let (key, sources) = directory.resolve(&filter.entity_type, &filter.key)?;
    let mut warnings = directory.hidden_warnings(|source| source.name() == filter.entity_type);

    let mut policies = Vec::new();
    let mut pages = Vec::new();
    for source in distinct_events(&sources) {
        for partition in directory.partitions(source, std::slice::from_ref(&key)) {
            let policy = (&*source.policy).into();
            let entity = source.name().into();
            let start = cursor.start(pages.len());
            let call = TimelineRead { policy, entity, key: key.clone(), start, from_us, limit, outcomes };
            let page = system::call(&context.router, Some(partition), call).await?;

            if page.is_partial {
                warnings.extend(source.index_warning());
            }
            policies.push(&source.policy);
            pages.push(page);
        }
    }

    let (events, next) = timeline::merge(pages, limit as usize);
    let events: Vec<_> = events
        .into_iter()
        .filter_map(|(stream, event)| {
            let policy = policies[stream];
            let item = explanation::past_event(policy, directory.registry.catalog(), &event)?;
            Some(ScopedEvent { pack: policy.id.pack.clone(), policy: policy.id.name.clone(), stream, item })
        })
        .collect();

    let events = masked_for(&context, &directory.registry, &caller, events, "entity events").await?;
    Ok(Json(EntityEventPage {
        events: events
            .into_iter()
            .map(|event| EntityEvent::new(policies[event.stream], event.item))
            .collect(),
        next_cursor: next.map(|cursor| cursor.to_string()),
        warnings: Vec::from_iter(warnings),
    }))
}
