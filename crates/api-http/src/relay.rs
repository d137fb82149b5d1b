//! Forwards requests from a follower to the leader. If the leader is lost before it responds, the follower
//! resubmits the request together with its receipts, which record the steps that have already committed. The
//! request therefore takes effect exactly once.

use crate::{
    HttpContext, body, budget,
    error::{ApiError, Result},
    handlers::Handlers,
    max_age,
    policies::DEADLINE_MS,
    routing::{Locality, MatchedRoute, Protocol, RetrySafety},
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header, request::Parts},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::Arc,
    thread::{self, ThreadId},
    time::{Duration, Instant},
};
use tokio::sync::{OnceCell, RwLockReadGuard};
use tollgate_config::limits;
use tollgate_engine::forwarding::Channel;
use tollgate_node::{
    calls::{forwarded, router::AdmissionError},
    peers::{
        cluster::{Cluster, NoRoute, Route},
        forwarding::Upstream,
        relay::Service,
        ticket::{Ticket, outcome_unknown, response_lost},
    },
    ports::client::ClientIdentity,
    runtime::executors::LocalCopy,
};
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_sys::clock;

/// Connections that have been idle for this long are not reused, because the leader may be about to close
/// them.
const IDLE_MAX: Duration = Duration::from_secs(1);
const IDLE_CONNECTIONS_MAX: usize = 256;

/// The request header with the ID of a forwarded request. It is only read on a forwarding channel.
const REQUEST_ID: &str = "tollgate-request";
/// The response header that reports a closed forwarding channel. The follower must then check the log for the
/// request's outcome.
const CHANNEL_CLOSED: &str = "tollgate-channel-closed";

/// The request header with the original client's identity. It is trusted only on connections from other
/// nodes.
const CLIENT_IDENTITY: &str = "tollgate-voucher";

/// A response extension for a body that can report errors despite status 200.
#[derive(Clone, Copy)]
pub(crate) struct HidesErrors;

/// The request forwarder, with its pool of connections to the leader.
pub(crate) struct Relay {
    cluster: Arc<Cluster>,
    context: Arc<HttpContext>,
    /// Set once the user accounts have been loaded from an up-to-date replica.
    users_loaded: OnceCell<()>,
    /// Idle connections, most recent last.
    idle: Mutex<VecDeque<IdleConnection>>,
}

struct IdleConnection {
    /// The network thread that drives the connection. Any other thread would have to wake it for each
    /// request.
    thread: ThreadId,
    upstream: Upstream,
    since: Instant,
    sender: SendRequest<Body>,
}

/// Returns whether the response may come from the in-memory packs or schema alone, and so needs an explicit
/// leadership check. Procedure calls verify leadership through the log, and SQL has its own check.
fn may_read_memory(route: &MatchedRoute<'_>, request: &Request) -> bool {
    request.method() == Method::GET || route.properties.protocol == Protocol::Mcp
}

/// Returns the procedure that a request calls, if any.
fn procedure_of(route: &MatchedRoute<'_>, path: &str, registry: &Registry) -> Option<ProcedureId> {
    match route.procedure_name(path) {
        Some(name) => registry.find(name),
        None => registry.find_path(path),
    }
}

/// Returns whether a request is dropped once its client has gone. An event with a deadline is not, because
/// its caller has acted on a fallback.
fn is_abandonable(route: &MatchedRoute<'_>, parts: &Parts, registry: &Registry) -> bool {
    let is_call = procedure_of(route, parts.uri.path(), registry).is_some();
    route.properties.runs_sql || is_call && !parts.headers.contains_key(&DEADLINE_MS)
}

/// See [`Ticket::is_bounded`].
fn is_bounded(route: &MatchedRoute<'_>, path: &str, registry: &Registry) -> bool {
    let procedure = procedure_of(route, path, registry);
    procedure.is_some_and(|id| registry.get(id).procedure.is_bounded) || route.properties.is_bounded
}

fn abandoned() -> ApiError {
    let message = "the client disconnected before the leader responded, so the outcome is unknown; keep the \
         connection open until the response arrives";
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", message)
}

fn unroutable(no_route: NoRoute) -> ApiError {
    match no_route {
        NoRoute::Stopping => AdmissionError::Stopping.into(),
        _ => ApiError::unavailable("no_leader", no_route.to_string()),
    }
}

impl Relay {
    pub(crate) fn new(cluster: Arc<Cluster>, context: Arc<HttpContext>) -> Arc<Relay> {
        Arc::new(Relay { cluster, context, users_loaded: OnceCell::new(), idle: Mutex::default() })
    }

    /// Returns the local replica if it is fresh enough to serve a read.
    ///
    /// The first call also loads the user accounts, which are otherwise refreshed only periodically. Without
    /// that, a node that has just joined would see no users and skip authentication.
    async fn local_replica(&self, max_staleness: Duration) -> Option<LocalCopy> {
        let copy = self.cluster.local_copy(max_staleness)?;
        self.users_loaded.get_or_try_init(|| self.context.security.refresh_from(copy)).await.ok()?;
        Some(copy)
    }

    /// Handles a request locally or forwards it to the leader.
    pub(crate) async fn route(
        self: &Arc<Self>,
        route: &MatchedRoute<'_>,
        mut request: Request,
        identity: &ClientIdentity,
        handlers: &Handlers,
    ) -> Result<Response> {
        let locality = route.properties.locality;
        let copy = if locality == Locality::LeaderOrReplica
            && let Ok(Some(max_staleness)) = max_age::limit(request.headers())
        {
            self.local_replica(max_staleness).await
        } else {
            None
        };
        if let Some(copy) = copy {
            request.extensions_mut().insert(copy);
        }
        if copy.is_some() || locality == Locality::AnyNode {
            return Ok(handlers.handle(route, request, identity).await);
        }

        let (parts, body) = request.into_parts();
        let mut response =
            self.dispatch(route, &parts, body::read_raw(body).await?.into(), identity, handlers).await?;
        if self.cluster.is_drained() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }

        Ok(response)
    }

    async fn dispatch(
        self: &Arc<Self>,
        route: &MatchedRoute<'_>,
        parts: &Parts,
        body: Bytes,
        identity: &ClientIdentity,
        handlers: &Handlers,
    ) -> Result<Response> {
        let request = || Request::from_parts(parts.clone(), Body::from(body.clone()));
        if let Some(channel) = parts.extensions.get::<Arc<Channel>>() {
            return self.handle_forwarded(route, channel, request(), identity, handlers).await;
        }

        loop {
            match self.cluster.route().await.map_err(unroutable)? {
                Route::Leader(leader) => {
                    let is_abandonable = is_abandonable(route, parts, &self.context.router.registry());
                    let forward = Box::pin(self.forward(route, leader, parts, &body, identity));
                    // Dropping the request closes its connection, which cancels it on the leader.
                    let response = tokio::select! {
                        response = forward => response?,
                        () = budget::client_disconnected(), if is_abandonable => {
                            return Err(abandoned());
                        }
                    };
                    if response.status().is_success() {
                        budget::set_authenticated();
                    }

                    return Ok(response);
                }
                Route::Here(admission) => {
                    if let Some(response) =
                        self.handle_locally(route, admission, request(), identity, handlers).await?
                    {
                        return Ok(response);
                    }
                }
            }
        }
    }

    /// Returns `None`, without running the request, if this node is no longer the leader.
    async fn handle_locally(
        &self,
        route: &MatchedRoute<'_>,
        admission: RwLockReadGuard<'_, ()>,
        request: Request,
        identity: &ClientIdentity,
        handlers: &Handlers,
    ) -> Result<Option<Response>> {
        // A leadership transfer must not wait for long-running reads or for the transfer request itself.
        let _admission = (!route.properties.is_long_running).then_some(admission);
        let needs_leader_check = may_read_memory(route, &request);
        if needs_leader_check && self.cluster.confirm_leadership().await.is_err() {
            return Ok(None);
        }

        let response = handlers.handle(route, request, identity).await;
        // Clients do not retry a 404, so make sure that no newer leader could have created the resource.
        if response.status() == StatusCode::NOT_FOUND && !needs_leader_check {
            self.cluster.confirm_leadership().await.map_err(unroutable)?;
        }

        Ok(Some(response))
    }

    async fn handle_forwarded(
        &self,
        route: &MatchedRoute<'_>,
        channel: &Arc<Channel>,
        request: Request,
        identity: &ClientIdentity,
        handlers: &Handlers,
    ) -> Result<Response> {
        let closed = || Ok((StatusCode::SERVICE_UNAVAILABLE, [(CHANNEL_CLOSED, "true")]).into_response());
        let id = request.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        let id = id.ok_or_else(|| ApiError::malformed(format!("the header {REQUEST_ID} is missing")))?;
        let Some(admission) = self.cluster.admit(channel).await else { return closed() };

        let attempt = forwarded::Request::new(channel, id, None);
        let work = Box::pin(self.handle_locally(route, admission, request, identity, handlers));
        let Some(outcome) = forwarded::scope(Some(attempt.clone()), work).await.transpose() else {
            return closed();
        };

        let response = outcome.into_response();
        // These interfaces report errors with status 200.
        let hides_errors = matches!(route.properties.protocol, Protocol::VoltDb | Protocol::Mcp)
            || response.extensions().get::<HidesErrors>().is_some();
        let may_have_failed = hides_errors || !response.status().is_success();
        if may_have_failed
            && !self.cluster.is_open(channel)
            && route.properties.retry_safety == RetrySafety::Retry
        {
            return closed();
        }

        if hides_errors && attempt.has_unclaimed_steps() {
            return Err(response_lost().into());
        }

        Ok(response)
    }

    async fn forward(
        self: &Arc<Self>,
        route: &MatchedRoute<'_>,
        leader: u64,
        parts: &Parts,
        body: &Bytes,
        identity: &ClientIdentity,
    ) -> Result<Response> {
        let path = parts.uri.path();
        let mut ticket = Ticket::new(&self.cluster, is_bounded(route, path, &self.context.router.registry()));

        // A resubmission needs a new connection, because receipts are sent when it opens.
        let mut idle = self.take_idle(leader);
        let mut since = clock::now();
        loop {
            let (upstream, mut sender) = match idle.take() {
                Some(connection) => connection,
                None => self.connect(&ticket, since).await.map_err(|no_route| {
                    if ticket.has_committed() { response_lost().into() } else { unroutable(no_route) }
                })?,
            };

            let mut request = Request::from_parts(parts.clone(), Body::from(body.clone()));
            prepare(&mut request, identity);
            request.headers_mut().insert(REQUEST_ID, ticket.request().into());
            ticket.running_since = Some(clock::now());

            let response =
                match sender.try_send_request(request).await.map_err(|mut error| error.take_message()) {
                    Ok(response) => self.receive(response).await,
                    Err(Some(_unsent)) => continue,
                    Err(None) => None,
                };

            match response {
                Some(response) if response.headers().contains_key(CHANNEL_CLOSED) => {
                    ticket.running_since = None;
                    self.idle.lock().clear();
                }
                Some(response) if ticket.has_committed() && !response.status().is_success() => {
                    return Err(response_lost().into());
                }
                Some(response) => {
                    tokio::spawn(self.clone().return_to_pool(upstream, sender));
                    return Ok(response);
                }
                None if route.properties.retry_safety == RetrySafety::NoRetry => {
                    return Err(outcome_unknown().into());
                }
                None => {}
            }

            ticket.end_attempt(self.cluster.resolve(&upstream).await)?;
            since = clock::now();
        }
    }

    /// Buffers a body of known length if memory allows, so that the client does not get half of it. Returns
    /// `None` if the connection fails meanwhile.
    async fn receive(&self, response: Response<Incoming>) -> Option<Response> {
        let (mut head, body) = response.into_parts();
        head.headers.remove(header::CONNECTION);
        head.headers.remove(header::TRANSFER_ENCODING);

        let length = body.size_hint().exact().filter(|&length| length <= limits::FORWARDED_BYTES_MAX as u64);
        let body = match length.and_then(|length| self.context.memory_pool.try_reserve(length as usize).ok())
        {
            Some(memory) => memory.attach(body.collect().await.ok()?.to_bytes()).into(),
            None => Body::new(body),
        };
        Some(Response::from_parts(head, body))
    }

    fn take_idle(&self, leader: u64) -> Option<(Upstream, SendRequest<Body>)> {
        let thread = thread::current().id();
        let pop = || {
            let mut idle = self.idle.lock();
            let newest = idle.iter().rposition(|connection| connection.thread == thread)?;
            idle.remove(newest)
        };

        std::iter::from_fn(pop).find_map(|IdleConnection { upstream, since, sender, .. }| {
            let is_current = upstream.leader == leader && !self.cluster.is_superseded(&upstream);
            (is_current && since.elapsed() < IDLE_MAX && sender.is_ready()).then_some((upstream, sender))
        })
    }

    async fn connect(
        &self,
        ticket: &Ticket,
        since: Instant,
    ) -> Result<(Upstream, SendRequest<Body>), NoRoute> {
        let (stream, upstream) =
            self.cluster.open_upstream(Service::Http, None, ticket.receipts(), since).await?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| NoRoute::Unreachable(error.to_string()))?;

        let cluster = self.cluster.clone();
        let leader = upstream.leader;
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = cluster.wait_until_lost(leader) => {}
            }
        });
        Ok((upstream, sender))
    }

    /// Returns a connection to the pool once its response has been fully read.
    async fn return_to_pool(self: Arc<Self>, upstream: Upstream, mut sender: SendRequest<Body>) {
        if sender.ready().await.is_ok() {
            let thread = thread::current().id();
            let mut idle = self.idle.lock();
            if idle.len() == IDLE_CONNECTIONS_MAX {
                idle.pop_front();
            }

            idle.push_back(IdleConnection { thread, upstream, since: clock::now(), sender });
        }
    }
}

/// Prepares a request for forwarding. Adds the client identity, and removes hop-by-hop headers and the origin
/// headers that this node has already checked.
fn prepare(request: &mut Request, identity: &ClientIdentity) {
    *request.version_mut() = Version::HTTP_11;
    let headers = request.headers_mut();
    for name in
        ["connection", "transfer-encoding", "content-length", "expect", "upgrade", "origin", "sec-fetch-site"]
    {
        headers.remove(name);
    }

    headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    let identity = STANDARD.encode(serde_json::json!(identity).to_string());
    headers.insert(CLIENT_IDENTITY, HeaderValue::try_from(identity).expect("base64 is a valid header value"));
}

/// Returns the client identity that the forwarding node attached to a request.
pub(crate) fn client_identity(headers: &HeaderMap) -> Option<ClientIdentity> {
    serde_json::from_slice(&STANDARD.decode(headers.get(CLIENT_IDENTITY)?).ok()?).ok()
}
