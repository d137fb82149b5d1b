//! Cluster status from the perspective of one member.

use serde::{Deserialize, Serialize};

use super::{Consensus, Ineligibility};

/// The status of the cluster at a point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// The current Raft term.
    pub term: u64,
    /// The index of the last entry that is durable on this node.
    pub durable_index: u64,
    /// The last index at which this node's digest matched that of a quorum, or 0 before the first comparison.
    pub compared_index: u64,
    /// This node, followed by all other members and any live non-members.
    pub members: Vec<MemberView>,
}

/// The status of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MemberView {
    /// The member ID.
    pub member: u64,
    /// The node name shown to operators.
    pub name: String,
    /// The node's role in the cluster.
    pub role: Role,
    /// Whether the node has sent a heartbeat recently.
    pub is_alive: bool,
    /// Whether the node is a voter and lags the leader by at most a few heartbeats.
    pub is_caught_up: bool,
    /// Whether the node is fetching snapshots.
    pub is_receiving: bool,
    /// The node's commit index.
    pub committed_index: u64,
    /// The reason the node should not be the leader, if any.
    pub impediment: Option<Ineligibility>,
    /// Warnings for operators.
    pub warnings: Vec<String>,
    /// The node's wall clock minus the local one.
    pub clock_offset_ms: i64,
}

/// A node's role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = ClusterRole)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The voter that executes all calls.
    Leader,
    /// A voting replica. While there is no leader, an unknown node with a higher commit index is also assumed
    /// to be a follower.
    Follower,
    /// A non-voting member that is catching up.
    Learner,
    /// A node that is requesting to join.
    Applicant,
    /// A node that was removed from the cluster.
    Outsider,
}

impl Role {
    /// Returns whether a node with this role votes.
    #[must_use]
    pub fn is_voter(self) -> bool {
        matches!(self, Role::Leader | Role::Follower)
    }

    /// Returns whether a node with this role replicates the log.
    #[must_use]
    pub fn is_member(self) -> bool {
        self.is_voter() || self == Role::Learner
    }
}

impl Consensus {
    /// Returns the current cluster status as seen from this node.
    #[must_use]
    pub fn view(&self) -> ClusterView {
        let local_member = self.replica.member();
        let mut others = self.replica.members().all();
        others.extend(self.peers.keys().filter(|&&member| self.is_alive(member)));
        others.sort_unstable();
        others.dedup();
        others.retain(|&member| member != local_member);

        ClusterView {
            term: self.replica.term(),
            durable_index: self.replica.durable_index(),
            compared_index: self.digests.confirmed_index,
            members: [local_member].into_iter().chain(others).map(|member| self.view_of(member)).collect(),
        }
    }

    fn view_of(&self, member: u64) -> MemberView {
        let peer = self.peers.get(&member).cloned().unwrap_or_default();
        let heartbeat = if member == self.replica.member() { self.heartbeat() } else { peer.heartbeat };
        let role = self.role_of(member, heartbeat.committed_index);
        let is_alive = self.is_alive(member);
        let is_caught_up = match role {
            Role::Leader => true,
            Role::Follower => {
                is_alive && !heartbeat.is_applying && self.has_caught_up(member, heartbeat.committed_index)
            }
            Role::Learner | Role::Applicant | Role::Outsider => false,
        };

        MemberView {
            member,
            name: self.name_of(member),
            role,
            is_alive,
            is_caught_up,
            is_receiving: heartbeat.is_receiving,
            committed_index: heartbeat.committed_index,
            impediment: heartbeat.reported_ineligibility(),
            warnings: heartbeat.warnings,
            clock_offset_ms: peer.clock_offset_us / 1000,
        }
    }

    /// Returns whether this node's log lags the leader's commit index by more than a few heartbeats.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.has_caught_up(self.replica.member(), self.replica.last_index())
    }

    fn has_caught_up(&self, member: u64, committed_index: u64) -> bool {
        match self.leader().and_then(|leader| self.peers.get(&leader)) {
            Some(leader) => committed_index >= leader.commits.oldest(),
            // This node is the leader or knows of none, so only Raft's replication progress is available.
            None => {
                let mut followers = self.replica.peers().into_iter();
                followers.any(|peer| peer.member == member && peer.matched >= self.commits.oldest())
            }
        }
    }

    fn role_of(&self, member: u64, committed_index: u64) -> Role {
        if self.leader() == Some(member) {
            return Role::Leader;
        }

        let members = self.replica.members();
        // A removed member receives no more entries, so it learns of its removal only from the leader's
        // heartbeats.
        let live_peers = self.peers.values().filter(|peer| peer.is_alive(self.ticks));
        let listed = live_peers.map(|peer| &peer.heartbeat.members).find(|listed| !listed.is_empty());
        let is_member = listed.map_or(members.contains(member), |listed| listed.contains(&member));

        if is_member {
            if members.has_voter(member) { Role::Follower } else { Role::Learner }
        } else if committed_index == 0 {
            Role::Applicant
        } else if self.leader().is_none() && committed_index > self.replica.committed_index() {
            // The node is ahead of the local log, which may lack the entry that added it. It could hold the
            // last copy of the data, so it must not be reported as removed.
            Role::Follower
        } else {
            Role::Outsider
        }
    }
}
