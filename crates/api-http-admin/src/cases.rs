//! Case endpoints: the queue, assignment and verdicts.

use crate::{
    AppState, HttpContext,
    arguments::{Author, Json, JsonBody, QueryParams, author_of},
    casework::require_personal,
    error::{ApiError, Result},
    masking::masked_for,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::cases::{
    CaseAssign, CaseClose, CaseCursor, CaseDetail, CaseFilter, CaseGet, CasePage, CaseSort, CaseStatus,
    CaseSummary, CaseTakeNext, CasesList, PersonalFields, queues,
};
use tollgate_node::{
    calls::{forwarded, request, system},
    security::{Caller, ChangeRecord},
};
use tollgate_registry::privileges::Permission;
use tollgate_schema::suggest::did_you_mean;
use utoipa::{IntoParams, ToSchema};

/// The maximum number of cases in a page or a verdict.
const CASES_MAX: u16 = 200;
/// The maximum size of a verdict or its note.
const TEXT_BYTES_MAX: usize = 1024;

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_cases, Read(Review), Leader, Retry),
        route!(get_case, Read(Review), Leader, Retry),
        route!(take_next_case, Change(Review), Leader, Retry),
        route!(assign_case, Change(Review), Leader, Retry),
        route!(close_cases, Change(Review), Leader, Retry),
    ]
}

pub(crate) fn unknown_case(id: &str) -> ApiError {
    ApiError::not_found(format!("no case has the ID {id:.64}; it may have expired or been erased"))
}

pub(crate) fn required_author(caller: &Caller, author: Option<Author>) -> Result<String> {
    author_of(caller, author)
        .ok_or_else(|| ApiError::parameter("author", "required while authentication is disabled"))
}

/// Validates a filter and returns the order. A filter or order on masked values would reveal them.
fn authorize(
    context: &HttpContext,
    caller: &Caller,
    filter: &CaseFilter,
    sort: Option<CaseSort>,
) -> Result<CaseSort> {
    let registry = context.router.registry();
    let selected = queues(registry.policies()).filter(|policy| filter.includes(policy));
    let personal =
        Vec::from_iter(selected.map(|policy| PersonalFields::for_policy(policy, registry.catalog())));
    if let Some(queue) = &filter.queue
        && personal.is_empty()
    {
        let queue = format!("{queue:.200}");
        let hint = did_you_mean(&queue, queues(registry.policies()).map(|policy| &*policy.id.full_name));
        let reason =
            format!("{queue} is not the full name (pack.policy) of a policy with a [review] section{hint}");
        return Err(ApiError::parameter("queue", reason));
    }

    if filter.customer.is_some() && personal.iter().any(|fields| fields.customer) {
        require_personal(caller, "look up", "cases by customer")?;
    }

    let hides_amounts =
        personal.iter().any(|fields| fields.amount) && !caller.privileges().has(Permission::Personal);
    if hides_amounts && sort == Some(CaseSort::Amount) {
        require_personal(caller, "sort", "cases by amount")?;
    }

    Ok(sort.unwrap_or(match filter.status {
        CaseStatus::Closed => CaseSort::Recent,
        CaseStatus::Open if hides_amounts => CaseSort::Due,
        CaseStatus::Open => CaseSort::Amount,
    }))
}

/// Masks the personal values that the caller may not see.
fn mask<'a>(context: &HttpContext, caller: &Caller, cases: impl IntoIterator<Item = &'a mut CaseSummary>) {
    if caller.privileges().has(Permission::Personal) {
        return;
    }

    let registry = context.router.registry();
    let mut by_queue = BTreeMap::new();
    for case in cases {
        let personal = *by_queue.entry(case.queue.clone()).or_insert_with(|| {
            let policy = registry.policies().iter().find(|policy| policy.id.full_name == case.queue);
            let all = PersonalFields { customer: true, amount: true };
            policy.map_or(all, |policy| PersonalFields::for_policy(policy, registry.catalog()))
        });
        case.mask(personal);
    }
}

/// The cases to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct CaseQuery {
    /// The policy, as `pack.policy`. The default is all queues.
    queue: Option<String>,
    /// The status. The default is `open`.
    status: Option<CaseStatus>,
    /// The name of the assignee.
    #[param(value_type = Option<String>)]
    assignee: Option<Author>,
    /// Whether to return only unassigned cases.
    unassigned: Option<bool>,
    /// The customer's key.
    customer: Option<String>,
    /// The decision or event ID of a review in the case.
    decision: Option<String>,
    /// The order. The default is `amount`, `due` if amounts are masked, and `recent` for closed cases.
    sort: Option<CaseSort>,
    /// The page size, from 1 to 200. The default is 50.
    limit: Option<u16>,
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// List cases
#[utoipa::path(
    get,
    path = "/api/v1/cases",
    tag = "casework",
    params(CaseQuery),
    responses((status = 200, description = "A page of cases.", body = CasePage)),
)]
async fn list_cases(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(query): QueryParams<CaseQuery>,
) -> Result<Json<CasePage>> {
    let CaseQuery { queue, status, customer, decision, .. } = query;
    let assignee = match (query.assignee, query.unassigned) {
        (Some(_), Some(true)) => {
            return Err(ApiError::parameter("unassigned", "cannot be combined with assignee"));
        }
        (None, Some(true)) => Some(String::new()),
        (assignee, _) => assignee.map(|name| name.0),
    };

    let limit = query.limit.unwrap_or(50);
    if !(1..=CASES_MAX).contains(&limit) {
        return Err(ApiError::parameter("limit", format!("must be from 1 to {CASES_MAX}")));
    }

    let filter = CaseFilter { queue, status: status.unwrap_or_default(), assignee, customer, decision };
    let sort = authorize(&context, &caller, &filter, query.sort)?;
    let invalid = || ApiError::parameter("cursor", "must be the next_cursor of a page with the same sort");
    let cursor = query.cursor.map(|text| CaseCursor::parse(&text, sort).ok_or_else(invalid)).transpose()?;

    let mut page =
        system::call_on_executor(&context.router, None, CasesList { filter, sort, cursor, limit }).await?;
    mask(&context, &caller, &mut page.cases);
    Ok(Json(page))
}

/// Get a case and its reviews
#[utoipa::path(
    get,
    path = "/api/v1/cases/{id}",
    tag = "casework",
    params(("id" = String, Path, description = "The case ID.")),
    responses((status = 200, description = "The case.", body = CaseDetail)),
)]
async fn get_case(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<CaseDetail>> {
    let found = system::call_on_executor(&context.router, None, CaseGet { id: id.clone() }).await?;
    let CaseDetail { mut case, reviews } = found.ok_or_else(|| unknown_case(&id))?;
    mask(&context, &caller, [&mut case]);
    let reviews = masked_for(&context, &context.router.registry(), &caller, reviews, "reviews").await?;
    Ok(Json(CaseDetail { case, reviews }))
}

/// The queue to take a case from.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NextCaseRequest {
    /// The policy, as `pack.policy`. The default is all queues.
    queue: Option<String>,
    sort: Option<CaseSort>,
    /// Your name. Required if authentication is disabled, and ignored otherwise.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// The case to work on.
#[derive(Serialize, ToSchema)]
struct NextCase {
    /// The case, or null if none is available.
    case: Option<CaseSummary>,
}

/// Take the next case
///
/// Returns your first open case. If you have none, assigns the first unassigned case to you.
#[utoipa::path(
    post,
    path = "/api/v1/cases/next",
    tag = "casework",
    request_body = NextCaseRequest,
    responses((status = 200, description = "The case, if any.", body = NextCase)),
)]
async fn take_next_case(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<NextCaseRequest>,
) -> Result<Json<NextCase>> {
    let filter = CaseFilter { queue: request.queue, ..CaseFilter::default() };
    let sort = authorize(&context, &caller, &filter, request.sort)?;
    let call = CaseTakeNext { queue: filter.queue, sort, author: required_author(&caller, request.author)? };
    let mut case = system::call_on_executor(&context.router, None, call).await?;
    mask(&context, &caller, &mut case);
    Ok(Json(NextCase { case }))
}

/// A change of assignee.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CaseAssignment {
    /// The new assignee, or null to release the case.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(value_type = Option<String>, required = true)]
    assignee: Option<Author>,
    /// The current assignee. Required to take the case from another user.
    #[schema(value_type = Option<String>)]
    previous: Option<Author>,
    /// Your name. Required if authentication is disabled, and ignored otherwise.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// Assign or release a case
#[utoipa::path(
    post,
    path = "/api/v1/cases/{id}/assignee",
    tag = "casework",
    params(("id" = String, Path, description = "The case ID.")),
    request_body = CaseAssignment,
    responses((status = 200, description = "The updated case.", body = CaseSummary)),
)]
async fn assign_case(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    JsonBody(request): JsonBody<CaseAssignment>,
) -> Result<Json<CaseSummary>> {
    let assignee = request.assignee.map(|name| name.0);
    let previous = request.previous.map(|name| name.0);
    let call =
        CaseAssign { id: id.clone(), assignee, previous, author: required_author(&caller, request.author)? };
    let mut case =
        system::call_on_executor(&context.router, None, call).await?.ok_or_else(|| unknown_case(&id))?;

    mask(&context, &caller, [&mut case]);
    Ok(Json(case))
}

/// One verdict for up to 200 cases.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct VerdictRequest {
    cases: Vec<VerdictTarget>,
    /// The label for the events, such as `fraud` or `genuine`.
    verdict: String,
    note: Option<String>,
    /// Your name. Required if authentication is disabled, and ignored otherwise.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// The reviews of one case that a verdict applies to.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct VerdictTarget {
    /// The case ID.
    id: String,
    /// The `revision` of the case when you read it. Reviews that joined later stay pending.
    revision: u8,
    /// The decision or event ID of one review. The default is all pending reviews.
    review: Option<String>,
}

/// The results of a verdict, in the order of the request.
#[derive(Serialize, ToSchema)]
struct VerdictResults {
    /// The number of results that have an error.
    failed: usize,
    results: Vec<VerdictResult>,
}

/// The result of a verdict for one case.
#[derive(Serialize, ToSchema)]
struct VerdictResult {
    /// The case ID.
    id: String,
    /// The number of reviews that this request closed, which is 0 for a retry.
    closed: usize,
    /// The number of reviews that are still pending, or null if there is an error.
    pending: Option<usize>,
    /// The reason why the case was left unchanged.
    error: Option<String>,
}

/// Close reviews or cases with a verdict
///
/// Each case is a separate transaction. The request is safe to retry.
#[utoipa::path(
    post,
    path = "/api/v1/cases/verdicts",
    tag = "casework",
    request_body = VerdictRequest,
    responses((status = 200, description = "The result for each case.", body = VerdictResults)),
)]
async fn close_cases(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    record: Option<Extension<ChangeRecord>>,
    JsonBody(request): JsonBody<VerdictRequest>,
) -> Result<Json<VerdictResults>> {
    let author = required_author(&caller, request.author)?;
    let verdict = request.verdict.trim().to_string();
    if !(1..=CASES_MAX.into()).contains(&request.cases.len()) {
        return Err(ApiError::parameter("cases", format!("must have 1 to {CASES_MAX} items")));
    }
    if !(1..=TEXT_BYTES_MAX).contains(&verdict.len()) {
        return Err(ApiError::parameter("verdict", format!("must be 1 to {TEXT_BYTES_MAX} bytes long")));
    }
    if request.note.as_ref().is_some_and(|note| note.len() > TEXT_BYTES_MAX) {
        return Err(ApiError::parameter("note", format!("must be at most {TEXT_BYTES_MAX} bytes long")));
    }

    // The console submits a verdict when its tab closes, so a disconnect must not cancel the remaining cases.
    let work = forwarded::scope(forwarded::current(), async move {
        let mut results = Vec::new();
        for VerdictTarget { id, revision, review } in request.cases {
            caller.check_revoked()?;
            let verdict = verdict.clone();
            let note = request.note.clone();
            let author = author.clone();
            let call = CaseClose { id: id.clone(), revision: revision.into(), review, verdict, note, author };
            let effect = system::call_on_executor(&context.router, None, call).await.map_err(ApiError::from);

            results.push(match effect.and_then(|effect| effect.ok_or_else(|| unknown_case(&id))) {
                Ok(effect) => {
                    VerdictResult { id, closed: effect.closed, pending: Some(effect.pending), error: None }
                }
                Err(error) if !matches!(error.status.as_u16(), 404 | 409 | 422) => return Err(error),
                Err(error) => VerdictResult { id, closed: 0, pending: None, error: Some(error.message) },
            });
        }

        if let Some(Extension(record)) = record {
            let closed = results.iter().filter(|result| result.closed > 0);
            record.describe(|| {
                closed.map(|result| format!("verdict {verdict:.100} on case {}", result.id)).collect()
            });
        }

        let failed = results.iter().filter(|result| result.error.is_some()).count();
        Ok(Json(VerdictResults { failed, results }))
    });
    let task = tokio::spawn(request::scope(request::current(), work));

    task.await.map_err(ApiError::internal)?
}
