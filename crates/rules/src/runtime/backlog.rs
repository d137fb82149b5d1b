//! The time by which list and ledger entries start and expire.
//!
//! This *as-of time* is normally that of the transaction. An import can decide days of events within a
//! minute, however, and a tag that lasts an hour must not affect all of them. An imported record that is not
//! recent belongs to a *backlog*, and its timestamp is the as-of time. Either way, a sender cannot influence
//! it by backdating the event, unless the policy replays history.

use crate::model::EventTable;

/// The age above which an imported record belongs to a backlog.
pub const BACKLOG_AGE_US: i64 = 5_000_000;

/// Returns `at_us` if it is old enough to belong to a backlog.
#[inline]
pub(super) fn backlog_time(at_us: i64, now_us: i64) -> Option<i64> {
    (at_us < now_us - BACKLOG_AGE_US).then_some(at_us)
}

/// Returns the as-of time of an event that is dated `at_us`, if it belongs to a backlog. `queued_us` is the
/// timestamp of its record, if it was imported.
#[inline]
pub(super) fn event_backlog_time(
    table: &EventTable,
    at_us: i64,
    queued_us: Option<i64>,
    now_us: i64,
) -> Option<i64> {
    let queued_us = queued_us?;
    backlog_time(if table.time_bounds.is_replay() { at_us } else { queued_us }, now_us)
}

/// Returns whether an entry that was given at `given_us` has started. Recent records are not applied in
/// timestamp order, so an entry may also be slightly in the future.
#[inline]
pub(super) fn has_started(given_us: i64, as_of_us: i64) -> bool {
    given_us <= as_of_us.saturating_add(BACKLOG_AGE_US)
}
