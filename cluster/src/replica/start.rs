//! Replica startup, either as a new member or from the recovered log and the latest snapshot.

use raft::{RawNode, StateRole};
use slog::{Discard, Logger, o};
use thiserror::Error;

use super::outstanding::{Outstanding, Unpersisted};
use super::{FOUNDING_INDEX, FOUNDING_TERM, GroupConfig, Replica};
use crate::log::{LogStart, LogView, Membership, RecoveredGroup, SnapshotMeta};
use crate::random::SplitMix64;

/// The reason a replica cannot start from the data on disk.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum StartError {
    /// Entries are missing between the latest snapshot and the start of the log.
    #[error(
        "group {group}: the log starts after entry {log_start}, but the newest valid snapshot only covers \
         entries up to {snapshot}; restore a backup (`tollgate restore`, docs/operations/backup.md), or \
         remove the data and rejoin under a new member ID"
    )]
    SnapshotMissing {
        /// The Raft group ID.
        group: u32,
        /// The index after which the log starts.
        log_start: u64,
        /// The snapshot's index, or 0 if there is none.
        snapshot: u64,
    },
    /// A snapshot exists, but the log has no record of its group.
    #[error(
        "group {group}: the log was lost: there is a snapshot at index {snapshot}, but the log has no \
         record of the group; restore a backup (`tollgate restore`, docs/operations/backup.md), or remove \
         the data and rejoin under a new member ID"
    )]
    LogMissing {
        /// The Raft group ID.
        group: u32,
        /// The snapshot's index.
        snapshot: u64,
    },
    /// The snapshot of a single-member group is ahead of its log. Such a member always writes the log first,
    /// so the files must be from different points in time.
    #[error(
        "group {group}: the snapshot covers entries up to {snapshot}, but the log ends at {log_end}. \
         Either part of the log is missing, or the files are from different points in time, as in a copy \
         of a running node's directory. Nothing was changed. Stop a node before copying its directory, or \
         use `tollgate backup` and `tollgate restore` (docs/operations/backup.md)"
    )]
    SnapshotAhead {
        /// The Raft group ID.
        group: u32,
        /// The snapshot's index.
        snapshot: u64,
        /// The index of the last log entry.
        log_end: u64,
    },
    /// The log and the snapshot have different terms for the same entry.
    #[error(
        "group {group}: entry {index} has term {log_term} in the log and {snapshot_term} in the snapshot, \
         so the files are from different nodes or points in time; restore a backup (`tollgate restore`, \
         docs/operations/backup.md)"
    )]
    TermsDiffer {
        /// The Raft group ID.
        group: u32,
        /// The entry's index.
        index: u64,
        /// Its term in the log.
        log_term: u64,
        /// Its term in the snapshot.
        snapshot_term: u64,
    },
    /// The configuration is invalid.
    #[error("group {group}: {reason}")]
    Config {
        /// The Raft group ID.
        group: u32,
        /// A description of the problem.
        reason: String,
    },
}

/// Checks that a group's log is consistent with its latest snapshot.
///
/// In a group with several members, the snapshot may be ahead of the log: the node may have crashed after
/// installing a snapshot but before logging it.
///
/// # Errors
///
/// Fails if the two conflict or entries are missing between them.
pub fn check(recovered: &RecoveredGroup, snapshot: Option<&SnapshotMeta>) -> Result<(), StartError> {
    let group = recovered.group;
    let state = &recovered.state;
    let Some(start) = &state.start else {
        return match snapshot {
            Some(snapshot) => Err(StartError::LogMissing { group, snapshot: snapshot.index }),
            None => Ok(()),
        };
    };

    if applied_index(start, snapshot) < start.index {
        let snapshot = snapshot.map_or(0, |snapshot| snapshot.index);
        return Err(StartError::SnapshotMissing { group, log_start: start.index, snapshot });
    }

    let Some(snapshot) = snapshot else { return Ok(()) };
    let index = snapshot.index;
    let snapshot_term = snapshot.term;
    let log_end = state.last_index();
    if index > log_end && snapshot.members.is_single_member() {
        return Err(StartError::SnapshotAhead { group, snapshot: index, log_end });
    }

    // A snapshot from a new leader may replace a deposed leader's uncommitted entries.
    let may_be_replaced = !snapshot.members.is_single_member() && index > state.hard_state.commit;
    if let Some(log_term) = state.term_of(index)
        && log_term != snapshot_term
        && !may_be_replaced
    {
        return Err(StartError::TermsDiffer { group, index, log_term, snapshot_term });
    }
    Ok(())
}

/// Returns the state machine's initial applied index: that of the snapshot, or else the founding index.
fn applied_index(start: &LogStart, snapshot: Option<&SnapshotMeta>) -> u64 {
    snapshot.map_or(start.index.min(FOUNDING_INDEX), |snapshot| snapshot.index)
}

impl Replica {
    /// Starts a replica from the recovered log and the state machine's latest snapshot, if any.
    ///
    /// The state machine must be at exactly that snapshot, or empty if there is none, because all later
    /// entries are delivered again. A sole voter becomes leader immediately. `seed` determines the election
    /// timeouts and should differ for each member and group.
    ///
    /// # Errors
    ///
    /// Fails if [`check`] fails or the configuration is invalid.
    pub fn new(
        config: &GroupConfig,
        recovered: RecoveredGroup,
        snapshot: Option<&SnapshotMeta>,
        seed: u64,
    ) -> Result<Self, StartError> {
        let initial = InitialState::recover(config, recovered, snapshot)?;
        let members = initial.members.clone();
        let logged_vote = (initial.view.hard_state().term, initial.view.hard_state().vote);

        let config_error =
            |error: raft::Error| StartError::Config { group: config.group, reason: error.to_string() };
        let logger = Logger::root(Discard, o!());
        let node =
            RawNode::new(&config.to_raft(initial.applied), initial.view, &logger).map_err(config_error)?;

        let mut replica = Self {
            group: config.group,
            member: config.member,
            node,
            timeouts: ElectionTimeouts::new(config.election_tick, seed),
            backoff: Default::default(),
            outstanding: Outstanding::default(),
            released: Unpersisted::default(),
            new_start: initial.new_start,
            logged_vote,
            vote_unpersisted: None,
            reported_leader_term: None,
            led_and_applied_term: 0,
            pre_voters_term: 0,
            delivered_index: initial.applied,
            durable_delivered_index: initial.applied,
            reported_applied_index: initial.applied,
            members,
            appended_bytes: initial.entry_bytes,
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
    fn recover(
        config: &GroupConfig,
        recovered: RecoveredGroup,
        snapshot: Option<&SnapshotMeta>,
    ) -> Result<Self, StartError> {
        let group = config.group;
        assert_eq!(recovered.group, group, "the recovered state belongs to another group");

        check(&recovered, snapshot)?;
        let mut state = recovered.state;
        let mut new_start = None;
        if state.start.is_none() {
            if !state.entries.is_empty() {
                let reason = "the log has entries for the group, but no start position".to_owned();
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
            // The node crashed after installing a snapshot but before logging it.
            start = start_at(snapshot);
            new_start = Some(start.clone());
            state.entries.clear();
            if state.hard_state.term < snapshot.term {
                // A vote is valid only in the term in which it was cast.
                state.hard_state.term = snapshot.term;
                state.hard_state.vote = 0;
            }
        }

        // The commit index is written lazily, but every entry in a snapshot is committed.
        state.hard_state.commit = state.hard_state.commit.max(applied);
        debug_assert!(applied >= start.index, "`check` rejects a gap between the snapshot and the log");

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

/// Returns the start of an empty log that follows `snapshot`.
pub(super) fn start_at(snapshot: &SnapshotMeta) -> LogStart {
    LogStart { reset: true, index: snapshot.index, term: snapshot.term, members: snapshot.members.clone() }
}

/// Returns the log start of a new group.
fn founding_start(config: &GroupConfig) -> LogStart {
    if config.voters.is_empty() {
        // A joining member has no state, not even the membership, until it receives a snapshot.
        return LogStart { reset: true, ..LogStart::default() };
    }

    let mut members = Membership::from_voters(&config.voters);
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

    /// Returns the timeout in ticks. A new value is drawn whenever the term or role changes.
    pub(super) fn current(&mut self, term: u64, role: StateRole) -> usize {
        if self.drawn_for != Some((term, role)) {
            self.drawn_for = Some((term, role));
            self.timeout = self.election_tick + self.random.below(self.election_tick as u64) as usize;
        }
        self.timeout
    }
}
