//! Submits a procedure call to its executor through the router, and awaits the reply.

use crate::{
    HttpContext,
    budget::{self, ResponseBuffer},
    error::{ApiError, Result},
};
use std::{sync::Arc, time::Instant};
use tollgate_engine::failure::FailureKind;
use tollgate_node::calls::{
    CallError,
    admission::WhenBusy,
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

/// Runs a call, or rejects it if the node is too busy.
pub(crate) async fn run(context: &Arc<HttpContext>, call: SingleCall<'_>) -> Result<Reply, CallError> {
    let when_busy = WhenBusy::Reject { deadline: None };
    reply(call.submit(&context.router, &context.latency, when_busy).await?).await
}

/// Returns the error for a request whose body does not fit the procedure. A deployment can have caused that,
/// so the caller must learn whether an original with the same idempotency key has run.
pub(crate) async fn refuse(
    context: &Arc<HttpContext>,
    mut call: SingleCall<'_>,
    error: ApiError,
) -> ApiError {
    if call.identity.is_none() {
        return error;
    }

    call.parameters.clear();
    match run(context, call).await {
        Err(CallError::Failed(failure)) if failure.kind != FailureKind::Parameter => failure.into(),
        _ => error,
    }
}

/// Awaits the reply. The call is not started if the client disconnects first.
async fn reply(pending: Pending) -> Result<Reply, CallError> {
    Ok(pending.reply_while_connected(budget::client_disconnected()).await?.into())
}

/// Awaits the reply, or returns `None` at the deadline. The caller then acts on a fallback, so a call with a
/// deadline is never abandoned: its event must count toward later limits.
pub(crate) async fn reply_by(
    pending: Pending,
    deadline: Option<Instant>,
) -> Result<Option<Reply>, CallError> {
    let Some(deadline) = deadline else { return reply(pending).await.map(Some) };
    let outcome = tokio::time::timeout_at(deadline.into(), pending.reply()).await;
    Ok(outcome.ok().transpose()?.map(Reply::from))
}
