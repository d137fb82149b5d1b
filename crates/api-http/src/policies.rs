//! The paths that policies have: an event comes as the JSON that its policy describes, and the answer has the
//! members that it names. Calls that are not there by another path end here, so a new policy needs no
//! restart. A caller who gives a deadline is answered by then, without a score if need be.

use crate::{
    HttpContext, bank_messages,
    call::{self, Reply},
    error::ApiError,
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
    calls::{router::AdmissionError, single::SingleCall},
    security::Caller,
};
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::{
    Policy,
    formats::{
        json_event::{self, MessageError},
        json_response, tokens,
    },
    model::Format,
    runtime::decide,
};
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// The reason in an answer that could not wait for the rules.
pub(crate) const PAST_DEADLINE: &str = "Not judged within the deadline";

static DEADLINE_MS: HeaderName = HeaderName::from_static("deadline-ms");

/// The response of a policy's HTTP endpoint.
pub(crate) struct PolicyResponse {
    pub(crate) status: StatusCode,
    /// `None` if there is no body.
    pub(crate) media_type: Option<&'static str>,
    pub(crate) body: Vec<u8>,
    /// Whether this is the stored response for the request's `Idempotency-Key`.
    pub(crate) is_replayed: bool,
}

impl PolicyResponse {
    fn json(status: StatusCode, body: Vec<u8>) -> PolicyResponse {
        PolicyResponse { status, media_type: Some("application/json"), body, is_replayed: false }
    }

    /// Its own, as names and values.
    fn headers(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let media_type = self.media_type.map(|media_type| ("content-type", media_type));
        media_type.into_iter().chain(self.is_replayed.then_some((IDEMPOTENT_REPLAYED, "true")))
    }
}

impl IntoResponse for PolicyResponse {
    fn into_response(self) -> Response {
        let header = |(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        (self.status, HeaderMap::from_iter(self.headers().map(header)), Body::from(self.body)).into_response()
    }
}

/// The policy that a request asks, if it asks rightly.
pub(crate) fn policy_for(
    context: &HttpContext,
    Parts { method, uri, .. }: &Parts,
) -> Result<(ProcedureId, Arc<Policy>), ApiError> {
    let policy = policy_at(context, uri)?;
    if method != Method::POST {
        let text = format!("{} does not take {method}: it judges what is sent by POST", uri.path());
        return Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", text));
    }
    Ok(policy)
}

/// `began`: from when the caller's deadline counts.
pub(crate) async fn decide(
    context: &Arc<HttpContext>,
    caller: &Caller,
    (mut procedure, mut policy): (ProcedureId, Arc<Policy>),
    Parts { uri, headers, .. }: &Parts,
    body: &[u8],
    began: Instant,
) -> Result<PolicyResponse, ApiError> {
    let identity = identity(headers)?;
    let deadline = deadline(headers, began)?;
    loop {
        caller.check_call(&context.router.registry(), procedure)?;
        if policy.trigger.http.as_ref().is_some_and(|door| !matches!(door.format, Format::Json)) {
            let answer = Box::pin(bank_messages::decide(context, uri, (procedure, &policy), body, deadline));
            return answer.await.map_err(|error| as_member(&policy, error));
        }
        let error = match judge(context, &policy, procedure, body, identity, deadline).await {
            Ok(Some(reply)) => {
                let answer = match row_of(context, uri, policy, &reply)? {
                    (ReplyShape::Of(policy), row) => respond(StatusCode::OK, &policy, &row, began),
                    (ReplyShape::Former(names), row) => {
                        PolicyResponse::json(StatusCode::OK, json_response::former_json(&names, &row))
                    }
                };
                return Ok(PolicyResponse { is_replayed: reply.is_repeated, ..answer });
            }
            Ok(None) => {
                return fallback(context, &policy, body, began).map_err(|error| as_member(&policy, error));
            }
            Err(error) => as_member(&policy, error),
        };
        // What was refused by rules that another deployment has replaced may be right by those of now.
        let now = policy_at(context, uri)?;
        if !error.status.is_client_error() || Arc::ptr_eq(&now.1, &policy) {
            return Err(error);
        }
        (procedure, policy) = now;
    }
}

pub(crate) fn policy_at(context: &HttpContext, uri: &Uri) -> Result<(ProcedureId, Arc<Policy>), ApiError> {
    let registry = context.router.registry();
    let Some(procedure) = registry.find_path(uri.path()) else {
        return Err(nothing_at(uri));
    };
    let policy = registry.get(procedure).policy.clone();
    Ok((procedure, policy.expect("a path leads to a policy")))
}

pub(crate) fn nothing_at(uri: &Uri) -> ApiError {
    ApiError::not_found(format!("there is nothing at {}", uri.path()))
}

/// Until when the caller waits, if it says so.
fn deadline(headers: &HeaderMap, began: Instant) -> Result<Option<Instant>, ApiError> {
    let Some(value) = headers.get(&DEADLINE_MS) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.parse::<u32>().ok()) {
        Some(ms @ 1..) => Ok(Some(began + Duration::from_millis(ms.into()))),
        _ => {
            let error =
                ApiError::malformed("Deadline-Ms must be a whole number of milliseconds above 0, such as 50");
            Err(ApiError { parameter: Some("Deadline-Ms".to_string()), ..error })
        }
    }
}

/// `None`: the event is on its way, and the deadline has passed.
async fn judge(
    context: &Arc<HttpContext>,
    policy: &Policy,
    procedure: ProcedureId,
    body: &[u8],
    identity: Option<&[u8]>,
    deadline: Option<Instant>,
) -> Result<Option<Reply>, ApiError> {
    let parameters = parameters_of(context, policy, body)?;
    let procedure = context.router.admit_id(procedure)?;
    let call = SingleCall { procedure, parameters, destination: None, identity };
    let Some(deadline) = deadline else { return Ok(Some(call::run(context, call).await?)) };
    let pending = call::submit(context, call, deadline.saturating_duration_since(clock::now())).await?;
    Ok(tokio::time::timeout_at(deadline.into(), call::reply(pending)).await.ok().transpose()?)
}

fn parameters_of(context: &HttpContext, policy: &Policy, body: &[u8]) -> Result<Vec<u8>, ApiError> {
    let http = policy.trigger.http.as_ref().expect("it was found by its path");
    let mut parameters = Vec::with_capacity(256);
    json_event::read(body, &http.inputs, &policy.event.parameters, &mut parameters)
        .map_err(|error| unreadable(policy, error))?;
    if policy.has_tokens() {
        parameters =
            tokens::tokenize(&policy.event, &policy.trigger, context.router.token_key(), &parameters)
                .map_err(AdmissionError::from)?;
    }
    Ok(parameters)
}

pub(crate) fn unreadable(policy: &Policy, error: MessageError) -> ApiError {
    match error {
        MessageError::Malformed(_) => {
            ApiError::malformed(tokens::masked(&policy.event, format!("the body: {error}")))
        }
        MessageError::Member { member, reason } => {
            ApiError::parameter(&member, tokens::masked(&policy.event, reason))
        }
    }
}

/// The answer without a score. Its status is 202, because it acknowledges nothing: the event is still judged,
/// so that the windows of later ones count it, unless the node ends first.
fn fallback(
    context: &HttpContext,
    policy: &Policy,
    body: &[u8],
    began: Instant,
) -> Result<PolicyResponse, ApiError> {
    let row = decide::fallback_answer(
        policy,
        &parameters_of(context, policy, body)?,
        clock::wall_us(),
        PAST_DEADLINE,
    );
    Ok(respond(StatusCode::ACCEPTED, policy, &row.map_err(AdmissionError::Parameter)?, began))
}

/// What says which members the values of a reply are.
pub(crate) enum ReplyShape {
    Of(Arc<Policy>),
    /// Their names. The version that gave them is gone: the reply may have been kept for its key.
    Former(Vec<String>),
}

/// The one row of the reply. `policy`: as it was when the call was made; the one that decided may have taken
/// its place since, with other members.
pub(crate) fn row_of(
    context: &HttpContext,
    uri: &Uri,
    policy: Arc<Policy>,
    reply: &Reply,
) -> Result<(ReplyShape, Vec<Value>), ApiError> {
    let response = reply.success()?;
    let broken = || ApiError::internal("the procedure's answer is no policy's");
    let table = response.tables.iter().next().and_then(Result::ok).ok_or_else(broken)?;
    let names = || table.columns().map(|(name, _)| name);
    let fits = |policy: &Arc<Policy>| policy.outputs.answers_with(names());
    let policy = Some(policy).filter(fits).or_else(|| Some(policy_at(context, uri).ok()?.1).filter(fits));
    let members =
        policy.map_or_else(|| ReplyShape::Former(names().map(String::from).collect()), ReplyShape::Of);
    let row = table.rows().next().and_then(|row| row.ok()?.to_values().ok()).ok_or_else(broken)?;
    Ok((members, row))
}

fn respond(status: StatusCode, policy: &Policy, row: &[Value], began: Instant) -> PolicyResponse {
    let mut json = Vec::with_capacity(512);
    json_response::write_json(&policy.outputs, row, began.elapsed().as_micros() as f64 / 1000.0, &mut json);
    PolicyResponse::json(status, json)
}

/// Callers know members of their JSON, not parameters.
fn as_member(policy: &Policy, mut error: ApiError) -> ApiError {
    let names = policy.event.parameters.iter().map(|parameter| &parameter.name);
    let inputs = policy.trigger.http.iter().flat_map(|http| &http.inputs);
    if let Some(parameter) = &mut error.parameter
        && let Some((_, input)) = names.zip(inputs).find(|(name, _)| *name == parameter)
    {
        *parameter = input.member();
    }
    error
}
