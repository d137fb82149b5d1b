//! HTTP connection handling, with timeouts for slow request headers and for clients that stop reading.
//!
//! A connection in a slot reserved for operators serves a single monitoring or administration request.

use crate::{
    budget::Budget,
    error::ApiError,
    handlers::Handlers,
    origins::{self, OriginPolicy},
    relay::{self, Relay},
    routing::MatchedRoute,
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpListener,
    time::{Instant, Sleep},
};
use tollgate_config::limits;
use tollgate_node::{
    ports::{
        client::{Client, ClientIdentity},
        disconnect::Disconnect,
        port::{ConnectionSlot, InFlight, Port, Reason, RejectMessages},
    },
    security::KeyCache,
};
use tollgate_sys::{
    memory_pool::{MemoryPool, Reservation},
    tls::Stream,
};

/// The stages of request processing, in order.
pub(crate) struct Service {
    pub(crate) origin_policy: OriginPolicy,
    pub(crate) memory_pool: MemoryPool,
    /// `None` on a single node.
    pub(crate) relay: Option<Arc<Relay>>,
    pub(crate) handlers: Handlers,
}

impl Service {
    async fn handle(
        &self,
        route: &MatchedRoute<'_>,
        request: Request,
        identity: &ClientIdentity,
    ) -> Response {
        let next = |request| async {
            match &self.relay {
                Some(relay) => {
                    let request = self.handlers.select_memory_allowance(request, identity).await;
                    Box::pin(relay.route(route, request, identity, &self.handlers)).await.into_response()
                }
                None => self.handlers.handle(route, request, identity).await,
            }
        };

        origins::guard(&self.origin_policy, route.properties, request, next).await
    }
}

/// The state that the requests of one connection share.
pub(crate) struct ConnectionState {
    pub(crate) pool: MemoryPool,
    pub(crate) slot: Arc<ConnectionSlot>,
    pub(crate) disconnect: Disconnect,
    pub(crate) api_key: KeyCache,
}

/// Accepts connections until the task is canceled.
pub(crate) async fn accept(listener: TcpListener, service: Arc<Service>, port: Arc<Port>) {
    let reject_messages = RejectMessages {
        too_many_connections: reject_message(
            "503 Service Unavailable\r\nRetry-After: 1",
            "busy",
            TOO_MANY_CONNECTIONS,
        ),
        no_tls: reject_message(
            "400 Bad Request",
            "tls_required",
            "this port requires TLS; use https, and set TOLLGATE_CA_FILE for the tollgate command",
        ),
    };
    port.accept(listener, reject_messages, move |client| connection(client, service.clone())).await;
}

const TOO_MANY_CONNECTIONS: &str = "too many connections; retry later, or raise limits.connections";

/// Builds the raw HTTP response for a rejected connection. `status` may be followed by header lines.
fn reject_message(status: &str, code: &str, message: &str) -> Bytes {
    let body = serde_json::json!({ "error": { "code": code, "message": message } }).to_string();
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close");
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
}

async fn connection(client: Client, service: Arc<Service>) -> io::Result<()> {
    let Client { stream, slot, identity, is_relayed, channel } = client;
    let slot = Arc::new(slot);
    let state = Arc::new(ConnectionState {
        pool: service.memory_pool.clone(),
        slot: slot.clone(),
        disconnect: Disconnect::new(&stream),
        api_key: KeyCache::default(),
    });
    let guarded = GuardedStream::new(stream, slot.clone(), service.memory_pool.clone());

    let service = &*service;
    let identity = &identity;
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        if let Some(channel) = &channel {
            request.extensions_mut().insert(channel.clone());
        }

        let in_flight = slot.begin_request();
        let is_operator_slot = slot.is_reserved();
        let route = service.handlers.routes.find(request.method(), request.uri().path());
        let is_allowed = !is_operator_slot || route.properties.is_for_operators;
        let budget = Budget::new(state.clone(), request.method().is_safe(), route.properties.body_bytes_max);

        async move {
            let relayed = if is_relayed { relay::client_identity(request.headers()) } else { None };
            let mut response = if is_allowed {
                let handler = pin!(service.handle(
                    &route,
                    request.map(Body::new),
                    relayed.as_ref().unwrap_or(identity)
                ));
                budget.scope(handler).await
            } else {
                ApiError::unavailable("busy", TOO_MANY_CONNECTIONS).into_response()
            };
            if is_operator_slot {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }

            drop(in_flight);
            Ok::<_, std::convert::Infallible>(response)
        }
    });

    http1::Builder::new()
        // A client that has closed its write half still expects the response.
        .half_close(true)
        // Most responses are short, so copying them is cheaper than a vectored write.
        .writev(false)
        .timer(IdleTimer(Arc::new(Mutex::new(sleep_ms(limits::HTTP_IDLE_MAX_MS)))))
        .header_read_timeout(Duration::from_millis(limits::HTTP_IDLE_MAX_MS))
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(guarded), service)
        .await
        .map_err(io::Error::other)
}

/// The keep-alive timer of a connection. hyper starts a timeout for each request, and has one at a time.
/// Postponing a single timer avoids inserting each of them into the runtime's timer wheel.
#[derive(Clone)]
struct IdleTimer(Arc<Mutex<Pin<Box<Sleep>>>>);

impl hyper::rt::Timer for IdleTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.0.lock().as_mut().reset(deadline.into());
        Box::pin(self.clone())
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

impl hyper::rt::Sleep for IdleTimer {}

impl Future for IdleTimer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.lock().as_mut().poll(cx)
    }
}

/// A socket that times out if the client sends request headers too slowly or stops reading responses.
struct GuardedStream {
    stream: Stream,
    slot: Arc<ConnectionSlot>,
    /// The deadline for receiving the current request's headers.
    header_deadline: Option<Pin<Box<Sleep>>>,
    /// Whether any bytes of those headers have arrived.
    header_started: bool,
    /// The most recently observed value of `slot.last_call_us()`. When that value changes, the headers of a
    /// request have arrived in full, so the header deadline is reset.
    last_request_us: u64,
    /// Set while a write is blocked. The guard protects the connection from eviction.
    stalled: Option<(Pin<Box<Sleep>>, InFlight)>,
    pool: MemoryPool,
    /// The memory of hyper's read buffer, which grows with the largest request on the connection.
    buffer_memory: Reservation,
    /// Bytes read since the last response.
    request_bytes: usize,
}

fn sleep_ms(ms: u64) -> Pin<Box<Sleep>> {
    Box::pin(tokio::time::sleep_until(Instant::now() + Duration::from_millis(ms)))
}

impl GuardedStream {
    fn new(stream: Stream, slot: Arc<ConnectionSlot>, pool: MemoryPool) -> GuardedStream {
        GuardedStream {
            stream,
            slot,
            header_deadline: None,
            header_started: false,
            last_request_us: 0,
            stalled: None,
            buffer_memory: pool.unauthenticated_reservation(),
            pool,
            request_bytes: 0,
        }
    }

    /// Charges bytes that were just read. Fails if an unauthenticated client exceeds the shared allowance.
    fn charge(&mut self, bytes: usize) -> io::Result<()> {
        self.request_bytes = (self.request_bytes + bytes).min(limits::HTTP_HEAD_BYTES_MAX);
        let needed = self.buffer_memory.bytes().max(2 * self.request_bytes);

        // A request in flight may be about to authenticate, and its body has a budget of its own.
        if self.slot.has_logged_in() || self.slot.has_request_in_flight() {
            self.buffer_memory.force_resize(needed);
            return Ok(());
        }

        let charged = self.buffer_memory.try_resize(needed);
        Ok(charged.inspect_err(|error| self.slot.refuse(Reason::Memory, &error.to_string()))?)
    }

    /// Returns whether the header deadline has passed. The first request is timed from the start of the
    /// connection. Later ones are timed from their first byte, because clients keep idle connections open.
    fn header_timed_out(&mut self, cx: &mut Context<'_>) -> bool {
        if self.last_request_us > 0 && !self.header_started {
            return false;
        }

        let timeout_ms =
            if self.last_request_us > 0 { limits::HTTP_HEAD_MAX_MS } else { limits::LOGIN_MAX_MS };
        let deadline = self.header_deadline.get_or_insert_with(|| sleep_ms(timeout_ms));
        deadline.as_mut().poll(cx).is_ready()
    }

    fn check_stall<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }

        let slot = &self.slot;
        let (deadline, _) =
            self.stalled.get_or_insert_with(|| (sleep_ms(limits::REPLY_STALL_MAX_MS), slot.begin_request()));
        match deadline.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncRead for GuardedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if self.slot.has_logged_in() {
            let GuardedStream { pool, buffer_memory, .. } = &mut *self;
            pool.authenticate(buffer_memory);
        }

        self.charge(buffer.filled().len() - before)?;
        if self.slot.has_request_in_flight() {
            return outcome;
        }

        let called_us = self.slot.last_call_us();
        if called_us != self.last_request_us {
            self.last_request_us = called_us;
            self.header_started = false;
            self.header_deadline = None;
        }

        match outcome {
            Poll::Ready(_) => self.header_started |= buffer.filled().len() > before,
            Poll::Pending if self.header_timed_out(cx) => {
                // Browsers open connections in advance, so an unused one is not reported as rejected.
                if self.header_started {
                    self.slot.refuse(Reason::TimedOut, "incomplete request line or headers");
                }
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            Poll::Pending => {}
        }

        outcome
    }
}

impl AsyncWrite for GuardedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.request_bytes = 0;
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.check_stall(cx, outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Only TLS buffers writes. A plaintext flush always succeeds, so it must not reset the stall timer.
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        if matches!(self.stream, Stream::Plain(_)) { outcome } else { self.check_stall(cx, outcome) }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::rt::Timer;

    #[tokio::test]
    async fn idle_timer_follows_the_latest_deadline() {
        let timer = IdleTimer(Arc::new(Mutex::new(sleep_ms(0))));
        for _ in 0..2 {
            let mut distant = timer.sleep(Duration::from_secs(3_600));
            assert!(std::future::poll_fn(|cx| Poll::Ready(distant.as_mut().poll(cx).is_pending())).await);
            timer.sleep(Duration::ZERO).await;
        }
    }
}
