//! The Confluent-compatible schema registry API: `/subjects`, `/schemas`, `/config`, `/mode`,
//! `/compatibility` and `/contexts`. Errors use Confluent's format, which its clients parse.

use crate::{
    AppState, HttpContext, body, budget,
    error::ApiError,
    routing::{Locality, Permission, Properties, Protocol, Requirement, RetrySafety, Route, Routes},
};
use axum::{
    body::Body,
    extract::State,
    http::{Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use std::sync::Arc;
use tollgate_services::schema_registry::{Request, core::CONTENT_TYPE};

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

/// Returns the registry's routes. Every user may read, and methods other than GET and POST require ADMIN.
pub(crate) fn routes() -> Routes {
    let admin = Requirement::Change(Permission::Admin);
    let post_requirements = [
        ("/subjects", admin),
        ("/subjects/{subject}", Requirement::Login),
        ("/subjects/{subject}/versions", Requirement::Change(Permission::StreamWrite)),
        ("/schemas", admin),
        ("/config", admin),
        ("/mode", admin),
        ("/compatibility", Requirement::Login),
        ("/contexts", admin),
    ];

    let mut routes = Vec::new();
    for (base, post_requirement) in post_requirements {
        // The registry ignores trailing slashes, and routes the other paths below each root itself.
        let mut paths = vec![base.to_string(), format!("{base}/")];
        if !base.contains('{') {
            paths.push(format!("{base}/{{*rest}}"));
        }

        for path in paths {
            routes.push(route(Some(Method::GET), &path, Requirement::Login));
            routes.push(route(Some(Method::POST), &path, post_requirement));
            routes.push(route(None, &path, admin));
        }
    }
    routes
}

fn route(method: Option<Method>, path: &str, requirement: Requirement) -> Route<Arc<HttpContext>> {
    let properties = Properties::new(requirement, Locality::Leader, RetrySafety::Retry);
    Route::undocumented(method, path, handle, Properties { protocol: Protocol::SchemaRegistry, ..properties })
}

/// Converts an API error to Confluent's error format.
pub(crate) fn error_response(rejection: &ApiError) -> Response {
    error(rejection.status, u32::from(rejection.status.as_u16()), &rejection.message)
}

async fn handle(State(context): AppState, method: Method, uri: Uri, body: Body) -> Response {
    if let Some(url) = context.schemas.external_url() {
        let text = format!("the schema registry is at {url}");
        return error(StatusCode::NOT_FOUND, 404, &text);
    }

    let body = match body::read(body).await {
        Ok(body) => body,
        Err(rejection) => return error_response(&rejection),
    };

    let path = uri.path().to_string();
    let query = uri.query().unwrap_or_default().to_string();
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
