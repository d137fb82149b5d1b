//! Open-loop scheduling of calls at a fixed rate.
//!
//! The schedule does not slow down when the server does. Measuring latency from each call's scheduled time
//! therefore avoids coordinated omission. The caller supplies the current time.

/// A fixed-rate schedule. Times are in microseconds since an arbitrary origin.
#[derive(Clone, Debug)]
pub struct Pacer {
    start_us: u64,
    per_second: f64,
    taken: u64,
}

impl Pacer {
    /// Creates a schedule whose first call is due at `start_us`.
    ///
    /// # Panics
    ///
    /// Panics if `per_second` is not positive.
    pub fn new(per_second: f64, start_us: u64) -> Pacer {
        assert!(per_second > 0.0, "the rate must be positive");
        Pacer { start_us, per_second, taken: 0 }
    }

    /// Returns the scheduled time of the next call.
    pub fn next_us(&self) -> u64 {
        self.start_us + (self.taken as f64 * 1e6 / self.per_second) as u64
    }

    /// Advances past the next call and returns its scheduled time, or returns `None` if it is not due yet.
    pub fn take(&mut self, now_us: u64) -> Option<u64> {
        let due_us = self.next_us();
        if due_us > now_us {
            return None;
        }
        self.taken += 1;
        Some(due_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_is_independent_of_polling_times() {
        let mut pacer = Pacer::new(5_000.0, 1_000);
        let mut due = Vec::new();
        for now_us in [0, 1_000, 1_100, 1_200, 2_000, 1_001_000] {
            while let Some(at) = pacer.take(now_us) {
                due.push(at);
            }
        }

        assert_eq!(due.len(), 5_001, "5,000 calls in the first second, plus the first call of the next");
        assert!(due.iter().enumerate().all(|(index, &time)| time == 1_000 + index as u64 * 200));
        assert_eq!(pacer.next_us(), 1_001_200);
    }

    #[test]
    fn fractional_intervals_do_not_drift() {
        let mut pacer = Pacer::new(3.0, 0);
        let taken = std::iter::from_fn(|| pacer.take(1_000_000_000)).count();
        assert_eq!(taken, 3_001);
    }
}
