//! A response body whose chunks are each computed when the client has received the previous one.

use crate::error::Result;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::Frame;
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};
use tollgate_node::calls::request::{self, RequestContext};
use tollgate_sys::offload;

/// A part of the body, and its producer if more follows.
pub(super) type Chunk<P> = Result<(String, Option<P>)>;

/// The state of a streamed response.
pub(super) trait Producer: Sized + Send + 'static {
    fn next(self) -> impl Future<Output = Chunk<Self>> + Send;
}

/// Returns a body that ends normally only if the producer finishes. It computes the first chunk, so that an
/// early error can still determine the status.
pub(super) async fn body(producer: impl Producer) -> Result<Body> {
    let first = producer.next().await?;
    Ok(Body::new(Chunks { next: Some(Box::pin(async { Ok(first) })), request: request::current() }))
}

struct Chunks<P> {
    next: Option<Pin<Box<dyn Future<Output = Chunk<P>> + Send>>>,
    /// The context for later chunks, which are computed after the handler has returned.
    request: Option<RequestContext>,
}

impl<P: Producer> HttpBody for Chunks<P> {
    type Data = Bytes;
    type Error = String;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, String>>> {
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let chunk = ready!(next.as_mut().poll(cx));
        self.next = None;

        let (text, rest) = chunk.map_err(|error| {
            tracing::warn!(error = error.message, "streaming a decision search failed");
            error.message
        })?;
        if let Some(rest) = rest {
            let next = request::scope(self.request.clone(), rest.next());
            self.next = Some(Box::pin(offload::task(offload::run(next))));
        }

        Poll::Ready(Some(Ok(Frame::data(text.into()))))
    }
}
