//! Batches appended to the write-ahead log. A batch consists of *parts*, each an append by one Raft group.

use raft::eraftpb::{ConfState, Entry, EntryType, HardState};
use serde::{Deserialize, Serialize};

/// A position in a group's log. Two entries with the same position are the same entry. Positions are ordered
/// the way Raft compares logs: by term, then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
}

/// The unit of group commit. A batch is written and synced as one record, so it is atomic across a crash.
#[derive(Debug, Default, Clone)]
pub struct LogBatch {
    /// The parts, in the order in which the replicas produced them.
    pub groups: Vec<GroupAppend>,
}

impl LogBatch {
    /// Returns whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns the highest ready number in the batch, or 0 if there is none. This is meaningful only if all
    /// parts come from one replica.
    #[must_use]
    pub fn ready_number(&self) -> u64 {
        self.groups.iter().map(|part| part.ready_number).max().unwrap_or(0)
    }

    /// Returns the total payload size of the entries.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        self.groups.iter().map(GroupAppend::data_bytes).sum()
    }
}

/// State that one replica needs to make durable, produced by `Replica::poll`.
///
/// The server adds it to a batch and calls `persisted(ready_number)` once the batch is durable.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct GroupAppend {
    /// The Raft group ID.
    pub group: u32,
    /// The number to pass to `Replica::persisted`, or 0 if no acknowledgment is needed.
    pub ready_number: u64,
    pub(crate) start: Option<LogStart>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: Option<HardState>,
}

impl GroupAppend {
    /// Returns the total payload size of the entries.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// Returns the new start of the group's log, if this part sets one.
    #[must_use]
    pub fn start(&self) -> Option<&LogStart> {
        self.start.as_ref()
    }

    /// Returns the indexes of the first and last entries.
    #[must_use]
    pub fn span(&self) -> Option<(u64, u64)> {
        Some((self.entries.first()?.index, self.entries.last()?.index))
    }

    /// Returns the index and payload of each data entry, skipping Raft no-ops and membership changes.
    pub fn blocks(&self) -> impl Iterator<Item = (u64, &bytes::Bytes)> {
        let is_block = |entry: &&Entry| entry.entry_type == EntryType::EntryNormal && !entry.data.is_empty();
        self.entries.iter().filter(is_block).map(|entry| (entry.index, &entry.data))
    }

    /// Returns a part with only the entries strictly between the two indexes, or `None` if there are none.
    /// Membership changes become no-ops, because a restore creates a standalone node.
    #[must_use]
    pub fn between(&self, after: u64, before: u64) -> Option<Self> {
        let plain = |entry: &Entry| match entry.entry_type {
            EntryType::EntryNormal => entry.clone(),
            _ => Entry { index: entry.index, term: entry.term, ..Entry::default() },
        };
        let entries: Vec<Entry> = self
            .entries
            .iter()
            .filter(|entry| after < entry.index && entry.index < before)
            .map(plain)
            .collect();

        (!entries.is_empty()).then(|| Self { group: self.group, entries, ..Self::default() })
    }

    /// Removes the entries after `index`.
    pub fn truncate_after(&mut self, index: u64) {
        self.entries.retain(|entry| entry.index <= index);
    }

    /// Adapts the part so that it can follow another member's log, which ends at `index`.
    pub fn continue_after(&mut self, index: u64) {
        self.entries.retain(|entry| entry.index > index);
        self.start.take_if(|start| start.index <= index);

        // The other log may not have reached the term of these entries.
        if let Some(last) = self.entries.last() {
            self.hard_state.get_or_insert_with(|| HardState { term: last.term, ..HardState::default() });
        }
    }

    /// Returns whether the part contains a hard state (term and vote).
    #[must_use]
    pub fn has_vote(&self) -> bool {
        self.hard_state.is_some()
    }

    /// Returns a part that resets the group's log to `start`. It preserves this part's term and vote, so that
    /// the member cannot vote twice in a term.
    #[must_use]
    pub fn reset_keeping_vote(&self, start: LogStart) -> Self {
        let commit = start.index;
        let hard_state = self.hard_state.clone().map(|state| HardState { commit, ..state });
        Self {
            group: self.group,
            start: Some(LogStart { reset: true, ..start }),
            hard_state,
            ..Self::default()
        }
    }

    /// Creates a part that discards the group's log and restarts it at the index and term of `start`.
    #[must_use]
    pub fn reset(group: u32, start: LogStart) -> Self {
        let hard_state = HardState { term: start.term, ..HardState::default() };
        Self { group, hard_state: Some(hard_state), ..Self::default() }.reset_keeping_vote(start)
    }

    /// Creates a part with data entries, for tools and tests that write a log without a replica.
    #[must_use]
    pub fn from_blocks(group: u32, term: u64, first_index: u64, blocks: Vec<bytes::Bytes>) -> Self {
        let entries = (first_index..)
            .zip(blocks)
            .map(|(index, data)| Entry { index, term, data, ..Entry::default() })
            .collect();
        Self { group, entries, ..Self::default() }
    }

    /// Sets the position after which the group's log starts.
    #[must_use]
    pub fn with_start(mut self, start: LogStart) -> Self {
        self.start = Some(start);
        self
    }
}

/// The position after which a group's log starts.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LogStart {
    /// Whether all existing entries are discarded, as for a new group or an installed snapshot. Otherwise,
    /// entries after `index` are retained.
    pub reset: bool,
    /// Index of the entry that precedes the first one in the log.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Members of the group as of that entry.
    pub members: Membership,
}

/// The members of a Raft group.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Membership {
    /// Members that vote.
    pub voters: Vec<u64>,
    /// Voters of the old configuration during joint consensus, otherwise empty.
    pub voters_outgoing: Vec<u64>,
    /// Members that receive the log but do not vote.
    pub learners: Vec<u64>,
    /// Voters that become learners when joint consensus ends.
    pub learners_next: Vec<u64>,
    /// Whether the group leaves joint consensus automatically.
    pub auto_leave: bool,
}

impl Membership {
    /// Creates a membership with the given voters and no learners.
    #[must_use]
    pub fn from_voters(voters: &[u64]) -> Self {
        Self { voters: voters.to_vec(), ..Self::default() }
    }

    /// Returns whether `member` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, member: u64) -> bool {
        [&self.voters, &self.voters_outgoing, &self.learners, &self.learners_next]
            .iter()
            .any(|set| set.contains(&member))
    }

    /// Returns whether `member` votes in the current or outgoing configuration.
    #[must_use]
    pub fn has_voter(&self, member: u64) -> bool {
        self.voters.contains(&member) || self.voters_outgoing.contains(&member)
    }

    /// Returns all member IDs, sorted.
    #[must_use]
    pub fn all(&self) -> Vec<u64> {
        // `learners_next` is a subset of `voters_outgoing`.
        let mut all = [&self.voters[..], &self.voters_outgoing, &self.learners].concat();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns whether the group has exactly one member.
    #[must_use]
    pub fn is_single_member(&self) -> bool {
        self.voters.len() == 1
            && [&self.voters_outgoing, &self.learners, &self.learners_next].iter().all(|set| set.is_empty())
    }

    pub(crate) fn to_conf_state(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners: self.learners.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }

    pub(crate) fn from_conf_state(state: &ConfState) -> Self {
        let sorted = |members: &[u64]| {
            let mut members = members.to_vec();
            members.sort_unstable(); // raft-rs stores them in hash sets
            members
        };

        Self {
            voters: sorted(&state.voters),
            voters_outgoing: sorted(&state.voters_outgoing),
            learners: sorted(&state.learners),
            learners_next: sorted(&state.learners_next),
            auto_leave: state.auto_leave,
        }
    }
}
