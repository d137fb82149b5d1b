//! Opens forwarding channels, and determines which requests were committed through a closed channel.
//!
//! A channel belongs to one leader epoch. A follower has seen all of a channel's receipts once its own log
//! has a committed entry from a later term. If the term has not changed, the follower asks the leader to
//! fence the channel, that is, to close it and commit a barrier. A follower that becomes the leader resubmits
//! through a channel to itself.

use super::{
    cluster::{Cluster, NoRoute, Route},
    link::{self, GREETING_TIMEOUT, Link},
    relay::Service,
    ticket::CloseReason,
};
use crate::ports::client::ClientIdentity;
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    io,
    net::{SocketAddr, TcpStream},
    os::fd::AsFd,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::{
    io::AsyncReadExt,
    sync::{RwLockReadGuard, Semaphore},
    time::{sleep, timeout},
};
use tollgate_cluster::consensus::Consensus;
use tollgate_config::limits;
use tollgate_engine::forwarding::Channel;
use tollgate_sys::{clock, crash, tls::Stream};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A node's forwarding state.
pub(super) struct Forwarding {
    /// The address at which this node reaches its own peer port.
    pub(super) loopback: SocketAddr,
    pub(super) handshakes: Semaphore,
    channels: Mutex<FxHashMap<u64, Weak<Channel>>>,
    /// The leader's ID, its term, and the socket on which it reports a crash.
    crash_watch: tokio::sync::Mutex<Option<(u64, u64, Arc<TcpStream>)>>,
}

/// The first message of [`Service::Forwarding`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Command {
    /// Opens a channel. `receipts` is in base64. The response is a [`ChannelId`].
    Open { service: Service, receipts: String },
    /// Closes the channel with this number. The response is a log index after which the channel commits
    /// nothing.
    Fence(u64),
    /// Registers the connection for crash notification. The response is `true`.
    WatchCrash,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct ChannelId {
    number: u64,
    term: u64,
}

/// The follower's end of a forwarding connection.
#[derive(Clone)]
pub struct Upstream {
    pub leader: u64,
    channel: ChannelId,
    /// The socket on which the leader reports a crash.
    crash_watch: Arc<TcpStream>,
}

impl Forwarding {
    pub(super) fn new(loopback: SocketAddr) -> Forwarding {
        Forwarding {
            loopback,
            handshakes: Semaphore::new(limits::PEER_DIALS_MAX),
            channels: Mutex::default(),
            crash_watch: Default::default(),
        }
    }
}

/// The follower's side.
impl Cluster {
    /// Returns whether a later term has committed an entry. New requests then need a new connection, even if
    /// the leader is the same member.
    pub fn is_superseded(&self, upstream: &Upstream) -> bool {
        self.replication.receipts().position().term > upstream.channel.term
    }

    /// Connects to the leader, which may be this node. `receipts` belong to the requests to be resubmitted.
    pub async fn open_upstream(
        &self,
        service: Service,
        identity: Option<&ClientIdentity>,
        receipts: &[u8],
        mut since: Instant,
    ) -> Result<(Stream, Upstream), NoRoute> {
        let mut last_leader = None;
        loop {
            let leader = self.current_leader().await?;
            // Each new leader gets the full time to accept the connection.
            if last_leader.replace(leader).is_some_and(|last| last != leader) {
                since = clock::now();
            }

            // Watch for a crash before any request is sent, because the first one could cause it.
            let open = Command::Open { service, receipts: STANDARD.encode(receipts) };
            if let Some((stream, id)) = self.command::<ChannelId>(leader, identity, open, since).await?
                && let Some(crash_watch) = self.crash_watch(leader, id.term, since).await?
            {
                return Ok((stream, Upstream { leader, channel: id, crash_watch }));
            }
        }
    }

    /// Waits until this node has every receipt of an abandoned connection. Returns `None` if it cannot get
    /// them, usually because it has no quorum.
    pub async fn resolve(&self, upstream: &Upstream) -> Option<CloseReason> {
        let Upstream { channel: id, crash_watch, .. } = upstream;
        // Measure this before waiting, so that failover time does not count as the request's running time.
        let silence =
            Duration::from_millis(self.replication.read(|consensus| consensus.silence_ms(upstream.leader)));
        let since = clock::now();
        let mut barrier = None;

        let close_reason = async {
            while !self.is_superseded(upstream) {
                if barrier.is_some_and(|index| self.replication.receipts().position().index >= index) {
                    return Some(CloseReason::Disconnected);
                }

                let leader = self.current_leader().await.ok()?;
                // Within the same term, the channel can still commit until the leader fences it.
                if barrier.is_none() && self.replication.read(Consensus::term) == id.term {
                    let fenced = self.command::<u64>(leader, None, Command::Fence(id.number), clock::now());
                    barrier = fenced.await.ok()?.map(|(_, index)| index);
                }

                sleep(POLL_INTERVAL).await;
            }

            Some(match crash::has_crashed(crash_watch) {
                Some(true) => CloseReason::Crashed,
                _ => CloseReason::Replaced { last_heard: since.checked_sub(silence).unwrap_or(since) },
            })
        };

        timeout(Duration::from_millis(limits::RECEIPTS_WAIT_MAX_MS), close_reason).await.ok()?
    }

    async fn current_leader(&self) -> Result<u64, NoRoute> {
        Ok(match self.route().await? {
            Route::Here(_) => self.profile.member,
            Route::Leader(leader) => leader,
        })
    }

    async fn crash_watch(
        &self,
        leader: u64,
        term: u64,
        since: Instant,
    ) -> Result<Option<Arc<TcpStream>>, NoRoute> {
        // All channels share one watch. Holding the lock while connecting prevents duplicates.
        let mut watch = self.forwarding.crash_watch.lock().await;
        watch.take_if(|(member, watched_term, socket)| {
            *member != leader || *watched_term != term || crash::has_crashed(socket).is_some()
        });
        if watch.is_none()
            && let Some((stream, true)) = self.command(leader, None, Command::WatchCrash, since).await?
        {
            let socket = stream.socket().as_fd().try_clone_to_owned();
            let socket = socket.map_err(|error| NoRoute::Unreachable(error.to_string()))?;
            *watch = Some((leader, term, Arc::new(socket.into())));
        }

        Ok(watch.as_ref().map(|(.., socket)| socket.clone()))
    }

    /// Sends a command on a new connection. Returns `None` if the caller should look up the leader and retry.
    async fn command<T: DeserializeOwned>(
        &self,
        leader: u64,
        identity: Option<&ClientIdentity>,
        command: Command,
        since: Instant,
    ) -> Result<Option<(Stream, T)>, NoRoute> {
        let Some(stream) = self.connect(leader, Service::Forwarding, identity.cloned(), since).await? else {
            return Ok(None);
        };

        let exchange = async {
            let mut link = Link::new(stream);
            link.send_json(&command).await?;
            let response = link.receive_json().await?;
            io::Result::Ok((link.into_stream()?, response))
        };

        let result = tokio::select! {
            result = timeout(GREETING_TIMEOUT, exchange) => result.ok().and_then(Result::ok),
            () = self.wait_until_replaced(leader) => None,
        };
        if result.is_none() {
            self.back_off(leader).await;
        }

        Ok(result)
    }
}

/// The leader's side.
impl Cluster {
    /// Serves a follower's command, and returns the channel if it opened one. `barrier` must commit a
    /// multi-partition transaction, which runs after every call that has already started.
    pub async fn serve_command(
        &self,
        stream: Stream,
        barrier: impl Future<Output = io::Result<()>>,
    ) -> io::Result<Option<(Stream, Service, Arc<Channel>)>> {
        let mut link = Link::new(stream);
        match timeout(GREETING_TIMEOUT, link.receive_long_json(limits::PEER_RESPONSE_BYTES_MAX)).await?? {
            Command::Open { service, receipts } => {
                // Let an election or takeover finish. Then read the epoch and its term under one lock.
                self.current_leader().await.map_err(io::Error::other)?;
                let (leader_epoch, term) =
                    self.replication.read(|consensus| (consensus.leader_epoch(), consensus.term()));
                let leader_epoch =
                    leader_epoch.ok_or_else(|| io::Error::other("this node is not the leader"))?;
                let channel =
                    Arc::new(Channel::new(leader_epoch, &STANDARD.decode(receipts).map_err(link::invalid)?));

                link.send_json(&ChannelId { number: self.register(&channel), term }).await?;
                return Ok(Some((link.into_stream()?, service, channel)));
            }
            Command::Fence(number) => {
                // Queued calls keep their channel alive, so a dropped channel has no queued calls.
                let channel = self.forwarding.channels.lock().get(&number).and_then(Weak::upgrade);
                if let Some(channel) = channel {
                    channel.close();
                }

                // Calls that started before the close commit ahead of the barrier (invariant 32).
                barrier.await?;
                link.send_json(&self.replication.receipts().position().index).await?;
            }
            Command::WatchCrash => {
                let stream = link.into_stream()?;
                socket2::SockRef::from(stream.socket()).set_tcp_keepalive(&link::KEEPALIVE)?;
                let socket = stream.socket().as_fd().try_clone_to_owned()?;
                let _registration = crash::register(socket.as_fd()).ok_or(io::ErrorKind::QuotaExceeded)?;
                let mut link = Link::new(stream);
                link.send_json(&true).await?;
                // The follower sends nothing. This holds the registration until it disconnects.
                link.into_stream()?.read_u8().await?;
            }
        }

        Ok(None)
    }

    fn register(&self, channel: &Arc<Channel>) -> u64 {
        let mut channels = self.forwarding.channels.lock();
        // With a counter, a late fence could close an unrelated channel after this node restarts.
        let number = clock::entropy();
        channels.retain(|_, channel| channel.strong_count() > 0);
        channels.insert(number, Arc::downgrade(channel));
        number
    }

    /// Returns whether the channel is open. An error produced after it closed may be due to the change of
    /// leader, so the follower must consult its log instead of returning that error.
    pub fn is_open(&self, channel: &Channel) -> bool {
        let is_open = self.replication.leadership().is_serving
            && channel.is_open_in(self.replication.read(Consensus::leader_epoch));
        if !is_open {
            channel.close();
        }
        is_open
    }

    /// Admits a request like [`Route::Here`], if its channel is open. It is never forwarded further.
    pub async fn admit(&self, channel: &Channel) -> Option<RwLockReadGuard<'_, ()>> {
        // Check under the guard, so that a leadership transfer either waits for the request or rejects it.
        let admission = self.admission.read().await;
        self.is_open(channel).then_some(admission)
    }
}
