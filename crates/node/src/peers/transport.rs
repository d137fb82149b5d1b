//! The peers' thread: it ticks the consensus and carries its frames. No procedure and no snapshot runs here.
//!
//! A node opens two connections to each other one and only writes to them: one for entries, one for what is
//! small and urgent, so that a large round holds up no beat. Frames that find no connection are lost.

use super::{
    admission::{Admission, Slot},
    cluster::{Cluster, TICK},
    link::{Greeting, Link, Purpose},
    relay::{self, Arrival},
    roster::Roster,
    send_queue::{SendQueue, SendQueues},
    transfer::{Download, Transfers},
};
use crate::{
    ports::listeners,
    runtime::{
        directory::{self, MemberIdentity},
        snapshot_files::SnapshotDirectory,
        snapshot_thread,
        thread::{guarded, join, spawn},
    },
};
use anyhow::{Context, Result};
use crossbeam::channel::Sender;
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::{sleep, sleep_until, timeout_at},
};
use tollgate_cluster::consensus::{Consensus, Frame, MemberView, Role, SnapshotOffer};
use tollgate_config::{Config, limits};
use tollgate_engine::expiry::Retention;
use tollgate_sys::clock;

/// A tick that is later than this puts off those after it.
const TICK_LATE_MAX: Duration = Duration::from_millis(5);
const REDIAL_AFTER: Duration = Duration::from_millis(100);
const UPKEEP_EVERY: Duration = Duration::from_millis(500);
/// A copy of a running node's directory is known as one if it is at least so old when it is brought back.
const BIRTH_EVERY: Duration = Duration::from_secs(60);
/// A node that is no member is forgotten when it was not heard at so many upkeeps.
const STRANGER_UPKEEPS_MAX: u32 = 10;

/// What the thread works with.
pub struct TransportParts {
    pub config: Arc<Config>,
    pub cluster: Arc<Cluster>,
    pub socket: TcpSocket,
    pub outlets: Arc<SendQueues>,
    pub offers: mpsc::UnboundedReceiver<SnapshotOffer>,
    /// To the net thread.
    pub relays: mpsc::Sender<Arrival>,
    pub snapshots: SnapshotDirectory,
    pub snapshot_requests: Sender<snapshot_thread::Request>,
    /// What expiry goes by; it follows the profiles.
    pub retention: Arc<RwLock<Retention>>,
}

/// Its thread's handle.
pub struct PeersThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

struct Transport {
    config: Arc<Config>,
    cluster: Arc<Cluster>,
    relays: mpsc::Sender<Arrival>,
    /// Limits authenticated connections.
    connections: Semaphore,
    transfers: Transfers,
    retention: Arc<RwLock<Retention>>,
    outlets: Arc<SendQueues>,
    /// By member: the tasks that keep its connections. They end when they are dropped.
    senders: Mutex<BTreeMap<u64, JoinSet<()>>>,
}

impl PeersThread {
    pub fn start(parts: TransportParts) -> Result<PeersThread> {
        let TransportParts {
            config,
            cluster,
            socket,
            outlets,
            offers,
            relays,
            snapshots,
            snapshot_requests,
            retention,
        } = parts;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(async { socket.listen(listeners::BACKLOG) });
        let listener = listener.with_context(|| listeners::taken(config.cluster.listen, "cluster.listen"))?;
        let transport = Arc::new(Transport {
            relays,
            connections: Semaphore::new(limits::PEER_CONNECTIONS_MAX),
            transfers: Transfers {
                snapshots,
                snapshot_requests,
                bytes_per_second: config.snapshot.bytes_per_second,
            },
            config,
            cluster,
            retention,
            outlets,
            senders: Mutex::default(),
        });
        let admission = Admission::start()?;
        let (stop, stopped) = oneshot::channel();
        let thread = spawn("peers", move || {
            runtime.block_on(async {
                transport.follow_roster();
                tokio::spawn(transport.clone().listen(listener, admission));
                tokio::spawn(transport.clone().keep_up());
                tokio::spawn(transport.clone().renew_birth());
                tokio::spawn(transport.clone().greet_seeds());
                tokio::spawn(transport.clone().tick());
                tokio::spawn(transport.clone().take_offers(offers));
                let _ = stopped.await;
            });
            runtime.shutdown_background();
            Ok(())
        })?;
        Ok(PeersThread { stop, thread })
    }

    pub fn stop(self, deadline: Instant) {
        drop(self.stop);
        join(self.thread, deadline);
    }
}

impl Transport {
    async fn tick(self: Arc<Self>) {
        let (replication, mut due) = (&self.cluster.replication, clock::now());
        loop {
            let leader = replication.leadership().other;
            let ticks = replication.change(|consensus| {
                consensus.set_applying(replication.backlog_bytes() >= limits::FOLLOWER_BACKLOG_BYTES);
                consensus.tick_ahead()
            });
            // After a pause of this process the peers' frames come first: they were not silent.
            due = due.max(clock::now() - TICK_LATE_MAX) + TICK * ticks as u32;
            if timeout_at(due.into(), replication.wait_for(|now| now.other != leader)).await.is_ok() {
                due = due.min(clock::now() + TICK);
                sleep_until(due.into()).await;
            }
        }
    }

    async fn take_offers(self: Arc<Self>, mut offers: mpsc::UnboundedReceiver<SnapshotOffer>) {
        while let Some(offer) = offers.recv().await {
            tokio::spawn(self.clone().fetch(offer));
        }
    }

    /// Connects to every node of the roster that there is no connection to.
    fn follow_roster(self: &Arc<Self>) {
        let roster = self.cluster.roster.lock().clone();
        for profile in roster.all().filter(|profile| profile.member != self.cluster.own.member) {
            self.cluster.replication.change(|consensus| consensus.introduce(profile.member, &profile.name));
            self.senders.lock().entry(profile.member).or_insert_with(|| {
                let outlets: [Arc<SendQueue>; 2] = Default::default();
                self.outlets.0.write().insert(profile.member, outlets.clone());
                let send = |(outlet, is_urgent)| self.clone().keep_sending(profile.member, is_urgent, outlet);
                outlets.into_iter().zip([true, false]).map(send).collect()
            });
        }
        *self.retention.write() = self.cluster.retention();
    }

    /// The member that greets so, if it is another node of this cluster.
    fn recognise(self: &Arc<Self>, greeting: Greeting) -> Option<u64> {
        self.cluster.check_epoch(&greeting, &self.config.data_dir);
        let sender = greeting.sender.filter(|sender| Some(&sender.cluster) == self.cluster.id.get())?;
        let member =
            Some(sender.profile.member).filter(|&member| member != self.cluster.own.member && member != 0)?;
        self.cluster.roster.lock().learn(sender.profile, sender.others);
        self.follow_roster();
        Some(member)
    }

    async fn dial(self: &Arc<Self>, member: u64, purpose: Purpose) -> io::Result<Link> {
        let address = self.cluster.roster.lock().get(member).map(|profile| profile.peers.to_string());
        let address = address.ok_or(ErrorKind::NotFound)?;
        let (link, greeting) =
            self.cluster.connector.connect(&address, &self.cluster.greeting(purpose)).await?;
        if self.recognise(greeting) != Some(member) {
            return Err(io::Error::new(ErrorKind::ConnectionRefused, "another data directory answers there"));
        }
        Ok(link)
    }

    /// Keeps one connection to a member until that is forgotten.
    async fn keep_sending(self: Arc<Self>, member: u64, is_urgent: bool, outlet: Arc<SendQueue>) {
        let node = self.cluster.roster.lock().get(member).map(|profile| profile.name.clone());
        let mut was_reached = None;
        loop {
            let next_attempt = clock::now() + REDIAL_AFTER;
            let dialled = self.dial(member, Purpose::Frames).await;
            let is_news = is_urgent && was_reached.replace(dialled.is_ok()) != Some(dialled.is_ok());
            match dialled {
                Ok(link) => {
                    is_news.then(|| tracing::info!(node, member, "a node is reached"));
                    let ended = send_frames(link, &outlet).await;
                    tracing::debug!(node, ?ended, "a connection to a node ended");
                }
                Err(error) => {
                    is_news.then(|| tracing::warn!(node, member, %error, "a node can't be reached"));
                    if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) {
                        self.cluster.replication.change(|consensus| consensus.peer_is_gone(member));
                    }
                }
            }
            sleep_until(next_attempt.into()).await;
        }
    }

    async fn listen(self: Arc<Self>, listener: TcpListener, mut admission: Admission) {
        loop {
            // Evicted connections close, and heartbeats run, between any two arrivals.
            tokio::task::yield_now().await;
            let Ok((stream, from)) = listener.accept().await else {
                // Out of file descriptors, most likely: it passes when connections end.
                sleep(REDIAL_AFTER).await;
                continue;
            };
            let (transport, slot) = (self.clone(), admission.admit(from.ip()));
            tokio::spawn(async move {
                let ended = transport.serve(stream, slot).await;
                tracing::debug!(%from, ?ended, "a connection of a node ended");
            });
        }
    }

    /// Nothing but the greeting is read of whoever is no node of this cluster.
    async fn serve(self: Arc<Self>, stream: TcpStream, mut slot: Slot) -> Result<()> {
        if slot.guard(relay::is_relay(&stream)).await? {
            // An evicted socket stays open while it is queued, so a stalled net thread must not collect them.
            return self.relays.try_send((stream.into_std()?, slot)).ok().context("the net thread is busy");
        }
        let cluster = self.cluster.clone();
        let greet =
            async move { cluster.connector.accept(stream, &cluster.greeting(Purpose::Nothing)).await };
        let (link, greeting) = slot.authenticate(greet).await?;
        let _connection = self.connections.try_acquire()?;
        match (greeting.purpose, self.recognise(greeting)) {
            (Purpose::Frames, Some(member)) => self.receive_frames(member, link).await,
            (Purpose::Snapshot(partition), Some(_)) => self.transfers.send(partition, link).await,
            (Purpose::Nothing, _) | (_, None) => Ok(()),
        }
    }

    async fn receive_frames(&self, member: u64, mut link: Link) -> Result<()> {
        let mut frames = Vec::new();
        // A node that was forgotten has to greet again.
        while self.senders.lock().contains_key(&member) {
            frames.push(Frame::decode(&link.receive(limits::PEER_FRAME_BYTES_MAX).await?)?);
            while let Some(next) = link.buffered(limits::PEER_FRAME_BYTES_MAX)? {
                frames.push(Frame::decode(&next)?);
            }
            while frames[0].is_bulk() && self.has_enough_entries() {
                sleep(Duration::from_millis(1)).await;
            }
            // A superseded member must not help to commit anything while it notifies the others.
            anyhow::ensure!(self.cluster.superseded_by.get().is_none(), "this node is superseded");
            let receive = |consensus: &mut Consensus| {
                frames.drain(..).try_for_each(|frame| consensus.receive(member, frame))
            };
            guarded("peers", || self.cluster.replication.change(receive));
            // A connection that always has more must leave room for ticks and beats.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn has_enough_entries(&self) -> bool {
        let replication = &self.cluster.replication;
        let bytes = replication.backlog_bytes();
        bytes >= limits::FOLLOWER_BACKLOG_BYTES_MAX
            || bytes >= limits::FOLLOWER_BACKLOG_BYTES && replication.read(Consensus::is_behind)
    }

    async fn fetch(self: Arc<Self>, offer: SnapshotOffer) {
        let outcome = self.fetch_all(offer).await;
        let outcome = outcome.inspect_err(|error| tracing::warn!("snapshots are fetched again: {error:#}"));
        guarded("peers", || self.cluster.replication.change(|consensus| consensus.fetched(outcome.is_ok())));
    }

    /// Each file is fetched while the one before is loaded, which takes about as long.
    async fn fetch_all(self: &Arc<Self>, offer: SnapshotOffer) -> Result<()> {
        let adopt = async |download| match download {
            Some(download) => self.transfers.adopt(download, offer.index).await,
            None => Ok(()),
        };
        let mut last: Option<Download> = None;
        for partition in self.transfers.partitions_behind(offer.index).await? {
            let spared = last.as_ref().map(|last| last.path.clone());
            let receive = async {
                let link = self.dial(offer.member, Purpose::Snapshot(partition)).await?;
                self.transfers.receive(partition, offer, spared, link).await
            };
            let (adopted, next) = tokio::join!(adopt(last), receive);
            last = Some(adopted.and(next)?);
        }
        adopt(last).await
    }

    /// The seeds say where the others are now. They are asked each second while a node is missing.
    async fn greet_seeds(self: Arc<Self>) {
        for second in 0_u64.. {
            let nodes = self.cluster.replication.read(Consensus::view).members;
            if second.is_multiple_of(30) || nodes.len() == 1 || nodes.iter().any(|node| !node.is_alive) {
                self.greet_each_seed().await;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn greet_each_seed(self: &Arc<Self>) {
        let mut warning = None;
        for seed in &self.config.cluster.seeds {
            let answer = self.cluster.connector.connect(seed, &self.cluster.greeting(Purpose::Nothing)).await;
            let Ok((_, greeting)) = answer else { continue };
            if self.cluster.check_seed(&greeting) {
                warning = Some(format!(
                    "the seed {seed} has separate data and is not in this cluster: start it with an empty data \
                     directory, or correct cluster.seeds"
                ));
            }
            self.recognise(greeting);
        }
        self.cluster.warn("seeds", warning.as_deref());
    }

    async fn keep_up(self: Arc<Self>) {
        let (mut written, mut unheard, mut upkeeps_outside) = (Roster::default(), BTreeMap::new(), 0_u64);
        loop {
            let nodes = self.cluster.replication.read(Consensus::view).members;
            self.forget_strangers(&nodes, &mut unheard);
            upkeeps_outside = if nodes[0].role == Role::Outsider { upkeeps_outside + 1 } else { 0 };
            // One look may have fallen between two leaders.
            if upkeeps_outside == 2 {
                tracing::error!("this node was removed from the cluster: stop it, and empty its directory");
            }
            *self.retention.write() = self.cluster.retention();
            let roster = self.cluster.roster.lock().clone();
            if roster != written || self.cluster.id.get().is_none() {
                let (transport, news) = (self.clone(), (roster != written).then(|| roster.clone()));
                match tokio::task::spawn_blocking(move || transport.visit_directory(news)).await {
                    Ok(Err(error)) => {
                        tracing::warn!("what is known of the cluster is not on disk: {error:#}")
                    }
                    _ => written = roster,
                }
            }
            sleep(UPKEEP_EVERY).await;
        }
    }

    async fn renew_birth(self: Arc<Self>) {
        loop {
            sleep(BIRTH_EVERY).await;
            let data_dir = self.config.data_dir.clone();
            if self.cluster.id.get().is_some()
                && let Ok(Err(error)) =
                    tokio::task::spawn_blocking(move || directory::renew_birth(&data_dir)).await
            {
                tracing::warn!("an old copy of the data directory might be taken for this one: {error:#}");
            }
        }
    }

    /// Keeps the roster, and looks whether an operator has founded the cluster.
    fn visit_directory(&self, roster: Option<Roster>) -> Result<()> {
        let data_dir = &self.config.data_dir;
        if let Some(identity) = MemberIdentity::read(data_dir)?
            && self.cluster.epoch.set(identity.epoch).is_ok()
            && self.cluster.id.set(identity.cluster).is_ok()
        {
            tracing::info!("the cluster is founded: other nodes can join");
            directory::renew_birth(data_dir)?;
        }
        roster.map_or(Ok(()), |roster| roster.write(data_dir))
    }

    /// `unheard`: for how many upkeeps each node has been neither a member nor alive.
    fn forget_strangers(&self, nodes: &[MemberView], unheard: &mut BTreeMap<u64, u32>) {
        let known: Vec<u64> = self.senders.lock().keys().copied().collect();
        // A node that is behind does not know who is a member by now.
        let strangers = known
            .into_iter()
            .filter(|&id| nodes[0].is_caught_up && nodes.iter().all(|node| node.member != id));
        *unheard =
            strangers.map(|member| (member, unheard.get(&member).map_or(1, |count| count + 1))).collect();
        for (&member, _) in unheard.iter().filter(|&(_, &count)| count >= STRANGER_UPKEEPS_MAX) {
            self.senders.lock().remove(&member);
            self.outlets.0.write().remove(&member);
            self.cluster.roster.lock().forget(member);
            self.cluster.replication.change(|consensus| consensus.forget(member));
        }
    }
}

async fn send_frames(link: Link, outlet: &SendQueue) -> io::Result<()> {
    let (mut read, write) = link.into_stream()?.into_split();
    tokio::select! {
        failure = outlet.serve(write) => failure,
        // The other end sends nothing: this ends when its process does.
        ended = read.read_u8() => ended.map(drop),
    }
}
