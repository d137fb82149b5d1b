//! The OpenAPI 3.1 document (`GET /openapi.json`) and the HTML endpoint list (`GET /`).
//!
//! Built-in operations are derived from the router's handlers and their types. `deployed` adds the operations
//! of procedures and policies, which change at run time. This module adds what all operations share: security
//! requirements and error responses.

mod deployed;
mod values;
mod webhooks;

use crate::{
    HttpContext,
    access::{self, Requirement, SESSION_COOKIE},
    arguments::Json,
    budget,
    error::ErrorResponse,
};
use axum::{Extension, extract::State, http::Method};
use serde_json::{Value, json};
use std::sync::Arc;
use tollgate_api_http::ApiDescription;
use tollgate_registry::Registry;
use tollgate_rules::model::is_server_path;

/// The part of the document that does not belong to any route.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Tollgate", description = "Submit events, call procedures, run SQL and manage the server."),
    components(schemas(ErrorResponse<'_>))
)]
pub(crate) struct Root;

fn document(api: &ApiDescription, registry: &Registry) -> Value {
    let mut document = json!(api.0);
    deployed::add_operations(&mut document, registry);
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            let requirement = match method.to_uppercase().parse::<Method>() {
                Ok(method) if is_server_path(path) => access::requirement(&method, path),
                _ => Requirement::Login,
            };
            add_access_and_errors(operation, requirement);
        }
    }
    webhooks::add_messages(&mut document);
    document["security"] = json!(credentials());
    document["components"]["securitySchemes"] = security_schemes();
    document["components"]["responses"] = error_responses();
    document
}

/// Get the OpenAPI document, including the deployed policies and procedures
#[utoipa::path(
    get, path = "/openapi.json", operation_id = "get_openapi_document", tag = "monitoring",
    responses((status = 200, description = "An OpenAPI 3.1 document", body = Object))
)]
pub(crate) async fn show(
    State(context): State<Arc<HttpContext>>,
    Extension(api): Extension<Arc<ApiDescription>>,
) -> Json<Value> {
    // The document grows with the schema, and building it must not delay decisions.
    budget::offload_handler().await;
    Json(document(&api, &context.router.registry()))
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
