//! The HTTP front end (docs/reference/http-api.md) and the web console, whose files are in `console/`.
//!
//! `routing` finds the route of a request. The request then passes through `connection` (time and memory
//! limits) and `origins` (cross-origin checks) to `handlers` (authorization). On a follower, `relay` forwards
//! it to the leader. Most other modules implement routes that run for every event or that process bulk data.
//! The remaining routes are in `tollgate-api-http-admin`.

pub mod access;
pub mod arguments;
mod bank_messages;
mod body;
pub mod budget;
mod call;
mod connection;
pub mod console;
mod context;
pub mod csv_rows;
pub mod error;
mod handlers;
pub mod import;
pub mod lists;
pub mod masking;
mod max_age;
mod mcp;
pub mod model_files;
mod origins;
pub mod parameters;
pub mod policies;
pub mod policy_batches;
pub mod procedures;
mod query_check;
mod relay;
mod results;
mod revocation;
pub mod routing;
mod schemas;
pub mod search;
mod spans;
mod sql;
pub mod streams;
mod tokens;
mod volt_json;

#[doc(hidden)]
pub use body::decoded_bytes;
pub use context::{AppState, HttpContext};
use origins::OriginPolicy;
use routing::RouteTable;
use std::{net::SocketAddr, pin::Pin, sync::Arc};
use tollgate_procedures::Procedure;
use tollgate_services::sql::system_procedures::SystemProcedures;

/// Serves the HTTP API on `listener` until the task is canceled.
///
/// The future is boxed so that its code is generated in this crate, with this crate's optimization level.
pub fn serve(
    listener: tokio::net::TcpListener,
    context: Arc<HttpContext>,
    routes: RouteTable,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let relay = |cluster| relay::Relay::new(cluster, context.clone());
    let service = connection::Service {
        origin_policy: OriginPolicy::new(&context.config),
        memory_pool: context.memory_pool.clone(),
        relay: context.cluster.clone().map(relay),
        handlers: handlers::Handlers { context: context.clone(), routes: Arc::new(routes.finish()) },
    };

    Box::pin(connection::accept(listener, Arc::new(service), context.port.clone()))
}

/// Returns the routes of this crate. `address` is the address of the HTTP listener.
pub fn routes(
    context: &Arc<HttpContext>,
    system: Arc<dyn SystemProcedures>,
    address: SocketAddr,
) -> RouteTable {
    let mut table = RouteTable::default();
    table.add(context, procedures::routes());
    table.add(context, sql::routes());
    table.add(context, streams::routes());
    table.add(context, import::routes());
    table.add(context, csv_rows::routes());
    table.add(context, mcp::routes());
    table.add(context, search::routes());
    table.add(context, lists::routes());
    table.add(context, tokens::routes());
    table.add(context, model_files::routes());
    table.add(context, schemas::routes());
    table.add(context, console::routes());

    let volt_json = Arc::new(volt_json::VoltJson { context: context.clone(), address, system });
    table.add(&volt_json, volt_json::routes());
    table
}

/// Encodes the JSON body of a call as the procedure's parameter set. Exposed for fuzzing.
#[doc(hidden)]
pub fn parameters_of_body(body: &[u8], procedure: &Procedure) -> Result<Vec<u8>, error::ApiError> {
    let mut parameters = Vec::new();
    let raw = parameters::RawParameters::from_body(body);
    let written = raw.and_then(|raw| raw.write(procedure, &mut parameters));
    written.map(|()| parameters)
}
