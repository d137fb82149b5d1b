//! In-memory statistics of a policy. Decision counters are per thread, because a shared atomic would stall on
//! pending writes and move its cache line between executors.

use super::text::text_of;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::{
    hash::BuildHasher as _,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use thread_local::ThreadLocal;
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::value::Value;

const OUTCOMES: usize = Outcome::ALL.len();

/// Per-thread counters of outcomes and rule hits, readable from any thread.
#[derive(Debug, Default)]
pub struct DecisionCounters {
    rules: usize,
    /// One counter per outcome, followed by one per rule. Counters outlive the thread that wrote them.
    threads: ThreadLocal<Box<[AtomicU64]>>,
}

impl DecisionCounters {
    pub fn new(rules: usize) -> DecisionCounters {
        DecisionCounters { rules, threads: ThreadLocal::new() }
    }

    /// Records a decision. `hits` holds the indexes of the rules that matched.
    #[inline]
    pub fn add(&self, outcome: Outcome, hits: &[u16]) {
        debug_assert!(hits.iter().all(|hit| usize::from(*hit) < self.rules), "a hit is not of this policy");

        let local = self.threads.get_or(|| (0..OUTCOMES + self.rules).map(|_| AtomicU64::new(0)).collect());
        // Only this thread writes these counters, so a separate load and store cannot lose an update.
        let add = |count: &AtomicU64| count.store(load(count).wrapping_add(1), Ordering::Relaxed);
        add(&local[outcome as usize]);
        for hit in hits.iter() {
            add(&local[OUTCOMES + usize::from(*hit)]);
        }
    }

    /// Returns the total number of decisions.
    pub fn decisions(&self) -> u64 {
        self.outcomes().iter().sum()
    }

    /// Returns the number of decisions per outcome, in the order of [`Outcome::ALL`].
    pub fn outcomes(&self) -> [u64; OUTCOMES] {
        std::array::from_fn(|outcome| self.sum(outcome))
    }

    /// Returns the hit count of each rule, in policy order.
    pub fn hits(&self) -> impl Iterator<Item = u64> {
        (0..self.rules).map(|rule| self.sum(OUTCOMES + rule))
    }

    fn sum(&self, index: usize) -> u64 {
        self.threads.iter().map(|counts| load(&counts[index])).sum()
    }
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// In-memory statistics, collected since the policy was compiled.
#[derive(Debug)]
pub struct PolicyStats {
    pub counters: DecisionCounters,
    /// One entry per rule. Only guarded rules are counted.
    pub(crate) declines: Vec<Declines>,
    pub(crate) revisions: AtomicU64,
    pub(crate) has_restamped_events: AtomicBool,
}

impl PolicyStats {
    /// Records a label change or an imported event, which wakes the decision indexer.
    pub fn record_revision(&self) {
        self.revisions.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether the side effects of any imported event have followed a much later timestamp since
    /// the last call.
    pub fn take_restamped_events(&self) -> bool {
        self.has_restamped_events.swap(false, Ordering::Relaxed)
    }

    /// Returns the number of label changes and imported events.
    pub fn revisions(&self) -> u64 {
        load(&self.revisions)
    }
}

/// The number of most-declined customers whose declines a guard ignores. If they counted, an attacker could
/// get a rule demoted by repeatedly sending events that it declines.
const HEAVIEST_CUSTOMERS: usize = 10;

/// The number of declined events that a rule matched, per customer. The map key is a hash of the customer
/// key, or `None` if the policy has no entities.
#[derive(Debug, Default)]
pub(crate) struct Declines(Mutex<FxHashMap<Option<u64>, u64>>);

impl Declines {
    pub(crate) fn add(&self, customer: Option<&Value>) {
        let hash = customer.map(|key| FxBuildHasher.hash_one(text_of(key)));
        *self.counts().entry(hash).or_default() += 1;
    }

    /// Returns the number of declines with and without the [`HEAVIEST_CUSTOMERS`].
    pub(crate) fn totals(&self) -> (u64, u64) {
        let mut counts: Vec<_> = self.counts().iter().map(|(customer, count)| (*count, *customer)).collect();
        counts.sort_unstable();
        let total = counts.iter().map(|(count, _)| count).sum();

        // Without entities, all declines share one entry, which must not be ignored as a heavy customer.
        let heaviest = counts.iter().rev().filter_map(|(count, customer)| customer.and(Some(count)));
        (total, total - heaviest.take(HEAVIEST_CUSTOMERS).sum::<u64>())
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, FxHashMap<Option<u64>, u64>> {
        self.0.lock().expect("the counts lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_exact_across_concurrent_and_exited_threads() {
        let counters = DecisionCounters::new(3);
        for outcome in [Outcome::Accept, Outcome::Block] {
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| {
                        for _ in 0..10_000 {
                            counters.add(outcome, &[0, 2]);
                        }
                    });
                }
            });
        }

        assert_eq!((counters.decisions(), counters.outcomes()[Outcome::Block as usize]), (80_000, 40_000));
        assert_eq!(Vec::from_iter(counters.hits()), [80_000, 0, 80_000]);
    }
}
