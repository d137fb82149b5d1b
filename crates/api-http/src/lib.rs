//! The HTTP front end (docs/reference/http-api.md) and the web console, whose files are in `console/`.
//!
//! A request passes through `connection` (time and memory limits), `origins` (cross-origin checks) and
//! `access` (authorization) to `handlers`. On a follower, `relay` forwards it to the leader. Most other
//! modules implement one group of endpoints, and `openapi` derives their description.

mod access;
mod accounts;
mod activity;
mod admin;
mod api_keys;
mod arguments;
mod backup;
mod bank_messages;
mod body;
mod budget;
mod call;
mod cases;
mod casework;
mod cluster;
mod comments;
mod connection;
mod console;
mod context;
mod decisions;
mod drafts;
mod entities;
mod error;
mod exports;
mod handlers;
mod health;
mod histories;
mod import;
mod jobs;
mod lists;
mod max_age;
mod mcp;
mod metrics;
mod model_files;
mod openapi;
mod origins;
mod pack_edits;
mod pack_tools;
mod packs;
mod parameters;
mod policies;
mod procedures;
mod query_check;
pub mod recovering;
mod relay;
mod results;
mod revocation;
mod schemas;
mod search;
mod session;
mod spans;
mod sql;
mod status;
mod streams;
mod tokens;
mod versions;
mod volt_json;
mod webhooks;

use axum::http::{Method, StatusCode, Uri};
#[doc(hidden)]
pub use body::decoded_bytes;
pub use context::{AdminContext, HttpContext};
use error::ApiError;
use origins::OriginPolicy;
use std::sync::Arc;
use tollgate_procedures::Procedure;
use tollgate_services::sql::system_procedures::SystemProcedures;
use utoipa::OpenApi as _;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Serves the HTTP API on `listener` until the task is canceled.
pub async fn serve(
    listener: tokio::net::TcpListener,
    context: Arc<HttpContext>,
    system: Arc<dyn SystemProcedures>,
    admin: Arc<AdminContext>,
) {
    let (routes, description) = router(&context, system, admin).split_for_parts();
    let routes = routes
        .fallback(async |uri: Uri| policies::path_not_found(&uri))
        .method_not_allowed_fallback(wrong_method);
    let relay = |cluster| relay::Relay::new(cluster, context.clone());
    let service = connection::Service {
        origin_policy: OriginPolicy::new(&context.config),
        memory_pool: context.memory_pool.clone(),
        relay: context.cluster.clone().map(relay),
        handlers: handlers::Handlers::new(context.clone(), routes, openapi::ApiDescription(description)),
    };
    connection::accept(listener, Arc::new(service), context.port.clone()).await;
}

fn router(
    context: &Arc<HttpContext>,
    system: Arc<dyn SystemProcedures>,
    admin: Arc<AdminContext>,
) -> OpenApiRouter {
    let volt_json =
        volt_json::VoltJson { context: context.clone(), address: admin.identity.addresses.http, system };
    let maintenance = OpenApiRouter::new()
        .routes(routes!(admin::snapshot))
        .routes(routes!(admin::accept_clock))
        .with_state((admin.clone(), admin::OperationLock::default()));
    let backup = OpenApiRouter::new()
        .routes(routes!(backup::show, backup::send))
        .with_state((admin.clone(), admin::OperationLock::default()));
    let monitoring = OpenApiRouter::new()
        .routes(routes!(exports::show))
        .routes(routes!(health::show))
        .routes(routes!(status::show))
        .routes(routes!(metrics::show))
        .merge(cluster::routes())
        .with_state(admin);
    OpenApiRouter::with_openapi(openapi::Root::openapi())
        .routes(routes!(procedures::call))
        .routes(routes!(sql::handle))
        .routes(routes!(streams::list))
        .routes(routes!(streams::read))
        .routes(routes!(import::handle))
        .routes(routes!(mcp::handle))
        .routes(routes!(openapi::show))
        .merge(decisions::routes())
        .merge(search::routes())
        .merge(activity::routes())
        .merge(entities::routes())
        .merge(histories::routes())
        .merge(lists::routes())
        .merge(tokens::routes())
        .merge(packs::routes())
        .routes(routes!(pack_edits::handle))
        .merge(drafts::routes())
        .merge(pack_tools::routes())
        .merge(model_files::routes())
        .merge(cases::routes())
        .merge(casework::routes())
        .merge(comments::routes())
        .merge(session::routes())
        .merge(accounts::routes())
        // Confluent specifies the registry's API, and the console is not an API.
        .merge(schemas::routes().merge(console::routes()).into())
        .with_state(context.clone())
        .merge(jobs::routes(context))
        .merge(monitoring)
        .merge(maintenance)
        .merge(backup)
        .merge(volt_json::routes().with_state(Arc::new(volt_json)))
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
