//! A simulated system clock with skew and jumps, protected by the server's `ClockGuard`.

use rand::{RngExt, rngs::SmallRng};
use tollgate_cluster::consensus::Consensus;
use tollgate_engine::engine::Engine;
use tollgate_sys::clock_guard::{ClockGuard, Reading};

const SKEW_MAX_US: i64 = 5_000_000;
const DAY_US: i64 = 86_400_000_000;

/// A member's clock. The guard survives crashes because the server persists it in the data directory.
pub(super) struct Clock {
    /// Offset of the system clock from true time.
    error_us: i64,
    guard: ClockGuard,
}

impl Clock {
    /// Creates a clock that is off by `error_us` but trusted by the guard.
    pub(super) fn skewed(error_us: i64) -> Clock {
        Clock { error_us, guard: ClockGuard::trusting(Reading { monotonic_us: 0, system_us: error_us }) }
    }

    /// Skews one clock, or makes one or all of them jump by up to 100 days.
    pub(super) fn disturb(mut clocks: Vec<&mut Clock>, rng: &mut SmallRng) {
        let chosen = rng.random_range(0..clocks.len());
        let jump_us = rng.random_range(-100..=100) * DAY_US;
        match rng.random_range(0..4) {
            0 => {
                for clock in clocks {
                    clock.error_us = jump_us;
                }
            }
            1 => clocks[chosen].error_us = jump_us,
            _ => *clocks[chosen] = Clock::skewed(rng.random_range(-SKEW_MAX_US..SKEW_MAX_US)),
        }
    }

    fn reading(&self, now_us: i64) -> Reading {
        Reading { monotonic_us: now_us, system_us: now_us + self.error_us }
    }

    pub(super) fn node_us(&self, now_us: i64) -> i64 {
        self.reading(now_us).node_us(self.guard.offset_us)
    }

    /// Runs the server's periodic check, and returns whether rows may expire.
    pub(super) fn check(&mut self, now_us: i64, consensus: &mut Consensus, engine: &Engine) -> bool {
        self.guard.observe(self.reading(now_us));
        if self.guard.jump_us != 0 && consensus.confirms_clock_jump(self.guard.jump_us) {
            self.guard = ClockGuard::trusting(self.reading(now_us));
        }

        consensus.set_clock_jumped(self.guard.jump_us != 0);
        let latest_us = engine.partitions().map(|partition| partition.last_timestamp_us()).max();
        consensus.set_time_state(self.guard.is_time_unknown(), latest_us.unwrap_or(0));
        assert!(latest_us < Some(now_us + 2 * SKEW_MAX_US), "a clock jump reached a transaction");
        self.guard.jump_us == 0
    }
}
