//! Handlers for `/api/v1/packs`: read, validate, compare, shadow, deploy and roll back rule packs.
//!
//! With an `If-Match` header, a change succeeds only if the active ruleset matches the header.

use crate::{
    HttpContext,
    arguments::{Author, DurationArg, JsonBody, author_of, ok},
    call::to_json,
    error::ApiError,
    procedures::{identity, json_response},
};
use axum::{
    Router,
    extract::{Extension, Path, State},
    http::{HeaderMap, StatusCode, header},
    response::Response,
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_config::limits;
use tollgate_node::{
    calls::{schema_change::SchemaRejection, system},
    security::Caller,
};
use tollgate_registry::{
    Registry,
    registry::{RegistryError, check_pack},
    schema_change::SchemaChangeError,
};
use tollgate_rules::{
    PackError,
    compile::costs,
    deploy::deployments::{DeploymentTerms, DeploymentsRead, common_base},
    model::{Guard, Ruleset, iso},
    runtime::guards::{self, ByRule, GuardRequest},
};
use tollgate_schema::catalog::PackDef;
use tollgate_services::rules::{
    conflict::WorkingCopy,
    deployment::{DeployRequest, Receipt, active_pack, active_ruleset, version},
};

/// File contents by file name.
pub(crate) type Files = BTreeMap<String, String>;

type AppState = State<Arc<HttpContext>>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/api/v1/packs", get(list))
        .route("/api/v1/packs/{pack}", post(deploy))
        .route("/api/v1/packs/{pack}/rulesets/{ruleset}", get(ruleset_files))
        .route("/api/v1/packs/{pack}/pull", post(pull))
        .route("/api/v1/packs/{pack}/check", post(check))
        .route("/api/v1/packs/{pack}/diff", post(diff))
        .route("/api/v1/packs/{pack}/shadow", post(shadow))
        .route("/api/v1/packs/{pack}/rollback", post(roll_back))
        .route("/api/v1/packs/{pack}/history", get(history))
}

/// Returns the active version of a pack.
pub(crate) fn deployed_pack(context: &HttpContext, name: &str) -> Result<PackDef, ApiError> {
    Ok(active_pack(&context.router.registry(), name)?.clone())
}

/// Builds a pack from uploaded files, rejecting reserved file names.
pub(crate) fn candidate(name: String, files: Files) -> Result<PackDef, ApiError> {
    if let Some(file) = files.keys().find(|file| tollgate_rules::is_attachment(file)) {
        return Err(ApiError::parameter(
            "files",
            format!("invalid file name {file}: the prefix @ is reserved"),
        ));
    }
    Ok(PackDef { name, files: files.into_iter().collect() })
}

async fn list(State(context): AppState) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let packs = registry.catalog().packs.iter().map(|pack| {
        let policies = registry.policies().of_pack(&pack.name);
        let files = pack.files.iter().filter(|(name, _)| !tollgate_rules::is_attachment(name));
        json!({
            "pack": pack.name,
            "ruleset": active_ruleset(&registry, pack).to_string(),
            "shadow": tollgate_rules::compile::shadow::pack_of(pack).map(|shadow| tollgate_rules::ruleset(&shadow).to_string()),
            "guards": guards_of(pack),
            "policies": policies.map(|policy| policy.id.name.as_str()).collect::<Json>(),
            "files": files.cloned().collect::<Files>(),
        })
    });
    ok(
        &json!({ "packs": packs.collect::<Json>(), "four_eyes": context.rules.change_control.requires_four_eyes() }),
    )
}

fn parse_ruleset(parameter: &str, text: &str) -> Result<Ruleset, ApiError> {
    let reason = || format!("invalid ruleset '{text}'; expected 16 hexadecimal digits");
    Ruleset::parse(text).ok_or_else(|| ApiError::parameter(parameter, reason()))
}

async fn ruleset_files(
    State(context): AppState,
    Path((name, ruleset)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let (pack, ruleset) = (deployed_pack(&context, &name)?, parse_ruleset("ruleset", &ruleset)?);
    let files: Files = version(&context.rules, &pack, ruleset).await?.files.into_iter().collect();
    ok(&json!({ "pack": pack.name, "ruleset": ruleset.to_string(), "files": files }))
}

fn parse_bases(bases: &[String]) -> Result<Vec<Ruleset>, ApiError> {
    let recent = &bases[bases.len().saturating_sub(limits::PACK_BASES_MAX)..];
    recent.iter().map(|base| parse_ruleset("bases", base)).collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pull {
    #[serde(default)]
    bases: Vec<String>,
}

/// Returns the active files, and those of the version that the client's copy is based on.
async fn pull(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Pull>,
) -> Result<Response, ApiError> {
    let pack = deployed_pack(&context, &name)?.name;
    let history = system::call(&context.router, Some(0), DeploymentsRead { pack }).await?;
    let registry = context.router.registry();
    let pack = active_pack(&registry, &name)?;
    let ruleset = active_ruleset(&registry, pack);
    let base_files = match common_base(&history, ruleset, &parse_bases(&request.bases)?) {
        Some(base) => version(&context.rules, pack, base).await?.files.into_iter().collect(),
        None => Files::new(),
    };
    let files: Files =
        pack.files.iter().filter(|(name, _)| !tollgate_rules::is_attachment(name)).cloned().collect();
    ok(
        &json!({ "pack": pack.name, "ruleset": ruleset.to_string(), "files": files, "base_files": base_files }),
    )
}

fn guards_of(pack: &PackDef) -> Json {
    let policy_guards = |(policy, rules): (String, BTreeMap<String, Guard>)| {
        rules.into_iter().map(move |(rule, guard)| {
            json!({
                "policy": policy,
                "rule": rule,
                "expected_percent": f64::from(guard.per_million) / 10_000.0,
                "guarded_until": iso(guard.until_us),
                "demoted": guard.is_demoted,
            })
        })
    };
    guards::of(pack).into_iter().flat_map(policy_guards).collect()
}

fn deploy_request(
    caller: &Caller,
    headers: &HeaderMap,
    author: Option<Author>,
    note: Option<String>,
) -> DeployRequest {
    let expected_ruleset =
        headers.get(header::IF_MATCH).map(|expected| expected.to_str().unwrap_or_default());
    let expected_ruleset = expected_ruleset.map(|expected| expected.trim_matches('"').to_string());
    DeployRequest {
        caller: Some(caller.clone()),
        author: author_of(caller, author),
        note,
        expected_ruleset,
        ..DeployRequest::default()
    }
}

fn deploy_response(
    context: &HttpContext,
    name: &str,
    before: &Registry,
    receipt: &Receipt,
) -> Result<Response, ApiError> {
    let body = json!({
        "pack": name,
        "ruleset": receipt.ruleset.to_string(),
        "before": active_pack(before, name).ok().map(|pack| active_ruleset(before, pack).to_string()),
        "proposal": receipt.is_proposal,
        "guards": active_pack(&context.router.registry(), name).map_or(json!([]), guards_of),
        "warnings": receipt.warnings,
    });
    json_response(if receipt.is_proposal { StatusCode::ACCEPTED } else { StatusCode::OK }, to_json(&body)?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Deployment {
    files: Files,
    author: Option<Author>,
    note: Option<String>,
    guard: Option<Guards>,
    #[serde(default)]
    reinstate: bool,
    /// See [`WorkingCopy`].
    bases: Option<Vec<String>>,
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Guards {
    lasts: DurationArg,
    /// Expected declines per million decisions for each rule, as measured by a backtest.
    rules: ByRule<u32>,
}

async fn deploy(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<Deployment>,
) -> Result<Response, ApiError> {
    if !tollgate_rules::is_name(&name) {
        let reason = format!("invalid pack name '{name}': {}", tollgate_rules::NAME_RULE);
        return Err(ApiError::parameter("name", reason));
    }
    if request.files.is_empty() {
        return Err(ApiError::parameter("files", "a pack must contain at least one policy file"));
    }
    let before = context.router.registry();
    let name = active_pack(&before, &name).map_or(name, |pack| pack.name.clone());
    let guard = request.guard.map(|guard| GuardRequest { lasts_us: guard.lasts.0, per_million: guard.rules });
    let terms = DeploymentTerms { is_rollback: false, guard, reinstates: request.reinstate };
    let mut deployment =
        DeployRequest { terms, ..deploy_request(&caller, &headers, request.author, request.note) };
    if let Some(bases) = request.bases {
        let (bases, author) = (parse_bases(&bases)?, deployment.author.clone());
        deployment.working_copy = Some(WorkingCopy { bases, force: request.force, author });
    }
    let receipt = deployment.deploy(&context.rules, candidate(name.clone(), request.files)?).await?;
    deploy_response(&context, &name, &before, &receipt)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Candidate {
    #[serde(default)]
    files: Files,
    author: Option<Author>,
    note: Option<String>,
}

/// Compiles pack files without deploying them. Compile errors are returned with status 200.
async fn check(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (registry, pack) =
        (context.router.registry(), candidate(deployed_pack(&context, &name)?.name, request.files)?);
    let checked = analyze(move || {
        let mut costs: Vec<Json> = Vec::new();
        let findings = match check_pack(&registry, &pack) {
            Ok((after, warnings)) => {
                for policy in after.policies().of_pack(&pack.name) {
                    for cost in costs::rule_costs(policy) {
                        costs.push(
                            json!({ "policy": policy.id.name, "rules": cost.rules, "reads": cost.text }),
                        );
                    }
                }
                warnings
            }
            Err(findings) => findings,
        };
        json!({ "ruleset": tollgate_rules::ruleset(&pack).to_string(), "findings": findings, "costs": costs })
    });
    ok(&checked.await?)
}

async fn diff(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (before, after) = (deployed_pack(&context, &name)?, candidate(name, request.files)?);
    let differences = analyze(move || tollgate_rules::deploy::diff::between(&before, &after)).await?;
    ok(&json!({ "differences": differences }))
}

/// Analyzes one pack at a time, on a blocking thread. An analysis is bounded but cannot be canceled, so it
/// holds its permit even if the client disconnects.
async fn analyze<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    static RUNNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let permit = RUNNING.lock().await;
    let result = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    result.await.map_err(|error| ApiError::internal(error.to_string()))
}

async fn shadow(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (name, stops_shadow) = (deployed_pack(&context, &name)?.name, request.files.is_empty());
    let receipt = deploy_request(&caller, &headers, request.author, request.note)
        .shadow(&context.rules, candidate(name.clone(), request.files)?)
        .await?;
    ok(
        &json!({ "pack": name, "ruleset": (!stops_shadow).then(|| receipt.ruleset.to_string()), "warnings": receipt.warnings }),
    )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rollback {
    to: Option<String>,
    author: Option<Author>,
    note: Option<String>,
}

async fn roll_back(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<Rollback>,
) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let before = active_pack(&registry, &name)?;
    // A client that sends an idempotency key expects retries to be safe. Without a target ruleset or
    // `If-Match`, each retry would roll back one more version.
    if identity(&headers)?.is_some() && request.to.is_none() && !headers.contains_key(header::IF_MATCH) {
        let reason =
            "rollback does not support Idempotency-Key; specify the target ruleset to make retries safe";
        return Err(ApiError::parameter("to", reason));
    }
    let to = request.to.map(|to| parse_ruleset("to", &to));
    let receipt = deploy_request(&caller, &headers, request.author, request.note)
        .roll_back(&context.rules, &before.name, to.transpose()?)
        .await?;
    deploy_response(&context, &before.name, &registry, &receipt)
}

async fn history(State(context): AppState, Path(name): Path<String>) -> Result<Response, ApiError> {
    let pack = deployed_pack(&context, &name)?;
    let lines = system::call(&context.router, Some(0), DeploymentsRead { pack: pack.name.clone() }).await?;
    ok(
        &json!({ "history": lines.iter().map(|line| line.to_json()).collect::<Json>(), "guards": guards_of(&pack) }),
    )
}

impl From<SchemaRejection> for ApiError {
    fn from(rejection: SchemaRejection) -> ApiError {
        let text = rejection.to_string();
        match rejection {
            SchemaRejection::Call(error) => error.into(),
            SchemaRejection::Forbidden(_) => ApiError::new(StatusCode::FORBIDDEN, "forbidden", text),
            SchemaRejection::Upgrade(_) => ApiError::new(StatusCode::CONFLICT, "upgrade_under_way", text),
            SchemaRejection::Conflict(_) => ApiError::new(StatusCode::CONFLICT, "deploy_conflict", text),
            SchemaRejection::Unknown(_) => ApiError::not_found(text),
            SchemaRejection::RulesetChanged { .. } => {
                ApiError::new(StatusCode::PRECONDITION_FAILED, "ruleset_changed", text)
            }
            SchemaRejection::Change(SchemaChangeError::Registry(RegistryError::Pack(
                PackError::Invalid { .. },
            ))) => ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_rules", text),
            SchemaRejection::Change(_) | SchemaRejection::User(_) => {
                ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_schema", text)
            }
        }
    }
}
