//! Tracks member liveness through heartbeats, commits and leave requests. Offsets are handled elsewhere.

use super::{
    effects::{LeaveResult, Outbox},
    error::GroupError,
    group::{Group, Phase},
    limits::Config,
    requests::{Identity, LeavingMember},
};

impl Group {
    /// Renews a member's session. During the join phase, returns `RebalanceInProgress` to make the member
    /// rejoin. In the `Completing` phase it succeeds, because the member has already rejoined.
    pub(super) fn heartbeat(&mut self, identity: &Identity, now_ms: u64) -> Result<(), GroupError> {
        self.renew_session(identity, now_ms)?;
        if matches!(self.phase, Phase::Preparing { .. }) {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Checks whether offsets may be committed. A commit without a generation requires an empty group.
    /// Commits are allowed during the join phase, because members commit their progress before they rejoin.
    pub(super) fn check_commit(&mut self, identity: &Identity, now_ms: u64) -> Result<(), GroupError> {
        if identity.generation < 0 && self.members.is_empty() {
            return Ok(());
        }

        self.renew_session(identity, now_ms)?;
        if self.phase == Phase::Completing {
            return Err(GroupError::RebalanceInProgress);
        }

        Ok(())
    }

    fn renew_session(&mut self, identity: &Identity, now_ms: u64) -> Result<(), GroupError> {
        self.check_member(&identity.member_id, identity.instance_id.as_deref())?;
        if identity.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }

        let member = self.members.get_mut(&identity.member_id).ok_or(GroupError::UnknownMemberId)?;
        // A new member keeps its own, longer deadline.
        if !member.is_new {
            member.reset_deadline(now_ms);
        }

        Ok(())
    }

    pub(super) fn leave(
        &mut self,
        leaving: Vec<LeavingMember>,
        config: &Config,
        now_ms: u64,
        out: &mut Outbox,
    ) -> Vec<LeaveResult> {
        let mut any_removed = false;
        let mut results = Vec::with_capacity(leaving.len());
        for member in leaving {
            let result = self.leave_one(&member, &mut any_removed, out);
            results.push(LeaveResult {
                member_id: member.member_id,
                instance_id: member.instance_id,
                result,
            });
        }

        if any_removed {
            self.on_members_removed(config, now_ms, out);
        } else {
            // The join phase may have been waiting only for a pending member that just left.
            self.try_complete_join(now_ms, out);
        }

        results
    }

    fn leave_one(
        &mut self,
        leaving: &LeavingMember,
        any_removed: &mut bool,
        out: &mut Outbox,
    ) -> Result<(), GroupError> {
        if leaving.instance_id.is_none() && self.pending.remove(&leaving.member_id).is_some() {
            return Ok(());
        }

        let member_id = match &leaving.instance_id {
            // Admin clients identify a static member by its instance ID alone.
            Some(instance_id) if leaving.member_id.is_empty() => {
                self.instances.get(instance_id).cloned().ok_or(GroupError::UnknownMemberId)?
            }
            _ => leaving.member_id.clone(),
        };

        self.check_member(&member_id, leaving.instance_id.as_deref())?;
        *any_removed |= self.remove_member(&member_id, GroupError::UnknownMemberId, out);
        Ok(())
    }
}
