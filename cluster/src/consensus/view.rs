//! The cluster as one member sees it, in plain values.

use serde::{Deserialize, Serialize};

use super::{Consensus, Ineligibility};

/// The cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// Raft's term.
    pub term: u64,
    /// The last entry that is durable on this node.
    pub durable_index: u64,
    /// The last position at which a majority had the same rows as this node; 0 before the first comparison.
    pub compared_index: u64,
    /// This node, then every member and every other node that is heard.
    pub members: Vec<MemberView>,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// Its member id.
    pub member: u64,
    /// What operators call it.
    pub name: String,
    /// What it is to the cluster.
    pub role: Role,
    /// It was heard of lately.
    pub is_alive: bool,
    /// It is a voter, and is at most a few beats behind the leader.
    pub is_caught_up: bool,
    /// It is fetching snapshots.
    pub is_receiving: bool,
    /// The last entry that it knows to be committed.
    pub committed_index: u64,
    /// Why it should not lead.
    pub impediment: Option<Ineligibility>,
    /// What its operators should know.
    pub warnings: Vec<String>,
    /// How far its clock is ahead of this node's.
    pub clock_offset_ms: i64,
}

/// What a node is to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It runs all calls.
    Leader,
    /// It has a copy and a vote. Without a leader, a node that knows more of the log is taken for one.
    Follower,
    /// It is getting a copy.
    Learner,
    /// It asks to join.
    Applicant,
    /// It was removed.
    Outsider,
}

impl Role {
    /// Whether it has a vote.
    #[must_use]
    pub fn is_voter(self) -> bool {
        matches!(self, Role::Leader | Role::Follower)
    }

    /// Whether it gets the log.
    #[must_use]
    pub fn is_member(self) -> bool {
        self.is_voter() || self == Role::Learner
    }
}

impl Consensus {
    /// The cluster as this node sees it now.
    #[must_use]
    pub fn view(&self) -> ClusterView {
        let own = self.replica.member();
        let mut others = self.replica.members().all();
        others.extend(self.peers.keys().filter(|&&member| self.is_alive(member)));
        others.sort_unstable();
        others.dedup();
        others.retain(|&member| member != own);
        ClusterView {
            term: self.replica.term(),
            durable_index: self.replica.durable_index(),
            compared_index: self.digests.confirmed_index,
            members: [own].into_iter().chain(others).map(|member| self.view_of(member)).collect(),
        }
    }

    fn view_of(&self, member: u64) -> MemberView {
        let peer = self.peers.get(&member).cloned().unwrap_or_default();
        let beat = if member == self.replica.member() { self.beat() } else { peer.beat };
        let role = self.role_of(member, beat.committed_index);
        let is_alive = self.is_alive(member);
        let is_caught_up = match role {
            Role::Leader => true,
            Role::Follower => is_alive && !beat.is_applying && self.is_level(member, beat.committed_index),
            Role::Learner | Role::Applicant | Role::Outsider => false,
        };
        MemberView {
            member,
            name: self.name_of(member),
            role,
            is_alive,
            is_caught_up,
            is_receiving: beat.is_receiving,
            committed_index: beat.committed_index,
            impediment: beat.reported_impediment(),
            warnings: beat.warnings,
            clock_offset_ms: peer.clock_offset_us / 1000,
        }
    }

    /// Whether the leader commits without this node, which is more than a few beats behind.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.is_level(self.replica.member(), self.replica.last_index())
    }

    fn is_level(&self, member: u64, committed_index: u64) -> bool {
        match self.leader().and_then(|leader| self.peers.get(&leader)) {
            Some(leader) => committed_index >= leader.commits.oldest(),
            None => {
                let mut followers = self.replica.peers().into_iter();
                followers.any(|peer| peer.member == member && peer.matched >= self.commits.oldest())
            }
        }
    }

    fn role_of(&self, member: u64, committed_index: u64) -> Role {
        let members = self.replica.members();
        // A member that was removed is sent no entries, so only the leader's beats can tell it.
        let heard = self.peers.values().filter(|peer| peer.is_alive(self.ticks));
        let listed = heard.map(|peer| &peer.beat.members).find(|listed| !listed.is_empty());
        match listed.map_or(members.contains(member), |listed| listed.contains(&member)) {
            _ if self.leader() == Some(member) => Role::Leader,
            true if members.has_voter(member) => Role::Follower,
            true => Role::Learner,
            false if committed_index == 0 => Role::Applicant,
            // It knows more than this node, whose log may lack its admission. It may have the last copy, so
            // nobody must be told that it was removed.
            false if self.leader().is_none() && committed_index > self.replica.committed_index() => {
                Role::Follower
            }
            false => Role::Outsider,
        }
    }
}
