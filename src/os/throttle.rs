//! Spreads computing that no call waits for over time, while calls want the processors. A low priority alone
//! is not enough: such a thread still gets a share of a busy processor, and calls wait behind it.

use super::{
    clock,
    placement::{CallCounter, Placement},
    threads,
};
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
    /// Only long work has them.
    yields: Option<Yields>,
    placement: Option<Placement>,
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

/// Linux lets a thread that is woken wait behind one of a lower priority if it has had more than its share
/// lately, as the log's thread has in the middle of a sync. So long work offers its processor all the time.
struct Yields {
    last: Instant,
    /// When the thread's share of its processor was measured last, and how long it had had one by then.
    since: Instant,
    worked_before: Duration,
    /// Whether another thread computes there. Each yield would give that one a whole time slice.
    is_crowded: bool,
}

const YIELD_EVERY: Duration = Duration::from_micros(50);
/// The share is measured over so much time, of which a stall of a virtual machine is a small part.
const SHARE_PERIOD: Duration = Duration::from_millis(100);

impl Yields {
    fn new(now: Instant, worked: Duration) -> Yields {
        Yields { last: now, since: now, worked_before: worked, is_crowded: false }
    }

    /// `worked`: how long the thread has had a processor.
    fn is_due(&mut self, now: Instant, worked: impl FnOnce() -> Duration) -> bool {
        if now - self.since >= SHARE_PERIOD {
            let before = std::mem::replace(&mut self.worked_before, worked());
            self.is_crowded = self.worked_before.saturating_sub(before) < (now - self.since) / 3;
            self.since = now;
        }
        let is_due = !self.is_crowded && now - self.last >= YIELD_EVERY;
        if is_due {
            self.last = now;
        }
        is_due
    }
}

/// The clocks are read once in so many steps.
const STEPS: u32 = 16;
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
            yields: None,
            placement: None,
        }
    }

    /// For work that grows while it waits: it only lets others go first.
    pub(crate) fn without_rests() -> Throttle {
        Throttle { rests: Rests::Never, ..Throttle::new() }
    }

    /// For work of minutes that somebody sits and waits for. A few calls interrupt it all the time, and to
    /// rest after each of them would double its time and spare them nothing.
    pub(crate) fn for_long_work() -> Throttle {
        let yields = Some(Yields::new(clock::now(), clock::thread_time()));
        Throttle { rests: Rests::UnderLoad, yields, ..Throttle::new() }
    }

    /// Makes a [`Placement`], where the machine is that small. The thread must not wait for anything from
    /// now on: only its steps give both processors back to calls that need them.
    pub(crate) fn place_beside_calls(&mut self, calls: CallCounter) {
        self.placement = Placement::new(calls);
    }

    /// Called after each small step of the work, of a microsecond or so; rests now and then.
    pub(crate) fn step(&mut self) {
        self.steps += 1;
        if self.steps < STEPS {
            return;
        }
        self.steps = 0;
        // This clock costs no call of the system, as that of the thread's own time does.
        let now = clock::now();
        if self.yields.as_mut().is_some_and(|yields| yields.is_due(now, clock::thread_time)) {
            std::thread::yield_now();
        }
        if now - self.began >= WORK {
            let is_loaded = self.rests == Rests::UnderLoad && self.load.is_high();
            let pause = self.placement.as_mut().map_or(Duration::ZERO, |it| it.adjust(now, is_loaded));
            if !pause.is_zero() {
                std::thread::park_timeout(pause);
            }
            // Even the shortest nap lets those run who would wait for the end of this thread's time slice.
            let naps = self.yields.as_ref().is_none_or(|yields| yields.is_crowded);
            self.rest(Duration::from_micros(naps.into()), is_loaded, || true);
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

    #[test]
    fn long_work_yields_unless_that_leaves_it_too_little_of_its_processor() {
        let (mut now, mut worked) = (clock::now(), Duration::ZERO);
        let mut yields = Yields::new(now, worked);
        // How often it yields in the second of two periods, with steps of 10 µs and so much of them its own.
        let mut count = |own_us: u64| {
            let mut is_due = |_: &u32| {
                now += Duration::from_micros(10);
                worked += Duration::from_micros(own_us);
                yields.is_due(now, || worked)
            };
            (0..20_000).filter(|step| is_due(step) && *step >= 10_000).count()
        };
        assert_eq!([10, 4, 3, 1, 9].map(&mut count), [2_000, 2_000, 0, 0, 2_000]);
    }
}
