//! Forwards requests from a follower to the leader. If the leader is lost before it responds, the request is
//! resubmitted with the receipts of whatever it committed, so that it takes effect exactly once.

use crate::{HttpContext, body, budget, error::ApiError, handlers::Handlers, max_age};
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
    sync::Arc,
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
use tollgate_registry::Registry;
use tollgate_sys::{clock, memory_pool::Reservation};

/// A connection is not used again after it was idle for so long: the leader may be about to close it.
const IDLE_MAX: Duration = Duration::from_secs(1);
const IDLE_CONNECTIONS_MAX: usize = 256;

/// The request header with the ID of a forwarded request. It is only read on a forwarding channel.
const REQUEST_ID: &str = "tollgate-request";
/// The response header that means: the channel has closed, and the log shows what the request committed.
const CHANNEL_CLOSED: &str = "tollgate-channel-closed";

/// Says whose request it is. It is looked at only on connections that another node has opened.
const VOUCHER: &str = "tollgate-voucher";

/// The connections to the leader.
pub(crate) struct Relay {
    cluster: Arc<Cluster>,
    context: Arc<HttpContext>,
    /// The users have been read from a copy that was level with a leader.
    knows_users: OnceCell<()>,
    /// With their member, and since when they are idle; the youngest last.
    idle: Mutex<Vec<(Upstream, Instant, SendRequest<Body>)>>,
}

/// Whether a node answers that path itself although another one leads.
fn is_about_this_node(request: &Request) -> bool {
    let path = request.uri().path();
    matches!(path, "/" | "/metrics" | "/api/v1/health" | "/api/v1/status" | "/api/v1/cluster" | "/console")
        || path.starts_with("/api/v1/admin/")
        || path.starts_with("/console/")
        || path == "/api/v1/session" && request.method() == Method::GET
}

/// Whether the packs or the schema may be all that its answer comes from. A call goes by way of the log,
/// and so finds out whether this node still leads; SQL sees to that itself.
fn may_read_memory(request: &Request) -> bool {
    request.method() == Method::GET || request.uri().path() == "/mcp"
}

/// Returns whether all effects of a request have receipts. Membership changes and background jobs do not.
fn has_receipts(path: &str) -> bool {
    let segments: Vec<_> = path.strip_prefix("/api/v1/").unwrap_or_default().split('/').collect();
    !matches!(segments[..], ["cluster", ..] | ["packs", _, "erase"] | ["packs", _, "policies", _, "run"])
}

/// See [`Ticket::is_bounded`].
fn is_bounded(path: &str, registry: &Registry) -> bool {
    let procedure = match path.strip_prefix("/api/v1/procedures/") {
        Some(name) => registry.find(name),
        None => registry.find_path(path),
    };
    procedure.is_some_and(|id| registry.get(id).procedure.is_bounded) || path.starts_with("/api/v1/streams/")
}

fn runs_sql(path: &str) -> bool {
    matches!(path, "/api/v1/sql" | "/mcp" | "/api/1.0/" | "/api/2.0/")
}

fn abandoned() -> ApiError {
    let message = "the client has hung up before the leader responded, so the outcome is unknown; keep the \
                   connection open until the response arrives";
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", message)
}

fn unroutable(no_route: NoRoute) -> ApiError {
    match no_route {
        NoRoute::Stopping => AdmissionError::Stopping.into(),
        _ => ApiError::unavailable("no_leader", no_route.to_string()),
    }
}

/// A complete response body, and the request memory that it occupies.
struct Buffered {
    bytes: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Relay {
    pub(crate) fn new(cluster: Arc<Cluster>, context: Arc<HttpContext>) -> Arc<Relay> {
        Arc::new(Relay { cluster, context, knows_users: OnceCell::new(), idle: Mutex::default() })
    }

    /// This node's rows, if they may answer a read. The users are among them, and are only looked for now and
    /// then: a node that has just joined would take the cluster for one without any, and ask for no login.
    async fn copy(&self, age_max: Duration) -> Option<LocalCopy> {
        let copy = self.cluster.copy(age_max)?;
        self.knows_users.get_or_try_init(|| self.context.security.refresh_from(copy)).await.ok()?;
        Some(copy)
    }

    /// Has the leader answer, which may be this node.
    pub(crate) async fn route(
        self: &Arc<Self>,
        mut request: Request,
        voucher: &ClientIdentity,
        here: &Handlers,
    ) -> Result<Response, ApiError> {
        let copy = match max_age::of_read(&request) {
            Some(age_max) => self.copy(age_max).await,
            None => None,
        };
        if let Some(copy) = copy {
            request.extensions_mut().insert(copy);
        }
        if copy.is_some() || is_about_this_node(&request) {
            return Ok(here.answer(request, voucher).await);
        }
        let (parts, body) = request.into_parts();
        let mut response = self.answer(&parts, body::read_raw(body).await?.into(), voucher, here).await?;
        if self.cluster.is_drained() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    async fn answer(
        self: &Arc<Self>,
        parts: &Parts,
        body: Bytes,
        voucher: &ClientIdentity,
        here: &Handlers,
    ) -> Result<Response, ApiError> {
        let request = || Request::from_parts(parts.clone(), Body::from(body.clone()));
        if let Some(channel) = parts.extensions.get::<Arc<Channel>>() {
            return self.answer_follower(channel, request(), voucher, here).await;
        }
        loop {
            match self.cluster.route().await.map_err(unroutable)? {
                Route::Leader(leader) => {
                    // Dropping the request closes its connection, which cancels it on the leader.
                    let response = tokio::select! {
                        response = Box::pin(self.forward(leader, parts, &body, voucher)) => response?,
                        () = budget::client_left(), if runs_sql(parts.uri.path()) => return Err(abandoned()),
                    };
                    if response.status().is_success() {
                        budget::set_authenticated();
                    }
                    return Ok(response);
                }
                Route::Here(admission) => {
                    if let Some(response) = self.answer_here(admission, request(), voucher, here).await? {
                        return Ok(response);
                    }
                }
            }
        }
    }

    /// Returns `None`, without running the request, if this node is no longer the leader.
    async fn answer_here(
        &self,
        admission: RwLockReadGuard<'_, ()>,
        request: Request,
        voucher: &ClientIdentity,
        here: &Handlers,
    ) -> Result<Option<Response>, ApiError> {
        // A handover waits neither for a reader that waits for rows, nor for the request for it.
        let is_long = ["/api/v1/streams/", "/api/v1/cluster/", "/mcp"]
            .iter()
            .any(|long| request.uri().path().starts_with(long));
        let _admission = (!is_long).then_some(admission);
        let is_proven = may_read_memory(&request);
        if is_proven && self.cluster.prove_leadership().await.is_err() {
            return Ok(None);
        }
        let response = here.answer(request, voucher).await;
        // A successor may have made what is not found here, and nobody would try again.
        if response.status() == StatusCode::NOT_FOUND && !is_proven {
            self.cluster.prove_leadership().await.map_err(unroutable)?;
        }
        Ok(Some(response))
    }

    async fn answer_follower(
        &self,
        channel: &Arc<Channel>,
        request: Request,
        voucher: &ClientIdentity,
        here: &Handlers,
    ) -> Result<Response, ApiError> {
        let closed = || Ok((StatusCode::SERVICE_UNAVAILABLE, [(CHANNEL_CLOSED, "true")]).into_response());
        let id = request.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        let id = id.ok_or_else(|| ApiError::malformed(format!("the header {REQUEST_ID} is missing")))?;
        let Some(admission) = self.cluster.admit(channel).await else { return closed() };
        let (attempt, uri) = (forwarded::Request::new(channel, id, None), request.uri().clone());
        let work = Box::pin(self.answer_here(admission, request, voucher, here));
        let Some(outcome) = forwarded::scope(Some(attempt.clone()), work).await.transpose() else {
            return closed();
        };
        let response = outcome.into_response();
        // These interfaces report errors with status 200.
        let hides_errors = matches!(uri.path(), "/api/1.0/" | "/api/2.0/" | "/mcp");
        let may_have_failed = hides_errors || !response.status().is_success();
        if may_have_failed && !self.cluster.is_open(channel) && has_receipts(uri.path()) {
            return closed();
        }
        if hides_errors && attempt.has_unclaimed_steps() {
            return Err(response_lost().into());
        }
        Ok(response)
    }

    async fn forward(
        self: &Arc<Self>,
        leader: u64,
        parts: &Parts,
        body: &Bytes,
        voucher: &ClientIdentity,
    ) -> Result<Response, ApiError> {
        let path = parts.uri.path();
        let mut ticket = Ticket::new(&self.cluster, is_bounded(path, &self.context.router.registry()));
        // A resubmission needs a new connection, because receipts are sent when it opens.
        let (mut idle, mut since) = (self.take_idle(leader), clock::now());
        loop {
            let (upstream, mut sender) = match idle.take() {
                Some(connection) => connection,
                None => self.connect(&ticket, since).await.map_err(|no_route| {
                    if ticket.has_committed() { response_lost().into() } else { unroutable(no_route) }
                })?,
            };
            let mut request = Request::from_parts(parts.clone(), Body::from(body.clone()));
            prepare(&mut request, voucher);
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
                    tokio::spawn(self.clone().keep(upstream, sender));
                    return Ok(response);
                }
                None if !has_receipts(path) => return Err(outcome_unknown().into()),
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
            Some(_memory) => {
                Bytes::from_owner(Buffered { bytes: body.collect().await.ok()?.to_bytes(), _memory }).into()
            }
            None => Body::new(body),
        };
        Some(Response::from_parts(head, body))
    }

    fn take_idle(&self, leader: u64) -> Option<(Upstream, SendRequest<Body>)> {
        std::iter::from_fn(|| self.idle.lock().pop()).find_map(|(upstream, since, sender)| {
            let is_current = upstream.leader == leader && !self.cluster.is_outdated(&upstream);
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
        let (cluster, leader) = (self.cluster.clone(), upstream.leader);
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = cluster.lost(leader) => {}
            }
        });
        Ok((upstream, sender))
    }

    /// Keeps a connection for the next request, once its answer is through.
    async fn keep(self: Arc<Self>, upstream: Upstream, mut sender: SendRequest<Body>) {
        if sender.ready().await.is_ok() && self.idle.lock().len() < IDLE_CONNECTIONS_MAX {
            self.idle.lock().push((upstream, clock::now(), sender));
        }
    }
}

/// Takes away what was about the client's connection. This node has judged whose page asks; to the leader
/// it is a program.
fn prepare(request: &mut Request, voucher: &ClientIdentity) {
    *request.version_mut() = Version::HTTP_11;
    let headers = request.headers_mut();
    for name in
        ["connection", "transfer-encoding", "content-length", "expect", "upgrade", "origin", "sec-fetch-site"]
    {
        headers.remove(name);
    }
    headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    let voucher = STANDARD.encode(serde_json::json!(voucher).to_string());
    headers.insert(VOUCHER, HeaderValue::try_from(voucher).expect("base64 fits a header"));
}

/// What the node says of the client whose request it has passed on.
pub(crate) fn voucher_of(headers: &HeaderMap) -> Option<ClientIdentity> {
    serde_json::from_slice(&STANDARD.decode(headers.get(VOUCHER)?).ok()?).ok()
}
