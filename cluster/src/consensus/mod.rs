//! One node's part in the replicated log: everything that it decides about leaders, members and snapshots.
//!
//! All partitions share one raft group, so one entry can change any number of them, and one node leads them
//! all. A node alone is a cluster of one. Frames, ticks and the log's answers come in; [`Actions`] come out.
//! The server and the simulator drive the same code.
//!
//! In reading order: `frame` is what members send; `peer`, what is known of each; `leadership`, when this
//! node leads and when it gives way; `members`, who joins and leaves; `snapshots`, how far the log is kept;
//! `digests`, whether the copies are equal; `pause`, whether writes are paused; `scrub`, whether deleted rows
//! have left the files; `staleness`, how old a follower's rows are; `view`, all of it for others to look at.
//! `progress` detects stalled and slow components.
//!
//! It never knows: addresses, what an entry means, threads, clocks.

mod digests;
mod frame;
mod leadership;
mod members;
mod pause;
mod peer;
mod progress;
mod recovery;
mod scrub;
mod snapshots;
mod staleness;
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

pub use frame::{Digest, Frame, FrameError, Heartbeat, Ineligibility, LogStatus, Pause, Scrub};
pub use leadership::LeaderChange;
pub use members::{MembershipError, check_removal};
pub use progress::{Component, Outage, PROGRESS_CHECK_MS};
pub use scrub::UnscrubbedMember;
pub use staleness::Staleness;
pub use view::{ClusterView, MemberView, Role};

/// The raft group of all partitions. The numbers below it were those of single partitions in the first
/// layout of data directories.
pub const GROUP: u32 = 256;
/// The member id of a node alone, which it keeps when it founds a cluster.
pub const FOUNDER: u64 = 1;
/// How often [`Consensus::tick`] is to be called.
pub const TICK_MS: u64 = 25;
const BEAT_TICKS: u64 = 4;
/// The default of [`MemberConfig::election_timeout_ms`].
pub const DEFAULT_ELECTION_TIMEOUT_MS: u64 = 500;

/// A period during which this node may execute calls. A Raft term can contain several epochs, because a
/// failed leadership transfer ends the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderEpoch(pub u64);

/// What the partitions have to hear of, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogEvent {
    /// The next entry is committed.
    Commit(CommittedEntry),
    /// This node leads, and the events before this one had every entry of its log.
    TenureStart(LeaderEpoch),
    /// What was proposed may still be committed; nothing more is taken.
    TenureEnd,
    /// This node still led when it was asked for the proof with this number, and for all before it.
    Proof(u64),
}

/// The result of requesting confirmation that this node is still the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadIndexTicket {
    /// No confirmation is needed, because no other member could be the leader.
    Needless,
    /// A [`LogEvent::Proof`] with this number will follow, unless the leader epoch ends first.
    Number(u64),
}

/// The replicated log, as those who run calls see it. `None` means that the tenure is over and nothing was
/// done.
pub trait ReplicatedLog {
    /// Appends an entry. It is committed at that position or never.
    fn propose(&mut self, tenure: LeaderEpoch, data: Bytes) -> Option<Position>;
    /// Asks for proof that no other node has taken over, without an entry.
    fn prove(&mut self, tenure: LeaderEpoch) -> Option<ReadIndexTicket>;
}

/// What a node is to do. The caller empties the lists.
#[derive(Debug, Default)]
pub struct Actions {
    /// To be made durable in this order; then [`Consensus::persisted`] with the largest ready number.
    pub appends: Vec<GroupAppend>,
    /// To be sent to those members; some may be lost.
    pub frames: Vec<(u64, Frame)>,
    /// For every partition.
    pub events: Vec<LogEvent>,
    /// To be fetched; then [`Consensus::fetched`].
    pub fetch: Option<SnapshotOffer>,
}

/// A member has a snapshot of every partition that reaches an index, or further.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// Who has them.
    pub member: u64,
    /// How far they reach at least.
    pub index: u64,
}

/// What a node's two clocks say, in microseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// Since any moment; it never jumps.
    pub steady_us: u64,
    /// Since 1970.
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
        "table {table} of partition {partition} differs from that of the other nodes at log index {index}: keep \
         this data directory for a report, and start the node with an empty one"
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

/// Who a node is.
#[derive(Debug, Clone)]
pub struct MemberConfig {
    /// Belongs to its data directory and ends with it. Only [`FOUNDER`] begins a log; any other waits until
    /// a leader brings it in.
    pub member: u64,
    /// What operators call it. A new member with the name of a silent one takes that one's place.
    pub name: String,
    /// Bytes of applied entries that stay in memory for followers.
    pub recent_bytes_max: usize,
    /// A follower starts an election after one to two times this long without a leader.
    pub election_timeout_ms: u64,
    /// Decides election timeouts.
    pub seed: u64,
}

/// The state machine of one member.
pub struct Consensus {
    replica: Replica,
    outbox: Outbox,
    name: String,
    now: Now,
    /// The last moment at which another node had the same time of day. Before that: the first beat, with the
    /// earlier of the two times.
    agreement: Option<Now>,
    ticks: u64,
    election_ticks: u64,
    progress: progress::Progress,
    peers: BTreeMap<u64, Peer>,
    frames: Vec<(u64, Frame)>,
    /// Recovery has applied the entries up to here.
    recovered_index: u64,
    /// Set while the log may lack entries that this member acknowledged; see [`recovery`].
    vote_floor: Option<Position>,
    proofs: u64,
    is_applying: bool,
    /// A beat has left in answer to the leader's, in place of the next one that is due.
    has_answered_beat: bool,
    pause: Pause,
    scrub: Scrub,
    /// By what they are about.
    warnings: BTreeMap<&'static str, String>,
    commits: RecentCommits,
    leader_beats: staleness::LeaderHeartbeats,
    leadership: leadership::LeadershipState,
    snapshots: snapshots::SnapshotRetention,
    digests: digests::Digests,
}

impl Consensus {
    /// Starts from what the log holds. The partitions have every entry up to its committed index already.
    pub fn new(config: MemberConfig, log: RecoveredGroup) -> Result<Consensus, StartError> {
        let voters = if config.member == FOUNDER { vec![FOUNDER] } else { Vec::new() };
        let election_ticks = config.election_timeout_ms.div_ceil(TICK_MS);
        let settings = GroupConfig {
            election_tick: election_ticks as usize,
            heartbeat_tick: BEAT_TICKS as usize,
            // The rows have changed by then: whoever sends too much is refused at the door.
            uncommitted_bytes_max: u64::MAX,
            messages_in_flight_max: 64,
            recent_bytes_max: config.recent_bytes_max,
            ..GroupConfig::new(GROUP, config.member, voters)
        };
        // The driver goes through the whole log once more, for the changes of members in it.
        let start = log.start().filter(|start| start.index > FOUNDING_INDEX).cloned();
        let start = start.map(|at| SnapshotMeta { index: at.index, term: at.term, members: at.members });
        let recovered_index = log.committed_index();
        let vote_floor = log.state.vote_floor;
        let replica = Replica::new(&settings, log, start.as_ref(), config.seed)?;
        Ok(Consensus {
            snapshots: snapshots::SnapshotRetention::new(&replica),
            replica,
            outbox: Outbox::default(),
            name: config.name,
            now: Now::default(),
            agreement: None,
            ticks: 0,
            election_ticks,
            progress: progress::Progress::default(),
            peers: BTreeMap::new(),
            frames: Vec::new(),
            recovered_index,
            vote_floor,
            proofs: 0,
            is_applying: false,
            has_answered_beat: false,
            pause: Pause::default(),
            scrub: Scrub::default(),
            warnings: BTreeMap::new(),
            commits: RecentCommits::at(recovered_index),
            leader_beats: staleness::LeaderHeartbeats::default(),
            leadership: leadership::LeadershipState::default(),
            digests: digests::Digests::default(),
        })
    }

    /// The transport knows a node of this cluster: from now on it is sent beats, and heard.
    pub fn introduce(&mut self, member: u64, name: &str) {
        let peer = self.peers.entry(member).or_default();
        name.clone_into(&mut peer.name);
        peer.timeout_ticks = self.election_ticks;
    }

    /// Returns the configured election timeout, rounded up to whole ticks.
    #[must_use]
    pub fn election_timeout_ms(&self) -> u64 {
        self.election_ticks * TICK_MS
    }

    /// The transport has given up a node that is no member.
    pub fn forget(&mut self, member: u64) {
        self.peers.remove(&member);
    }

    /// Takes a frame of a node that was introduced.
    pub fn receive(&mut self, from: u64, frame: Frame) -> Result<(), InvalidReplica> {
        if let Frame::Beat(beat) = &frame {
            self.note_beat(from, beat);
            self.assist_recovery(beat);
        }
        let Some(peer) = self.peers.get_mut(&from) else { return Ok(()) };
        let is_silent = peer.has_timed_out(self.ticks);
        match frame {
            Frame::Beat(beat) => {
                self.pause = self.pause.max(beat.pause);
                self.scrub.wanted_index = self.scrub.wanted_index.max(beat.scrub.wanted_index);
                let is_leader_s = !beat.members.is_empty() && self.replica.leader() == Some(from);
                peer.hear(beat, self.ticks, self.now.wall_us);
                let offset_us = peer.clock_offset_us;
                self.note_clock_offset(offset_us);
                // It travels with the answer to raft's heartbeat, and the leader wakes once for both.
                if is_leader_s {
                    self.has_answered_beat = true;
                    self.send_beat();
                }
            }
            Frame::Digest(digest) => self.compare(from, digest)?,
            Frame::Raft(message) if message.from() != from => {}
            Frame::Raft(message) if message.snapshot().is_some() => self.take_offer(message)?,
            // A leader whose peer thread is stuck sends no beats and receives nothing, but its other threads
            // still send these. They must not prevent an election.
            Frame::Raft(message) if message.asserts_leadership() && is_silent => {}
            // They would pile up in memory; the leader sends them again.
            Frame::Raft(message) if message.is_append() && self.is_stalled(Component::Log) => {}
            Frame::Raft(message) => self.step(message)?,
        }
        Ok(())
    }

    fn step(&mut self, message: RaftMessage) -> Result<(), InvalidReplica> {
        if self.intercept_for_recovery(&message) {
            return Ok(());
        }
        if message.is_handover() {
            self.note_handover(message.from());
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

    /// The log has made the append with this ready number durable, and all before it.
    pub fn persisted(&mut self, ready_number: u64) {
        self.progress.log_written();
        self.replica.persisted(ready_number);
    }

    /// [`TICK_MS`] have passed. A node without peers needs none.
    pub fn tick(&mut self) {
        self.ticks += 1;
        self.replica.tick();
        self.tick_progress();
        self.watch_leadership();
        self.watch_offers();
        if self.ticks.is_multiple_of(BEAT_TICKS) {
            self.change_members();
            self.commits.note(self.replica.committed_index());
            if !std::mem::take(&mut self.has_answered_beat) {
                self.send_beat();
            }
        }
    }

    /// Ticks, and answers how often: the next call is due after so many times [`TICK_MS`], or when the leader
    /// changes. While the log rests and all is well, the ticks from beat to beat come at once.
    pub fn tick_ahead(&mut self) -> u64 {
        let is_heard = |peer: &Peer| peer.heard_at.is_some_and(|at| self.ticks - at <= BEAT_TICKS);
        let is_idle = self.leader().is_some()
            && self.commits.oldest() == self.replica.last_index()
            && !self.replica.waits_for_disk()
            && self.peers.values().all(is_heard);
        let ticks = if is_idle { BEAT_TICKS } else { 1 };
        (0..ticks).for_each(|_| self.tick());
        ticks
    }

    fn send_beat(&mut self) {
        self.broadcast(&Frame::Beat(self.beat()));
    }

    fn beat(&self) -> Heartbeat {
        let problem = self.progress_problem().map(str::to_owned);
        Heartbeat {
            wall_us: self.now.wall_us,
            committed_index: self.replica.committed_index(),
            log: self.log_status(),
            is_receiving: self.snapshots.is_receiving(),
            is_applying: self.is_applying || self.is_blocked(),
            is_blocked: self.is_blocked(),
            is_taking_over: self.is_taking_over(),
            peak_delays_ms: self.progress.peak_delays_ms(),
            pause: self.pause,
            scrub: self.scrub,
            warnings: problem.into_iter().chain(self.warnings.values().cloned()).collect(),
            impediment: self.impediment(),
            has_clock_jumped: self.leadership.has_clock_jumped,
            members: self.tenure().map_or(Vec::new(), |_| self.replica.members().all()),
        }
    }

    fn broadcast(&mut self, frame: &Frame) {
        self.frames.extend(self.peers.keys().map(|&member| (member, frame.clone())));
    }

    /// Says whether the partitions are so far behind the log that this node could not take over at once.
    pub fn set_applying(&mut self, is_applying: bool) {
        self.is_applying = is_applying;
    }

    /// Has every node show a warning of this one's, or no longer. Whether that is news.
    pub fn set_warning(&mut self, subject: &'static str, text: Option<&str>) -> bool {
        let before = match text {
            Some(text) => self.warnings.insert(subject, text.to_owned()),
            None => self.warnings.remove(subject),
        };
        before.as_deref() != text
    }

    /// Says what time it is, before any other call.
    pub fn set_time(&mut self, now: Now) {
        self.now = now;
    }

    /// Adds what is to be done, after any other call.
    pub fn poll(&mut self, actions: &mut Actions) {
        actions.frames.append(&mut self.frames);
        loop {
            self.trim_log();
            let wants_more = self.replica.poll(&mut self.outbox);
            // Before a successor's entries: the partitions have to roll back first.
            self.end_tenure_if_over(&mut actions.events);
            self.empty_outbox(actions);
            if !wants_more {
                break;
            }
        }
        self.note_leader();
        self.note_progress();
        self.update_recovery();
        self.start_tenure_if_due(&mut actions.events);
        actions.fetch = self.snapshots.to_fetch.take().or(actions.fetch);
    }

    fn empty_outbox(&mut self, actions: &mut Actions) {
        let Outbox { appends, messages, committed, role_changes, snapshot_to_install, reads } =
            &mut self.outbox;
        role_changes.clear();
        actions.appends.append(appends);
        if let Some(snapshot) = snapshot_to_install.take() {
            self.snapshots.note_members(snapshot.meta.index, snapshot.meta.members);
        }
        let last_index = committed.last().map(|entry| entry.position.index);
        for entry in committed.drain(..) {
            if let EntryKind::Members(members) = &entry.kind {
                self.snapshots.note_members(entry.position.index, members.clone());
            }
            if entry.position.index > self.recovered_index {
                actions.events.push(LogEvent::Commit(entry));
            }
        }
        if let Some(index) = last_index {
            self.leadership.log_advanced();
            self.replica.applied_to(index);
        }
        actions.events.extend(reads.drain(..).map(|read| read.context).max().map(LogEvent::Proof));
        messages.iter_mut().for_each(RaftMessage::add_checksums);
        actions.frames.extend(messages.drain(..).map(|message| (message.to(), Frame::Raft(message))));
    }

    /// Whether that member, which may be this one, was heard of lately.
    #[must_use]
    pub fn is_alive(&self, member: u64) -> bool {
        member == self.replica.member()
            || self.peers.get(&member).is_some_and(|peer| peer.is_alive(self.ticks))
    }

    /// Returns the time since the last heartbeat of another member, or 0 if there was none.
    #[must_use]
    pub fn silence_ms(&self, member: u64) -> u64 {
        self.peers.get(&member).and_then(|peer| peer.heard_at).map_or(0, |at| (self.ticks - at) * TICK_MS)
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
    fn propose(&mut self, tenure: LeaderEpoch, data: Bytes) -> Option<Position> {
        let is_taken = self.tenure() == Some(tenure);
        is_taken
            .then(|| self.replica.propose(data).expect("a voter that leads and hands nothing over takes it"))
    }

    fn prove(&mut self, tenure: LeaderEpoch) -> Option<ReadIndexTicket> {
        if self.tenure() != Some(tenure) {
            return None;
        }
        if self.replica.is_sole_voter() || PlantedBug::ReadWithoutProof.is_planted() {
            return Some(ReadIndexTicket::Needless);
        }
        self.proofs += 1;
        self.replica
            .read_index(self.proofs)
            .expect("a tenure begins after an entry of its term is committed");
        Some(ReadIndexTicket::Number(self.proofs))
    }
}
