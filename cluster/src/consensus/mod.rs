//! The consensus state machine of one node: leadership, membership and log retention.
//!
//! All partitions share one Raft group, so a single entry can change any number of partitions and one node
//! leads them all. A standalone node is a cluster of one.
//!
//! The state machine performs no I/O. Its inputs are frames, ticks and log write completions, and its output
//! is [`Actions`]. The server and the simulator therefore run the same code.
//!
//! Submodules, in reading order:
//!
//! - `frame`: messages between members.
//! - `peer`: the last known state of each peer.
//! - `leadership`: leader epochs, handover and failover.
//! - `delivery`: detection of entries that do not reach the followers.
//! - `time`: the bound on this node's time, and its faults.
//! - `members`: membership changes.
//! - `drain`: the quorum check before a node is drained.
//! - `snapshots`: log retention and snapshot catch-up.
//! - `backup`: log retention for continuous backup.
//! - `digests`: replica divergence detection.
//! - `pause`: the cluster-wide write pause.
//! - `purge`: removal of deleted rows from files.
//! - `staleness`: the age of a follower's data.
//! - `progress`: detection of stalled and slow components.
//! - `recovery`: rejoining after log truncation.
//! - `storage`: corrupt data and low disk space.
//! - `view`: cluster status for other components.

mod backup;
mod delivery;
mod digests;
mod drain;
mod frame;
mod leadership;
mod members;
mod pause;
mod peer;
mod progress;
mod purge;
mod recovery;
mod snapshots;
mod staleness;
mod storage;
mod time;
mod view;

use std::collections::BTreeMap;

use bytes::Bytes;
use thiserror::Error;

use crate::log::{GroupAppend, RecoveredGroup, SnapshotMeta};
use crate::planted_bug::PlantedBug;
use crate::replica::{
    CommittedEntry, EntryKind, FOUNDING_INDEX, GroupConfig, MessageError, Outbox, Position, RaftMessage,
    Replica, StartError,
};
use peer::{Peer, RecentCommits};

pub use frame::{Digest, Frame, FrameError, Heartbeat, Ineligibility, LogStatus, Pause, PurgeProgress};
pub use leadership::LeaderChange;
pub use members::{MembershipError, check_removal};
pub use progress::{Component, Outage, PROGRESS_CHECK_MS};
pub use purge::UnpurgedMember;
pub use staleness::Staleness;
pub use storage::Integrity;
pub use time::TimeFault;
pub use view::{ClusterView, MemberView, Role};

/// The ID of the Raft group shared by all partitions.
pub const GROUP: u32 = 256;
/// The member ID of a standalone node. The node keeps this ID when it bootstraps a cluster.
pub const FOUNDER: u64 = 1;
/// Interval between calls of [`Consensus::tick`].
pub const TICK_MS: u64 = 25;
const HEARTBEAT_TICKS: u64 = 4;

/// A period during which this node may execute calls. A Raft term can contain several epochs, because a
/// failed leadership transfer ends the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderEpoch(pub u64);

/// An event that every partition must process, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogEvent {
    /// The next entry is committed.
    Commit(CommittedEntry),
    /// This node may now execute calls. Earlier events have delivered every entry in its log.
    EpochStart(LeaderEpoch),
    /// No more proposals are accepted. Entries that were already proposed may still commit.
    EpochEnd,
    /// Leadership is confirmed for all read index requests up to and including this number.
    ReadIndexConfirmed(u64),
}

/// The result of requesting confirmation that this node is still the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadIndexTicket {
    /// No confirmation is needed, because no other member could be the leader.
    NotNeeded,
    /// A `LogEvent::ReadIndexConfirmed` with this number will follow, unless the leader epoch ends first.
    Number(u64),
}

/// The interface through which executors use the replicated log.
///
/// If the given leader epoch has ended, both methods do nothing and return `None`.
pub trait ReplicatedLog {
    /// Proposes an entry. If the entry commits, it commits at the returned position.
    fn propose(&mut self, leader_epoch: LeaderEpoch, data: Bytes) -> Option<Position>;
    /// Requests confirmation that this node is still the leader, without writing an entry.
    fn request_read_index(&mut self, leader_epoch: LeaderEpoch) -> Option<ReadIndexTicket>;
}

/// Work that the caller of [`Consensus::poll`] must perform. The caller drains the lists.
#[derive(Debug, Default)]
pub struct Actions {
    /// Log writes to make durable in order. Afterward, call [`Consensus::persisted`] with the highest ready
    /// number.
    pub appends: Vec<GroupAppend>,
    /// Frames to send, each with the recipient's member ID. Delivery need not be reliable.
    pub frames: Vec<(u64, Frame)>,
    /// Events to deliver to every partition.
    pub events: Vec<LogEvent>,
    /// Snapshots to download. Afterward, call [`Consensus::fetched`].
    pub fetch: Option<SnapshotOffer>,
}

/// A member's offer of one snapshot per partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// The member that has the snapshots.
    pub member: u64,
    /// The minimum log index of the snapshots.
    pub index: u64,
}

/// A reading of the node's monotonic and wall clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// Monotonic time, in microseconds since an arbitrary origin.
    pub monotonic_us: u64,
    /// Wall-clock time, in microseconds since the Unix epoch.
    pub wall_us: i64,
}

/// The reason this node's replica must no longer be used.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum InvalidReplica {
    /// See [`MessageError::LostEntries`] and [`MessageError::ReplacedEntry`].
    #[error(transparent)]
    LostEntries(MessageError),
    /// Its rows differ from those of the majority.
    #[error(
        "table {table} of partition {partition} differs from the other replicas at log index {index}; \
         save this data directory for a bug report and restart the node with an empty one"
    )]
    Differs {
        /// The partition.
        partition: u8,
        /// The log index at which the replicas were compared.
        index: u64,
        /// The first table that differs.
        table: String,
    },
}

/// The identity and settings of a member.
#[derive(Debug, Clone)]
pub struct MemberConfig {
    /// The member ID, which is tied to the data directory. Only [`FOUNDER`] creates a new log. Other members
    /// wait for a leader to add them.
    pub member: u64,
    /// The node name shown to operators. A new member replaces an unreachable member of the same name.
    pub name: String,
    /// Maximum size of the applied entries cached in memory for followers.
    pub recent_bytes_max: usize,
    /// A follower starts an election after one to two times this long without a leader.
    pub election_timeout_ms: u64,
    /// Seed for randomized election timeouts.
    pub seed: u64,
}

/// The state machine of one member.
pub struct Consensus {
    replica: Replica,
    outbox: Outbox,
    name: String,
    now: Now,
    time: time::TimeState,
    ticks: u64,
    election_ticks: u64,
    progress: progress::Progress,
    peers: BTreeMap<u64, Peer>,
    frames: Vec<(u64, Frame)>,
    /// The index of the last entry applied during startup recovery.
    recovered_index: u64,
    /// Set while the log may lack entries that this member acknowledged; see [`recovery`].
    vote_floor: Option<Position>,
    read_index_count: u64,
    is_applying: bool,
    /// Whether a heartbeat was sent in reply to the leader's. If so, the next periodic one is skipped.
    has_replied_to_heartbeat: bool,
    pause: Pause,
    purge: PurgeProgress,
    /// Active warnings, keyed by subject.
    warnings: BTreeMap<&'static str, String>,
    commits: RecentCommits,
    leader_heartbeats: staleness::LeaderHeartbeats,
    leadership: leadership::LeadershipState,
    drain: drain::DrainState,
    delivery: delivery::DeliveryState,
    snapshots: snapshots::SnapshotRetention,
    digests: digests::Digests,
    storage: storage::StorageState,
    backup: backup::BackupState,
}

impl Consensus {
    /// Creates the state machine from a recovered log. The partitions must already have applied all of its
    /// committed entries.
    ///
    /// # Errors
    ///
    /// Fails if the Raft configuration is invalid or the recovered state is inconsistent.
    pub fn new(config: MemberConfig, log: RecoveredGroup) -> Result<Consensus, StartError> {
        let voters = if config.member == FOUNDER { vec![FOUNDER] } else { Vec::new() };
        let election_ticks = config.election_timeout_ms.div_ceil(TICK_MS);
        let settings = GroupConfig {
            election_tick: election_ticks as usize,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            // A proposal must not fail, because its rows have already changed. Admission control limits the
            // load instead.
            uncommitted_bytes_max: u64::MAX,
            messages_in_flight_max: 64,
            recent_bytes_max: config.recent_bytes_max,
            ..GroupConfig::new(GROUP, config.member, voters)
        };

        // The replica replays the whole log again to reconstruct the membership.
        let start = log.start().filter(|start| start.index > FOUNDING_INDEX).cloned();
        let start =
            start.map(|start| SnapshotMeta { index: start.index, term: start.term, members: start.members });
        let recovered_index = log.committed_index();
        let vote_floor = log.state.vote_floor;
        let replica = Replica::new(&settings, log, start.as_ref(), config.seed)?;

        Ok(Consensus {
            snapshots: snapshots::SnapshotRetention::new(&replica),
            replica,
            outbox: Outbox::default(),
            name: config.name,
            now: Now::default(),
            time: time::TimeState::default(),
            ticks: 0,
            election_ticks,
            progress: progress::Progress::default(),
            peers: BTreeMap::new(),
            frames: Vec::new(),
            recovered_index,
            vote_floor,
            read_index_count: 0,
            is_applying: false,
            has_replied_to_heartbeat: false,
            pause: Pause::default(),
            purge: PurgeProgress::default(),
            warnings: BTreeMap::new(),
            commits: RecentCommits::at(recovered_index),
            leader_heartbeats: staleness::LeaderHeartbeats::default(),
            leadership: leadership::LeadershipState::default(),
            drain: drain::DrainState::default(),
            delivery: delivery::DeliveryState::default(),
            digests: digests::Digests::default(),
            storage: storage::StorageState::default(),
            backup: backup::BackupState::default(),
        })
    }

    /// Registers a peer, so that it is sent heartbeats and its frames are accepted.
    pub fn add_peer(&mut self, member: u64, name: &str) {
        let peer = self.peers.entry(member).or_default();
        name.clone_into(&mut peer.name);
        peer.timeout_ticks = self.election_ticks;
    }

    /// Returns the configured election timeout, rounded up to whole ticks.
    #[must_use]
    pub fn election_timeout_ms(&self) -> u64 {
        self.election_ticks * TICK_MS
    }

    /// Unregisters a peer that is not a cluster member.
    pub fn remove_peer(&mut self, member: u64) {
        self.peers.remove(&member);
    }

    /// Processes a frame from a registered peer.
    ///
    /// # Errors
    ///
    /// Fails if the frame shows that this replica has lost entries or diverged.
    pub fn receive(&mut self, from: u64, frame: Frame) -> Result<(), InvalidReplica> {
        if let Frame::Heartbeat(heartbeat) = &frame {
            self.record_leader_heartbeat(from, heartbeat);
            self.assist_recovery(heartbeat);
            self.record_backup(heartbeat.backup_index);
        } else if frame.is_bulk() {
            self.record_received_entries();
        }

        let Some(peer) = self.peers.get_mut(&from) else { return Ok(()) };
        let has_timed_out = peer.has_timed_out(self.ticks);
        match frame {
            Frame::Heartbeat(heartbeat) => {
                // Both values only grow, so taking the maximum converges in any order of heartbeats.
                self.pause = self.pause.max(heartbeat.pause);
                self.purge.wanted_index = self.purge.wanted_index.max(heartbeat.purge.wanted_index);
                let is_from_leader = !heartbeat.members.is_empty() && self.replica.leader() == Some(from);
                peer.record_heartbeat(heartbeat, self.ticks, self.now.wall_us);
                self.compare_clock(from);

                // Send the heartbeat together with the Raft heartbeat response, so that the leader wakes only
                // once.
                if is_from_leader {
                    self.has_replied_to_heartbeat = true;
                    self.send_heartbeat();
                }
            }
            Frame::Digest(digest) => self.compare(from, digest)?,
            // A peer may speak only for the member that it connected as.
            Frame::Raft(message) if message.from() != from => {}
            Frame::Raft(message) if message.snapshot().is_some() => self.handle_offer(message)?,
            // A leader whose peer thread is stuck sends no status heartbeats and receives nothing, but its
            // other threads still send Raft messages. Ignore them, so that they do not prevent an election.
            Frame::Raft(message) if message.asserts_leadership() && has_timed_out => {}
            // Appends would accumulate in memory while the log is stalled. The leader resends them.
            Frame::Raft(message) if message.is_append() && self.is_stalled(Component::Log) => {}
            Frame::Raft(message) if message.is_append() && !self.admit_append(&message) => {}
            Frame::Raft(message) => self.step(message)?,
        }

        Ok(())
    }

    fn step(&mut self, message: RaftMessage) -> Result<(), InvalidReplica> {
        if self.intercept_for_recovery(&message) {
            return Ok(());
        }
        if message.is_handover() {
            self.record_handover(message.from());
        }

        match self.replica.step(message) {
            Err(error @ (MessageError::LostEntries { .. } | MessageError::ReplacedEntry { .. })) => {
                return Err(InvalidReplica::LostEntries(error));
            }
            Err(error) => tracing::warn!("{error}"),
            Ok(()) => {}
        }

        Ok(())
    }

    /// Records that all appends up to and including `ready_number` are durable.
    pub fn persisted(&mut self, ready_number: u64) {
        self.progress.log_written();
        self.replica.persisted(ready_number);
    }

    /// Advances the timers by [`TICK_MS`]. A standalone node does not need to tick.
    pub fn tick(&mut self) {
        self.ticks += 1;
        if !self.abstains() {
            self.replica.tick();
        }

        self.tick_progress();
        self.tick_delivery();
        self.tick_leadership();
        self.tick_offers();

        if self.ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.change_members();
            self.commits.record(self.replica.committed_index());
            if !std::mem::take(&mut self.has_replied_to_heartbeat) {
                self.send_heartbeat();
            }
        }
    }

    /// Runs one or more ticks and returns their count. An idle, healthy node runs a whole heartbeat interval
    /// at once to save wakeups.
    ///
    /// Call this again after that many times [`TICK_MS`], or when the leader changes.
    pub fn tick_ahead(&mut self) -> u64 {
        let has_recent_heartbeat =
            |peer: &Peer| peer.last_heartbeat_tick.is_some_and(|tick| self.ticks - tick <= HEARTBEAT_TICKS);
        let is_idle = self.leader().is_some()
            && self.commits.oldest() == self.replica.last_index()
            && !self.replica.waits_for_disk()
            && self.peers.values().all(has_recent_heartbeat);

        let ticks = if is_idle { HEARTBEAT_TICKS } else { 1 };
        for _ in 0..ticks {
            self.tick();
        }

        ticks
    }

    fn send_heartbeat(&mut self) {
        self.broadcast(&Frame::Heartbeat(self.heartbeat()));
    }

    fn heartbeat(&self) -> Heartbeat {
        let problem = self.progress_problem().map(str::to_owned);
        Heartbeat {
            wall_us: self.now.wall_us,
            committed_index: self.replica.committed_index(),
            log: self.log_status(),
            is_receiving: self.snapshots.is_receiving(),
            is_applying: self.is_applying || self.is_blocked() || self.has_failed_partition(),
            is_blocked: self.is_blocked(),
            is_indexing: self.storage.is_indexing,
            log_budget_bytes: self.storage.log_budget_bytes,
            is_skipping_entries: self.storage.is_skipping_entries,
            is_storing_entries: self.is_storing_entries(),
            is_taking_over: self.is_taking_over(),
            peak_delays_ms: self.progress.peak_delays_ms(),
            pause: self.pause,
            purge: self.purge,
            backup_index: self.backup_index(),
            awaits_backup: self.awaits_backup(),
            warnings: problem.into_iter().chain(self.warnings.values().cloned()).collect(),
            impediment: self.ineligibility(),
            drain_request: self.drain.request,
            seen_drain_requests: Some(self.seen_drain_requests()),
            has_clock_jumped: self.leadership.has_clock_jumped,
            has_time_fault: self.time_fault().is_some(),
            members: self.leader_epoch().map_or(Vec::new(), |_| self.replica.members().all()),
        }
    }

    fn broadcast(&mut self, frame: &Frame) {
        self.frames.extend(self.peers.keys().map(|&member| (member, frame.clone())));
    }

    /// Records whether the partitions lag too far behind the log for this node to take over immediately.
    pub fn set_applying(&mut self, is_applying: bool) {
        self.is_applying = is_applying;
    }

    /// Sets or clears a warning about this node, which is shown on all nodes. Returns whether it changed.
    pub fn set_warning(&mut self, subject: &'static str, text: Option<&str>) -> bool {
        let before = match text {
            Some(text) => self.warnings.insert(subject, text.to_owned()),
            None => self.warnings.remove(subject),
        };
        before.as_deref() != text
    }

    /// Sets the current time. Call it before passing in other inputs.
    pub fn set_time(&mut self, now: Now) {
        self.now = now;
    }

    /// Appends pending work to `actions`. Call it after passing in any input.
    pub fn poll(&mut self, actions: &mut Actions) {
        actions.frames.append(&mut self.frames);
        loop {
            self.trim_log();
            let has_more = self.replica.poll(&mut self.outbox);

            // End the epoch first: the partitions must roll back before they apply a new leader's entries.
            self.end_epoch_if_over(&mut actions.events);
            self.drain_outbox(actions);
            if !has_more {
                break;
            }
        }

        self.track_leader();
        self.update_staleness();
        self.update_recovery();

        // After the loop, so that the partitions receive every commit before the epoch starts.
        self.start_epoch_if_ready(&mut actions.events);
        actions.fetch = self.snapshots.to_fetch.take().or(actions.fetch);
    }

    fn drain_outbox(&mut self, actions: &mut Actions) {
        let Outbox { appends, messages, committed, role_changes, snapshot_to_install, reads } =
            &mut self.outbox;
        // Epochs are derived from the replica's current state, so its role changes are not needed.
        role_changes.clear();
        actions.appends.append(appends);
        if let Some(snapshot) = snapshot_to_install.take() {
            self.snapshots.record_membership(snapshot.meta.index, snapshot.meta.members);
        }

        let last_index = committed.last().map(|entry| entry.position.index);
        for entry in committed.drain(..) {
            if let EntryKind::Members(members) = &entry.kind {
                self.snapshots.record_membership(entry.position.index, members.clone());
            }
            // Startup recovery has already applied the earlier entries to the partitions.
            if entry.position.index > self.recovered_index {
                actions.events.push(LogEvent::Commit(entry));
            }
        }

        if let Some(index) = last_index {
            self.leadership.log_advanced();
            self.replica.applied_to(index);
        }

        // Confirming the latest request also confirms all earlier ones.
        if let Some(number) = reads.drain(..).map(|read| read.context).max() {
            actions.events.push(LogEvent::ReadIndexConfirmed(number));
        }

        for message in messages.drain(..) {
            if let Some(peer) = self.peers.get_mut(&message.to()) {
                peer.delivery.record_sent(&message, self.replica.last_index());
            }
            actions.frames.push((message.to(), Frame::Raft(message)));
        }
    }

    /// Returns whether `member` is this node or has sent a heartbeat recently.
    #[must_use]
    pub fn is_alive(&self, member: u64) -> bool {
        member == self.replica.member()
            || self.peers.get(&member).is_some_and(|peer| peer.is_alive(self.ticks))
    }

    /// Returns the time since the last heartbeat of another member, or 0 if there was none.
    #[must_use]
    pub fn silence_ms(&self, member: u64) -> u64 {
        self.peers
            .get(&member)
            .and_then(|peer| peer.last_heartbeat_tick)
            .map_or(0, |tick| (self.ticks - tick) * TICK_MS)
    }

    fn name_of(&self, member: u64) -> String {
        match self.peers.get(&member) {
            Some(peer) => peer.name.clone(),
            None if member == self.replica.member() => self.name.clone(),
            None => member.to_string(),
        }
    }
}

impl ReplicatedLog for Consensus {
    fn propose(&mut self, leader_epoch: LeaderEpoch, data: Bytes) -> Option<Position> {
        if self.leader_epoch() != Some(leader_epoch) {
            return None;
        }
        Some(self.replica.propose(data).expect("proposals succeed during a leader epoch"))
    }

    fn request_read_index(&mut self, leader_epoch: LeaderEpoch) -> Option<ReadIndexTicket> {
        if self.leader_epoch() != Some(leader_epoch) {
            return None;
        }
        if self.replica.is_sole_voter() || PlantedBug::UnconfirmedRead.is_planted() {
            return Some(ReadIndexTicket::NotNeeded);
        }

        self.read_index_count += 1;
        self.replica
            .read_index(self.read_index_count)
            .expect("a leader epoch starts only after an entry of its term has committed");
        Some(ReadIndexTicket::Number(self.read_index_count))
    }
}
