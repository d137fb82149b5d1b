//! A message of ISO 8583 or ISO 20022 at a policy's path: its events are judged in their order, and answered
//! together in its own form. Each event has an id, so a message that failed half way can be sent again.

use crate::{
    HttpContext, budget, call,
    error::ApiError,
    policies::{self, PAST_DEADLINE, PolicyResponse, ReplyShape},
};
use axum::http::{StatusCode, Uri};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_node::calls::{router::AdmissionError, single::SingleCall};
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::{Policy, runtime::decide};
use tollgate_sys::clock;

/// Approximate memory of a pending call and its reply.
const CALL_BYTES: usize = 2048;

const CHANGED_TWICE: &str =
    "the event was decided, and its rules were changed twice meanwhile: send it again";

pub(crate) async fn decide(
    context: &HttpContext,
    uri: &Uri,
    (procedure, policy): (ProcedureId, &Arc<Policy>),
    body: &[u8],
    deadline: Option<Instant>,
) -> Result<PolicyResponse, ApiError> {
    let door = policy.trigger.http.as_ref().expect("it was found by its path");
    let message = door.format.read(body, &door.inputs, &policy.event.parameters);
    let message = message.map_err(|error| policies::unreadable(policy, error))?;
    // Fields that transactions share are copied into every event, its tokenized form and its fallback row.
    budget::reserve_request(
        body.len() + message.events.iter().map(|event| 3 * event.len() + CALL_BYTES).sum::<usize>(),
    )?;
    let events = message
        .events_for(policy, context.router.token_key(), clock::wall_us())
        .map_err(AdmissionError::from)?;
    let mut rows = Vec::new();
    for event in &events {
        let fallback = decide::fallback_answer(policy, event, clock::wall_us(), PAST_DEADLINE);
        rows.push((policy.clone(), fallback.map_err(AdmissionError::from)?));
    }
    let (procedure, mut calls) = (context.router.admit_id(procedure)?, Vec::new());
    let patience =
        || deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(clock::now()));
    for parameters in events {
        let call = SingleCall { procedure, parameters, destination: None, identity: None };
        calls.push(call::submit(context, call, patience()).await?);
    }
    let mut status = StatusCode::OK;
    for (pending, row) in calls.into_iter().zip(&mut rows) {
        let reply = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), call::reply(pending)).await.ok(),
            None => Some(call::reply(pending).await),
        };
        match reply {
            Some(reply) => match policies::row_of(context, uri, policy.clone(), &reply?)? {
                (ReplyShape::Of(policy), values) => *row = (policy, values),
                (ReplyShape::Former(_), _) => return Err(ApiError::internal(CHANGED_TWICE)),
            },
            None => status = StatusCode::ACCEPTED,
        }
    }
    let rows: Vec<_> = rows.iter().map(|(policy, row)| (&**policy, &row[..])).collect();
    let answer = message.answer(door, &rows, clock::wall_us());
    let is_silent = answer.is_empty() && status == StatusCode::OK;
    let status = if is_silent { StatusCode::NO_CONTENT } else { status };
    Ok(PolicyResponse {
        status,
        media_type: (!is_silent).then(|| door.format.media_type()),
        body: answer,
        is_replayed: false,
    })
}
