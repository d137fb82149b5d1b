//! Membership changes, which are proposed by the leader.
//!
//! A node with an empty log joins as a learner and is promoted to voter once it has caught up. A node that
//! lost its disk gets a new member ID, so its earlier votes and acknowledgments are not relied on. It
//! replaces the unreachable member of the same name.

use thiserror::Error;

use super::{Consensus, Ineligibility, MemberView};
use crate::replica::MemberChange;

/// Maximum cluster size. Every member stores all data, so more members add overhead but no capacity.
const MEMBERS_MAX: usize = 9;

/// The reason a leadership transfer, drain or membership change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// Only the leader can make the change.
    #[error("this node is not the leader; try again")]
    NotLeader,
    /// No member is eligible to take over.
    #[error(
        "no eligible successor: the new leader must be a live, caught-up voter that is not drained and \
         has no clock, disk or memory problem; see `tollgate cluster status`"
    )]
    NoSuccessor,
    /// The leader does not remove itself.
    #[error("cannot remove the leader; run `tollgate cluster transfer` first")]
    IsLeader,
    /// The cluster would lose its quorum.
    #[error(
        "removing this node would leave the cluster without a quorum; remove or restart unreachable and \
         drained nodes first"
    )]
    NoQuorum,
    /// The cluster would lose its quorum if the node stopped after its drain.
    #[error(
        "not drained: the cluster would lose its quorum without this node, because too few others are \
         healthy and not being drained; see `tollgate cluster status`"
    )]
    NeededForQuorum,
    /// No voter would remain.
    #[error("cannot remove the last voter")]
    LastVoter,
    /// Another membership change is in progress.
    #[error("another membership change is in progress; try again")]
    Busy,
}

/// Checks that `member` can be removed safely from a cluster of `nodes`.
///
/// # Errors
///
/// Fails if no voter would remain, or the remaining live voters would not form a quorum. A drained voter
/// counts as unreachable, because it may be stopped at any time.
pub fn check_removal<'a>(
    nodes: impl IntoIterator<Item = &'a MemberView>,
    member: u64,
) -> Result<(), MembershipError> {
    let rest = nodes.into_iter().filter(|node| node.role.is_voter() && node.member != member);
    let (alive, unreachable): (Vec<_>, Vec<_>) =
        rest.partition(|node| node.is_alive && node.impediment != Some(Ineligibility::Drain));
    match (alive.len(), unreachable.len()) {
        (0, 0) => Err(MembershipError::LastVoter),
        (alive, unreachable) if alive <= unreachable => Err(MembershipError::NoQuorum),
        _ => Ok(()),
    }
}

impl Consensus {
    /// Proposes the removal of `member`.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader, `member` is this node, [`check_removal`] fails, or another
    /// membership change is in progress.
    pub fn remove(&mut self, member: u64) -> Result<(), MembershipError> {
        if self.leader_epoch().is_none() {
            return Err(MembershipError::NotLeader);
        }
        if member == self.replica.member() {
            return Err(MembershipError::IsLeader);
        }

        check_removal(&self.view().members, member)?;
        self.replica.propose_members(&[MemberChange::Remove(member)]).map_err(|_| MembershipError::Busy)?;
        Ok(())
    }

    pub(super) fn change_members(&mut self) {
        if self.leader_epoch().is_none() || !self.replica.members().voters_outgoing.is_empty() {
            return;
        }
        if let Some(changes) = self.next_promotion().or_else(|| self.next_admission()) {
            // If another change is in progress, this one is retried at the next heartbeat.
            let _ = self.replica.propose_members(&changes);
        }
    }

    fn next_promotion(&self) -> Option<Vec<MemberChange>> {
        let learner = self.replica.peers().into_iter().find(|peer| {
            self.replica.members().learners.contains(&peer.member)
                && peer.matched >= self.commits.oldest().max(1)
                && self.can_claim_name(peer.member)
        })?;

        // One joint change swaps the two, so that the unreachable member never enlarges the quorum.
        let replaced = self.members_with_same_name(learner.member).map(MemberChange::Remove);
        Some(replaced.chain([MemberChange::AddVoter(learner.member)]).collect())
    }

    fn next_admission(&self) -> Option<Vec<MemberChange>> {
        let members = self.replica.members();
        // A non-member with committed entries was removed, and must not rejoin with its old data.
        let (&new, _) = self.peers.iter().find(|&(&member, peer)| {
            peer.heartbeat.committed_index == 0 && !members.contains(member) && self.can_claim_name(member)
        })?;

        // A learner of the same name means that the node lost its disk again before catching up.
        if let Some(former) =
            self.members_with_same_name(new).find(|former| members.learners.contains(former))
        {
            return Some(vec![MemberChange::Remove(former)]);
        }

        // A replacement is admitted even to a full cluster, because its promotion removes a member.
        let has_capacity = members.all().len() - self.members_with_same_name(new).count() < MEMBERS_MAX;
        has_capacity.then(|| vec![MemberChange::AddLearner(new)])
    }

    /// Returns whether `member` is alive and no other live member has the same name.
    fn can_claim_name(&self, member: u64) -> bool {
        self.is_alive(member) && !self.members_with_same_name(member).any(|other| self.is_alive(other))
    }

    fn members_with_same_name(&self, member: u64) -> impl Iterator<Item = u64> {
        let name = self.name_of(member);
        self.replica
            .members()
            .all()
            .into_iter()
            .filter(move |&other| other != member && self.name_of(other) == name)
    }
}
