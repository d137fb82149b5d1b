//! Deliberate bugs that tests enable one at a time, to verify that the simulator detects them.
//!
//! They exist only in builds with debug assertions, and affect only the thread that enables them.

use std::cell::Cell;

/// A deliberate violation of one of the cluster's invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    /// A response is sent when its entry is proposed, before it commits.
    ReplyBeforeCommit,
    /// A deposed leader does not roll back uncommitted changes.
    NoRollback,
    /// The log acknowledges an append without syncing it.
    NoSync,
    /// A member that lost its disk rejoins as a voter under its old ID.
    VoteAfterWipe,
    /// A member that truncated its log tail votes as if it had never had those entries.
    VoteAfterTruncation,
    /// A snapshot's index is ahead of the rows that it contains.
    SnapshotBeyondRows,
    /// The log is compacted up to the newest snapshot, which makes the previous snapshot unusable.
    EarlyLogCompaction,
    /// A leader serves reads without confirming its leadership.
    UnconfirmedRead,
    /// A retried call is executed again.
    DuplicateExecution,
    /// Stream readers are not notified of rows that a follower has applied.
    UnpublishedHighWatermark,
}

thread_local! {
    static PLANTED: Cell<Option<PlantedBug>> = const { Cell::new(None) };
}

impl PlantedBug {
    /// Enables this bug on the current thread.
    #[cfg(debug_assertions)]
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    /// Returns whether this bug is enabled on the current thread.
    #[inline]
    #[must_use]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(self)
    }
}
