//! The queue of unwritten audit events, with deduplication.
//!
//! A client that logs in with every request, or is rejected thousands of times per second, must not flood the
//! audit log. The first occurrence of an event is queued immediately, and its duplicates are summarized in
//! one row after a minute.

use super::audit::Kind;
use rustc_hash::FxHashMap;
use std::{
    collections::VecDeque,
    hash::{BuildHasher, Hash, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_config::limits;
use tollgate_procedures::builtin::audit::{AuditEvent, TEXT_BYTES_MAX};

const DEDUP_WINDOW_US: i64 = 60_000_000;
/// Leaves space to append the duplicate count.
const SUBJECT_BYTES_MAX: usize = TEXT_BYTES_MAX - 64;

#[derive(Default)]
pub(super) struct Backlog {
    waiting: VecDeque<AuditEvent>,
    /// Total number of events written.
    written: u64,
    lost: u64,
    /// Events whose duplicates are being counted, oldest first.
    counted: VecDeque<Counted>,
    /// Number of duplicates by [`Counted::key`].
    duplicates: FxHashMap<u64, Arc<Duplicates>>,
    /// Number of distinct events by [`Counted::group`].
    distinct: FxHashMap<u64, usize>,
    /// Randomly keyed, so that clients cannot construct collisions.
    hasher: RandomState,
}

struct Counted {
    first: AuditEvent,
    /// Hash of the kind and the user.
    group: u64,
    /// Hash of the group, the origin and the subject.
    key: u64,
}

/// The number of duplicates of one event. A hot path can keep it and count without locking the backlog.
#[derive(Default)]
pub(super) struct Duplicates(AtomicU64);

impl Duplicates {
    const CLOSED: u64 = 1 << 63;

    /// Counts a duplicate. Returns `false` if the window has ended, and the event must be queued again.
    #[inline]
    pub(super) fn count(&self) -> bool {
        self.0.fetch_add(1, Relaxed) < Self::CLOSED
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.load(Relaxed) < Self::CLOSED
    }

    /// Ends the window and returns the count.
    fn close(&self) -> u64 {
        self.0.swap(Self::CLOSED, Relaxed)
    }
}

impl Backlog {
    pub(super) fn push(&mut self, event: AuditEvent) {
        if self.waiting.len() < limits::AUDIT_EVENTS_WAITING_MAX {
            self.waiting.push_back(event);
        } else {
            self.lost += 1;
        }
    }

    /// Queues a new event or counts a repeated one, in constant time. Returns whether it was queued, and its
    /// counter. `detail` identifies the origin and the subject, so that a repeat allocates nothing.
    pub(super) fn push_or_count(
        &mut self,
        kind: Kind,
        user: &str,
        detail: impl Hash,
        event: impl FnOnce() -> AuditEvent,
    ) -> (bool, Arc<Duplicates>) {
        let group = self.hasher.hash_one((kind, user));
        let mut key = self.hasher.hash_one((group, detail));
        let distinct = self.distinct.entry(group).or_default();

        // Beyond the limit, the group's new events share one counter.
        if *distinct >= limits::AUDIT_DISTINCT_EVENTS_MAX && !self.duplicates.contains_key(&key) {
            key = group;
        }
        if let Some(duplicates) = self.duplicates.get(&key) {
            duplicates.count();
            return (false, duplicates.clone());
        }

        let mut event = event();
        event.subject.truncate(event.subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        if key == group {
            event.origin.clear();
            event.subject = "too many distinct events to list".to_string();
        }

        event.subject.shrink_to_fit();
        *distinct += 1;
        let duplicates = self.duplicates.entry(key).or_default().clone();
        self.counted.push_back(Counted { first: event.clone(), group, key });
        debug_assert_eq!(self.counted.len(), self.duplicates.len(), "each counted event needs a counter");
        self.push(event);
        (true, duplicates)
    }

    /// Queues the duplicate counts whose window has ended, or all counts if `is_shutdown` is set.
    pub(super) fn flush_counts(&mut self, now_us: i64, is_shutdown: bool) {
        // The clock may have been set back.
        let is_due =
            |counted: &&Counted| is_shutdown || (now_us - counted.first.at_us).abs() >= DEDUP_WINDOW_US;
        let due = self.counted.iter().take_while(is_due).count();
        for Counted { first, group, key } in self.counted.drain(..due).collect::<Vec<_>>() {
            let distinct = self.distinct.remove(&group).unwrap_or(0);
            debug_assert!(distinct > 0, "a counted event is missing from its group");
            if distinct > 1 {
                self.distinct.insert(group, distinct - 1);
            }

            let count = self.duplicates.remove(&key).map_or(0, |duplicates| duplicates.close());
            if count > 0 {
                let subject = format!("{} ({count} more within a minute)", first.subject);
                self.push(AuditEvent { at_us: now_us, subject, ..first });
            }
        }
    }

    /// Returns the value that `written` reaches once all queued events are written.
    pub(super) fn end(&self) -> u64 {
        self.written + self.waiting.len() as u64
    }

    pub(super) fn oldest(&self, count: usize) -> Vec<AuditEvent> {
        self.waiting.iter().take(count).cloned().collect()
    }

    /// Marks the oldest `count` events as written. Returns the total written, and the number dropped since
    /// the last call.
    pub(super) fn confirm(&mut self, count: usize) -> (u64, u64) {
        self.waiting.drain(..count);
        self.written += count as u64;
        (self.written, std::mem::take(&mut self.lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(subject: &str, at_us: i64) -> AuditEvent {
        AuditEvent {
            at_us,
            kind: "refusal".into(),
            user_name: "ann".into(),
            origin: "http ::1".into(),
            subject: subject.into(),
        }
    }

    fn offer(backlog: &mut Backlog, kind: Kind, event: AuditEvent) -> bool {
        backlog.push_or_count(kind, &event.user_name, &event.subject, || event.clone()).0
    }

    fn subjects(backlog: &Backlog) -> Vec<String> {
        backlog.oldest(usize::MAX).into_iter().map(|event| event.subject).collect()
    }

    #[test]
    fn duplicates_are_counted_and_summarized() {
        let mut backlog = Backlog::default();
        assert_eq!(
            ["a", "a", "b", "a"].map(|subject| offer(&mut backlog, Kind::Refusal, event(subject, 5))),
            [true, false, true, false]
        );

        backlog.flush_counts(DEDUP_WINDOW_US, false);
        assert_eq!(subjects(&backlog), ["a", "b"]);

        backlog.flush_counts(DEDUP_WINDOW_US + 5, false);
        assert_eq!(subjects(&backlog), ["a", "b", "a (2 more within a minute)"]);
        assert!(offer(&mut backlog, Kind::Refusal, event("a", DEDUP_WINDOW_US + 6)));
    }

    #[test]
    fn retained_counter_counts_until_its_window_ends() {
        let mut backlog = Backlog::default();
        let (_, duplicates) = backlog.push_or_count(Kind::Refusal, "ann", "a", || event("a", 0));
        assert!(duplicates.count());

        backlog.flush_counts(DEDUP_WINDOW_US, false);
        assert!(!duplicates.count());
        assert_eq!(subjects(&backlog), ["a", "a (1 more within a minute)"]);
    }

    #[test]
    fn floods_are_bounded_and_counted() {
        let mut backlog = Backlog::default();
        for number in 0..limits::AUDIT_DISTINCT_EVENTS_MAX + 500 {
            offer(&mut backlog, Kind::Refusal, event(&number.to_string(), 0));
        }

        offer(&mut backlog, Kind::Refusal, AuditEvent { user_name: "bob".into(), ..event("his own", 0) });
        assert_eq!(subjects(&backlog).pop().unwrap(), "his own");

        backlog.flush_counts(1, true);
        assert_eq!(subjects(&backlog).len(), limits::AUDIT_DISTINCT_EVENTS_MAX + 3);
        assert!(subjects(&backlog).pop().unwrap().ends_with("(499 more within a minute)"));

        for _ in 0..limits::AUDIT_EVENTS_WAITING_MAX {
            backlog.push(event("a change", 2));
        }

        assert_eq!(backlog.confirm(7), (7, limits::AUDIT_DISTINCT_EVENTS_MAX as u64 + 3));
    }

    #[test]
    fn failed_change_flood_hides_no_write_and_leaks_no_state() {
        let mut backlog = Backlog::default();
        for number in 0..2 * limits::AUDIT_DISTINCT_EVENTS_MAX {
            offer(&mut backlog, Kind::Change, event(&number.to_string(), 0));
        }

        offer(&mut backlog, Kind::Write, event("CARDS.delete", 0));
        assert_eq!(subjects(&backlog).pop().unwrap(), "CARDS.delete");

        backlog.flush_counts(DEDUP_WINDOW_US, false);
        assert!(backlog.counted.is_empty() && backlog.duplicates.is_empty() && backlog.distinct.is_empty());
    }
}
