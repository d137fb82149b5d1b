//! Request and response bodies that end when the user's permissions are revoked. The client controls how
//! long a transfer takes, so authorizing only the request headers is not enough.

use crate::{budget, error::ApiError};
use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::header,
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use serde_json::json;
use std::{
    error::Error,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tollgate_node::security::{Caller, PermissionDenied};

/// Maximum number of bytes transferred between two checks.
const CHUNK_BYTES: usize = 64 << 10;

/// Makes reading the request body fail after a revocation; see [`body_error`].
pub(crate) fn guard_request(request: Request, caller: &Caller) -> Request {
    request.map(|body| Revocable::wrap(body, caller, false))
}

/// Converts an error from reading a request body.
pub(crate) fn body_error(error: &axum::Error) -> ApiError {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<PermissionDenied>()) {
        Some(denial) => denial.clone().into(),
        None => ApiError::malformed(error.to_string()),
    }
}

/// Makes a streamed or large response end after a revocation. A small one is always delivered, because it
/// may acknowledge a write.
pub(crate) fn guard_response(response: Response, caller: &Caller) -> Response {
    if response.body().size_hint().upper().is_some_and(|bytes| bytes <= CHUNK_BYTES as u64) {
        return response;
    }

    budget::charge_response(response.body().size_hint().lower() as usize);
    let is_ndjson =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|value| value == "application/x-ndjson");
    response.map(|body| Revocable::wrap(body, caller, is_ndjson))
}

struct Revocable {
    body: Body,
    /// The remainder of the last frame of `body`.
    pending: Bytes,
    /// `None` once the revocation has been reported.
    caller: Option<Caller>,
    /// Whether the error can be sent as a last line. Otherwise the transfer is aborted.
    is_ndjson: bool,
}

impl Revocable {
    fn wrap(body: Body, caller: &Caller, is_ndjson: bool) -> Body {
        Body::new(Revocable { body, pending: Bytes::new(), caller: Some(caller.clone()), is_ndjson })
    }
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(caller) = &self.caller else { return Poll::Ready(None) };
        if let Err(denial) = caller.check_revoked() {
            self.caller = None;
            if !self.is_ndjson {
                return Poll::Ready(Some(Err(axum::Error::new(denial))));
            }

            let error = json!({ "error": { "code": "forbidden", "message": denial.to_string() } });
            return Poll::Ready(Some(Ok(Frame::data(format!("\n{error}\n").into()))));
        }

        if self.pending.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => self.pending = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }

        let length = self.pending.len().min(CHUNK_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.pending.split_to(length)))))
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map(|bytes| SizeHint::with_exact(bytes + self.pending.len() as u64)).unwrap_or_default()
    }
}
