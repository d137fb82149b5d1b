//! The limit on the disk reads of a transaction, which blocks its partitions while it reads.
//!
//! Only the leader's execution is limited. Replay is not, because a replica can have other rows on disk.

use super::DiskError;
use std::cell::Cell;

/// The number of rows up to which a transaction may scan a table in place of an unbuilt index.
pub const SMALL_TABLE_ROWS: u64 = 2_000;

/// The cost of finding the first row of a scan, in rows.
pub(super) const SEEK_ROWS: i64 = 8;

thread_local! {
    /// The rows that this thread's transaction may still read, or `None` outside a transaction.
    static ROWS_LEFT: Cell<Option<i64>> = const { Cell::new(None) };
}

/// A guard that marks the current thread as running a transaction. Until it is dropped, a read raises a
/// [`DiskError`] if it exceeds the limit, or if it would scan a large table in place of an unbuilt index.
#[derive(Debug)]
pub struct ReadLimit(());

impl ReadLimit {
    /// Allows `rows_max` rows, or any number if it is 0.
    #[inline]
    pub fn start(rows_max: u64) -> ReadLimit {
        let rows = i64::try_from(rows_max).ok().filter(|rows| *rows > 0).unwrap_or(i64::MAX);
        let outer = ROWS_LEFT.replace(Some(rows));
        debug_assert!(outer.is_none(), "transactions do not nest");
        ReadLimit(())
    }

    /// Returns whether a read has failed because of the limit.
    #[inline]
    pub fn is_exceeded(&self) -> bool {
        ROWS_LEFT.get().is_some_and(|rows| rows < 0)
    }
}

impl Drop for ReadLimit {
    #[inline]
    fn drop(&mut self) {
        ROWS_LEFT.set(None);
    }
}

pub(super) fn is_in_transaction() -> bool {
    ROWS_LEFT.get().is_some()
}

/// Counts rows against the limit, if there is one.
#[inline]
pub(super) fn spend(rows: i64) {
    let Some(left) = ROWS_LEFT.get() else { return };
    ROWS_LEFT.set(Some(left - rows));
    if left < rows {
        DiskError("the transaction reads too many rows".into()).raise();
    }
}
