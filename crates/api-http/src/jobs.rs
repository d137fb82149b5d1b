//! Endpoints for long-running pack jobs: backtests, reports, scheduled policy runs and erasures.
//!
//! The response is newline-delimited JSON: `progress` lines, followed by the result or an `error`.

use crate::{
    HttpContext,
    admin::OperationLock,
    arguments::{JsonBody, TimestampArg},
    backup::Chunks,
    error::ApiError,
    packs::{Files, candidate, deployed_pack},
};
use axum::{
    Router,
    body::Body,
    extract::{Extension, Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};
use tollgate_node::security::Caller;
use tollgate_rules::{PolicyName, analysis::Period, casework::masking};
use tollgate_services::rules::jobs::{Erasure, Job, JobEvent};
use tollgate_sys::clock;

/// An empty line is sent after this long without output, so that clients do not time out.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

type Jobs = State<(Arc<HttpContext>, OperationLock)>;

pub(crate) fn routes(context: &Arc<HttpContext>) -> Router {
    Router::new()
        .route("/api/v1/packs/{pack}/backtest", post(backtest))
        .route("/api/v1/packs/{pack}/report", post(report))
        .route("/api/v1/packs/{pack}/erase", post(erase))
        .route("/api/v1/packs/{pack}/policies/{policy}/run", post(run))
        .with_state((context.clone(), OperationLock::default()))
}

fn period(since: Option<TimestampArg>, until: Option<TimestampArg>) -> Period {
    since.map_or(i64::MIN, |since| since.0)..until.map_or(i64::MAX, |until| until.0)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Backtest {
    #[serde(default)]
    files: Files,
    #[serde(default)]
    reinstate: bool,
    since: Option<TimestampArg>,
    until: Option<TimestampArg>,
}

async fn backtest(
    State((context, lock)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<Backtest>,
) -> Result<Response, ApiError> {
    let pack = candidate(deployed_pack(&context, &pack)?.name, request.files)?;
    // The candidate rules can read any column.
    caller.audit_personal_read(format_args!("a backtest of {}", pack.name));
    let period = period(request.since, request.until);
    stream_job(&context, &lock, caller, move |job| job.backtest(&pack, request.reinstate, period)).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Report {
    since: Option<TimestampArg>,
    until: Option<TimestampArg>,
}

async fn report(
    State((context, lock)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<Report>,
) -> Result<Response, ApiError> {
    let pack = deployed_pack(&context, &pack)?.name;
    let registry = context.router.registry();
    // A report identifies events and their entities.
    if registry.policies().of_pack(&pack).any(|policy| masking::reads_personal(policy, registry.catalog())) {
        caller.audit_personal_read(format_args!("a report of {pack}"));
    }
    stream_job(&context, &lock, caller, move |job| job.report(&pack, &period(request.since, request.until)))
        .await
}

async fn erase(
    State((context, lock)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(erasure): JsonBody<Erasure>,
) -> Result<Response, ApiError> {
    stream_job(&context, &lock, caller, move |job| job.erase(&pack, &erasure)).await
}

async fn run(
    State((context, lock)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(policy): Path<PolicyName>,
    _: JsonBody<Json>,
) -> Result<Response, ApiError> {
    stream_job(&context, &lock, caller, move |job| job.run_schedule(&policy, clock::wall_us(), false)).await
}

async fn stream_job(
    context: &Arc<HttpContext>,
    lock: &OperationLock,
    caller: Caller,
    work: impl FnOnce(&mut Job) -> anyhow::Result<Json> + Send + 'static,
) -> Result<Response, ApiError> {
    let permit = lock.begin("another backtest, report, run or erasure is in progress")?;
    let job = Job::start(&context.rules, Some(caller), move |job| {
        let _permit = permit;
        work(job)
    });
    let mut events =
        job.map_err(|error| ApiError::internal(format!("cannot start the job thread: {error}")))?;
    let mut next = timeout(KEEPALIVE_INTERVAL / 10, events.recv()).await;
    if let Ok(Some(JobEvent::End(Err(error)))) = &next {
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "job_failed", format!("{error:#}")));
    }
    let (lines, body) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(line) = next.map_or(Some(String::new()), |event| event.map(line)) {
            if lines.send(format!("{line}\n").into()).await.is_err() {
                return;
            }
            next = timeout(KEEPALIVE_INTERVAL, events.recv()).await;
        }
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::new(Chunks(body))).into_response())
}

fn line(event: JobEvent) -> String {
    let json = match event {
        JobEvent::Progress { phase, done, total } => {
            json!({ "progress": phase, "done": done, "of": total })
        }
        JobEvent::End(Ok(result)) => result,
        JobEvent::End(Err(error)) => {
            json!({ "error": { "code": "job_failed", "message": format!("{error:#}") } })
        }
    };
    json.to_string()
}
