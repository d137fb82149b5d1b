//! Extractors for JSON bodies and query strings, and argument types for authors, timestamps and durations.

use crate::{
    body,
    call::to_json,
    error::{ApiError, Result},
    procedures::json_response,
};
use axum::{
    extract::{FromRequest, FromRequestParts, Query, Request},
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tollgate_node::security::Caller;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::model::outcome_name;
use tollgate_schema::{
    duration::{self, DurationError},
    value::timestamp::{self, parse_iso8601},
};

/// A JSON request body. An empty body is treated as `{}`. Errors include the path of the invalid field.
pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<JsonBody<T>> {
        let body = body::read(request.into_body()).await?;
        let mut json = serde_json::Deserializer::from_slice(if body.is_empty() { b"{}" } else { &body });
        let read = serde_path_to_error::deserialize(&mut json).map_err(|error| error.to_string());
        let result =
            read.and_then(|read| json.end().map(|()| JsonBody(read)).map_err(|error| error.to_string()));
        result.map_err(|error| ApiError::malformed(format!("invalid request body: {error}")))
    }
}

/// A JSON request body that contains a password. Unlike serde's type errors, its errors omit the value.
pub struct SecretBody<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for SecretBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<SecretBody<T>> {
        let read = JsonBody::from_request(request, state).await;
        read.map(|JsonBody(read)| SecretBody(read)).map_err(|mut error| {
            if let Some((member, _)) = error.message.split_once("invalid type:") {
                error.message = format!("{member}invalid type; strings must be quoted");
            }
            error
        })
    }
}

/// Query string parameters.
pub struct QueryParams<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<QueryParams<T>> {
        let Query(options) = Query::try_from_uri(&parts.uri)
            .map_err(|rejection| ApiError::malformed(rejection.body_text()))?;
        Ok(QueryParams(options))
    }
}

/// A 200 response with a JSON body, which is encoded within the request's memory budget.
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        to_json(&self.0).and_then(|json| json_response(StatusCode::OK, json)).into_response()
    }
}

/// The schema of a binary body.
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct Binary(());

/// The self-declared author of an action. It is used only if authentication is disabled.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Author(pub String);

impl TryFrom<String> for Author {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Author, &'static str> {
        let name = name.trim();
        if !(1..=128).contains(&name.len()) {
            return Err("name must be 1 to 128 bytes long");
        }
        Ok(Author(name.to_string()))
    }
}

/// Returns the authenticated user, or else the author that the request declares.
pub fn author_of(caller: &Caller, claim: Option<Author>) -> Option<String> {
    caller.author(claim.map(|person| person.0))
}

/// Parses a comma-separated list of outcomes. Returns all outcomes for `None`.
pub fn parse_outcomes(words: Option<&str>) -> Result<Vec<Outcome>> {
    let Some(words) = words else { return Ok(Outcome::ALL.to_vec()) };
    let known = || Outcome::ALL.into_iter();
    let outcome = |word: &str| {
        known().find(|outcome| outcome_name(*outcome) == word).ok_or_else(|| {
            let known = known().map(outcome_name).collect::<Vec<_>>().join(", ");
            ApiError::malformed(format!(
                "unknown outcome {word:?}; expected a comma-separated list of: {known}"
            ))
        })
    };

    words.split(',').map(outcome).collect()
}

/// A duration such as `7d`, in microseconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DurationArg(pub i64);

impl TryFrom<String> for DurationArg {
    type Error = DurationError;

    fn try_from(text: String) -> Result<DurationArg, DurationError> {
        duration::parse_us(&text).map(DurationArg)
    }
}

impl From<DurationArg> for String {
    fn from(DurationArg(length_us): DurationArg) -> String {
        std::fmt::from_fn(|out| duration::write(length_us, out)).to_string()
    }
}

/// A timestamp, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimestampArg(pub i64);

impl From<TimestampArg> for String {
    fn from(TimestampArg(timestamp_us): TimestampArg) -> String {
        timestamp::Display(timestamp_us).to_string()
    }
}

impl TryFrom<String> for TimestampArg {
    type Error = String;

    fn try_from(text: String) -> Result<TimestampArg, String> {
        parse_iso8601(text.trim()).map(TimestampArg).ok_or_else(|| {
            format!("invalid timestamp '{text}'; expected a value such as 2026-03-02 10:00:00")
        })
    }
}
