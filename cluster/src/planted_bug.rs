//! Bugs that a test can switch on, one at a time, to see that the simulator finds them: an oracle that misses
//! them proves nothing. They exist only in builds with debug assertions, and only on the thread that asks.

use std::cell::Cell;

/// Each breaks one rule that the cluster's promise rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    /// A reply leaves when its entry is proposed.
    ReplyBeforeCommit,
    /// A leader that is deposed keeps what was not committed.
    NoRollback,
    /// The log says that an append is durable, and has not synced it.
    NoSync,
    /// A member that has lost its disk comes back under its id, with its vote.
    VoteAfterWipe,
    /// A member that truncated its log tail votes as if it had never had those entries.
    VoteAfterTruncation,
    /// A snapshot claims an entry that its rows lack.
    SnapshotBeyondRows,
    /// The log is cut for the newest snapshot, so the one before is of no use.
    EarlyLogCut,
    /// A leader reads without asking whether it still is one.
    ReadWithoutProof,
    /// A call that comes again runs again.
    SecondRun,
    /// Readers do not hear of the rows that a follower has applied to a stream.
    UntoldStreamEnd,
}

thread_local! {
    static PLANTED: Cell<Option<PlantedBug>> = const { Cell::new(None) };
}

impl PlantedBug {
    /// For the rest of this thread's life.
    #[cfg(debug_assertions)]
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    /// Whether the code is to go wrong here.
    #[inline]
    #[must_use]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(self)
    }
}
