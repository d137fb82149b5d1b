//! `POST /api/v1/sql`: runs parameterized SQL and returns JSON, CSV, Arrow or Parquet.
//!
//! The response is fully encoded on a worker thread before it is sent, so every error can set the HTTP
//! status.

use crate::{
    AppState, HttpContext,
    arguments::{Binary, JsonBody, QueryParams},
    budget::{self, ResponseBuffer},
    error::{ApiError, Result},
    max_age::{AGE_HEADER, MaxAge},
    procedures::identity,
    results::ResultTable,
    route,
    routing::{Idempotency, Routes},
};
use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, value::RawValue};
use std::{io, pin::pin, sync::Arc, time::Duration};
use tollgate_formats::{
    columnar::{ColumnarError, ColumnarFormat, write_result_set},
    result_text::{JsonResult, TimeFormat, csv},
};
use tollgate_node::{
    calls::request::{Cancellation, RequestContext, run_at_low_priority},
    security::Caller,
};
use tollgate_schema::value::Decimal;
use tollgate_services::sql::{self, Diagnostic, Reason, Request, StatementError, StatementResult};
use tollgate_sql::{Column, Conventions, Datum, ErrorKind, ResultSet, SqlType};
use tollgate_sys::offload;
use utoipa::{IntoParams, ToSchema};

/// Results with at least this many rows are encoded on a low-priority thread.
const MANY_ROWS: usize = 10_000;

/// SQL statements and their options.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SqlRequest)]
pub(crate) struct Statements {
    /// One or more statements, separated by `;`.
    sql: String,
    /// The values of the placeholders `?` or `$1`, `$2` and so on.
    #[schema(value_type = Vec<serde_json::Value>)]
    #[serde(default)]
    parameters: Vec<Box<RawValue>>,
    /// Whether to reject the request unless every statement is a query.
    #[serde(default)]
    pub(crate) read_only: bool,
    /// Whether a query may reuse the read snapshot of another query.
    #[serde(default)]
    pub(crate) allow_stale: bool,
    /// The time limit for each attempt to run a query.
    timeout_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ResponseFormat {
    Json,
    Csv,
    Arrow,
    Parquet,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct FormatChoice {
    /// Overrides the `Accept` header.
    #[param(inline)]
    format: Option<ResponseFormat>,
}

/// The media types, indexed by `ResponseFormat`.
const MEDIA_TYPES: [&str; 4] =
    ["application/json", "text/csv", "application/vnd.apache.arrow.stream", "application/vnd.apache.parquet"];

impl ResponseFormat {
    const ALL: [ResponseFormat; 4] =
        [ResponseFormat::Json, ResponseFormat::Csv, ResponseFormat::Arrow, ResponseFormat::Parquet];

    /// Selects the accepted format with the highest quality value. The first one listed wins a tie.
    fn from_accept(headers: &HeaderMap) -> Result<ResponseFormat> {
        let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let offers = accept.filter(|text| !text.is_empty()).unwrap_or("*/*").split(',').filter_map(|offer| {
            let mut parts = offer.split(';').map(str::trim);
            let range = parts.next()?.to_ascii_lowercase();
            let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0_f32);
            let stem = range.strip_suffix('*').map(|stem| stem.trim_start_matches("*/"));
            let matches = |name: &&str| stem.map_or(*name == range, |stem| name.starts_with(stem));
            Some((ResponseFormat::ALL[MEDIA_TYPES.iter().position(matches)?], quality))
        });

        let best = offers
            .filter(|(_, quality)| *quality > 0.0)
            .min_by(|(_, left), (_, right)| right.total_cmp(left));
        best.map(|(format, _)| format).ok_or_else(|| {
            let text = format!("Accept must include one of {}", MEDIA_TYPES.join(", "));
            ApiError::new(StatusCode::NOT_ACCEPTABLE, "not_acceptable", text)
        })
    }

    fn content_type(self) -> &'static str {
        if self == ResponseFormat::Csv { "text/csv; charset=utf-8" } else { MEDIA_TYPES[self as usize] }
    }
}

pub(crate) fn routes() -> Routes {
    // The SQL service authorizes and audits each statement.
    vec![route!(
        run_sql,
        Read(SqlRead),
        LeaderOrReplica,
        Retry,
        runs_sql = true,
        idempotency = Idempotency::Handled
    )]
}

/// Run SQL and return JSON, CSV, Arrow or Parquet
#[utoipa::path(
    post, path = "/api/v1/sql", tag = "sql",
    params(FormatChoice, MaxAge),
    request_body = Statements,
    responses((
        status = 200,
        description = "The result of each statement (JSON), or of the last statement (other formats)",
        headers(
            ("Tollgate-Age-Ms" = u64, description = "The age of the data in milliseconds"),
            ("Tollgate-Cell" = String, description = "The cell that the result covers, if any"),
        ),
        content(
            (SqlResponse<'_> = "application/json"),
            (String = "text/csv"),
            (inline(Binary) = "application/vnd.apache.arrow.stream"),
            (inline(Binary) = "application/vnd.apache.parquet"),
        )
    ))
)]
async fn run_sql(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(FormatChoice { format }): QueryParams<FormatChoice>,
    headers: HeaderMap,
    max_age: MaxAge,
    JsonBody(statements): JsonBody<Statements>,
) -> Result<Response> {
    // A client that sends a key expects retries to be safe, but SQL replies are not stored.
    if identity(&headers)?.is_some() && !statements.read_only {
        let reason = "SQL requests are not deduplicated, so a retry could write twice; call a stored procedure, set \
             read_only, or remove the Idempotency-Key header";
        return Err(ApiError::parameter("Idempotency-Key", reason));
    }

    let format = match format {
        Some(format) => format,
        None => ResponseFormat::from_accept(&headers)?,
    };
    let (statement_results, notices) = run(&context, &caller, statements, max_age).await?;

    // Only a CALL can have no results, and it may have written.
    let mut age_ms = 0;
    let mut row_count = 0;
    let mut has_written = statement_results.is_empty();
    for result in &statement_results {
        match result {
            StatementResult::Rows { rows, age, is_write, .. } => {
                has_written |= is_write;
                age_ms = age_ms.max(age.as_millis() as u64);
                row_count += rows.rows.len();
            }
            StatementResult::Change { .. } | StatementResult::SchemaChange { .. } => has_written = true,
        }
    }

    budget::set_read_only(!has_written);
    let buffer = ResponseBuffer::new();
    let (sender, bytes) = tokio::sync::oneshot::channel();

    // Send the response before freeing the rows. Sending fails only if the client has disconnected.
    let work = move || {
        let _ = sender.send(response_body(buffer, &statement_results, &notices, format, age_ms));
    };
    tokio::task::spawn_blocking(move || {
        if row_count < MANY_ROWS {
            work();
        } else {
            let _ = run_at_low_priority(work);
        }
    });

    let bytes = bytes.await.map_err(|_| ApiError::internal("cannot encode the response"))??;
    let headers = [("content-type", format.content_type().to_string()), (AGE_HEADER, age_ms.to_string())];

    // Only JSON can carry the notice that says the same.
    let cell = context.router.ring().cell().map(|cell| [("tollgate-cell", cell.name.clone())]);
    Ok((headers, cell, bytes).into_response())
}

/// A guard that cancels a query when dropped.
struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Awaits `statements`, and requests cancellation if the client disconnects. Keeps waiting after requesting
/// cancellation, because a write may be too far along to stop.
pub(crate) async fn cancel_on_disconnect<F: Future>(cancellation: Cancellation, statements: F) -> F::Output {
    let cancel = CancelOnDrop(cancellation);
    let mut statements = pin!(statements);
    tokio::select! {
        output = &mut statements => return output,
        () = budget::client_disconnected() => drop(cancel),
    }
    statements.await
}

/// Converts the parameters and runs the statements with the caller's permissions. Also returns any notices.
pub(crate) async fn run(
    context: &Arc<HttpContext>,
    caller: &Caller,
    statements: Statements,
    max_age: MaxAge,
) -> Result<(Vec<StatementResult>, Vec<Diagnostic>)> {
    let Statements { sql, parameters, read_only, allow_stale, timeout_ms } = statements;
    let value = |(position, json): (usize, &RawValue)| {
        let datum = match serde_json::from_str::<Vec<&RawValue>>(json.get()) {
            Ok(items) => items.into_iter().map(datum_of).collect::<Option<_>>().map(Datum::Array),
            Err(_) => datum_of(json),
        };
        let reason = "a parameter must be a number, string, boolean, null, or an array of these";
        datum.ok_or_else(|| ApiError::parameter(&format!("parameters[{position}]"), reason))
    };

    let request = Request {
        values: parameters.iter().map(Box::as_ref).enumerate().map(value).collect::<Result<_, _>>()?,
        conventions: Conventions::PostgreSql,
        may_be_stale: allow_stale,
        copy: max_age.copy,
        // Followers cannot write, and a request must behave the same on every node.
        is_read_only: read_only || max_age.limit.is_some(),
        // The query memory limit bounds the result instead.
        rows_max: usize::MAX,
        ..Request::new(sql)
    };

    let cancellation = Cancellation::default();
    let timeout = timeout_ms.map(Duration::from_millis);
    let request_context = RequestContext::new(&context.sql.resources, caller, timeout, &cancellation);

    let notices = request.notices.clone();
    let mut results =
        cancel_on_disconnect(cancellation, sql::run(&context.sql, &request_context, request)).await?;
    for result in &mut results {
        if let StatementResult::Rows { rows, .. } = result {
            narrow_integers(rows).await;
        }
    }
    Ok((results, std::mem::take(&mut *notices.lock())))
}

/// Converts each integral `numeric` column to BIGINT unless it overflows, so that clients receive a number.
async fn narrow_integers(ResultSet { columns, rows }: &mut ResultSet) {
    for (position, column) in columns.iter_mut().enumerate() {
        if !column.is_integral || column.sql_type != SqlType::Decimal {
            continue;
        }

        offload::if_large(rows.len() * size_of::<Datum>(), async {
            if rows.iter().all(|row| row[position].numeric().to_i64().is_some()) {
                column.sql_type = SqlType::BigInt;
                for row in rows.iter_mut().filter(|row| !row[position].is_null()) {
                    row[position] = row[position].numeric().to_i64().into();
                }
            }
        })
        .await;
    }
}

/// Converts a JSON scalar. As with SQL literals, a fractional number becomes a DECIMAL if that is lossless,
/// because such values are usually monetary amounts.
fn datum_of(json: &RawValue) -> Option<Datum> {
    Some(match serde_json::from_str(json.get()).ok()? {
        Json::Null => Datum::Null,
        Json::Bool(boolean) => Datum::Boolean(boolean),
        Json::String(text) => Datum::text(text),
        Json::Number(number) => number.as_i64().map(Datum::Integer).or_else(|| {
            // serde_json's own parser can be off in the last digit.
            let float: f64 = json.get().parse().ok()?;
            let text = if number.is_u64() { number.to_string() } else { float.to_string() };
            let is_exact =
                |decimal: &Decimal| decimal.to_string().parse().map(f64::to_bits) == Ok(float.to_bits());
            Some(text.parse().ok().filter(is_exact).map_or(Datum::Float(float), Datum::from))
        })?,
        Json::Array(_) | Json::Object(_) => return None,
    })
}

#[derive(Serialize, ToSchema)]
struct SqlResponse<'a> {
    /// Always `ok`.
    status: &'static str,
    /// The age of the data when the query started.
    age_ms: u64,
    /// One result per statement.
    results: Vec<SqlResult<'a>>,
    /// The messages that a called procedure raised, each with `severity`, `sqlstate` and `message`.
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    notices: Option<&'a [Diagnostic]>,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum SqlResult<'a> {
    #[schema(value_type = ResultTable<'a>)]
    Rows(JsonResult<'a>),
    Change(SqlRowChange),
    SchemaChange(SqlSchemaChange),
}

#[derive(Serialize, ToSchema)]
struct SqlRowChange {
    changed_rows: u64,
}

#[derive(Serialize, ToSchema)]
struct SqlSchemaChange {
    changed_schema: bool,
    /// Notes about the DDL, such as a view that is not materialized. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Encodes the results. A value that the requested format cannot hold is a client error.
fn response_body(
    buffer: ResponseBuffer,
    results: &[StatementResult],
    notices: &[Diagnostic],
    format: ResponseFormat,
    age_ms: u64,
) -> Result<Vec<u8>> {
    let mut rejection = None;
    let body = buffer.fill(|out| {
        encode(results, notices, format, age_ms, out).inspect_err(|error| {
            if let Some(ColumnarError::Column { .. }) = error.get_ref().and_then(|cause| cause.downcast_ref())
            {
                rejection = Some(ApiError::parameter("sql", error.to_string()));
            }
        })
    });

    rejection.map_or(body, Err)
}

/// Encodes the results. JSON includes every statement. The other formats hold a single table, so they include
/// only the last.
fn encode(
    statement_results: &[StatementResult],
    notices: &[Diagnostic],
    format: ResponseFormat,
    age_ms: u64,
    out: &mut ResponseBuffer,
) -> io::Result<()> {
    let count = |rows: u64| ResultSet {
        columns: vec![Column::new("changed_rows", SqlType::BigInt)],
        rows: vec![vec![Datum::Integer(rows as i64)]],
    };
    let last = match statement_results.last() {
        Some(StatementResult::Rows { rows, .. }) => rows,
        Some(StatementResult::Change { rows, .. }) => &count(*rows),
        Some(StatementResult::SchemaChange { .. }) | None => &count(0),
    };

    let columnar = |format, out| write_result_set(format, last, out).map(drop).map_err(io::Error::other);
    match format {
        ResponseFormat::Json => {
            let results = statement_results.iter().map(|result| match result {
                StatementResult::Rows { rows, .. } => {
                    SqlResult::Rows(JsonResult(rows, TimeFormat::Microseconds))
                }
                StatementResult::Change { rows, .. } => {
                    SqlResult::Change(SqlRowChange { changed_rows: *rows })
                }
                StatementResult::SchemaChange { warnings } => SqlResult::SchemaChange(SqlSchemaChange {
                    changed_schema: true,
                    warnings: warnings.clone(),
                }),
            });

            let results = results.collect();
            let notices = (!notices.is_empty()).then_some(notices);
            Ok(serde_json::to_writer(out, &SqlResponse { status: "ok", age_ms, results, notices })?)
        }
        ResponseFormat::Csv => csv(last, out),
        ResponseFormat::Arrow => columnar(ColumnarFormat::Arrow, out),
        ResponseFormat::Parquet => columnar(ColumnarFormat::Parquet, out),
    }
}

impl From<StatementError> for ApiError {
    fn from(failure: StatementError) -> ApiError {
        let progress = failure.progress();
        let text = failure.reason.to_string();
        let mut error = match failure.reason {
            Reason::Statement(error) => {
                let (status, code) = status_of(error.kind);
                ApiError { position: error.position, ..ApiError::new(status, code, text) }
            }
            Reason::Denial(denial) => denial.into(),
            Reason::Schema(_) => ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_ddl", text),
            Reason::Call(error) => error.into(),
            Reason::Slot(error) => error.into(),
            Reason::Unavailable(_) => ApiError::unavailable("unavailable", text),
        };

        // Clients retry after a 503, which would repeat the committed writes.
        if failure.has_written && error.status == StatusCode::SERVICE_UNAVAILABLE {
            error = ApiError::new(StatusCode::CONFLICT, "partly_done", error.message);
        }

        error.message += &progress;
        error
    }
}

fn status_of(kind: ErrorKind) -> (StatusCode, &'static str) {
    let unprocessable = |code| (StatusCode::UNPROCESSABLE_ENTITY, code);
    match kind {
        ErrorKind::Syntax => unprocessable("syntax_error"),
        ErrorKind::UnknownTable => unprocessable("unknown_table"),
        ErrorKind::UnknownColumn => unprocessable("unknown_column"),
        ErrorKind::UnknownFunction => unprocessable("unknown_function"),
        ErrorKind::Type => unprocessable("type_mismatch"),
        ErrorKind::Unsupported => unprocessable("unsupported"),
        ErrorKind::Value | ErrorKind::DivisionByZero => unprocessable("invalid_value"),
        ErrorKind::Limit => unprocessable("too_large"),
        ErrorKind::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        ErrorKind::Cancellation => unprocessable("timeout"),
        ErrorKind::Constraint(_) => (StatusCode::CONFLICT, "constraint_violation"),
        ErrorKind::Conflict => (StatusCode::CONFLICT, "conflict"),
    }
}
