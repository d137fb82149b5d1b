//! The time by which list and ledger entries start and expire.
//!
//! This *as-of time* is normally that of the transaction. An import can decide days of events within a
//! minute, however, and a tag that lasts an hour must not affect all of them. An imported record that is not
//! recent belongs to a *backlog*, and its timestamp is the as-of time. Either way, a sender cannot influence
//! it by backdating the event, unless the policy replays history.

use crate::model::{EventTable, Policy};
use std::sync::atomic::Ordering::Relaxed;

/// The age above which an imported record belongs to a backlog.
pub const BACKLOG_AGE_US: i64 = 5_000_000;

/// The time by which a record's timestamp must follow its event for the event to count as *restamped*, as in
/// a copy of past events. It allows for clock skew and ordinary delays.
const RESTAMPED_US: i64 = 300_000_000;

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

/// Returns whether the as-of time of a policy's events can be earlier than their records' timestamps.
pub fn follows_event_time(policy: &Policy) -> bool {
    policy.event.time_bounds.is_replay()
}

fn has_delayed_side_effects(policy: &Policy) -> bool {
    policy.follow_ups.iter().any(|follow_up| follow_up.rules.logic.has_side_effects())
}

/// Records a restamped event if its side effects follow the record's timestamp. It is indistinguishable from
/// a backdated event, so only the operator can choose the right time.
#[inline]
pub(super) fn note_if_restamped(policy: &Policy, at_us: i64, queued_us: Option<i64>) {
    if queued_us.is_some_and(|queued_us| at_us < queued_us - RESTAMPED_US)
        && (has_delayed_side_effects(policy)
            || policy.logic.has_side_effects() && !policy.event.time_bounds.is_replay())
    {
        policy.stats.has_restamped_events.store(true, Relaxed);
    }
}

/// Returns the warning for a policy that has decided restamped events.
pub fn restamp_warning(policy: &Policy) -> String {
    let alternative = if has_delayed_side_effects(policy) { "" } else { ", or set time_mode = \"replay\"" };
    format!(
        "the side effects of {} follow the timestamps of the records, but events were over five minutes \
         older than theirs; if you are copying past events, give each record its event's \
         time{alternative}",
        policy.id.full_name
    )
}
