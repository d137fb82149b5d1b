//! How a node takes a dense stream of calls on a machine that stalls. A virtual processor that is woken every
//! fraction of a millisecond counts as busy for its host, and a machine that has spent its budget so stands
//! still until the next period. So the net thread pauses after each round of calls, and the log syncs once
//! for the round. The figures are in docs/DESIGN.md, "Where does the tail come from?".
//!
//! Stalls or not, a single node syncs once for a round of a few calls: its rest takes less time than a sync.
//!
//! Time is an argument, in microseconds of the stopwatch. It never knows: what the calls are.

use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

/// It is longer than a host polls for a wake-up, and mostly longer than the round's sync.
pub(super) const PAUSE: Duration = Duration::from_micros(500);

/// The log waits so long for the executors that are still at their part of a round.
pub(super) const ROUND_WAIT: Duration = Duration::from_micros(400);

/// Pacing ends the stalls that it was begun for, so they are remembered for long.
const STALL_MEMORY_US: u64 = 600_000_000;

/// Calls are counted over so long.
const PERIOD_US: u64 = 25_000;

/// Slower streams are not paced: their callers may wait for each reply, and would get less done.
const CALLS_PER_MS_MIN: u64 = 200;

/// After a larger or a longer round the node is behind, and has no time for a pause.
const ROUND_CALLS_MAX: usize = 1_500;
const ROUND_US_MAX: u64 = 1_200;

/// What the net thread, the log thread and the executors tell each other about it.
#[derive(Debug, Default)]
pub struct Pacing {
    is_allowed: bool,
    may_place_threads: bool,
    stalls_until_us: AtomicU64,
    on_until_us: AtomicU64,
    running_executors: AtomicUsize,
    small_round: Mutex<()>,
}

impl Pacing {
    /// Pacing that may begin; the default one never does.
    pub(crate) fn allowed(may_place_threads: bool) -> Pacing {
        Pacing { is_allowed: true, may_place_threads, ..Pacing::default() }
    }

    #[cfg(test)]
    pub(super) fn always_on() -> Pacing {
        Pacing { on_until_us: u64::MAX.into(), ..Pacing::default() }
    }

    /// Syncs have stalled again and again.
    pub(super) fn note_stalls(&self, now_us: u64) {
        if self.is_allowed {
            self.stalls_until_us.store(now_us + STALL_MEMORY_US, Relaxed);
        }
    }

    pub(super) fn is_on(&self, now_us: u64) -> bool {
        now_us < self.on_until_us.load(Relaxed)
    }

    /// Whether the net thread is to have a processor for itself, which then really sleeps in the pauses.
    pub(super) fn wants_net_core(&self, now_us: u64) -> bool {
        self.may_place_threads && self.is_on(now_us)
    }

    /// An executor runs calls in `work`, and proposes what they have changed right after it.
    pub(super) fn run_calls(&self, work: impl FnOnce()) {
        self.running_executors.fetch_add(1, Relaxed);
        work();
        self.running_executors.fetch_sub(1, Relaxed);
    }

    /// The net thread is about to run a few calls of several executors, and keeps the guard until it has.
    pub(super) fn begin_small_round(&self) -> Option<MutexGuard<'_, ()>> {
        self.is_allowed.then(|| self.small_round.try_lock()).flatten()
    }

    /// Returns when all of a small round has reached the log, or at the deadline: a call may take long.
    pub(super) fn wait_for_small_round(&self, deadline: Instant) {
        drop(self.small_round.try_lock_until(deadline));
    }

    /// Whether more of a paced round is about to reach the log.
    pub(super) fn is_round_open(&self, now_us: u64) -> bool {
        self.is_on(now_us) && self.running_executors.load(Relaxed) > 0
    }
}

/// The calls that the net thread has taken in lately.
#[derive(Debug, Default)]
pub(super) struct Intake {
    since_us: u64,
    calls: u64,
}

impl Intake {
    /// Counts a round, and answers whether a pause follows it.
    pub(super) fn after_round(
        &mut self,
        pacing: &Pacing,
        calls: usize,
        began_us: u64,
        ended_us: u64,
    ) -> bool {
        let keeps_up = calls <= ROUND_CALLS_MAX && ended_us - began_us <= ROUND_US_MAX;
        if keeps_up {
            self.calls += calls as u64;
        }
        let elapsed_us = ended_us - self.since_us;
        if elapsed_us >= PERIOD_US {
            let is_dense = self.calls * 1_000 >= CALLS_PER_MS_MIN * elapsed_us;
            if is_dense && ended_us < pacing.stalls_until_us.load(Relaxed) {
                // It outlasts a stall and the backlog behind it.
                pacing.on_until_us.store(ended_us + 4 * PERIOD_US, Relaxed);
            }
            *self = Intake { since_us: ended_us, calls: 0 };
        }
        calls > 0 && keeps_up && pacing.is_on(ended_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock;

    /// How many of 200 rounds, 2 ms apart, are followed by a pause.
    fn pauses(pacing: &Pacing, from_us: u64, calls: usize, round_us: u64) -> usize {
        let mut intake = Intake { since_us: from_us, calls: 0 };
        let ends_us = (1..=200).map(|round| from_us + round * 2_000);
        ends_us.filter(|end_us| intake.after_round(pacing, calls, end_us - round_us, *end_us)).count()
    }

    fn after_stalls(pacing: Pacing) -> Pacing {
        pacing.note_stalls(0);
        pacing
    }

    #[test]
    fn only_a_dense_stream_on_a_machine_that_stalls_is_paced() {
        let stalling = || after_stalls(Pacing::allowed(true));
        assert_eq!(pauses(&stalling(), 0, 400, 500), 188, "from the end of the first period");
        assert_eq!(pauses(&stalling(), 0, 399, 500), 0, "a slow stream");
        assert_eq!(pauses(&stalling(), STALL_MEMORY_US, 400, 500), 0, "stalls of long ago");
        assert_eq!(pauses(&Pacing::allowed(true), 0, 400, 500), 0, "a calm machine");
        assert_eq!(pauses(&after_stalls(Pacing::default()), 0, 400, 500), 0, "not allowed");
    }

    #[test]
    fn pauses_end_at_once_when_the_node_is_behind_and_soon_when_calls_are_few() {
        for (calls, round_us, expected) in [(1_501, 500, 0), (400, 1_201, 0), (0, 5, 0), (1, 5, 44)] {
            let pacing = after_stalls(Pacing::allowed(true));
            pauses(&pacing, 0, 400, 500);
            assert!(pacing.wants_net_core(400_000));
            assert_eq!(pauses(&pacing, 400_000, calls, round_us), expected, "{calls} calls");
            assert!(!pacing.wants_net_core(500_000));
        }
    }

    #[test]
    fn the_log_waits_for_a_small_round_until_it_ends_or_until_the_deadline() {
        let pacing = Pacing::allowed(false);
        let round = pacing.begin_small_round();
        let deadline = clock::now() + Duration::from_millis(20);
        pacing.wait_for_small_round(deadline);
        assert!(clock::now() >= deadline);
        std::thread::scope(|scope| {
            scope.spawn(|| pacing.wait_for_small_round(deadline + Duration::from_secs(3_600)));
            drop(round);
        });
        assert!(Pacing::default().begin_small_round().is_none());
    }

    #[test]
    fn the_log_waits_only_for_an_executor_that_runs_paced_calls() {
        let pacing = after_stalls(Pacing::allowed(false));
        pacing.run_calls(|| assert!(!pacing.is_round_open(0)));
        pauses(&pacing, 0, 400, 500);
        pacing.run_calls(|| assert!(pacing.is_round_open(400_000)));
        assert!(!pacing.is_round_open(400_000) && !pacing.wants_net_core(400_000));
    }
}
