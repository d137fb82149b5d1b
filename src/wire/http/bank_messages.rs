//! A message of ISO 8583 or ISO 20022 at a policy's path: its events are judged in their order, and answered
//! together in its own form. Each event has an id, so a message that failed half way can be sent again.

use super::{
    call,
    error::ApiError,
    policies::{self, Answer, PAST_DEADLINE},
};
use crate::{
    calls::{router::Refusal, single::OneCall},
    os::clock,
    status::node::Shared,
};
use axum::http::{StatusCode, Uri};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_procedures::{registry::ProcedureId, rules::Policy};

pub(super) async fn decide(
    shared: &Shared,
    uri: &Uri,
    (procedure, policy): (ProcedureId, &Arc<Policy>),
    body: &[u8],
    deadline: Option<Instant>,
) -> Result<Answer, ApiError> {
    let door = policy.http.as_ref().expect("it was found by its path");
    let message = door.format.read(body, &door.inputs, &policy.event.parameters);
    let message = message.map_err(|error| policies::unreadable(policy, error))?;
    // Making the fallbacks checks every event before the first is judged.
    let (mut events, mut rows) = (Vec::new(), Vec::new());
    for event in &message.events {
        let event = policy.tokenize(shared.router.token_key(), event).map_err(Refusal::from)?;
        let fallback = policy.fallback_answer(&event, clock::wall_us(), PAST_DEADLINE);
        rows.push((policy.clone(), fallback.map_err(Refusal::from)?));
        events.push(event);
    }
    let (procedure, mut calls) = (shared.router.admit_id(procedure)?, Vec::new());
    let patience =
        || deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(clock::now()));
    for parameters in events {
        let call = OneCall { procedure, parameters, destination: None, identity: None };
        calls.push(call::submit(shared, call, patience()).await?);
    }
    let mut status = StatusCode::OK;
    for (pending, row) in calls.into_iter().zip(&mut rows) {
        let reply = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), call::reply(pending)).await.ok(),
            None => Some(call::reply(pending).await),
        };
        match reply {
            Some(reply) => *row = policies::row_of(shared, uri, policy.clone(), &reply?)?,
            None => status = StatusCode::ACCEPTED,
        }
    }
    let rows: Vec<_> = rows.iter().map(|(policy, row)| (&**policy, &row[..])).collect();
    let answer = message.answer(door, &rows, clock::wall_us());
    if answer.is_empty() && status == StatusCode::OK {
        return Ok(Answer { status: StatusCode::NO_CONTENT, media_type: None, body: answer });
    }
    Ok(Answer { status, media_type: Some(door.format.media_type()), body: answer })
}
