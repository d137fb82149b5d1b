//! One call over HTTP: through the router to its executor, and its reply back.

use crate::{
    HttpContext,
    budget::{self, ResponseBuffer},
    error::ApiError,
};
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::calls::{
    CallError,
    router::AdmissionError,
    single::{self, Pending, SingleCall},
};
use tollgate_schema::codec::response::Response;
use tollgate_sys::offload;

/// The response frame of a call.
pub(crate) struct Reply {
    frame: Vec<u8>,
    /// It was stored when the call was done; this time nothing was.
    pub(crate) is_repeated: bool,
}

impl Reply {
    pub(crate) fn of_frame(frame: Vec<u8>) -> Reply {
        Reply { frame, is_repeated: false }
    }

    /// The response, whatever it says.
    pub(crate) fn response(&self) -> Result<Response<'_>, ApiError> {
        Response::of_frame(&self.frame).map_err(|error| ApiError::internal(error.to_string()))
    }

    /// The response, if it has the call's results.
    pub(crate) fn success(&self) -> Result<Response<'_>, ApiError> {
        let response = self.response()?;
        ApiError::check(&response)?;
        Ok(response)
    }

    /// What `write` makes of the reply. A large one is written on another thread: this one has other
    /// connections.
    pub(crate) async fn written<F>(self, write: F) -> Result<Vec<u8>, ApiError>
    where
        F: FnOnce(&Reply) -> Result<Vec<u8>, ApiError>,
    {
        budget::reserve_response(self.frame.len())?;
        offload::if_large(self.frame.len(), async { write(&self) }).await
    }
}

/// Encodes a response as JSON within the request's memory budget.
pub(crate) fn to_json(value: &impl serde::Serialize) -> Result<Vec<u8>, ApiError> {
    ResponseBuffer::new().fill(|out| serde_json::to_writer(out, value))
}

/// Runs the call. Waits a bounded time for room in the executor's queue, then as long as the call takes.
pub(crate) async fn run(context: &Arc<HttpContext>, call: SingleCall<'_>) -> Result<Reply, CallError> {
    reply(submit(context, call, Duration::MAX).await?).await
}

/// Hands the call to its executor. Waits a bounded time for room in its queue, and no longer than `patience`.
pub(crate) async fn submit(
    context: &HttpContext,
    call: SingleCall<'_>,
    patience: Duration,
) -> Result<Pending, AdmissionError> {
    let longest = patience.min(Duration::from_millis(limits::HTTP_ADMISSION_MAX_MS));
    let submitted = tokio::time::timeout(longest, call.submit(&context.router, &context.latency)).await;
    submitted.unwrap_or(Err(AdmissionError::Busy))
}

pub(crate) async fn reply(pending: Pending) -> Result<Reply, CallError> {
    let single::Reply { frame, is_repeated } = pending.reply().await?;
    Ok(Reply { frame, is_repeated })
}
