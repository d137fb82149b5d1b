//! How many of this process's processors other processes keep busy. Never knows: who they are, and what
//! follows from it.

use super::{clock, process, threads::allowed_processors};
use std::time::{Duration, Instant};

/// Idle time is told in hundredths of a second, so a shorter time says little.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// A measurement that has begun.
pub(crate) struct Neighbours {
    processors: Vec<usize>,
    since: Instant,
    available_before: Option<Duration>,
}

impl Neighbours {
    pub(crate) fn watch() -> Neighbours {
        let processors = allowed_processors();
        Neighbours { available_before: available_time(&processors), since: clock::now(), processors }
    }

    /// How many processors they have left to this process since then, at least one. `None`: they have left
    /// all, or the system does not tell. It waits if too little time has passed.
    pub(crate) fn processors_left(self) -> Option<usize> {
        while let Some(rest) = PERIOD_MIN.checked_sub(self.since.elapsed()) {
            std::thread::park_timeout(rest);
        }
        let available = available_time(&self.processors)?.saturating_sub(self.available_before?);
        processors_left(self.processors.len(), available, self.since.elapsed())
    }
}

/// How long those processors have been idle, and how long this process has had one.
fn available_time(processors: &[usize]) -> Option<Duration> {
    Some(process::idle_time(processors)? + clock::process_time())
}

fn processors_left(processors: usize, available: Duration, elapsed: Duration) -> Option<usize> {
    let left = available.div_duration_f64(elapsed).round() as usize;
    (left < processors).then_some(left.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_processor_counts_and_one_is_always_left() {
        let left = |processors, available_ms| {
            processors_left(processors, Duration::from_millis(available_ms), Duration::from_millis(100))
        };
        assert_eq!([210, 160, 140, 0].map(|ms| left(2, ms)), [None, None, Some(1), Some(1)]);
        assert_eq!(left(16, 1_020), Some(10));
    }
}
