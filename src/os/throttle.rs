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
    load: ProcessorLoad,
    /// When calls were seen last.
    last_calls: Option<Instant>,
}

/// Calls count as there for so long after they were seen. The busier a node is, the longer its rounds are,
/// and the less often they show.
const CALLS_LAST: Duration = Duration::from_millis(50);

/// Whether the process's other threads leave no processor free. A thread that never has to wait is in their
/// way all the same then, for they share the rest among them.
#[derive(Clone, Copy)]
struct ProcessorLoad {
    processors: u32,
    /// When it was measured last, and how long the others had had processors by then.
    since: Instant,
    others_before: Duration,
    is_high: bool,
}

/// The load is measured over so much time, which is several of the scheduler's ticks.
const LOAD_PERIOD: Duration = Duration::from_millis(10);

impl ProcessorLoad {
    fn new() -> ProcessorLoad {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
        ProcessorLoad { processors, since: clock::now(), others_before: others_time(), is_high: false }
    }

    fn is_high(&mut self) -> bool {
        let elapsed = self.since.elapsed();
        if elapsed >= LOAD_PERIOD {
            let before = std::mem::replace(&mut self.others_before, others_time());
            self.is_high = needs_all(self.processors, self.others_before.saturating_sub(before), elapsed);
            self.since += elapsed;
        }
        self.is_high
    }
}

fn others_time() -> Duration {
    clock::process_time().saturating_sub(clock::thread_time())
}

/// Whether work of so much time would keep all processors but one three quarters busy.
fn needs_all(processors: u32, work: Duration, elapsed: Duration) -> bool {
    work > elapsed * (processors - 1) * 3 / 4
}

/// The clocks are read once in so many steps.
const STEPS: u32 = 64;
/// After so much work the thread may rest.
const WORK: Duration = Duration::from_micros(500);
/// How many times as long as it has worked it rests.
const REST: u32 = 4;

impl Throttle {
    pub(crate) fn new() -> Throttle {
        Throttle {
            steps: 0,
            rests: true,
            began: clock::now(),
            worked_before: clock::thread_time(),
            load: ProcessorLoad::new(),
            last_calls: None,
        }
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
        self.rest(Duration::from_micros(1), false, || true);
    }

    /// The same after a step of some tens of microseconds or more, for a thread that has
    /// [short slices](super::threads::short_slices); it also rests while the [`ProcessorLoad`] is high. It
    /// rests only if `has_calls` said so lately: it may have waited for a stranger, or for the host of a
    /// virtual machine. Answers how long it has rested.
    pub(crate) fn long_step(&mut self, has_calls: impl FnOnce() -> bool) -> Duration {
        let is_loaded = self.load.is_high();
        self.rest(Duration::ZERO, is_loaded, has_calls)
    }

    /// Rests for at least so long, if enough work is done.
    fn rest(&mut self, least: Duration, is_loaded: bool, has_calls: impl FnOnce() -> bool) -> Duration {
        let worked = clock::thread_time().saturating_sub(self.worked_before);
        if worked < WORK {
            return Duration::ZERO;
        }
        let elapsed = self.began.elapsed();
        let due = if is_loaded { rest_under_load(worked, elapsed) } else { rest(worked, elapsed) };
        self.last_calls = has_calls().then(clock::now).or(self.last_calls);
        let is_in_the_way = self.last_calls.is_some_and(|seen| seen.elapsed() < CALLS_LAST);
        let rest = if self.rests && !due.is_zero() && is_in_the_way { due } else { least };
        if !rest.is_zero() {
            std::thread::park_timeout(rest);
        }
        (self.began, self.worked_before) = (clock::now(), clock::thread_time());
        rest
    }
}

/// A thread that had to wait for a processor an eighth as long as it had one is in others' way.
fn rest(worked: Duration, elapsed: Duration) -> Duration {
    let waited = elapsed.saturating_sub(worked);
    if waited > worked / 8 { worked * REST } else { Duration::ZERO }
}

/// The longer a thread has waited for its processor, the nearer the node is to falling behind its calls.
fn rest_under_load(worked: Duration, elapsed: Duration) -> Duration {
    elapsed.clamp(worked, worked * REST) * REST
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
        assert_eq!([1, 2, 50].map(|elapsed| rest_under_load(ms(1), ms(elapsed))), [ms(4), ms(8), ms(16)]);
        assert!(needs_all(2, ms(8), ms(10)) && !needs_all(2, ms(7), ms(10)) && !needs_all(8, ms(40), ms(10)));
    }
}
