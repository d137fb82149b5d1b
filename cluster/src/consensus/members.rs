//! Who joins and who leaves, as the leader decides it. A node with an empty log becomes a learner, and a
//! voter once it keeps up. A node that lost its disk has a new member id, so nothing that it promised under
//! the old one is counted on; it takes the place of the silent member with its name.

use thiserror::Error;

use super::{Consensus, MemberView};
use crate::replica::MemberChange;

/// Every member has a copy of everything, so more of them only cost.
const MEMBERS_MAX: usize = 9;

/// The reason a leadership transfer or membership change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// Only the leader can make the change.
    #[error("this node does not lead; please try again")]
    NotLeader,
    /// No member is eligible to take over.
    #[error(
        "only a voter that is alive, has caught up, is not drained and has no trouble with its clock, disk \
         or memory can take over: see `tollgate cluster status`"
    )]
    NoSuccessor,
    /// The leader does not remove itself.
    #[error("that node leads: hand over first, by `tollgate cluster transfer`")]
    IsLeader,
    /// The cluster would lose its quorum.
    #[error("the nodes that are alive would be no majority without it: remove those that are lost first")]
    NoMajority,
    /// No voter would remain.
    #[error("that node is the last voter, and a cluster needs one")]
    LastVoter,
    /// Another membership change is in progress.
    #[error("another change of members is under way; please try again")]
    Busy,
}

/// Whether the cluster of these nodes would go on without that member.
pub fn check_removal<'a>(
    nodes: impl IntoIterator<Item = &'a MemberView>,
    member: u64,
) -> Result<(), MembershipError> {
    let rest = nodes.into_iter().filter(|node| node.role.is_voter() && node.member != member);
    let (alive, silent): (Vec<_>, Vec<_>) = rest.partition(|node| node.is_alive);
    match (alive.len(), silent.len()) {
        (0, 0) => Err(MembershipError::LastVoter),
        (alive, silent) if alive <= silent => Err(MembershipError::NoMajority),
        _ => Ok(()),
    }
}

impl Consensus {
    /// Proposes that a member leaves.
    pub fn remove(&mut self, member: u64) -> Result<(), MembershipError> {
        self.tenure().ok_or(MembershipError::NotLeader)?;
        if member == self.replica.member() {
            return Err(MembershipError::IsLeader);
        }
        check_removal(&self.view().members, member)?;
        self.replica
            .propose_members(&[MemberChange::Remove(member)])
            .map(drop)
            .map_err(|_| MembershipError::Busy)
    }

    pub(super) fn change_members(&mut self) {
        if self.tenure().is_none() || !self.replica.members().voters_outgoing.is_empty() {
            return;
        }
        if let Some(changes) = self.promotion().or_else(|| self.admission()) {
            // While another change is under way, the next beat tries again.
            let _ = self.replica.propose_members(&changes);
        }
    }

    fn promotion(&self) -> Option<Vec<MemberChange>> {
        let learner = self.replica.peers().into_iter().find(|peer| {
            self.replica.members().learners.contains(&peer.member)
                && peer.matched >= self.commits.oldest().max(1)
                && self.may_have_its_name(peer.member)
        })?;
        let replaced = self.namesakes(learner.member).map(MemberChange::Remove);
        Some(replaced.chain([MemberChange::AddVoter(learner.member)]).collect())
    }

    fn admission(&self) -> Option<Vec<MemberChange>> {
        let members = self.replica.members();
        let (&new, _) = self.peers.iter().find(|&(&member, peer)| {
            peer.beat.committed_index == 0 && !members.contains(member) && self.may_have_its_name(member)
        })?;
        // It lost its disk again before it had caught up.
        if let Some(former) = self.namesakes(new).find(|former| members.learners.contains(former)) {
            return Some(vec![MemberChange::Remove(former)]);
        }
        let has_room = members.all().len() - self.namesakes(new).count() < MEMBERS_MAX;
        has_room.then(|| vec![MemberChange::AddLearner(new)])
    }

    /// Whether a node is alive, and no other one with its name is.
    fn may_have_its_name(&self, member: u64) -> bool {
        self.is_alive(member) && !self.namesakes(member).any(|other| self.is_alive(other))
    }

    fn namesakes(&self, member: u64) -> impl Iterator<Item = u64> {
        let name = self.name_of(member);
        let all = self.replica.members().all().into_iter();
        all.filter(move |&other| other != member && self.name_of(other) == name)
    }
}
