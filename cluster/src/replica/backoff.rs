//! Exponential backoff of the election timeout, so that elections finish on slow disks and networks.
//!
//! The raft crate's timeout is fixed at startup, so the backoff slows down its election timer instead.

use raft::StateRole;

use super::Replica;

/// The timeout grows to at most 16 times its configured value.
const DOUBLINGS_MAX: u32 = 4;

#[derive(Default)]
pub(super) struct ElectionBackoff {
    term: u64,
    /// Terms seen since this member last had a working leader.
    elections: u32,
    ticks: u64,
}

impl Replica {
    /// Cancels the effect of the next tick on the election timer if the backoff requires it.
    pub(super) fn back_off_election_timer(&mut self) {
        let raft = &mut self.node.raft;
        let backoff = &mut self.backoff;
        let is_new_term = backoff.term != raft.term;
        backoff.term = raft.term;

        // Winning is not enough: on a slow disk, a leader can lose its term before it commits anything.
        let has_working_leader = match raft.state {
            StateRole::Leader => raft.commit_to_current_term(),
            _ => raft.leader_id != raft::INVALID_ID,
        };
        if has_working_leader {
            backoff.elections = 0;
            return;
        }

        if is_new_term {
            backoff.elections = backoff.elections.saturating_add(1);
        }
        backoff.ticks += 1;

        // Pre-votes do not back off. Repeating one does not abort an election in progress, and frequent
        // attempts quickly detect that a network partition has healed.
        let factor: u64 = match raft.state {
            StateRole::PreCandidate => 1,
            _ => 1 << backoff.elections.saturating_sub(1).min(DOUBLINGS_MAX),
        };

        // No request or vote is sent before it is durable, so there is nothing to time out yet.
        if self.vote_unpersisted.is_some() || !backoff.ticks.is_multiple_of(factor) {
            raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
        }
    }
}
