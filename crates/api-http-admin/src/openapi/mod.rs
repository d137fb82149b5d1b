//! The OpenAPI 3.1 document (`GET /openapi.json`) and the HTML endpoint list (`GET /`).
//!
//! Built-in operations are derived from the router's handlers and their types. `deployed` adds the operations
//! of procedures and policies, which change at run time. This module adds what all operations share: security
//! requirements and error responses.

mod deployed;
mod values;
mod webhooks;

use crate::{HttpContext, access::SESSION_COOKIE, arguments::Json, budget};
use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, Method, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use serde_json::{Value, json};
use std::sync::Arc;
use tollgate_api_http::{
    console, route,
    routing::{Requirement, Route, RouteTable, Routes, operations},
};
use tollgate_protocol::http::ErrorResponse;
use tollgate_registry::Registry;
use utoipa::OpenApi as _;

/// The part of the document that does not belong to any route.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Tollgate", description = "Submit events, call procedures, run SQL and manage the server."),
    components(schemas(ErrorResponse))
)]
struct Root;

fn document(routes: &RouteTable, registry: &Registry) -> Value {
    let mut built_in = Root::openapi();
    built_in.paths = routes.paths.clone();
    built_in.components.get_or_insert_default().schemas.extend(routes.components.schemas.clone());

    let mut document = json!(built_in);
    deployed::add_operations(&mut document, registry);
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            let method: Method = method.to_uppercase().parse().expect("operations are listed by method");
            add_access_and_errors(operation, routes.find(&method, path).properties.requirement);
        }
    }

    webhooks::add_messages(&mut document);
    document["security"] = json!(credentials());
    document["components"]["securitySchemes"] = security_schemes();
    document["components"]["responses"] = error_responses();
    document
}

pub(crate) fn routes() -> Routes {
    vec![
        route!(get_openapi_document, Login, Leader, Retry, is_link_target = true),
        Route::undocumented(Some(Method::GET), "/", root, console::PROPERTIES),
    ]
}

/// Get the OpenAPI document, including the deployed policies and procedures
#[utoipa::path(
    get, path = "/openapi.json", tag = "monitoring",
    responses((status = 200, description = "An OpenAPI 3.1 document", body = Object))
)]
async fn get_openapi_document(
    State(context): State<Arc<HttpContext>>,
    Extension(routes): Extension<Arc<RouteTable>>,
) -> Json<Value> {
    // The document grows with the schema, and building it must not delay decisions.
    budget::offload_handler().await;
    Json(document(&routes, &context.router.registry()))
}

/// Redirects browsers to the console, and returns the endpoint list to other clients.
async fn root(Extension(routes): Extension<Arc<RouteTable>>, headers: HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok()).unwrap_or_default();
    if accepted.contains("text/html") {
        Redirect::to(console::HOME).into_response()
    } else {
        Html(endpoint_list(&routes)).into_response()
    }
}

/// Renders the endpoint list as an HTML page.
fn endpoint_list(routes: &RouteTable) -> String {
    let mut rows = String::new();
    for (path, item) in &routes.paths.paths {
        for (method, operation) in operations(item) {
            let path_html = match method {
                Method::GET if !path.contains('{') => format!("<a href=\"{path}\">{path}</a>"),
                _ => path.clone(),
            };
            let summary = operation.summary.as_deref().unwrap_or_default();
            rows += &format!("<tr><td>{method}</td><td>{path_html}</td><td>{summary}</td></tr>\n");
        }
    }

    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Tollgate</title>\n\
         <h1>Tollgate {}</h1>\n<p><a href=\"/console/\">Web console</a></p>\n<table>\n{}</table>\n</html>\n",
        env!("CARGO_PKG_VERSION"),
        rows
    )
}

fn add_access_and_errors(operation: &mut Value, requirement: Requirement) {
    match requirement {
        Requirement::Public => operation["security"] = json!([]),
        Requirement::OptionalLogin => {
            operation["security"] = credentials().into_iter().chain([json!({})]).collect()
        }
        Requirement::Login => {}
        Requirement::Read(permission) | Requirement::Change(permission) => {
            let description = operation["description"].as_str().unwrap_or_default();
            operation["description"] =
                format!("{description}\n\nRequires the {permission} permission.").trim().into();
        }
    }

    let unauthorized = (requirement != Requirement::Public).then_some(("401", "Unauthorized"));
    for (status, name) in unauthorized.into_iter().chain([("503", "Unavailable"), ("default", "Error")]) {
        let response = &mut operation["responses"][status];
        if response.is_null() {
            *response = json!({ "$ref": format!("#/components/responses/{name}") });
        }
    }
}

/// Returns the alternative ways to authenticate.
fn credentials() -> [Value; 3] {
    ["bearer", "basic", "session"].map(|scheme| json!({ scheme: [] }))
}

fn security_schemes() -> Value {
    json!({
        "bearer": { "type": "http", "scheme": "bearer", "description": "An API key, or a JWT from the identity provider" },
        "basic": { "type": "http", "scheme": "basic", "description": "A user name and password" },
        "session": { "type": "apiKey", "in": "cookie", "name": SESSION_COOKIE, "description": "A browser session" },
    })
}

fn error_responses() -> Value {
    let content = json_content(reference("ErrorResponse"));
    json!({
        "Error": { "description": "The request failed", "content": content },
        "Unauthorized": { "description": "The credentials are missing or invalid", "content": content },
        "Unavailable": {
            "description": "The server is busy or temporarily unavailable. Nothing was changed",
            "headers": { "Retry-After": { "description": "Seconds to wait", "schema": { "type": "integer" } } },
            "content": content,
        },
    })
}

fn reference(schema_name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{schema_name}") })
}

fn json_content(schema: Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}
