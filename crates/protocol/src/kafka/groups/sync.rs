//! Handles SyncGroup requests. The leader supplies the assignment, and each member receives its share once
//! the assignment is durable.

use super::{
    effects::{Outbox, SyncResult},
    error::GroupError,
    group::{Group, Phase},
    limits::{self, Config, GENERATIONS_RESERVED},
    requests::SyncGroup,
    state,
};
use bytes::Bytes;
use std::collections::BTreeMap;

impl Group {
    pub(super) fn sync(&mut self, request: &SyncGroup, waiter: u64, now_ms: u64, out: &mut Outbox) {
        match self.sync_or_wait(request, waiter, now_ms, out) {
            Ok(None) => {}
            Ok(Some(synced)) => out.synced(waiter, Ok(synced)),
            Err(error) => out.synced(waiter, Err(error)),
        }
    }

    fn sync_or_wait(
        &mut self,
        request: &SyncGroup,
        waiter: u64,
        now_ms: u64,
        out: &mut Outbox,
    ) -> Result<Option<SyncResult>, GroupError> {
        self.check_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }

        let differs = |requested: &Option<String>, current: Option<&str>| {
            requested.as_deref().is_some_and(|requested| current.is_some_and(|current| current != requested))
        };
        if differs(&request.protocol_type, Some(&self.protocol_type))
            || differs(&request.protocol_name, self.protocol_name.as_deref())
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }

        match self.phase {
            Phase::Empty => return Err(GroupError::UnknownMemberId),
            Phase::Preparing { .. } => return Err(GroupError::RebalanceInProgress),
            Phase::Completing | Phase::Stable => {}
        }

        // Only the leader's first assignment in each generation is used.
        let assigns = self.phase == Phase::Completing
            && self.pending_assignment.is_none()
            && self.is_leader(&request.member_id);
        if assigns {
            check_sizes(&request.assignments)?;
        }

        self.mark_synced(&request.member_id);
        let Some(member) = self.members.get_mut(&request.member_id) else {
            return Err(GroupError::UnknownMemberId);
        };

        // A sync proves that the member knows its ID, even if its join response was lost.
        member.is_new = false;
        member.reset_deadline(now_ms);
        if self.phase == Phase::Stable {
            return Ok(self.members.get(&request.member_id).map(|member| self.sync_result(member)));
        }

        member.set_sync_waiter(waiter, out);
        if assigns {
            self.assign(&request.assignments, out);
        }

        Ok(None)
    }

    /// Applies and persists the leader's assignments. A member that is not listed gets an empty assignment,
    /// and entries for unknown members are ignored.
    fn assign(&mut self, assignments: &[(String, Bytes)], out: &mut Outbox) {
        let by_id: BTreeMap<&str, &Bytes> =
            assignments.iter().map(|(member_id, assignment)| (member_id.as_str(), assignment)).collect();
        for member in self.members.values_mut() {
            member.assignment = by_id.get(member.id.as_str()).copied().cloned().unwrap_or_default();
        }
        self.pending_assignment = Some(out.persist(&self.id, Some(state::write(self)), true));
    }

    /// Completes the pending syncs if the assignment was persisted. Otherwise fails them and rebalances.
    pub(super) fn on_assignment_persisted(
        &mut self,
        ok: bool,
        config: &Config,
        now_ms: u64,
        out: &mut Outbox,
    ) {
        self.pending_assignment = None;
        if ok {
            self.phase = Phase::Stable;
            let reserved = self.generation.saturating_add(GENERATIONS_RESERVED);
            self.generation_reserved = self.generation_reserved.max(reserved);
        }

        let ids: Vec<String> = self.members.keys().cloned().collect();
        for member_id in ids {
            let synced = self.members.get(&member_id).map(|member| self.sync_result(member));
            let Some(member) = self.members.get_mut(&member_id) else { continue };
            if member.sync_waiter.is_some() {
                member.reset_deadline(now_ms);
            }

            let result = match synced {
                Some(synced) if ok => Ok(synced),
                _ => Err(GroupError::CoordinatorNotAvailable),
            };
            member.complete_sync(result, out);
        }

        if !ok {
            self.prepare_rebalance(config, now_ms, out);
        }
    }
}

fn check_sizes(assignments: &[(String, Bytes)]) -> Result<(), GroupError> {
    let mut all_bytes = 0usize;
    for (_, assignment) in assignments {
        all_bytes = all_bytes.saturating_add(assignment.len());
        if assignment.len() > limits::ASSIGNMENT_BYTES_MAX || all_bytes > limits::GROUP_BYTES_MAX {
            return Err(GroupError::InvalidRequest);
        }
    }

    Ok(())
}
