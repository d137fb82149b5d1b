//! The HTTP endpoints that policies declare. Each policy defines its own request and response fields.
//!
//! Paths are resolved on each request, so deploying a policy needs no restart. If the caller sets a deadline
//! and evaluation misses it, the caller gets a fallback response without a score.

use crate::{
    HttpContext, bank_messages,
    call::{self, Reply},
    error::{ApiError, Result},
    procedures::{IDEMPOTENT_REPLAYED, identity},
};
use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, request::Parts},
    response::{IntoResponse, Response},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_node::{
    calls::{
        admission::WhenBusy,
        router::AdmissionError,
        single::{KeyScope, Prepared, SingleCall},
    },
    security::Caller,
};
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::{
    Policy,
    formats::{
        json_event::{self, MessageError},
        json_response, prepare,
    },
    model::Format,
    runtime::{decide, dry_run::DETAIL_COLUMNS},
};
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// The reason reported in a fallback response.
pub(crate) const PAST_DEADLINE: &str = "Not evaluated within the deadline";

/// The query parameter that evaluates an event without storing anything.
pub const DRY_RUN: &str = "dry_run";

pub(crate) static DEADLINE_MS: HeaderName = HeaderName::from_static("deadline-ms");

/// The response of a policy's HTTP endpoint.
pub(crate) struct PolicyResponse {
    pub(crate) status: StatusCode,
    /// `None` if there is no body.
    pub(crate) media_type: Option<&'static str>,
    pub(crate) body: Vec<u8>,
    /// Whether this is the stored response for the request's `Idempotency-Key`.
    pub(crate) is_replayed: bool,
    /// A field of the request that appears to be misspelled.
    pub(crate) warning: Option<MessageError>,
}

impl PolicyResponse {
    fn json(status: StatusCode, body: Vec<u8>) -> PolicyResponse {
        PolicyResponse {
            status,
            media_type: Some("application/json"),
            body,
            is_replayed: false,
            warning: None,
        }
    }

    /// Returns the headers specific to this response, as name-value pairs.
    fn headers(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let media_type = self.media_type.map(|media_type| ("content-type", media_type));
        media_type.into_iter().chain(self.is_replayed.then_some((IDEMPOTENT_REPLAYED, "true")))
    }
}

impl IntoResponse for PolicyResponse {
    fn into_response(self) -> Response {
        let header = |(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        // Leave space for the security headers and those that hyper adds.
        let mut headers = HeaderMap::with_capacity(8);
        headers.extend(self.headers().map(header));
        if let Some(warning) = self.warning {
            let text = warning.to_string().escape_default().to_string();
            headers.insert("tollgate-warning", text.try_into().expect("the text is printable ASCII"));
        }

        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        *response.headers_mut() = headers;
        response
    }
}

/// Returns the policy at the request's path. Fails if there is none or if the method is not POST.
pub(crate) fn policy_for(
    context: &HttpContext,
    Parts { method, uri, .. }: &Parts,
) -> Result<(ProcedureId, Arc<Policy>)> {
    let policy = policy_at(context, uri)?;
    if method != Method::POST {
        let text = format!("{} does not support method {method}; send events with POST", uri.path());
        return Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", text));
    }
    Ok(policy)
}

/// Evaluates the event in `body`. The caller's deadline is measured from `started`.
pub(crate) async fn decide(
    context: &Arc<HttpContext>,
    caller: &Caller,
    (mut procedure, mut policy): (ProcedureId, Arc<Policy>),
    Parts { uri, headers, .. }: &Parts,
    body: &[u8],
    started: Instant,
) -> Result<PolicyResponse> {
    let is_dry_run = is_dry_run(uri)?;
    let identity = identity(headers)?;
    let identity = if is_dry_run { None } else { identity };
    let deadline = deadline(headers, started)?;

    loop {
        caller.check_call(&context.router.registry(), procedure)?;
        if policy.trigger.http.as_ref().is_some_and(|endpoint| !matches!(endpoint.format, Format::Json)) {
            let response =
                Box::pin(bank_messages::decide(context, uri, (procedure, &policy), body, deadline));
            return response.await.map_err(|error| with_field_name(&policy, error));
        }

        let has_key = identity.is_some();
        let mut warning = None;
        let error = match evaluate(context, &policy, procedure, body, identity, deadline, &mut warning).await
        {
            Ok(Some(reply)) => {
                let json = reply_json(context, uri, policy, &reply, started)?;
                let response = PolicyResponse::json(StatusCode::OK, json);
                return Ok(PolicyResponse { is_replayed: reply.is_replayed, warning, ..response });
            }
            Ok(None) => {
                return fallback(context, &policy, body, started)
                    .map(|response| PolicyResponse { warning, ..response })
                    .map_err(|error| if has_key { no_fallback() } else { with_field_name(&policy, error) });
            }
            Err(error) => with_field_name(&policy, error),
        };

        // If the policy was redeployed concurrently, retry, because the new version may accept the request.
        let (current_procedure, current_policy) = policy_at(context, uri)?;
        if !error.status.is_client_error() || Arc::ptr_eq(&current_policy, &policy) {
            return Err(error);
        }

        procedure = current_procedure;
        policy = current_policy;
    }
}

pub(crate) fn policy_at(context: &HttpContext, uri: &Uri) -> Result<(ProcedureId, Arc<Policy>)> {
    let registry = context.router.registry();
    let Some(procedure) = registry.find_path(uri.path()) else {
        return Err(path_not_found(uri));
    };

    let policy = registry.get(procedure).policy.clone().expect("only policies register paths");
    if is_dry_run(uri)? {
        Ok((registry.find(&policy.trigger.dry_run_procedure()).ok_or_else(|| path_not_found(uri))?, policy))
    } else {
        Ok((procedure, policy))
    }
}

fn is_dry_run(uri: &Uri) -> Result<bool> {
    let mut parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let Some((_, value)) = parameters.find(|(name, _)| name == DRY_RUN) else { return Ok(false) };
    value.to_ascii_lowercase().parse().map_err(|_| {
        let error = ApiError::malformed(format!("invalid {DRY_RUN} value '{value:.80}'; use true or false"));
        ApiError { parameter: Some(DRY_RUN.to_string()), ..error }
    })
}

/// Adds the features and model scores at the end of a dry run's `row` to the JSON object in `body`.
fn append_details(row: &[Value], body: &mut Vec<u8>) {
    body.pop();
    for (name, json) in DETAIL_COLUMNS.iter().zip(&row[row.len() - DETAIL_COLUMNS.len()..]) {
        let separator = if body.len() > 1 { "," } else { "" };
        body.extend_from_slice(format!("{separator}\"{name}\":{json}").as_bytes());
    }
    body.push(b'}');
}

pub(crate) fn path_not_found(uri: &Uri) -> ApiError {
    ApiError::not_found(format!("path {} not found", uri.path()))
}

/// Returns the deadline from the optional `Deadline-Ms` header.
fn deadline(headers: &HeaderMap, started: Instant) -> Result<Option<Instant>> {
    let Some(value) = headers.get(&DEADLINE_MS) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.parse::<u32>().ok()) {
        Some(ms @ 1..) => Ok(Some(started + Duration::from_millis(ms.into()))),
        _ => {
            let error = ApiError::malformed(
                "Deadline-Ms must be a positive integer number of milliseconds, such as 50",
            );
            Err(ApiError { parameter: Some("Deadline-Ms".to_string()), ..error })
        }
    }
}

/// Submits the event and awaits the reply. Returns `None` if the deadline passes after submission.
async fn evaluate(
    context: &Arc<HttpContext>,
    policy: &Policy,
    procedure: ProcedureId,
    body: &[u8],
    identity: Option<&[u8]>,
    deadline: Option<Instant>,
    warning: &mut Option<MessageError>,
) -> Result<Option<Reply>> {
    let procedure = context.router.admit_id(procedure)?;
    let identity = identity.map(|key| (key, KeyScope::Endpoint));
    let mut call = SingleCall { procedure, parameters: Vec::new(), destination: None, identity };
    match read_event(context, policy, body, warning) {
        Ok(fields) => call.parameters = fields,
        Err(error) => return Err(call::refuse(context, call, error).await),
    }

    let prepared = prepare_event(context, policy, &call.parameters);
    let when_busy = WhenBusy::Reject { deadline };
    let pending = call.submit_prepared(prepared, &context.router, &context.latency, when_busy).await?;
    Ok(call::reply_by(pending, deadline).await?)
}

/// Converts a request body to the parameter set of the policy's procedure.
pub(crate) fn encode_event(
    context: &HttpContext,
    policy: &Policy,
    body: &[u8],
    warning: &mut Option<MessageError>,
) -> Result<Vec<u8>> {
    let fields = read_event(context, policy, body, warning)?;
    let prepared = prepare_event(context, policy, &fields).map_err(AdmissionError::from)?;
    Ok(prepared.unwrap_or(fields))
}

/// Returns the fields of a request body as a parameter set.
fn read_event(
    context: &HttpContext,
    policy: &Policy,
    body: &[u8],
    warning: &mut Option<MessageError>,
) -> Result<Vec<u8>> {
    let http = policy.trigger.http.as_ref().expect("the policy was looked up by its HTTP path");
    let mut fields = Vec::with_capacity(256);
    *warning =
        json_event::read(body, &http.inputs, policy.event.fields(), policy.event.unknown_fields, &mut fields)
            .map_err(parse_error)?;

    if let Some(warning) = warning {
        context.router.log_misspelling(policy, warning);
    }

    Ok(fields)
}

fn prepare_event(context: &HttpContext, policy: &Policy, fields: &[u8]) -> Prepared {
    let prepare = || prepare::parameters(&policy.event, &policy.trigger, context.router.token_key(), fields);
    policy.event.needs_preparation().then(prepare).transpose()
}

pub(crate) fn parse_error(error: MessageError) -> ApiError {
    match error {
        MessageError::Malformed(_) => ApiError::malformed(format!("invalid request body: {error}")),
        MessageError::Member { member, reason } => {
            let error = ApiError::parameter(&member, reason);
            ApiError { is_message_path: true, ..error }
        }
    }
}

/// Builds the fallback response, which has no score. The status is 202 because the event is not known to be
/// committed. Unless the node stops first, the event is still evaluated and counts toward later windows.
fn fallback(context: &HttpContext, policy: &Policy, body: &[u8], started: Instant) -> Result<PolicyResponse> {
    let row = decide::fallback_response(
        policy,
        &encode_event(context, policy, body, &mut None)?,
        clock::wall_us(),
        PAST_DEADLINE,
    );

    let row = row.map_err(AdmissionError::Parameter)?.ok_or_else(no_fallback)?;
    Ok(PolicyResponse::json(StatusCode::ACCEPTED, row_json(policy, &row, started)))
}

/// Returns the error for a missed deadline of an event that is valid only if it is a retry.
pub(crate) fn no_fallback() -> ApiError {
    let message =
        "the deadline passed before the node could check whether this event is a retry; send it again";
    ApiError::unavailable("busy", message)
}

/// The source of the field names for a reply's values.
pub(crate) enum ReplyShape {
    Current(Arc<Policy>),
    /// The field names of a policy version that has been replaced, such as in a reply stored for an
    /// idempotency key.
    Historical(Vec<String>),
}

/// Decodes the single row of a reply. `policy` is the version that was active at submission, but a newer
/// version with different output fields may have made the decision.
pub(crate) fn decode_reply(
    context: &HttpContext,
    uri: &Uri,
    policy: Arc<Policy>,
    reply: &Reply,
) -> Result<(ReplyShape, Vec<Value>)> {
    let response = reply.success()?;
    let malformed = || ApiError::internal("procedure result is not a valid policy decision");
    let table = response.tables.iter().next().and_then(Result::ok).ok_or_else(malformed)?;
    let fields = if is_dry_run(uri)? {
        table.columns().count().checked_sub(DETAIL_COLUMNS.len()).ok_or_else(malformed)?
    } else {
        usize::MAX
    };

    let names = || table.columns().take(fields).map(|(name, _)| name);
    let matches = |policy: &Policy| policy.outputs.has_response_columns(names());
    let shape = if matches(&policy) {
        ReplyShape::Current(policy)
    } else if let Ok((_, newer)) = policy_at(context, uri)
        && matches(&newer)
    {
        ReplyShape::Current(newer)
    } else {
        ReplyShape::Historical(names().map(String::from).collect())
    };

    let row = table.rows().next().and_then(|row| row.ok()?.to_values().ok()).ok_or_else(malformed)?;
    Ok((shape, row))
}

/// Converts a reply to the JSON object that the caller receives.
pub(crate) fn reply_json(
    context: &HttpContext,
    uri: &Uri,
    policy: Arc<Policy>,
    reply: &Reply,
    started: Instant,
) -> Result<Vec<u8>> {
    let (shape, row) = decode_reply(context, uri, policy, reply)?;
    let mut json = match shape {
        ReplyShape::Current(policy) => row_json(&policy, &row, started),
        ReplyShape::Historical(names) => json_response::json_from_columns(&names, &row),
    };

    if is_dry_run(uri)? {
        append_details(&row, &mut json);
    }
    Ok(json)
}

fn row_json(policy: &Policy, row: &[Value], started: Instant) -> Vec<u8> {
    let mut json = Vec::with_capacity(512);
    json_response::write_json(policy, row, started.elapsed().as_micros() as f64 / 1000.0, &mut json);
    json
}

/// Replaces the parameter name in an error with the name of the request field that the caller sent.
pub(crate) fn with_field_name(policy: &Policy, mut error: ApiError) -> ApiError {
    // A field can have the name of a column that is mapped to another field.
    if let Some(parameter) = &mut error.parameter
        && let Some(http) = &policy.trigger.http
        && !error.is_message_path
    {
        *parameter = policy.event.path_of(&http.inputs, parameter);
    }
    error
}
