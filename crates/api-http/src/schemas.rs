//! The Confluent-compatible schema registry API: `/subjects`, `/schemas`, `/config`, `/mode`,
//! `/compatibility` and `/contexts`. Errors use Confluent's format, which its clients parse.

use crate::{HttpContext, body, budget, error::ApiError};
use axum::{
    Router,
    body::Body,
    extract::State,
    http::{Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, any},
};
use std::sync::Arc;
use tollgate_services::schema_registry::{Request, core::CONTENT_TYPE};

/// The registry's path prefixes.
const ROOTS: [&str; 6] = ["/subjects", "/schemas", "/config", "/mode", "/compatibility", "/contexts"];

/// The query parameters that Confluent's clients send, including those for features that Tollgate lacks.
pub(crate) const PARAMETERS: &[&str] = &[
    "aliases",
    "contextPrefix",
    "defaultToGlobal",
    "deleted",
    "deletedOnly",
    "deleted_only",
    "fetchMaxId",
    "force",
    "format",
    "latestOnly",
    "lifecycle",
    "limit",
    "normalize",
    "offset",
    "permanent",
    "recursive",
    "referenceFormat",
    "reference_format",
    "resourceType",
    "ruleType",
    "subject",
    "subjectPrefix",
    "verbose",
];

/// Further query parameters, which can be repeated.
pub(crate) const LIST_PARAMETERS: &[&str] = &["associationType", "findTags", "key", "value"];

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    let handler = || -> MethodRouter<Arc<HttpContext>> { any(handle) };
    ROOTS.iter().fold(Router::new(), |router, root| {
        router
            .route(root, handler())
            .route(&format!("{root}/"), handler())
            .route(&format!("{root}/{{*rest}}"), handler())
    })
}

/// Returns whether a path belongs to the schema registry.
pub(crate) fn is_registry_path(path: &str) -> bool {
    ROOTS
        .iter()
        .any(|root| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// Converts an API error to Confluent's error format.
pub(crate) fn error_response(rejection: &ApiError) -> Response {
    error(rejection.status, u32::from(rejection.status.as_u16()), &rejection.message)
}

async fn handle(State(context): State<Arc<HttpContext>>, method: Method, uri: Uri, body: Body) -> Response {
    if let Some(url) = context.schemas.external_url() {
        let text = format!("the schema registry is at {url}");
        return error(StatusCode::NOT_FOUND, 404, &text);
    }
    let body = match body::read(body).await {
        Ok(body) => body,
        Err(rejection) => return error_response(&rejection),
    };
    let (path, query) = (uri.path().to_string(), uri.query().unwrap_or_default().to_string());
    let request = Request { method: method.to_string(), path, query, body };
    let is_read_only = method.is_safe() || uri.path().starts_with("/compatibility/");
    budget::set_read_only(is_read_only);
    let result = tokio::select! {
        result = context.schemas.handle(request) => result,
        () = budget::client_disconnected(), if is_read_only => {
            return error(StatusCode::REQUEST_TIMEOUT, 408, "the client closed the connection");
        }
    };
    match result {
        Ok(response) => {
            if let Err(rejection) = budget::reserve_response(response.body.len()) {
                return error_response(&rejection);
            }

            let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], response.body).into_response()
        }
        // Confluent uses this code for errors in its backing store.
        Err(failure) => error(StatusCode::INTERNAL_SERVER_ERROR, 50001, &failure.to_string()),
    }
}

fn error(status: StatusCode, code: u32, message: &str) -> Response {
    let body = serde_json::json!({ "error_code": code, "message": message }).to_string();
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response()
}
