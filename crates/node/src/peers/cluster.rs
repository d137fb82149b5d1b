//! The cluster handle used by the rest of the server. It routes calls to the leader, holds calls during a
//! leadership transfer, and reports the cluster status.

use super::{
    forwarding::Forwarding,
    link::{Connector, Greeting, Introduction, Link, Purpose},
    profile::{self, Profile},
    relay::{self, IncomingRelay, Service},
    report::{ClusterReport, NodeReport},
    roster::Roster,
};
use crate::{
    ports::client::{ClientIdentity, discard_rest},
    runtime::{
        directory::MemberIdentity,
        executors::{Executors, LocalCopy},
        format_version::FormatVersion,
        replication::{Leadership, Replication},
    },
    settings::replicated::ReplicatedConfig,
};
use anyhow::Result;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tokio::{
    io::AsyncWriteExt,
    sync::{RwLock, RwLockReadGuard, watch},
    task::JoinSet,
    time::{sleep, timeout, timeout_at},
};
use tollgate_cluster::consensus::{
    Consensus, LeaderEpoch, MemberView, MembershipError, Role, Staleness, TICK_MS,
};
use tollgate_config::{Config, limits};
use tollgate_engine::{engine::Engine, expiry::Retention};
use tollgate_sys::{clock, tls::Stream};

const LEADER_WAIT_MAX: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);
/// Time that in-flight calls have to complete before a leadership transfer. New calls wait in the meantime.
const QUIESCE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for a query to another node.
const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const TICK: Duration = Duration::from_millis(TICK_MS);

/// This node's handle to the cluster.
pub struct Cluster {
    pub(super) replication: Replication,
    executors: Executors,
    data_config: Arc<ReplicatedConfig>,
    pub(super) connector: Connector,
    /// This node's profile.
    pub profile: Profile,
    pub format: Arc<FormatVersion>,
    /// The cluster ID, set once the cluster is initialized.
    pub(super) id: OnceLock<u64>,
    pub(super) start_ms: i64,
    pub(super) roster: Mutex<Roster>,
    /// Read-locked while a call is being admitted. A leadership transfer takes the write lock.
    pub(super) admission: RwLock<()>,
    pub(super) forwarding: Forwarding,
    /// Held during a requested drain, because a node has at most one open request.
    drain_request: tokio::sync::Mutex<()>,
    is_drained: watch::Sender<bool>,
    is_stopping: watch::Sender<bool>,
    /// Set together with `id`.
    pub(super) epoch: OnceLock<u64>,
    /// A later epoch that this node has learned of. The process is about to exit.
    pub(super) superseded_by: OnceLock<u64>,
}

/// The destination of a call.
pub enum Route<'a> {
    /// This node is the leader. A leadership transfer waits until the guard is dropped.
    Here(RwLockReadGuard<'a, ()>),
    /// The member with this ID is the leader.
    Leader(u64),
}

/// The reason a call could not be routed. The call had no effect.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoRoute {
    #[error(
        "not applied: no leader is known, and this node may be cut off from the quorum; please try again"
    )]
    NoLeader,
    #[error("not applied: this node is no longer the leader, and its schema may be stale; please try again")]
    NoLongerLeader,
    #[error("not applied: cannot reach the leader from this node ({0}); please try again")]
    Unreachable(String),
    #[error("not applied: this node is shutting down; please try another node")]
    Stopping,
}

impl Cluster {
    pub fn new(
        mut profile: Profile,
        identity: Option<&MemberIdentity>,
        start_ms: i64,
        config: &Config,
        data_config: Arc<ReplicatedConfig>,
        replication: Replication,
        executors: Executors,
    ) -> Result<Cluster> {
        let mut roster = Roster::read(&config.data_dir)?;
        let connector = Connector::new(&config.cluster.tls)?;
        roster.register_local(&mut profile);

        Ok(Cluster {
            forwarding: Forwarding::new((config.cluster.listen.ip(), profile.peers.port).into()),
            replication,
            executors,
            data_config,
            connector,
            profile,
            format: Arc::new(FormatVersion::read(&config.data_dir)?),
            id: identity.map(|identity| OnceLock::from(identity.cluster)).unwrap_or_default(),
            start_ms,
            roster: Mutex::new(roster),
            admission: RwLock::default(),
            drain_request: tokio::sync::Mutex::default(),
            is_drained: watch::Sender::default(),
            is_stopping: watch::Sender::default(),
            epoch: identity.map(|identity| OnceLock::from(identity.epoch)).unwrap_or_default(),
            superseded_by: OnceLock::new(),
        })
    }

    pub(super) fn greeting(&self, purpose: Purpose) -> Greeting {
        let members = self.members();
        // A node introduces itself only once it belongs to a cluster.
        let introduction = |&cluster| Introduction {
            cluster,
            epoch: self.epoch.get().copied().unwrap_or(0),
            cluster_start_ms: self.start_ms,
            profile: self.profile.clone(),
            is_leaderless: members.iter().all(|(view, _)| view.role != Role::Leader),
            names_in_use: members
                .iter()
                .filter(|(view, _)| view.is_alive && view.role.is_member())
                .map(|(view, _)| view.name.clone())
                .collect(),
            others: members.into_iter().skip(1).map(|(_, profile)| profile).collect(),
        };

        Greeting {
            protocol: self.format.get(),
            purpose,
            sender: self.id.get().map(introduction),
            lineage: Some(self.lineage()),
        }
    }

    /// Returns the current destination for calls. If there is no leader, waits for an election to finish.
    ///
    /// # Errors
    ///
    /// Returns `NoLeader` if the wait times out, and `Stopping` during shutdown.
    pub async fn route(&self) -> Result<Route<'_>, NoRoute> {
        if *self.is_stopping.borrow() {
            return Err(NoRoute::Stopping);
        }

        loop {
            // Take the guard first, so that a transfer cannot begin unnoticed after the check.
            let admission = self.admission.read().await;
            let vacant_since = match self.replication.leadership() {
                Leadership { is_serving: true, .. } => return Ok(Route::Here(admission)),
                Leadership { remote_leader: Some(leader), .. } => return Ok(Route::Leader(leader)),
                Leadership { vacant_since, .. } => vacant_since,
            };

            // Waiting with the guard would hold up the leadership transfer that ends the wait.
            drop(admission);
            let has_leader =
                self.replication.wait_for(|state| state.is_serving || state.remote_leader.is_some());
            // The deadline counts from the loss of the leader, so calls fail fast during a long outage.
            timeout_at((vacant_since + LEADER_WAIT_MAX).into(), has_leader)
                .await
                .map_err(|_| NoRoute::NoLeader)?;
        }
    }

    /// Confirms that this node is still the leader. Call it before sending a response that did not go through
    /// a transaction.
    pub async fn confirm_leadership(&self) -> Result<(), NoRoute> {
        if self.replication.still_leads().await { Ok(()) } else { Err(NoRoute::NoLongerLeader) }
    }

    /// Returns the position of the local replica if this node is a follower and at most `age_max` stale.
    ///
    /// A removed member returns `None`, because it would never learn that a user has been disabled.
    pub fn local_copy(&self, age_max: Duration) -> Option<LocalCopy> {
        let Staleness { index, age_us } =
            self.replication.read(|state| state.staleness(clock::stopwatch_us()))?;
        let copy = LocalCopy { index, age: Duration::from_micros(age_us) };
        if copy.age > age_max || self.replication.leadership().leader_epoch.is_some() {
            return None;
        }

        let is_member = self.replication.read(Consensus::view).members[0].role.is_member();
        is_member.then_some(copy)
    }

    /// Opens a connection for proxying a client to the leader. Returns the leader's ID and the connection, or
    /// `None` if this node is the leader.
    pub async fn connect_to_leader(
        &self,
        service: Service,
        identity: &ClientIdentity,
    ) -> Result<Option<(u64, Stream)>, NoRoute> {
        let since = clock::now();
        while let Route::Leader(leader) = self.route().await? {
            if let Some(upstream) = self.connect(leader, service, Some(identity.clone()), since).await? {
                return Ok(Some((leader, upstream)));
            }
        }
        Ok(None)
    }

    /// Copies bytes between a client and the leader until both have closed the connection or the leader is
    /// lost.
    ///
    /// If this node stops or the leader changes, the upstream connection is half-closed, so the leader
    /// responds only to the requests it already has. Otherwise, a deposed leader could keep forwarding new
    /// requests until it is considered lost.
    pub async fn proxy(&self, client: Stream, leader: u64, upstream: Stream) -> io::Result<()> {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_leader, mut to_leader) = upstream.into_split();
        let stopping =
            async { self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await.is_ok() };
        let has_successor = |state: &Leadership| {
            state.leader_epoch.is_some() || state.remote_leader.is_some_and(|other| other != leader)
        };

        let requests = async {
            tokio::select! {
                biased;
                _ = stopping => {}
                _ = self.replication.wait_for(has_successor) => {}
                copied = tokio::io::copy(&mut from_client, &mut to_leader) => copied.map(drop)?,
            }
            to_leader.shutdown().await?;
            discard_rest(&mut from_client).await
        };

        let responses = async {
            tokio::io::copy(&mut from_leader, &mut to_client).await?;
            to_client.shutdown().await
        };

        tokio::select! {
            passed = async { tokio::try_join!(requests, responses) } => passed.map(drop),
            () = self.wait_until_lost(leader) => Ok(()),
        }
    }

    /// Connects to the leader for a call that has been waiting since `since`. Returns `None` if the leader
    /// may have failed, in which case the caller should look up the route again.
    pub async fn connect(
        &self,
        leader: u64,
        service: Service,
        identity: Option<ClientIdentity>,
        since: Instant,
    ) -> Result<Option<Stream>, NoRoute> {
        let profile = self.roster.lock().get(leader).cloned().ok_or(NoRoute::NoLeader)?;
        let cluster = *self.id.get().ok_or(NoRoute::NoLeader)?;
        let address = &profile.peers;
        let deadline = since + LEADER_WAIT_MAX;

        let connect = async {
            // Too many concurrent handshakes would evict each other at the leader's peer port.
            let _permit = timeout_at(deadline.into(), self.forwarding.handshakes.acquire()).await?;
            let loopback = (leader == self.profile.member).then_some(self.forwarding.loopback);
            timeout_at(
                deadline.into(),
                relay::open(&self.connector, cluster, &profile, loopback, service, identity),
            )
            .await?
        };

        let outcome = tokio::select! {
            outcome = connect => outcome,
            () = self.wait_until_replaced(leader) => return Ok(None),
        };

        match outcome {
            Ok(_) if clock::now() >= deadline => {
                Err(NoRoute::Unreachable(format!("{address} did not accept the connection in time")))
            }
            Ok(stream) => Ok(Some(stream)),
            Err(error) if clock::now() >= deadline => {
                Err(NoRoute::Unreachable(format!("{address}: {error}")))
            }
            Err(_) => {
                self.back_off(leader).await;
                Ok(None)
            }
        }
    }

    /// Sends `request` to all other live members concurrently and returns their responses. Members that fail
    /// or time out are omitted.
    pub async fn query_peers<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        service: Service,
        request: impl Serialize + Copy + Send + Sync + 'static,
    ) -> Vec<T> {
        let Some(&id) = self.id.get() else { return Vec::new() };
        let others =
            self.members().into_iter().skip(1).filter(|(view, _)| view.is_alive && view.role.is_member());
        let query = |(_, node): (MemberView, Profile)| {
            let cluster = self.clone();
            timeout(PEER_QUERY_TIMEOUT, async move {
                let mut link =
                    Link::new(relay::open(&cluster.connector, id, &node, None, service, None).await?);
                link.send_json(&request).await?;
                link.receive_long_json(limits::PEER_RESPONSE_BYTES_MAX).await
            })
        };

        let responses = others.map(query).collect::<JoinSet<_>>().join_all().await;
        responses.into_iter().flatten().flatten().collect()
    }

    /// Accepts a connection that another node opened with `connect` or `query_peers`.
    pub async fn accept(
        self: &Arc<Self>,
        (socket, slot): IncomingRelay,
    ) -> io::Result<(Stream, Service, ClientIdentity)> {
        let cluster = self.clone();
        let socket = tokio::net::TcpStream::from_std(socket)?;
        slot.authenticate(async move {
            relay::accept(&cluster.connector, cluster.id.get().copied(), socket).await
        })
        .await
    }

    /// Reloads the `[cluster.tls]` files if they have changed.
    ///
    /// # Errors
    ///
    /// Fails if the new files are unusable. The current ones stay in use.
    pub fn reload_certificates(&self) -> Result<()> {
        self.connector.reload()
    }

    /// Waits one tick before reconnecting to `leader`, or less if the leader changes.
    pub async fn back_off(&self, leader: u64) {
        let _ = timeout(TICK, self.wait_until_replaced(leader)).await;
    }

    /// Waits until calls are no longer routed to `leader`.
    pub async fn wait_until_replaced(&self, leader: u64) {
        let is_replaced = |state: &Leadership| {
            let local_leader = state.leader_epoch.map(|_| self.profile.member);
            state.remote_leader.or(local_leader) != Some(leader)
        };
        self.replication.wait_for(is_replaced).await;
    }

    /// Waits until no more responses can be expected from `leader`. A leader that was deposed but is alive
    /// still responds.
    pub async fn wait_until_lost(&self, leader: u64) {
        loop {
            self.wait_until_replaced(leader).await;
            let deadline = clock::now() + LEADER_WAIT_MAX;

            // The leader may only have seemed silent because this node stalled, so wait for its next
            // heartbeat.
            sleep(4 * TICK).await;
            while self.replication.leadership().remote_leader != Some(leader) {
                if clock::now() >= deadline || !self.replication.read(|consensus| consensus.is_alive(leader))
                {
                    return;
                }
                sleep(TICK).await;
            }
        }
    }

    /// Transfers leadership to `target`, or to the best candidate if it is `None`.
    ///
    /// In-flight calls complete first. New calls wait and are then routed to the new leader. This method is
    /// not cancel safe.
    pub async fn hand_over(&self, target: Option<u64>) -> Result<(), MembershipError> {
        let leader_epoch = self.replication.leadership().leader_epoch.ok_or(MembershipError::NotLeader)?;
        // Find the successor first, so that an impossible transfer does not interrupt calls.
        let successor = self.replication.read(|consensus| consensus.successor(target))?;
        self.quiesce(leader_epoch).await;
        self.replication.change(|consensus| consensus.hand_over(successor));

        match self.route().await {
            Ok(Route::Leader(_)) => Ok(()),
            Ok(Route::Here(_)) | Err(_) => Err(MembershipError::NoSuccessor),
        }
    }

    /// Transfers leadership to this node itself, which restarts the leader's tasks in a new leader epoch.
    pub async fn restart_leadership(&self, leader_epoch: LeaderEpoch) {
        self.quiesce(leader_epoch).await;
        self.replication.change(|consensus| {
            // The epoch may have ended during the wait.
            if consensus.leader_epoch() == Some(leader_epoch) {
                consensus.hand_over(self.profile.member);
            }
        });
    }

    async fn quiesce(&self, leader_epoch: LeaderEpoch) {
        self.replication.set_serving(leader_epoch, false);
        let quiesce = async {
            // Wait for the calls that were routed here before serving stopped.
            drop(self.admission.write().await);
            self.executors.wait_for(Engine::is_settled).await
        };

        // Calls that are still in flight after the timeout later report whether they were applied.
        let _ = timeout(QUIESCE_TIMEOUT, quiesce).await;
    }

    /// Drains this node on request, provided that a quorum remains if it then stops. This method is not
    /// cancel safe.
    ///
    /// # Errors
    ///
    /// Fails without draining if the quorum needs this node, or if it is the leader and has no successor.
    pub async fn drain(&self) -> Result<(), MembershipError> {
        let _request = self.drain_request.lock().await;
        self.replication.change(Consensus::request_drain);

        let deadline = clock::now() + PEER_QUERY_TIMEOUT;
        let outcome = loop {
            match self.replication.read(Consensus::check_drain) {
                Ok(()) => break self.drain_unchecked().await,
                Err(error) if clock::now() >= deadline => break Err(error),
                Err(_) => sleep(TICK).await,
            }
        };

        self.replication.change(Consensus::end_drain_request);
        outcome
    }

    /// Gives up leadership and directs clients to other nodes until the process exits. Use it only if the
    /// node stops regardless of the quorum.
    ///
    /// # Errors
    ///
    /// Fails without draining if this node is the leader and has no successor.
    pub async fn drain_unchecked(&self) -> Result<(), MembershipError> {
        if self.replication.read(Consensus::leader) == Some(self.profile.member) {
            // A newly elected leader must finish taking over before it can transfer leadership.
            drop(self.route().await);
        }

        match self.hand_over(None).await {
            Ok(()) | Err(MembershipError::NotLeader) => {}
            Err(error) => return Err(error),
        }

        self.replication.change(Consensus::drain);
        self.is_drained.send_replace(true);
        Ok(())
    }

    /// Waits until the pause state `is_paused` is replicated widely enough to survive a failover. Returns
    /// `false` on timeout.
    pub async fn agree_on_pause(&self, is_paused: bool) -> bool {
        let agreed = async {
            while !self.replication.read(|state| state.is_pause_agreed() && state.is_paused() == is_paused) {
                sleep(TICK).await;
            }
        };
        timeout(LEADER_WAIT_MAX, agreed).await.is_ok()
    }

    /// Stops routing calls, because their responses might arrive after shutdown.
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub fn is_drained(&self) -> bool {
        *self.is_drained.borrow()
    }

    /// Waits until the node is drained.
    pub async fn drained(&self) {
        let _ = self.is_drained.subscribe().wait_for(|is_drained| *is_drained).await;
    }

    /// Returns whether this node is the leader or a caught-up voter, so that it is safe to stop another node.
    pub fn is_ready(&self) -> bool {
        let Leadership { is_serving, remote_leader, .. } = self.replication.leadership();
        let is_caught_up = || self.replication.read(Consensus::view).members[0].is_caught_up;
        (is_serving || remote_leader.is_some() && is_caught_up()) && self.superseded_by.get().is_none()
    }

    /// Waits until the local log contains every entry that a reachable node had committed at the time of the
    /// call. Returns `false` on timeout, or if `needs_leader` is set and there is no leader.
    pub async fn wait_until_caught_up(&self, needs_leader: bool) -> bool {
        // After this delay, earlier heartbeats have expired and a leader without a quorum has stepped down.
        sleep(Duration::from_millis(2 * self.replication.read(Consensus::election_timeout_ms) + 100)).await;
        let view = || self.replication.read(Consensus::view);
        if needs_leader && !view().members.iter().any(|node| node.role == Role::Leader) {
            return false;
        }

        let target =
            view().members.iter().filter(|node| node.is_alive).map(|node| node.committed_index).max();
        let caught_up = async {
            while Some(view().durable_index) < target {
                sleep(TICK).await;
            }
        };

        timeout(LEADER_WAIT_MAX, caught_up).await.is_ok()
    }

    /// Returns this node first, followed by all members and joining nodes whose profile is known.
    pub fn members(&self) -> Vec<(MemberView, Profile)> {
        let views = self.replication.read(Consensus::view).members.into_iter();
        let views = views.filter(|view| view.role != Role::Outsider || view.member == self.profile.member);
        let roster = self.roster.lock();
        views.filter_map(|view| roster.get(view.member).cloned().map(|profile| (view, profile))).collect()
    }

    /// Returns the nodes to advertise to clients: this node and all live voters.
    pub fn advertised_nodes(&self) -> Vec<Profile> {
        let is_offered =
            |view: &MemberView| view.member == self.profile.member || view.is_alive && view.role.is_voter();
        self.members().into_iter().filter(|(view, _)| is_offered(view)).map(|(_, profile)| profile).collect()
    }

    /// Returns the longest retention among the replicated configuration and all known nodes, so that one
    /// misconfigured node cannot delete data.
    pub fn retention(&self) -> Retention {
        let mut retention = self.data_config.get().retention.clone();
        for profile in self.roster.lock().all() {
            retention.widen(&profile.settings.retention);
        }
        retention
    }

    /// Returns the time at which this node's schema and pack files first appeared in the cluster, in
    /// microseconds since the Unix epoch. Returns `None` if another node has newer files, which this node
    /// must not revert.
    pub fn schemas_given_us(&self) -> Option<i64> {
        let roster = self.roster.lock();
        let newest = roster.newest().unwrap_or(&self.profile);
        let given_us = roster.given_us(newest);
        newest.settings.has_same_schemas(&self.profile.settings).then_some(given_us)
    }

    /// Returns this node's data configuration if it should replace the replicated configuration. That is the
    /// case when the two differ, all live voters have the same configuration as this node, and those voters
    /// form a quorum.
    pub fn agreed_config(&self) -> Option<String> {
        let proposal = self.data_config.proposal()?;
        let views = self.replication.read(Consensus::view).members;
        let roster = self.roster.lock();

        let voters = || views.iter().filter(|view| view.role.is_voter());
        let alive = || voters().filter(|view| view.is_alive);
        let agrees = |profile: &Profile| profile.config_checksum == self.profile.config_checksum;
        let all_agree = alive().all(|view| roster.get(view.member).is_some_and(agrees));
        (all_agree && alive().count() > voters().count() / 2).then_some(proposal)
    }

    /// Returns whether any member's `four_eyes` setting differs from this node's.
    pub(crate) fn differs_in_four_eyes(&self) -> bool {
        !self.differing_in(profile::FOUR_EYES).is_empty()
    }

    /// Returns the names of the members whose token key differs from this node's. A missing key counts as
    /// different.
    pub fn token_key_mismatches(&self) -> Vec<String> {
        self.differing_in(profile::TOKEN_KEY)
    }

    fn differing_in(&self, part: &str) -> Vec<String> {
        let report = self.report();
        let differing = report.members().filter(|node| node.differs_in.iter().any(|name| name == part));
        differing.map(|node| node.view.name.clone()).collect()
    }

    /// Describes the rolling upgrade in progress, if any member supports only an older cluster version than
    /// this node.
    pub fn unfinished_upgrade(&self) -> Option<String> {
        self.report().upgrade_blocker(self.profile.cluster_version)
    }

    /// Sets the warning for `subject`, or clears it if `text` is `None`. A warning is logged once and shown
    /// by `tollgate cluster status`.
    pub fn warn(&self, subject: &'static str, text: Option<&str>) {
        let has_changed = self.replication.change(|consensus| consensus.set_warning(subject, text));
        if has_changed && let Some(text) = text {
            tracing::error!("{text}");
        }
    }

    /// Warns if another node's clock is ahead.
    ///
    /// A clock that appears to be behind is ignored, because the heartbeat may have been delayed. If the skew
    /// is real, the other node reports it.
    pub fn check_clock_skew(&self) {
        let warning = self.replication.read(Consensus::clock_ahead).map(|(name, ahead_us)| {
            // Round the value, so that the warning is not logged again with every heartbeat.
            let seconds = (ahead_us as f64 / 1e6).round();
            let units = [(86_400.0, "d"), (3_600.0, "h"), (60.0, "m")];
            let (length, unit) =
                units.into_iter().find(|(length, _)| seconds >= *length).unwrap_or((1.0, "s"));
            let count = seconds / length;

            format!(
                "the clock of {name} is ahead of this node's by about {count:.0}{unit}; synchronize the \
                 clocks"
            )
        });
        self.warn("clocks", warning.as_deref());
    }

    /// Returns the cluster status as seen by this node.
    pub fn report(&self) -> ClusterReport {
        let outage = self.replication.read(Consensus::outage);
        let (view, leader_changes) = self
            .replication
            .read(|consensus| (consensus.view(), consensus.leader_changes().cloned().collect()));

        let roster = self.roster.lock();
        let node = |view: MemberView| {
            let profile = roster.get(view.member);
            NodeReport {
                version: profile.map(|profile| profile.version.clone()).unwrap_or_default(),
                cluster_version: profile.map_or(0, |profile| profile.cluster_version),
                http: profile.map(|profile| profile.http.to_string()).unwrap_or_default(),
                differs_in: profile
                    .map(|other| other.settings.differences(&self.profile.settings))
                    .unwrap_or_default(),
                view,
            }
        };

        ClusterReport {
            id: self.id.get().map(|id| format!("{id:016x}")),
            term: view.term,
            outage,
            compared_index: view.compared_index,
            nodes: view.members.into_iter().map(node).collect(),
            leader_changes,
        }
    }
}
