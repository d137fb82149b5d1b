//! How a minute of computing shares a machine of two processors with calls. The work *reserves* the processor
//! that the disk interrupts less, the threads of calls keep to the other, and the work pauses for a quarter
//! of the time. Its processor then really sleeps. That helps a virtual machine whose host seems to count its
//! own work for each sync against the same two processors, and to stop both when they are spent
//! (docs/DESIGN.md).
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

/// The thread that asks for memory ahead does so for the work, and goes with it.
pub(super) const MEMORY_THREAD: &str = "memory";

/// Several of both fit into the 100 ms over which hosts count processor time.
const STINT: Duration = Duration::from_millis(18);
const PAUSE: Duration = Duration::from_millis(6);

/// Calls that have needed both processors keep them for so long.
const SHARING: Duration = Duration::from_millis(100);

/// There is one reservation at a time.
pub(super) static TURN: Mutex<()> = Mutex::new(());

/// Of the thread that makes it. Calls have both processors again when it is dropped.
pub(super) struct Reservation {
    /// The work's, and that of calls.
    processors: [usize; 2],
    schedule: Schedule,
    is_exclusive: bool,
    /// More work at the same time only joins the first on its processor, until that one ends.
    turn: Option<MutexGuard<'static, ()>>,
}

impl Reservation {
    /// `None` unless there are exactly two processors.
    pub(super) fn new() -> Option<Reservation> {
        let mut processors: [usize; 2] = allowed_processors().try_into().ok()?;
        processors.sort_by_key(|number| process::disk_interrupts(*number));
        set_processors(CALLER, &processors[..1]);
        Some(Reservation {
            processors,
            schedule: Schedule::new(clock::now()),
            is_exclusive: false,
            turn: None,
        })
    }

    /// Moves the threads of calls as the load asks, and answers how long the work pauses now.
    /// `others`: how long the process's other threads have had processors.
    pub(super) fn adjust(
        &mut self,
        now: Instant,
        is_loaded: bool,
        others: impl FnOnce() -> Duration,
    ) -> Duration {
        self.turn = self.turn.take().or_else(|| TURN.try_lock());
        let is_exclusive = self.schedule.is_exclusive(now, is_loaded) && self.turn.is_some();
        self.set_exclusive(is_exclusive);
        if is_loaded { Duration::ZERO } else { self.schedule.pause(now, others) }
    }

    fn set_exclusive(&mut self, is_exclusive: bool) {
        if std::mem::replace(&mut self.is_exclusive, is_exclusive) == is_exclusive {
            return;
        }
        let (of_work, of_calls) = self.processors.split_at(1);
        for (thread, name) in process::threads() {
            let wanted = match &*name {
                NET_THREAD | LOG_THREAD if is_exclusive => of_calls,
                MEMORY_THREAD if is_exclusive => of_work,
                // Threads that the net thread has started meanwhile keep to one processor, too.
                _ if !is_exclusive && processors_of(thread).len() == 1 => &self.processors,
                _ => continue,
            };
            set_processors(thread, wanted);
        }
        set_processors(CALLER, of_work);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set_exclusive(false);
    }
}

/// Decides when the work pauses, and when it shares its processor.
struct Schedule {
    /// When the stint began, and the others' processor time at the end of the one before.
    began: Instant,
    others_before: Duration,
    shared_until: Instant,
}

impl Schedule {
    fn new(now: Instant) -> Schedule {
        Schedule { began: now, others_before: Duration::ZERO, shared_until: now }
    }

    fn is_exclusive(&mut self, now: Instant, is_loaded: bool) -> bool {
        if is_loaded {
            self.shared_until = now + SHARING;
        }
        now >= self.shared_until
    }

    fn pause(&mut self, now: Instant, others: impl FnOnce() -> Duration) -> Duration {
        if now < self.began + STINT {
            return Duration::ZERO;
        }
        let before = std::mem::replace(&mut self.others_before, others());
        // With hardly any calls, their own processor sleeps.
        let has_calls = self.others_before.saturating_sub(before) > STINT / 16;
        let pause = if has_calls { PAUSE } else { Duration::ZERO };
        self.began = now + pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_pauses_for_a_quarter_of_the_time_but_only_beside_calls() {
        let paused_ms = |calls_percent: u32| {
            let start = clock::now();
            let (mut schedule, mut paused) = (Schedule::new(start), Duration::ZERO);
            for worked in (0..=900).map(Duration::from_millis) {
                let elapsed = worked + paused;
                paused += schedule.pause(start + elapsed, || elapsed * calls_percent / 100);
            }
            paused.as_millis()
        };
        assert_eq!([0, 2, 20].map(paused_ms), [0, 0, 300]);
    }

    #[test]
    fn the_net_thread_and_those_that_it_starts_get_both_processors_back() {
        let as_net_thread = || {
            let (both, (moved, awaited)) = (allowed_processors(), crossbeam::channel::bounded(0));
            let work = move || {
                let mut reservation = Reservation::new().expect("there are two processors");
                reservation.turn = Some(TURN.lock());
                reservation.adjust(clock::now(), false, Duration::default);
                // The second message is taken when the test has seen enough.
                (0..2).for_each(|_| moved.send(processors_of(CALLER)).expect("the test listens"));
            };
            let work = std::thread::Builder::new().name("rules".into()).spawn(work).expect("a thread");
            let mut apart = [awaited.recv().expect("it reserves"), processors_of(CALLER)].concat();
            apart.sort_unstable();
            assert_eq!(apart, both);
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
        let mut schedule = Schedule::new(now);
        let steps = [(0, false), (1, true), (100, false), (101, false)];
        let seen =
            steps.map(|(ms, is_loaded)| schedule.is_exclusive(now + Duration::from_millis(ms), is_loaded));
        assert_eq!(seen, [true, false, false, true]);
    }
}
