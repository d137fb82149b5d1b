//! `Max-Age-Ms`: a reader says how old the rows may be, so that a follower can answer from its own. The
//! answer says how old they were. It never knows: what is read.

use crate::error::ApiError;
use axum::{
    extract::{FromRequestParts, Request},
    http::{HeaderMap, Method, request::Parts},
};
use std::time::Duration;
use tollgate_node::runtime::executors::LocalCopy;

/// How old the rows were that an answer shows, in milliseconds.
pub(crate) const AGE_HEADER: &str = "tollgate-age-ms";

/// What a request's header has come to.
#[derive(Clone, Copy, Default)]
pub(crate) struct MaxAge {
    /// It has the header, which only requests that read may have.
    pub(crate) limit: Option<Duration>,
    /// This node answers from that.
    pub(crate) copy: Option<LocalCopy>,
}

impl<S: Sync> FromRequestParts<S> for MaxAge {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<MaxAge, ApiError> {
        Ok(MaxAge { limit: limit(&parts.headers)?, copy: parts.extensions.get().copied() })
    }
}

/// The limit of a request that a follower may answer.
pub(crate) fn of_read(request: &Request) -> Option<Duration> {
    let is_read = match *request.method() {
        Method::GET => request.uri().path().starts_with("/api/v1/streams/"),
        _ => request.uri().path() == "/api/v1/sql",
    };
    is_read.then(|| limit(request.headers()).ok()?)?
}

fn limit(headers: &HeaderMap) -> Result<Option<Duration>, ApiError> {
    let Some(value) = headers.get("max-age-ms") else { return Ok(None) };
    let ms = value.to_str().ok().and_then(|text| text.parse().ok()).ok_or_else(|| {
        let error = ApiError::malformed("Max-Age-Ms must be a whole number of milliseconds, such as 1000");
        ApiError { parameter: Some("Max-Age-Ms".to_string()), ..error }
    })?;
    Ok(Some(Duration::from_millis(ms)))
}
