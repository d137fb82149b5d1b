//! The time by which list and ledger entries start and expire.
//!
//! This *as-of time* is normally that of the transaction, which a sender cannot influence. An import can
//! decide days of events within a minute, however, and a tag that lasts an hour must not affect all of them.
//! An imported event that is not recent belongs to a *backlog*, and its own time is the as-of time.

/// The age above which an imported event belongs to a backlog.
pub const BACKLOG_AGE_US: i64 = 5_000_000;

/// Returns `at_us` if it is old enough to belong to a backlog.
#[inline]
pub(super) fn backlog_time(at_us: i64, now_us: i64) -> Option<i64> {
    (at_us < now_us - BACKLOG_AGE_US).then_some(at_us)
}
