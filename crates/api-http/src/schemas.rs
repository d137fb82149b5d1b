//! The schema registry, with Confluent's interface: `/subjects`, `/schemas`, `/config`, `/mode`,
//! `/compatibility`, `/contexts`. Errors have its form, not ours, for its clients read them.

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

/// The first parts of its paths.
const ROOTS: [&str; 6] = ["/subjects", "/schemas", "/config", "/mode", "/compatibility", "/contexts"];

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    let handler = || -> MethodRouter<Arc<HttpContext>> { any(answer) };
    ROOTS.iter().fold(Router::new(), |router, root| {
        router
            .route(root, handler())
            .route(&format!("{root}/"), handler())
            .route(&format!("{root}/{{*rest}}"), handler())
    })
}

/// Whether a path is the registry's.
pub(crate) fn is_at(path: &str) -> bool {
    ROOTS
        .iter()
        .any(|root| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// What was refused before it came here.
pub(crate) fn refusal(refused: &ApiError) -> Response {
    error(refused.status, u32::from(refused.status.as_u16()), &refused.message)
}

async fn answer(State(context): State<Arc<HttpContext>>, method: Method, uri: Uri, body: Body) -> Response {
    if let Some(url) = context.schemas.elsewhere() {
        let text = format!("the schema registry is at {url}");
        return error(StatusCode::NOT_FOUND, 404, &text);
    }
    let body = match body::read(body).await {
        Ok(body) => body,
        Err(refused) => return refusal(&refused),
    };
    let (path, query) = (uri.path().to_string(), uri.query().unwrap_or_default().to_string());
    let request = Request { method: method.to_string(), path, query, body };
    let is_read_only = method.is_safe() || uri.path().starts_with("/compatibility/");
    budget::set_read_only(is_read_only);
    let answer = tokio::select! {
        answer = context.schemas.answer(request) => answer,
        () = budget::client_left(), if is_read_only => {
            return error(StatusCode::REQUEST_TIMEOUT, 408, "the client closed the connection");
        }
    };
    match answer {
        Ok(answer) => {
            if let Err(rejection) = budget::reserve_response(answer.body.len()) {
                return refusal(&rejection);
            }

            let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], answer.body).into_response()
        }
        // What Confluent's says when its store can't be written.
        Err(failed) => error(StatusCode::INTERNAL_SERVER_ERROR, 50001, &failed.to_string()),
    }
}

fn error(status: StatusCode, code: u32, message: &str) -> Response {
    let body = serde_json::json!({ "error_code": code, "message": message }).to_string();
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response()
}
