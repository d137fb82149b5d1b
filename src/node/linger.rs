//! How long the log gathers calls before it syncs again. It syncs at once while that is cheap. A virtual disk
//! may have a budget, though, of operations or of its host's processor time, and who has spent it stands
//! still until the next period: fewer syncs then cost each call a millisecond, and spare many of them ten.
//!
//! A back-test spends half of a small machine's budget by itself. Beside one, even a few calls a millisecond
//! are too many to sync one by one.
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

/// Beside an analysis, once syncs have stalled again and again, they begin so far apart until it ends.
const SPACING: Duration = Duration::from_millis(1);

/// Callers who wait for their replies before they call again would wait in vain. After so many spacings in a
/// row that have brought nothing, so many syncs go without one.
const VAIN_MAX: u32 = 16;
const PAUSE_SYNCS: u32 = 4096;

/// How calls are gathered for the next sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gathering {
    /// For as long as more keep coming, and until then at most.
    WhileMoreCome(Instant),
    /// Until then, however few come. [`Linger::after_spacing`] wants to hear of it.
    Spacing(Instant),
}

/// What has been learnt from the syncs so far.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// A moving average of the syncs' durations.
    usual: Duration,
    /// When the last stall ended, and the linger from then on.
    stall: Option<(Instant, Duration)>,
    /// See [`SPACING`].
    is_spacing: bool,
    /// The last spacings in a row that have brought nothing.
    vain: u32,
    /// Syncs that are still to go without one.
    pause: u32,
}

impl Linger {
    /// Learns from a sync. `has_analysis`: a back-test or a report takes a processor.
    pub(super) fn after_sync(&mut self, began: Instant, ended: Instant, has_analysis: bool) -> Gathering {
        let took = ended - began;
        let (periods, linger) = self.stall.map_or((u128::MAX, Duration::ZERO), |(at, linger)| {
            ((ended - at).as_micros() / MEMORY.as_micros(), linger)
        });
        let mut linger = linger / (1 << periods.min(31));
        if took >= STALL_MIN.max(self.usual * STALL_FACTOR) {
            if periods == 0 {
                linger = (linger * 2).clamp(LINGER_MIN, LINGER_MAX);
                self.is_spacing = true;
            }
            self.stall = Some((ended, linger));
        }
        self.usual = (self.usual * 31 + took) / 32;
        self.is_spacing &= has_analysis;
        self.pause = self.pause.saturating_sub(1);
        if self.is_spacing && self.pause == 0 && took < SPACING {
            return Gathering::Spacing(began + SPACING);
        }
        Gathering::WhileMoreCome(if linger < LINGER_MIN { began } else { began + linger })
    }

    /// Learns whether calls still came in the second half of a spacing.
    pub(super) fn after_spacing(&mut self, came_late: bool) {
        self.vain = if came_late { 0 } else { self.vain + 1 };
        if self.vain == VAIN_MAX {
            (self.vain, self.pause) = (0, PAUSE_SYNCS);
        }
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
            match linger.after_sync(began, now, false) {
                Gathering::WhileMoreCome(until) => until - began,
                Gathering::Spacing(_) => panic!("there is no analysis"),
            }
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

    #[test]
    fn syncs_are_spaced_beside_an_analysis_that_makes_them_stall() {
        let (mut linger, mut now) = (Linger::default(), clock::now());
        // How many of these syncs are followed by a spacing.
        let mut spacings = |syncs_us: &mut dyn Iterator<Item = u64>, has_analysis, came_late| {
            let mut is_spaced = |us: &u64| {
                let began = now;
                now += Duration::from_micros(*us);
                let is_spaced =
                    linger.after_sync(began, now, has_analysis) == Gathering::Spacing(began + SPACING);
                is_spaced.then(|| linger.after_spacing(came_late)).is_some()
            };
            syncs_us.filter(|us| is_spaced(us)).count() as u32
        };
        let calm = |syncs: u32| std::iter::repeat_n(200, syncs as usize);
        assert_eq!(spacings(&mut calm(1_000), true, true), 0, "a disk that does not stall");
        assert_eq!(spacings(&mut stalling(10_000, 3), true, true), 0, "accidents");
        spacings(&mut stalling(400, 2), true, true);
        assert_eq!(spacings(&mut calm(50_000), true, true), 50_000, "it lasts, or the stalls would be back");
        assert_eq!(spacings(&mut calm(PAUSE_SYNCS), true, false), VAIN_MAX, "callers who wait for replies");
        assert_eq!(spacings(&mut calm(VAIN_MAX + 99), true, true), 100, "it is tried again");
        assert_eq!(spacings(&mut calm(10), false, true) + spacings(&mut calm(10), true, true), 0);
    }
}
