//! The join phase of a rebalance, which moves a group from one generation to the next.

use super::{
    effects::Outbox,
    error::GroupError,
    group::{Group, InitialDelay, Phase},
    limits::{Config, GENERATIONS_RESERVED},
    state,
};
use bytes::Bytes;

impl Group {
    /// Starts a join phase. Pending syncs fail with `RebalanceInProgress`, which makes their members rejoin.
    pub(super) fn prepare_rebalance(&mut self, config: &Config, now_ms: u64, out: &mut Outbox) {
        if self.phase == Phase::Completing {
            for member in self.members.values_mut() {
                member.assignment = Bytes::new();
                if member.sync_waiter.is_some() {
                    member.reset_deadline(now_ms);
                }
                member.complete_sync(Err(GroupError::RebalanceInProgress), out);
            }
        }

        // An in-flight assignment may still become durable. That is harmless, because no member has received
        // it.
        self.pending_assignment = None;
        // These pending joins will complete with the next generation instead.
        self.takeovers.clear();
        self.unsynced.clear();
        self.sync_deadline_ms = None;

        let timeout_ms = self.rebalance_timeout_ms();
        if self.phase != Phase::Empty {
            let deadline_ms = now_ms.saturating_add(timeout_ms);
            self.phase = Phase::Preparing { deadline_ms, initial: None };
            self.try_complete_join(now_ms, out);
            return;
        }

        let delay_ms = u64::from(config.initial_rebalance_delay_ms).min(timeout_ms);
        let initial = InitialDelay { remaining_ms: timeout_ms - delay_ms, member_added: false };
        self.phase =
            Phase::Preparing { deadline_ms: now_ms.saturating_add(delay_ms), initial: Some(initial) };
        if delay_ms == 0 {
            self.complete_join(now_ms, out);
        }
    }

    /// Completes the join phase if all members have joined. The initial delay is never cut short.
    pub(super) fn try_complete_join(&mut self, now_ms: u64, out: &mut Outbox) {
        if matches!(self.phase, Phase::Preparing { initial: None, .. }) && self.all_joined() {
            self.complete_join(now_ms, out);
        }
    }

    /// Handles the join deadline. Extends the initial delay if members are still arriving, and otherwise
    /// completes the phase.
    pub(super) fn join_phase_expired(&mut self, config: &Config, now_ms: u64, out: &mut Outbox) {
        if let Phase::Preparing { deadline_ms, initial: Some(initial) } = &mut self.phase
            && initial.member_added
            && initial.remaining_ms > 0
        {
            let delay_ms = u64::from(config.initial_rebalance_delay_ms).min(initial.remaining_ms);
            initial.member_added = false;
            initial.remaining_ms -= delay_ms;

            // Extend from the previous deadline, so that late ticks do not increase the total delay.
            *deadline_ms = deadline_ms.saturating_add(delay_ms).max(now_ms.saturating_add(1));
            return;
        }

        self.complete_join(now_ms, out);
    }

    /// Starts the next generation. Dynamic members that did not rejoin are removed, while static members
    /// remain until their sessions expire.
    fn complete_join(&mut self, now_ms: u64, out: &mut Outbox) {
        let absent: Vec<String> = self
            .members
            .values()
            .filter(|member| member.join_waiter.is_none() && !member.is_static())
            .map(|member| member.id.clone())
            .collect();
        for member_id in absent {
            self.remove_member(&member_id, GroupError::UnknownMemberId, out);
        }

        if !self.elect_leader() {
            // Only absent static members remain. Wait until one rejoins or all their sessions expire.
            let deadline_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
            self.phase = Phase::Preparing { deadline_ms, initial: None };
            return;
        }

        self.unsynced.clear();
        self.sync_deadline_ms = None;
        if self.members.is_empty() {
            self.became_empty(out);
            return;
        }

        let next = self.next_generation();
        if next > self.generation_reserved {
            self.reserve_generations(next, now_ms, out);
            return;
        }

        self.generation = next;
        self.protocol_name = self.select_protocol();
        self.phase = Phase::Completing;
        self.unsynced.extend(self.members.keys().cloned());
        self.sync_deadline_ms = Some(now_ms.saturating_add(self.rebalance_timeout_ms()));
        self.send_join_responses(now_ms, out);
    }

    fn became_empty(&mut self, out: &mut Outbox) {
        self.phase = Phase::Empty;
        self.protocol_name = None;
        self.leader = None;

        // A group that never had a generation does not need to be persisted.
        if self.generation > 0 {
            self.generation = self.next_generation();
            out.persist(&self.id, Some(state::write(self)), false);
        }
    }

    /// Returns the next generation. Wrapping around to 1 is safe, because by then no member still uses the
    /// earliest generations.
    fn next_generation(&self) -> i32 {
        self.generation.checked_add(1).unwrap_or(1).max(self.generation_floor)
    }

    /// Persists a new reservation before `next` is used, so that a restored group cannot reuse it. The stored
    /// state omits the members, since they are already in the process of rejoining.
    fn reserve_generations(&mut self, next: i32, now_ms: u64, out: &mut Outbox) {
        let deadline_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
        self.phase = Phase::Preparing { deadline_ms, initial: None };
        if self.pending_reservation.is_none() {
            let reserved = next.saturating_add(GENERATIONS_RESERVED);
            let state = state::write_reservation(self, reserved);
            self.pending_reservation = Some((out.persist(&self.id, Some(state), true), reserved));
        }
    }

    /// Completes the join phase if the reservation was persisted, and otherwise fails the pending joins.
    pub(super) fn on_reservation_persisted(
        &mut self,
        reserved: i32,
        ok: bool,
        now_ms: u64,
        out: &mut Outbox,
    ) {
        self.pending_reservation = None;
        if !matches!(self.phase, Phase::Preparing { .. }) {
            return;
        }
        if ok {
            self.generation_reserved = reserved;
            self.complete_join(now_ms, out);
            return;
        }

        for member in self.members.values_mut() {
            if !member.is_new {
                member.reset_deadline(now_ms);
            }
            member.fail_pending(GroupError::CoordinatorNotAvailable, out);
        }
    }

    fn send_join_responses(&mut self, now_ms: u64, out: &mut Outbox) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for member_id in ids {
            let response = self.join_result(&member_id);
            let Some(member) = self.members.get_mut(&member_id) else { continue };
            member.assignment = Bytes::new();

            let Some(waiter) = member.join_waiter.take() else { continue };
            member.is_new = false;
            member.reset_deadline(now_ms);
            out.joined(waiter, response);
        }
    }

    /// Picks a leader among the members that have joined, preferring the current one. Returns false if the
    /// group has members but none has joined.
    fn elect_leader(&mut self) -> bool {
        let joined = |id: &String| self.members.get(id).is_some_and(|member| member.join_waiter.is_some());
        if !self.leader.as_ref().is_some_and(joined) {
            let found = self.members.values().find(|member| member.join_waiter.is_some());
            let Some(found) = found else { return self.members.is_empty() };
            self.leader = Some(found.id.clone());
        }
        true
    }
}
