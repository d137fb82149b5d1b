//! The cluster as the rest of the server holds it: where a call has to go, how calls are held while
//! leadership is handed over, and what operators are shown.

use super::{
    forwarding::Forwarding,
    link::{Connector, Greeting, Introduction, Link, Purpose},
    profile::{self, Profile},
    relay::{self, Arrival, Service},
    report::{ClusterReport, NodeReport},
    roster::Roster,
};
use crate::{
    ports::client::{ClientIdentity, discard_rest},
    runtime::{
        directory::MemberIdentity,
        executors::{Executors, LocalCopy},
        replication::{Leadership, Replication},
    },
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
use tollgate_config::{Config, limits, replicated::ReplicatedConfig};
use tollgate_engine::{engine::Engine, expiry::Retention};
use tollgate_registry::schema_change::GIVEN_AT_START;
use tollgate_sys::{clock, tls::Stream};

const LEADER_WAIT_MAX: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);
/// Before a handover, the calls that were taken have so long to be answered; new ones wait meanwhile.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// A node that has not answered a question by then is left out.
const ANSWER_MAX: Duration = Duration::from_secs(3);
pub(super) const TICK: Duration = Duration::from_millis(TICK_MS);

/// This node among the others.
pub struct Cluster {
    pub(super) replication: Replication,
    executors: Executors,
    data_config: Arc<ReplicatedConfig>,
    pub(super) connector: Connector,
    pub own: Profile,
    /// Known once the cluster is founded.
    pub(super) id: OnceLock<u64>,
    pub(super) start_ms: i64,
    pub(super) roster: Mutex<Roster>,
    /// Shared by the calls that are being taken here.
    pub(super) admission: RwLock<()>,
    pub(super) forwarding: Forwarding,
    is_drained: watch::Sender<bool>,
    is_stopping: watch::Sender<bool>,
    /// Set together with `id`.
    pub(super) epoch: OnceLock<u64>,
    /// A later epoch that this node has learned of. The process is about to exit.
    pub(super) superseded_by: OnceLock<u64>,
}

/// Where a call goes.
pub enum Route<'a> {
    /// A handover waits while this is held.
    Here(RwLockReadGuard<'a, ()>),
    /// To the member that leads.
    Leader(u64),
}

/// Why a call goes nowhere. Nothing of it was done.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoRoute {
    #[error(
        "not applied: this node knows no leader, perhaps it is cut off from the majority; please try again"
    )]
    NoLeader,
    #[error("not applied: this node no longer leads, and its schema may be out of date; please try again")]
    LeadsNoMore,
    #[error("not applied: the leader can't be reached from this node ({0}); please try again")]
    Unreachable(String),
    #[error("not applied: this node is shutting down; please try another")]
    Stopping,
}

impl Cluster {
    pub fn new(
        mut own: Profile,
        identity: Option<&MemberIdentity>,
        start_ms: i64,
        config: &Config,
        data_config: Arc<ReplicatedConfig>,
        replication: Replication,
        executors: Executors,
    ) -> Result<Cluster> {
        let mut roster = Roster::read(&config.data_dir)?;
        let connector = Connector::new(&config.cluster.tls)?;
        roster.enter(&mut own);
        let (id, epoch) =
            identity.map(|own| (OnceLock::from(own.cluster), OnceLock::from(own.epoch))).unwrap_or_default();
        let roster = Mutex::new(roster);
        let (admission, is_drained, is_stopping, superseded_by) = Default::default();
        Ok(Cluster {
            forwarding: Forwarding::new((config.cluster.listen.ip(), own.peers.port).into()),
            replication,
            executors,
            data_config,
            connector,
            own,
            id,
            start_ms,
            roster,
            admission,
            is_drained,
            is_stopping,
            epoch,
            superseded_by,
        })
    }

    pub(super) fn greeting(&self, purpose: Purpose) -> Greeting {
        let members = self.members();
        let introduction = |&cluster| Introduction {
            cluster,
            epoch: self.epoch.get().copied().unwrap_or(0),
            cluster_start_ms: self.start_ms,
            profile: self.own.clone(),
            is_leaderless: members.iter().all(|(view, _)| view.role != Role::Leader),
            names_in_use: members
                .iter()
                .filter(|(view, _)| view.is_alive && view.role.is_member())
                .map(|(view, _)| view.name.clone())
                .collect(),
            others: members.into_iter().skip(1).map(|(_, profile)| profile).collect(),
        };
        Greeting::new(purpose, self.id.get().map(introduction)).with_lineage(self.lineage())
    }

    /// Where a call goes now. While there is no leader it waits, for as long as an election may take.
    pub async fn route(&self) -> Result<Route<'_>, NoRoute> {
        if *self.is_stopping.borrow() {
            return Err(NoRoute::Stopping);
        }
        loop {
            let admission = self.admission.read().await;
            let vacant_since = match self.replication.leadership() {
                Leadership { is_serving: true, .. } => return Ok(Route::Here(admission)),
                Leadership { other: Some(leader), .. } => return Ok(Route::Leader(leader)),
                Leadership { vacant_since, .. } => vacant_since,
            };
            drop(admission);
            let led = self.replication.wait_for(|now| now.is_serving || now.other.is_some());
            timeout_at((vacant_since + LEADER_WAIT_MAX).into(), led).await.map_err(|_| NoRoute::NoLeader)?;
        }
    }

    /// Comes before an answer that no call has given: see [`Replication::still_leads`].
    pub async fn prove_leadership(&self) -> Result<(), NoRoute> {
        self.replication.still_leads().await.then_some(()).ok_or(NoRoute::LeadsNoMore)
    }

    /// This node's own rows, if it does not lead and they are no older than that. One that was removed has
    /// none to give: it would never hear that a user is disabled.
    pub fn copy(&self, age_max: Duration) -> Option<LocalCopy> {
        let Staleness { index, age_us } = self.replication.read(|now| now.copy_age(clock::stopwatch_us()))?;
        let copy = LocalCopy { index, age: Duration::from_micros(age_us) };
        let is_member = || self.replication.read(Consensus::view).members[0].role.is_member();
        (copy.age <= age_max && self.replication.leadership().tenure.is_none() && is_member()).then_some(copy)
    }

    /// The leader and a connection to it, for a client that is passed on whole. `None`: this node leads.
    pub async fn way_to_leader(
        &self,
        service: Service,
        voucher: &ClientIdentity,
    ) -> Result<Option<(u64, Stream)>, NoRoute> {
        let since = clock::now();
        while let Route::Leader(leader) = self.route().await? {
            if let Some(upstream) = self.connect(leader, service, Some(voucher.clone()), since).await? {
                return Ok(Some((leader, upstream)));
            }
        }
        Ok(None)
    }

    /// Passes a client's bytes on and the leader's back, until both have hung up or the leader is lost. When
    /// this node stops or another one leads, the leader is told that no more requests come, and answers those
    /// that it has. Else one that was just replaced might pass them on, until it counts as lost.
    pub async fn pass_on(&self, client: Stream, leader: u64, upstream: Stream) -> io::Result<()> {
        let ((mut from_client, mut to_client), (mut from_leader, mut to_leader)) =
            (client.into_split(), upstream.into_split());
        let stopping =
            async { self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await.is_ok() };
        let has_successor =
            |now: &Leadership| now.tenure.is_some() || now.other.is_some_and(|other| other != leader);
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
        let answers = async {
            tokio::io::copy(&mut from_leader, &mut to_client).await?;
            to_client.shutdown().await
        };
        tokio::select! {
            passed = async { tokio::try_join!(requests, answers) } => passed.map(drop),
            () = self.lost(leader) => Ok(()),
        }
    }

    /// Connects to the leader, for a call that has waited since then. `None`: ask for the route
    /// again, for that leader may just have died.
    pub async fn connect(
        &self,
        leader: u64,
        service: Service,
        voucher: Option<ClientIdentity>,
        since: Instant,
    ) -> Result<Option<Stream>, NoRoute> {
        let profile = self.roster.lock().get(leader).cloned();
        let (profile, &cluster) = profile.zip(self.id.get()).ok_or(NoRoute::NoLeader)?;
        let address = &profile.peers;
        let deadline = since + LEADER_WAIT_MAX;
        let connect = async {
            let _permit = timeout_at(deadline.into(), self.forwarding.handshakes.acquire()).await?;
            let loopback = (leader == self.own.member).then_some(self.forwarding.loopback);
            timeout_at(
                deadline.into(),
                relay::open(&self.connector, cluster, &profile, loopback, service, voucher),
            )
            .await?
        };
        let outcome = tokio::select! {
            outcome = connect => outcome,
            () = self.replaced(leader) => return Ok(None),
        };
        match outcome {
            Ok(_) if clock::now() >= deadline => {
                Err(NoRoute::Unreachable(format!("{address} takes no call")))
            }
            Ok(stream) => Ok(Some(stream)),
            Err(error) if clock::now() >= deadline => {
                Err(NoRoute::Unreachable(format!("{address}: {error}")))
            }
            Err(_) => {
                self.pause_for(leader).await;
                Ok(None)
            }
        }
    }

    /// Asks all other members that are alive, at once. Those that give no answer are left out.
    pub async fn ask_others<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        service: Service,
        question: impl Serialize + Copy + Send + Sync + 'static,
    ) -> Vec<T> {
        let Some(&id) = self.id.get() else { return Vec::new() };
        let others =
            self.members().into_iter().skip(1).filter(|(view, _)| view.is_alive && view.role.is_member());
        let ask = |(_, node): (MemberView, Profile)| {
            let cluster = self.clone();
            timeout(ANSWER_MAX, async move {
                let mut link =
                    Link::new(relay::open(&cluster.connector, id, &node, None, service, None).await?);
                link.send_json(&question).await?;
                link.receive_long_json(limits::PEER_ANSWER_BYTES_MAX).await
            })
        };
        let answers = others.map(ask).collect::<JoinSet<_>>().join_all().await;
        answers.into_iter().flatten().flatten().collect()
    }

    /// The other end of [`Cluster::connect`] and of [`Cluster::ask_others`].
    pub async fn accept(
        self: &Arc<Self>,
        (socket, slot): Arrival,
    ) -> io::Result<(Stream, Service, ClientIdentity)> {
        let (cluster, socket) = (self.clone(), tokio::net::TcpStream::from_std(socket)?);
        slot.authenticate(async move {
            relay::accept(&cluster.connector, cluster.id.get().copied(), socket).await
        })
        .await
    }

    /// Reads the files of `[cluster.tls]` if they have changed.
    pub fn renew_certificates(&self) {
        self.connector.renew();
    }

    /// Waits a moment before a leader that took no connection is tried again.
    pub async fn pause_for(&self, leader: u64) {
        let _ = timeout(TICK, self.replaced(leader)).await;
    }

    /// Ends when calls no longer go to that member.
    pub async fn replaced(&self, leader: u64) {
        self.replication
            .wait_for(|now| now.other.or(now.tenure.map(|_| self.own.member)) != Some(leader))
            .await;
    }

    /// Ends when no more answers are to be expected of that leader. One that was only deposed still gives
    /// them.
    pub async fn lost(&self, leader: u64) {
        loop {
            self.replaced(leader).await;
            let deadline = clock::now() + LEADER_WAIT_MAX;
            // A leader that seemed silent because this node was slow is heard again in a moment.
            sleep(4 * TICK).await;
            while self.replication.leadership().other != Some(leader) {
                if clock::now() >= deadline || !self.replication.read(|consensus| consensus.is_alive(leader))
                {
                    return;
                }
                sleep(TICK).await;
            }
        }
    }

    /// Has another node lead: the one that is `wanted`, or the best. Calls that were taken are answered
    /// first; those that come meanwhile wait, and go to the successor. Must be run to its end.
    pub async fn hand_over(&self, wanted: Option<u64>) -> Result<(), MembershipError> {
        let tenure = self.replication.leadership().tenure.ok_or(MembershipError::NotLeader)?;
        let successor = self.replication.read(|consensus| consensus.successor(wanted))?;
        self.settle(tenure).await;
        self.replication.change(|consensus| consensus.hand_over(successor));
        match self.route().await {
            Ok(Route::Leader(_)) => Ok(()),
            Ok(Route::Here(_)) | Err(_) => Err(MembershipError::NoSuccessor),
        }
    }

    /// The same with this node as the successor, which so takes up a leader's duties anew.
    pub async fn renew(&self, tenure: LeaderEpoch) {
        self.settle(tenure).await;
        self.replication.change(|consensus| {
            if consensus.tenure() == Some(tenure) {
                consensus.hand_over(self.own.member);
            }
        });
    }

    async fn settle(&self, tenure: LeaderEpoch) {
        self.replication.set_serving(tenure, false);
        let settle = async {
            drop(self.admission.write().await);
            self.executors.wait_for(Engine::is_settled).await
        };
        // What is still under way then is told whether it was applied.
        let _ = timeout(SETTLE_MAX, settle).await;
    }

    /// Gives up leading, and asks clients to go elsewhere until the process ends. A leader without a
    /// successor stays as it is.
    pub async fn drain(&self) -> Result<(), MembershipError> {
        if self.replication.read(Consensus::leader) == Some(self.own.member) {
            // A node that is just taking over has nothing to hand over yet.
            drop(self.route().await);
        }
        match self.hand_over(None).await {
            Ok(()) | Err(MembershipError::NotLeader) => {}
            Err(refusal) => return Err(refusal),
        }
        self.replication.change(Consensus::drain);
        self.is_drained.send_replace(true);
        Ok(())
    }

    /// Waits until any successor would know that writes are paused, or that they are not. False: it did not
    /// come to that.
    pub async fn agree_on_pause(&self, is_paused: bool) -> bool {
        let agreed = async {
            while !self.replication.read(|now| now.is_pause_agreed() && now.is_paused() == is_paused) {
                sleep(TICK).await;
            }
        };
        timeout(LEADER_WAIT_MAX, agreed).await.is_ok()
    }

    /// From now on no call is passed on: its answer might come too late.
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub fn is_drained(&self) -> bool {
        *self.is_drained.borrow()
    }

    /// Ends when the node is drained.
    pub async fn drained(&self) {
        let _ = self.is_drained.subscribe().wait_for(|is_drained| *is_drained).await;
    }

    /// Whether this node is a voter that keeps up with a leader, so that another one may be stopped.
    pub fn is_ready(&self) -> bool {
        let Leadership { is_serving, other, .. } = self.replication.leadership();
        let is_level = || self.replication.read(Consensus::view).members[0].is_caught_up;
        (is_serving || other.is_some() && is_level()) && self.superseded_by.get().is_none()
    }

    /// Waits until the log here has all that any node which is heard had committed when this was called.
    /// `needs_leader`: the leader has to be among them.
    pub async fn wait_until_level(&self, needs_leader: bool) -> bool {
        // By then a beat from before no longer counts, and a leader without a majority has given up.
        sleep(Duration::from_millis(2 * self.replication.read(Consensus::election_timeout_ms) + 100)).await;
        let view = || self.replication.read(Consensus::view);
        if needs_leader && !view().members.iter().any(|node| node.role == Role::Leader) {
            return false;
        }
        let wanted =
            view().members.iter().filter(|node| node.is_alive).map(|node| node.committed_index).max();
        let level = async {
            while Some(view().durable_index) < wanted {
                sleep(TICK).await;
            }
        };
        timeout(LEADER_WAIT_MAX, level).await.is_ok()
    }

    /// This node, then every other that is a member or asks to be one, as far as its profile is known.
    pub fn members(&self) -> Vec<(MemberView, Profile)> {
        let views = self.replication.read(Consensus::view).members.into_iter();
        let views = views.filter(|view| view.role != Role::Outsider || view.member == self.own.member);
        let roster = self.roster.lock();
        views.filter_map(|view| roster.get(view.member).cloned().map(|profile| (view, profile))).collect()
    }

    /// The nodes that clients should go to: this one, and the voters that are well.
    pub fn for_clients(&self) -> Vec<Profile> {
        let is_offered =
            |view: &MemberView| view.member == self.own.member || view.is_alive && view.role.is_voter();
        self.members().into_iter().filter(|(view, _)| is_offered(view)).map(|(_, profile)| profile).collect()
    }

    /// What the cluster or any known node's file would keep: one wrong file must delete nothing.
    pub fn retention(&self) -> Retention {
        let mut retention = self.data_config.get().retention.clone();
        self.roster.lock().all().for_each(|profile| retention.widen(&profile.settings.retention));
        retention
    }

    /// When the cluster was given this node's schemas and packs, in microseconds since 1970. `None` if a node
    /// was given others since: this one must not take those back.
    pub fn schemas_given_us(&self) -> Option<i64> {
        let roster = self.roster.lock();
        let newest = roster.newest().unwrap_or(&self.own);
        let given_us = roster.given_us(newest).unwrap_or(GIVEN_AT_START);
        newest.settings.has_schemas_of(&self.own.settings).then_some(given_us)
    }

    /// What this node's file says about data, if the log has something else, and all voters that run have
    /// such a file and are a majority.
    pub fn agreed_config(&self) -> Option<String> {
        let proposal = self.data_config.proposal()?;
        let (views, roster) = (self.replication.read(Consensus::view).members, self.roster.lock());
        let voters = || views.iter().filter(|view| view.role.is_voter());
        let alive = || voters().filter(|view| view.is_alive);
        let agrees = |profile: &Profile| profile.config_checksum == self.own.config_checksum;
        let all_agree = alive().all(|view| roster.get(view.member).is_some_and(agrees));
        (all_agree && alive().count() > voters().count() / 2).then_some(proposal)
    }

    /// Whether a member's file says otherwise about four eyes than this node's.
    pub(crate) fn differs_in_four_eyes(&self) -> bool {
        !self.differing_in(profile::FOUR_EYES).is_empty()
    }

    /// The names of the members whose token key, or lack of one, is not this node's.
    pub fn with_other_token_key(&self) -> Vec<String> {
        self.differing_in(profile::TOKEN_KEY)
    }

    fn differing_in(&self, part: &str) -> Vec<String> {
        let report = self.report();
        let differing = report.members().filter(|node| node.differs_in.iter().any(|name| name == part));
        differing.map(|node| node.view.name.clone()).collect()
    }

    /// Why not every member could read all that this node's program can write, if that is so.
    pub(crate) fn unfinished_upgrade(&self) -> Option<String> {
        self.report().hindrance_to(self.own.cluster_version)
    }

    /// Has the log and `tollgate cluster status` say what is wrong with something, until nothing is.
    pub fn warn(&self, subject: &'static str, text: Option<&str>) {
        if self.replication.change(|consensus| consensus.set_warning(subject, text)) {
            text.into_iter().for_each(|text| tracing::error!("{text}"));
        }
    }

    /// Warns of a node whose clock is ahead. Of two that differ, one finds that of the other; a clock that
    /// seems to be behind may be a beat that was held up.
    pub fn warn_of_clocks(&self) {
        let warning = self.replication.read(Consensus::clock_ahead).map(|(name, ahead_us)| {
            // It is rounded, so that the log does not tell it anew with each beat.
            let seconds = (ahead_us as f64 / 1e6).round();
            let units = [(86_400.0, "d"), (3_600.0, "h"), (60.0, "m")];
            let (length, unit) =
                units.into_iter().find(|(length, _)| seconds >= *length).unwrap_or((1.0, "s"));
            let count = seconds / length;
            format!(
                "the clock of {name} is ahead of this node's by about {count:.0}{unit}: set the wrong one"
            )
        });
        self.warn("clocks", warning.as_deref());
    }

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
                    .map(|other| other.settings.differences(&self.own.settings))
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
