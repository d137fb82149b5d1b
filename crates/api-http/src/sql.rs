//! `POST /api/v1/sql`: statements with their parameters, answered as JSON, CSV, Arrow or Parquet. An answer
//! is encoded off the net thread, and whole before its first byte leaves, so every error has a status. It
//! never knows: how a statement runs, or who may run it.

use crate::{
    HttpContext,
    arguments::{JsonBody, Options},
    budget::{self, ResponseBuffer},
    error::ApiError,
    max_age::{AGE_HEADER, MaxAge},
    procedures::identity,
};
use axum::{
    Extension, Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::{io, pin::pin, sync::Arc, time::Duration};
use tollgate_formats::{
    columnar::{ColumnarFormat, write_result_set},
    result_text::{JsonResult, TimeFormat, csv},
};
use tollgate_node::{
    calls::slots::{SlotError, beside_calls},
    security::Caller,
};
use tollgate_schema::value::Decimal;
use tollgate_services::sql::{self, Cancellation, Reason, Request, StatementError, StatementResult};
use tollgate_sql::{Column, Conventions, Datum, ErrorKind, ResultSet, SqlType};

/// Answers with fewer rows are not worth a thread of low priority.
const MANY_ROWS: usize = 10_000;

pub(crate) fn routes(context: &Arc<HttpContext>) -> Router {
    Router::new().route("/api/v1/sql", post(answer)).with_state(context.clone())
}

/// The body of a request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Statements {
    sql: String,
    #[serde(default)]
    parameters: Vec<Json>,
    #[serde(default)]
    pub(crate) read_only: bool,
    /// A query may share its view of the rows with others.
    #[serde(default)]
    pub(crate) allow_stale: bool,
    timeout_ms: Option<u64>,
    conventions: Option<ConventionsName>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConventionsName {
    VoltDb,
    PostgreSql,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ResponseFormat {
    Json,
    Csv,
    Arrow,
    Parquet,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FormatChoice {
    format: Option<ResponseFormat>,
}

/// In the order of [`ResponseFormat`].
pub(crate) const MEDIA_TYPES: [&str; 4] =
    ["application/json", "text/csv", "application/vnd.apache.arrow.stream", "application/vnd.apache.parquet"];

impl ResponseFormat {
    const ALL: [ResponseFormat; 4] =
        [ResponseFormat::Json, ResponseFormat::Csv, ResponseFormat::Arrow, ResponseFormat::Parquet];

    /// The one of the highest quality; of equals, the first that is named.
    fn of_accept(headers: &HeaderMap) -> Result<ResponseFormat, ApiError> {
        let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let offers = accept.filter(|text| !text.is_empty()).unwrap_or("*/*").split(',').filter_map(|offer| {
            let mut parts = offer.split(';').map(str::trim);
            let range = parts.next()?.to_ascii_lowercase();
            let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0_f32);
            let stem = range.strip_suffix('*').map(|stem| stem.trim_start_matches("*/"));
            let is_meant = |name: &&str| stem.map_or(*name == range, |stem| name.starts_with(stem));
            Some((ResponseFormat::ALL[MEDIA_TYPES.iter().position(is_meant)?], quality))
        });
        let best = offers.filter(|offer| offer.1 > 0.0).min_by(|a, b| b.1.total_cmp(&a.1));
        best.map(|(format, _)| format).ok_or_else(|| {
            let text = format!("Accept must name one of {}", MEDIA_TYPES.join(", "));
            ApiError::new(StatusCode::NOT_ACCEPTABLE, "not_acceptable", text)
        })
    }

    fn content_type(self) -> &'static str {
        if self == ResponseFormat::Csv { "text/csv; charset=utf-8" } else { MEDIA_TYPES[self as usize] }
    }
}

async fn answer(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Options(FormatChoice { format }): Options<FormatChoice>,
    headers: HeaderMap,
    max_age: MaxAge,
    JsonBody(statements): JsonBody<Statements>,
) -> Result<Response, ApiError> {
    // A client that sends a key expects retries to be safe, but SQL replies are not stored.
    if identity(&headers)?.is_some() && !statements.read_only {
        let reason = "SQL requests are not deduplicated, so a retry could write twice; call a stored procedure, \
                      set read_only, or remove the Idempotency-Key header";
        return Err(ApiError::parameter("Idempotency-Key", reason));
    }
    let format = format.map_or_else(|| ResponseFormat::of_accept(&headers), Ok)?;
    let answers = run(&context, &caller, statements, max_age).await?;
    let (mut age_ms, mut row_count, mut has_written) = (0, 0, false);
    for answer in &answers {
        match answer {
            StatementResult::Rows { rows, age, .. } => {
                age_ms = age_ms.max(age.as_millis() as u64);
                row_count += rows.rows.len();
            }
            StatementResult::Change { .. } | StatementResult::SchemaChange => has_written = true,
        }
    }
    budget::set_read_only(!has_written);
    let buffer = ResponseBuffer::new();
    let (sender, bytes) = tokio::sync::oneshot::channel();
    // The rows are freed while their answer is on its way. Whoever asked may have gone.
    let work = move || drop(sender.send(buffer.fill(|out| encode(&answers, format, age_ms, out))));
    tokio::task::spawn_blocking(
        move || if row_count < MANY_ROWS { work() } else { drop(beside_calls(work)) },
    );
    let bytes = bytes.await.map_err(|_| ApiError::internal("the answer could not be encoded"))??;
    let headers = [("content-type", format.content_type().to_string()), (AGE_HEADER, age_ms.to_string())];
    Ok((headers, bytes).into_response())
}

/// Ends a query whose client has gone.
struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Awaits `statements`, and cancels them if the client leaves. They still finish by themselves, because a
/// write may be past the point where it can stop.
pub(crate) async fn cancel_on_disconnect<F: Future>(cancellation: Cancellation, statements: F) -> F::Output {
    let (cancel, mut statements) = (CancelOnDrop(cancellation), pin!(statements));
    tokio::select! {
        output = &mut statements => return output,
        () = budget::client_left() => drop(cancel),
    }
    statements.await
}

pub(crate) async fn run(
    context: &Arc<HttpContext>,
    caller: &Caller,
    statements: Statements,
    max_age: MaxAge,
) -> Result<Vec<StatementResult>, ApiError> {
    let Statements { sql, parameters, read_only, allow_stale, timeout_ms, conventions } = statements;
    let value = |(position, json): (usize, &Json)| {
        let datum = match json {
            Json::Array(items) => items.iter().map(datum_of).collect::<Option<_>>().map(Datum::Array),
            _ => datum_of(json),
        };
        let reason = "a parameter is a number, a text, true, false, null, or an array of those";
        datum.ok_or_else(|| ApiError::parameter(&format!("parameters[{position}]"), reason))
    };
    let request = Request {
        values: parameters.iter().enumerate().map(value).collect::<Result<_, _>>()?,
        conventions: match conventions {
            Some(ConventionsName::VoltDb) => Conventions::VoltDb,
            Some(ConventionsName::PostgreSql) | None => Conventions::PostgreSql,
        },
        timeout: timeout_ms.map(Duration::from_millis),
        may_be_stale: allow_stale,
        copy: max_age.copy,
        // A follower could not write, and what a request does must not depend on the node that it comes to.
        is_read_only: read_only || max_age.limit.is_some(),
        // The memory of a query is what bounds them.
        rows_max: usize::MAX,
        ..Request::new(sql)
    };
    let cancellation = request.cancellation.clone();
    Ok(cancel_on_disconnect(cancellation, sql::run(&context.sql, caller, request)).await?)
}

/// A fraction is a DECIMAL where that loses nothing, as it is in a statement's text: 0.1 is mostly money.
fn datum_of(json: &Json) -> Option<Datum> {
    Some(match json {
        Json::Null => Datum::Null,
        Json::Bool(truth) => Datum::Boolean(*truth),
        Json::String(text) => Datum::text(text),
        Json::Number(number) => number.as_i64().map(Datum::Integer).or_else(|| {
            let float = number.as_f64()?;
            let text = if number.is_u64() { number.to_string() } else { float.to_string() };
            let is_exact = |decimal: &Decimal| decimal.to_string().parse() == Ok(float);
            Some(text.parse().ok().filter(is_exact).map_or(Datum::Float(float), Datum::Decimal))
        })?,
        Json::Array(_) | Json::Object(_) => return None,
    })
}

#[derive(Serialize)]
struct JsonResponse<'a> {
    status: &'static str,
    age_ms: u64,
    results: Vec<JsonStatement<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum JsonStatement<'a> {
    Rows(JsonResult<'a>),
    Change { changed_rows: u64 },
    SchemaChange { changed_schema: bool },
}

/// JSON has the answer of each statement. The other formats have room for one table: the last statement's.
fn encode(
    answers: &[StatementResult],
    format: ResponseFormat,
    age_ms: u64,
    out: &mut ResponseBuffer,
) -> io::Result<()> {
    let count = |rows: u64| ResultSet {
        columns: vec![Column::new("changed_rows", SqlType::BigInt)],
        rows: vec![vec![Datum::Integer(rows as i64)]],
    };
    let last = match answers.last() {
        Some(StatementResult::Rows { rows, .. }) => rows,
        Some(StatementResult::Change { rows, .. }) => &count(*rows),
        Some(StatementResult::SchemaChange) | None => &count(0),
    };
    let columnar = |format, out| write_result_set(format, last, out).map(drop).map_err(io::Error::other);
    match format {
        ResponseFormat::Json => {
            let results = answers.iter().map(|answer| match answer {
                StatementResult::Rows { rows, .. } => {
                    JsonStatement::Rows(JsonResult(rows, TimeFormat::Microseconds))
                }
                StatementResult::Change { rows, .. } => JsonStatement::Change { changed_rows: *rows },
                StatementResult::SchemaChange => JsonStatement::SchemaChange { changed_schema: true },
            });
            Ok(serde_json::to_writer(
                out,
                &JsonResponse { status: "ok", age_ms, results: results.collect() },
            )?)
        }
        ResponseFormat::Csv => csv(last, out),
        ResponseFormat::Arrow => columnar(ColumnarFormat::Arrow, out),
        ResponseFormat::Parquet => columnar(ColumnarFormat::Parquet, out),
    }
}

impl From<StatementError> for ApiError {
    fn from(refusal: StatementError) -> ApiError {
        let (progress, text) = (refusal.progress(), refusal.reason.to_string());
        let mut error = match refusal.reason {
            Reason::Statement(error) => {
                let (status, code) = status_of(error.kind);
                ApiError { position: error.position, ..ApiError::new(status, code, text) }
            }
            Reason::Denial(denial) => denial.into(),
            Reason::Schema(_) => ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_ddl", text),
            Reason::Call(error) => error.into(),
            Reason::Slot(SlotError::Busy) => ApiError::unavailable("busy", text),
            Reason::Slot(SlotError::Panic(_)) => ApiError::internal(text),
            Reason::Unavailable(_) => ApiError::unavailable("unavailable", text),
        };
        // Clients send a request again after 503.
        if refusal.has_written && error.status == StatusCode::SERVICE_UNAVAILABLE {
            error = ApiError::new(StatusCode::CONFLICT, "partly_done", error.message);
        }
        error.message += &progress;
        error
    }
}

fn status_of(kind: ErrorKind) -> (StatusCode, &'static str) {
    let wrong = |code| (StatusCode::UNPROCESSABLE_ENTITY, code);
    match kind {
        ErrorKind::Syntax => wrong("syntax_error"),
        ErrorKind::UnknownTable => wrong("unknown_table"),
        ErrorKind::UnknownColumn => wrong("unknown_column"),
        ErrorKind::UnknownFunction => wrong("unknown_function"),
        ErrorKind::Type => wrong("type_mismatch"),
        ErrorKind::Unsupported => wrong("unsupported"),
        ErrorKind::Value | ErrorKind::DivisionByZero => wrong("invalid_value"),
        ErrorKind::Limit => wrong("too_large"),
        ErrorKind::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        ErrorKind::Cancellation => wrong("timeout"),
        ErrorKind::Constraint(_) => (StatusCode::CONFLICT, "constraint_violation"),
        ErrorKind::Conflict => (StatusCode::CONFLICT, "conflict"),
    }
}
