//! Spreads computing that no call waits for over time, while calls want the processors. A low priority alone
//! is not enough: such a thread still gets a share of a busy processor, and calls wait behind it.

use super::{clock, threads};
use std::time::{Duration, Instant};

/// Of one thread: the one that makes it and does the steps.
pub(crate) struct Throttle {
    steps: u32,
    rests: Rests,
    /// Since the last rest, by the clock and on a processor.
    began: Instant,
    worked_before: Duration,
    load: ProcessorLoad,
    /// When calls were seen last.
    last_calls: Option<Instant>,
}

/// When a thread rests for longer than a nap.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rests {
    /// Whenever it had to wait for a processor.
    AfterWaiting,
    /// While the [`ProcessorLoad`] is high.
    UnderLoad,
    Never,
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
        let processors = threads::processors();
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
            rests: Rests::AfterWaiting,
            began: clock::now(),
            worked_before: clock::thread_time(),
            load: ProcessorLoad::new(),
            last_calls: None,
        }
    }

    /// For work that grows while it waits: it only lets others go first.
    pub(crate) fn without_rests() -> Throttle {
        Throttle { rests: Rests::Never, ..Throttle::new() }
    }

    /// For work of minutes that somebody sits and waits for. A few calls interrupt it all the time, and to
    /// rest after each of them would double its time and spare them nothing.
    pub(crate) fn for_long_work() -> Throttle {
        Throttle { rests: Rests::UnderLoad, ..Throttle::new() }
    }

    /// Called after each small step of the work, of a microsecond or so; rests now and then.
    pub(crate) fn step(&mut self) {
        self.steps += 1;
        if self.steps < STEPS {
            return;
        }
        self.steps = 0;
        // This clock costs no call of the system, as that of the thread's own time does.
        if self.began.elapsed() >= WORK {
            let is_loaded = self.rests == Rests::UnderLoad && self.load.is_high();
            // Even the shortest nap lets those run who would wait for the end of this thread's time slice.
            self.rest(Duration::from_micros(1), is_loaded, || true);
        }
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
        let due = self.rests.due(is_loaded, worked, elapsed);
        self.last_calls = has_calls().then(clock::now).or(self.last_calls);
        let is_in_the_way = self.last_calls.is_some_and(|seen| seen.elapsed() < CALLS_LAST);
        let rest = if !due.is_zero() && is_in_the_way { due } else { least };
        if !rest.is_zero() {
            std::thread::park_timeout(rest);
        }
        (self.began, self.worked_before) = (clock::now(), clock::thread_time());
        rest
    }
}

impl Rests {
    /// How long a thread rests that has had a processor for a part of the time that has elapsed.
    fn due(self, is_loaded: bool, worked: Duration, elapsed: Duration) -> Duration {
        match self {
            Rests::Never => Duration::ZERO,
            // The longer it has waited for its processor, the nearer the node is to falling behind its calls.
            _ if is_loaded => elapsed.clamp(worked, worked * REST) * REST,
            // A thread that had to wait an eighth as long as it has worked is in others' way.
            Rests::AfterWaiting if elapsed.saturating_sub(worked) > worked / 8 => worked * REST,
            Rests::AfterWaiting | Rests::UnderLoad => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_rests_only_where_processors_are_wanted() {
        let ms = Duration::from_millis;
        let unloaded = |rests: Rests| [8, 9, 10].map(|elapsed| rests.due(false, ms(8), ms(elapsed)));
        assert_eq!(unloaded(Rests::AfterWaiting), [ms(0), ms(0), ms(32)]);
        assert_eq!([Rests::UnderLoad, Rests::Never].map(unloaded), [[ms(0); 3]; 2]);
        let loaded = |rests: Rests| [1, 2, 50].map(|elapsed| rests.due(true, ms(1), ms(elapsed)));
        assert_eq!([Rests::AfterWaiting, Rests::UnderLoad].map(loaded), [[ms(4), ms(8), ms(16)]; 2]);
        assert_eq!(loaded(Rests::Never), [ms(0); 3]);
        assert!(needs_all(2, ms(8), ms(10)) && !needs_all(2, ms(7), ms(10)) && !needs_all(8, ms(40), ms(10)));
    }
}
