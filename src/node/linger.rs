//! How long the log gathers calls before it syncs again. It syncs at once while that is cheap. A virtual disk
//! may have a budget, though, of operations or of its host's processor time, and who has spent it stands
//! still until the next period: fewer syncs then cost each call a millisecond, and spare many of them ten.
//!
//! Pure: time is an argument. It never knows: what is synced.

use std::time::{Duration, Instant};

/// A sync is a stall if it takes this long, and so many times as long as usual.
const STALL_MIN: Duration = Duration::from_millis(2);
const STALL_FACTOR: u32 = 4;

/// A host's budget of processor time stops nobody for so long, but a disk's budget of operations may.
const DISK_STALL_MIN: Duration = Duration::from_millis(25);

/// Stalls that are further apart are accidents, and after so long without one the linger is halved.
const MEMORY: Duration = Duration::from_secs(1);

const LINGER_MIN: Duration = Duration::from_micros(500);
const LINGER_MAX: Duration = Duration::from_millis(2);

/// A stall justifies a linger of this fraction of its own length. Any disk takes a few milliseconds now and
/// then, and a longer linger would delay more calls by more than such a stall does.
const STALL_PER_LINGER: u32 = 6;

/// What has been learnt from the syncs so far.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// A moving average of the syncs' durations.
    usual: Duration,
    last_stall: Option<Instant>,
    /// When a stall last justified a linger, and that linger.
    peak: Option<(Instant, Duration)>,
}

impl Linger {
    /// Learns from a sync, and answers whether it has stalled soon after another, in a way that fewer syncs
    /// would help against. `gains_by_fewer_syncs` is asked if a stall is too short to be the disk's.
    pub(super) fn note_sync(
        &mut self,
        began: Instant,
        ended: Instant,
        gains_by_fewer_syncs: impl FnOnce() -> bool,
    ) -> bool {
        let took = ended - began;
        let is_stall = took >= STALL_MIN.max(self.usual * STALL_FACTOR);
        let is_stall = is_stall && (took >= DISK_STALL_MIN || gains_by_fewer_syncs());
        self.usual = (self.usual * 31 + took) / 32;
        let stalls_again = is_stall && self.last_stall.replace(ended).is_some_and(|at| ended - at < MEMORY);
        if stalls_again {
            let before = self.at(ended).unwrap_or_default();
            let linger = (before * 2).clamp(LINGER_MIN, LINGER_MAX).min(took / STALL_PER_LINGER);
            if linger >= before {
                self.peak = Some((ended, linger));
            }
        }
        stalls_again
    }

    /// For how long from the start of a sync calls may be gathered for the next one, if at all.
    pub(super) fn at(&self, now: Instant) -> Option<Duration> {
        let (since, peak) = self.peak?;
        let periods = (now - since).as_micros() / MEMORY.as_micros();
        Some(peak / (1 << periods.min(31))).filter(|linger| *linger >= LINGER_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock;

    /// The linger after syncs of so many microseconds, one behind the other.
    fn linger_after(syncs_us: impl Iterator<Item = u64>) -> Duration {
        linger_on_host(true, syncs_us)
    }

    fn linger_on_host(has_budget: bool, syncs_us: impl Iterator<Item = u64>) -> Duration {
        let (mut linger, mut now) = (Linger::default(), clock::now());
        let lingers = syncs_us.map(|us| {
            let began = now;
            now += Duration::from_micros(us);
            linger.note_sync(began, now, || has_budget);
            linger.at(now).unwrap_or_default()
        });
        lingers.last().expect("some syncs")
    }

    /// Syncs of 0.2 ms, of which the last of each period stalls.
    fn stalling(period: usize, periods: usize) -> impl Iterator<Item = u64> {
        (1..=period * periods).map(move |sync| if sync % period == 0 { 12_000 } else { 200 })
    }

    #[test]
    fn short_stalls_neither_begin_a_long_linger_nor_keep_one() {
        let short = |stall_us| stalling(400, 50).map(move |us| us.min(stall_us));
        assert_eq!(linger_after(short(2_500)), Duration::ZERO);
        assert_eq!(linger_after(short(6_000)), Duration::from_millis(1));
        assert_eq!(linger_after(stalling(400, 10).chain(short(2_500))), Duration::ZERO);
    }

    #[test]
    fn without_a_budget_of_the_host_only_the_long_stalls_of_a_disk_count() {
        assert_eq!(linger_on_host(false, stalling(400, 10)), Duration::ZERO);
        let long = stalling(400, 10).map(|us| if us > 200 { 30_000 } else { us });
        assert_eq!(linger_on_host(false, long), LINGER_MAX);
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
