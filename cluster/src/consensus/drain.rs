//! The check that a quorum remains when a node is drained.
//!
//! A node announces its request in its heartbeats, and the other nodes acknowledge it in theirs. It counts on
//! a voter only if one heartbeat shows both that the voter has seen the request and that it is not leaving
//! itself. Of several concurrent requests, the last one can therefore count on none of the other requesters,
//! so they cannot all pass unless a quorum remains without them. A voter that has just failed is not counted
//! either, although it is considered alive for one more election timeout.

use super::{Consensus, Heartbeat, MembershipError};

#[derive(Default)]
pub(super) struct DrainState {
    pub(super) is_drained: bool,
    /// The number of the open request, if there is one.
    pub(super) request: Option<i64>,
    last_request: i64,
}

impl Consensus {
    /// Asks the other nodes to acknowledge that this node is about to be drained. Call
    /// [`check_drain`](Self::check_drain) until it succeeds, and then, or on giving up, end the request.
    pub fn request_drain(&mut self) {
        // The clock keeps the numbers unique across restarts, so that no old acknowledgment counts.
        self.drain.last_request = self.now.wall_us.max(self.drain.last_request + 1);
        self.drain.request = Some(self.drain.last_request);
        self.send_heartbeat();
    }

    /// Checks that the voters that have acknowledged the open request form a quorum without this node.
    ///
    /// # Errors
    ///
    /// Fails if too few of them are caught up, unimpeded and not about to be drained.
    pub fn check_drain(&self) -> Result<(), MembershipError> {
        let request = self.drain.request.map(|number| (self.replica.member(), number));
        let has_agreed = |heartbeat: &Heartbeat| {
            let seen = heartbeat.seen_drain_requests.as_ref();
            heartbeat.drain_request.is_none()
                && request.is_some_and(|request| seen.is_none_or(|seen| seen.contains(&request)))
        };

        let members = self.view().members;
        let voters = members.iter().filter(|node| node.role.is_voter()).count();
        let staying = members[1..]
            .iter()
            .filter(|node| node.is_caught_up && node.impediment.is_none())
            .filter(|node| self.peers.get(&node.member).is_some_and(|peer| has_agreed(&peer.heartbeat)));

        if staying.count() > voters / 2 { Ok(()) } else { Err(MembershipError::NeededForQuorum) }
    }

    /// Ends the open request. If it was granted, call [`drain`](Self::drain) first.
    pub fn end_drain_request(&mut self) {
        self.drain.request = None;
        self.send_heartbeat();
    }

    /// Marks this node as drained, without any check. It then leads only if no other node can.
    pub fn drain(&mut self) {
        self.drain.is_drained = true;
        self.send_heartbeat();
    }

    /// Returns the member ID and number of each open request of another node.
    pub(super) fn seen_drain_requests(&self) -> Vec<(u64, i64)> {
        let peers = self.peers.iter();
        peers.filter_map(|(&member, peer)| Some((member, peer.heartbeat.drain_request?))).collect()
    }
}
