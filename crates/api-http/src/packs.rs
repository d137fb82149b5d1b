//! `/api/v1/packs`: the packs of rules, to be read, checked, compared, put in the shadow, deployed and rolled
//! back. With `If-Match` a pack changes only if its ruleset is still the one that is named there.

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
    deployment::{DeployRequest, Receipt, in_force, ruleset_in_force, version},
};

/// Names and texts.
pub(crate) type Files = BTreeMap<String, String>;

type Node = State<Arc<HttpContext>>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/api/v1/packs", get(list))
        .route("/api/v1/packs/{pack}", post(deploy))
        .route("/api/v1/packs/{pack}/rulesets/{ruleset}", get(files_of))
        .route("/api/v1/packs/{pack}/pull", post(pull))
        .route("/api/v1/packs/{pack}/check", post(check))
        .route("/api/v1/packs/{pack}/diff", post(diff))
        .route("/api/v1/packs/{pack}/shadow", post(shadow))
        .route("/api/v1/packs/{pack}/rollback", post(roll_back))
        .route("/api/v1/packs/{pack}/history", get(history))
}

/// The pack that is in force.
pub(crate) fn known(context: &HttpContext, name: &str) -> Result<PackDef, ApiError> {
    Ok(in_force(&context.router.registry(), name)?.clone())
}

/// The pack that somebody sends.
pub(crate) fn candidate(name: String, files: Files) -> Result<PackDef, ApiError> {
    if let Some(file) = files.keys().find(|file| tollgate_rules::is_attachment(file)) {
        return Err(ApiError::parameter(
            "files",
            format!("{file}: names that begin with @ are the server's"),
        ));
    }
    Ok(PackDef { name, files: files.into_iter().collect() })
}

async fn list(State(context): Node) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let packs = registry.catalog().packs.iter().map(|pack| {
        let policies = registry.policies().of_pack(&pack.name);
        let files = pack.files.iter().filter(|(name, _)| !tollgate_rules::is_attachment(name));
        json!({
            "pack": pack.name,
            "ruleset": ruleset_in_force(&registry, pack).to_string(),
            "shadow": tollgate_rules::compile::shadow::pack_of(pack).map(|shadow| tollgate_rules::ruleset(&shadow).to_string()),
            "guards": guards_of(pack),
            "policies": policies.map(|policy| policy.id.name.as_str()).collect::<Json>(),
            "files": files.cloned().collect::<Files>(),
        })
    });
    ok(
        &json!({ "packs": packs.collect::<Json>(), "four_eyes": context.rules.change_control.wants_four_eyes() }),
    )
}

fn parse_ruleset(parameter: &str, text: &str) -> Result<Ruleset, ApiError> {
    let reason = || format!("'{text}' is no ruleset: 16 hexadecimal digits");
    Ruleset::parse(text).ok_or_else(|| ApiError::parameter(parameter, reason()))
}

async fn files_of(
    State(context): Node,
    Path((name, ruleset)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let (pack, ruleset) = (known(&context, &name)?, parse_ruleset("ruleset", &ruleset)?);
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
    State(context): Node,
    Path(name): Path<String>,
    JsonBody(wanted): JsonBody<Pull>,
) -> Result<Response, ApiError> {
    let pack = known(&context, &name)?.name;
    let history = system::call(&context.router, Some(0), DeploymentsRead { pack }).await?;
    let registry = context.router.registry();
    let pack = in_force(&registry, &name)?;
    let ruleset = ruleset_in_force(&registry, pack);
    let base_files = match common_base(&history, ruleset, &parse_bases(&wanted.bases)?) {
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
    let of_policy = |(policy, rules): (String, BTreeMap<String, Guard>)| {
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
    guards::of(pack).into_iter().flat_map(of_policy).collect()
}

fn order(
    caller: &Caller,
    headers: &HeaderMap,
    author: Option<Author>,
    note: Option<String>,
) -> DeployRequest {
    let only_over = headers.get(header::IF_MATCH).map(|expected| expected.to_str().unwrap_or_default());
    let only_over = only_over.map(|expected| expected.trim_matches('"').to_string());
    DeployRequest {
        caller: Some(caller.clone()),
        author: author_of(caller, author),
        note,
        only_over,
        ..DeployRequest::default()
    }
}

fn answer(
    context: &HttpContext,
    name: &str,
    before: &Registry,
    receipt: &Receipt,
) -> Result<Response, ApiError> {
    let answer = json!({
        "pack": name,
        "ruleset": receipt.ruleset.to_string(),
        "before": in_force(before, name).ok().map(|pack| ruleset_in_force(before, pack).to_string()),
        "proposal": receipt.is_proposal,
        "guards": in_force(&context.router.registry(), name).map_or(json!([]), guards_of),
        "warnings": receipt.warnings,
    });
    json_response(if receipt.is_proposal { StatusCode::ACCEPTED } else { StatusCode::OK }, to_json(&answer)?)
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
    /// Declines in a million decisions, as a back-test tells them.
    rules: ByRule<u32>,
}

async fn deploy(
    State(context): Node,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(wanted): JsonBody<Deployment>,
) -> Result<Response, ApiError> {
    if !tollgate_rules::is_name(&name) {
        let reason = format!("'{name}' is no name for a pack: {}", tollgate_rules::NAME_RULE);
        return Err(ApiError::parameter("name", reason));
    }
    if wanted.files.is_empty() {
        return Err(ApiError::parameter("files", "a pack has at least one file, with a policy"));
    }
    let before = context.router.registry();
    let name = in_force(&before, &name).map_or(name, |pack| pack.name.clone());
    let guard = wanted.guard.map(|guard| GuardRequest { lasts_us: guard.lasts.0, per_million: guard.rules });
    let terms = DeploymentTerms { is_rollback: false, guard, reinstates: wanted.reinstate };
    let mut order = DeployRequest { terms, ..order(&caller, &headers, wanted.author, wanted.note) };
    if let Some(bases) = wanted.bases {
        let (bases, author) = (parse_bases(&bases)?, order.author.clone());
        order.working_copy = Some(WorkingCopy { bases, force: wanted.force, author });
    }
    let receipt = order.deploy(&context.rules, candidate(name.clone(), wanted.files)?).await?;
    answer(&context, &name, &before, &receipt)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Candidate {
    #[serde(default)]
    files: Files,
    author: Option<Author>,
    note: Option<String>,
}

/// Compiles files as a deployment would, and changes nothing. Errors in them are a good answer.
async fn check(
    State(context): Node,
    Path(name): Path<String>,
    JsonBody(wanted): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (registry, pack) =
        (context.router.registry(), candidate(known(&context, &name)?.name, wanted.files)?);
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
    State(context): Node,
    Path(name): Path<String>,
    JsonBody(wanted): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (before, after) = (known(&context, &name)?, candidate(name, wanted.files)?);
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
    State(context): Node,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(wanted): JsonBody<Candidate>,
) -> Result<Response, ApiError> {
    let (name, is_end) = (known(&context, &name)?.name, wanted.files.is_empty());
    let receipt = order(&caller, &headers, wanted.author, wanted.note)
        .shadow(&context.rules, candidate(name.clone(), wanted.files)?)
        .await?;
    ok(
        &json!({ "pack": name, "ruleset": (!is_end).then(|| receipt.ruleset.to_string()), "warnings": receipt.warnings }),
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
    State(context): Node,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(wanted): JsonBody<Rollback>,
) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let before = in_force(&registry, &name)?;
    // Whoever sends a key means to send the request again, and each time would go one version further back.
    if identity(&headers)?.is_some() && wanted.to.is_none() && !headers.contains_key(header::IF_MATCH) {
        let reason =
            "a rollback knows no Idempotency-Key: to repeat it safely, name the ruleset to go back to";
        return Err(ApiError::parameter("to", reason));
    }
    let to = wanted.to.map(|to| parse_ruleset("to", &to));
    let receipt = order(&caller, &headers, wanted.author, wanted.note)
        .roll_back(&context.rules, &before.name, to.transpose()?)
        .await?;
    answer(&context, &before.name, &registry, &receipt)
}

async fn history(State(context): Node, Path(name): Path<String>) -> Result<Response, ApiError> {
    let pack = known(&context, &name)?;
    let lines = system::call(&context.router, Some(0), DeploymentsRead { pack: pack.name.clone() }).await?;
    ok(
        &json!({ "history": lines.iter().map(|line| line.to_json()).collect::<Json>(), "guards": guards_of(&pack) }),
    )
}

impl From<SchemaRejection> for ApiError {
    fn from(refusal: SchemaRejection) -> ApiError {
        let text = refusal.to_string();
        match refusal {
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
