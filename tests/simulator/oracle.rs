//! The history checker. Acknowledged operations must be applied exactly once, rejected operations must not be
//! applied, and the operations on the counters must be strictly serializable.

use super::workload::{ABORT_EVERY, Operation, SECOND};
use std::collections::{BTreeMap, BTreeSet};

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
        Observation {
            operation,
            invoked_us: now_us,
            replied_us: None,
            outcome: Outcome::Unknown,
            attempts: 1,
            rejections: 0,
        }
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
    /// The operations that wrote to the replicated table.
    pub(super) everywhere: BTreeSet<i64>,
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
        assert!(
            history.contains_key(&(operation % SECOND)),
            "operation {operation} was applied but never sent"
        );
    }

    check_serializable(history, &journal);
}

fn check_one(
    number: i64,
    observed: &Observation,
    journal: &BTreeMap<i64, (i64, i64)>,
    final_state: &FinalState,
) {
    let found = journal.get(&number);
    if let Operation::Pair { other, .. } = observed.operation {
        let second = journal.get(&(number + SECOND)).map(|(key, _)| *key);
        assert_eq!(second, found.map(|_| other), "operation {number} was partly applied");
    }

    match (observed.operation, observed.outcome) {
        (Operation::Append { key } | Operation::Pair { key, .. }, Outcome::Done(value)) => {
            assert_eq!(
                found,
                Some(&(key, value)),
                "acknowledged operation {number} is lost or changed: {observed:?}"
            );
        }
        (Operation::Append { .. } | Operation::Pair { .. }, Outcome::NotApplied | Outcome::Aborted) => {
            assert_eq!(found, None, "operation {number} was rejected but applied: {observed:?}");
        }
        (Operation::Append { .. } | Operation::Pair { .. }, Outcome::Unknown) => {
            assert!(
                found.is_none() || number % ABORT_EVERY != 0,
                "operation {number} was aborted but applied"
            );
        }
        (Operation::Read { .. }, _) => assert_eq!(found, None, "a read wrote to the journal"),
        // `policy::check` covers these.
        (Operation::Decide { .. } | Operation::Label { .. }, _) => {}
        (Operation::Everywhere | Operation::Deploy, outcome) => {
            let is_applied = final_state.everywhere.contains(&number);
            match outcome {
                Outcome::Done(_) => assert!(is_applied, "operation {number} is lost"),
                Outcome::NotApplied | Outcome::Aborted => {
                    assert!(!is_applied, "operation {number} was rejected but applied")
                }
                Outcome::Unknown => {}
            }
        }
    }
}

/// Checks strict serializability by constructing a serial order. An operation can come next if it is next on
/// each of its counters, and no remaining operation completed before it started.
fn check_serializable(history: &BTreeMap<i64, Observation>, journal: &BTreeMap<i64, (i64, i64)>) {
    // The write of value `v` is step `2v` of its counter, and all reads of that value are step `2v + 1`.
    let steps_of = |number: i64| match (history[&number].operation, history[&number].outcome) {
        (Operation::Read { key }, Outcome::Done(value)) => vec![(key, 2 * value + 1, number)],
        _ => {
            let writes = [number, number + SECOND].into_iter().filter_map(|write| journal.get(&write));
            writes.map(|&(key, value)| (key, 2 * value, number)).collect()
        }
    };

    let mut remaining: Vec<_> = history.keys().map(|&number| (number, steps_of(number))).collect();
    remaining.retain(|(_, steps)| !steps.is_empty());

    let mut steps = BTreeSet::from_iter(remaining.iter().flat_map(|(_, steps)| steps).copied());
    let reply_of = |number: i64| (history[&number].replied_us.unwrap_or(i64::MAX), number);
    let mut replies = BTreeSet::from_iter(remaining.iter().map(|(number, _)| reply_of(*number)));
    let mut values = BTreeMap::new();

    while let Some(&(first_reply_us, first)) = replies.first() {
        let is_next = |&(key, step, _): &(i64, i64, i64)| {
            steps.range((key, 0, 0)..(key, step, 0)).next().is_none()
                && values.get(&key).copied().unwrap_or(0) == (step - 1) / 2
        };
        let next = remaining
            .iter()
            .position(|(number, needed)| {
                history[number].invoked_us <= first_reply_us && needed.iter().all(is_next)
            })
            .unwrap_or_else(|| panic!("no serial order explains operation {first}: {:?}", history[&first]));
        let (number, taken) = remaining.remove(next);

        replies.remove(&reply_of(number));
        for step in taken {
            steps.remove(&step);
            values.insert(step.0, step.1 / 2);
        }
    }
}

#[test]
#[should_panic(expected = "no serial order")]
fn opposite_orders_on_two_counters_are_detected() {
    let history = [1, 2].map(|number| (number, Observation::new(Operation::Pair { key: 0, other: 1 }, 0)));
    let journal = [(1, (0, 1)), (2, (0, 2)), (1 + SECOND, (1, 2)), (2 + SECOND, (1, 1))];
    check_serializable(&history.into(), &journal.into());
}
