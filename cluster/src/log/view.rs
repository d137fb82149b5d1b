//! The Raft `Storage` implementation for one group. Recent entries are cached in memory, and older ones are
//! read from disk.
//!
//! Only the replica modifies the view. The log thread persists the same changes asynchronously.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::batch::{LogStart, Membership};
use super::index::LogIndex;

/// Memory used by a cached entry in addition to its payload.
const ENTRY_OVERHEAD_BYTES: usize = 160;

/// The Raft metadata of a state machine snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// Index of the last entry included in the snapshot.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Members of the group as of that entry.
    pub members: Membership,
}

/// One group's log, exposed as Raft storage.
pub(crate) struct LogView {
    group: u32,
    /// The index after which the log starts.
    start_index: u64,
    start_term: u64,
    last_index: u64,
    /// The first index and the term of each run of entries with the same term.
    terms: VecDeque<(u64, u64)>,
    /// The most recent entries, ending at `last_index`.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    recent_bytes_limit: usize,
    /// Payloads up to this index are memory-mapped and do not count toward `recent_bytes`.
    mapped_through: u64,
    hard_state: HardState,
    /// The membership at the applied index from which the replica starts.
    conf_state: ConfState,
    snapshot: Option<Snapshot>,
    index: Arc<LogIndex>,
    /// The entries of the record most recently read from disk.
    read_back: RefCell<Vec<Entry>>,
    /// The unused part of [`READ_BACK_BYTES_MAX`].
    read_back_budget: Cell<usize>,
}

impl LogView {
    /// Creates a view of a recovered log. `entries` must directly follow `start`.
    pub(crate) fn new(
        group: u32,
        start: &LogStart,
        hard_state: HardState,
        conf_state: ConfState,
        entries: VecDeque<Entry>,
        index: Arc<LogIndex>,
        recent_bytes_limit: usize,
    ) -> Self {
        let mut view = Self {
            group,
            start_index: start.index,
            start_term: start.term,
            last_index: start.index,
            terms: VecDeque::new(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            recent_bytes_limit,
            mapped_through: entries.back().map_or(0, |entry| entry.index),
            hard_state,
            conf_state,
            snapshot: None,
            index,
            read_back: RefCell::new(Vec::new()),
            read_back_budget: Cell::new(READ_BACK_BYTES_MAX),
        };

        view.append(entries);
        view
    }

    /// Appends entries, replacing any existing entries at or after the first new index.
    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut entries = entries.into_iter().peekable();
        let Some(first) = entries.peek() else { return };
        assert!(
            self.start_index < first.index && first.index <= self.last_index + 1,
            "cannot append entry {} to a log with range {}..={}",
            first.index,
            self.start_index + 1,
            self.last_index
        );

        self.truncate(first.index);
        for entry in entries {
            assert_eq!(entry.index, self.last_index + 1, "entries are consecutive");
            if self.terms.back().is_none_or(|&(_, term)| term != entry.term) {
                self.terms.push_back((entry.index, entry.term));
            }

            self.last_index = entry.index;
            self.recent_bytes += self.cost(&entry);
            self.recent.push_back(entry);
        }
    }

    /// Removes the entries at and after `from_index`.
    fn truncate(&mut self, from_index: u64) {
        debug_assert!(from_index > self.start_index, "compacted entries are committed and never replaced");

        if from_index > self.last_index {
            return;
        }

        self.read_back.borrow_mut().clear();
        while let Some(entry) = self.recent.pop_back_if(|entry| entry.index >= from_index) {
            self.recent_bytes -= self.cost(&entry);
        }

        while self.terms.back().is_some_and(|&(first, _)| first >= from_index) {
            self.terms.pop_back();
        }

        self.last_index = from_index - 1;
        // Lower this last: `cost` must return the same for an entry as when it was added.
        self.mapped_through = self.mapped_through.min(self.last_index);
    }

    /// Evicts cached entries while the cache exceeds its limit. Only entries up to `applied` are evicted,
    /// because they are known to be durable.
    pub(crate) fn evict(&mut self, applied: u64) {
        while self.recent_bytes > self.recent_bytes_limit
            && let Some(entry) = self.recent.pop_front_if(|entry| entry.index <= applied)
        {
            self.recent_bytes -= self.cost(&entry);
        }
        debug_assert!(!self.recent.is_empty() || self.recent_bytes == 0, "an empty cache has no size");
    }

    /// Drops entries up to `index`, which must be covered by a durable snapshot.
    pub(crate) fn compact(&mut self, index: u64) {
        assert!(
            self.start_index <= index && index <= self.last_index,
            "compaction index {index} is outside the log range {}..={}",
            self.start_index + 1,
            self.last_index
        );

        self.start_term = self.term_of(index).expect("the index was checked");
        self.start_index = index;
        while let Some(entry) = self.recent.pop_front_if(|entry| entry.index <= index) {
            self.recent_bytes -= self.cost(&entry);
        }

        // The run that contains the first retained entry may start before it, and must stay.
        while self.terms.get(1).is_some_and(|&(first, _)| first <= index + 1) {
            self.terms.pop_front();
        }

        self.read_back.borrow_mut().clear();
    }

    /// Clears the log and restarts it after an installed snapshot.
    pub(crate) fn reset(&mut self, meta: &SnapshotMeta) {
        self.start_index = meta.index;
        self.start_term = meta.term;
        self.last_index = meta.index;

        self.terms.clear();
        self.recent.clear();
        self.recent_bytes = 0;
        self.mapped_through = 0;
        self.conf_state = meta.members.to_conf_state();
        self.read_back.borrow_mut().clear();
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(crate) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Offers a snapshot to members that lag behind the start of the log.
    pub(crate) fn set_snapshot(&mut self, meta: &SnapshotMeta, manifest: Bytes) {
        let mut snapshot = Snapshot { data: manifest, ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = meta.index;
        metadata.term = meta.term;
        metadata.set_conf_state(meta.members.to_conf_state());
        self.snapshot = Some(snapshot);
    }

    pub(crate) fn start_index(&self) -> u64 {
        self.start_index
    }

    /// Returns the metadata of the most recently offered snapshot.
    pub(crate) fn offered_snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshot.as_ref().map(|snapshot| {
            let metadata = snapshot.get_metadata();
            SnapshotMeta {
                index: metadata.index,
                term: metadata.term,
                members: Membership::from_conf_state(metadata.get_conf_state()),
            }
        })
    }

    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.start_index {
            return Some(self.start_term);
        }
        if index < self.start_index || index > self.last_index {
            return None;
        }

        let after = self.terms.partition_point(|&(first, _)| first <= index);
        debug_assert!(after > 0, "every entry belongs to a run of terms");
        Some(self.terms[after - 1].1)
    }

    fn cost(&self, entry: &Entry) -> usize {
        let data_bytes = if entry.index <= self.mapped_through { 0 } else { entry.data.len() };
        ENTRY_OVERHEAD_BYTES + data_bytes
    }

    /// Refills or clears the budget for reading entries from disk for followers.
    pub(crate) fn allow_read_back(&self, is_allowed: bool) {
        self.read_back_budget.set(if is_allowed { READ_BACK_BYTES_MAX } else { 0 });
    }

    /// Reads an evicted entry from disk.
    fn read_back(&self, index: u64) -> Result<Entry> {
        let mut cached = self.read_back.borrow_mut();
        let find = |entries: &[Entry]| {
            let position = index.checked_sub(entries.first()?.index)?;
            entries.get(position as usize).cloned()
        };
        // A record that was read before its last entries were replaced on disk has their old versions.
        if let Some(entry) = find(&cached).filter(|entry| self.term_of(index) == Some(entry.term)) {
            return Ok(entry);
        }

        *cached = self.index.read(self.group, index).map_err(other_error)?;
        let entry =
            find(&cached).ok_or_else(|| other_error(format!("entry {index} is not in its record")))?;
        // Index and term identify an entry, so this detects a version that was later overwritten.
        if self.term_of(index) != Some(entry.term) {
            return Err(other_error(format!("entry {index} on disk has unexpected term {}", entry.term)));
        }

        Ok(entry)
    }
}

fn other_error(reason: String) -> Error {
    Error::Store(StorageError::Other(reason.into()))
}

impl Storage for LogView {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.start_index {
            return Err(Error::Store(StorageError::Compacted));
        }

        assert!(
            high <= self.last_index + 1,
            "requested entries up to {high}, but the log ends at {}",
            self.last_index
        );

        debug_assert!(
            self.recent.back().is_none_or(|entry| entry.index == self.last_index),
            "the cache holds the end of the log"
        );
        let bytes_limit = max_size.into().unwrap_or(u64::MAX);
        let first_recent = self.last_index + 1 - self.recent.len() as u64;
        let mut entries = Vec::new();
        let mut bytes = 0u64;

        for index in low..high {
            let entry = if index >= first_recent {
                self.recent[(index - first_recent) as usize].clone()
            } else if !context.can_async() {
                // Raft cannot retry this read, so the budget does not apply.
                self.read_back(index)?
            } else if self.read_back_budget.get() > 0 {
                let entry = self.read_back(index)?;
                self.read_back_budget
                    .update(|left| left.saturating_sub(READ_OVERHEAD_BYTES + entry.data.len()));
                entry
            } else if entries.is_empty() {
                // Raft retries when the follower next responds to an append or heartbeat.
                return Err(Error::Store(StorageError::LogTemporarilyUnavailable));
            } else {
                break;
            };

            bytes += (entry.data.len() + ENTRY_WIRE_OVERHEAD_BYTES) as u64;
            // Raft requires at least one entry, even if it exceeds the limit.
            if bytes > bytes_limit && !entries.is_empty() {
                break;
            }

            entries.push(entry);
        }

        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        match self.term_of(index) {
            Some(term) => Ok(term),
            None if index < self.start_index => Err(Error::Store(StorageError::Compacted)),
            None => Err(Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.start_index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last_index)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        // A follower ignores a snapshot whose membership does not include it, which would pause its
        // replication forever.
        self.snapshot
            .as_ref()
            .filter(|snapshot| {
                let metadata = snapshot.get_metadata();
                metadata.index >= request_index
                    && metadata.index >= self.start_index
                    && Membership::from_conf_state(metadata.get_conf_state()).contains(to)
            })
            .cloned()
            .ok_or(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

/// Maximum bytes read from disk for lagging followers per poll. Without a limit, Raft would fill their whole
/// in-flight windows, and commits would stall during the reads.
const READ_BACK_BYTES_MAX: usize = 2 << 20;

/// The fixed cost of reading an entry from disk, expressed in bytes of the budget.
const READ_OVERHEAD_BYTES: usize = 4 << 10;

/// Upper bound on an entry's encoded size in a message, excluding its payload.
const ENTRY_WIRE_OVERHEAD_BYTES: usize = 32;

#[cfg(test)]
mod tests;
