//! The transport thread, which drives consensus ticks and exchanges frames with peers. It never runs
//! procedures or writes snapshots.
//!
//! A node opens two write-only connections to each peer: one for log entries and one for small, urgent
//! frames, so that a large round cannot delay heartbeats. Frames are dropped while a peer is disconnected.

mod repair;

use super::{
    admission::{Admission, Slot},
    cluster::{Cluster, TICK},
    link::{Greeting, Link, Purpose},
    relay::{self, IncomingRelay},
    roster::Roster,
    send_queue::{SendQueue, SendQueues},
    transfer::{Download, NoSpace, Transfers},
};
use crate::{
    ports::listeners,
    runtime::{
        backpressure::Backpressure,
        directory::{self, MemberIdentity},
        snapshot_files::SnapshotDirectory,
        snapshot_thread,
        status_board::StatusBoard,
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

/// Maximum time by which a tick can be late without shifting the schedule. A longer delay postpones all later
/// ticks.
const TICK_LATE_MAX: Duration = Duration::from_millis(5);
const REDIAL_AFTER: Duration = Duration::from_millis(100);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between refreshes of the copy marker. A restored copy of a running node's directory is detected
/// if it is at least this old.
const COPY_MARKER_INTERVAL: Duration = Duration::from_secs(60);
/// Number of consecutive maintenance passes after which a silent non-member is removed from the roster.
const ABSENT_PASSES_MAX: u32 = 10;

/// The dependencies of the transport thread.
pub struct TransportParts {
    pub config: Arc<Config>,
    pub cluster: Arc<Cluster>,
    pub board: Arc<StatusBoard>,
    pub socket: TcpSocket,
    pub send_queues: Arc<SendQueues>,
    pub offers: mpsc::UnboundedReceiver<SnapshotOffer>,
    /// Hands relay connections to the network thread.
    pub relays: mpsc::Sender<IncomingRelay>,
    pub backpressure: Arc<Backpressure>,
    pub snapshots: SnapshotDirectory,
    pub snapshot_requests: Sender<snapshot_thread::Request>,
    /// The retention used for row expiry, updated as node profiles change.
    pub retention: Arc<RwLock<Retention>>,
}

/// A handle to the transport thread.
pub struct PeersThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

struct Transport {
    config: Arc<Config>,
    cluster: Arc<Cluster>,
    relays: mpsc::Sender<IncomingRelay>,
    /// Limits authenticated connections.
    connections: Semaphore,
    transfers: Transfers,
    /// Held while snapshots are downloaded, because a download removes the partial files of all others.
    download: tokio::sync::Mutex<()>,
    board: Arc<StatusBoard>,
    backpressure: Arc<Backpressure>,
    retention: Arc<RwLock<Retention>>,
    send_queues: Arc<SendQueues>,
    /// The tasks that maintain the outgoing connections, by member ID. Dropping an entry aborts its tasks.
    senders: Mutex<BTreeMap<u64, JoinSet<()>>>,
}

impl PeersThread {
    pub fn start(parts: TransportParts) -> Result<PeersThread> {
        let TransportParts {
            config,
            cluster,
            board,
            socket,
            send_queues,
            offers,
            relays,
            backpressure,
            snapshots,
            snapshot_requests,
            retention,
        } = parts;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(async { socket.listen(listeners::BACKLOG) });
        let listener =
            listener.with_context(|| listeners::address_in_use(config.cluster.listen, "cluster.listen"))?;

        let transport = Arc::new(Transport {
            board,
            download: tokio::sync::Mutex::default(),
            relays,
            backpressure,
            connections: Semaphore::new(limits::PEER_CONNECTIONS_MAX),
            transfers: Transfers {
                snapshots,
                snapshot_requests,
                bytes_per_second: config.snapshot.bytes_per_second,
            },
            config,
            cluster,
            retention,
            send_queues,
            senders: Mutex::default(),
        });

        let admission = Admission::start()?;
        let (stop, stopped) = oneshot::channel();
        let thread = spawn("peers", move || {
            runtime.block_on(async {
                transport.connect_to_roster();
                tokio::spawn(transport.clone().listen(listener, admission));
                tokio::spawn(transport.clone().run_maintenance());
                tokio::spawn(transport.clone().refresh_copy_marker());
                tokio::spawn(transport.clone().greet_seeds());
                tokio::spawn(transport.clone().tick());
                tokio::spawn(transport.clone().handle_offers(offers));
                tokio::spawn(transport.clone().run_repairs());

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
        let replication = &self.cluster.replication;
        let mut due = clock::now();
        loop {
            let leader = replication.leadership().remote_leader;
            let ticks = replication.change(|consensus| {
                consensus.set_applying(replication.backlog_bytes() >= limits::FOLLOWER_BACKLOG_BYTES);
                consensus.tick_ahead()
            });

            // Skip the ticks missed during a process pause. Otherwise peers would time out before their
            // queued frames are read.
            due = due.max(clock::now() - TICK_LATE_MAX) + TICK * ticks as u32;
            let leader_changed = replication.wait_for(|leadership| leadership.remote_leader != leader);
            if timeout_at(due.into(), leader_changed).await.is_ok() {
                // The number of ticks to skip was computed for the previous leader.
                due = due.min(clock::now() + TICK);
                sleep_until(due.into()).await;
            }
        }
    }

    async fn handle_offers(self: Arc<Self>, mut offers: mpsc::UnboundedReceiver<SnapshotOffer>) {
        while let Some(offer) = offers.recv().await {
            tokio::spawn(self.clone().fetch(offer));
        }
    }

    /// Connects to every node in the roster that has no connection yet.
    fn connect_to_roster(self: &Arc<Self>) {
        let roster = self.cluster.roster.lock().clone();
        for profile in roster.all().filter(|profile| profile.member != self.cluster.profile.member) {
            self.cluster.replication.change(|consensus| consensus.add_peer(profile.member, &profile.name));
            self.senders.lock().entry(profile.member).or_insert_with(|| {
                let urgent = Arc::new(SendQueue::default());
                let bulk = Arc::new(SendQueue::default());
                self.send_queues.0.write().insert(profile.member, [urgent.clone(), bulk.clone()]);

                let mut tasks = JoinSet::new();
                tasks.spawn(self.clone().send_to(profile.member, true, urgent));
                tasks.spawn(self.clone().send_to(profile.member, false, bulk));
                tasks
            });
        }

        *self.retention.write() = self.cluster.retention();
    }

    /// Processes a greeting. Returns the sender's member ID if it is another node of this cluster.
    fn identify_peer(self: &Arc<Self>, greeting: Greeting) -> Option<u64> {
        // A later epoch has a different cluster ID, so check it before ignoring other clusters.
        self.cluster.check_epoch(&greeting, &self.config.data_dir);
        let sender = greeting.sender.filter(|sender| Some(&sender.cluster) == self.cluster.id.get())?;
        let member = sender.profile.member;
        if member == self.cluster.profile.member || member == 0 {
            return None;
        }

        // The peer may send data of its version, which must not reach a directory of an older one.
        if greeting.protocol > self.cluster.format.get() {
            let warning = self.cluster.format.raise().err().map(|error| format!("{error:#}"));
            self.cluster.warn("format version", warning.as_deref());
            if warning.is_some() {
                return None;
            }
        }

        self.cluster.roster.lock().learn(sender.profile, sender.others);
        self.connect_to_roster();
        Some(member)
    }

    async fn dial(self: &Arc<Self>, member: u64, purpose: Purpose) -> io::Result<Link> {
        let address = self.cluster.roster.lock().get(member).map(|profile| profile.peers.to_string());
        let address = address.ok_or(ErrorKind::NotFound)?;
        let (link, greeting) =
            self.cluster.connector.connect(&address, &self.cluster.greeting(purpose)).await?;
        if self.identify_peer(greeting) != Some(member) {
            return Err(io::Error::new(
                ErrorKind::ConnectionRefused,
                "a node with a different data directory is listening at this address",
            ));
        }

        Ok(link)
    }

    /// Sends the frames of `queue` to `member`, and greets it again if the format version is raised.
    async fn send_to(self: Arc<Self>, member: u64, is_urgent: bool, queue: Arc<SendQueue>) {
        loop {
            self.cluster.format.until_raised(self.maintain_connection(member, is_urgent, &queue)).await;
        }
    }

    /// Maintains one connection to `member`, reconnecting until the future is dropped.
    async fn maintain_connection(self: &Arc<Self>, member: u64, is_urgent: bool, queue: &SendQueue) {
        let node = self.cluster.roster.lock().get(member).map(|profile| profile.name.clone());
        let mut was_reachable = None;
        loop {
            let next_attempt = clock::now() + REDIAL_AFTER;
            let dialed = self.dial(member, Purpose::Frames).await;
            // Only one of the member's two connections logs its reachability.
            let is_reachable = Some(dialed.is_ok());
            let has_changed = is_urgent && was_reachable != is_reachable;
            was_reachable = is_reachable;

            match dialed {
                Ok(link) => {
                    if has_changed {
                        tracing::info!(node, member, "connected to peer");
                    }
                    let ended = send_frames(link, queue).await;
                    tracing::debug!(node, ?ended, "outgoing peer connection closed");
                }
                Err(error) => {
                    if has_changed {
                        tracing::warn!(node, member, %error, "cannot reach peer");
                    }
                    // Unlike a timeout, these errors indicate that the peer's process is gone.
                    if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) {
                        self.cluster.replication.change(|consensus| consensus.report_peer_down(member));
                    }
                }
            }

            sleep_until(next_attempt.into()).await;
        }
    }

    async fn listen(self: Arc<Self>, listener: TcpListener, mut admission: Admission) {
        loop {
            // Yield between accepts, so that evicted connections can close and heartbeats can run.
            tokio::task::yield_now().await;
            let Ok((stream, from)) = listener.accept().await else {
                // The likely cause is running out of file descriptors, which resolves as connections close.
                sleep(REDIAL_AFTER).await;
                continue;
            };

            let transport = self.clone();
            let slot = admission.admit(from.ip());
            tokio::spawn(async move {
                let ended = transport.serve(stream, slot).await;
                tracing::debug!(%from, ?ended, "incoming peer connection closed");
            });
        }
    }

    /// Serves an incoming connection. A peer from outside this cluster is disconnected after its greeting.
    async fn serve(self: Arc<Self>, stream: TcpStream, mut slot: Slot) -> Result<()> {
        if slot.guard(relay::is_relay(&stream)).await? {
            // An evicted socket stays open while it is queued, so do not let sockets pile up if the network
            // thread stalls.
            return self
                .relays
                .try_send((stream.into_std()?, slot))
                .ok()
                .context("the network thread is busy");
        }

        let cluster = self.cluster.clone();
        let greet =
            async move { cluster.connector.accept(stream, &cluster.greeting(Purpose::Nothing)).await };
        let (link, greeting) = slot.authenticate(greet).await?;
        // Take the permit only now, so that unauthenticated connections cannot use them up.
        let _connection = self.connections.try_acquire()?;

        match (greeting.purpose, self.identify_peer(greeting)) {
            (Purpose::Frames, Some(member)) => self.receive_frames(member, link).await,
            (Purpose::Snapshot(partition), Some(_)) => self.transfers.send(partition, link).await,
            (Purpose::Repair(partition), Some(_)) => self.serve_repair(partition, link).await,
            (Purpose::Nothing, _) | (_, None) => Ok(()),
        }
    }

    async fn receive_frames(&self, member: u64, mut link: Link) -> Result<()> {
        let mut frames = Vec::new();
        // A node that was removed from the roster must reconnect and send a new greeting.
        while self.senders.lock().contains_key(&member) {
            frames.push(Frame::decode(&link.receive(limits::PEER_FRAME_BYTES_MAX).await?)?);
            // Process everything that has arrived under one acquisition of the consensus lock.
            while let Some(next) = link.buffered(limits::PEER_FRAME_BYTES_MAX)? {
                frames.push(Frame::decode(&next)?);
            }

            // Only log entries wait. Heartbeats and votes arrive on the other connection.
            if frames[0].is_bulk() {
                if self.backpressure.is_active() {
                    self.cluster.replication.change(Consensus::record_deferred_entries);
                    self.backpressure.admit_write().await;
                }
                while self.is_backlog_full() {
                    sleep(Duration::from_millis(1)).await;
                }
            }

            // A superseded member must not help to commit anything while it notifies the others.
            anyhow::ensure!(self.cluster.superseded_by.get().is_none(), "this node is superseded");
            let receive = |consensus: &mut Consensus| {
                frames.drain(..).try_for_each(|frame| consensus.receive(member, frame))
            };
            guarded("peers", || self.cluster.replication.change(receive));

            // A busy connection must not starve ticks and heartbeats.
            tokio::task::yield_now().await;
        }

        Ok(())
    }

    fn is_backlog_full(&self) -> bool {
        let replication = &self.cluster.replication;
        let bytes = replication.backlog_bytes();
        bytes >= limits::FOLLOWER_BACKLOG_BYTES_MAX
            || bytes >= limits::FOLLOWER_BACKLOG_BYTES && replication.read(Consensus::is_behind)
    }

    async fn fetch(self: Arc<Self>, offer: SnapshotOffer) {
        let _download = self.download.lock().await;
        let outcome = self.fetch_all(offer).await;
        if let Err(error) = &outcome {
            tracing::warn!("snapshot transfer failed and will be retried: {error:#}");
        }
        guarded("peers", || self.cluster.replication.change(|consensus| consensus.fetched(outcome.is_ok())));
    }

    /// Fetches all missing snapshots. Each download overlaps with loading the previous file, which takes
    /// about as long.
    async fn fetch_all(self: &Arc<Self>, offer: SnapshotOffer) -> Result<()> {
        let adopt = async |download| match download {
            Some(download) => self.transfers.adopt(download, offer.index).await,
            None => Ok(()),
        };

        let mut last: Option<Download> = None;
        let mut outcome = Ok(());
        for partition in self.transfers.partitions_behind(offer.index).await? {
            let in_use = last.as_ref().map(|last| last.path.clone());
            let receive = async {
                let link = self.dial(offer.member, Purpose::Snapshot(partition)).await?;
                self.transfers.receive(partition, offer.member, in_use, link).await
            };
            // `try_join!` would abandon an adoption that the snapshot thread is still performing.
            let (adopted, next) = tokio::join!(adopt(last), receive);
            adopted?;
            last = match next {
                // A later partition may have shrunk, and free the space that this one needs.
                Err(error) if error.is::<NoSpace>() => {
                    outcome = Err(error);
                    None
                }
                next => Some(next?),
            };
        }

        adopt(last).await.and(outcome)
    }

    /// Polls the seeds for current peer addresses: every second while a node is missing, and every 30 seconds
    /// otherwise.
    async fn greet_seeds(self: Arc<Self>) {
        for second in (0..30).cycle() {
            let nodes = self.cluster.replication.read(Consensus::view).members;
            if second == 0 || nodes.len() == 1 || nodes.iter().any(|node| !node.is_alive) {
                self.greet_each_seed().await;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn greet_each_seed(self: &Arc<Self>) {
        let mut warning = None;
        for seed in &self.config.cluster.seeds {
            let response =
                self.cluster.connector.connect(seed, &self.cluster.greeting(Purpose::Nothing)).await;
            let Ok((_, greeting)) = response else { continue };
            if self.cluster.check_seed(&greeting) {
                warning = Some(format!(
                    "the seed {seed} has separate data and is not in this cluster: start it with an empty \
                     data directory, or correct cluster.seeds"
                ));
            }

            self.identify_peer(greeting);
        }

        self.cluster.warn("seeds", warning.as_deref());
    }

    async fn run_maintenance(self: Arc<Self>) {
        let mut written = Roster::default();
        let mut absent_passes = BTreeMap::new();
        let mut passes_as_outsider = 0_u64;
        loop {
            let nodes = self.cluster.replication.read(Consensus::view).members;
            self.prune_absent_nodes(&nodes, &mut absent_passes);
            passes_as_outsider = if nodes[0].role == Role::Outsider { passes_as_outsider + 1 } else { 0 };

            // A single observation may be a transient state during a leader change.
            if passes_as_outsider == 2 {
                tracing::error!(
                    "this node was removed from the cluster; stop it and empty its data directory"
                );
            }

            *self.retention.write() = self.cluster.retention();
            let roster = self.cluster.roster.lock().clone();
            if roster != written || self.cluster.id.get().is_none() {
                let transport = self.clone();
                let changed_roster = (roster != written).then(|| roster.clone());
                match tokio::task::spawn_blocking(move || transport.sync_data_directory(changed_roster)).await
                {
                    Ok(Err(error)) => {
                        tracing::warn!("cannot save the cluster state to disk: {error:#}")
                    }
                    _ => written = roster,
                }
            }

            sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    async fn refresh_copy_marker(self: Arc<Self>) {
        loop {
            sleep(COPY_MARKER_INTERVAL).await;
            let data_dir = self.config.data_dir.clone();
            if self.cluster.id.get().is_some()
                && let Ok(Err(error)) =
                    tokio::task::spawn_blocking(move || directory::refresh_copy_marker(&data_dir)).await
            {
                tracing::warn!(
                    "cannot refresh the marker that detects stale copies of the data directory: {error:#}"
                );
            }
        }
    }

    /// Saves `roster`, if given, and checks whether an operator has initialized the cluster.
    fn sync_data_directory(&self, roster: Option<Roster>) -> Result<()> {
        let data_dir = &self.config.data_dir;
        // Set the epoch first, because a greeting reads it as soon as the ID is set.
        if let Some(identity) = MemberIdentity::read(data_dir)?
            && self.cluster.epoch.set(identity.epoch).is_ok()
            && self.cluster.id.set(identity.cluster).is_ok()
        {
            tracing::info!("cluster initialized; other nodes can now join");
            directory::refresh_copy_marker(data_dir)?;
        }

        if let Some(roster) = roster {
            roster.write(data_dir)?;
        }
        Ok(())
    }

    /// Removes nodes that are neither members nor alive. `absent_passes` counts the consecutive maintenance
    /// passes in which each was absent.
    fn prune_absent_nodes(&self, nodes: &[MemberView], absent_passes: &mut BTreeMap<u64, u32>) {
        let known: Vec<u64> = self.senders.lock().keys().copied().collect();
        // Prune only when caught up, because a lagging node may have an outdated member list.
        let absent = known
            .into_iter()
            .filter(|&id| nodes[0].is_caught_up && nodes.iter().all(|node| node.member != id));
        *absent_passes =
            absent.map(|member| (member, absent_passes.get(&member).map_or(1, |count| count + 1))).collect();

        for (&member, _) in absent_passes.iter().filter(|&(_, &count)| count >= ABSENT_PASSES_MAX) {
            self.senders.lock().remove(&member);
            self.send_queues.0.write().remove(&member);
            self.cluster.roster.lock().forget(member);
            self.cluster.replication.change(|consensus| consensus.remove_peer(member));
        }
    }
}

async fn send_frames(link: Link, queue: &SendQueue) -> io::Result<()> {
    let (mut read, write) = link.into_stream()?.into_split();
    tokio::select! {
        failure = queue.serve(write) => failure,
        // The peer never writes, so this read completes only when the connection closes.
        ended = read.read_u8() => ended.map(drop),
    }
}
