//! Protocol-aware recovery (Alagappan et al., FAST 2018) of a member whose log tail was truncated.
//!
//! The member may have acknowledged the lost entries, so it votes as if it still had them: it supports no
//! candidate, including itself, whose log ends before its *vote floor*. The log stores the floor until
//! replication has passed it. A power cut can leave every member with a floor that no log reaches, so the
//! floor is lowered when the other voters prove that no better log exists.

use super::{Consensus, Frame, Heartbeat, LogStatus};
use crate::planted_bug::PlantedBug;
use crate::replica::{Position, RaftMessage};

const WARNING: &str = "the end of this node's log was torn or corrupt and may have held acknowledged \
    entries. Until it has caught up, it votes only for a node known to have them. If no leader is elected, \
    start all other nodes. Replace a permanently lost node by starting one with the same name and an empty \
    data directory";

impl Consensus {
    /// Returns whether this member may still lack entries that it acknowledged before it restarted.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.vote_floor.is_some()
    }

    pub(super) fn log_status(&self) -> Option<LogStatus> {
        Some(LogStatus {
            term: self.replica.durable_term()?,
            last: self.replica.last_position(),
            led_term: self.replica.led_term(),
            is_recovering: self.is_recovering(),
        })
    }

    /// Adopts the term of a recovering member if there is no leader. The recovering member trusts this node's
    /// log status only if this node's term is later than the term of the lost entries.
    pub(super) fn assist_recovery(&mut self, heartbeat: &Heartbeat) {
        if let Some(log) = heartbeat.log
            && log.is_recovering
            && self.replica.leader().is_none()
        {
            self.replica.advance_term(log.term);
        }
    }

    /// Returns whether a message must be withheld from Raft because this member is recovering.
    pub(super) fn intercept_for_recovery(&mut self, message: &RaftMessage) -> bool {
        let Some(floor) = self.vote_floor else { return false };
        // A leader never resends entries that were acknowledged in its current term, so ask it to start a new
        // term.
        if let Some(request) = self.replica.reelection_request(message) {
            self.frames.push((request.to(), Frame::Raft(request)));
            return true;
        }

        let Some(candidate) = self.replica.supported_candidate(message) else { return false };
        candidate < floor
            && self.best_surviving_log(floor.term).is_none_or(|best| candidate < best)
            && !PlantedBug::VoteAfterTruncation.is_planted()
    }

    /// Returns an upper bound on the surviving entries committed in `term` or earlier. Returns `None` if a
    /// voter that could hold a later entry has not reported yet.
    fn best_surviving_log(&self, term: u64) -> Option<Position> {
        let members = self.replica.members();
        // A member that is still in `term` could accept more of its entries, so its report is not final.
        let report = |member: u64| self.peers.get(&member)?.heartbeat.log.filter(|log| log.term > term);

        let mut others = members.all();
        others.retain(|&member| {
            member != self.replica.member() && members.has_voter(member) && !self.has_lost_disk(member)
        });

        // The leader of that term has everything that it committed, unless it has restarted since.
        if let Some(log) = others.iter().filter_map(|&member| report(member)).find(|log| log.led_term >= term)
        {
            return Some(log.last);
        }

        // A member that lost its first snapshot does not know the voters.
        if members.voters.is_empty() {
            return None;
        }

        let mut best = self.replica.last_position();
        for member in others {
            best = best.max(report(member)?.last);
        }
        Some(best)
    }

    /// Returns whether an unreachable member's node has restarted under a new member ID.
    fn has_lost_disk(&self, member: u64) -> bool {
        let mut nodes = self.peers.keys().copied().chain([self.replica.member()]);
        !self.is_alive(member)
            && nodes.any(|other| self.is_alive(other) && self.name_of(other) == self.name_of(member))
    }

    /// Ends recovery once the log has reached the vote floor, and keeps the operator warning current.
    pub(super) fn update_recovery(&mut self) {
        let Some(floor) = self.vote_floor else { return };
        if self.replica.last_position() >= floor {
            self.vote_floor = None;
            tracing::info!("the truncated log has caught up: this node votes normally again");
        }
        if self.set_warning("log tail", self.vote_floor.map(|_| WARNING)) && self.is_recovering() {
            tracing::warn!("{WARNING}");
        }
    }
}
