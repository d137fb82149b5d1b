//! Leader epochs, leadership transfer and fast failover when the leader's process exits.
//!
//! Durations are counted in ticks, so a process that was suspended does not time out its peers when it
//! resumes. This module also detects clock skew, because the leader's clock timestamps all transactions.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{
    Component, Consensus, Heartbeat, Ineligibility, Integrity, LeaderEpoch, LogEvent, MembershipError,
    TICK_MS,
};

/// Maximum tolerated clock skew between members.
pub(super) const CLOCK_OFFSET_MAX_US: u64 = 500_000;
/// Minimum time for which clocks must disagree before this node considers its clock skewed. A delayed
/// heartbeat briefly looks like a slow clock.
const CLOCK_SKEW_TICKS: u64 = 500 / TICK_MS;
/// A failed handover delays calls for one election timeout, so attempts are this many timeouts apart.
const HANDOVER_INTERVAL_TIMEOUTS: u64 = 6;
const LEADER_CHANGES_MAX: usize = 20;

/// The cause and phase durations of a leader change that made this node the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeaderChange {
    /// The Raft term in which this node was elected.
    pub term: u64,
    /// Start of the leader change, in microseconds since the Unix epoch.
    pub at_us: i64,
    /// The human-readable cause.
    pub reason: String,
    /// Time from the previous leader's last heartbeat until its failure was detected.
    pub noticed_ms: u64,
    /// Time from failure detection until the election was won.
    pub elected_ms: u64,
    /// Time from the election until the whole log was committed.
    pub committed_ms: u64,
    /// Time from that commit until calls were accepted.
    pub serving_ms: u64,
}

#[derive(Default)]
pub(super) struct LeadershipState {
    /// The epoch that was announced to the partitions.
    leader_epoch: Option<LeaderEpoch>,
    /// The Raft term of that epoch, or `None` once a handover has started.
    epoch_term: Option<u64>,
    epoch_count: u64,
    /// The latest epoch in which calls were accepted.
    serving_epoch: Option<LeaderEpoch>,
    commit_wait_ticks: u64,
    has_commit_timed_out: bool,
    clock_skew_ticks: u64,
    is_low_on_space: bool,
    lacks_key: bool,
    pub(super) has_clock_jumped: bool,
    next_handover_tick: u64,
    /// The member ID and term of the last known leader.
    last_leader: Option<(u64, u64)>,
    /// The term and tick at which the leader's process was found to have exited.
    leaderless_since: Option<(u64, u64)>,
    /// The leader change in progress, and the monotonic time at which its current phase began.
    change: Option<(LeaderChange, u64)>,
    changes: VecDeque<LeaderChange>,
}

impl LeadershipState {
    pub(super) fn log_advanced(&mut self) {
        self.commit_wait_ticks = 0;
        self.has_commit_timed_out = false;
    }
}

impl Consensus {
    pub(super) fn ineligibility(&self) -> Option<Ineligibility> {
        let state = &self.leadership;
        if state.clock_skew_ticks >= CLOCK_SKEW_TICKS {
            Some(Ineligibility::Clock)
        } else if self.drain.is_drained {
            Some(Ineligibility::Drain)
        } else if state.is_low_on_space {
            Some(Ineligibility::Space)
        } else if self.storage.integrity != Integrity::Intact {
            Some(Ineligibility::Corruption)
        } else if state.lacks_key {
            Some(Ineligibility::Key)
        } else if self.exceeds_limit(Component::Log) {
            Some(Ineligibility::Disk)
        } else {
            None
        }
    }

    pub(super) fn is_taking_over(&self) -> bool {
        self.leader_epoch().is_some_and(|leader_epoch| self.leadership.serving_epoch != Some(leader_epoch))
    }

    /// Returns the current leader epoch, or `None` if this node may not execute calls.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let state = &self.leadership;
        let epoch = state.leader_epoch?;
        (state.epoch_term == Some(self.replica.term()) && self.may_lead()).then_some(epoch)
    }

    /// Returns the current Raft term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.replica.term()
    }

    /// Returns the term of an entry, or `None` if the log does not cover it.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.replica.term_of(index)
    }

    /// Returns the leader's member ID, if the leader is known and alive.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.replica.leader().filter(|&leader| self.is_alive(leader))
    }

    /// Returns the recent leader changes that made this node the leader, oldest first.
    pub fn leader_changes(&self) -> impl Iterator<Item = &LeaderChange> {
        self.leadership.changes.iter()
    }

    /// Records whether this node would reject writes for lack of memory or disk space.
    pub fn set_low_on_space(&mut self, is_low: bool) {
        self.leadership.is_low_on_space = is_low;
    }

    /// Records that this node cannot serve without another token key. It still votes and replicates.
    pub fn set_lacks_key(&mut self) {
        self.leadership.lacks_key = true;
    }

    /// Returns a voter that can take over immediately: `requested` if given, otherwise the best candidate.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader or no such voter is eligible.
    pub fn successor(&self, requested: Option<u64>) -> Result<u64, MembershipError> {
        if !self.replica.is_leader() {
            return Err(MembershipError::NotLeader);
        }

        let is_eligible = |member, heartbeat: &Heartbeat| {
            requested.is_none_or(|requested| requested == member) && heartbeat.impediment.is_none()
        };
        self.best_follower(is_eligible).ok_or(MembershipError::NoSuccessor)
    }

    /// Returns the eligible voter that could take over immediately, preferring one without problems.
    pub(super) fn best_follower(&self, is_eligible: impl Fn(u64, &Heartbeat) -> bool) -> Option<u64> {
        // On shared storage, all disks can stall together. Require a follower that has synced more than this
        // node.
        let is_stalled = self.exceeds_limit(Component::Log);
        let needed_index = if is_stalled { self.replica.durable_index() + 1 } else { 0 };

        // A follower with a time fault serves only reads, so it is of use only if this node cannot serve at
        // all.
        let accepts_time_fault = !self.may_lead() || self.leadership.lacks_key;

        let heartbeat = |member: u64| &self.peers[&member].heartbeat;
        let candidates = self.replica.peers().into_iter().filter(|peer| {
            self.replica.members().voters.contains(&peer.member)
                && self.is_alive(peer.member)
                && !heartbeat(peer.member).is_applying
                && (accepts_time_fault || !heartbeat(peer.member).has_time_fault)
                && is_eligible(peer.member, heartbeat(peer.member))
                && peer.matched >= self.commits.oldest().max(needed_index)
        });

        let health = |heartbeat: &Heartbeat| {
            (!heartbeat.has_time_fault, heartbeat.impediment.is_none(), heartbeat.warnings.is_empty())
        };
        candidates.max_by_key(|peer| (health(heartbeat(peer.member)), peer.matched)).map(|peer| peer.member)
    }

    /// Ends the leader epoch and transfers leadership to `successor`. If the transfer fails, this node starts
    /// a new epoch.
    pub fn hand_over(&mut self, successor: u64) {
        if self.replica.is_leader() {
            self.leadership.next_handover_tick =
                self.ticks + HANDOVER_INTERVAL_TIMEOUTS * self.election_ticks;
            // Even a failed transfer must end the epoch, because Raft rejects proposals while it lasts.
            self.leadership.epoch_term = None;
            self.replica.transfer_leader(successor);
        }
    }

    /// Transfers leadership to an eligible voter that has built all its indexes, if there is one.
    pub fn hand_over_to_indexed(&mut self) {
        if self.replica.is_leader()
            && self.ticks >= self.leadership.next_handover_tick
            && let Some(successor) =
                self.best_follower(|_, heartbeat| heartbeat.impediment.is_none() && !heartbeat.is_indexing)
        {
            self.hand_over(successor);
        }
    }

    /// Records that a member refuses connections, which means that its process has exited. If it was the
    /// leader, an election starts without waiting for the timeout.
    pub fn report_peer_down(&mut self, member: u64) {
        let Some(peer) = self.peers.get_mut(&member) else { return };
        peer.is_down = true;
        self.replica.report_unreachable(member);

        if self.replica.leader() == Some(member) {
            self.replica.forget_leader();
            self.leadership.leaderless_since = Some((self.replica.term(), self.ticks));
            self.campaign_in_turn();
        }
    }

    /// Starts an election if it is this node's turn. Live voters take turns, one per tick, to avoid a split
    /// vote.
    fn campaign_in_turn(&mut self) {
        let Some((term, since)) = self.leadership.leaderless_since else { return };
        let waited = (self.ticks - since) as usize;
        // Stop once an election has begun, or once Raft's own timeout takes over.
        if term != self.replica.term()
            || self.replica.leader().is_some()
            || waited > self.election_ticks as usize
        {
            self.leadership.leaderless_since = None;
            return;
        }

        let survivors = self.replica.members().voters.iter().filter(|&&voter| self.is_alive(voter));
        // No voter campaigns on the first tick. The first voter campaigned when the leader's exit was
        // detected, which may have been only an instant earlier.
        if waited != 1 && survivors.cycle().nth(waited.saturating_sub(1)) == Some(&self.replica.member()) {
            self.replica.campaign();
        }
    }

    pub(super) fn tick_leadership(&mut self) {
        let is_clock_skewed = self.is_clock_skewed();
        let replica = &self.replica;
        let state = &mut self.leadership;
        let waits_for_quorum = replica.is_leader()
            && !replica.is_sole_voter()
            && replica.delivered_index() < replica.last_index();

        state.commit_wait_ticks = if waits_for_quorum { state.commit_wait_ticks + 1 } else { 0 };
        state.clock_skew_ticks = if is_clock_skewed { state.clock_skew_ticks + 1 } else { 0 };

        self.check_commit_timeout();
        self.campaign_in_turn();

        // raft-rs does not make a leader step down when it ceases to be a voter.
        if self.replica.is_leader() && !self.replica.members().has_voter(self.replica.member()) {
            self.replica.forget_leader();
        }

        // A stalled disk is left to `healthier_successor`, which compares it with the followers' disks.
        let should_hand_over = self.time_fault().is_some()
            || self.ineligibility().is_some_and(|ineligibility| ineligibility != Ineligibility::Disk);
        let any_successor = || {
            if self.has_failed_partition() || self.leadership.lacks_key {
                // This node cannot serve at all, so even a full or drained member is a better leader.
                self.best_follower(|_, heartbeat| {
                    !matches!(heartbeat.impediment, Some(Ineligibility::Clock | Ineligibility::Key))
                })
            } else if should_hand_over {
                self.successor(None).ok()
            } else {
                None
            }
        };
        if self.ticks >= self.leadership.next_handover_tick
            && let Some(successor) = self.healthier_successor().or_else(any_successor)
        {
            // The heartbeat gives the successor the reason for the handover.
            self.send_heartbeat();
            self.hand_over(successor);
        }
    }

    /// Stops accepting calls when nothing commits.
    fn check_commit_timeout(&mut self) {
        let waited_ms = self.leadership.commit_wait_ticks * TICK_MS;
        let has_timed_out = waited_ms >= self.commit_timeout_ms();
        let had_timed_out = std::mem::replace(&mut self.leadership.has_commit_timed_out, has_timed_out);
        if has_timed_out && !had_timed_out {
            tracing::warn!(
                own_disk_waits_ms = self.progress.delay_ms(Component::Log),
                "no log entry has been synced by a quorum for {waited_ms} ms; rejecting calls until \
                 commits resume"
            );
        }
    }

    /// Returns whether a quorum agrees on a time that differs from this node's clock. Once detected, the skew
    /// persists until a live voter agrees with this node again.
    fn is_clock_skewed(&self) -> bool {
        let voters = &self.replica.members().voters;
        let live_peers =
            voters.iter().filter_map(|voter| self.peers.get(voter)).filter(|peer| peer.is_alive(self.ticks));
        let live_count = live_peers.clone().count();

        let skewed_offsets = live_peers
            .map(|peer| peer.clock_offset_us)
            .filter(|offset_us| offset_us.unsigned_abs() > CLOCK_OFFSET_MAX_US);
        let count_near = |offset_us: i64| {
            skewed_offsets.clone().filter(|other| other.abs_diff(offset_us) <= CLOCK_OFFSET_MAX_US).count()
        };

        let remains_skewed = self.leadership.clock_skew_ticks >= CLOCK_SKEW_TICKS
            && voters.len() > 1
            && skewed_offsets.clone().count() == live_count;

        // Peers that also disagree with each other do not show which clock is wrong.
        remains_skewed || skewed_offsets.clone().any(|offset_us| count_near(offset_us) > voters.len() / 2)
    }

    /// Records whether this node is ignoring a jump of its system clock. Call it periodically. A leader that
    /// is ignoring a jump hands over to a voter whose time agrees with its own and whose clock has not
    /// jumped.
    pub fn set_clock_jumped(&mut self, has_jumped: bool) {
        self.leadership.has_clock_jumped = has_jumped;
        if !has_jumped || self.ticks < self.leadership.next_handover_tick {
            return;
        }

        let successor = self
            .replica
            .members()
            .voters
            .iter()
            .copied()
            .find(|&voter| self.has_trusted_clock(voter, 0) && self.successor(Some(voter)).is_ok());
        if let Some(successor) = successor {
            self.send_heartbeat();
            self.hand_over(successor);
        }
    }

    /// Returns whether most other voters trust their own clocks and are `jump_us` ahead of this node.
    pub fn confirms_clock_jump(&self, jump_us: i64) -> bool {
        let others = self.replica.members().voters.iter().filter(|&&voter| voter != self.replica.member());
        others.clone().filter(|&&voter| self.has_trusted_clock(voter, jump_us)).count() > others.count() / 2
    }

    /// Returns whether a live peer trusts its clock and is about `offset_us` ahead of this node.
    fn has_trusted_clock(&self, member: u64, offset_us: i64) -> bool {
        self.peers.get(&member).is_some_and(|peer| {
            peer.is_alive(self.ticks)
                && !peer.heartbeat.has_clock_jumped
                && peer.clock_offset_us.abs_diff(offset_us) <= CLOCK_OFFSET_MAX_US
        })
    }

    /// Returns the name and offset, in microseconds, of a live peer whose clock is too far ahead.
    pub fn clock_ahead(&self) -> Option<(String, i64)> {
        let mut live_peers = self.peers.values().filter(|peer| peer.is_alive(self.ticks));
        let peer = live_peers.find(|peer| peer.clock_offset_us > CLOCK_OFFSET_MAX_US as i64)?;
        Some((peer.name.clone(), peer.clock_offset_us))
    }

    fn may_lead(&self) -> bool {
        self.replica.is_leader()
            && !self.replica.is_transferring()
            && self.replica.members().has_voter(self.replica.member())
            && !self.leadership.has_commit_timed_out
            && !self.has_failed_partition()
            && !self.storage.is_replacing_partition
            && !self.is_stalled(Component::Peers)
            && self.leadership.clock_skew_ticks < CLOCK_SKEW_TICKS
    }

    pub(super) fn end_epoch_if_over(&mut self, events: &mut Vec<LogEvent>) {
        if self.leader_epoch().is_none() && self.leadership.leader_epoch.take().is_some() {
            events.push(LogEvent::EpochEnd);
        }
    }

    pub(super) fn start_epoch_if_ready(&mut self, events: &mut Vec<LogEvent>) {
        // Calls must see the effects of every entry that earlier leaders left in the log.
        let is_log_delivered = self.replica.delivered_index() == self.replica.last_index();
        if self.leadership.leader_epoch.is_some()
            || !self.may_lead()
            || !is_log_delivered
            || self.is_clock_skewed()
        {
            return;
        }

        self.leadership.epoch_count += 1;
        let leader_epoch = LeaderEpoch(self.leadership.epoch_count);
        self.leadership.leader_epoch = Some(leader_epoch);
        debug_assert!(self.leadership.serving_epoch < Some(leader_epoch), "epoch numbers are never reused");
        self.leadership.epoch_term = Some(self.replica.term());

        self.record_phase(|change| &mut change.committed_ms);
        events.push(LogEvent::EpochStart(leader_epoch));
    }

    /// Records that this node has started accepting calls, which completes the leader change.
    pub fn record_serving(&mut self) {
        self.leadership.serving_epoch = self.leader_epoch();
        self.send_heartbeat();
        self.record_phase(|change| &mut change.serving_ms);

        let state = &mut self.leadership;
        if let Some((change, _)) = state.change.take() {
            state.changes.push_back(LeaderChange { term: self.replica.term(), ..change });
        }
        if state.changes.len() > LEADER_CHANGES_MAX {
            state.changes.pop_front();
        }
    }

    pub(super) fn record_handover(&mut self, from: u64) {
        // A leader receives this request only from a recovering member (see `reelection_request`).
        if self.replica.is_leader() {
            self.begin_change(format!("{} truncated its log and needed a new term", self.name_of(from)), 0);
            return;
        }

        let cause = |heartbeat: &Heartbeat| {
            heartbeat
                .reported_ineligibility()
                .map(|reason| reason.to_string())
                .or_else(|| heartbeat.progress_problem())
        };

        let detail = self.peers.get(&from).and_then(|peer| cause(&peer.heartbeat));
        let detail = detail.map_or(String::new(), |detail| format!(": {detail}"));
        self.begin_change(format!("{} handed over{detail}", self.name_of(from)), 0);
    }

    pub(super) fn track_leader(&mut self) {
        let Some(leader) = self.replica.leader() else {
            if self.leadership.change.is_none() {
                self.record_leader_loss();
            }
            return;
        };

        let current = Some((leader, self.replica.term()));
        let is_new = self.leadership.last_leader != current;
        self.leadership.last_leader = current;

        if !self.replica.is_leader() {
            self.leadership.change = None;
        } else if is_new {
            self.record_phase(|change| &mut change.elected_ms);
        }
    }

    fn record_leader_loss(&mut self) {
        let last = self.leadership.last_leader.map(|(member, _)| self.peers.get(&member));
        let reason = match last {
            None => "there was no leader when this node started".to_owned(),
            // A last leader that is not among the peers was this node.
            Some(None) => "this node lost contact with a quorum".to_owned(),
            Some(Some(peer)) if peer.is_down => format!("the process of {} exited", peer.name),
            Some(Some(peer)) => format!("{} stopped responding", peer.name),
        };

        let last_heartbeat_tick =
            last.flatten().and_then(|peer| peer.last_heartbeat_tick).unwrap_or(self.ticks);
        self.begin_change(reason, (self.ticks - last_heartbeat_tick) * TICK_MS);
    }

    fn begin_change(&mut self, reason: String, noticed_ms: u64) {
        let change = LeaderChange { at_us: self.now.wall_us, reason, noticed_ms, ..LeaderChange::default() };
        self.leadership.change = Some((change, self.now.monotonic_us));
    }

    fn record_phase(&mut self, field: impl FnOnce(&mut LeaderChange) -> &mut u64) {
        if let Some((change, last_us)) = &mut self.leadership.change {
            *field(change) += (self.now.monotonic_us - *last_us) / 1000;
            *last_us = self.now.monotonic_us;
        }
    }
}
