//! Long work on a pack: a back-test, a report, a run, an erasure. The answer is lines of JSON: `progress`
//! while it takes, then the result or an `error`.

use crate::{
    HttpContext,
    admin::OneAtATime,
    arguments::{JsonBody, TimestampArg},
    backup::Chunks,
    error::ApiError,
    packs::{Files, candidate, known},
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

/// A job that has nothing to tell for so long sends an empty line: clients give up on silence.
const SILENCE_MAX: Duration = Duration::from_secs(5);

type Jobs = State<(Arc<HttpContext>, OneAtATime)>;

pub(crate) fn routes(context: &Arc<HttpContext>) -> Router {
    Router::new()
        .route("/api/v1/packs/{pack}/backtest", post(backtest))
        .route("/api/v1/packs/{pack}/report", post(report))
        .route("/api/v1/packs/{pack}/erase", post(erase))
        .route("/api/v1/packs/{pack}/policies/{policy}/run", post(run))
        .with_state((context.clone(), OneAtATime::default()))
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
    State((context, one)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(wanted): JsonBody<Backtest>,
) -> Result<Response, ApiError> {
    let pack = candidate(known(&context, &pack)?.name, wanted.files)?;
    // Its rules may ask for any column.
    caller.note_personal_read(format_args!("a back-test of {}", pack.name));
    let period = period(wanted.since, wanted.until);
    answer(&context, &one, caller, move |job| job.backtest(&pack, wanted.reinstate, period)).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Report {
    since: Option<TimestampArg>,
    until: Option<TimestampArg>,
}

async fn report(
    State((context, one)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(wanted): JsonBody<Report>,
) -> Result<Response, ApiError> {
    let pack = known(&context, &pack)?.name;
    let registry = context.router.registry();
    // It names events, and whom they are about.
    if registry.policies().of_pack(&pack).any(|policy| masking::reads_personal(policy, registry.catalog())) {
        caller.note_personal_read(format_args!("a report of {pack}"));
    }
    answer(&context, &one, caller, move |job| job.report(&pack, &period(wanted.since, wanted.until))).await
}

async fn erase(
    State((context, one)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(pack): Path<String>,
    JsonBody(whom): JsonBody<Erasure>,
) -> Result<Response, ApiError> {
    answer(&context, &one, caller, move |job| job.erase(&pack, &whom)).await
}

async fn run(
    State((context, one)): Jobs,
    Extension(caller): Extension<Caller>,
    Path(policy): Path<PolicyName>,
    _: JsonBody<Json>,
) -> Result<Response, ApiError> {
    answer(&context, &one, caller, move |job| job.run_schedule(&policy, clock::wall_us(), false)).await
}

async fn answer(
    context: &Arc<HttpContext>,
    one: &OneAtATime,
    caller: Caller,
    work: impl FnOnce(&mut Job) -> anyhow::Result<Json> + Send + 'static,
) -> Result<Response, ApiError> {
    let permit = one.begin("another back-test, report, run or erasure is under way")?;
    let job = Job::start(&context.rules, Some(caller), move |job| {
        let _permit = permit;
        work(job)
    });
    let mut news = job.map_err(|error| ApiError::internal(format!("no thread could be started: {error}")))?;
    let mut next = timeout(SILENCE_MAX / 10, news.recv()).await;
    if let Ok(Some(JobEvent::End(Err(error)))) = &next {
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "job_failed", format!("{error:#}")));
    }
    let (lines, body) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(line) = next.map_or(Some(String::new()), |news| news.map(line)) {
            if lines.send(format!("{line}\n").into()).await.is_err() {
                return;
            }
            next = timeout(SILENCE_MAX, news.recv()).await;
        }
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::new(Chunks(body))).into_response())
}

fn line(news: JobEvent) -> String {
    let json = match news {
        JobEvent::Progress { what, done, of } => json!({ "progress": what, "done": done, "of": of }),
        JobEvent::End(Ok(result)) => result,
        JobEvent::End(Err(error)) => {
            json!({ "error": { "code": "job_failed", "message": format!("{error:#}") } })
        }
    };
    json.to_string()
}
