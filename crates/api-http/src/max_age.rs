//! Bounded-staleness reads. A client sets `Max-Age-Ms` to let a follower serve the request from its local
//! replica, and the response reports the actual staleness.

use crate::error::{ApiError, Result};
use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, request::Parts},
};
use std::time::Duration;
use tollgate_node::runtime::executors::LocalCopy;
use utoipa::IntoParams;

/// The response header with the staleness of the returned rows, in milliseconds.
pub(crate) const AGE_HEADER: &str = "tollgate-age-ms";

/// The staleness bound of a request, and the replica selected to serve it.
#[derive(Clone, Copy, Default, IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct MaxAge {
    /// Makes the request read-only, and lets a follower serve it from data up to this many milliseconds old.
    #[param(rename = "Max-Age-Ms", value_type = Option<u64>, nullable = false)]
    pub(crate) limit: Option<Duration>,
    /// The local replica, if this node serves the request from it.
    #[param(ignore, value_type = bool)]
    pub(crate) copy: Option<LocalCopy>,
}

impl<S: Sync> FromRequestParts<S> for MaxAge {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<MaxAge> {
        Ok(MaxAge { limit: limit(&parts.headers)?, copy: parts.extensions.get().copied() })
    }
}

/// Returns the staleness bound of a request, if it has one.
pub(crate) fn limit(headers: &HeaderMap) -> Result<Option<Duration>> {
    let Some(value) = headers.get("max-age-ms") else { return Ok(None) };
    let ms = value.to_str().ok().and_then(|text| text.parse().ok()).ok_or_else(|| {
        let error = ApiError::malformed("Max-Age-Ms must be a whole number of milliseconds, such as 1000");
        ApiError { parameter: Some("Max-Age-Ms".to_string()), ..error }
    })?;
    Ok(Some(Duration::from_millis(ms)))
}
