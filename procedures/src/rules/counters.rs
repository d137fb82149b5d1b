//! How often a policy has decided, and its rules have hit, since the server has it. Each thread counts in
//! memory of its own: an addition that all threads share waits until the decision's rows have reached the
//! cache, and takes its line from the other executors. Never knows: what was decided about.

use crate::transaction::Outcome;
use std::sync::atomic::{AtomicU64, Ordering};
use thread_local::ThreadLocal;

const OUTCOMES: usize = Outcome::ALL.len();

/// Anybody may read them at any time.
#[derive(Debug, Default)]
pub struct DecisionCounters {
    rules: usize,
    /// A count for each outcome, then one for each rule. Those of a thread that has ended stay.
    threads: ThreadLocal<Box<[AtomicU64]>>,
}

impl DecisionCounters {
    pub(super) fn new(rules: usize) -> DecisionCounters {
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
