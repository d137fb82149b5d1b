//! Tracks appends that are not durable yet, with the messages and committed entries that must wait for them.

use std::collections::VecDeque;

use raft::eraftpb::{Entry, Message};

/// An unacknowledged append and the work that depends on it.
#[derive(Debug, Default)]
pub(super) struct Unpersisted {
    /// The append's ready number.
    pub(super) number: u64,
    /// The last ready number that this append covers. A `Ready` with nothing to write waits for the previous
    /// append.
    pub(super) up_to: u64,
    /// Messages to send once the append is durable.
    pub(super) messages: Vec<Message>,
    /// Entries to deliver once the append is durable.
    pub(super) committed: Vec<Entry>,
    /// Index of an installed snapshot that counts as applied once the append is durable.
    pub(super) snapshot_index: Option<u64>,
}

/// Unacknowledged appends, oldest first.
#[derive(Debug, Default)]
pub(super) struct Outstanding(VecDeque<Unpersisted>);

impl Outstanding {
    pub(super) fn push(&mut self, unpersisted: Unpersisted) {
        assert!(
            self.0.back().is_none_or(|last| last.up_to < unpersisted.number),
            "ready numbers must increase"
        );
        self.0.push_back(unpersisted);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn last_mut(&mut self) -> Option<&mut Unpersisted> {
        self.0.back_mut()
    }

    /// Returns whether committed entries are being held back. If so, later entries must also wait.
    pub(super) fn holds_committed(&self) -> bool {
        self.0.iter().any(|unpersisted| !unpersisted.committed.is_empty())
    }

    /// Discards the committed entries that are being held back.
    pub(super) fn drop_committed(&mut self) {
        for unpersisted in &mut self.0 {
            unpersisted.committed.clear();
        }
    }

    /// Removes and returns the oldest append if its ready number is at most `number`.
    pub(super) fn pop_up_to(&mut self, number: u64) -> Option<Unpersisted> {
        self.0.pop_front_if(|oldest| oldest.number <= number)
    }
}
