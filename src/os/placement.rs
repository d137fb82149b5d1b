//! How a minute of computing shares a machine of two processors with calls, so that one of the two sleeps
//! for a part of the time. That helps a virtual machine whose host seems to count its own work for each sync
//! against the same two processors, and to stop both when they are spent (docs/DESIGN.md).
//!
//! Calls keep to the processor that the disk interrupts. While they are few, the work fills their gaps there.
//! Beside many it takes the other processor, and pauses for a quarter of the time.
//!
//! Never knows: what the work is.

use super::{
    clock, process,
    threads::{CALLER, allowed_processors, processors_of, set_processors},
};
use parking_lot::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The names of the threads that each call goes through.
pub(crate) const NET_THREAD: &str = "net";
pub(crate) const LOG_THREAD: &str = "log";

/// The thread that asks for memory ahead can't yield within a huge page, so it takes the other processor.
pub(super) const MEMORY_THREAD: &str = "memory";

/// Calls a second from which the work takes the other processor, and below which it comes back. Sharing one
/// was measured to do no harm at 2,500, and brought stalls of 80 ms at 3,200.
const MANY_CALLS: u128 = 3_000;
const FEW_CALLS: u128 = 2_500;
/// Calls are counted over so much time, which is many of the ticks at which executors tell their number.
const RATE_PERIOD: Duration = Duration::from_secs(1);

/// Several of both fit into the 100 ms over which hosts count processor time.
const STINT: Duration = Duration::from_millis(18);
const PAUSE: Duration = Duration::from_millis(6);

/// Calls that have needed both processors keep them for so long.
const RELEASE_LASTS: Duration = Duration::from_millis(100);

/// One placement at a time moves the node's threads.
pub(super) static TURN: Mutex<()> = Mutex::new(());

/// Tells how many calls the node has had so far.
pub(crate) type CallCounter = Box<dyn Fn() -> u64 + Send>;

/// Of the thread that makes it, which has to yield often. Calls get both processors back when it is dropped.
pub(super) struct Placement {
    /// The spare one, and the disk's.
    processors: [usize; 2],
    calls: CallCounter,
    schedule: Schedule,
    plan: Plan,
    /// More work at the same time only moves itself, until the first ends.
    turn: Option<MutexGuard<'static, ()>>,
}

/// Who keeps to the disk's processor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Plan {
    holds_calls: bool,
    holds_work: bool,
}

impl Placement {
    /// `None` unless there are exactly two processors.
    pub(super) fn new(calls: CallCounter) -> Option<Placement> {
        let mut processors: [usize; 2] = allowed_processors().try_into().ok()?;
        processors.sort_by_key(|number| process::disk_interrupts(*number));
        set_processors(CALLER, &processors[..1]);
        let schedule = Schedule::new(clock::now(), calls());
        Some(Placement { processors, calls, schedule, plan: Plan::default(), turn: None })
    }

    /// Moves threads as the load asks, and answers how long the work pauses now.
    pub(super) fn adjust(&mut self, now: Instant, is_loaded: bool) -> Duration {
        self.turn = self.turn.take().or_else(|| TURN.try_lock());
        let mut plan = self.schedule.plan(now, is_loaded, &self.calls);
        plan.holds_calls &= self.turn.is_some();
        self.follow(plan);
        if is_loaded { Duration::ZERO } else { self.schedule.pause(now) }
    }

    fn follow(&mut self, plan: Plan) {
        let before = std::mem::replace(&mut self.plan, plan);
        if plan.holds_calls != before.holds_calls {
            self.hold_calls(plan.holds_calls);
        }
        if plan != before {
            set_processors(CALLER, &[self.processors[usize::from(plan.holds_work)]]);
        }
    }

    fn hold_calls(&self, holds: bool) {
        let (spare, of_disk) = self.processors.split_at(1);
        // A listing may leave threads out when others end meanwhile, so there are two.
        for (thread, name) in [process::threads(), process::threads()].concat() {
            let wanted = match &*name {
                NET_THREAD | LOG_THREAD if holds => of_disk,
                MEMORY_THREAD if holds => spare,
                // Threads that the net thread has started meanwhile keep to one processor, too.
                _ if !holds && processors_of(thread).len() == 1 => &self.processors,
                _ => continue,
            };
            set_processors(thread, wanted);
        }
    }
}

impl Drop for Placement {
    fn drop(&mut self) {
        self.follow(Plan::default());
    }
}

/// Decides where threads run, and when the work pauses.
struct Schedule {
    /// When the calls were counted last, and how many there had been.
    counted_at: Instant,
    calls_before: u64,
    has_many_calls: bool,
    stint_began: Instant,
    released_until: Instant,
}

impl Schedule {
    /// Calls are taken to be many until they are counted, for that mistake costs them less than the other.
    fn new(now: Instant, calls: u64) -> Schedule {
        Schedule {
            counted_at: now,
            calls_before: calls,
            has_many_calls: true,
            stint_began: now,
            released_until: now,
        }
    }

    fn plan(&mut self, now: Instant, is_loaded: bool, calls: impl FnOnce() -> u64) -> Plan {
        let elapsed = now - self.counted_at;
        if elapsed >= RATE_PERIOD {
            let before = std::mem::replace(&mut self.calls_before, calls());
            let rate = u128::from(self.calls_before.saturating_sub(before)) * 1_000 / elapsed.as_millis();
            self.has_many_calls = rate >= if self.has_many_calls { FEW_CALLS } else { MANY_CALLS };
            self.counted_at = now;
        }
        if is_loaded {
            self.released_until = now + RELEASE_LASTS;
        }
        Plan { holds_calls: now >= self.released_until, holds_work: !self.has_many_calls }
    }

    fn pause(&mut self, now: Instant) -> Duration {
        if !self.has_many_calls || now < self.stint_began + STINT {
            return Duration::ZERO;
        }
        self.stint_began = now + PAUSE;
        PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_fills_the_gaps_of_few_calls_and_pauses_beside_many() {
        let mut now = clock::now();
        let (mut schedule, mut calls) = (Schedule::new(now, 0), 0);
        let seen = [0, 2_800, 5_000, 2_800, 2_000].map(|rate| {
            (now, calls) = (now + RATE_PERIOD, calls + rate);
            let plan = schedule.plan(now, false, || calls);
            let pauses = (0..960).map(|ms| schedule.pause(now + Duration::from_millis(ms)));
            (plan.holds_work, pauses.sum::<Duration>().as_millis())
        });
        assert_eq!(seen, [(true, 0), (true, 0), (false, 240), (false, 240), (true, 0)]);
    }

    #[test]
    fn the_net_thread_and_those_that_it_starts_get_both_processors_back() {
        let as_net_thread = || {
            let (both, (moved, awaited)) = (allowed_processors(), crossbeam::channel::bounded(0));
            let work = move || {
                let turn = TURN.lock();
                let mut placement = Placement::new(Box::new(|| 0)).expect("there are two processors");
                placement.turn = Some(turn);
                let start = placement.schedule.counted_at;
                // The last message is taken when the test has seen enough.
                for periods in 0..3 {
                    placement.adjust(start + RATE_PERIOD * periods, false);
                    moved.send(processors_of(CALLER)).expect("the test listens");
                }
            };
            let work = std::thread::Builder::new().name("rules".into()).spawn(work).expect("a thread");
            let mut apart = [awaited.recv().expect("it has moved them"), processors_of(CALLER)].concat();
            apart.sort_unstable();
            assert_eq!(apart, both);
            assert_eq!(awaited.recv(), Ok(processors_of(CALLER)), "it joins calls that are few");
            let started = std::thread::spawn(move || {
                awaited.recv().expect("it goes on");
                work.join().expect("no panic");
                processors_of(CALLER)
            });
            assert_eq!([&started.join().expect("no panic"), &processors_of(CALLER)], [&both; 2]);
        };
        if allowed_processors().len() != 2 {
            return eprintln!("skipped: this machine does not have two processors");
        }
        let net = std::thread::Builder::new().name(NET_THREAD.into()).spawn(as_net_thread);
        net.expect("a thread").join().expect("no panic");
    }

    #[test]
    fn calls_get_both_processors_under_load_and_for_a_while_after() {
        let now = clock::now();
        let mut schedule = Schedule::new(now, 0);
        let seen = [(0, false), (1, true), (100, false), (101, false)].map(|(ms, is_loaded)| {
            schedule.plan(now + Duration::from_millis(ms), is_loaded, || 0).holds_calls
        });
        assert_eq!(seen, [true, false, false, true]);
    }
}
