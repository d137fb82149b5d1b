//! Memory accounting for one HTTP request and its response.
//!
//! The budget is task-local, so every handler that reads a body or encodes JSON is charged for it without
//! having to pass the budget along.

use crate::{
    connection::ConnectionState,
    error::{ApiError, Result},
};
use axum::{
    body::{Body, HttpBody},
    http::StatusCode,
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tollgate_config::limits::HTTP_BODY_BYTES_MAX;
use tollgate_sys::{
    memory_pool::{OutOfMemory, Reservation, SMALL_REQUEST_BYTES_MAX},
    offload,
};

/// hyper copies each chunk of a response into a buffer that it keeps for the life of the connection.
const CHUNK_BYTES: usize = 16 << 10;

tokio::task_local! {
    static BUDGET: Arc<Mutex<Budget>>;
}

/// The resources of one request.
pub(crate) struct Budget {
    connection: Arc<ConnectionState>,
    request: Reservation,
    response: Reservation,
    is_read_only: bool,
    body_bytes_max: usize,
    /// Whether the rest of the handler runs on worker threads.
    is_offloaded: bool,
}

impl Budget {
    /// Creates the budget of a request that is not authenticated yet.
    pub(crate) fn new(connection: Arc<ConnectionState>, is_read_only: bool, body_bytes_max: usize) -> Budget {
        let request = connection.pool.unauthenticated_reservation();
        let response = connection.pool.unauthenticated_reservation();
        Budget { connection, request, response, is_read_only, body_bytes_max, is_offloaded: false }
    }

    /// Runs a handler under this budget. The response stays charged until the client has received it.
    pub(crate) async fn scope(self, handler: impl Future<Output = Response>) -> Response {
        let budget = Arc::new(Mutex::new(self));
        let handler = offload::whenever(|| budget.lock().is_offloaded, handler);
        let response = BUDGET.scope(budget.clone(), handler).await;
        if response.body().size_hint().upper().is_some_and(|bytes| bytes <= CHUNK_BYTES as u64) {
            return response;
        }

        let memory = budget.lock().response.take();
        response.map(|inner| Body::new(ChargedBody { inner, unsent: Bytes::new(), memory }))
    }

    fn reserve_response(&mut self, bytes: usize) -> Result<()> {
        let total = self.response.bytes() + bytes;
        if self.is_read_only {
            return Ok(self.response.try_resize(total)?);
        }

        // The change is already committed, so the error must not invite a retry.
        if total <= SMALL_REQUEST_BYTES_MAX {
            self.response.force_resize(total);
            return Ok(());
        }

        self.response.try_resize(total).map_err(|_| {
            let message = format!(
                "the request was executed, but its response needs {total} bytes, more than the free request \
                 memory; select less data, or raise limits.memory_bytes"
            );
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "result_too_long", message)
        })
    }
}

fn with<R>(action: impl FnOnce(&mut Budget) -> R) -> Option<R> {
    BUDGET.try_with(|budget| action(&mut budget.lock())).ok()
}

/// Returns the connection of the current request.
///
/// # Panics
///
/// Panics outside a [`Budget::scope`].
pub(crate) fn connection() -> Arc<ConnectionState> {
    BUDGET.with(|budget| budget.lock().connection.clone())
}

/// Moves the request from the allowance for unauthenticated clients to the main pool.
pub(crate) fn set_authenticated() {
    with(|budget| {
        budget.connection.slot.record_login();
        budget.connection.pool.authenticate(&mut budget.request);
        budget.connection.pool.authenticate(&mut budget.response);
    });
}

/// Records whether the request can be retried if there is no memory for its response.
pub(crate) fn set_read_only(is_read_only: bool) {
    with(|budget| budget.is_read_only = is_read_only);
}

/// Returns the size limit of the request body.
pub(crate) fn body_bytes_max() -> usize {
    with(|budget| budget.body_bytes_max).unwrap_or(HTTP_BODY_BYTES_MAX)
}

/// Moves the rest of the handler off the network thread.
pub async fn offload_handler() {
    with(|budget| budget.is_offloaded = true);
    tokio::task::yield_now().await;
}

/// Ensures that at least `bytes` are reserved for the request until its handler returns.
pub fn reserve_request(bytes: usize) -> Result<(), OutOfMemory> {
    with(|budget| budget.request.try_resize(bytes.max(budget.request.bytes()))).unwrap_or(Ok(()))
}

/// Reserves `bytes` more for the response.
pub(crate) fn reserve_response(bytes: usize) -> Result<()> {
    with(|budget| budget.reserve_response(bytes)).unwrap_or(Ok(()))
}

/// Sets the charge to the size of a finished response that will be sent in slices.
pub(crate) fn charge_response(bytes: usize) {
    with(|budget| budget.response.force_resize(bytes));
}

/// Completes once the client has closed its connection.
pub async fn client_disconnected() {
    match with(|budget| budget.connection.disconnect) {
        Some(disconnect) => disconnect.wait().await,
        None => std::future::pending().await,
    }
}

/// A response buffer that reserves memory before it grows. It can be moved to another thread.
pub(crate) struct ResponseBuffer {
    bytes: Vec<u8>,
    budget: Option<Arc<Mutex<Budget>>>,
    rejection: Option<ApiError>,
}

impl ResponseBuffer {
    pub(crate) fn new() -> ResponseBuffer {
        let budget = BUDGET.try_with(Arc::clone).ok();
        ResponseBuffer { bytes: Vec::with_capacity(256), budget, rejection: None }
    }

    /// Returns the output of `encode`, or an error if it fails or runs out of request memory.
    pub(crate) fn fill<E: std::fmt::Display>(
        mut self,
        encode: impl FnOnce(&mut ResponseBuffer) -> Result<(), E>,
    ) -> Result<Vec<u8>> {
        match (encode(&mut self), self.rejection) {
            (_, Some(rejection)) => Err(rejection),
            (Err(error), None) => Err(ApiError::internal(error)),
            (Ok(()), None) => Ok(self.bytes),
        }
    }

    #[cold]
    fn grow(&mut self, additional: usize) -> io::Result<()> {
        let capacity = (self.bytes.len() + additional).max(2 * self.bytes.capacity());
        if let Some(budget) = &self.budget
            && let Err(rejection) = budget.lock().reserve_response(capacity - self.bytes.capacity())
        {
            self.rejection = Some(rejection);
            return Err(io::ErrorKind::OutOfMemory.into());
        }

        self.bytes.reserve_exact(capacity - self.bytes.len());
        Ok(())
    }
}

impl io::Write for ResponseBuffer {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.bytes.capacity() - self.bytes.len() {
            self.grow(bytes.len())?;
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A response body that is sent in chunks, and charged until the last one is sent.
struct ChargedBody {
    inner: Body,
    unsent: Bytes,
    memory: Reservation,
}

impl HttpBody for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.unsent.is_empty() {
            let data = match ready!(Pin::new(&mut self.inner).poll_frame(context)) {
                Some(Ok(frame)) if frame.is_data() => frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            };

            // The frame may be a slice of a larger buffer that is already charged.
            let bytes = data.len().max(self.memory.bytes());
            self.memory.force_resize(bytes);
            self.unsent = data;
        }

        let length = self.unsent.len().min(CHUNK_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let total = self.inner.size_hint().exact().map(|bytes| bytes + self.unsent.len() as u64);
        total.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
