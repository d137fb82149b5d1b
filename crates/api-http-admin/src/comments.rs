//! Endpoints for the comment threads of cases and entities.

use crate::{
    AppState, HttpContext,
    arguments::{Author, Json, JsonBody, QueryParams},
    cases::{required_author, unknown_case},
    casework::require_personal,
    error::{ApiError, Result},
};
use axum::extract::{Extension, Path, State};
use serde::Deserialize;
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::comments::{
    CommentAdd, CommentDelete, CommentThread, CommentsList, Subject, TEXT_BYTES_MAX,
};
use tollgate_node::{calls::system, security::Caller};
use tollgate_procedures::system_call::SystemCall;
use tollgate_registry::privileges::Permission;
use tollgate_rules::{Policy, masking, model::clip};
use tollgate_schema::{mask::STARS, suggest::did_you_mean};
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_comments, Read(Decisions), Leader, Retry),
        route!(add_comment, Change(Review), Leader, Retry),
        route!(delete_comment, Change(Review), Leader, Retry),
    ]
}

/// The subject of a thread: either `case`, or `type` and `key`.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ThreadQuery {
    /// The case ID.
    case: Option<String>,
    /// The entity type, such as `account`.
    #[serde(rename = "type")]
    entity: Option<String>,
    /// The entity's key.
    key: Option<String>,
}

/// Validates and authorizes the subject of a request.
fn subject_of(context: &HttpContext, caller: &Caller, query: ThreadQuery) -> Result<Subject> {
    let (entity, key) = match (query.case, query.entity, query.key) {
        (Some(id), None, None) => {
            caller.require(Permission::Review, "read the comments of a case")?;
            return Ok(Subject::case(&id));
        }
        (None, Some(entity), Some(key)) => (format!("{entity:.200}"), key),
        _ => return Err(ApiError::malformed("specify either `case`, or `type` and `key`")),
    };
    if key.is_empty() || clip(&key) != key {
        return Err(ApiError::parameter("key", "must be 1 to 1024 bytes long"));
    }

    let registry = context.router.registry();
    if registry.policies().iter().any(|policy| masking::is_personal_key(policy, registry.catalog(), &entity))
    {
        require_personal(caller, "look up", &format!("comments by {entity}"))?;
    }

    let paths = || registry.policies().iter().flat_map(|policy| &policy.sources.entities);
    match paths().filter(|path| path.name == entity).map(|path| path.key(&key)).reduce(Result::or) {
        Some(Ok(key)) => Ok(Subject::entity(&entity, &key.to_string())),
        Some(Err(error)) => Err(ApiError::parameter("key", error.to_string())),
        None => {
            let hint = did_you_mean(&entity, paths().map(|path| path.name.as_str()));
            Err(ApiError::parameter("type", format!("no policy has an entity named {entity}{hint}")))
        }
    }
}

/// Runs a call and masks the comments that could quote personal data.
async fn run<C: SystemCall<Answer = Option<CommentThread>>>(
    context: &HttpContext,
    caller: &Caller,
    query: ThreadQuery,
    call: impl FnOnce(Subject) -> C,
) -> Result<Json<CommentThread>> {
    let subject = subject_of(context, caller, query)?;
    let thread = system::call_on_executor(&context.router, None, call(subject.clone())).await?;
    let mut thread = thread.ok_or_else(|| unknown_case(&subject.key))?;

    let registry = context.router.registry();
    let is_related = |policy: &Policy| match &subject.entity {
        Some(entity) => policy.sources.entities.iter().any(|path| path.name == *entity),
        None => thread.pack.as_ref() == Some(&policy.id.pack),
    };

    if !caller.privileges().has(Permission::Personal)
        && registry
            .policies()
            .iter()
            .any(|policy| is_related(policy) && masking::reads_personal(policy, registry.catalog()))
    {
        for comment in thread.comments.iter_mut().filter(|comment| !comment.public) {
            comment.text = STARS.into();
        }
    }

    Ok(Json(thread))
}

/// List the comments on a case or an entity
#[utoipa::path(
    get,
    path = "/api/v1/comments",
    tag = "casework",
    params(ThreadQuery),
    responses((status = 200, description = "The thread.", body = CommentThread)),
)]
async fn list_comments(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(query): QueryParams<ThreadQuery>,
) -> Result<Json<CommentThread>> {
    run(&context, &caller, query, |subject| CommentsList { subject }).await
}

/// A new comment.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewComment {
    /// Plain text of up to 4,096 bytes.
    text: String,
    /// Your name. Required if authentication is disabled, and ignored otherwise.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// Add a comment
///
/// Repeating your latest comment within a minute has no effect, so the request is safe to retry.
#[utoipa::path(
    post,
    path = "/api/v1/comments",
    tag = "casework",
    params(ThreadQuery),
    request_body = NewComment,
    responses((status = 200, description = "The updated thread.", body = CommentThread)),
)]
async fn add_comment(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(query): QueryParams<ThreadQuery>,
    JsonBody(comment): JsonBody<NewComment>,
) -> Result<Json<CommentThread>> {
    let author = required_author(&caller, comment.author)?;
    let text = comment.text.trim().to_string();
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) {
        return Err(ApiError::parameter("text", format!("must be 1 to {TEXT_BYTES_MAX} bytes long")));
    }

    let is_masked = !caller.privileges().has(Permission::Personal);
    run(&context, &caller, query, |subject| CommentAdd { subject, author, text, is_masked }).await
}

/// Delete a comment
///
/// Only its author or an administrator can delete a comment.
#[utoipa::path(
    delete,
    path = "/api/v1/comments/{id}",
    tag = "casework",
    params(("id" = i64, Path, description = "The comment ID."), ThreadQuery),
    responses((status = 200, description = "The updated thread.", body = CommentThread)),
)]
async fn delete_comment(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<ThreadQuery>,
) -> Result<Json<CommentThread>> {
    let id = id.parse().ok().filter(|id| *id > 0);
    let id = id.ok_or_else(|| ApiError::parameter("id", "must be the ID of a comment in the thread"))?;
    let author =
        (!caller.privileges().has(Permission::Admin)).then(|| caller.author(None).unwrap_or_default());
    run(&context, &caller, query, |subject| CommentDelete { subject, id, author }).await
}
