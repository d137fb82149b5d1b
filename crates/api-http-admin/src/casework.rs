//! Case management endpoints: ledgers, appeals, suppressions, labels, reviews and linked entities.

use crate::{
    AppState, HttpContext,
    arguments::{Author, DurationArg, Json, JsonBody, QueryParams, TimestampArg, author_of},
    entities::links::{LinkFilter, search},
    error::{ApiError, Result},
    masking::{masked_entries, masked_for},
    procedures,
};
use axum::{
    extract::{Extension, Path, State},
    http::{HeaderMap, StatusCode},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, num::NonZeroU32};
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes, Subject},
};
use tollgate_casework::{
    links::EntityLinks,
    overview::CaseworkOverview,
    responses::ReviewPage,
    reviews::{ReviewWork, ReviewsList},
};
use tollgate_node::{
    calls::{
        admission::WhenBusy,
        single::{KeyScope, SingleCall},
        system,
    },
    security::Caller,
};
use tollgate_procedures::system_call::{Message, SystemCall};
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy, PolicyName, masking,
    model::ReviewState,
    runtime::{
        labels::{AMBIGUOUS, EventLabel, Label, LabelValue},
        ledgers::{
            EntryKey, EntryState, HolderStatement, Holding, LedgerAddPoints, LedgerAppeals, LedgerDispute,
            LedgerStatement, PendingAppeals,
        },
        lists::EntryText,
        suppression::{Suppress, SuppressionList, SuppressionReceipt, SuppressionsList},
    },
};
use utoipa::{IntoParams, ToSchema};

/// Maximum number of labels per transaction. The transaction blocks all partitions, so it must be short.
const LABEL_BATCH_SIZE: usize = 200;

type CurrentCaller = Extension<Caller>;

pub(crate) fn routes() -> Routes {
    vec![
        route!(get_casework_overview, Read(Decisions), Leader, Retry),
        route!(list_appeals, Read(Review), Leader, Retry),
        route!(get_ledger_statement, Read(Decisions), Leader, Retry, subject = Subject::Entity),
        route!(
            add_ledger_entry,
            Change(Review),
            Leader,
            Retry,
            subject = Subject::Entity,
            idempotency = Idempotency::Handled
        ),
        route!(appeal_ledger_entries, Change(Review), Leader, Retry, subject = Subject::Entity),
        route!(uphold_ledger_entries, Change(Review), Leader, Retry, subject = Subject::Entity),
        route!(revoke_ledger_entries, Change(Review), Leader, Retry, subject = Subject::Entity),
        route!(list_suppressions, Read(Review), Leader, Retry),
        route!(suppress_rules, Change(Review), Leader, Retry),
        route!(label_events, Change(Review), Leader, Retry),
        route!(list_reviews, Read(Review), Leader, Retry),
        route!(update_review, Change(Review), Leader, Retry),
        route!(find_links, Read(Review), Leader, Retry),
    ]
}

/// Get the policies, review queues, ledgers and lists that packs declare
#[utoipa::path(
    get,
    path = "/api/v1/casework",
    tag = "casework",
    responses((status = 200, description = "The declarations.", body = CaseworkOverview)),
)]
async fn get_casework_overview(State(context): AppState) -> Result<Json<CaseworkOverview>> {
    Ok(Json(CaseworkOverview::collect(context.router.registry().mask_context())))
}

async fn run_call<C: SystemCall>(State(context): AppState, call: C) -> Result<Json<C::Answer>> {
    Ok(Json(system::call(&context.router, None, call).await?))
}

async fn run_review_call(
    State(context): AppState,
    caller: &Caller,
    call: impl SystemCall<Answer = ReviewPage>,
) -> Result<Json<ReviewPage>> {
    let reviews = system::call(&context.router, None, call).await?;
    masked_for(&context, &context.router.registry(), caller, reviews, "reviews").await.map(Json)
}

async fn run_ledger_call<T: Serialize + DeserializeOwned>(
    State(context): AppState,
    caller: &Caller,
    pack: &str,
    call: impl SystemCall<Answer = T>,
) -> Result<Json<T>> {
    let entries = system::call(&context.router, None, call).await?;
    let writes = |policy: &Policy| policy.id.pack.eq_ignore_ascii_case(pack);
    masked_entries(&context, caller, writes, entries, "ledger entry reasons").map(Json)
}

async fn run_holding_call<C: SystemCall<Answer = HolderStatement>>(
    node: AppState,
    caller: &Caller,
    holding: Holding,
    call: impl FnOnce(Holding) -> C,
) -> Result<Json<HolderStatement>> {
    authorize_holder(&node.0, caller, &holding)?;

    let pack = holding.pack.clone();
    run_ledger_call(node, caller, &pack, call(holding)).await
}

fn authorize_holder(context: &HttpContext, caller: &Caller, holding: &Holding) -> Result<()> {
    let Holding { pack, ledger, .. } = holding;
    if masking::has_personal_holders(context.router.registry().mask_context(), pack, ledger) {
        require_personal(caller, "look up", &format!("a holder of {pack}.{ledger}"))?;
    }

    Ok(())
}

/// Requires the PERSONAL permission. Lookups by key need it too, because a caller could otherwise discover
/// keys by enumeration.
pub(crate) fn require_personal(caller: &Caller, verb: &str, keys: &str) -> Result<()> {
    Ok(caller.require(Permission::Personal, format_args!("{verb} {keys} (personal data)"))?)
}

/// Requires the PERSONAL permission if the pack has personal keys. Callers without it are rejected instead of
/// getting masked results, because a list of masked keys is useless.
fn authorize_key_listing(context: &HttpContext, caller: &Caller, pack: &str) -> Result<()> {
    let registry = context.router.registry();
    let mut policies = registry.policies().iter().filter(|policy| policy.id.pack.eq_ignore_ascii_case(pack));
    if policies.any(|policy| masking::has_personal_keys(policy, registry.catalog())) {
        require_personal(caller, "list", &format!("keys of {pack}"))?;
    }

    Ok(())
}

/// Requires the PERSONAL permission if the key of the policy's first entity is personal.
fn authorize_key_lookup(context: &HttpContext, caller: &Caller, policy: &PolicyName) -> Result<()> {
    let registry = context.router.registry();
    if let Ok(deployed) = registry.policies().find(policy)
        && let Some(entity) = deployed.sources.entities.first()
        && masking::is_personal_key(deployed, registry.catalog(), &entity.name)
    {
        require_personal(caller, "look up", &format!("a holder of {}", deployed.id.full_name))?;
    }

    Ok(())
}

/// List pending appeals
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}",
    tag = "casework",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("ledger" = String, Path, description = "The name of the penalty, reward or tag."),
    ),
    responses((status = 200, description = "The appealed entries.", body = PendingAppeals)),
)]
async fn list_appeals(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path((pack, ledger)): Path<(String, String)>,
) -> Result<Json<PendingAppeals>> {
    authorize_key_listing(&node, &caller, &pack)?;
    run_ledger_call(node, &caller, &pack, LedgerAppeals { pack: pack.clone(), ledger }).await
}

/// Get a balance and its ledger entries
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}",
    tag = "casework",
    params(Holding),
    responses((status = 200, description = "The statement.", body = HolderStatement)),
)]
async fn get_ledger_statement(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
) -> Result<Json<HolderStatement>> {
    run_holding_call(node, &caller, holding, |holding| LedgerStatement { holding }).await
}

/// A manual ledger entry.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLedgerEntry {
    /// The points to add. The default is 1.
    #[schema(value_type = Option<u32>, minimum = 1)]
    pub points: Option<NonZeroU32>,
    /// The entry's lifetime, such as `7d`. The default is the ledger's.
    #[schema(value_type = Option<String>)]
    pub lasts: Option<DurationArg>,
    /// In a cell, the holder's value of the cell key. It is required if the holder lies within that key, and
    /// the cell finds none of its events.
    #[schema(value_type = Option<String>)]
    pub within: Option<EntryText>,
    pub reason: Option<String>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
}

/// Add points or a tag
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/give",
    tag = "casework",
    params(
        Holding,
        ("Idempotency-Key" = Option<String>, Header, nullable = false, description = "Makes retries safe."),
    ),
    request_body = NewLedgerEntry,
    responses((status = 200, description = "The updated statement.", body = HolderStatement)),
)]
async fn add_ledger_entry(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
    headers: HeaderMap,
    JsonBody(entry): JsonBody<NewLedgerEntry>,
) -> Result<Json<HolderStatement>> {
    let context = &node.0;
    authorize_holder(context, &caller, &holding)?;

    let text = procedures::identity(&headers)?.map(|key| key.escape_ascii().to_string());
    let is_upgrading = context.cluster.as_ref().is_some_and(|cluster| cluster.unfinished_upgrade().is_some());
    let call = LedgerAddPoints {
        holding: holding.clone(),
        within: entry.within.map(|key| key.0),
        points: entry.points.map_or(1, u32::from),
        lasts_us: entry.lasts.map(|lasts| lasts.0),
        reason: entry.reason,
        author: author_of(&caller, entry.author),
        idempotency_key: text.map(|text| EntryKey { text, is_stored: is_upgrading }),
    };

    let pack = holding.pack.clone();
    if let Some(key) = call.idempotency_key.as_ref().filter(|key| !key.is_stored) {
        give_once(context, &call, &key.text).await?;
        return run_ledger_call(node, &caller, &pack, LedgerStatement { holding }).await;
    }

    run_ledger_call(node, &caller, &pack, call).await
}

/// Adds an entry, unless its idempotency key was already used for the same holder and ledger.
async fn give_once(context: &HttpContext, call: &LedgerAddPoints, key: &str) -> Result<()> {
    let Holding { pack, ledger, holder } = &call.holding;
    let identity = serde_json::json!([pack, ledger, holder, key]).to_string();
    let mut parameters = Vec::new();
    call.write(&mut parameters);

    let router = &context.router;
    let procedure = router.admit_id(router.system_procedure(LedgerAddPoints::NAME))?;
    let identity = Some((identity.as_bytes(), KeyScope::Procedure));
    let call = SingleCall { procedure, parameters, destination: None, identity };

    let pending = call.submit(router, &context.latency, WhenBusy::Proceed).await?;
    match pending.reply().await.map_err(ApiError::from) {
        // This route reports a reused key as a conflict.
        Err(error) if error.code == "idempotency_key_reused" => {
            Err(ApiError::new(StatusCode::CONFLICT, "aborted", error.message))
        }
        outcome => outcome.map(drop),
    }
}

/// The ledger entries to appeal, uphold or revoke.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerDisputeRequest {
    /// The entry ID. The default is all active or appealed entries.
    pub entry: Option<String>,
    /// In a cell, the holder's value of the cell key. It is required if the holder lies within that key, and
    /// the cell finds none of its events.
    #[schema(value_type = Option<String>)]
    pub within: Option<EntryText>,
    pub reason: Option<String>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
}

/// Appeal ledger entries
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/appeal",
    tag = "casework",
    params(Holding),
    request_body = LedgerDisputeRequest,
    responses((status = 200, description = "The updated statement.", body = HolderStatement)),
)]
async fn appeal_ledger_entries(
    node: AppState,
    caller: CurrentCaller,
    holding: Path<Holding>,
    body: JsonBody<LedgerDisputeRequest>,
) -> Result<Json<HolderStatement>> {
    dispute(node, caller, holding, body, EntryState::Appealed).await
}

/// Reject an appeal
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/uphold",
    tag = "casework",
    params(Holding),
    request_body = LedgerDisputeRequest,
    responses((status = 200, description = "The updated statement.", body = HolderStatement)),
)]
async fn uphold_ledger_entries(
    node: AppState,
    caller: CurrentCaller,
    holding: Path<Holding>,
    body: JsonBody<LedgerDisputeRequest>,
) -> Result<Json<HolderStatement>> {
    dispute(node, caller, holding, body, EntryState::Upheld).await
}

/// Revoke ledger entries
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/revoke",
    tag = "casework",
    params(Holding),
    request_body = LedgerDisputeRequest,
    responses((status = 200, description = "The updated statement.", body = HolderStatement)),
)]
async fn revoke_ledger_entries(
    node: AppState,
    caller: CurrentCaller,
    holding: Path<Holding>,
    body: JsonBody<LedgerDisputeRequest>,
) -> Result<Json<HolderStatement>> {
    dispute(node, caller, holding, body, EntryState::Revoked).await
}

async fn dispute(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(holding): Path<Holding>,
    JsonBody(dispute): JsonBody<LedgerDisputeRequest>,
    state: EntryState,
) -> Result<Json<HolderStatement>> {
    let LedgerDisputeRequest { entry, within, reason, author } = dispute;
    let within = within.map(|key| key.0);
    let call =
        |holding| LedgerDispute { holding, within, entry, state, reason, author: author_of(&caller, author) };
    run_holding_call(node, &caller, holding, call).await
}

/// The suppressions that replace a holder's current ones.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuppressionRequest {
    /// The key of the policy's first entity.
    pub holder: String,
    /// In a cell, the holder's value of the cell key. It is required if the holder lies within that key, and
    /// the cell finds none of its events.
    #[schema(value_type = Option<String>)]
    pub within: Option<EntryText>,
    /// The rules to suppress. The default is all suppressible rules.
    #[serde(default)]
    pub rules: Vec<String>,
    /// The duration, such as `1h`. Use `0s` to end the holder's suppressions.
    #[schema(value_type = String)]
    pub lasts: DurationArg,
    pub reason: Option<String>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
}

/// The suppressions to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct HolderFilter {
    /// The entity key to filter by.
    holder: Option<String>,
}

/// List rule suppressions
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/policies/{policy}/suppressions",
    tag = "casework",
    params(PolicyName, HolderFilter),
    responses((status = 200, description = "The active suppressions.", body = SuppressionList)),
)]
async fn list_suppressions(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(HolderFilter { holder }): QueryParams<HolderFilter>,
) -> Result<Json<SuppressionList>> {
    authorize_key_listing(&node, &caller, &policy.pack)?;
    run_call(node, SuppressionsList { policy, holder }).await
}

/// Suppress rules for a customer
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/policies/{policy}/suppress",
    tag = "casework",
    params(PolicyName),
    request_body = SuppressionRequest,
    responses((status = 200, description = "The new suppressions.", body = SuppressionReceipt)),
)]
async fn suppress_rules(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(request): JsonBody<SuppressionRequest>,
) -> Result<Json<SuppressionReceipt>> {
    let SuppressionRequest { holder, within, mut rules, lasts: DurationArg(duration_us), reason, author } =
        request;
    authorize_key_lookup(&node, &caller, &policy)?;
    rules.sort_unstable();
    rules.dedup();

    let within = within.map(|key| key.0);
    run_call(
        node,
        Suppress {
            policy,
            holder,
            within,
            rules,
            lasts_us: duration_us,
            reason,
            author: author_of(&caller, author),
        },
    )
    .await
}

/// The actual outcomes of past events.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelRequest {
    /// The column to set. The default is the policy's label column.
    pub column: Option<String>,
    /// Arrays of event ID, label and, optionally, the time at which the label became known and the key of the
    /// event's first entity. A null label removes the current one.
    #[schema(value_type = Vec<Vec<serde_json::Value>>)]
    pub labels: Vec<LabelEntry>,
    /// The time from an event until its label became known, such as `7d`, for labels without their own time.
    #[schema(value_type = Option<String>)]
    pub delay: Option<DurationArg>,
    /// Whether to skip the events that already have a label.
    #[serde(default)]
    pub keep_existing: bool,
}

/// An event ID, its label, the time of the label, and an entity key.
#[derive(Serialize, Deserialize)]
#[serde(expecting = "[id, label], [id, label, known_at] or [id, label, known_at, key]")]
pub struct LabelEntry(
    pub String,
    pub Option<LabelValue>,
    #[serde(default)] pub Option<TimestampArg>,
    #[serde(default)] pub Option<String>,
);

/// The result of labeling events.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct LabelResult {
    /// The number of events labeled.
    #[serde(rename = "labelled")]
    pub labeled: usize,
    /// The number of events skipped because of `keep_existing`.
    pub kept: usize,
    /// The IDs that match no event.
    pub unknown: Vec<String>,
    /// The IDs that match several events, which were not labeled.
    pub ambiguous: Vec<String>,
    pub warnings: Vec<String>,
}

/// Label events with their actual outcomes
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/policies/{policy}/labels",
    tag = "casework",
    params(PolicyName),
    request_body = LabelRequest,
    responses((status = 200, description = "The known events were labeled.", body = LabelResult)),
)]
async fn label_events(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(request): JsonBody<LabelRequest>,
) -> Result<Json<LabelResult>> {
    if request.labels.iter().any(|entry| entry.3.is_some()) {
        authorize_key_lookup(&context, &caller, &policy)?;
    }

    if let Some(LabelEntry(id, ..)) =
        request.labels.iter().find(|entry| entry.1.is_none() && entry.2.is_some())
    {
        let reason =
            format!("removing the label of {id} takes no time; to change it at that time, send a new label");
        return Err(ApiError::parameter("labels", reason));
    }

    let mut unknown = Vec::new();
    let mut ambiguous = Vec::new();
    let mut kept = 0;
    for labels in request.labels.chunks(LABEL_BATCH_SIZE) {
        caller.check_revoked()?;
        let labels: Vec<_> = labels
            .iter()
            .map(|LabelEntry(id, label, known_at, key)| EventLabel {
                known_us: known_at.as_ref().map(|time| time.0),
                delay_us: request.delay.as_ref().map(|delay| delay.0),
                key: key.clone(),
                keeps_existing: request.keep_existing,
                ..EventLabel::new(id, label.as_deref())
            })
            .collect();

        let call = Label { policy: policy.clone(), column: request.column.clone(), labels };
        let report = system::call(&context.router, None, call).await?;
        unknown.extend(report.unknown);
        ambiguous.extend(report.ambiguous);
        kept += report.kept as usize;

        // A call that writes nothing does not wait for the WAL, so yield to let other connections run.
        tokio::task::yield_now().await;
    }

    let registry = context.router.registry();
    let policy = if request.column.is_none() { registry.policies().find(&policy).ok() } else { None };
    let labels: BTreeSet<&str> = request.labels.iter().filter_map(|entry| entry.1.as_deref()).collect();

    let label_warnings = labels.iter().filter_map(|label| policy?.event.label_warning(label));
    let warnings = label_warnings.chain(ambiguous.iter().map(|id| format!("{id}: {AMBIGUOUS}"))).collect();
    let labeled = request.labels.len() - unknown.len() - ambiguous.len() - kept;
    Ok(Json(LabelResult { labeled, kept, unknown, ambiguous, warnings }))
}

/// The reviews to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Page {
    /// The state to filter by. The default is `open`.
    state: Option<ReviewState>,
    /// A timestamp. Only reviews of later decisions are returned.
    #[param(value_type = Option<String>)]
    after: Option<TimestampArg>,
}

/// List the review queue
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/policies/{policy}/reviews",
    tag = "casework",
    params(PolicyName, Page),
    responses((status = 200, description = "A page of reviews.", body = ReviewPage)),
)]
async fn list_reviews(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<ReviewPage>> {
    let state = page.state.unwrap_or(ReviewState::Open);
    let after_us = page.after.map_or(0, |after| after.0);
    run_review_call(node, &caller, ReviewsList { policy, state, after_us }).await
}

/// A change to the state of a review.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReviewRequest {
    /// The event or decision ID. Omit it to claim the next review.
    pub id: Option<String>,
    pub state: ReviewState,
    /// The reviewer. Required if authentication is disabled, and ignored otherwise.
    #[schema(value_type = Option<String>)]
    pub reviewer: Option<Author>,
    /// The label for the event. Required to close a review, and not allowed otherwise.
    pub verdict: Option<String>,
    pub note: Option<String>,
}

/// Claim, release or close a review
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/policies/{policy}/reviews",
    tag = "casework",
    params(PolicyName),
    request_body = ReviewRequest,
    responses((status = 200, description = "The review, or none if the queue is empty.", body = ReviewPage)),
)]
async fn update_review(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    JsonBody(review): JsonBody<ReviewRequest>,
) -> Result<Json<ReviewPage>> {
    let ReviewRequest { id, state, reviewer, verdict, note } = review;
    let reviewer = author_of(&caller, reviewer).ok_or_else(|| {
        ApiError::malformed("missing reviewer; set `reviewer` in the request body, or pass --author NAME")
    })?;
    run_review_call(node, &caller, ReviewWork { policy, id, state, reviewer, verdict, note }).await
}

/// The start and extent of a link search.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Links {
    /// The name of the entity to start from, such as `user`.
    entity: String,
    /// The key of that entity.
    key: String,
    /// The name of the shared entity, such as `device`.
    via: String,
    /// The number of hops, 1 or 2. The default is 2.
    depth: Option<u16>,
}

/// Find linked entities
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/policies/{policy}/links",
    tag = "casework",
    params(PolicyName, Links),
    responses((status = 200, description = "The links.", body = EntityLinks)),
)]
async fn find_links(
    node: AppState,
    Extension(caller): CurrentCaller,
    Path(policy): Path<PolicyName>,
    QueryParams(request): QueryParams<Links>,
) -> Result<Json<EntityLinks>> {
    authorize_key_listing(&node, &caller, &policy.pack)?;
    let Links { entity, key, via, depth } = request;
    if !matches!(depth, None | Some(1 | 2)) || entity == via || via.contains(',') {
        return Err(ApiError::malformed("`depth` must be 1 or 2, and `via` must name one other entity"));
    }

    let depth = Some(2 * depth.unwrap_or(2));
    let policy = Some(format!("{}.{}", policy.pack, policy.policy));
    let types = Some(via);
    let follow_hubs = Some(true);
    let filter = LinkFilter { entity_type: entity, key, depth, types, policy, follow_hubs };
    Ok(Json(search(&node, &caller, filter).await?.into()))
}
