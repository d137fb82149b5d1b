//! The Raft operations that protocol-aware recovery needs. The policy is in `consensus/recovery.rs`.

use raft::eraftpb::{Message, MessageType};

use super::{Position, RaftMessage, Replica};

impl Replica {
    /// Returns the position of the last entry, committed or not.
    pub(crate) fn last_position(&self) -> Position {
        Position { term: self.node.raft.raft_log.last_term(), index: self.last_index() }
    }

    /// Returns the term on disk, or `None` while a new term or vote is being written.
    pub(crate) fn durable_term(&self) -> Option<u64> {
        self.vote_unpersisted.is_none().then_some(self.logged_vote.0)
    }

    /// Returns the last term in which this process committed an entry as the leader, or 0.
    pub(crate) fn led_term(&self) -> u64 {
        self.led_and_applied_term
    }

    /// Moves to `term` as a follower, unless this member has reached it already.
    pub(crate) fn advance_term(&mut self, term: u64) {
        if term > self.term() {
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.after_step();
        }
    }

    /// Returns the last position of the candidate that this member would help to elect by handling
    /// `message`. The candidate may be this member itself.
    pub(crate) fn supported_candidate(&self, RaftMessage(message): &RaftMessage) -> Option<Position> {
        match message.msg_type {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
                Some(Position { term: message.log_term, index: message.index })
            }
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse => {
                (!message.reject).then(|| self.last_position())
            }
            _ => None,
        }
    }

    /// If `message` is from the leader of an earlier term, returns a request for that leader to start a new
    /// election immediately. The standard Raft reply would only make the leader step down, leaving the
    /// cluster without a leader for an election timeout.
    pub(crate) fn reelection_request(&self, RaftMessage(message): &RaftMessage) -> Option<RaftMessage> {
        let is_from_leader = matches!(message.msg_type, MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if !is_from_leader || message.term >= self.term() || self.leader().is_some() {
            return None;
        }

        Some(RaftMessage(Message {
            msg_type: MessageType::MsgTimeoutNow,
            from: self.member,
            to: message.from,
            term: self.term(),
            ..Message::default()
        }))
    }
}
