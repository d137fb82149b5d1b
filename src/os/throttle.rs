//! Spreads computing that nobody waits for over time, while calls want the processors. A low priority alone
//! is not enough: such a thread still gets a share of a busy processor, and calls wait behind it.

use super::clock;
use std::time::{Duration, Instant};

/// Of one thread: the one that makes it and does the steps.
pub(crate) struct Throttle {
    steps: u32,
    rests: bool,
    /// Since the last rest, by the clock and on a processor.
    began: Instant,
    worked_before: Duration,
}

/// The clocks are read once in so many steps.
const STEPS: u32 = 64;
/// After so much work the thread may rest.
const WORK: Duration = Duration::from_micros(500);
/// How many times as long as it has worked it rests.
const REST: u32 = 4;

impl Throttle {
    pub(crate) fn new() -> Throttle {
        Throttle { steps: 0, rests: true, began: clock::now(), worked_before: clock::thread_time() }
    }

    /// For work that grows while it waits: it only lets others go first.
    pub(crate) fn without_rests() -> Throttle {
        Throttle { rests: false, ..Throttle::new() }
    }

    /// Called after each small step of the work, of a microsecond or so; rests now and then.
    pub(crate) fn step(&mut self) {
        self.steps += 1;
        if self.steps < STEPS {
            return;
        }
        self.steps = 0;
        // Even the shortest nap lets those run who would wait for the end of this thread's time slice.
        self.rest(Duration::from_micros(1), || true);
    }

    /// The same after a step of some tens of microseconds or more, for a thread that has
    /// [short slices](super::threads::short_slices). `has_calls` is asked before a rest: the thread may have
    /// waited for a stranger, or for the host of a virtual machine. Answers how long it has rested.
    pub(crate) fn long_step(&mut self, has_calls: impl FnOnce() -> bool) -> Duration {
        self.rest(Duration::ZERO, has_calls)
    }

    /// Rests for at least so long, if enough work is done.
    fn rest(&mut self, least: Duration, has_calls: impl FnOnce() -> bool) -> Duration {
        let worked = clock::thread_time().saturating_sub(self.worked_before);
        if worked < WORK {
            return Duration::ZERO;
        }
        let due = rest(worked, self.began.elapsed());
        let rest = if self.rests && !due.is_zero() && has_calls() { due } else { least };
        if !rest.is_zero() {
            std::thread::park_timeout(rest);
        }
        *self = Throttle { rests: self.rests, ..Throttle::new() };
        rest
    }
}

/// A thread that had to wait for a processor an eighth as long as it had one is in others' way.
fn rest(worked: Duration, elapsed: Duration) -> Duration {
    let waited = elapsed.saturating_sub(worked);
    if waited > worked / 8 { worked * REST } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_rests_only_where_processors_are_wanted() {
        let ms = Duration::from_millis;
        assert_eq!(rest(ms(8), ms(8)), ms(0));
        assert_eq!(rest(ms(8), ms(9)), ms(0));
        assert_eq!(rest(ms(8), ms(10)), ms(32));
    }
}
