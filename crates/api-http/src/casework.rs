//! What people do about one customer or one event: ledgers and appeals, suppressions, labels, reviews, links.

use crate::{
    HttpContext,
    arguments::{Author, DurationArg, JsonBody, Options, TimestampArg, author_of, ok},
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

/// Labels of one transaction. All partitions wait for it.
const LABELS_AT_ONCE: usize = 200;

type Node = State<Arc<HttpContext>>;
type Sender = Extension<Caller>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    let ruling = |state| post(move |node, caller, holding, body| dispute(node, caller, holding, body, state));
    Router::new()
        .route("/api/v1/casework", get(overview))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}", get(appeals))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}", get(statement))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/give", post(give))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/appeal", ruling(EntryState::Appealed))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/uphold", ruling(EntryState::Upheld))
        .route("/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/revoke", ruling(EntryState::Revoked))
        .route("/api/v1/packs/{pack}/policies/{policy}/suppress", post(suppress))
        .route("/api/v1/packs/{pack}/policies/{policy}/suppressions", get(suppressions))
        .route("/api/v1/packs/{pack}/policies/{policy}/labels", post(label))
        .route("/api/v1/packs/{pack}/policies/{policy}/reviews", get(reviews).post(review))
        .route("/api/v1/packs/{pack}/policies/{policy}/links", get(links))
}

async fn overview(State(context): Node) -> Result<Response, ApiError> {
    let casework = reviews::casework_summary(context.router.registry().policies());
    ok(&casework)
}

async fn answer(State(context): Node, call: impl SystemCall<Answer = Json>) -> Result<Response, ApiError> {
    ok(&system::call(&context.router, None, call).await?)
}

async fn answer_about_reviews(
    State(context): Node,
    caller: &Caller,
    call: impl SystemCall<Answer = Json>,
) -> Result<Response, ApiError> {
    let reviews = system::call(&context.router, None, call).await?;
    ok(&masked_for(&context, &context.router.registry(), caller, reviews, "reviews").await?)
}

async fn answer_about_ledger(
    State(context): Node,
    caller: &Caller,
    pack: &str,
    call: impl SystemCall<Answer = Json>,
) -> Result<Response, ApiError> {
    let entries = system::call(&context.router, None, call).await?;
    let writes = |policy: &Policy| policy.id.pack.eq_ignore_ascii_case(pack);
    let mask =
        |answer: &mut Json| masking::mask_entries(context.router.registry().mask_context(), writes, answer);
    ok(&caller.view_of(mask, entries, "the reasons of a ledger's entries"))
}

async fn answer_about_holding<C: SystemCall<Answer = Json>>(
    node: Node,
    caller: &Caller,
    holding: Holding,
    call: impl FnOnce(Holding) -> C,
) -> Result<Response, ApiError> {
    let (pack, ledger) = (holding.pack.clone(), &holding.ledger);
    if masking::has_personal_holders(node.router.registry().mask_context(), &pack, ledger) {
        require_personal(caller, "name", &format!("a holder of {pack}.{ledger}"))?;
    }
    answer_about_ledger(node, caller, &pack, call(holding)).await
}

/// Whoever may not see a key may not name it either, for he could try them all. Who may is recorded.
fn require_personal(caller: &Caller, verb: &str, keys: &str) -> Result<(), ApiError> {
    caller.require(Permission::Personal, format_args!("{verb} {keys}, for that is personal"))?;
    caller.note_personal_read(keys);
    Ok(())
}

/// An answer that is a list of keys is of no use with stars in their place.
fn check_keys(context: &HttpContext, caller: &Caller, pack: &str) -> Result<(), ApiError> {
    let registry = context.router.registry();
    let mut policies = registry.policies().iter().filter(|policy| policy.id.pack.eq_ignore_ascii_case(pack));
    if policies.any(|policy| masking::has_personal_keys(policy, registry.catalog())) {
        require_personal(caller, "list", &format!("keys of {pack}"))?;
    }
    Ok(())
}

async fn appeals(
    node: Node,
    Extension(caller): Sender,
    Path((pack, ledger)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    check_keys(&node, &caller, &pack)?;
    answer_about_ledger(node, &caller, &pack, LedgerAppeals { pack: pack.clone(), ledger }).await
}

async fn statement(
    node: Node,
    Extension(caller): Sender,
    Path(holding): Path<Holding>,
) -> Result<Response, ApiError> {
    answer_about_holding(node, &caller, holding, |holding| LedgerStatement { holding }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    points: Option<NonZeroU32>,
    lasts: Option<DurationArg>,
    reason: Option<String>,
    author: Option<Author>,
}

async fn give(
    node: Node,
    Extension(caller): Sender,
    Path(holding): Path<Holding>,
    headers: HeaderMap,
    JsonBody(entry): JsonBody<Entry>,
) -> Result<Response, ApiError> {
    let idempotency_key = procedures::identity(&headers)?.map(|key| key.escape_ascii().to_string());
    let (points, lasts_us) = (entry.points.map_or(1, u32::from), entry.lasts.map(|lasts| lasts.0));
    let (reason, author) = (entry.reason, author_of(&caller, entry.author));
    let call = |holding| LedgerGive { holding, points, lasts_us, reason, author, idempotency_key };
    answer_about_holding(node, &caller, holding, call).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Dispute {
    entry: Option<String>,
    reason: Option<String>,
    author: Option<Author>,
}

async fn dispute(
    node: Node,
    Extension(caller): Sender,
    Path(holding): Path<Holding>,
    JsonBody(dispute): JsonBody<Dispute>,
    state: EntryState,
) -> Result<Response, ApiError> {
    let Dispute { entry, reason, author } = dispute;
    let call = |holding| LedgerDispute { holding, entry, state, reason, author: author_of(&caller, author) };
    answer_about_holding(node, &caller, holding, call).await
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
    node: Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    Options(HolderFilter { holder }): Options<HolderFilter>,
) -> Result<Response, ApiError> {
    check_keys(&node, &caller, &policy.pack)?;
    answer(node, SuppressionsList { policy, holder }).await
}

async fn suppress(
    node: Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    JsonBody(wanted): JsonBody<Suppression>,
) -> Result<Response, ApiError> {
    let Suppression { holder, mut rules, lasts: DurationArg(lasts_us), reason, author } = wanted;
    let registry = node.router.registry();
    if let Ok(known) = registry.policies().find(&policy)
        && known
            .sources
            .entities
            .first()
            .is_some_and(|it| masking::is_personal_key(known, registry.catalog(), &it.name))
    {
        require_personal(&caller, "name", &format!("a holder of {}", known.id.full_name))?;
    }
    rules.sort_unstable();
    rules.dedup();
    answer(node, Suppress { policy, holder, rules, lasts_us, reason, author: author_of(&caller, author) })
        .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Labels {
    column: Option<String>,
    /// Ids, each with its label.
    labels: Vec<(String, Option<String>)>,
}

async fn label(
    State(context): Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    JsonBody(all): JsonBody<Labels>,
) -> Result<Response, ApiError> {
    let (mut unknown, mut ambiguous) = (Vec::new(), Vec::new());
    for labels in all.labels.chunks(LABELS_AT_ONCE) {
        caller.check_revoked()?;
        let labels = labels.iter().cloned().map(|(id, label)| EventLabel { id, label }).collect();
        let call = Label { policy: policy.clone(), column: all.column.clone(), labels };
        let report = system::call(&context.router, None, call).await?;
        unknown.extend(report.unknown);
        ambiguous.extend(report.ambiguous);
        // A call that writes nothing waits for no log, and sockets have to be read meanwhile.
        tokio::task::yield_now().await;
    }
    let registry = context.router.registry();
    let policy = registry.policies().find(&policy).ok().filter(|_| all.column.is_none());
    let labels: BTreeSet<&str> = all.labels.iter().filter_map(|(_, label)| label.as_deref()).collect();
    let of_labels = labels.iter().filter_map(|label| policy?.event.label_warning(label));
    let warnings: Json = of_labels.chain(ambiguous.iter().map(|id| format!("{id}: {AMBIGUOUS}"))).collect();
    let labelled = all.labels.len() - unknown.len() - ambiguous.len();
    ok(&json!({ "labelled": labelled, "unknown": unknown, "ambiguous": ambiguous, "warnings": warnings }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    state: Option<ReviewState>,
    after: Option<TimestampArg>,
}

async fn reviews(
    node: Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    Options(page): Options<Page>,
) -> Result<Response, ApiError> {
    let (state, after_us) = (page.state.unwrap_or(ReviewState::Open), page.after.map_or(0, |after| after.0));
    answer_about_reviews(node, &caller, ReviewsList { policy, state, after_us }).await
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
    node: Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    JsonBody(review): JsonBody<Review>,
) -> Result<Response, ApiError> {
    let Review { id, state, reviewer, verdict, note } = review;
    let reviewer = author_of(&caller, reviewer)
        .ok_or_else(|| ApiError::malformed("say who you are: `reviewer` in the body, or --author NAME"))?;
    answer_about_reviews(node, &caller, ReviewWork { policy, id, state, reviewer, verdict, note }).await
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
    node: Node,
    Extension(caller): Sender,
    Path(policy): Path<PolicyName>,
    Options(wanted): Options<Links>,
) -> Result<Response, ApiError> {
    check_keys(&node, &caller, &policy.pack)?;
    let Links { entity, key, via, depth } = wanted;
    answer(node, LinksFind { policy, entity, key, via, depth: depth.unwrap_or(2) }).await
}
