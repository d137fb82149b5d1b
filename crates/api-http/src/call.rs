//! Submits a procedure call to its executor through the router, and awaits the reply.

use crate::{
    HttpContext,
    budget::{self, ResponseBuffer},
    error::{ApiError, Result},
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
    /// Whether this is the stored reply to an earlier call with the same idempotency key.
    pub(crate) is_replayed: bool,
}

impl Reply {
    pub(crate) fn from_frame(frame: Vec<u8>) -> Reply {
        Reply { frame, is_replayed: false }
    }

    /// Decodes the response without checking its status.
    pub(crate) fn response(&self) -> Result<Response<'_>> {
        Response::from_frame(&self.frame).map_err(ApiError::internal)
    }

    /// Decodes the response, and fails unless its status is success.
    pub(crate) fn success(&self) -> Result<Response<'_>> {
        let response = self.response()?;
        ApiError::check(&response)?;
        Ok(response)
    }

    /// Encodes the reply with `write`. Large replies are encoded on a worker thread so that they do not block
    /// other connections.
    pub(crate) async fn encode_with<F>(self, write: F) -> Result<Vec<u8>>
    where
        F: FnOnce(&Reply) -> Result<Vec<u8>>,
    {
        budget::reserve_response(self.frame.len())?;
        offload::if_large(self.frame.len(), async { write(&self) }).await
    }
}

impl From<single::Reply> for Reply {
    fn from(single::Reply { frame, is_repeated }: single::Reply) -> Reply {
        Reply { frame, is_replayed: is_repeated }
    }
}

/// Encodes a response as JSON within the request's memory budget.
pub(crate) fn to_json(value: &impl serde::Serialize) -> Result<Vec<u8>> {
    ResponseBuffer::new().fill(|out| serde_json::to_writer(out, value))
}

/// Runs a call. The wait for space in the executor's queue has a timeout, but execution does not.
pub(crate) async fn run(context: &Arc<HttpContext>, call: SingleCall<'_>) -> Result<Reply, CallError> {
    reply(submit_prepared(context, call.prepare(&context.router)?, Duration::MAX).await?).await
}

/// Submits a prepared call to its executor. See [`admitted_within`].
pub(crate) async fn submit_prepared(
    context: &HttpContext,
    call: SingleCall<'_>,
    max_wait: Duration,
) -> Result<Pending, AdmissionError> {
    admitted_within(context, max_wait, call.submit_prepared(&context.router, &context.latency)).await
}

/// Awaits a submission. Waits for a flush if memory is short, and then for queue space for
/// `HTTP_ADMISSION_MAX_MS`, but no longer than `max_wait` in total.
pub(crate) async fn admitted_within<T>(
    context: &HttpContext,
    max_wait: Duration,
    submission: impl Future<Output = Result<T, AdmissionError>>,
) -> Result<T, AdmissionError> {
    let queue_wait = Duration::from_millis(limits::HTTP_ADMISSION_MAX_MS);
    let timeout = max_wait.min(context.router.flush_wait_max() + queue_wait);

    tokio::time::timeout(timeout, submission).await.unwrap_or(Err(AdmissionError::Busy))
}

pub(crate) async fn reply(pending: Pending) -> Result<Reply, CallError> {
    Ok(pending.reply().await?.into())
}
