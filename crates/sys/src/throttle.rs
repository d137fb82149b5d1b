//! Limits the CPU share of background work, such as scans, backtests and schema changes, while the node is
//! busy with transactions. A low priority alone still leaves such a thread a share of a saturated CPU.

use crate::{clock, threads};
use std::time::{Duration, Instant};

/// Number of steps between clock reads.
const STEPS_PER_CHECK: u32 = 16;
/// Minimum time between two pauses.
const WORK_INTERVAL: Duration = Duration::from_micros(500);
/// Length of a pause, as a multiple of the CPU time used since the last one.
const PAUSE_FACTOR: u32 = 4;
/// Interval over which the load is measured. It spans several scheduler ticks and log writes.
const LOAD_INTERVAL: Duration = Duration::from_millis(20);

/// A throttle for the thread that creates it.
pub struct Throttle {
    commits: Box<dyn Fn() -> u64 + Send>,
    sample: LoadSample,
    is_busy: bool,
    steps: u32,
    resumed_at: Instant,
    /// The thread's CPU time at `resumed_at`.
    cpu_time: Duration,
}

impl Throttle {
    /// Creates a throttle. `commits` returns a counter that increases while transactions commit.
    pub fn new(commits: impl Fn() -> u64 + Send + 'static) -> Throttle {
        Throttle {
            sample: LoadSample::take(commits()),
            commits: Box::new(commits),
            is_busy: false,
            steps: 0,
            resumed_at: clock::now(),
            cpu_time: clock::thread_time(),
        }
    }

    /// Records a step of about a microsecond, and occasionally calls [`Throttle::pause_if_busy`].
    pub fn step(&mut self) {
        self.steps = (self.steps + 1) % STEPS_PER_CHECK;
        if self.steps == 0 {
            self.pause_if_busy();
        }
    }

    /// Sleeps in proportion to the work done if the node is busy. Returns the length of the pause.
    pub fn pause_if_busy(&mut self) -> Duration {
        let now = clock::now();
        if now - self.resumed_at < WORK_INTERVAL {
            return Duration::ZERO;
        }

        if now - self.sample.at >= LOAD_INTERVAL {
            let previous = std::mem::replace(&mut self.sample, LoadSample::take((self.commits)()));
            self.is_busy = self.sample.is_busy_since(&previous, threads::cpu_count());
        }

        let previous = std::mem::replace(&mut self.cpu_time, clock::thread_time());
        let mut pause = Duration::ZERO;
        if self.is_busy {
            pause = self.cpu_time.saturating_sub(previous) * PAUSE_FACTOR;
            std::thread::park_timeout(pause);
        }

        self.resumed_at = clock::now();
        pause
    }
}

struct LoadSample {
    at: Instant,
    commits: u64,
    /// CPU time of the process's other threads.
    other_cpu_time: Duration,
}

impl LoadSample {
    fn take(commits: u64) -> LoadSample {
        let other_cpu_time = clock::process_time().saturating_sub(clock::thread_time());
        LoadSample { at: clock::now(), commits, other_cpu_time }
    }

    /// Returns whether transactions committed and the other threads used over 75% of the remaining CPUs.
    fn is_busy_since(&self, previous: &LoadSample, cpus: u32) -> bool {
        let capacity = (self.at - previous.at) * (cpus - 1);
        self.commits != previous.commits
            && self.other_cpu_time.saturating_sub(previous.other_cpu_time) > capacity * 3 / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_requires_commits_and_high_cpu_load() {
        let ms = Duration::from_millis;
        let start = LoadSample { at: clock::now(), commits: 0, other_cpu_time: Duration::ZERO };
        let is_busy = |commits, cpu_ms, cpus| {
            let end = LoadSample { at: start.at + ms(10), commits, other_cpu_time: ms(cpu_ms) };
            end.is_busy_since(&start, cpus)
        };

        assert!(is_busy(1, 8, 2) && is_busy(1, 60, 8));
        assert!(!is_busy(1, 7, 2) && !is_busy(1, 40, 8));
        assert!(!is_busy(0, 10, 2), "background tasks do not throttle each other");
    }
}
