//! Handlers for `/api/v1/packs`: read, validate, compare, shadow, deploy and roll back rule packs.
//!
//! With an `If-Match` header, a change succeeds only if the active ruleset matches the header.

use crate::{
    AppState, HttpContext,
    arguments::{Author, DurationArg, Json, JsonBody, author_of},
    drafts,
    error::{ApiError, Result},
    procedures::identity,
    versions::{self, VersionReference},
};
use axum::{
    extract::{Extension, Path, State},
    http::{HeaderMap, StatusCode, header},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes},
};
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        models,
        request::{Lane, run_blocking},
        system,
    },
    security::Caller,
};
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_rules::{
    Diagnostic,
    compile::costs,
    deploy::{
        deployments::{
            DeploymentEntry, DeploymentKind, DeploymentProgress, DeploymentTerms, DeploymentsRead,
            common_base,
        },
        diff::Difference,
    },
    model::{Guard, Ruleset, iso},
    runtime::guards::{self, ByRule, GuardRequest},
};
use tollgate_schema::catalog::PackDef;
use tollgate_services::rules::{
    conflict::WorkingCopy,
    deployment::{DeployRequest, Receipt, active_pack, active_ruleset, version},
    pending,
};
use utoipa::ToSchema;

/// File contents by file name.
pub type Files = BTreeMap<String, String>;

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_packs, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(get_pack_version, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(
            pull_pack,
            Read(Decisions),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent
        ),
        route!(deploy_pack, Change(Rules), Leader, Retry, reads_rows = false),
        route!(check, Read(Rules), Leader, Retry, reads_rows = false, idempotency = Idempotency::Inherent),
        route!(
            diff_pack,
            Read(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent
        ),
        route!(shadow_pack, Change(Rules), Leader, Retry, reads_rows = false),
        route!(
            roll_back_pack,
            Change(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Handled
        ),
        route!(get_pending_deployment, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(cancel_pending_deployment, Change(Rules), Leader, Retry, reads_rows = false),
        route!(get_pack_history, Read(Decisions), Leader, Retry, reads_rows = false),
    ]
}

/// Returns the active version of a pack.
pub(crate) fn deployed_pack(context: &HttpContext, name: &str) -> Result<PackDef> {
    Ok(active_pack(&context.router.registry(), name)?.clone())
}

/// Like [`deployed_pack`], but returns a pack without files if its first deployment awaits approval.
pub(crate) async fn deployed_or_proposed(context: &HttpContext, name: &str) -> Result<PackDef> {
    let deployed = deployed_pack(context, name);
    if deployed.is_err() && tollgate_rules::is_name(name) {
        let history = system::call(&context.router, Some(0), DeploymentsRead { pack: name.into() }).await?;
        if history.last().is_some_and(|last| last.kind == DeploymentKind::Proposal) {
            return Ok(PackDef { name: name.into(), files: Vec::new() });
        }
    }

    deployed
}

/// Returns the files of a pack without its attachments.
pub(crate) fn files_of(pack: &PackDef) -> Files {
    pack.files.iter().filter(|(name, _)| !tollgate_rules::is_attachment(name)).cloned().collect()
}

/// Builds a pack from uploaded files, rejecting reserved file names.
pub(crate) fn candidate(name: String, files: Files) -> Result<PackDef> {
    if let Some(file) = files.keys().find(|file| tollgate_rules::is_attachment(file)) {
        return Err(ApiError::parameter(
            "files",
            format!("invalid file name {file}: the prefix @ is reserved"),
        ));
    }
    Ok(PackDef { name, files: files.into_iter().collect() })
}

/// The active rule packs.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct PackList {
    pub packs: Vec<ActivePack>,
    /// Whether rule changes require approval by a second user.
    pub four_eyes: bool,
}

/// The active version of a pack.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ActivePack {
    pub pack: String,
    /// The version, as 16 hexadecimal digits.
    pub ruleset: String,
    /// The version number, starting at 1.
    pub version: Option<u32>,
    /// The version that runs in shadow mode.
    pub shadow: Option<String>,
    pub guards: Vec<RuleGuard>,
    /// The policy names.
    pub policies: Vec<String>,
    /// The file contents by name.
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
}

/// List active rule packs
#[utoipa::path(
    get,
    path = "/api/v1/packs",
    tag = "packs",
    responses((status = 200, description = "The active packs.", body = PackList)),
)]
async fn list_packs(State(context): AppState) -> Result<Json<PackList>> {
    let registry = context.router.registry();
    let mut packs = Vec::new();
    for pack in &registry.catalog().packs {
        let ruleset = active_ruleset(&registry, pack);
        let version = versions::read(&context, &pack.name).await?.number(ruleset);
        let policies = registry.policies().of_pack(&pack.name);

        packs.push(ActivePack {
            pack: pack.name.clone(),
            ruleset: ruleset.to_string(),
            version,
            shadow: tollgate_rules::compile::shadow::pack_of(pack)
                .map(|shadow| tollgate_rules::ruleset(&shadow).to_string()),
            guards: guards_of(pack),
            policies: policies.map(|policy| policy.id.name.clone()).collect(),
            files: files_of(pack),
        });
    }

    Ok(Json(PackList { packs, four_eyes: context.rules.change_control.requires_four_eyes() }))
}

fn parse_ruleset(parameter: &str, text: &str) -> Result<Ruleset> {
    let reason = || format!("invalid ruleset '{text}'; expected 16 hexadecimal digits");
    Ruleset::parse(text).ok_or_else(|| ApiError::parameter(parameter, reason()))
}

/// An active, earlier, shadow or proposed version of a pack.
#[derive(Serialize, ToSchema)]
struct PackVersion {
    pack: String,
    ruleset: String,
    /// The version number, or null if the ruleset has never been active.
    version: Option<u32>,
    /// The file contents by name.
    #[schema(value_type = BTreeMap<String, String>)]
    files: Files,
}

/// Get the files of a pack version
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/rulesets/{ruleset}",
    tag = "packs",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("ruleset" = String, Path, description = "A version number, or a ruleset of 16 hexadecimal digits."),
    ),
    responses((status = 200, description = "The files.", body = PackVersion)),
)]
async fn get_pack_version(
    State(context): AppState,
    Path((name, ruleset)): Path<(String, String)>,
) -> Result<Json<PackVersion>> {
    let pack = deployed_or_proposed(&context, &name).await?;
    let ruleset = VersionReference::Text(ruleset).resolve(&context, &pack.name, "ruleset").await?;
    let files = files_of(&version(&context.rules, &pack, ruleset).await?);
    let version = versions::read(&context, &pack.name).await?.number(ruleset);
    Ok(Json(PackVersion { pack: pack.name, ruleset: ruleset.to_string(), version, files }))
}

/// Returns the given version of an active pack, which defaults to the active one.
async fn select_version(
    context: &HttpContext,
    active: &PackDef,
    parameter: &str,
    wanted: Option<VersionReference>,
) -> Result<PackDef> {
    let Some(wanted) = wanted else { return Ok(active.clone()) };
    Ok(version(&context.rules, active, wanted.resolve(context, &active.name, parameter).await?).await?)
}

fn parse_bases(bases: &[String]) -> Result<Vec<Ruleset>> {
    let recent = &bases[bases.len().saturating_sub(limits::PACK_BASES_MAX)..];
    recent.iter().map(|base| parse_ruleset("bases", base)).collect()
}

/// The origin of a local copy of a pack.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PullRequest {
    /// The versions that the copy has been based on, oldest first.
    #[serde(default)]
    pub bases: Vec<String>,
    pub ruleset: Option<VersionReference>,
}

/// The active version of a pack, and the base for merging it into a local copy.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct PullResult {
    pub pack: String,
    /// The requested version, which defaults to the active one.
    pub ruleset: String,
    /// The version number, or null if the ruleset has never been active.
    pub version: Option<u32>,
    /// The file contents by name.
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// The files of the last of `bases` that has been active on this server. Empty if there is none.
    #[schema(value_type = BTreeMap<String, String>)]
    pub base_files: Files,
}

/// Get the deployed files and the base of a local copy
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/pull",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = PullRequest,
    responses((status = 200, description = "The files of both versions.", body = PullResult)),
)]
async fn pull_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<PullRequest>,
) -> Result<Json<PullResult>> {
    let pack = deployed_pack(&context, &name)?.name;
    let history = system::call(&context.router, Some(0), DeploymentsRead { pack }).await?;

    let registry = context.router.registry();
    let pack = active_pack(&registry, &name)?;
    let ruleset = active_ruleset(&registry, pack);
    let base_files = match common_base(&history, ruleset, &parse_bases(&request.bases)?) {
        Some(base) => version(&context.rules, pack, base).await?.files.into_iter().collect(),
        None => Files::new(),
    };

    let pulled = select_version(&context, pack, "ruleset", request.ruleset).await?;
    let (ruleset, files) = analyze(move || (tollgate_rules::ruleset(&pulled), files_of(&pulled))).await?;
    let version = versions::read(&context, &pack.name).await?.number(ruleset);

    Ok(Json(PullResult { pack: pack.name.clone(), ruleset: ruleset.to_string(), version, files, base_files }))
}

/// A guard, which demotes a rule that declines far more events than its backtest predicted.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RuleGuard {
    pub policy: String,
    pub rule: String,
    /// The predicted percentage of decisions that the rule declines.
    pub expected_percent: f64,
    /// The end of the guard period.
    pub guarded_until: String,
    /// Whether the rule was demoted, so that it no longer affects decisions.
    pub demoted: bool,
}

fn guards_of(pack: &PackDef) -> Vec<RuleGuard> {
    let policy_guards = |(policy, rules): (String, BTreeMap<String, Guard>)| {
        rules.into_iter().map(move |(rule, guard)| RuleGuard {
            policy: policy.clone(),
            rule,
            expected_percent: f64::from(guard.per_million) / 10_000.0,
            guarded_until: iso(guard.until_us),
            demoted: guard.is_demoted,
        })
    };

    guards::from_pack(pack).into_iter().flat_map(policy_guards).collect()
}

async fn deploy_request(
    (context, pack): (&HttpContext, &str),
    caller: &Caller,
    headers: &HeaderMap,
    author: Option<Author>,
    note: Option<String>,
) -> Result<DeployRequest> {
    let expected_ruleset =
        headers.get(header::IF_MATCH).map(|expected| expected.to_str().unwrap_or_default());
    let mut expected_ruleset = expected_ruleset.map(|expected| expected.trim_matches('"').to_string());
    if let Some(number) = expected_ruleset.clone().and_then(|text| VersionReference::Text(text).number())
        && let Some(ruleset) = versions::read(context, pack).await?.ruleset(number)
    {
        expected_ruleset = Some(ruleset.to_string());
    }

    Ok(DeployRequest {
        caller: Some(caller.clone()),
        author: author_of(caller, author),
        note,
        expected_ruleset,
        ..DeployRequest::default()
    })
}

/// The result of a deployment or rollback.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct DeployResult {
    pub pack: String,
    /// The version that was activated or proposed.
    pub ruleset: String,
    /// The version number, or null if the ruleset has never been active.
    pub version: Option<u32>,
    /// The version that was active before the request, or null for a new pack.
    pub before: Option<String>,
    /// Whether the change awaits approval by a second user.
    pub proposal: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<DeploymentProgress>,
    pub guards: Vec<RuleGuard>,
    pub warnings: Vec<String>,
}

async fn deploy_response(
    context: &HttpContext,
    name: &str,
    before: &Registry,
    receipt: Receipt,
) -> (StatusCode, Json<DeployResult>) {
    // The change has committed, so later failures must not fail the request.
    let _ = drafts::remove_deployed(context, name).await;
    let versions = versions::read(context, name).await.ok();
    let body = DeployResult {
        pack: name.to_string(),
        ruleset: receipt.ruleset.to_string(),
        version: versions.and_then(|versions| versions.number(receipt.ruleset)),
        before: active_pack(before, name).ok().map(|pack| active_ruleset(before, pack).to_string()),
        proposal: receipt.is_proposal,
        pending: receipt.pending,
        guards: active_pack(&context.router.registry(), name).map(guards_of).unwrap_or_default(),
        warnings: receipt.warnings,
    };

    (if body.proposal || body.pending.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK }, Json(body))
}

/// A pack to deploy.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PackDeployment {
    /// The file contents by name.
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
    /// A note for the deployment history.
    pub note: Option<String>,
    pub guard: Option<GuardSettings>,
    /// Whether to reinstate demoted rules.
    #[serde(default)]
    pub reinstate: bool,
    /// The versions that the files have been based on, oldest first. If present, the deployment fails if it
    /// would overwrite changes made since then.
    pub bases: Option<Vec<String>>,
    /// Whether to deploy despite such a conflict.
    #[serde(default)]
    pub force: bool,
    /// Whether to deploy without running the pack's test cases.
    #[serde(default)]
    pub skip_tests: bool,
    /// Whether to deploy even if that deletes or orphans stored data, as a shorter TTL does.
    #[serde(default)]
    pub allow_breaking_changes: bool,
}

/// The guards to place on new and changed rules.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuardSettings {
    /// The guard period, such as `1d`.
    #[schema(value_type = String)]
    pub lasts: DurationArg,
    /// The expected declines per million decisions by policy and rule, as measured by a backtest.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, u32>>)]
    pub rules: ByRule<u32>,
}

/// Deploy a pack
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}",
    tag = "packs",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("If-Match" = Option<String>, Header, nullable = false, description = "The expected active ruleset."),
    ),
    request_body = PackDeployment,
    responses(
        (status = 200, description = "The pack is active.", body = DeployResult),
        (status = 202, description = "The change awaits approval, or is pending.", body = DeployResult),
    ),
)]
async fn deploy_pack(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<PackDeployment>,
) -> Result<(StatusCode, Json<DeployResult>)> {
    if !tollgate_rules::is_name(&name) {
        let reason = format!("invalid pack name '{name}': {}", tollgate_rules::NAME_RULE);
        return Err(ApiError::parameter("name", reason));
    }
    if request.files.is_empty() {
        return Err(ApiError::parameter("files", "a pack must contain at least one policy file"));
    }
    if request.guard.as_ref().is_some_and(|guard| guard.rules.values().all(BTreeMap::is_empty)) {
        let reason = "the guard has nothing to monitor: it needs a new or changed rule that has history and \
                      can be demoted";
        return Err(ApiError::parameter("guard", reason));
    }

    let before = context.router.registry();
    let name = active_pack(&before, &name).map_or(name, |pack| pack.name.clone());
    let guard = request.guard.map(|guard| GuardRequest { lasts_us: guard.lasts.0, per_million: guard.rules });
    let terms = DeploymentTerms { is_rollback: false, guard, reinstates: request.reinstate };
    let mut deployment = DeployRequest {
        terms,
        ..deploy_request((&context, &name), &caller, &headers, request.author, request.note).await?
    };
    deployment.skips_tests = request.skip_tests;
    deployment.allows_breaking_changes = request.allow_breaking_changes;
    if let Some(bases) = request.bases {
        let bases = parse_bases(&bases)?;
        let author = deployment.author.clone();
        deployment.working_copy = Some(WorkingCopy { bases, force: request.force, author });
    }

    let receipt = deployment.deploy(&context.rules, candidate(name.clone(), request.files)?).await?;
    Ok(deploy_response(&context, &name, &before, receipt).await)
}

/// A version of a pack to validate or run in shadow mode.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PackCandidate {
    /// The file contents by name.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
    /// A note for the deployment history.
    pub note: Option<String>,
}

/// The result of compiling a pack.
#[derive(Serialize, ToSchema)]
pub(crate) struct PackCheck {
    /// The version that the files would have.
    ruleset: String,
    pub(crate) findings: Vec<Diagnostic>,
    /// The reads that the rules perform. Empty if the pack has errors.
    costs: Vec<RuleCost>,
}

/// A group of rules that perform the same reads.
#[derive(Serialize, ToSchema)]
struct RuleCost {
    policy: String,
    rules: Vec<String>,
    /// A description, such as `a scan of 30d of user.payments`.
    reads: String,
}

/// Validate pack files without deploying them
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/check",
    operation_id = "check_pack",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = PackCandidate,
    responses((status = 200, description = "The findings, including any compile errors.", body = PackCheck)),
)]
async fn check(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<PackCandidate>,
) -> Result<Json<PackCheck>> {
    let registry = context.router.registry();
    let pack = candidate(deployed_pack(&context, &name)?.name, request.files)?;
    let _models = models::load(&context.router, &pack).await?;
    Ok(Json(analyze(move || check_files(&registry, &pack).0).await?))
}

/// Compiles a pack. If it has no errors, also returns the registry that deploying it would produce.
pub(crate) fn check_files(registry: &Registry, pack: &PackDef) -> (PackCheck, Option<Registry>) {
    let (after, findings) = match check_pack(registry, pack) {
        Ok((after, warnings)) => (Some(after), warnings),
        Err(findings) => (None, findings),
    };

    let mut costs = Vec::new();
    for policy in after.iter().flat_map(|after| after.policies().of_pack(&pack.name)) {
        costs.extend(costs::rule_costs(policy).into_iter().map(|cost| RuleCost {
            policy: policy.id.name.clone(),
            rules: cost.rules.into_iter().map(String::from).collect(),
            reads: cost.text,
        }));
    }

    (PackCheck { ruleset: tollgate_rules::ruleset(pack).to_string(), findings, costs }, after)
}

/// The differences between two versions of a pack, ignoring formatting and comments.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct PackDiff {
    pub differences: Vec<Difference>,
}

/// Pack files and the version to compare them with, which defaults to the active one.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PackComparison {
    /// The file contents by name.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    pub against: Option<VersionReference>,
}

/// Compare pack files with the deployed version
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/diff",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = PackComparison,
    responses((status = 200, description = "The differences.", body = PackDiff)),
)]
async fn diff_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<PackComparison>,
) -> Result<Json<PackDiff>> {
    let before = deployed_or_proposed(&context, &name).await?;
    let after = candidate(name, request.files)?;
    let before = select_version(&context, &before, "against", request.against).await?;
    let differences = analyze(move || tollgate_rules::deploy::diff::between(&before, &after)).await?;
    Ok(Json(PackDiff { differences }))
}

/// Runs an analysis of a pack on a blocking thread, in one of the user's slots.
pub(crate) async fn analyze<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    Ok(run_blocking(Lane::Compile, work).await?)
}

/// The result of starting or stopping a shadow.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ShadowResult {
    pub pack: String,
    /// The version that runs in shadow mode, or null if the shadow was stopped.
    pub ruleset: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<DeploymentProgress>,
    pub warnings: Vec<String>,
}

/// Run rules in shadow mode alongside the active rules
///
/// A request without files stops the shadow.
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/shadow",
    tag = "packs",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("If-Match" = Option<String>, Header, nullable = false, description = "The expected active ruleset."),
    ),
    request_body = PackCandidate,
    responses(
        (status = 200, description = "The shadow was started or stopped.", body = ShadowResult),
        (status = 202, description = "The shadow waits for its entity copies.", body = ShadowResult),
    ),
)]
async fn shadow_pack(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<PackCandidate>,
) -> Result<(StatusCode, Json<ShadowResult>)> {
    let name = deployed_pack(&context, &name)?.name;
    let stops_shadow = request.files.is_empty();
    let receipt = deploy_request((&context, &name), &caller, &headers, request.author, request.note)
        .await?
        .shadow(&context.rules, candidate(name.clone(), request.files)?)
        .await?;

    let result = ShadowResult {
        pack: name,
        ruleset: (!stops_shadow).then(|| receipt.ruleset.to_string()),
        pending: receipt.pending,
        warnings: receipt.warnings,
    };

    Ok((if result.pending.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK }, Json(result)))
}

/// The target of a rollback.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The version to activate. The default is the previous one.
    pub to: Option<VersionReference>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
    /// A note for the deployment history.
    pub note: Option<String>,
}

/// Roll back to an earlier version
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/rollback",
    tag = "packs",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("If-Match" = Option<String>, Header, nullable = false, description = "The expected active ruleset."),
    ),
    request_body = RollbackRequest,
    responses(
        (status = 200, description = "The earlier version is active.", body = DeployResult),
        (status = 202, description = "The change awaits approval, or is pending.", body = DeployResult),
    ),
)]
async fn roll_back_pack(
    State(context): AppState,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<RollbackRequest>,
) -> Result<(StatusCode, Json<DeployResult>)> {
    let registry = context.router.registry();
    let before = active_pack(&registry, &name)?;

    // A client that sends an idempotency key expects retries to be safe. Without a target ruleset or
    // `If-Match`, each retry would roll back one more version.
    if identity(&headers)?.is_some() && request.to.is_none() && !headers.contains_key(header::IF_MATCH) {
        let reason =
            "rollback does not support Idempotency-Key; specify the target ruleset to make retries safe";
        return Err(ApiError::parameter("to", reason));
    }

    let to = match request.to {
        Some(to) => Some(to.resolve(&context, &before.name, "to").await?),
        None => None,
    };
    let receipt = deploy_request((&context, &before.name), &caller, &headers, request.author, request.note)
        .await?
        .roll_back(&context.rules, &before.name, to)
        .await?;

    Ok(deploy_response(&context, &before.name, &registry, receipt).await)
}

/// A pack's deployment history and current guards.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct PackHistory {
    /// The latest entries, oldest first.
    pub history: Vec<DeploymentEntry>,
    pub guards: Vec<RuleGuard>,
}

/// Get the deployment history
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/history",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    responses((status = 200, description = "The history.", body = PackHistory)),
)]
async fn get_pack_history(State(context): AppState, Path(name): Path<String>) -> Result<Json<PackHistory>> {
    let pack = deployed_or_proposed(&context, &name).await?;
    let lines = system::call(&context.router, Some(0), DeploymentsRead { pack: pack.name.clone() }).await?;
    let versions = versions::read(&context, &pack.name).await?;

    Ok(Json(PackHistory {
        history: lines.iter().map(|line| line.describe(&versions)).collect(),
        guards: guards_of(&pack),
    }))
}

/// A pack's pending or failed deployment, which is null if it has none.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct PendingResult {
    pub pending: Option<DeploymentProgress>,
}

/// Get the progress of a pending deployment
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/pending",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    responses((status = 200, description = "The deployment, if any.", body = PendingResult)),
)]
async fn get_pending_deployment(
    State(context): AppState,
    Path(name): Path<String>,
) -> Result<Json<PendingResult>> {
    Ok(Json(PendingResult { pending: pending::progress(&context.rules, &name).await? }))
}

/// Cancel a pending deployment
#[utoipa::path(
    delete,
    path = "/api/v1/packs/{pack}/pending",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    responses((status = 200, description = "The canceled deployment, if any.", body = PendingResult)),
)]
async fn cancel_pending_deployment(
    State(context): AppState,
    Path(name): Path<String>,
) -> Result<Json<PendingResult>> {
    Ok(Json(PendingResult { pending: pending::cancel(&context.rules, &name).await? }))
}
