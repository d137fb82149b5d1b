//! The HTTP front end (docs/reference/http-api.md) and the web console, whose files are in `console/`.
//!
//! A request passes through `connection` (time and memory limits), `origins` (cross-origin checks) and
//! `access` (authorization) to `handlers`. On a follower, `relay` forwards it to the leader. Most other
//! modules implement one group of endpoints, and `openapi` derives their description.

pub mod access;
mod activity;
pub mod arguments;
mod bank_messages;
mod body;
pub mod budget;
mod call;
mod connection;
mod console;
mod context;
pub mod error;
mod handlers;
mod import;
mod lists;
pub mod masking;
mod max_age;
mod mcp;
mod model_files;
mod origins;
pub mod parameters;
pub mod policies;
pub mod procedures;
mod query_check;
mod relay;
mod results;
mod revocation;
mod schemas;
pub mod search;
mod spans;
mod sql;
mod streams;
mod tokens;
mod volt_json;

use axum::http::{Method, StatusCode, Uri};
#[doc(hidden)]
pub use body::decoded_bytes;
pub use context::HttpContext;
use error::ApiError;
use origins::OriginPolicy;
pub use query_check::ApiDescription;
use std::{net::SocketAddr, sync::Arc};
use tollgate_procedures::Procedure;
use tollgate_services::sql::system_procedures::SystemProcedures;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Serves the HTTP API on `listener` until the task is canceled.
pub async fn serve(listener: tokio::net::TcpListener, context: Arc<HttpContext>, routes: OpenApiRouter) {
    let (routes, description) = routes.split_for_parts();
    let routes = routes
        .fallback(async |uri: Uri| policies::path_not_found(&uri))
        .method_not_allowed_fallback(wrong_method);
    let relay = |cluster| relay::Relay::new(cluster, context.clone());
    let service = connection::Service {
        origin_policy: OriginPolicy::new(&context.config),
        memory_pool: context.memory_pool.clone(),
        relay: context.cluster.clone().map(relay),
        handlers: handlers::Handlers::new(context.clone(), routes, ApiDescription(description)),
    };
    connection::accept(listener, Arc::new(service), context.port.clone()).await;
}

/// Returns the routes of this crate. `address` is the address of the HTTP listener.
pub fn routes(
    context: &Arc<HttpContext>,
    system: Arc<dyn SystemProcedures>,
    address: SocketAddr,
) -> OpenApiRouter {
    let volt_json = volt_json::VoltJson { context: context.clone(), address, system };
    OpenApiRouter::new()
        .routes(routes!(procedures::call))
        .routes(routes!(sql::handle))
        .routes(routes!(streams::list))
        .routes(routes!(streams::read))
        .routes(routes!(import::handle))
        .routes(routes!(mcp::handle))
        .merge(search::routes())
        .merge(activity::routes())
        .merge(lists::routes())
        .merge(tokens::routes())
        .merge(model_files::routes())
        .merge(schemas::routes().merge(console::routes()).into())
        .with_state(context.clone())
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
