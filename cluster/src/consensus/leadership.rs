//! When this node runs calls, when it gives way to another, and how a dead leader is replaced without waiting
//! for a timeout. Durations are counted in ticks, so a process that was paused blames nobody for that time.
//! Clocks are compared here, too, for a wrong one must not give transactions their time.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{
    Component, Consensus, Heartbeat, Ineligibility, LeaderEpoch, LogEvent, MembershipError, Now, TICK_MS,
};

/// Clocks may differ by so much.
const CLOCK_OFFSET_MAX_US: u64 = 500_000;
/// A beat that was held up looks like a clock that is behind, but not for so long.
const CLOCK_OFF_TICKS: u64 = 500 / TICK_MS;
/// A failed handover delays calls for one election timeout, so attempts are this many timeouts apart.
const HANDOVER_EVERY_TIMEOUTS: u64 = 6;
const CHANGES_KEPT: usize = 20;

/// How this node came to lead. The times are milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    /// Raft's term.
    pub term: u64,
    /// When the leader before was given up, in microseconds since 1970.
    pub at_us: i64,
    /// Why, for people.
    pub reason: String,
    /// From the last beat of the leader before until it was given up.
    pub noticed_ms: u64,
    /// From then until the election was won.
    pub elected_ms: u64,
    /// From then until the whole log was committed.
    pub committed_ms: u64,
    /// From then until calls were taken.
    pub serving_ms: u64,
}

#[derive(Default)]
pub(super) struct LeadershipState {
    /// The one that the partitions were told of, and its term as long as it is not given up.
    tenure: Option<LeaderEpoch>,
    tenure_term: Option<u64>,
    tenures: u64,
    /// The latest one in which calls were accepted.
    serving_tenure: Option<LeaderEpoch>,
    commit_wait_ticks: u64,
    has_commit_timed_out: bool,
    clock_off_ticks: u64,
    is_drained: bool,
    is_short_of_space: bool,
    pub(super) has_clock_jumped: bool,
    next_handover_tick: u64,
    /// The last member that was known to lead, with its term.
    last_leader: Option<(u64, u64)>,
    /// Since the leader's process is known to be gone: its term, and the tick.
    vacancy: Option<(u64, u64)>,
    /// The change that is under way, and when its last step was.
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
    pub(super) fn impediment(&self) -> Option<Ineligibility> {
        let state = &self.leadership;
        let all = [
            (state.clock_off_ticks >= CLOCK_OFF_TICKS, Ineligibility::Clock),
            (state.is_drained, Ineligibility::Drain),
            (state.is_short_of_space, Ineligibility::Space),
            (self.exceeds_limit(Component::Log), Ineligibility::Disk),
        ];
        all.into_iter().find_map(|(is_there, impediment)| is_there.then_some(impediment))
    }

    pub(super) fn is_taking_over(&self) -> bool {
        self.tenure().is_some_and(|tenure| self.leadership.serving_tenure != Some(tenure))
    }

    /// The tenure, while this node may run calls.
    #[must_use]
    pub fn tenure(&self) -> Option<LeaderEpoch> {
        let state = &self.leadership;
        state.tenure.filter(|_| state.tenure_term == Some(self.replica.term()) && self.may_lead())
    }

    /// Raft's term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.replica.term()
    }

    /// The member that leads, as far as this one knows and hears it.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.replica.leader().filter(|&leader| self.is_alive(leader))
    }

    /// The last times that this node came to lead, oldest first.
    pub fn leader_changes(&self) -> impl Iterator<Item = &LeaderChange> {
        self.leadership.changes.iter()
    }

    /// From now on this node leads only if no other can.
    pub fn drain(&mut self) {
        self.leadership.is_drained = true;
        self.send_beat();
    }

    /// Says whether this node would refuse writes.
    pub fn set_short_of_space(&mut self, is_short: bool) {
        self.leadership.is_short_of_space = is_short;
    }

    /// The voter that could take over at once: the one that is `wanted`, or the best.
    pub fn successor(&self, wanted: Option<u64>) -> Result<u64, MembershipError> {
        if !self.replica.is_leader() {
            return Err(MembershipError::NotLeader);
        }
        let is_eligible = |member, beat: &Heartbeat| {
            wanted.is_none_or(|wanted| wanted == member) && beat.impediment.is_none()
        };
        self.best_follower(is_eligible).ok_or(MembershipError::NoSuccessor)
    }

    /// Returns the eligible voter that could take over immediately, preferring one without problems.
    pub(super) fn best_follower(&self, is_eligible: impl Fn(u64, &Heartbeat) -> bool) -> Option<u64> {
        // A disk that stands still with this one's, as on shared storage, is no better.
        let is_stalled = self.exceeds_limit(Component::Log);
        let needed_index = if is_stalled { self.replica.durable_index() + 1 } else { 0 };
        let beat = |member: u64| &self.peers[&member].beat;
        let able = self.replica.peers().into_iter().filter(|peer| {
            self.replica.members().voters.contains(&peer.member)
                && self.is_alive(peer.member)
                && !beat(peer.member).is_applying
                && is_eligible(peer.member, beat(peer.member))
                && peer.matched >= self.commits.oldest().max(needed_index)
        });
        let health = |beat: &Heartbeat| (beat.impediment.is_none(), beat.warnings.is_empty());
        able.max_by_key(|peer| (health(beat(peer.member)), peer.matched)).map(|peer| peer.member)
    }

    /// Ends the tenure and has that member take over. If it does not, another tenure begins here.
    pub fn hand_over(&mut self, successor: u64) {
        if self.replica.is_leader() {
            self.leadership.next_handover_tick = self.ticks + HANDOVER_EVERY_TIMEOUTS * self.election_ticks;
            self.leadership.tenure_term = None;
            self.replica.transfer_leader(successor);
        }
    }

    /// Nobody listens at a member's address, so its process has ended.
    pub fn peer_is_gone(&mut self, member: u64) {
        let Some(peer) = self.peers.get_mut(&member) else { return };
        peer.is_gone = true;
        self.replica.report_unreachable(member);
        if self.replica.leader() == Some(member) {
            self.replica.forget_leader();
            self.leadership.vacancy = Some((self.replica.term(), self.ticks));
            self.fill_vacancy();
        }
    }

    /// The survivors ask for votes in turn, one each tick: two at once would split them.
    fn fill_vacancy(&mut self) {
        let Some((term, since)) = self.leadership.vacancy else { return };
        let waited = (self.ticks - since) as usize;
        if term != self.replica.term()
            || self.replica.leader().is_some()
            || waited > self.election_ticks as usize
        {
            self.leadership.vacancy = None;
            return;
        }
        let survivors = self.replica.members().voters.iter().filter(|&&voter| self.is_alive(voter));
        // The first tick may come at once, so it is nobody's turn.
        if waited != 1 && survivors.cycle().nth(waited.saturating_sub(1)) == Some(&self.replica.member()) {
            self.replica.campaign();
        }
    }

    pub(super) fn watch_leadership(&mut self) {
        let count = |ticks: &mut u64, goes_on: bool| *ticks = if goes_on { *ticks + 1 } else { 0 };
        let is_clock_off = self.is_clock_off();
        let (replica, state) = (&self.replica, &mut self.leadership);
        let waits_for_quorum = replica.is_leader()
            && !replica.is_sole_voter()
            && replica.handed_out_index() < replica.last_index();
        count(&mut state.commit_wait_ticks, waits_for_quorum);
        count(&mut state.clock_off_ticks, is_clock_off);
        self.watch_commits();
        self.fill_vacancy();
        if self.replica.is_leader() && !self.replica.members().has_voter(self.replica.member()) {
            self.replica.forget_leader();
        }
        let wants_to_leave = self.impediment().is_some_and(|impediment| impediment != Ineligibility::Disk);
        let any_successor = || wants_to_leave.then(|| self.successor(None).ok()).flatten();
        if self.ticks >= self.leadership.next_handover_tick
            && let Some(successor) = self.healthier_successor().or_else(any_successor)
        {
            // The successor is to know why.
            self.send_beat();
            self.hand_over(successor);
        }
    }

    /// Stops accepting calls when nothing commits, and steps down if the followers are not the cause.
    fn watch_commits(&mut self) {
        let waited_ms = self.leadership.commit_wait_ticks * TICK_MS;
        let has_timed_out = waited_ms >= self.commit_timeout_ms();
        if !std::mem::replace(&mut self.leadership.has_commit_timed_out, has_timed_out) && has_timed_out {
            tracing::warn!(
                own_disk_waits_ms = self.progress.delay_ms(Component::Log),
                "no majority has synced an entry for {waited_ms} ms: calls are refused until one has"
            );
        }
        // Heartbeats arrive but entries do not, so no follower could catch up for a handover.
        if waited_ms > 0
            && waited_ms.is_multiple_of(self.stall_timeout_max_ms())
            && self.has_healthy_quorum_of_followers()
        {
            self.replica.forget_leader();
        }
    }

    /// Whether a majority of the voters agrees on a time that is not this node's, or has done so and none has
    /// agreed with this node since.
    fn is_clock_off(&self) -> bool {
        let voters = &self.replica.members().voters;
        let heard =
            voters.iter().filter_map(|voter| self.peers.get(voter)).filter(|p| p.is_alive(self.ticks));
        let heard_count = heard.clone().count();
        let far = heard.map(|peer| peer.clock_offset_us).filter(|us| us.unsigned_abs() > CLOCK_OFFSET_MAX_US);
        let near = |us: i64| far.clone().filter(|other| other.abs_diff(us) <= CLOCK_OFFSET_MAX_US).count();
        let stays_off = self.leadership.clock_off_ticks >= CLOCK_OFF_TICKS
            && voters.len() > 1
            && far.clone().count() == heard_count;
        stays_off || far.clone().any(|us| near(us) > voters.len() / 2)
    }

    /// By how many microseconds the time of day is ahead of the steady clock at most, as far as another node
    /// has confirmed. `None`: none was heard, or none is needed.
    ///
    /// It takes a while to find that a clock has jumped, and with one follower it can't be found. But the
    /// time of transactions never goes back, so one with a wrong time would make rows expire on all nodes.
    pub fn wall_offset_max_us(&self) -> Option<i64> {
        let Now { steady_us, wall_us } = self.agreement.filter(|_| !self.replica.is_sole_voter())?;
        Some(wall_us - steady_us as i64 + CLOCK_OFFSET_MAX_US as i64)
    }

    /// Takes note of how far a beat's time was ahead. Of two clocks that have never agreed the earlier one
    /// counts, for time can catch up, and never goes back.
    pub(super) fn note_clock_offset(&mut self, offset_us: i64) {
        if offset_us.unsigned_abs() <= CLOCK_OFFSET_MAX_US {
            self.agreement = Some(self.now);
        } else if self.agreement.is_none() {
            let wall_us = self.now.wall_us.saturating_add(offset_us.min(0)).max(0);
            self.agreement = Some(Now { wall_us, ..self.now });
        }
    }

    /// Reports whether this node is ignoring a jump of its system clock. Call it periodically: such a
    /// leader hands over to a node that has the same time and trusts its clock.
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
            self.send_beat();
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
                && !peer.beat.has_clock_jumped
                && peer.clock_offset_us.abs_diff(offset_us) <= CLOCK_OFFSET_MAX_US
        })
    }

    /// The name of a living node whose clock is too far ahead of this one's, and by how many microseconds.
    pub fn clock_ahead(&self) -> Option<(String, i64)> {
        let mut heard = self.peers.values().filter(|peer| peer.is_alive(self.ticks));
        let peer = heard.find(|peer| peer.clock_offset_us > CLOCK_OFFSET_MAX_US as i64)?;
        Some((peer.name.clone(), peer.clock_offset_us))
    }

    fn may_lead(&self) -> bool {
        self.replica.is_leader()
            && !self.replica.is_transferring()
            && self.replica.members().has_voter(self.replica.member())
            && !self.leadership.has_commit_timed_out
            && !self.is_stalled(Component::Peers)
            && self.leadership.clock_off_ticks < CLOCK_OFF_TICKS
    }

    pub(super) fn end_tenure_if_over(&mut self, events: &mut Vec<LogEvent>) {
        if self.tenure().is_none() && self.leadership.tenure.take().is_some() {
            events.push(LogEvent::TenureEnd);
        }
    }

    pub(super) fn start_tenure_if_due(&mut self, events: &mut Vec<LogEvent>) {
        let has_all = self.replica.handed_out_index() == self.replica.last_index();
        if self.leadership.tenure.is_some() || !self.may_lead() || !has_all || self.is_clock_off() {
            return;
        }
        self.leadership.tenures += 1;
        let tenure = LeaderEpoch(self.leadership.tenures);
        self.leadership.tenure = Some(tenure);
        self.leadership.tenure_term = Some(self.replica.term());
        self.note_step(|change| &mut change.committed_ms);
        events.push(LogEvent::TenureStart(tenure));
    }

    /// The node has begun to take calls.
    pub fn note_serving(&mut self) {
        self.leadership.serving_tenure = self.tenure();
        self.send_beat();
        self.note_step(|change| &mut change.serving_ms);
        let (state, term) = (&mut self.leadership, self.replica.term());
        state.changes.extend(state.change.take().map(|(change, _)| LeaderChange { term, ..change }));
        if state.changes.len() > CHANGES_KEPT {
            state.changes.pop_front();
        }
    }

    pub(super) fn note_handover(&mut self, from: u64) {
        if self.replica.is_leader() {
            return self
                .begin_change(format!("{} truncated its log and needed a new term", self.name_of(from)), 0);
        }
        let cause = |beat: &Heartbeat| {
            beat.reported_impediment().map(|it| it.to_string()).or_else(|| beat.progress_problem())
        };
        let why = self.peers.get(&from).and_then(|peer| cause(&peer.beat));
        let why = why.map_or(String::new(), |why| format!(": {why}"));
        self.begin_change(format!("{} handed over{why}", self.name_of(from)), 0);
    }

    pub(super) fn note_leader(&mut self) {
        let Some(leader) = self.replica.leader() else {
            if self.leadership.change.is_none() {
                self.note_loss();
            }
            return;
        };
        let now = Some((leader, self.replica.term()));
        let is_new = std::mem::replace(&mut self.leadership.last_leader, now) != now;
        if !self.replica.is_leader() {
            self.leadership.change = None;
        } else if is_new {
            self.note_step(|change| &mut change.elected_ms);
        }
    }

    fn note_loss(&mut self) {
        let last = self.leadership.last_leader.map(|(member, _)| self.peers.get(&member));
        let reason = match last {
            None => "there was no leader when this node started".to_owned(),
            Some(None) => "this node had lost its majority".to_owned(),
            Some(Some(peer)) if peer.is_gone => format!("the process of {} ended", peer.name),
            Some(Some(peer)) => format!("{} fell silent", peer.name),
        };
        let heard_at = last.flatten().and_then(|peer| peer.heard_at).unwrap_or(self.ticks);
        self.begin_change(reason, (self.ticks - heard_at) * TICK_MS);
    }

    fn begin_change(&mut self, reason: String, noticed_ms: u64) {
        let change = LeaderChange { at_us: self.now.wall_us, reason, noticed_ms, ..LeaderChange::default() };
        self.leadership.change = Some((change, self.now.steady_us));
    }

    fn note_step(&mut self, field: impl FnOnce(&mut LeaderChange) -> &mut u64) {
        if let Some((change, last_us)) = &mut self.leadership.change {
            *field(change) += (self.now.steady_us - std::mem::replace(last_us, self.now.steady_us)) / 1000;
        }
    }
}
