//! Connections: each with bounds on how long a request's head may take and how long a peer may leave an
//! answer untaken. One for which there was no place but an operator's gets one answer, about the node.

use crate::{
    budget::Budget,
    error::ApiError,
    handlers::Handlers,
    origins::{self, OriginPolicy},
    relay::{self, Relay},
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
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
use tollgate_node::ports::{
    client::{Client, ClientIdentity},
    disconnect::Disconnect,
    port::{ConnectionSlot, InFlight, Port, Reason, RejectMessages},
};
use tollgate_sys::{
    memory_pool::{MemoryPool, Reservation},
    tls::Stream,
};

/// What a request goes through, in this order.
pub(crate) struct Service {
    pub(crate) pages: OriginPolicy,
    pub(crate) memory_pool: MemoryPool,
    /// In a cluster.
    pub(crate) relay: Option<Arc<Relay>>,
    pub(crate) handlers: Handlers,
}

impl Service {
    async fn answer(&self, request: Request, voucher: &ClientIdentity) -> Response {
        let next = |request| async {
            match &self.relay {
                Some(relay) => {
                    let request = self.handlers.select_memory_allowance(request, voucher).await;
                    Box::pin(relay.route(request, voucher, &self.handlers)).await.into_response()
                }
                None => self.handlers.answer(request, voucher).await,
            }
        };
        origins::guard(&self.pages, request, next).await
    }
}

/// Accepts connections until the task is ended.
pub(crate) async fn accept(listener: TcpListener, service: Arc<Service>, port: Arc<Port>) {
    let farewells = RejectMessages {
        no_place: farewell("503 Service Unavailable\r\nRetry-After: 1", "busy", FULL),
        no_tls: farewell(
            "400 Bad Request",
            "tls_required",
            "this port speaks TLS only: ask by https, and give the tollgate command TOLLGATE_CA_FILE",
        ),
    };
    port.accept(listener, farewells, move |client| connection(client, service.clone())).await;
}

const FULL: &str = "every connection that this node takes is in use; try again, or raise limits.connections";

/// What a connection is told that is not served. `status`: with headers behind it, if any.
fn farewell(status: &str, code: &str, message: &str) -> Bytes {
    let body = serde_json::json!({ "error": { "code": code, "message": message } }).to_string();
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close");
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
}

/// What operators ask for, and get when there are places only for them.
fn is_for_operators(path: &str) -> bool {
    matches!(path, "/metrics" | "/api/v1/health" | "/api/v1/exports" | "/api/v1/cluster")
        || path.starts_with("/api/v1/admin/")
}

async fn connection(client: Client, service: Arc<Service>) -> io::Result<()> {
    let Client { stream, place, voucher, is_relayed, channel } = client;
    let place = Arc::new(place);
    let disconnect = Disconnect::of(&stream);
    let guarded = Guarded::new(stream, place.clone(), service.memory_pool.clone());
    let (service, voucher) = (&*service, &voucher);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        if let Some(channel) = &channel {
            request.extensions_mut().insert(channel.clone());
        }
        let (under_way, is_operators) = (place.under_way(), place.is_operators());
        let is_answered = !is_operators || is_for_operators(request.uri().path());
        let budget = Budget::new(&service.memory_pool, place.clone(), disconnect, request.method().is_safe());
        async move {
            let relayed = is_relayed.then(|| relay::voucher_of(request.headers())).flatten();
            let mut answer = match is_answered {
                true => {
                    let handler =
                        pin!(service.answer(request.map(Body::new), relayed.as_ref().unwrap_or(voucher)));
                    budget.scope(handler).await
                }
                false => ApiError::unavailable("busy", FULL).into_response(),
            };
            if is_operators {
                answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            drop(under_way);
            Ok::<_, std::convert::Infallible>(answer)
        }
    });
    http1::Builder::new()
        // A peer that has sent all it will send still waits for its answer.
        .half_close(true)
        // Most answers are short: to copy one costs less than a system call with several buffers.
        .writev(false)
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(limits::HTTP_IDLE_MAX_MS))
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(guarded), service)
        .await
        .map_err(io::Error::other)
}

/// A socket whose peer must send a request's head without delay, and take something of what is written from
/// time to time.
struct Guarded {
    stream: Stream,
    place: Arc<ConnectionSlot>,
    /// Until when the head that is being read has to be there.
    head_end: Option<Pin<Box<Sleep>>>,
    /// Some of it is.
    has_begun: bool,
    /// The place's last call when that was noted: a later one means that the head was whole.
    after_us: u64,
    /// Set while a write waits; its connection does not give way meanwhile.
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

impl Guarded {
    fn new(stream: Stream, place: Arc<ConnectionSlot>, pool: MemoryPool) -> Guarded {
        Guarded {
            stream,
            place,
            head_end: None,
            has_begun: false,
            after_us: 0,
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
        if self.place.has_logged_in() || self.place.is_under_way() {
            self.buffer_memory.force_resize(needed);
            return Ok(());
        }
        let charged = self.buffer_memory.try_resize(needed);
        Ok(charged.inspect_err(|error| self.place.refuse(Reason::Memory, &error.to_string()))?)
    }

    /// Whether the head at hand takes too long. The first one counts from the start, others from their first
    /// byte: clients keep connections for later.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        if self.after_us > 0 && !self.has_begun {
            return false;
        }
        let longest_ms = if self.after_us > 0 { limits::HTTP_HEAD_MAX_MS } else { limits::LOGIN_MAX_MS };
        let end = self.head_end.get_or_insert_with(|| sleep_ms(longest_ms));
        end.as_mut().poll(cx).is_ready()
    }

    fn watch<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let place = &self.place;
        let (end, _) =
            self.stalled.get_or_insert_with(|| (sleep_ms(limits::REPLY_STALL_MAX_MS), place.under_way()));
        match end.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if self.place.has_logged_in() {
            let Guarded { pool, buffer_memory, .. } = &mut *self;
            pool.authenticate(buffer_memory);
        }
        self.charge(buffer.filled().len() - before)?;
        if self.place.is_under_way() {
            return outcome;
        }
        let called_us = self.place.called_us();
        if called_us != self.after_us {
            (self.after_us, self.has_begun, self.head_end) = (called_us, false, None);
        }
        match outcome {
            Poll::Ready(_) => self.has_begun |= buffer.filled().len() > before,
            Poll::Pending if self.is_late(cx) => {
                // A client that keeps a connection ready, as browsers do, did nothing wrong.
                if self.has_begun {
                    self.place.refuse(Reason::Late, "the line and headers of a request");
                }
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            Poll::Pending => {}
        }
        outcome
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.request_bytes = 0;
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.watch(cx, outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Only TLS holds bytes back. Without it a flush always succeeds, and says nothing of the peer.
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        if matches!(self.stream, Stream::Plain(_)) { outcome } else { self.watch(cx, outcome) }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
