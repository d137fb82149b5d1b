//! Whether the host keeps this machine to a budget of processor time. Only then do fewer wake-ups spare calls
//! a stall; on another machine a [linger](super::linger) and [pacing](super::pacing) make every call later,
//! and the stalls stay. The sign of a budget is time that the system counts as stolen.
//!
//! Pure: time and the system's counts are arguments. It never knows: what has stalled.

use crate::os::process::MachineTicks;
use std::time::{Duration, Instant};

/// Stolen time is added up over so long.
const PERIOD: Duration = Duration::from_secs(1);

/// A budget takes one tick in so many at least, and so many ticks. Any host takes one now and then.
const TICKS_PER_STOLEN: u64 = 50;
const STOLEN_TICKS_MIN: u64 = 4;

/// A node that keeps within the budget sees nothing of it, so it is remembered for long.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct HostBudget {
    /// The beginning of the period that runs.
    start: Option<(Instant, MachineTicks)>,
    last_seen: Option<Instant>,
}

impl HostBudget {
    /// To be asked at stalls, with what the system has counted by then. If that can't be read, there may
    /// be a budget.
    pub(super) fn is_likely(&mut self, now: Instant, ticks: Option<MachineTicks>) -> bool {
        let Some(ticks) = ticks else { return true };
        let (since, before) = *self.start.get_or_insert((now, ticks));
        let (all, stolen) =
            (ticks.all.saturating_sub(before.all), ticks.stolen.saturating_sub(before.stolen));
        if stolen >= STOLEN_TICKS_MIN.max(all / TICKS_PER_STOLEN) {
            self.last_seen = Some(now);
        }
        if now - since >= PERIOD {
            self.start = Some((now, ticks));
        }
        self.last_seen.is_some_and(|seen| now - seen < MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock;

    /// How many of the stalls, ten a second on two processors, are put down to a budget. Each phase has so
    /// many of them, and so many milliseconds are stolen for each.
    fn of_budget(phases: &[(u32, u64)]) -> usize {
        let (mut budget, start, mut stolen_ms) = (HostBudget::default(), clock::now(), 0);
        let stalls = phases.iter().flat_map(|(stalls, ms)| (0..*stalls).map(move |_| ms)).zip(0_u32..);
        let is_likely = |(ms, number): &(&u64, u32)| {
            stolen_ms += *ms;
            let ticks = MachineTicks { all: 20 * u64::from(*number), stolen: stolen_ms / 10 };
            budget.is_likely(start + PERIOD / 10 * *number, Some(ticks))
        };
        stalls.filter(is_likely).count()
    }

    #[test]
    fn stalls_are_of_a_budget_once_time_is_stolen_and_for_long_after_that() {
        assert_eq!(of_budget(&[(1_000, 0)]), 0, "a machine of its own");
        assert_eq!(of_budget(&[(1_000, 2)]), 0, "a host that is busy now and then");
        assert_eq!(of_budget(&[(100, 10)]), 96);
        assert_eq!(of_budget(&[(1_001, 0), (10, 10)]), 7, "a calm past hides nothing");
        assert_eq!(of_budget(&[(11, 10), (7_000, 0)]), 7 + 5_999);
        assert!(HostBudget::default().is_likely(clock::now(), None));
    }
}
