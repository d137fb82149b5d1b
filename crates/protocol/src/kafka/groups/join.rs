//! Handles JoinGroup requests from new members, rejoining members and restarted static members.

use super::{
    effects::Outbox,
    error::GroupError,
    group::{Group, Phase, Takeover},
    limits::{self, Config, REBALANCE_TIMEOUT_MIN_MS},
    member::{Member, total_bytes},
    requests::JoinGroup,
    state,
};
use bytes::Bytes;

/// The inputs to a join other than the request.
pub(super) struct JoinContext<'a> {
    pub(super) config: &'a Config,
    /// The random suffix to use if a member ID is generated.
    pub(super) suffix: u128,
    pub(super) waiter: u64,
    pub(super) now_ms: u64,
}

/// Validates the parts of a request that do not depend on group state.
pub(super) fn check(request: &JoinGroup, config: &Config) -> Result<(), GroupError> {
    check_group_id(&request.group)?;
    let timeout_ms = u32::try_from(request.session_timeout_ms).unwrap_or(0);
    if !(config.session_timeout_min_ms..=config.session_timeout_max_ms).contains(&timeout_ms) {
        return Err(GroupError::InvalidSessionTimeout);
    }

    let instance_id = request.instance_id.as_deref();
    let names_fit = request.protocols.iter().all(|(name, _)| name.len() <= limits::PROTOCOL_NAME_BYTES_MAX);
    let fits = request.client_id.len() <= limits::CLIENT_ID_BYTES_MAX
        && request.client_host.len() <= limits::CLIENT_HOST_BYTES_MAX
        && instance_id.is_none_or(|id| !id.is_empty() && id.len() <= limits::INSTANCE_ID_BYTES_MAX)
        && request.protocol_type.len() <= limits::PROTOCOL_NAME_BYTES_MAX
        && request.protocols.len() <= limits::PROTOCOLS_MAX
        && names_fit
        && total_bytes(&request.protocols) <= limits::METADATA_BYTES_MAX;

    if fits { Ok(()) } else { Err(GroupError::InvalidRequest) }
}

pub(super) fn check_group_id(group: &str) -> Result<(), GroupError> {
    let fits = !group.is_empty() && group.len() <= limits::GROUP_ID_BYTES_MAX;
    if fits { Ok(()) } else { Err(GroupError::InvalidGroupId) }
}

impl Group {
    pub(super) fn join(&mut self, request: &JoinGroup, context: &JoinContext<'_>, out: &mut Outbox) {
        let result = self.try_join(request, context, out);
        if let Err((error, member_id)) = result {
            out.join_failed(context.waiter, error, &member_id);
        }
    }

    fn try_join(
        &mut self,
        request: &JoinGroup,
        context: &JoinContext<'_>,
        out: &mut Outbox,
    ) -> Result<(), (GroupError, String)> {
        let reject = |error| (error, request.member_id.clone());
        let existing_id = match &request.instance_id {
            Some(instance_id) if request.member_id.is_empty() => {
                self.instances.get(instance_id).cloned().unwrap_or_default()
            }
            _ => request.member_id.clone(),
        };
        if !self.is_compatible(&existing_id, &request.protocol_type, &request.protocols) {
            return Err(reject(GroupError::InconsistentGroupProtocol));
        }

        let others = self.members.values().filter(|member| member.id != existing_id);
        let others_bytes: usize = others.map(Member::metadata_bytes).sum();
        if others_bytes.saturating_add(total_bytes(&request.protocols)) > limits::GROUP_BYTES_MAX {
            return Err(reject(GroupError::GroupMaxSizeReached));
        }
        if request.member_id.is_empty() {
            return self.join_without_id(request, &existing_id, context, out);
        }

        if self.pending.contains_key(&request.member_id) && request.instance_id.is_none() {
            self.pending.remove(&request.member_id);
            self.add(request, request.member_id.clone(), context, out);
            return Ok(());
        }

        self.check_member(&request.member_id, request.instance_id.as_deref()).map_err(reject)?;
        self.rejoin(request, context, out).map_err(reject)
    }

    fn join_without_id(
        &mut self,
        request: &JoinGroup,
        replaced_id: &str,
        context: &JoinContext<'_>,
        out: &mut Outbox,
    ) -> Result<(), (GroupError, String)> {
        let prefix = request.instance_id.as_ref().unwrap_or(&request.client_id);
        let member_id = format!("{prefix}-{:032x}", context.suffix);
        if self.members.contains_key(&member_id) || self.pending.contains_key(&member_id) {
            // The generated ID is already in use. The client retries this error and gets a new suffix.
            return Err((GroupError::CoordinatorNotAvailable, String::new()));
        }
        if !replaced_id.is_empty() {
            self.take_over(request, replaced_id, member_id, context, out);
            return Ok(());
        }
        if self.members.len() + self.pending.len() >= context.config.members_max {
            return Err((GroupError::GroupMaxSizeReached, String::new()));
        }

        if request.requires_known_member_id && request.instance_id.is_none() {
            let timeout_ms = u64::try_from(request.session_timeout_ms).unwrap_or(0);
            self.pending.insert(member_id.clone(), context.now_ms.saturating_add(timeout_ms));
            return Err((GroupError::MemberIdRequired, member_id));
        }

        self.add(request, member_id, context, out);
        Ok(())
    }

    fn add(&mut self, request: &JoinGroup, member_id: String, context: &JoinContext<'_>, out: &mut Outbox) {
        let mut member = Member {
            id: member_id.clone(),
            instance_id: request.instance_id.clone(),
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 0,
            rebalance_timeout_ms: 0,
            protocols: Vec::new(),
            assignment: Bytes::new(),
            join_waiter: Some(context.waiter),
            sync_waiter: None,
            is_new: true,
            deadline_ms: 0,
        };

        update(&mut member, request, context.now_ms);
        if self.members.is_empty() {
            self.protocol_type.clone_from(&request.protocol_type);
        }
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), member_id.clone());
        }
        self.leader.get_or_insert_with(|| member_id.clone());
        self.members.insert(member_id, member);

        match &mut self.phase {
            Phase::Preparing { initial, .. } => {
                if let Some(initial) = initial {
                    initial.member_added = true;
                }
                self.try_complete_join(context.now_ms, out);
            }
            _ => self.prepare_rebalance(context.config, context.now_ms, out),
        }
    }

    /// Handles a join from an existing member. If nothing has changed, the member is assumed to have missed
    /// the previous response and gets it again.
    fn rejoin(
        &mut self,
        request: &JoinGroup,
        context: &JoinContext<'_>,
        out: &mut Outbox,
    ) -> Result<(), GroupError> {
        let is_leader = self.is_leader(&request.member_id);
        let alone = self.members.len() == 1;
        let same_type = self.protocol_type == request.protocol_type;
        let member = self.members.get_mut(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        let unchanged = same_type && member.protocols == request.protocols;

        let is_retry = match self.phase {
            Phase::Empty => return Err(GroupError::UnknownMemberId),
            Phase::Preparing { .. } => false,
            Phase::Completing => unchanged,
            // A leader rejoins to request a rebalance, for example after topic metadata has changed.
            Phase::Stable => unchanged && !is_leader,
        };

        update(member, request, context.now_ms);
        if alone {
            self.protocol_type.clone_from(&request.protocol_type);
        }

        if is_retry && member.join_waiter.is_none() {
            // The member can send heartbeats after this response, so the normal session timeout applies.
            member.is_new = false;
            member.reset_deadline(context.now_ms);
            out.joined(context.waiter, self.join_result(&request.member_id));
            return Ok(());
        }

        member.set_join_waiter(context.waiter, out);
        match self.phase {
            Phase::Preparing { .. } => self.try_complete_join(context.now_ms, out),
            _ => self.prepare_rebalance(context.config, context.now_ms, out),
        }

        Ok(())
    }

    /// Gives a restarted static member a new member ID and fences its previous instance. A stable group does
    /// not rebalance unless the selected protocol changes.
    fn take_over(
        &mut self,
        request: &JoinGroup,
        replaced_id: &str,
        member_id: String,
        context: &JoinContext<'_>,
        out: &mut Outbox,
    ) {
        let Some(mut member) = self.members.remove(replaced_id) else { return };
        member.fail_pending(GroupError::FencedInstanceId, out);
        let was_leader = self.is_leader(replaced_id);
        let leader_before = self.leader.clone().unwrap_or_default();
        member.id.clone_from(&member_id);

        // The member continues the previous instance's session, so it does not count as new.
        member.is_new = false;
        member.join_waiter = Some(context.waiter);
        update(&mut member, request, context.now_ms);

        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), member_id.clone());
        }
        if was_leader {
            self.leader = Some(member_id.clone());
        }
        if self.unsynced.remove(replaced_id) {
            self.unsynced.insert(member_id.clone());
        }
        if self.members.is_empty() {
            self.protocol_type.clone_from(&request.protocol_type);
        }
        self.members.insert(member_id.clone(), member);

        match self.phase {
            Phase::Preparing { .. } => self.try_complete_join(context.now_ms, out),
            Phase::Stable if self.select_protocol() == self.protocol_name => {
                let mut response = self.join_result(&member_id);
                if was_leader && request.supports_skip_assignment {
                    response.skip_assignment = true;
                } else {
                    // Report the old leader ID. Otherwise this member would compute an assignment, which a
                    // stable group ignores.
                    response.leader = leader_before;
                    response.members = Vec::new();
                }

                let change = out.persist(&self.id, Some(state::write(self)), true);
                self.takeovers.push(Takeover { change, member_id, response });
            }
            _ => self.prepare_rebalance(context.config, context.now_ms, out),
        }
    }

    /// Completes a static member's join if the takeover was persisted. Otherwise fails it and rebalances.
    pub(super) fn on_takeover_persisted(
        &mut self,
        takeover: Takeover,
        ok: bool,
        context: &JoinContext<'_>,
        out: &mut Outbox,
    ) {
        let Some(member) = self.members.get_mut(&takeover.member_id) else { return };
        member.reset_deadline(context.now_ms);
        if ok {
            if let Some(waiter) = member.join_waiter.take() {
                out.joined(waiter, takeover.response);
            }
            return;
        }

        member.fail_pending(GroupError::CoordinatorNotAvailable, out);
        self.prepare_rebalance(context.config, context.now_ms, out);
    }
}

fn update(member: &mut Member, request: &JoinGroup, now_ms: u64) {
    let milliseconds = |value: i32| u32::try_from(value).unwrap_or(0);
    member.session_timeout_ms = milliseconds(request.session_timeout_ms);
    member.rebalance_timeout_ms = milliseconds(request.rebalance_timeout_ms).max(REBALANCE_TIMEOUT_MIN_MS);
    member.protocols.clone_from(&request.protocols);
    member.client_id.clone_from(&request.client_id);
    member.client_host.clone_from(&request.client_host);
    member.reset_deadline(now_ms);
}
