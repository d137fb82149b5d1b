//! Requests that came to a node which does not lead: they are passed on to the leader. When the leader
//! is lost before it answers, a read or a call with an idempotency key goes to its successor, which gives the
//! one answer; any other is told that its outcome is unknown.

use super::{body, error::ApiError, handlers::Handlers, max_age};
use crate::{
    calls::router::Refusal,
    node::executors::LocalCopy,
    os::clock,
    peers::{
        cluster::{Cluster, LEADER_LOST, NoRoute, Route},
        relay::Service,
    },
    ports::client::Voucher,
    status::node::Shared,
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header, request::Parts},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::OnceCell;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_procedures::Registry;

/// A connection is not used again after it was idle for so long: the leader may be about to close it.
const IDLE_MAX: Duration = Duration::from_secs(1);
const IDLE_CONNECTIONS_MAX: usize = 256;
/// A request that may be repeated is, while it is younger than this.
const REPEAT_MAX: Duration = Duration::from_secs(3);

/// Says whose request it is. It is looked at only on connections that another node has opened.
const VOUCHER: &str = "tollgate-voucher";

/// The connections to the leader.
pub(super) struct Relay {
    cluster: Arc<Cluster>,
    shared: Arc<Shared>,
    /// The users have been read from a copy that was level with a leader.
    knows_users: OnceCell<()>,
    /// With their member, and since when they are idle; the youngest last.
    idle: Mutex<Vec<(u64, Instant, SendRequest<Body>)>>,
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

/// Whether doing it twice is the same as doing it once. Only procedures, policies and points that are given
/// by hand know idempotency keys.
fn may_be_repeated(request: &Parts, registry: &Registry) -> bool {
    let path = request.uri.path();
    let gives_points = matches!(path.split('/').collect::<Vec<_>>()[..], [.., "ledgers", _, _, "give"]);
    let takes_key =
        gives_points || path.starts_with("/api/v1/procedures/") || registry.find_path(path).is_some();
    let only_reads = request.method == Method::GET || path == "/mcp";
    only_reads || takes_key && request.headers.contains_key("idempotency-key")
}

impl Relay {
    pub(super) fn new(cluster: Arc<Cluster>, shared: Arc<Shared>) -> Arc<Relay> {
        Arc::new(Relay { cluster, shared, knows_users: OnceCell::new(), idle: Mutex::default() })
    }

    /// This node's rows, if they may answer a read. The users are among them, and are only looked for now and
    /// then: a node that has just joined would take the cluster for one without any, and ask for no login.
    async fn copy(&self, age_max: Duration) -> Option<LocalCopy> {
        let copy = self.cluster.copy(age_max)?;
        self.knows_users.get_or_try_init(|| self.shared.security.refresh_from(copy)).await.ok()?;
        Some(copy)
    }

    /// Has the leader answer, which may be this node.
    pub(super) async fn route(
        self: &Arc<Self>,
        mut request: Request,
        voucher: &Voucher,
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
        voucher: &Voucher,
        here: &Handlers,
    ) -> Result<Response, ApiError> {
        let unknown = || ApiError::from(Failure::new(FailureKind::OutcomeUnknown, LEADER_LOST));
        let since = clock::now();
        let mut may_be_done = false;
        loop {
            let request = Request::from_parts(parts.clone(), Body::from(body.clone()));
            match self.attempt(request, voucher, here, since).await {
                // "Not applied" would be true of this attempt only.
                Ok(Some(response)) if may_be_done && response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    return Err(unknown());
                }
                Ok(Some(response)) => return Ok(response),
                Ok(None)
                    if may_be_repeated(parts, &self.shared.router.registry())
                        && since.elapsed() < REPEAT_MAX =>
                {
                    may_be_done = true
                }
                Err(NoRoute::Stopping) if !may_be_done => return Err(Refusal::Stopping.into()),
                Err(no_route) if !may_be_done => {
                    return Err(ApiError::unavailable("no_leader", no_route.to_string()));
                }
                Ok(None) | Err(_) => return Err(unknown()),
            }
        }
    }

    /// `None`: it was sent, and the leader was lost.
    async fn attempt(
        self: &Arc<Self>,
        mut request: Request,
        voucher: &Voucher,
        here: &Handlers,
        since: Instant,
    ) -> Result<Option<Response>, NoRoute> {
        loop {
            let leader = match self.cluster.route().await? {
                Route::Leader(leader) => leader,
                Route::Here(admission) => {
                    // A handover waits neither for a reader that waits for rows, nor for the request for it.
                    let is_long = ["/api/v1/streams/", "/api/v1/cluster/", "/mcp"]
                        .iter()
                        .any(|long| request.uri().path().starts_with(long));
                    let _admission = (!is_long).then_some(admission);
                    let is_proven = may_read_memory(&request);
                    if is_proven && self.cluster.prove_leadership().await.is_err() {
                        continue;
                    }
                    let response = here.answer(request, voucher).await;
                    // A successor may have made what is not found here, and nobody would try again.
                    if response.status() == StatusCode::NOT_FOUND && !is_proven {
                        self.cluster.prove_leadership().await?;
                    }
                    return Ok(Some(response));
                }
            };
            let Some(mut sender) = self.connection_to(leader, since).await? else { continue };
            prepare(&mut request, voucher);
            match sender.try_send_request(request).await.map_err(|mut error| error.take_message()) {
                Ok(mut response) => {
                    response.headers_mut().remove(header::CONNECTION);
                    response.headers_mut().remove(header::TRANSFER_ENCODING);
                    tokio::spawn(self.clone().keep(leader, sender));
                    return Ok(Some(response.map(Body::new)));
                }
                Err(Some(unsent)) => request = unsent,
                Err(None) => return Ok(None),
            }
        }
    }

    /// `None`: the route may have changed.
    async fn connection_to(&self, leader: u64, since: Instant) -> Result<Option<SendRequest<Body>>, NoRoute> {
        let mut idle = std::iter::from_fn(|| self.idle.lock().pop());
        if let Some((.., sender)) =
            idle.find(|(to, since, sender)| *to == leader && since.elapsed() < IDLE_MAX && sender.is_ready())
        {
            return Ok(Some(sender));
        }
        let Some(stream) = self.cluster.connect(leader, Service::Http, None, since).await? else {
            return Ok(None);
        };
        let Ok((sender, connection)) = http1::handshake(TokioIo::new(stream)).await else { return Ok(None) };
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = cluster.lost(leader) => {}
            }
        });
        Ok(Some(sender))
    }

    /// Keeps a connection for the next request, once its answer is through.
    async fn keep(self: Arc<Self>, leader: u64, mut sender: SendRequest<Body>) {
        if sender.ready().await.is_ok() && self.idle.lock().len() < IDLE_CONNECTIONS_MAX {
            self.idle.lock().push((leader, clock::now(), sender));
        }
    }
}

/// Takes away what was about the client's connection. This node has judged whose page asks; to the leader
/// it is a program.
fn prepare(request: &mut Request, voucher: &Voucher) {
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
pub(super) fn voucher_of(headers: &HeaderMap) -> Option<Voucher> {
    serde_json::from_slice(&STANDARD.decode(headers.get(VOUCHER)?).ok()?).ok()
}
