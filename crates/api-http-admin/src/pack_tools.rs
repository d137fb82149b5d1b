//! Endpoints that generate a pack from a file of events and that read and run a pack's tests.

use crate::{
    AppState,
    arguments::{Json, JsonBody},
    error::{ApiError, Result},
    packs::{Files, analyze, candidate, deployed_or_proposed, deployed_pack},
    versions::VersionReference,
};
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tollgate_analysis::Progress;
use tollgate_api_http::{
    budget, csv_rows, route,
    routing::{Idempotency, Routes},
};
use tollgate_authoring::scaffold::{self, ColumnProfile, FileProfile, PackOptions, Row, Source};
use tollgate_formats::csv::{FileFormat, FileSample, ReadError, Separator};
use tollgate_node::calls::models;
use tollgate_procedures::Abort;
use tollgate_services::rules::{deployment::version, pack_tests};
use tollgate_sys::clock;
use utoipa::ToSchema;

/// The size of a request with 16 MiB in Base64.
const GENERATE_BODY_BYTES_MAX: usize = 22 << 20;

/// The limits of the part of a file that is used, after decompression.
const SAMPLE_BYTES_MAX: usize = 64 << 20;
const SAMPLE_BYTES_MIN: usize = 1 << 20;
const SAMPLE_ROWS_MAX: usize = 1_000_000;

const GZIP_RATIO_MAX: usize = 1032;

/// Estimates of the memory that learning needs.
const MEMORY_PER_BYTE: usize = 3;
const MEMORY_PER_FIELD: usize = 16;
const MEMORY_PER_ROW: usize = 500;

const COLUMNS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 256;

/// The maximum number of entities, and of labels that mean fraud.
const CHOICES_MAX: usize = 64;

pub(crate) fn routes() -> Routes {
    vec![
        route!(
            generate_pack,
            Read(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent,
            is_long_running = true,
            body_bytes_max = GENERATE_BODY_BYTES_MAX
        ),
        route!(
            test_pack,
            Read(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent
        ),
        route!(get_pack_tests, Read(Rules), Leader, Retry, reads_rows = false),
    ]
}

fn check_name(name: &str) -> Result<()> {
    if !tollgate_rules::is_name(name) {
        let reason = format!("invalid pack name '{name:.130}': {}", tollgate_rules::NAME_RULE);
        return Err(ApiError::parameter("pack", reason));
    }
    Ok(())
}

/// A CSV file of past events, or its beginning.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GenerateRequest {
    /// Up to 16 MiB in Base64, optionally compressed with gzip.
    data: String,
    /// Whether the file continues after these bytes.
    #[serde(default)]
    is_partial: bool,
    #[serde(default)]
    format: FileFormat,
    #[serde(default)]
    options: PackOptions,
}

/// The events to learn from. Dropping any clone cancels the work.
#[derive(Clone)]
struct EventSample {
    file: Arc<FileSample>,
    headers: Vec<String>,
    separator: Option<Separator>,
    is_canceled: Arc<AtomicBool>,
}

impl Source for EventSample {
    fn headers(&self) -> &[String] {
        &self.headers
    }

    fn has_semicolons(&self) -> bool {
        self.separator == Some(Separator::Semicolon)
    }

    fn scan(&self, visit: &mut dyn FnMut(Row<'_>) -> bool) -> anyhow::Result<u64> {
        let is_canceled = || self.is_canceled.load(Ordering::Relaxed);
        Ok(self.file.scan(&mut |row| !is_canceled() && visit(&|column| row.cell(column)))?)
    }
}

impl Progress for EventSample {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        if self.is_canceled.load(Ordering::Relaxed) {
            return Err(Abort::user("the client closed the connection"));
        }
        Ok(())
    }
}

impl Drop for EventSample {
    fn drop(&mut self) {
        self.is_canceled.store(true, Ordering::Relaxed);
    }
}

/// Decodes as much of the file as the limits and the free request memory allow, and reserves the memory for
/// learning from it. Also returns its format.
fn read_sample(request: &GenerateRequest) -> Result<(EventSample, FileFormat)> {
    let unreadable = |error: ReadError| ApiError::parameter("data", error.to_string());
    let reserve = |bytes: usize| budget::reserve_request(request.data.len() * 2 + bytes);

    // The buffer for decompression grows by doubling.
    let mut bytes_max = (request.data.len() * GZIP_RATIO_MAX).min(SAMPLE_BYTES_MAX);
    while bytes_max > SAMPLE_BYTES_MIN && reserve(2 * bytes_max).is_err() {
        bytes_max /= 2;
    }

    let data = csv_rows::file_bytes(&request.data)?;
    let mut file =
        FileSample::new(data, request.is_partial, request.format, bytes_max).map_err(unreadable)?;
    loop {
        let (rows, fields) = file.size();
        let bytes = file.bytes();
        if rows <= SAMPLE_ROWS_MAX {
            match reserve(bytes * MEMORY_PER_BYTE + fields * MEMORY_PER_FIELD + rows * MEMORY_PER_ROW) {
                Ok(()) => break,
                Err(error) if bytes <= SAMPLE_BYTES_MIN => return Err(error.into()),
                Err(_) => {}
            }
        }
        file.truncate(bytes / 4 * 3);
    }

    let (headers, format) = file.header().map_err(unreadable)?;
    let separator = format.separator;
    Ok((EventSample { file: Arc::new(file), headers, separator, is_canceled: Arc::default() }, format))
}

impl GenerateRequest {
    fn check_sizes(&self, headers: &[String]) -> Result<()> {
        let PackOptions { entities, fraud, time_format, .. } = &self.options;
        for (field, names, limit) in [
            ("data", headers, COLUMNS_MAX),
            ("options.entities", entities.as_deref().unwrap_or_default(), CHOICES_MAX),
            ("options.fraud", &fraud[..], CHOICES_MAX),
            ("options.time_format", time_format.as_slice(), 1),
        ] {
            if names.len() > limit || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
                let reason = format!("send at most {limit} names, of up to {NAME_BYTES_MAX} bytes each");
                return Err(ApiError::parameter(field, reason));
            }
        }

        let PackOptions { id, time, amount, currency_column, label, label_time, .. } = &self.options;
        let mut named = [id, time, amount, currency_column, label, label_time].into_iter().flatten();
        match named.find(|name| name.len() > NAME_BYTES_MAX) {
            Some(name) => {
                Err(ApiError::parameter("options", format!("the file has no column {name:.40}...")))
            }
            None => Ok(()),
        }
    }
}

/// A pack that was generated from a file.
#[derive(Default, Serialize, ToSchema)]
struct GeneratedPack {
    /// The given and detected format.
    format: FileFormat,
    /// The number of well-formed rows that were used.
    rows: u64,
    /// Whether these are only the first rows of the file.
    is_partial: bool,
    columns: Vec<ColumnProfile>,
    /// The given and guessed options. Null if there is a `problem`.
    options: Option<PackOptions>,
    /// The file contents by name. Empty if there is a `problem`.
    #[schema(value_type = BTreeMap<String, String>)]
    files: Files,
    warnings: Vec<String>,
    /// A message about an option that you must set or correct.
    problem: Option<String>,
}

/// Generate a pack from a file of events
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/generate",
    tag = "packs",
    params(("pack" = String, Path, description = "The name of the new pack.")),
    request_body = GenerateRequest,
    responses((status = 200, description = "The columns, and the files or a problem.", body = GeneratedPack)),
)]
async fn generate_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<GenerateRequest>,
) -> Result<Json<GeneratedPack>> {
    check_name(&name)?;
    budget::offload_handler().await;
    let (sample, format) = read_sample(&request)?;
    request.check_sizes(&sample.headers)?;

    let table = scaffold::table_name(&name);
    let is_taken =
        context.router.registry().catalog().find(&table).is_some() && deployed_pack(&context, &name).is_err();

    let source = sample.clone();
    let options = request.options;
    let mut work = pin!(analyze(move || {
        let mut response = GeneratedPack { format, is_partial: source.file.is_partial, ..Default::default() };
        let mut progress = source.clone();
        let generated = FileProfile::read(&source, &options).and_then(|profile| {
            response.rows = profile.rows;
            response.columns = profile.describe();
            let period = i64::MIN..i64::MAX;
            scaffold::generate(&name, &source, profile, &options, &period, clock::wall_us(), &mut progress)
        });

        match generated {
            Ok(_) if is_taken => {
                response.problem = Some(format!("table {table} already exists; choose another pack name"));
            }
            Ok(generated) => {
                response.options = Some(generated.options);
                response.files.extend(generated.pack.files);
                response.warnings = generated.warnings;
            }
            Err(error) => response.problem = Some(error.to_string()),
        }
        response
    }));

    tokio::select! {
        response = &mut work => return response.map(Json),
        () = budget::client_disconnected() => drop(sample),
    }

    // The memory stays reserved until the work has stopped.
    work.await?;
    Err(ApiError::malformed("the client closed the connection; keep it open until the response arrives"))
}

/// A version of a pack to test.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PackTestRequest {
    /// The file contents by name, including the test files.
    #[schema(value_type = BTreeMap<String, String>)]
    files: Files,
}

/// The results of a pack's test cases.
#[derive(Serialize, ToSchema)]
struct PackTestResults {
    cases: Vec<TestCaseResult>,
}

/// The result of one test case.
#[derive(Serialize, ToSchema)]
struct TestCaseResult {
    file: String,
    name: String,
    /// The failure message, or null if the case passed.
    failure: Option<String>,
}

/// Run the test cases of a pack
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/test",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = PackTestRequest,
    responses((status = 200, description = "The result of each case.", body = PackTestResults)),
)]
async fn test_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<PackTestRequest>,
) -> Result<Json<PackTestResults>> {
    check_name(&name)?;
    let pack = candidate(deployed_pack(&context, &name).map_or(name, |pack| pack.name), request.files)?;
    let _models = models::load(&context.router, &pack).await?;
    let cases = pack_tests::outcomes(&context.rules, pack).await?.into_iter();
    let cases = cases.map(|case| TestCaseResult { file: case.file, name: case.name, failure: case.failure });
    Ok(Json(PackTestResults { cases: cases.collect() }))
}

/// The test cases of a pack version.
#[derive(Serialize, ToSchema)]
struct PackTestFiles {
    /// The file contents by name.
    #[schema(value_type = BTreeMap<String, String>)]
    files: Files,
}

/// Get the test cases of a pack version
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/rulesets/{ruleset}/tests",
    tag = "packs",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("ruleset" = String, Path, description = "A version number, or a ruleset of 16 hexadecimal digits."),
    ),
    responses((status = 200, description = "The test files.", body = PackTestFiles)),
)]
async fn get_pack_tests(
    State(context): AppState,
    Path((name, ruleset)): Path<(String, String)>,
) -> Result<Json<PackTestFiles>> {
    let pack = deployed_or_proposed(&context, &name).await?;
    let ruleset = VersionReference::Text(ruleset).resolve(&context, &pack.name, "ruleset").await?;
    version(&context.rules, &pack, ruleset).await?;
    let files = pack_tests::stored(&context.rules, &pack.name, ruleset).await?;
    Ok(Json(PackTestFiles { files: files.into_iter().collect() }))
}
