//! In-memory statistics of a policy. Decision counters are per thread, because a shared atomic would stall on
//! pending writes and move its cache line between executors.

use super::text::text_of;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::{
    hash::BuildHasher as _,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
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
    /// A count for each outcome, then one for each rule. Those of a thread that has ended stay.
    threads: ThreadLocal<Box<[AtomicU64]>>,
}

impl DecisionCounters {
    pub fn new(rules: usize) -> DecisionCounters {
        DecisionCounters { rules, threads: ThreadLocal::new() }
    }

    /// Counts a decision. `hits`: the positions of its rules.
    #[inline]
    pub fn add(&self, outcome: Outcome, hits: &[u16]) {
        let own = self.threads.get_or(|| (0..OUTCOMES + self.rules).map(|_| AtomicU64::new(0)).collect());
        // No other thread writes them, so a load and a store lose nothing.
        let add = |count: &AtomicU64| count.store(load(count).wrapping_add(1), Ordering::Relaxed);
        add(&own[outcome as usize]);
        hits.iter().for_each(|hit| add(&own[OUTCOMES + usize::from(*hit)]));
    }

    pub fn decisions(&self) -> u64 {
        self.outcomes().iter().sum()
    }

    /// In the order of [`Outcome::ALL`].
    pub fn outcomes(&self) -> [u64; OUTCOMES] {
        std::array::from_fn(|outcome| self.sum(outcome))
    }

    /// In the order of the policy's rules.
    pub fn hits(&self) -> impl Iterator<Item = u64> {
        (0..self.rules).map(|rule| self.sum(OUTCOMES + rule))
    }

    fn sum(&self, place: usize) -> u64 {
        self.threads.iter().map(|counts| load(&counts[place])).sum()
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
}

/// The number of most-declined customers that a guard ignores. Otherwise, an attacker could disable a rule by
/// retrying.
const HEAVIEST_CUSTOMERS: usize = 10;

/// A rule's hits in declined decisions, by hash of the customer key (`None` if the policy has no entities).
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
        let all = counts.iter().map(|(count, _)| count).sum();
        let heaviest = counts.iter().rev().filter_map(|(count, customer)| customer.and(Some(count)));
        (all, all - heaviest.take(HEAVIEST_CUSTOMERS).sum::<u64>())
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, FxHashMap<Option<u64>, u64>> {
        self.0.lock().expect("no code panics while it holds the counts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_lost_among_threads_that_count_at_once_or_one_after_the_other() {
        let counters = DecisionCounters::new(3);
        for outcome in [Outcome::Accept, Outcome::Block] {
            let count = || (0..10_000).for_each(|_| counters.add(outcome, &[0, 2]));
            std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(count))));
        }
        assert_eq!((counters.decisions(), counters.outcomes()[Outcome::Block as usize]), (80_000, 40_000));
        assert_eq!(Vec::from_iter(counters.hits()), [80_000, 0, 80_000]);
    }
}
