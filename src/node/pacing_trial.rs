//! Whether a stream of many small requests, as HTTP brings them, may be [paced](super::pacing). It wakes the
//! machine as often as a dense stream of calls does. But callers who wait for each reply get less done when
//! the node pauses, and nothing but a trial tells them from those who send at their own pace. So requests are
//! counted for a period without pauses and for one with them, and the pauses stay if they have cost nothing.
//!
//! Pure: time is an argument, in microseconds of the stopwatch. It never knows: what a pause is.

/// As long as a period of the host's budget, so that each count has as much of a stall as the others.
const PERIOD_US: u64 = 100_000;

/// Fewer requests leave the machine enough sleep.
const REQUESTS_PER_S_MIN: u64 = 8_000;

/// A verdict is tried again after so long, for the callers may be others by then.
const VERDICT_US: u64 = 5_000_000;

/// What the periods so far have shown. Rates are requests a second.
#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    WithoutPauses,
    WithPauses {
        rate_without: u64,
    },
    Harmless {
        rate_without: u64,
        until_us: u64,
    },
    Harmful {
        rate_with: u64,
        until_us: u64,
    },
}

#[derive(Debug, Default)]
pub(super) struct PacingTrial {
    stage: Stage,
    since_us: u64,
    requests: u64,
}

impl PacingTrial {
    /// Counts the requests of a round. `is_wanted`: the machine stalls.
    pub(super) fn count(&mut self, requests: usize, is_wanted: bool, now_us: u64) {
        self.requests += requests as u64;
        let elapsed_us = now_us - self.since_us;
        if elapsed_us >= PERIOD_US {
            let rate = self.requests * 1_000_000 / elapsed_us;
            let stage = if is_wanted { self.stage.next(rate, now_us) } else { Stage::WithoutPauses };
            *self = PacingTrial { stage, since_us: now_us, requests: 0 };
        }
    }

    /// Until when the node pauses, unless more rounds come.
    pub(super) fn paced_until_us(&self) -> u64 {
        match self.stage {
            Stage::WithPauses { .. } | Stage::Harmless { .. } => self.since_us + 2 * PERIOD_US,
            Stage::WithoutPauses | Stage::Harmful { .. } => 0,
        }
    }
}

impl Stage {
    /// After a period with that rate.
    fn next(self, rate: u64, now_us: u64) -> Stage {
        let until_us = now_us + VERDICT_US;
        match self {
            Stage::WithPauses { rate_without } if is_more(rate_without, rate) => {
                Stage::Harmful { rate_with: rate, until_us }
            }
            _ if rate < REQUESTS_PER_S_MIN => Stage::WithoutPauses,
            Stage::WithPauses { rate_without } => Stage::Harmless { rate_without, until_us },
            // A stream that has grown by a third may have met the limit that the pauses set.
            Stage::Harmless { rate_without, until_us }
                if now_us < until_us && 3 * rate < 4 * rate_without =>
            {
                self
            }
            Stage::Harmless { .. } => Stage::WithoutPauses,
            // One that is no faster than it was with pauses has changed, or a stall has misled the trial.
            Stage::Harmful { rate_with, until_us } if now_us < until_us && is_more(rate, rate_with) => self,
            Stage::Harmful { .. } | Stage::WithoutPauses => Stage::WithPauses { rate_without: rate },
        }
    }
}

/// Whether a rate is above another by more than a stall at the end of a period explains.
fn is_more(rate: u64, other: u64) -> bool {
    rate > other + other / 12
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sign for each of so many periods, `+` if it is paced. The callers send so many requests each
    /// millisecond: without pauses, and with them.
    fn periods(trial: &mut PacingTrial, count: usize, [without, with]: [usize; 2]) -> String {
        let period = |_| {
            let since_us = trial.since_us;
            let is_paced = since_us < trial.paced_until_us();
            for ms in 1..=PERIOD_US / 1_000 {
                trial.count(if is_paced { with } else { without }, true, since_us + ms * 1_000);
            }
            if is_paced { '+' } else { '-' }
        };
        (0..count).map(period).collect()
    }

    #[test]
    fn callers_with_a_pace_of_their_own_are_paced_and_those_who_wait_are_not() {
        let run = |rates| periods(&mut PacingTrial::default(), 55, rates);
        assert_eq!(run([15, 15]), format!("-{}-++", "+".repeat(51)));
        assert_eq!(run([30, 25]), format!("-+{}+--", "-".repeat(50)));
        assert_eq!(run([9, 3]), run([30, 25]), "pauses make the stream a slow one");
        assert_eq!(run([7, 7]), "-".repeat(55), "a slow stream");
    }

    #[test]
    fn a_verdict_ends_when_the_stream_changes() {
        let trial = &mut PacingTrial::default();
        assert_eq!(periods(trial, 4, [30, 25]), "-+--");
        assert_eq!(periods(trial, 4, [15, 15]), "-+++");
        assert_eq!(periods(trial, 5, [30, 25]), "+-+--");
        assert_eq!(periods(trial, 3, [15, 15]), "-++");
        assert_eq!(periods(trial, 3, [2, 2]), "+--");
    }

    #[test]
    fn a_calm_machine_is_not_paced() {
        let mut trial = PacingTrial::default();
        (1..=1_000).for_each(|ms| trial.count(15, false, ms * 1_000));
        assert_eq!(trial.paced_until_us(), 0);
    }
}
