//! Handles ISO 8583 and ISO 20022 messages sent to a policy's endpoint.
//!
//! The events in a message are evaluated in order, and one response in the same format covers them all. Each
//! event has an ID, so a partially processed message is safe to retry.

use crate::{
    HttpContext, budget, call,
    error::{ApiError, Result},
    policies::{self, PAST_DEADLINE, PolicyResponse, ReplyShape},
};
use axum::http::{StatusCode, Uri};
use std::{sync::Arc, time::Instant};
use tollgate_engine::failure::FailureKind;
use tollgate_node::calls::{CallError, admission::WhenBusy, router::AdmissionError, single::SingleCall};
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::{Policy, formats, runtime::decide};
use tollgate_sys::clock;

/// Approximate memory of a pending call and its reply.
const CALL_BYTES: usize = 2048;

const CHANGED_TWICE: &str = "the decision was committed, but the rules changed twice before the response was built; resend the \
     event";

/// Evaluates the events in a message. Events that miss `deadline` get the policy's fallback response.
pub(crate) async fn decide(
    context: &HttpContext,
    uri: &Uri,
    (procedure, policy): (ProcedureId, &Arc<Policy>),
    body: &[u8],
    deadline: Option<Instant>,
) -> Result<PolicyResponse> {
    let endpoint = policy.trigger.http.as_ref().expect("the policy was looked up by its HTTP path");
    let message = endpoint.format.read(body, &endpoint.inputs, policy.event.fields());
    let message = message.map_err(policies::parse_error)?;

    // Fields that transactions share are copied into every event, its prepared form and its fallback row.
    budget::reserve_request(
        body.len() + message.events.iter().map(|event| 3 * event.len() + CALL_BYTES).sum::<usize>(),
    )?;

    let events = message
        .prepared_events(policy, context.router.token_key(), clock::wall_us())
        .map_err(AdmissionError::from)?;
    if events.len() > 1 {
        check_retries(context, policy, &events, deadline).await?;
    }

    let mut fallbacks = Vec::new();
    for event in &events {
        let fallback = decide::fallback_response(policy, event, clock::wall_us(), PAST_DEADLINE);
        fallbacks.push(fallback.map_err(AdmissionError::from)?);
    }

    let procedure = context.router.admit_id(procedure)?;
    let mut calls = Vec::new();
    for parameters in events {
        // Once a message has been accepted, its further events wait. Otherwise a large one would never fit.
        let when_busy =
            if calls.is_empty() { WhenBusy::Reject { deadline } } else { WhenBusy::bulk(deadline) };
        let call = SingleCall { procedure, parameters, destination: None, identity: None };
        calls.push(call.submit_prepared(Ok(None), &context.router, &context.latency, when_busy).await?);
    }

    let mut status = StatusCode::OK;
    let mut rows = Vec::new();
    for (pending, fallback) in calls.into_iter().zip(fallbacks) {
        match call::reply_by(pending, deadline).await? {
            Some(reply) => match policies::decode_reply(context, uri, policy.clone(), &reply)? {
                (ReplyShape::Current(policy), values) => rows.push((policy, values)),
                (ReplyShape::Historical(_), _) => return Err(ApiError::internal(CHANGED_TWICE)),
            },
            None => {
                rows.push((policy.clone(), fallback.ok_or_else(policies::no_fallback)?));
                status = StatusCode::ACCEPTED;
            }
        }
    }

    let rows: Vec<_> = rows.iter().map(|(policy, row)| (&**policy, &row[..])).collect();
    let response_body = message.encode_response(endpoint, &rows, clock::wall_us());
    let has_no_content = response_body.is_empty() && status == StatusCode::OK;
    let status = if has_no_content { StatusCode::NO_CONTENT } else { status };

    Ok(PolicyResponse {
        status,
        media_type: (!has_no_content).then(|| endpoint.format.media_type()),
        body: response_body,
        is_replayed: false,
        warning: None,
    })
}

/// Rejects a message in which a new event is valid only as a retry, before any of its events takes effect. A
/// dry run tells whether an event is new.
async fn check_retries(
    context: &HttpContext,
    policy: &Policy,
    events: &[Vec<u8>],
    deadline: Option<Instant>,
) -> Result<()> {
    let mut dry_runs = Vec::new();
    for (event, refusal) in formats::valid_only_as_retries(policy, events, clock::wall_us()) {
        let procedure = context.router.registry().find(&policy.trigger.dry_run_procedure());
        let procedure = context.router.admit_id(procedure.ok_or_else(policies::no_fallback)?)?;
        let call = SingleCall { procedure, parameters: event.to_vec(), destination: None, identity: None };

        let when_busy = WhenBusy::bulk(deadline);
        let pending = call.submit_prepared(Ok(None), &context.router, &context.latency, when_busy).await?;
        dry_runs.push((pending, refusal));
    }

    for (pending, refusal) in dry_runs {
        match call::reply_by(pending, deadline).await {
            Err(CallError::Failed(failure)) if failure.kind == FailureKind::Parameter => {
                return Err(AdmissionError::from(refusal).into());
            }
            reply => _ = reply?.ok_or_else(policies::no_fallback)?,
        }
    }

    Ok(())
}
