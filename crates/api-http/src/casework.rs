//! Case management endpoints: ledgers, appeals, suppressions, labels, reviews and linked entities.

use crate::{
    HttpContext,
    arguments::{Author, DurationArg, JsonBody, QueryParams, TimestampArg, author_of, ok},
    decisions::masked_for,
    error::ApiError,
    procedures,
};
use axum::{
    Router,
    extract::{Extension, Path, State},
    http::HeaderMap,
    response::Response,
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::{collections::BTreeSet, num::NonZeroU32, sync::Arc};
use tollgate_node::{calls::system, security::Caller};
use tollgate_procedures::system_call::SystemCall;
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy, PolicyName,
    casework::{
        links::LinksFind,
        masking,
        reviews::{self, ReviewWork, ReviewsList},
    },
    model::ReviewState,
    runtime::{
        labels::{AMBIGUOUS, EventLabel, Label},
        ledgers::{EntryState, Holding, LedgerAppeals, LedgerDispute, LedgerGive, LedgerStatement},
        suppression::{Suppress, SuppressionsList},
    },
};

/// Maximum number of labels per transaction. The transaction blocks all partitions, so it must be short.
const LABEL_BATCH_SIZE: usize = 200;

type AppState = State<Arc<HttpContext>>;
type CurrentCaller = Extension<Caller>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    let dispute_route =
        |state| post(move |node, caller, holding, body| dispute(node, caller, holding, body, state));
    Router::new()
        .route("/api/v1/casework", get(overview))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}", get(appeals))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}", get(statement))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/give", post(add_entry))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/appeal", dispute_route(EntryState::Appealed))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/uphold", dispute_route(EntryState::Upheld))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/revoke", dispute_route(EntryState::Revoked))
        .route("/api/v1/packs/{pack}/policies/{policy}/suppress", post(suppress))
        .route("/api/v1/packs/{pack}/policies/{policy}/suppressions", get(suppressions))
        .route("/api/v1/packs/{pack}/policies/{policy}/labels", post(label))
        .route("/api/v1/packs/{pack}/policies/{policy}/reviews", get(reviews).post(review))
        .route("/api/v1/packs/{pack}/policies/{policy}/links", get(links))
}

async fn overview(State(context): AppState) -> Result<Response, ApiError> {
    let casework = reviews::casework_summary(context.router.registry().policies());
    ok(&casework)
}

async fn run_call(
    State(context): AppState,
    call: impl SystemCall<Answer = Json>,
) -> Result<Response, ApiError> {
    ok(&system::call(&context.router, None, call).await?)
}

async fn run_review_call(
    State(context): AppState,
    caller: &Caller,
    call: impl SystemCall<Answer = Json>,
) -> Result<Response, ApiError> {
    let reviews = system::call(&context.router, None, call).await?;
    ok(&masked_for(&context, &context.router.registry(), caller, reviews, "reviews").await?)
}

async fn run_ledger_call(
    State(context): AppState,
    caller: &Caller,
    pack: &str,
    call: impl SystemCall<Answer = Json>,
) -> Result<Response, ApiError> {
    let entries = system::call(&context.router, None, call).await?;
    let writes = |policy: &Policy| policy.id.pack.eq_ignore_ascii_case(pack);
    let mask = |response: &mut Json| {
        masking::mask_entries(context.router.registry().mask_context(), writes, response)
    };
    ok(&caller.mask_response(mask, entries, "ledger entry reasons"))
}

async fn run_holding_call<C: SystemCall<Answer = Json>>(
    node: AppState,
    caller: &Caller,
    holding: Holding,
    call: impl FnOnce(Holding) -> C,
) -> Result<Response, ApiError> {
    let (pack, ledger) = (holding.pack.clone(), &holding.ledger);
    if masking::has_personal_holders(node.router.registry().mask_context(), &pack, ledger) {
        require_personal(caller, "look up", &format!("a holder of {pack}.{ledger}"))?;
    }
    run_ledger_call(node, caller, &pack, call(holding)).await
}

/// Requires the PERSONAL permission and audits the access. Lookups by key need it too, because a caller could
/// otherwise discover keys by enumeration.
fn require_personal(caller: &Caller, verb: &str, keys: &str) -> Result<(), ApiError> {
    caller.require(Permission::Personal, format_args!("{verb} {keys} (personal data)"))?;
    caller.audit_personal_read(keys);
    Ok(())
}

/// Requires the PERSONAL permission if the pack has personal keys. Callers without it are rejected instead of
/// getting masked results, because a list of masked keys is useless.
fn authorize_key_listing(context: &HttpContext, caller: &Caller, pack: &str) -> Result<(), ApiError> {
    let registry = context.router.registry();
    let mut policies = registry.policies().iter().filter(|policy| policy.id.pack.eq_ignore_ascii_case(pack));
    if policies.any(|policy| masking::has_personal_keys(policy, registry.catalog())) {
        require_personal(caller, "list", &format!("keys of {pack}"))?;
    }
    Ok(())
}

async fn appeals(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path((pack, ledger)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    authorize_key_listing(&node, &caller, &pack)?;
    run_ledger_call(node, &caller, &pack, LedgerAppeals { pack: pack.clone(), ledger }).await
}

async fn statement(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
) -> Result<Response, ApiError> {
    run_holding_call(node, &caller, holding, |holding| LedgerStatement { holding }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    points: Option<NonZeroU32>,
    lasts: Option<DurationArg>,
    reason: Option<String>,
    author: Option<Author>,
}

async fn add_entry(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
    headers: HeaderMap,
    JsonBody(entry): JsonBody<Entry>,
) -> Result<Response, ApiError> {
    let idempotency_key = procedures::identity(&headers)?.map(|key| key.escape_ascii().to_string());
    let (points, duration_us) = (entry.points.map_or(1, u32::from), entry.lasts.map(|lasts| lasts.0));
    let (reason, author) = (entry.reason, author_of(&caller, entry.author));
    let call =
        |holding| LedgerGive { holding, points, lasts_us: duration_us, reason, author, idempotency_key };
    run_holding_call(node, &caller, holding, call).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Dispute {
    entry: Option<String>,
    reason: Option<String>,
    author: Option<Author>,
}

async fn dispute(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
    JsonBody(dispute): JsonBody<Dispute>,
    state: EntryState,
) -> Result<Response, ApiError> {
    let Dispute { entry, reason, author } = dispute;
    let call = |holding| LedgerDispute { holding, entry, state, reason, author: author_of(&caller, author) };
    run_holding_call(node, &caller, holding, call).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Suppression {
    holder: String,
    #[serde(default)]
    rules: Vec<String>,
    lasts: DurationArg,
    reason: Option<String>,
    author: Option<Author>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HolderFilter {
    holder: Option<String>,
}

async fn suppressions(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(HolderFilter { holder }): QueryParams<HolderFilter>,
) -> Result<Response, ApiError> {
    authorize_key_listing(&node, &caller, &policy.pack)?;
    run_call(node, SuppressionsList { policy, holder }).await
}

async fn suppress(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(request): JsonBody<Suppression>,
) -> Result<Response, ApiError> {
    let Suppression { holder, mut rules, lasts: DurationArg(duration_us), reason, author } = request;
    let registry = node.router.registry();
    if let Ok(deployed) = registry.policies().find(&policy)
        && deployed
            .sources
            .entities
            .first()
            .is_some_and(|it| masking::is_personal_key(deployed, registry.catalog(), &it.name))
    {
        require_personal(&caller, "look up", &format!("a holder of {}", deployed.id.full_name))?;
    }
    rules.sort_unstable();
    rules.dedup();
    run_call(
        node,
        Suppress { policy, holder, rules, lasts_us: duration_us, reason, author: author_of(&caller, author) },
    )
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Labels {
    column: Option<String>,
    /// Pairs of event ID and label.
    labels: Vec<(String, Option<String>)>,
}

async fn label(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(request): JsonBody<Labels>,
) -> Result<Response, ApiError> {
    let (mut unknown, mut ambiguous) = (Vec::new(), Vec::new());
    for labels in request.labels.chunks(LABEL_BATCH_SIZE) {
        caller.check_revoked()?;
        let labels = labels.iter().cloned().map(|(id, label)| EventLabel { id, label }).collect();
        let call = Label { policy: policy.clone(), column: request.column.clone(), labels };
        let report = system::call(&context.router, None, call).await?;
        unknown.extend(report.unknown);
        ambiguous.extend(report.ambiguous);
        // A call that writes nothing does not wait for the WAL, so yield to let other connections run.
        tokio::task::yield_now().await;
    }
    let registry = context.router.registry();
    let policy = registry.policies().find(&policy).ok().filter(|_| request.column.is_none());
    let labels: BTreeSet<&str> = request.labels.iter().filter_map(|(_, label)| label.as_deref()).collect();
    let label_warnings = labels.iter().filter_map(|label| policy?.event.label_warning(label));
    let warnings: Json =
        label_warnings.chain(ambiguous.iter().map(|id| format!("{id}: {AMBIGUOUS}"))).collect();
    let labeled = request.labels.len() - unknown.len() - ambiguous.len();
    ok(&json!({ "labelled": labeled, "unknown": unknown, "ambiguous": ambiguous, "warnings": warnings }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    state: Option<ReviewState>,
    after: Option<TimestampArg>,
}

async fn reviews(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(page): QueryParams<Page>,
) -> Result<Response, ApiError> {
    let (state, after_us) = (page.state.unwrap_or(ReviewState::Open), page.after.map_or(0, |after| after.0));
    run_review_call(node, &caller, ReviewsList { policy, state, after_us }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Review {
    id: Option<String>,
    state: ReviewState,
    reviewer: Option<Author>,
    verdict: Option<String>,
    note: Option<String>,
}

async fn review(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(review): JsonBody<Review>,
) -> Result<Response, ApiError> {
    let Review { id, state, reviewer, verdict, note } = review;
    let reviewer = author_of(&caller, reviewer).ok_or_else(|| {
        ApiError::malformed("missing reviewer; set `reviewer` in the request body, or pass --author NAME")
    })?;
    run_review_call(node, &caller, ReviewWork { policy, id, state, reviewer, verdict, note }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Links {
    entity: String,
    key: String,
    via: String,
    depth: Option<u16>,
}

async fn links(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(request): QueryParams<Links>,
) -> Result<Response, ApiError> {
    authorize_key_listing(&node, &caller, &policy.pack)?;
    let Links { entity, key, via, depth } = request;
    run_call(node, LinksFind { policy, entity, key, via, depth: depth.unwrap_or(2) }).await
}
