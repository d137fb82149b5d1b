//! Settings of one group's replica.

use raft::{Config, ReadOnlyOption};

/// The index after which a founding member's log starts.
///
/// It is above 0 so that a member that joins later, at index 0, always receives a snapshot. The log alone
/// does not contain the group's initial state.
pub const FOUNDING_INDEX: u64 = 1;
/// Term of [`FOUNDING_INDEX`].
pub const FOUNDING_TERM: u64 = 1;

/// Settings of one group's replica. Durations are in ticks, whose length the caller chooses.
#[derive(Debug, Clone)]
pub struct GroupConfig {
    /// The Raft group ID.
    pub group: u32,
    /// This member's ID. It must be nonzero and must never be reused after data loss.
    pub member: u64,
    /// The initial voters, identical on all founding members. Empty for a member that joins later. Ignored if
    /// the log already contains the group.
    pub voters: Vec<u64>,
    /// The initial learners.
    pub learners: Vec<u64>,
    /// Ticks without a leader after which an election starts, drawn from `election_tick..2 * election_tick`.
    pub election_tick: usize,
    /// Ticks between heartbeats.
    pub heartbeat_tick: usize,
    /// Election priority. A voter rejects a candidate whose priority is lower than its own, unless the
    /// candidate has the longer log.
    pub priority: i64,
    /// Maximum size of uncommitted proposals. Above it, `propose` returns `ProposeError::Busy`.
    pub uncommitted_bytes_max: u64,
    /// Maximum size of the entries in one message.
    pub message_bytes_max: u64,
    /// Maximum number of messages in flight to one peer.
    pub messages_in_flight_max: usize,
    /// Maximum size of the committed entries delivered by one poll.
    pub committed_bytes_per_poll: u64,
    /// Maximum size of the applied entries cached in memory for followers.
    pub recent_bytes_max: usize,
}

impl GroupConfig {
    /// Returns the default settings for a group whose initial voters are `voters`.
    #[must_use]
    pub fn new(group: u32, member: u64, voters: Vec<u64>) -> Self {
        Self {
            group,
            member,
            voters,
            learners: Vec::new(),
            election_tick: 10,
            heartbeat_tick: 2,
            priority: 0,
            uncommitted_bytes_max: 64 << 20,
            message_bytes_max: 1 << 20,
            messages_in_flight_max: 256,
            committed_bytes_per_poll: 4 << 20,
            recent_bytes_max: 16 << 20,
        }
    }

    /// Converts the settings for raft-rs. `applied` is the index of the state machine's snapshot.
    pub(super) fn to_raft(&self, applied: u64) -> Config {
        Config {
            id: self.member,
            applied,
            election_tick: self.election_tick,
            heartbeat_tick: self.heartbeat_tick,
            priority: self.priority,
            // An isolated leader steps down (check quorum), and a member that reconnects does not disrupt the
            // others (pre-vote).
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: self.message_bytes_max,
            max_inflight_msgs: self.messages_in_flight_max,
            max_uncommitted_size: self.uncommitted_bytes_max,
            max_committed_size_per_ready: self.committed_bytes_per_poll,
            read_only_option: ReadOnlyOption::Safe,
            batch_append: false, // commands are batched into blocks already
            // The next append or heartbeat carries the commit index. This halves the messages for a single
            // entry.
            skip_bcast_commit: true,
            ..Config::default()
        }
    }
}
