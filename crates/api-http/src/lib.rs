//! The HTTP front end (docs/reference/http-api.md) and the web console, whose files are in `console/`.
//!
//! A request passes through `connection` (time and memory limits), `origins` (cross-origin checks) and
//! `access` (authorization) to `handlers`. On a follower, `relay` forwards it to the leader. Most other
//! modules implement one group of endpoints, and `openapi` describes them all.

mod access;
mod accounts;
mod admin;
mod arguments;
mod backup;
mod bank_messages;
mod body;
mod budget;
mod call;
mod casework;
mod cluster;
mod connection;
mod console;
mod context;
mod decisions;
mod error;
mod exports;
mod handlers;
mod health;
mod histories;
mod jobs;
mod lists;
mod max_age;
mod mcp;
mod metrics;
mod openapi;
mod origins;
mod packs;
mod parameters;
mod policies;
mod procedures;
pub mod recovering;
mod relay;
mod results;
mod revocation;
mod schemas;
mod session;
mod spans;
mod sql;
mod status;
mod streams;
mod tokens;
mod volt_json;

use axum::{
    Router,
    extract::State,
    http::{Method, StatusCode, Uri},
    response::Response,
    routing::{get, post},
};
#[doc(hidden)]
pub use body::decoded_bytes;
pub use context::{AdminContext, HttpContext};
use error::ApiError;
pub use openapi::ENDPOINTS;
use origins::OriginPolicy;
use std::sync::Arc;
use tollgate_procedures::Procedure;
use tollgate_services::sql::system_procedures::SystemProcedures;

/// Serves the HTTP API on `listener` until the task is canceled.
pub async fn serve(
    listener: tokio::net::TcpListener,
    context: Arc<HttpContext>,
    system: Arc<dyn SystemProcedures>,
    admin: Arc<AdminContext>,
) {
    let relay = |cluster| relay::Relay::new(cluster, context.clone());
    let service = connection::Service {
        origin_policy: OriginPolicy::new(&context.config),
        memory_pool: context.memory_pool.clone(),
        relay: context.cluster.clone().map(relay),
        handlers: handlers::Handlers::new(context.clone(), router(&context, system, admin)),
    };
    connection::accept(listener, Arc::new(service), context.port.clone()).await;
}

fn router(context: &Arc<HttpContext>, system: Arc<dyn SystemProcedures>, admin: Arc<AdminContext>) -> Router {
    let calls = Router::new()
        .route("/api/v1/procedures/{name}", post(procedures::call))
        .route("/api/v1/streams", get(streams::list))
        .route("/api/v1/streams/{name}", get(streams::read))
        .route("/api/v1/decisions", get(decisions::list))
        .route("/api/v1/decisions/summary", get(decisions::summary))
        .route("/api/v1/decisions/{id}", get(decisions::explain))
        .route("/api/v1/decisions/about/{key}", get(histories::show))
        .route("/api/v1/lists", get(lists::names))
        .route("/api/v1/lists/{name}", get(lists::entries).post(lists::change))
        .route("/api/v1/tokens", post(tokens::tokenize))
        .route("/mcp", post(mcp::handle))
        .route("/openapi.json", get(document))
        .merge(session::routes())
        .merge(accounts::routes())
        .merge(packs::routes())
        .merge(casework::routes())
        .merge(schemas::routes())
        .merge(console::routes())
        .fallback(async |uri: Uri| policies::path_not_found(&uri))
        .with_state(context.clone());
    let volt_json = Router::new()
        .route("/api/1.0/", volt_json::routes(volt_json::Form::Arrays))
        .route("/api/2.0/", volt_json::routes(volt_json::Form::Objects))
        .with_state(Arc::new(volt_json::VoltJson {
            context: context.clone(),
            address: admin.identity.addresses.http,
            system,
        }));
    let maintenance = Router::new()
        .route("/api/v1/admin/snapshot", post(admin::snapshot))
        .route("/api/v1/admin/accept-clock", post(admin::accept_clock))
        .with_state((admin.clone(), admin::OperationLock::default()));
    let monitoring = Router::new()
        .route("/api/v1/exports", get(exports::show))
        .route("/api/v1/health", get(health::show))
        .route("/api/v1/status", get(status::show))
        .route("/metrics", get(metrics::show))
        .merge(cluster::routes())
        .with_state(admin.clone());
    let backup = Router::new()
        .route("/api/v1/admin/backup", get(backup::show).post(backup::send))
        .with_state((admin.clone(), admin::OperationLock::default()));
    let all = calls
        .merge(volt_json)
        .merge(maintenance)
        .merge(backup)
        .merge(monitoring)
        .merge(jobs::routes(context));
    all.merge(sql::routes(context)).method_not_allowed_fallback(wrong_method)
}

async fn document(State(context): State<Arc<HttpContext>>) -> Result<Response, ApiError> {
    procedures::json_response(StatusCode::OK, openapi::document(&context.router.registry())?)
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let text = format!("{} does not support method {method}", uri.path());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", text)
}

/// Encodes the JSON body of a call as the procedure's parameter set. Exposed for fuzzing.
#[doc(hidden)]
pub fn parameters_of_body(body: &[u8], procedure: &Procedure) -> Result<Vec<u8>, String> {
    let mut parameters = Vec::new();
    let raw = parameters::RawParameters::from_body(body);
    let written = raw.and_then(|raw| raw.write(procedure, None, &mut parameters));
    written.map(|()| parameters).map_err(|error| error.message)
}
