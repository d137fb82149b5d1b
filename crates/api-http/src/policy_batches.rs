//! Batches of events for a policy endpoint, in JSON Lines format.
//!
//! Each event is its own transaction, and gets a line of the response with its decision or its error.

use crate::{
    HttpContext,
    budget::{self, ResponseBuffer},
    call::Reply,
    error::{ApiError, Result},
    policies::{self, DEADLINE_MS},
    procedures::identity,
    relay::HidesErrors,
};
use axum::{
    Extension,
    http::{HeaderMap, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};
use tollgate_config::limits;
use tollgate_engine::call::Arrival;
use tollgate_node::{
    calls::{
        admission::WhenBusy,
        alongside,
        batch::{BatchClient, CallBatch, Replies},
    },
    security::Caller,
};
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::{Policy, formats::json_event::MessageError, model::Format};
use tollgate_schema::redact;
use tollgate_sys::clock;

/// The media type of a batch and of its response.
pub const MEDIA_TYPE: &str = "application/x-ndjson";

/// Returns whether the request's body is a batch.
pub(crate) fn is_batch(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = value.split(';').next().unwrap_or_default().trim();
    [MEDIA_TYPE, "application/jsonl"].iter().any(|known| known.eq_ignore_ascii_case(media_type))
}

/// An event of a batch.
struct Line {
    /// The position in the request, starting at 1. Blank lines count too.
    number: u32,
    /// A field that appears to be misspelled.
    warning: Option<MessageError>,
    /// `None` while the event is being decided.
    outcome: Option<Result<Reply>>,
}

/// Evaluates the events in `body`. An error means that none was evaluated, unless its status is 500 or 504.
pub(crate) async fn decide(
    context: &Arc<HttpContext>,
    caller: &Caller,
    (procedure, policy): (ProcedureId, Arc<Policy>),
    Parts { uri, headers, .. }: &Parts,
    body: &[u8],
    started: Instant,
) -> Result<Response> {
    caller.check_call(&context.router.registry(), procedure)?;
    check_request(&policy, headers, body)?;

    let router = &context.router;
    let received_us = clock::stopwatch_us();
    let procedure = router.admit_id(procedure)?;
    let mut batch = CallBatch::new(procedure);
    let mut lines = Vec::new();
    for (number, event) in events(body) {
        let mut warning = None;
        let queued = policies::encode_event(context, &policy, event, &mut warning).and_then(|parameters| {
            batch.push(number, router.target(procedure, &parameters, None)?, &parameters);
            Ok(())
        });
        lines.push(Line { number, warning, outcome: queued.err().map(Err) });
    }

    let Replies { outcomes, memory: _memory } = run(context, batch).await?;
    context.latency.record(&[Arrival { received_us, calls: outcomes.len() as u32 }], clock::stopwatch_us());

    for (number, outcome) in outcomes {
        let position = lines.binary_search_by_key(&number, |line| line.number).expect("the line exists");
        lines[position].outcome = Some(outcome.map(Reply::from).map_err(ApiError::from));
    }

    let is_redeployed =
        !policies::policy_at(context, uri).is_ok_and(|(_, active)| Arc::ptr_eq(&active, &policy));
    let to_json = |outcome: Result<Reply>| match outcome {
        Ok(reply) => policies::reply_json(context, uri, policy.clone(), &reply, started),
        Err(error) if is_redeployed && error.status.is_client_error() => Err(ApiError::unavailable(
            "unavailable",
            "the policy was deployed while the batch was running; send this event again",
        )),
        Err(error) => Err(policies::with_field_name(&policy, error)),
    };

    let body = ResponseBuffer::new().fill(|out| {
        lines.into_iter().try_for_each(|Line { number, warning, outcome }| {
            write_line(out, number, to_json(outcome.expect("each call has an outcome")), warning)
        })
    })?;

    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], Extension(HidesErrors), body).into_response())
}

/// Runs the calls as fast as the node can take them. Once the client has disconnected, the rest are skipped.
async fn run(context: &HttpContext, batch: CallBatch) -> Result<Replies> {
    let is_disconnected = Arc::new(AtomicBool::new(false));
    let flag = is_disconnected.clone();
    let client = BatchClient {
        name: "an HTTP client".to_string(),
        when_busy: WhenBusy::bulk(None),
        has_gone: Box::new(move || flag.load(Ordering::Relaxed)),
    };

    let replies = async {
        let pending = batch.submit(&context.router, client, context.memory_pool.reservation()).await?;
        pending.replies().await.ok_or_else(stopped)
    };
    let abandon = async {
        budget::client_disconnected().await;
        is_disconnected.store(true, Ordering::Relaxed);
    };

    alongside(replies, abandon).await
}

/// Returns the lines that are not blank, with their numbers.
fn events(body: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    // Windows tools start a file with a byte order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    (1..).zip(body.split(|byte| *byte == b'\n')).filter(|(_, line)| !line.trim_ascii().is_empty())
}

fn check_request(policy: &Policy, headers: &HeaderMap, body: &[u8]) -> Result<()> {
    if policy.trigger.http.as_ref().is_some_and(|endpoint| !matches!(endpoint.format, Format::Json)) {
        let message = "this endpoint takes bank messages, which cannot be sent as JSON Lines";
        let error = ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", message);
        return Err(ApiError { parameter: Some("Content-Type".to_string()), ..error });
    }

    if identity(headers)?.is_some() {
        let reason = "a batch cannot have an idempotency key; give each event an ID to make retries safe";
        return Err(ApiError::parameter("Idempotency-Key", reason));
    }
    if headers.contains_key(&DEADLINE_MS) {
        let reason = "a batch cannot have a deadline; send such events one at a time";
        return Err(ApiError::parameter("Deadline-Ms", reason));
    }

    let events_max = limits::HTTP_BATCH_EVENTS_MAX;
    if events(body).nth(events_max).is_some() {
        let message = format!("a batch can have at most {events_max} events; split it");
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message));
    }

    Ok(())
}

fn stopped() -> ApiError {
    let message = "the server stopped during the batch, so any of its events may have been decided";
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", message)
}

/// Writes the result of one event. The decision is nested, because a policy can name its fields freely.
fn write_line(
    out: &mut ResponseBuffer,
    number: u32,
    decision: Result<Vec<u8>>,
    warning: Option<MessageError>,
) -> io::Result<()> {
    match decision {
        Ok(json) => {
            write!(out, r#"{{"line":{number},"status":200,"response":"#)?;
            out.write_all(&json)?;
        }
        Err(error) => {
            write!(out, r#"{{"line":{number},"status":{},"error":"#, error.status.as_u16())?;
            serde_json::to_writer(&mut *out, &error.into_details())?;
        }
    }

    if let Some(warning) = warning {
        out.write_all(br#","warning":"#)?;
        serde_json::to_writer(&mut *out, &redact::text(&warning.to_string()))?;
    }

    out.write_all(b"}\n")
}
