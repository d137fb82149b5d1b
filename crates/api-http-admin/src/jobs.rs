//! Endpoints for long-running pack jobs: backtests, reports, suggestions, scheduled policy runs and erasures.
//!
//! The response is newline-delimited JSON: `progress` lines, followed by the result or an `error`.

mod changes;
pub mod training;

use crate::{
    HttpContext,
    admin::OperationLock,
    arguments::{JsonBody, TimestampArg},
    backup::Chunks,
    error::{ApiError, Result},
    packs::{Files, candidate, deployed_pack, files_of},
};
use axum::{
    body::Body,
    extract::{FromRequestParts, Path, State},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use changes::StoredBacktests;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::{borrow::Cow, convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{error::Elapsed, timeout},
};
use tollgate_analysis::{
    Period, RankingOptions,
    changes::Baseline,
    results::{BacktestResult, PackReport},
};
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes},
};
use tollgate_authoring::suggest::{SuggestOptions, Suggestions};
use tollgate_procedures::abort::Abort;
use tollgate_rules::PolicyName;
use tollgate_services::rules::jobs::{
    Erasure, ErasureResult, Job, JobEvent, JobProgress, ScheduledRunResult,
};
use tollgate_sys::clock;
use utoipa::{
    IntoParams, PartialSchema, ToSchema,
    openapi::{OneOfBuilder, Ref, RefOr, Schema},
};

/// An empty line is sent after this long without output, so that clients do not time out.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The state that the job routes share.
#[derive(Clone)]
pub(crate) struct JobState {
    context: Arc<HttpContext>,
    lock: OperationLock,
    stored: StoredBacktests,
}

impl JobState {
    pub(crate) fn new(context: Arc<HttpContext>) -> JobState {
        JobState { context, lock: OperationLock::default(), stored: StoredBacktests::default() }
    }
}

pub(crate) fn routes() -> Routes<JobState> {
    let mut routes = vec![
        route!(backtest_pack, Read(Rules), Leader, Retry, idempotency = Idempotency::Inherent),
        route!(report_pack, Read(Rules), Leader, Retry, idempotency = Idempotency::Inherent),
        route!(suggest_rules, Read(Rules), Leader, Retry, idempotency = Idempotency::Inherent),
        route!(erase_entity, Change(Admin), Leader, NoRetry, reads_rows = true),
        route!(run_policy, Change(Rules), Leader, NoRetry),
    ];

    routes.extend(training::routes());
    routes.extend(changes::routes());
    routes
}

fn period(since: Option<TimestampArg>, until: Option<TimestampArg>) -> Period {
    since.map_or(i64::MIN, |since| since.0)..until.map_or(i64::MAX, |until| until.0)
}

/// The rules and period of a backtest.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BacktestRequest {
    /// The file contents by name. If empty, each event is evaluated with the rules that decided it.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// Whether to reinstate demoted rules.
    #[serde(default)]
    pub reinstate: bool,
    /// The earliest event time to include.
    #[schema(value_type = Option<String>)]
    pub since: Option<TimestampArg>,
    /// The event time at which to stop, exclusive.
    #[schema(value_type = Option<String>)]
    pub until: Option<TimestampArg>,
    #[serde(default)]
    pub ranking: RankingOptions,
    #[serde(default)]
    pub baseline: Baseline,
    /// Whether to store the changed decisions for up to an hour, under the `id` in the result.
    #[serde(default)]
    pub store_changes: bool,
}

/// Backtest rules against past events
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/backtest",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name."), JobFormat),
    request_body = BacktestRequest,
    responses((
        status = 200,
        description = "The result or an error. In NDJSON, progress lines precede it.",
        content((BacktestLine = "application/json"), (BacktestLine = "application/x-ndjson")),
    )),
)]
async fn backtest_pack(
    State(JobState { context, lock, stored }): State<JobState>,
    format: JobFormat,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<BacktestRequest>,
) -> Result<JobStream<BacktestResult>> {
    let pack = candidate(deployed_pack(&context, &pack)?.name, request.files)?;
    let period = period(request.since, request.until);
    let node = context.clone();
    let runtime = tokio::runtime::Handle::current();

    stream_job(&context, &lock, format, move |job| {
        let (result, changes) = job.backtest(
            &pack,
            request.reinstate,
            period,
            request.ranking,
            request.baseline,
            request.store_changes,
        )?;
        Ok(BacktestResult {
            id: changes.map(|changes| stored.add(node, &runtime, pack.name, changes)),
            ..result
        })
    })
    .await
}

/// The period of a report.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReportRequest {
    /// The earliest event time to include.
    #[schema(value_type = Option<String>)]
    pub since: Option<TimestampArg>,
    /// The event time at which to stop, exclusive.
    #[schema(value_type = Option<String>)]
    pub until: Option<TimestampArg>,
    #[serde(default)]
    pub ranking: RankingOptions,
}

/// Report the performance of each rule
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/report",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name."), JobFormat),
    request_body = ReportRequest,
    responses((
        status = 200,
        description = "The result or an error. In NDJSON, progress lines precede it.",
        content((ReportLine = "application/json"), (ReportLine = "application/x-ndjson")),
    )),
)]
async fn report_pack(
    State(JobState { context, lock, .. }): State<JobState>,
    format: JobFormat,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<ReportRequest>,
) -> Result<JobStream<PackReport>> {
    let pack = deployed_pack(&context, &pack)?.name;
    stream_job(&context, &lock, format, move |job| {
        job.report(&pack, &period(request.since, request.until), &request.ranking)
    })
    .await
}

/// The rules to improve and the events to learn from.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuggestRequest {
    /// The policy. It is required if the pack has several that accept events.
    pub policy: Option<String>,
    /// The file contents by name. If empty, the deployed pack is used.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// The earliest event time to include.
    #[schema(value_type = Option<String>)]
    pub since: Option<TimestampArg>,
    /// The event time at which to stop, exclusive.
    #[schema(value_type = Option<String>)]
    pub until: Option<TimestampArg>,
    #[serde(default)]
    pub options: SuggestOptions,
}

/// Suggest rules for the fraud that a policy misses
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/suggest",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name."), JobFormat),
    request_body = SuggestRequest,
    responses((
        status = 200,
        description = "The result or an error. In NDJSON, progress lines precede it.",
        content((SuggestionLine = "application/json"), (SuggestionLine = "application/x-ndjson")),
    )),
)]
async fn suggest_rules(
    State(JobState { context, lock, .. }): State<JobState>,
    format: JobFormat,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<SuggestRequest>,
) -> Result<JobStream<Suggestions>> {
    let SuggestRequest { policy, files, since, until, options } = request;
    let deployed = deployed_pack(&context, &pack)?;
    let files = if files.is_empty() { files_of(&deployed) } else { files };
    let pack = candidate(deployed.name, files)?;

    stream_job(&context, &lock, format, move |job| {
        job.suggest(&pack, policy.as_deref(), period(since, until), &options)
    })
    .await
}

/// Erase an entity's data
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/erase",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name."), JobFormat),
    request_body = Erasure,
    responses((
        status = 200,
        description = "The result or an error. In NDJSON, progress lines precede it.",
        content((ErasureLine = "application/json"), (ErasureLine = "application/x-ndjson")),
    )),
)]
async fn erase_entity(
    State(JobState { context, lock, stored }): State<JobState>,
    format: JobFormat,
    Path(pack): Path<String>,
    JsonBody(erasure): JsonBody<Erasure>,
) -> Result<JobStream<ErasureResult>> {
    stream_job(&context, &lock, format, move |job| {
        stored.clear();
        job.erase(&pack, &erasure)
    })
    .await
}

/// Run a scheduled policy now
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/policies/{policy}/run",
    tag = "packs",
    params(PolicyName, JobFormat),
    responses((
        status = 200,
        description = "The result or an error. In NDJSON, progress lines precede it.",
        content((RunLine = "application/json"), (RunLine = "application/x-ndjson")),
    )),
)]
async fn run_policy(
    State(JobState { context, lock, .. }): State<JobState>,
    format: JobFormat,
    Path(policy): Path<PolicyName>,
    _: JsonBody<IgnoredAny>,
) -> Result<JobStream<ScheduledRunResult>> {
    stream_job(&context, &lock, format, move |job| job.run_schedule(&policy, clock::wall_us(), false)).await
}

/// The response format that the client selected. Generated clients cannot parse NDJSON.
#[derive(Clone, Copy, IntoParams)]
#[into_params(parameter_in = Header)]
struct JobFormat {
    /// Send `application/json` to receive a single JSON value, without progress lines.
    #[param(rename = "Accept", value_type = String, required = false, default = "application/json")]
    is_single_value: bool,
}

impl<S: Sync> FromRequestParts<S> for JobFormat {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<JobFormat, Infallible> {
        let accept = parts.headers.get(header::ACCEPT);
        Ok(JobFormat {
            is_single_value: accept.is_some_and(|accept| accept.as_bytes().starts_with(b"application/json")),
        })
    }
}

/// One line of a job's response. Empty lines keep the connection alive and must be skipped.
#[derive(Serialize)]
#[serde(untagged)]
enum JobLine<T> {
    Progress(JobProgress),
    Result(T),
    Failure(JobFailure),
}

// utoipa inlines type arguments, which leaves the results without names in generated clients. These aliases
// and implementations refer to them instead.
type BacktestLine = JobLine<BacktestResult>;
type ReportLine = JobLine<PackReport>;
type SuggestionLine = JobLine<Suggestions>;
type ErasureLine = JobLine<ErasureResult>;
type RunLine = JobLine<ScheduledRunResult>;

impl<T: ToSchema> PartialSchema for JobLine<T> {
    fn schema() -> RefOr<Schema> {
        let variants = [JobProgress::name(), JobFailure::name(), T::name()].map(Ref::from_schema_name);
        variants.into_iter().fold(OneOfBuilder::new(), OneOfBuilder::item).into()
    }
}

impl<T: ToSchema> ToSchema for JobLine<T> {
    fn name() -> Cow<'static, str> {
        format!("{}Line", T::name()).into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        fn add<V: ToSchema>(schemas: &mut Vec<(String, RefOr<Schema>)>) {
            schemas.push((V::name().into(), V::schema()));
            V::schemas(schemas);
        }

        add::<JobProgress>(schemas);
        add::<JobFailure>(schemas);
        add::<T>(schemas);
    }
}

#[derive(Serialize, ToSchema)]
struct JobFailure {
    error: JobError,
}

/// An error that occurred after the response had started.
#[derive(Serialize, ToSchema)]
struct JobError {
    /// `no_events`, `decisions_not_stored` or `job_failed`.
    code: &'static str,
    message: String,
}

/// The response of a running job with result type `T`.
struct JobStream<T> {
    /// The first event, unless waiting for it timed out.
    first: Result<Option<JobEvent<T>>, Elapsed>,
    events: mpsc::Receiver<JobEvent<T>>,
    format: JobFormat,
}

fn start_job<T: Send + 'static>(
    context: &Arc<HttpContext>,
    lock: &OperationLock,
    work: impl FnOnce(&mut Job) -> anyhow::Result<T> + Send + 'static,
) -> Result<mpsc::Receiver<JobEvent<T>>> {
    let permit = lock.begin("another backtest, export, report, run or erasure is in progress")?;
    let job = Job::start(&context.rules, move |job| {
        let _permit = permit;
        work(job)
    });
    job.map_err(|error| ApiError::internal(format!("cannot start the job thread: {error}")))
}

fn error_code(error: &anyhow::Error) -> &'static str {
    match error.downcast_ref::<Abort>() {
        Some(Abort::Coded { code, .. }) => code,
        _ => "job_failed",
    }
}

fn job_failed(error: &anyhow::Error) -> ApiError {
    if tollgate_services::rules::jobs::is_disk_error(error) {
        ApiError::unavailable("unavailable", format!("{error:#}"))
    } else {
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, error_code(error), format!("{error:#}"))
    }
}

async fn stream_job<T: Send + 'static>(
    context: &Arc<HttpContext>,
    lock: &OperationLock,
    format: JobFormat,
    work: impl FnOnce(&mut Job) -> anyhow::Result<T> + Send + 'static,
) -> Result<JobStream<T>> {
    let mut events = start_job(context, lock, work)?;
    let first = timeout(KEEPALIVE_INTERVAL / 10, events.recv()).await;
    if let Ok(Some(JobEvent::End(Err(error)))) = &first {
        return Err(job_failed(error));
    }

    Ok(JobStream { first, events, format })
}

impl<T: Serialize + Send + 'static> IntoResponse for JobStream<T> {
    fn into_response(self) -> Response {
        let JobStream { first: mut next, mut events, format } = self;
        let (lines, body) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let line = match next {
                    Ok(Some(event)) => line(event, format),
                    Ok(None) => return,
                    Err(_) => String::new(),
                };
                if lines.send(format!("{line}\n").into()).await.is_err() {
                    return;
                }
                next = timeout(KEEPALIVE_INTERVAL, events.recv()).await;
            }
        });

        let media_type = if format.is_single_value { "application/json" } else { "application/x-ndjson" };
        ([(header::CONTENT_TYPE, media_type)], Body::new(Chunks(body))).into_response()
    }
}

fn line<T: Serialize>(event: JobEvent<T>, format: JobFormat) -> String {
    let line = match event {
        JobEvent::Progress(_) if format.is_single_value => return String::new(),
        JobEvent::Progress(progress) => JobLine::Progress(progress),
        JobEvent::End(Ok(result)) => JobLine::Result(result),
        JobEvent::End(Err(error)) => JobLine::Failure(JobFailure {
            error: JobError { code: error_code(&error), message: format!("{error:#}") },
        }),
    };

    serde_json::to_string(&line).expect("all map keys are strings")
}
