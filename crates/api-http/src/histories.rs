//! `/api/v1/decisions/about/{key}`: all that happened to one card, account or device; and the decisions of
//! compiled procedures, which are read from their events, for the other paths below `/api/v1/decisions`.

use crate::{
    HttpContext,
    arguments::{Options, TimestampArg, ok},
    decisions::{masked_for, outcomes_of},
    error::ApiError,
};
use axum::{
    extract::{Extension, Path, State},
    response::Response,
};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::{cmp::Reverse, sync::Arc};
use tollgate_node::{
    calls::system::{self, SystemCalls},
    security::Caller,
};
use tollgate_procedures::{system_call::SystemCall, transaction::Outcome};
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy,
    casework::{
        decisions::DECISIONS_MAX,
        explanation,
        histories::{EntityHistory, EntityRead, EventFind, EventId, EventsNewest, PastEvent, outcome_bits},
    },
    model::iso,
};
use tollgate_sys::clock;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryFilter {
    /// The entity's name in policies, such as `card`.
    kind: Option<String>,
    policy: Option<String>,
    outcome: Option<String>,
    before: Option<TimestampArg>,
    limit: Option<usize>,
}

const LIMIT: usize = 50;

/// A key with so many digits may be the number of a card, an account or a phone.
const NUMBER_DIGITS_MIN: usize = 8;

/// Which events of an entity are read.
#[derive(Clone, Copy)]
struct Page {
    before_us: i64,
    limit: usize,
    outcomes: u16,
}

/// A history for each policy and kind of entity that knows the key.
pub(crate) async fn show(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(key): Path<String>,
    Options(wanted): Options<HistoryFilter>,
) -> Result<Response, ApiError> {
    let page = Page {
        before_us: wanted.before.map_or(i64::MAX, |before| before.0),
        limit: wanted.limit.unwrap_or(LIMIT).clamp(1, DECISIONS_MAX),
        outcomes: outcome_bits(outcomes_of(wanted.outcome.as_deref())?),
    };
    let is = |wanted: &Option<String>, name: &String| wanted.as_ref().is_none_or(|wanted| wanted == name);
    let (registry, mut histories) = (context.router.registry(), Vec::new());
    let mut as_token = Ok(());
    let policies = registry.policies().iter().filter(|policy| policy.trigger.schedule.is_none());
    for policy in policies.filter(|policy| {
        [&policy.id.name, &policy.id.full_name].into_iter().any(|name| is(&wanted.policy, name))
    }) {
        for entity in (0..policy.sources.entities.len())
            .filter(|at| is(&wanted.kind, &policy.sources.entities[*at].name))
        {
            let kind = &policy.sources.entities[entity].name;
            if !caller.may_look_up(policy, registry.catalog(), kind) {
                continue;
            }
            as_token = as_token.and_then(|()| policy.sources.entities[entity].check_token(&key));
            if let Some(history) = read(&context, policy, entity, &key, page).await?.filter(is_known) {
                histories.push(explanation::history(policy, registry.catalog(), entity, &history));
            }
        }
    }
    // To say that nothing is known of a card's number would be taken for a clean record.
    if histories.is_empty() && key.bytes().filter(u8::is_ascii_digit).count() >= NUMBER_DIGITS_MIN {
        as_token.map_err(ApiError::malformed)?;
    }
    let answer = json!({ "as_of": iso(clock::wall_us()), "key": key, "histories": histories });
    ok(&masked_for(&context, &registry, &caller, answer, "the history of").await?)
}

fn is_known(history: &EntityHistory) -> bool {
    let has_points = history.balances.iter().any(|balance| balance.points != 0);
    history.row.is_some() || !history.events.is_empty() || history.rest_us.is_some() || has_points
}

/// `None`: no such entity can have that key.
async fn read(
    context: &HttpContext,
    policy: &Policy,
    entity: usize,
    key: &str,
    Page { before_us, limit, outcomes }: Page,
) -> Result<Option<EntityHistory>, ApiError> {
    let Some(value) = policy.key(entity, key) else { return Ok(None) };
    let (path, limit) = (&policy.sources.entities[entity], limit as u32);
    let (entity, key) = (path.name.clone(), key.to_string());
    let call = EntityRead { policy: policy.into(), entity, key, before_us, limit, outcomes };
    if path.is_home {
        return Ok(Some(
            system::call(&context.router, context.router.ring().partition_of_value(&value), call).await?,
        ));
    }
    let Some(mut history) = everywhere(context, &call).await?.into_iter().reduce(join) else {
        return Ok(None);
    };
    // Behind the end of one partition's page, nobody's events are complete.
    history.events.retain(|event| Some(event.at_us) >= history.rest_us);
    history.events.sort_by_key(|event| Reverse(event.at_us));
    if let Some(last_us) = history.events.get(limit as usize - 1).map(|event| event.at_us)
        && history.events.last().is_some_and(|oldest| oldest.at_us < last_us)
    {
        history.events.retain(|event| event.at_us >= last_us);
        history.rest_us = Some(last_us);
    }
    Ok(Some(history))
}

fn join(mut all: EntityHistory, one: EntityHistory) -> EntityHistory {
    all.balances.iter_mut().zip(&one.balances).for_each(|(sum, part)| sum.points += part.points);
    all.events.extend(one.events);
    EntityHistory { row: all.row.or(one.row), rest_us: all.rest_us.max(one.rest_us), ..all }
}

async fn everywhere<C: SystemCall>(context: &HttpContext, call: &C) -> Result<Vec<C::Answer>, ApiError> {
    let mut calls = SystemCalls::new(&context.router);
    let places = (0..context.router.ring().partitions()).map(|partition| calls.add(Some(partition), call));
    let places = places.collect::<Result<Vec<_>, _>>()?;
    let mut answers = calls.run().await?;
    Ok(places.into_iter().map(|place| answers.take(place)).collect::<Result<_, _>>()?)
}

/// The policies that compiled procedures ask.
fn asked(registry: &Registry) -> impl Iterator<Item = &Arc<Policy>> {
    registry.policies().iter().filter(|policy| policy.trigger.is_asked)
}

/// A compiled procedure's decisions are found by the key of its first entity.
fn may_look_up(caller: &Caller, registry: &Registry, policy: &Policy) -> bool {
    policy
        .sources
        .entities
        .first()
        .is_none_or(|entity| caller.may_look_up(policy, registry.catalog(), &entity.name))
}

/// The newest decisions of compiled procedures after a moment, each with its time; the newest first.
pub(crate) async fn newest(
    context: &HttpContext,
    caller: &Caller,
    about: Option<&str>,
    after_us: i64,
    limit: usize,
    outcomes: &[Outcome],
) -> Result<Vec<(i64, Map<String, Json>)>, ApiError> {
    let outcomes = outcome_bits(outcomes.iter().copied().filter(|outcome| *outcome != Outcome::None));
    let (registry, mut found) = (context.router.registry(), Vec::new());
    for policy in asked(&registry).filter(|_| outcomes != 0).collect::<Vec<_>>() {
        let mut events: Vec<PastEvent> = match about {
            Some(_) if !may_look_up(caller, &registry, policy) => continue,
            Some(key) => {
                // An event of the future would move the cursor past all that comes until then.
                let page = Page { before_us: clock::wall_us() + 1, limit, outcomes };
                read(context, policy, 0, key, page).await?.map_or_else(Vec::new, |history| history.events)
            }
            None => {
                let call =
                    EventsNewest { policy: (&**policy).into(), after_us, limit: limit as u32, outcomes };
                everywhere(context, &call).await?.concat()
            }
        };
        events.sort_by_key(|event| Reverse(event.at_us));
        let events = events.iter().take_while(|event| event.at_us > after_us).take(limit);
        found.extend(events.filter_map(|event| Some((event.at_us, explanation::recorded(policy, event)?))));
    }
    Ok(found)
}

/// Why a compiled procedure decided so, if the text is the id of one of its events.
pub(crate) async fn explain(
    context: &HttpContext,
    caller: &Caller,
    text: &str,
) -> Result<Option<Map<String, Json>>, ApiError> {
    let registry = context.router.registry();
    let Some(EventId { procedure, key, at_us, place }) = EventId::parse(text) else { return Ok(None) };
    let policy = asked(&registry)
        .find(|policy| policy.trigger.procedure == procedure && may_look_up(caller, &registry, policy));
    let Some((policy, value)) = policy.and_then(|policy| Some((policy, policy.key(0, key)?))) else {
        return Ok(None);
    };
    let call = EventFind { policy: (&**policy).into(), key: key.to_string(), at_us, place };
    let event = system::call(&context.router, context.router.ring().partition_of_value(&value), call).await?;
    let Some(mut explained) = event.and_then(|event| explanation::explain_recorded(policy, &event)) else {
        return Ok(None);
    };
    // A compiled procedure does not keep when it has decided.
    let history = up_to(context, &registry, policy, key, (at_us, i64::MAX)).await?;
    explained.insert("history".to_string(), history);
    Ok(Some(explained))
}

/// The latest events of a policy's first entity that had happened by the time of one of them, and had come by
/// its decision: what an explanation shows.
pub(crate) async fn up_to(
    context: &HttpContext,
    registry: &Registry,
    policy: &Policy,
    key: &str,
    (at_us, decided_us): (i64, i64),
) -> Result<Json, ApiError> {
    let page = Page { before_us: at_us + 1, limit: LIMIT, outcomes: outcome_bits(Outcome::ALL) };
    let events = read(context, policy, 0, key, page).await?.map_or_else(Vec::new, |history| history.events);
    let known = events
        .iter()
        .filter(|event| explanation::decided_us(event).is_none_or(|own_us| own_us <= decided_us));
    Ok(known.filter_map(|event| explanation::past_event(policy, registry.catalog(), event)).collect())
}
