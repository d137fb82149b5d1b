//! What is appended to the node log: one batch of any number of groups.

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

/// One batch of the node: becomes one record, one write, one sync; whole or absent after a crash.
#[derive(Debug, Default, Clone)]
pub struct LogBatch {
    /// Parts of the groups, in the order their replicas produced them.
    pub groups: Vec<GroupAppend>,
}

impl LogBatch {
    /// Whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// What its replica is answered with, if all parts are of one: the last part may wait for no answer.
    #[must_use]
    pub fn ready_number(&self) -> u64 {
        self.groups.iter().map(|part| part.ready_number).max().unwrap_or(0)
    }

    /// Bytes of entries' data, to bound a batch by.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        self.groups.iter().map(GroupAppend::data_bytes).sum()
    }
}

/// What one replica wants durable. Made by `Replica::poll`; opaque to the server, which only merges it into a
/// batch and, once the batch is durable, answers the replica with `persisted(ready_number)`.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct GroupAppend {
    /// The raft group.
    pub group: u32,
    /// What to answer the replica with; 0 when it waits for no answer.
    pub ready_number: u64,
    pub(crate) start: Option<LogStart>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: Option<HardState>,
}

impl GroupAppend {
    /// Bytes of the entries' data.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// Where it says that the group's log begins.
    #[must_use]
    pub fn start(&self) -> Option<&LogStart> {
        self.start.as_ref()
    }

    /// First and last index of its entries.
    #[must_use]
    pub fn span(&self) -> Option<(u64, u64)> {
        Some((self.entries.first()?.index, self.entries.last()?.index))
    }

    /// Index and data of its blocks: of entries that are neither raft's own nor changes of members.
    pub fn blocks(&self) -> impl Iterator<Item = (u64, &bytes::Bytes)> {
        let is_block = |entry: &&Entry| entry.entry_type == EntryType::EntryNormal && !entry.data.is_empty();
        self.entries.iter().filter(is_block).map(|entry| (entry.index, &entry.data))
    }

    /// Its entries between two indexes, if there are any, and nothing else. Changes of members become empty
    /// entries, for what is restored from them is a node alone.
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

    /// Whether it says how the member voted.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        self.hard_state.is_some()
    }

    /// The first part of a group's log that is to begin at `start`, with the vote that this part has: a
    /// member must not forget in which terms it voted.
    #[must_use]
    pub fn beginning(&self, start: LogStart) -> Self {
        let commit = start.index;
        let hard_state = self.hard_state.clone().map(|state| HardState { commit, ..state });
        Self {
            group: self.group,
            start: Some(LogStart { reset: true, ..start }),
            hard_state,
            ..Self::default()
        }
    }

    /// A part that voids what the log has of a group, and has it begin at `start`, in that term.
    #[must_use]
    pub fn anew(group: u32, start: LogStart) -> Self {
        let hard_state = HardState { term: start.term, ..HardState::default() };
        Self { group, hard_state: Some(hard_state), ..Self::default() }.beginning(start)
    }

    /// A part with plain entries, for tools and tests that write a log without a replica.
    #[must_use]
    pub fn of_blocks(group: u32, term: u64, first_index: u64, blocks: Vec<bytes::Bytes>) -> Self {
        let entries = (first_index..)
            .zip(blocks)
            .map(|(index, data)| Entry { index, term, data, ..Entry::default() })
            .collect();
        Self { group, entries, ..Self::default() }
    }

    /// Adds "this group's log starts after (index, term)" to the part.
    #[must_use]
    pub fn with_start(mut self, start: LogStart) -> Self {
        self.start = Some(start);
        self
    }
}

/// A group's log begins after this position.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LogStart {
    /// Entries known so far are void: a new group, or a snapshot was installed. Otherwise entries behind
    /// `index` stay.
    pub reset: bool,
    /// Index of the last entry that is not in the log.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Members of the group as of that entry.
    pub members: Membership,
}

/// Who belongs to a group. Plain unless a membership change is half done (`voters_outgoing` not empty).
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Membership {
    /// Members that vote.
    pub voters: Vec<u64>,
    /// Members that voted before a change that is not finished.
    pub voters_outgoing: Vec<u64>,
    /// Members that receive the log but do not vote.
    pub learners: Vec<u64>,
    /// Voters that become learners when the change is finished.
    pub learners_next: Vec<u64>,
    /// Whether the group finishes the change by itself.
    pub auto_leave: bool,
}

impl Membership {
    /// A group of these voters and no learners.
    #[must_use]
    pub fn of_voters(voters: &[u64]) -> Self {
        Self { voters: voters.to_vec(), ..Self::default() }
    }

    /// Whether `member` receives this group's log.
    #[must_use]
    pub fn contains(&self, member: u64) -> bool {
        [&self.voters, &self.voters_outgoing, &self.learners, &self.learners_next]
            .iter()
            .any(|set| set.contains(&member))
    }

    /// Whether `member` has a vote.
    #[must_use]
    pub fn has_voter(&self, member: u64) -> bool {
        self.voters.contains(&member) || self.voters_outgoing.contains(&member)
    }

    /// Every member, in order.
    #[must_use]
    pub fn all(&self) -> Vec<u64> {
        let mut all = [&self.voters[..], &self.voters_outgoing, &self.learners].concat();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether the group has a single member: whatever it holds, it wrote itself.
    #[must_use]
    pub fn is_of_one(&self) -> bool {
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
            members.sort_unstable(); // raft keeps them in hash sets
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
