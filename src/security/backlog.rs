//! Events on their way to the audit trail. A program that logs in with each request, or is refused a thousand
//! times a second, must not fill the trail: what is repeated is a row at once, and another with its count
//! after a minute. Pure; it never knows how rows are written.

use crate::limits;
use std::collections::{BTreeMap, VecDeque};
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
    /// By kind, user, origin and subject: when it was first seen, and how often since.
    repetitions: BTreeMap<[String; 4], (i64, u64)>,
}

impl Backlog {
    /// Returns how many have to be written until this one is.
    pub(super) fn push(&mut self, mut event: AuditEvent) -> u64 {
        event.subject.truncate(event.subject.floor_char_boundary(TEXT_BYTES_MAX));
        if self.waiting.len() < limits::AUDIT_EVENTS_WAITING_MAX {
            self.waiting.push_back(event);
        } else {
            self.lost += 1;
        }
        self.end()
    }

    /// Whether it is the first of its kind, and so has to be written now.
    pub(super) fn push_or_count(&mut self, event: AuditEvent) -> bool {
        let AuditEvent { at_us, kind, user_name, origin, mut subject } = event;
        subject.truncate(subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        let mut key = [kind, user_name, origin, subject];
        if !self.repetitions.contains_key(&key) && self.variety(&key[0], &key[1]) >= limits::AUDIT_VARIETY_MAX
        {
            key[2].clear();
            key[3] = "too many different events to name them".to_string();
        }
        if let Some((_, count)) = self.repetitions.get_mut(&key) {
            *count += 1;
            return false;
        }
        self.repetitions.insert(key.clone(), (at_us, 0));
        let [kind, user_name, origin, subject] = key;
        self.push(AuditEvent { at_us, kind, user_name, origin, subject });
        true
    }

    /// How many different events of a kind are being counted for a user.
    fn variety(&self, kind: &str, user: &str) -> usize {
        let first = [kind, user, "", ""].map(String::from);
        self.repetitions.range(first..).take_while(|(key, _)| key[0] == kind && key[1] == user).count()
    }

    /// Makes events of the counts whose minute is over; of all, if this is the end.
    pub(super) fn close_counts(&mut self, now_us: i64, is_end: bool) {
        let is_due =
            |_: &[String; 4], (first_us, _): &mut (i64, u64)| is_end || now_us >= *first_us + COUNTED_FOR_US;
        let due: Vec<_> = self.repetitions.extract_if(.., is_due).collect();
        for ([kind, user_name, origin, subject], (_, count)) in
            due.into_iter().filter(|(_, (_, count))| *count > 0)
        {
            let subject = format!("{subject} ({count} more within a minute)");
            self.push(AuditEvent { at_us: now_us, kind, user_name, origin, subject });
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
            ["a", "a", "b", "a"].map(|subject| backlog.push_or_count(event(subject, 5))),
            [true, false, true, false]
        );
        backlog.close_counts(COUNTED_FOR_US, false);
        assert_eq!(subjects(&backlog), ["a", "b"]);
        backlog.close_counts(COUNTED_FOR_US + 5, false);
        assert_eq!(subjects(&backlog), ["a", "b", "a (2 more within a minute)"]);
        assert!(backlog.push_or_count(event("a", COUNTED_FOR_US + 6)));
    }

    #[test]
    fn floods_are_bounded_and_counted() {
        let mut backlog = Backlog::default();
        for number in 0..limits::AUDIT_VARIETY_MAX + 500 {
            backlog.push_or_count(event(&number.to_string(), 0));
        }
        backlog.push_or_count(AuditEvent { user_name: "bob".into(), ..event("his own", 0) });
        assert_eq!(subjects(&backlog).pop().unwrap(), "his own");
        backlog.close_counts(1, true);
        assert_eq!(subjects(&backlog).len(), limits::AUDIT_VARIETY_MAX + 3);
        assert!(subjects(&backlog).pop().unwrap().ends_with("(499 more within a minute)"));
        for _ in 0..limits::AUDIT_EVENTS_WAITING_MAX {
            backlog.push(event("a change", 2));
        }
        assert_eq!(backlog.confirm(7), (7, limits::AUDIT_VARIETY_MAX as u64 + 3));
    }
}
