//! How long the log gathers calls before it syncs again. It syncs at once while that is cheap. A virtual disk
//! may have a budget, though, of operations or of its host's processor time, and who has spent it stands
//! still until the next period: fewer syncs then cost each call a millisecond, and spare many of them ten.
//!
//! Pure: time is an argument. It never knows: what is synced.

use std::time::{Duration, Instant};

/// A sync is a stall if it takes this long, and so many times as long as usual.
const STALL_MIN: Duration = Duration::from_millis(2);
const STALL_FACTOR: u32 = 4;

/// Stalls that are further apart are accidents, and after so long without one the linger is halved.
const MEMORY: Duration = Duration::from_secs(1);

const LINGER_MIN: Duration = Duration::from_micros(500);
const LINGER_MAX: Duration = Duration::from_millis(2);

/// What has been learnt from the syncs so far.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// A moving average of the syncs' durations.
    usual: Duration,
    /// When the last stall ended, and the linger from then on.
    stall: Option<(Instant, Duration)>,
}

impl Linger {
    /// Learns from a sync, and answers until when calls may be gathered for the next one, if at all.
    pub(super) fn after_sync(&mut self, began: Instant, ended: Instant) -> Option<Instant> {
        let took = ended - began;
        let (periods, linger) = self.stall.map_or((u128::MAX, Duration::ZERO), |(at, linger)| {
            ((ended - at).as_micros() / MEMORY.as_micros(), linger)
        });
        let mut linger = linger / (1 << periods.min(31));
        if took >= STALL_MIN.max(self.usual * STALL_FACTOR) {
            if periods == 0 {
                linger = (linger * 2).clamp(LINGER_MIN, LINGER_MAX);
            }
            self.stall = Some((ended, linger));
        }
        self.usual = (self.usual * 31 + took) / 32;
        (linger >= LINGER_MIN).then(|| began + linger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock;

    /// The linger after syncs of so many microseconds, one behind the other.
    fn linger_after(syncs_us: impl Iterator<Item = u64>) -> Duration {
        let (mut linger, mut now) = (Linger::default(), clock::now());
        let lingers = syncs_us.map(|us| {
            let began = now;
            now += Duration::from_micros(us);
            linger.after_sync(began, now).unwrap_or(began) - began
        });
        lingers.last().expect("some syncs")
    }

    /// Syncs of 0.2 ms, of which the last of each period stalls.
    fn stalling(period: usize, periods: usize) -> impl Iterator<Item = u64> {
        (1..=period * periods).map(move |sync| if sync % period == 0 { 12_000 } else { 200 })
    }

    #[test]
    fn the_log_lingers_only_while_the_disk_stalls_again_and_again() {
        assert_eq!(linger_after(stalling(400, 2)), LINGER_MIN);
        assert_eq!(linger_after(stalling(400, 10)), LINGER_MAX);
        let calm = |seconds: usize| std::iter::repeat_n(200, seconds * 5_000);
        assert_eq!(linger_after(stalling(400, 10).chain(calm(1))), LINGER_MAX / 2);
        assert_eq!(linger_after(stalling(400, 10).chain(calm(3))), Duration::ZERO);
        assert_eq!(linger_after(stalling(10_000, 10)), Duration::ZERO, "accidents");
        assert_eq!(
            linger_after(std::iter::repeat_n(8_000, 1_000)),
            Duration::ZERO,
            "a disk that is always slow"
        );
    }
}
