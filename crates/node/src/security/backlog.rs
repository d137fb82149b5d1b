//! Events on their way to the audit trail. A program that logs in with each request, or is refused a thousand
//! times a second, must not fill the trail: what is repeated is a row at once, and another with its count
//! after a minute. Pure; it never knows how rows are written.

use super::audit::Kind;
use rustc_hash::FxHashMap;
use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
};
use tollgate_config::limits;
use tollgate_procedures::builtin::audit::{AuditEvent, TEXT_BYTES_MAX};

const COUNTED_FOR_US: i64 = 60_000_000;
/// The count fits behind it.
const SUBJECT_BYTES_MAX: usize = TEXT_BYTES_MAX - 64;

#[derive(Default)]
pub(super) struct Backlog {
    waiting: VecDeque<AuditEvent>,
    /// How many events have left.
    written: u64,
    lost: u64,
    /// Events whose repetitions are being counted, oldest first.
    counted: VecDeque<Counted>,
    /// Number of repetitions by [`Counted::key`].
    repetitions: FxHashMap<u64, u64>,
    /// Number of distinct events by [`Counted::group`].
    variety: FxHashMap<u64, usize>,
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

impl Backlog {
    pub(super) fn push(&mut self, event: AuditEvent) {
        if self.waiting.len() < limits::AUDIT_EVENTS_WAITING_MAX {
            self.waiting.push_back(event);
        } else {
            self.lost += 1;
        }
    }

    /// Queues a new event or counts a repeated one, in constant time. Returns whether it was queued.
    pub(super) fn push_or_count(&mut self, kind: Kind, mut event: AuditEvent) -> bool {
        event.subject.truncate(event.subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        let group = self.hasher.hash_one((kind, &event.user_name));
        let mut key = self.hasher.hash_one((group, &event.origin, &event.subject));
        let variety = self.variety.entry(group).or_default();
        if *variety >= limits::AUDIT_VARIETY_MAX && !self.repetitions.contains_key(&key) {
            key = group;
        }
        if let Some(count) = self.repetitions.get_mut(&key) {
            *count += 1;
            return false;
        }
        if key == group {
            event.origin.clear();
            event.subject = "too many different events to name them".to_string();
        }
        event.subject.shrink_to_fit();
        *variety += 1;
        self.repetitions.insert(key, 0);
        self.counted.push_back(Counted { first: event.clone(), group, key });
        self.push(event);
        true
    }

    /// Queues the counts whose minute is over, or all counts if `is_end`.
    pub(super) fn close_counts(&mut self, now_us: i64, is_end: bool) {
        // The clock may have been set back.
        let is_due = |counted: &&Counted| is_end || (now_us - counted.first.at_us).abs() >= COUNTED_FOR_US;
        let due = self.counted.iter().take_while(is_due).count();
        for Counted { first, group, key } in self.counted.drain(..due).collect::<Vec<_>>() {
            if let Some(variety @ 2..) = self.variety.remove(&group) {
                self.variety.insert(group, variety - 1);
            }
            if let Some(count @ 1..) = self.repetitions.remove(&key) {
                let subject = format!("{} ({count} more within a minute)", first.subject);
                self.push(AuditEvent { at_us: now_us, subject, ..first });
            }
        }
    }

    /// How many have to be written until all are that wait now.
    pub(super) fn end(&self) -> u64 {
        self.written + self.waiting.len() as u64
    }

    pub(super) fn oldest(&self, count: usize) -> Vec<AuditEvent> {
        self.waiting.iter().take(count).cloned().collect()
    }

    /// The oldest are rows now. Returns how many are in all, and how many found no place meanwhile.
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
        let [kind, user_name, origin, subject] = ["refusal", "ann", "http ::1", subject].map(String::from);
        AuditEvent { at_us, kind, user_name, origin, subject }
    }

    fn subjects(backlog: &Backlog) -> Vec<String> {
        backlog.oldest(usize::MAX).into_iter().map(|event| event.subject).collect()
    }

    #[test]
    fn repetitions_are_counted_and_none_is_forgotten() {
        let mut backlog = Backlog::default();
        assert_eq!(
            ["a", "a", "b", "a"].map(|subject| backlog.push_or_count(Kind::Refusal, event(subject, 5))),
            [true, false, true, false]
        );
        backlog.close_counts(COUNTED_FOR_US, false);
        assert_eq!(subjects(&backlog), ["a", "b"]);
        backlog.close_counts(COUNTED_FOR_US + 5, false);
        assert_eq!(subjects(&backlog), ["a", "b", "a (2 more within a minute)"]);
        assert!(backlog.push_or_count(Kind::Refusal, event("a", COUNTED_FOR_US + 6)));
    }

    #[test]
    fn floods_are_bounded_and_counted() {
        let mut backlog = Backlog::default();
        for number in 0..limits::AUDIT_VARIETY_MAX + 500 {
            backlog.push_or_count(Kind::Refusal, event(&number.to_string(), 0));
        }
        backlog.push_or_count(Kind::Refusal, AuditEvent { user_name: "bob".into(), ..event("his own", 0) });
        assert_eq!(subjects(&backlog).pop().unwrap(), "his own");
        backlog.close_counts(1, true);
        assert_eq!(subjects(&backlog).len(), limits::AUDIT_VARIETY_MAX + 3);
        assert!(subjects(&backlog).pop().unwrap().ends_with("(499 more within a minute)"));
        for _ in 0..limits::AUDIT_EVENTS_WAITING_MAX {
            backlog.push(event("a change", 2));
        }
        assert_eq!(backlog.confirm(7), (7, limits::AUDIT_VARIETY_MAX as u64 + 3));
    }

    #[test]
    fn a_flood_of_failed_changes_hides_no_write_and_leaves_no_state() {
        let mut backlog = Backlog::default();
        for number in 0..2 * limits::AUDIT_VARIETY_MAX {
            backlog.push_or_count(Kind::Change, event(&number.to_string(), 0));
        }
        backlog.push_or_count(Kind::Write, event("CARDS.delete", 0));
        assert_eq!(subjects(&backlog).pop().unwrap(), "CARDS.delete");
        backlog.close_counts(COUNTED_FOR_US, false);
        assert!(backlog.counted.is_empty() && backlog.repetitions.is_empty() && backlog.variety.is_empty());
    }
}
