//! Pauses expiry in all partitions after a batch that outlasts its tick, for about as long as it overran.
//!
//! Without the pause, a backlog of disk rows that a view or case must retract would always keep some
//! partition busy, which starves multi-partition calls.

use std::sync::{Arc, Weak};

const PAUSE_TICKS_MAX: u64 = 20;

#[derive(Default)]
pub(super) struct ExpiryThrottle {
    /// A token that each running batch holds.
    running: Arc<()>,
    pause_ticks: u64,
}

impl ExpiryThrottle {
    /// Returns this tick's permit. Upgrade it for the duration of a batch; that fails during a pause.
    pub(super) fn tick(&mut self) -> Weak<()> {
        let is_overrunning = Arc::strong_count(&self.running) > 1;
        self.pause_ticks = if is_overrunning {
            (self.pause_ticks + 1).min(PAUSE_TICKS_MAX)
        } else {
            self.pause_ticks.saturating_sub(1)
        };

        if self.pause_ticks == 0 { Arc::downgrade(&self.running) } else { Weak::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_with_the_overrun_up_to_a_limit() {
        let mut throttle = ExpiryThrottle::default();
        for (overrun, pause) in [(0, 0), (5, 4), (500, PAUSE_TICKS_MAX - 1)] {
            let batch = throttle.tick().upgrade().expect("expiry is not paused");
            assert!((0..overrun).all(|_| throttle.tick().upgrade().is_none()));
            drop(batch);
            assert_eq!((0..1000).find(|_| throttle.tick().upgrade().is_some()), Some(pause));
        }
    }
}
