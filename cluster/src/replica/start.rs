//! How a replica begins: from nothing, or from what the log and the newest snapshot hold.

use raft::{RawNode, StateRole};
use slog::{Discard, Logger, o};
use thiserror::Error;

use super::outstanding::{Outstanding, Unpersisted};
use super::{FOUNDING_INDEX, FOUNDING_TERM, GroupConfig, Replica};
use crate::log::{LogStart, LogView, Membership, RecoveredGroup, SnapshotMeta};
use crate::random::SplitMix64;

/// Why a replica cannot start from what is on disk.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum StartError {
    /// The log no longer has entries that no snapshot holds.
    #[error(
        "group {group}: the log begins behind entry {log_start}, the newest valid snapshot holds entries \
         up to {snapshot}: restore a backup (`tollgate restore`, docs/operations/backup.md), or remove the data and join \
         under a new member id"
    )]
    SnapshotMissing {
        /// The group.
        group: u32,
        /// Where the log begins.
        log_start: u64,
        /// Where the snapshot stands, 0 without one.
        snapshot: u64,
    },
    /// There is a snapshot of a group that the log knows nothing about.
    #[error(
        "group {group}: there is a snapshot at {snapshot}, but the log has no record of the group: the log was \
         lost, so this member must not go on under its id; restore a backup (`tollgate restore`, \
         docs/operations/backup.md), or remove the data and join under a new member id"
    )]
    LogMissing {
        /// The group.
        group: u32,
        /// Where the snapshot stands.
        snapshot: u64,
    },
    /// The snapshot of a group with a single member holds more than its log. The member wrote both, the log
    /// first: one of them is of another moment.
    #[error(
        "group {group}: the snapshot holds entries up to {snapshot}, the log ends at {log_end}: part of the log \
         is missing, or these are files of different moments, as in a copy of a running node's directory. \
         Nothing was changed. Copy a directory only while its node is stopped, back up a running one with \
         `tollgate backup`, and restore that with `tollgate restore` (docs/operations/backup.md)"
    )]
    SnapshotAhead {
        /// The group.
        group: u32,
        /// Where the snapshot stands.
        snapshot: u64,
        /// Where the log ends.
        log_end: u64,
    },
    /// Log and snapshot disagree.
    #[error(
        "group {group}: entry {index} has term {log_term} in the log and {snapshot_term} in the snapshot: these \
         are files of different nodes or moments; restore a backup (`tollgate restore`, docs/operations/backup.md)"
    )]
    TermsDiffer {
        /// The group.
        group: u32,
        /// The entry.
        index: u64,
        /// Its term in the log.
        log_term: u64,
        /// Its term in the snapshot.
        snapshot_term: u64,
    },
    /// The settings make no sense.
    #[error("group {group}: {reason}")]
    Config {
        /// The group.
        group: u32,
        /// What is wrong.
        reason: String,
    },
}

/// Whether a group's log and its newest snapshot belong together and nothing is missing between them. Only a
/// member of several can have a snapshot that is ahead of its log: installed, when the power went before the
/// log said so.
pub fn check(recovered: &RecoveredGroup, snapshot: Option<&SnapshotMeta>) -> Result<(), StartError> {
    let (group, state) = (recovered.group, &recovered.state);
    let Some(start) = &state.start else {
        let missing = |snapshot: &SnapshotMeta| StartError::LogMissing { group, snapshot: snapshot.index };
        return snapshot.map_or(Ok(()), |snapshot| Err(missing(snapshot)));
    };
    if applied_index(start, snapshot) < start.index {
        let snapshot = snapshot.map_or(0, |snapshot| snapshot.index);
        return Err(StartError::SnapshotMissing { group, log_start: start.index, snapshot });
    }
    let Some(snapshot) = snapshot else { return Ok(()) };
    let (index, snapshot_term, log_end) = (snapshot.index, snapshot.term, state.last_index());
    if index > log_end && snapshot.members.is_of_one() {
        return Err(StartError::SnapshotAhead { group, snapshot: index, log_end });
    }
    // A deposed leader's tail gives way to a snapshot that its successor sent.
    let may_give_way = !snapshot.members.is_of_one() && index > state.hard_state.commit;
    match state.term_of(index).filter(|&log_term| log_term != snapshot_term && !may_give_way) {
        Some(log_term) => Err(StartError::TermsDiffer { group, index, log_term, snapshot_term }),
        None => Ok(()),
    }
}

/// Where the state machine stands: at its snapshot, or where the group was founded.
fn applied_index(start: &LogStart, snapshot: Option<&SnapshotMeta>) -> u64 {
    snapshot.map_or(start.index.min(FOUNDING_INDEX), |snapshot| snapshot.index)
}

impl Replica {
    /// Starts a replica from what the log recovered and from the state machine's newest snapshot, if there is
    /// one. The state machine must stand at exactly that snapshot (at the empty state without one): all
    /// entries behind it are handed out again.
    ///
    /// A lone voter leads at once. `seed` decides the election timeouts; give each member and group its own.
    pub fn new(
        config: &GroupConfig,
        recovered: RecoveredGroup,
        snapshot: Option<&SnapshotMeta>,
        seed: u64,
    ) -> Result<Self, StartError> {
        let begin = InitialState::from(config, recovered, snapshot)?;
        let members = begin.members.clone();
        let logged_vote = (begin.view.hard_state().term, begin.view.hard_state().vote);
        let config_error =
            |error: raft::Error| StartError::Config { group: config.group, reason: error.to_string() };
        let logger = Logger::root(Discard, o!());
        let node = RawNode::new(&config.to_raft(begin.applied), begin.view, &logger).map_err(config_error)?;
        let mut replica = Self {
            group: config.group,
            member: config.member,
            node,
            timeouts: ElectionTimeouts::new(config.election_tick, seed),
            backoff: Default::default(),
            outstanding: Outstanding::default(),
            released: Unpersisted::default(),
            new_start: begin.new_start,
            logged_vote,
            vote_unpersisted: None,
            reported_leader_term: None,
            led_and_applied_term: 0,
            pre_voters_term: 0,
            handed_out_index: begin.applied,
            durable_handed_out_index: begin.applied,
            reported_applied_index: begin.applied,
            members,
            appended_bytes: begin.entry_bytes,
        };
        replica.after_step();
        replica.campaign_if_alone();
        Ok(replica)
    }
}

/// The state from which a replica starts.
struct InitialState {
    view: LogView,
    applied: u64,
    members: Membership,
    new_start: Option<LogStart>,
    entry_bytes: u64,
}

impl InitialState {
    fn from(
        config: &GroupConfig,
        recovered: RecoveredGroup,
        snapshot: Option<&SnapshotMeta>,
    ) -> Result<Self, StartError> {
        let group = config.group;
        assert_eq!(recovered.group, group, "the recovered state is that of another group");
        check(&recovered, snapshot)?;
        let mut state = recovered.state;
        let mut new_start = None;
        if state.start.is_none() {
            if !state.entries.is_empty() {
                let reason = "the log has entries of the group but not its start".to_owned();
                return Err(StartError::Config { group, reason });
            }
            let start = founding_start(config);
            state.hard_state.term = start.term;
            state.hard_state.commit = start.index;
            new_start = Some(start.clone());
            state.start = Some(start);
        }
        let mut start = state.start.clone().expect("it was set above");
        let applied = applied_index(&start, snapshot);
        if let Some(snapshot) = snapshot.filter(|meta| state.term_of(meta.index) != Some(meta.term)) {
            // A snapshot was installed, and the power went before the log said so.
            start = start_at(snapshot);
            new_start = Some(start.clone());
            state.entries.clear();
            if state.hard_state.term < snapshot.term {
                state.hard_state.term = snapshot.term;
                state.hard_state.vote = 0;
            }
        }
        // The commit index is written lazily; what a snapshot holds was committed.
        state.hard_state.commit = state.hard_state.commit.max(applied);
        let members = snapshot.map_or_else(|| start.members.clone(), |snapshot| snapshot.members.clone());
        let entry_bytes = state.entries.iter().map(|entry| entry.data.len() as u64).sum();
        let view = LogView::new(
            group,
            &start,
            state.hard_state,
            members.to_conf_state(),
            state.entries,
            recovered.index,
            config.recent_bytes_max,
        );
        Ok(Self { view, applied, members, new_start, entry_bytes })
    }
}

/// A log that begins, empty, behind a snapshot.
pub(super) fn start_at(snapshot: &SnapshotMeta) -> LogStart {
    LogStart { reset: true, index: snapshot.index, term: snapshot.term, members: snapshot.members.clone() }
}

/// Where a group's log begins that the log has never heard of.
fn founding_start(config: &GroupConfig) -> LogStart {
    if config.voters.is_empty() {
        // Joins later: knows nothing, not even who is in the group, until a snapshot arrives.
        return LogStart { reset: true, ..LogStart::default() };
    }
    let mut members = Membership::of_voters(&config.voters);
    members.learners.clone_from(&config.learners);
    LogStart { reset: true, index: FOUNDING_INDEX, term: FOUNDING_TERM, members }
}

/// Election timeouts, a pure function of the seed and of the sequence of (term, role) a member goes through.
pub(super) struct ElectionTimeouts {
    random: SplitMix64,
    election_tick: usize,
    drawn_for: Option<(u64, StateRole)>,
    timeout: usize,
}

impl ElectionTimeouts {
    fn new(election_tick: usize, seed: u64) -> Self {
        Self { random: SplitMix64::new(seed), election_tick, drawn_for: None, timeout: election_tick }
    }

    /// The timeout for this term and role, in ticks; drawn anew whenever either changed.
    pub(super) fn current(&mut self, term: u64, role: StateRole) -> usize {
        if self.drawn_for != Some((term, role)) {
            self.drawn_for = Some((term, role));
            self.timeout = self.election_tick + self.random.below(self.election_tick as u64) as usize;
        }
        self.timeout
    }
}
