//! `POST /api/v1/procedures/{name}`: calls a procedure.

use crate::{
    AppState,
    arguments::QueryParams,
    body, budget,
    call::{self, to_json},
    error::{ApiError, Result},
    parameters::{ProcedureCall, RawParameters},
    results::{ProcedureResult, described_types},
    route,
    routing::{Idempotency, Routes, Subject},
};
use axum::{
    body::Body,
    extract::{Extension, Path, State},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use tollgate_config::limits;
use tollgate_node::{
    calls::single::{KeyScope, SingleCall},
    security::Caller,
};
use utoipa::IntoParams;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const IDEMPOTENT_REPLAYED: &str = "idempotent-replayed";

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Destination {
    /// The target partition of a directed procedure.
    partition: Option<i32>,
}

pub(crate) fn routes() -> Routes {
    vec![route!(
        call_procedure,
        Login,
        Leader,
        Retry,
        subject = Subject::Procedure,
        idempotency = Idempotency::Handled
    )]
}

/// Call a stored procedure by name
#[utoipa::path(
    post, path = "/api/v1/procedures/{name}", tag = "procedures",
    params(
        ("name" = String, Path, description = "The name of the procedure"),
        ("Idempotency-Key" = Option<String>, Header, nullable = false, description = "Makes retries safe"),
        Destination,
    ),
    request_body = ProcedureCall<'_>,
    responses((status = 200, description = "The result tables", body = ProcedureResult<'_>))
)]
async fn call_procedure(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    QueryParams(destination): QueryParams<Destination>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let procedure = context.router.admit(&name)?;
    caller.check_call(&context.router.registry(), procedure)?;

    let identity = identity(&headers)?.map(|key| (key, KeyScope::Procedure));
    let body = body::read(body).await?;
    let sent = RawParameters::from_body(&body)?;
    let mut parameters = Vec::with_capacity(body.len() + 16);
    let written = sent.write(&context.router.registry().get(procedure).procedure, &mut parameters);

    let call = SingleCall { procedure, parameters, destination: destination.partition, identity };
    if let Err(error) = written {
        return Err(call::refuse(&context, call, error).await);
    }

    budget::set_read_only(context.router.registry().get(procedure).procedure.read_only);
    let reply = call::run(&context, call).await?;

    let is_replayed = reply.is_replayed;
    let types = context.router.registry().get(procedure).procedure.result_types.clone();
    let json = reply.encode_with(move |reply| {
        let response = reply.success()?;
        to_json(&ProcedureResult::new(&response, &described_types(&response).unwrap_or(types)))
    });
    let mut response = json_response(StatusCode::OK, json.await?)?;
    if is_replayed {
        response.headers_mut().insert(IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
    }

    Ok(response)
}

/// Returns the value of the optional `Idempotency-Key` header.
pub fn identity(headers: &HeaderMap) -> Result<Option<&[u8]>> {
    let Some(value) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let key = value.as_bytes();
    if key.is_empty() || key.len() > limits::IDENTITY_BYTES_MAX {
        let text = format!("Idempotency-Key must be 1 to {} bytes long", limits::IDENTITY_BYTES_MAX);
        let error = ApiError::malformed(text);
        return Err(ApiError { parameter: Some("Idempotency-Key".to_string()), ..error });
    }

    Ok(Some(key))
}

/// Builds a response from serialized JSON.
pub(crate) fn json_response(status: StatusCode, json: Vec<u8>) -> Result<Response> {
    let content_type = (header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok((status, [content_type], json).into_response())
}
