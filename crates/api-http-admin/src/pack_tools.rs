//! Endpoints that generate a pack from sample events and that read and run a pack's tests.

use crate::{
    AppState,
    arguments::{Json, JsonBody},
    error::{ApiError, Result},
    packs::{Files, analyze, candidate, deployed_or_proposed, deployed_pack},
    versions::VersionReference,
};
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use tollgate_analysis::Unobserved;
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes},
};
use tollgate_authoring::scaffold::{self, ColumnProfile, FileProfile, PackOptions, Row, Source};
use tollgate_node::calls::models;
use tollgate_services::rules::{deployment::version, pack_tests};
use utoipa::ToSchema;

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
            idempotency = Idempotency::Inherent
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

/// A sample of a file of past events.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct EventSample {
    /// The file's header, with up to 1,000 columns.
    columns: Vec<String>,
    /// The text of each field. An empty string is NULL.
    rows: Vec<Vec<String>>,
    #[serde(default)]
    options: PackOptions,
}

impl Source for EventSample {
    fn headers(&self) -> &[String] {
        &self.columns
    }

    fn scan(&self, visit: &mut dyn FnMut(Row<'_>) -> bool) -> anyhow::Result<u64> {
        let mut malformed = 0;
        for row in &self.rows {
            if row.len() != self.columns.len() {
                malformed += 1;
            } else if !visit(&|index| {
                Some(row[index].as_str()).filter(|text| !text.is_empty() && *text != "\\N")
            }) {
                break;
            }
        }

        Ok(malformed)
    }
}

impl EventSample {
    fn check_sizes(&self) -> Result<()> {
        let PackOptions { entities, fraud, time_format, .. } = &self.options;
        for (field, names, limit) in [
            ("columns", &self.columns[..], COLUMNS_MAX),
            ("options.entities", entities.as_deref().unwrap_or_default(), CHOICES_MAX),
            ("options.fraud", &fraud[..], CHOICES_MAX),
            ("options.time_format", time_format.as_slice(), 1),
        ] {
            if names.len() > limit || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
                let reason = format!("send at most {limit}, of up to {NAME_BYTES_MAX} bytes each");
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

/// A pack that was generated from a sample.
#[derive(Default, Serialize, ToSchema)]
struct GeneratedPack {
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

/// Generate a pack from sample events
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/generate",
    tag = "packs",
    params(("pack" = String, Path, description = "The name of the new pack.")),
    request_body = EventSample,
    responses((status = 200, description = "The columns, and the files or a problem.", body = GeneratedPack)),
)]
async fn generate_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(sample): JsonBody<EventSample>,
) -> Result<Json<GeneratedPack>> {
    check_name(&name)?;
    sample.check_sizes()?;

    let table = scaffold::table_name(&name);
    let is_taken =
        context.router.registry().catalog().find(&table).is_some() && deployed_pack(&context, &name).is_err();

    let generated = analyze(move || {
        let profile = FileProfile::read(&sample, &sample.options)?;
        let mut response = GeneratedPack { columns: profile.describe(), ..GeneratedPack::default() };
        match scaffold::generate(
            &name,
            &sample,
            profile,
            &sample.options,
            &(i64::MIN..i64::MAX),
            &mut Unobserved,
        ) {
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

        anyhow::Ok(response)
    });

    generated.await?.map(Json).map_err(|error| ApiError::malformed(error.to_string()))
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
