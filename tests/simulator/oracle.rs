//! The history checker. Acknowledged operations must be applied exactly once, rejected operations must not be
//! applied, and each counter must be linearizable.

use super::workload::{ABORT_EVERY, Operation};
use std::collections::BTreeMap;

/// One operation as its client saw it.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) operation: Operation,
    pub(super) invoked_us: i64,
    pub(super) replied_us: Option<i64>,
    pub(super) outcome: Outcome,
    /// Number of times the operation was sent.
    pub(super) attempts: u32,
    /// Number of attempts that were definitely not applied.
    pub(super) rejections: u32,
}

impl Observation {
    pub(super) fn new(operation: Operation, now_us: i64) -> Observation {
        let outcome = Outcome::Unknown;
        Observation { operation, invoked_us: now_us, replied_us: None, outcome, attempts: 1, rejections: 0 }
    }

    pub(super) fn record_retry(&mut self) {
        self.attempts += 1;
        if self.outcome == Outcome::NotApplied {
            self.outcome = Outcome::Unknown;
        }
    }

    /// Records the reply to one attempt, and checks it against earlier replies.
    pub(super) fn record_reply(&mut self, number: i64, outcome: Outcome, now_us: i64) {
        assert!(
            self.attempts > 1 || self.outcome == Outcome::Unknown,
            "operation {number} received two replies: {self:?}, now {outcome:?}"
        );
        match (self.outcome, outcome) {
            (Outcome::Done(first), Outcome::Done(now)) => {
                assert_eq!(first, now, "a retry of operation {number} must return the original result");
            }
            (Outcome::Done(_), Outcome::Aborted) | (Outcome::Aborted, Outcome::Done(_)) => {
                panic!("operation {number}: {self:?}, now {outcome:?}")
            }
            (_, Outcome::Unknown) => {}
            // Another attempt may still have been applied.
            (_, Outcome::NotApplied) => {
                self.rejections += 1;
                let is_certain = self.outcome == Outcome::Unknown && self.rejections == self.attempts;
                if is_certain {
                    self.outcome = Outcome::NotApplied;
                }
            }
            (_, outcome) => {
                self.outcome = outcome;
                self.replied_us.get_or_insert(now_us);
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    /// No definite reply yet. The operation may have been applied.
    Unknown,
    /// Applied, with this result.
    Done(i64),
    /// Definitely not applied.
    NotApplied,
    /// Aborted by the procedure and rolled back.
    Aborted,
}

/// The database contents at the end of a run.
pub(super) struct FinalState {
    /// The journal rows of all partitions, as (key, operation, value).
    pub(super) journal: Vec<(i64, i64, i64)>,
    /// Number of partitions that contain each multi-partition operation.
    pub(super) everywhere: BTreeMap<i64, usize>,
    pub(super) partitions: usize,
    /// Number of rows that remain although their TTL has passed.
    pub(super) expired: u64,
}

/// Checks the client history against the final state.
///
/// # Panics
///
/// Panics with a description of the first violation.
pub(super) fn check(history: &BTreeMap<i64, Observation>, final_state: &FinalState) {
    assert_eq!(final_state.expired, 0, "expired rows were not deleted");
    let mut journal: BTreeMap<i64, (i64, i64)> = BTreeMap::new();
    let mut counters: BTreeMap<i64, i64> = BTreeMap::new();
    for &(key, operation, value) in &final_state.journal {
        let earlier = journal.insert(operation, (key, value));
        assert_eq!(earlier, None, "operation {operation} was applied twice");
        let counter = counters.entry(key).or_default();
        *counter += 1;
        assert_eq!(value, *counter, "counter {key} must increase by one per journal row");
    }
    for (number, observed) in history {
        check_one(*number, observed, &journal, final_state);
    }
    for operation in journal.keys() {
        assert!(history.contains_key(operation), "operation {operation} was applied but never sent");
    }
    check_real_time(history, &journal);
}

fn check_one(
    number: i64,
    observed: &Observation,
    journal: &BTreeMap<i64, (i64, i64)>,
    final_state: &FinalState,
) {
    let found = journal.get(&number);
    match (observed.operation, observed.outcome) {
        (Operation::Append { key }, Outcome::Done(value)) => {
            assert_eq!(
                found,
                Some(&(key, value)),
                "acknowledged operation {number} is lost or changed: {observed:?}"
            );
        }
        (Operation::Append { .. }, Outcome::NotApplied | Outcome::Aborted) => {
            assert_eq!(found, None, "operation {number} was rejected but applied: {observed:?}");
        }
        (Operation::Append { .. }, Outcome::Unknown) => {
            assert!(
                found.is_none() || number % ABORT_EVERY != 0,
                "operation {number} was aborted but applied"
            );
        }
        (Operation::Read { .. }, _) => assert_eq!(found, None, "a read wrote to the journal"),
        (Operation::Everywhere, outcome) => {
            let copies = final_state.everywhere.get(&number).copied().unwrap_or(0);
            assert!(
                copies == 0 || copies == final_state.partitions,
                "operation {number} is in {copies} partitions"
            );
            match outcome {
                Outcome::Done(_) => assert_eq!(copies, final_state.partitions, "operation {number} is lost"),
                Outcome::NotApplied | Outcome::Aborted => {
                    assert_eq!(copies, 0, "operation {number} was rejected but applied")
                }
                Outcome::Unknown => {}
            }
        }
    }
}

/// Checks real-time order: an operation must observe every operation on its counter that completed before it
/// started.
fn check_real_time(history: &BTreeMap<i64, Observation>, journal: &BTreeMap<i64, (i64, i64)>) {
    let mut by_key: BTreeMap<i64, Vec<(&Observation, i64, bool)>> = BTreeMap::new();
    for (number, observed) in history {
        let (key, value, appends) = match (observed.operation, observed.outcome) {
            (Operation::Append { key }, Outcome::Done(value)) => (key, value, true),
            (Operation::Read { key }, Outcome::Done(value)) => (key, value, false),
            // An unacknowledged append may have been applied. Reads may observe it, but only after it was
            // sent.
            (Operation::Append { key }, _) => match journal.get(number) {
                Some(&(_, value)) => (key, value, true),
                None => continue,
            },
            _ => continue,
        };
        by_key.entry(key).or_default().push((observed, value, appends));
    }
    for (key, mut operations) in by_key {
        operations.sort_by_key(|(observed, ..)| observed.invoked_us);
        let mut completed: Vec<(i64, i64)> = operations
            .iter()
            .filter_map(|(observed, value, _)| Some((observed.replied_us?, *value)))
            .collect();
        completed.sort_unstable();
        let (mut next, mut highest_acknowledged) = (0, 0);
        for (observed, value, appends) in &operations {
            while next < completed.len() && completed[next].0 < observed.invoked_us {
                highest_acknowledged = highest_acknowledged.max(completed[next].1);
                next += 1;
            }
            let floor = if *appends { highest_acknowledged + 1 } else { highest_acknowledged };
            assert!(
                *value >= floor,
                "counter {key}: {observed:?} saw {value} after {highest_acknowledged} was acknowledged"
            );
        }
        let writer_of = |value: i64| operations.iter().find(|(_, v, appends)| *appends && *v == value);
        for (observed, value, appends) in &operations {
            if *appends || *value == 0 {
                continue;
            }
            let (writer, ..) = writer_of(*value).expect("every value read has a writer");
            let replied_us = observed.replied_us.expect("a completed read has a reply time");
            assert!(writer.invoked_us <= replied_us, "counter {key}: {observed:?} read from the future");
        }
    }
}
