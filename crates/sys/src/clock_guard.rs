//! Checks the system clock against the monotonic clock. *Node time* follows the system clock while the two
//! agree. After a jump it continues at the monotonic rate until the jump is reverted or accepted, so a wrong
//! time never reaches a transaction. The monotonic clock cannot bridge a reboot or the pause of a virtual
//! machine, after which the time can be *unknown*. This module reads no clock, which lets the simulator run
//! it.

use serde::{Deserialize, Serialize};

const SECOND_US: i64 = 1_000_000;
/// Largest clock step that node time follows immediately.
const TOLERANCE_US: i64 = SECOND_US;
/// A step of up to this size, such as an NTP correction, is accepted once it has lasted [`SETTLE_US`].
const CORRECTION_MAX_US: i64 = 300 * SECOND_US;
const SETTLE_US: i64 = 60 * SECOND_US;
/// The part of a backward correction that one observation applies, which slows node time by about 5%.
const SLEW_STEP_US: i64 = 25_000;
/// A larger jump forward that lasts this long may be the end of a pause, rather than a glitch.
const GLITCH_MAX_US: i64 = 10 * SECOND_US;
/// A machine can boot with the time of its shutdown, and set its clock within this time afterward.
const CLOCK_SYNC_MAX_US: i64 = 600 * SECOND_US;
/// Longest time gap across a reboot that is accepted as downtime. The monotonic clock restarts at boot and
/// cannot confirm the gap, so a longer gap is treated as a jump of the system clock.
const DOWNTIME_MAX_US: i64 = 14 * 86_400 * SECOND_US;

/// Both clocks at one instant, in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Time since the machine booted.
    pub monotonic_us: i64,
    /// Time since the Unix epoch.
    pub system_us: i64,
}

impl Reading {
    fn offset_us(self) -> i64 {
        self.system_us.saturating_sub(self.monotonic_us)
    }

    /// Returns the system time, or `None` if it differs too much from the monotonic time plus `offset_us`.
    pub fn trusted_us(self, offset_us: i64) -> Option<i64> {
        (self.offset_us().abs_diff(offset_us) <= TOLERANCE_US as u64).then_some(self.system_us)
    }

    /// Returns the node time for a guard's offset.
    pub fn node_us(self, offset_us: i64) -> i64 {
        self.trusted_us(offset_us).unwrap_or(self.monotonic_us.saturating_add(offset_us))
    }
}

/// The trusted relation between the two clocks. It remains valid across restarts until the machine reboots.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockGuard {
    /// Node time minus monotonic time.
    pub offset_us: i64,
    /// System time minus node time; 0 unless the system clock has jumped.
    pub jump_us: i64,
    /// Node time at the last observation.
    pub observed_us: i64,
    /// Monotonic time at which `jump_us` last changed.
    jumped_at_us: i64,
    /// Whether node time resumed from the last known time after a reboot, and so lags by the unknown
    /// downtime.
    is_lower_bound: bool,
    /// Whether the jump may be downtime that node time has missed.
    #[serde(default)]
    may_be_downtime: bool,
    /// Monotonic time until which a jump forward may be the machine setting its clock after a reboot.
    #[serde(default)]
    synced_by_us: i64,
}

impl ClockGuard {
    /// Creates a guard that accepts the current system time.
    pub fn trusting(now: Reading) -> ClockGuard {
        ClockGuard {
            offset_us: now.offset_us(),
            jump_us: 0,
            observed_us: now.system_us,
            jumped_at_us: 0,
            is_lower_bound: false,
            may_be_downtime: false,
            synced_by_us: 0,
        }
    }

    /// Creates the first guard since the machine booted. `data_us` is the time of the latest transaction.
    pub fn after_boot(previous: Option<ClockGuard>, data_us: i64, now: Reading) -> ClockGuard {
        let last_us = previous.map_or(now.system_us, |guard| guard.observed_us).max(data_us);
        let jump_us = previous.map_or(0, |guard| guard.jump_us);

        // A jump detected before the reboot may still be present, and must not become trusted.
        let corrected_us = now.system_us.saturating_sub(jump_us);
        let is_still_ahead = jump_us > 0 && corrected_us >= last_us;
        let system_us = if is_still_ahead { corrected_us } else { last_us };
        let mut guard = ClockGuard::trusting(Reading { system_us, ..now });
        guard.is_lower_bound = !is_still_ahead;
        if previous.is_some() {
            guard.synced_by_us = now.monotonic_us.saturating_add(CLOCK_SYNC_MAX_US);
        }

        guard.observe(now);
        guard
    }

    /// Returns whether node time may lag by a downtime of unknown length. Nothing may be decided at such a
    /// time.
    pub fn is_time_unknown(&self) -> bool {
        self.is_lower_bound || self.may_be_downtime
    }

    /// Follows small corrections of the system clock, and records jumps. Call it about twice a second.
    pub fn observe(&mut self, now: Reading) {
        self.observed_us = now.node_us(self.offset_us);
        let jump_us = now.system_us.saturating_sub(self.observed_us);
        if jump_us.abs_diff(self.jump_us) > TOLERANCE_US as u64 {
            self.jump_us = jump_us;
            self.jumped_at_us = now.monotonic_us;
        }

        let lasted_us = now.monotonic_us.saturating_sub(self.jumped_at_us);
        let may_be_glitch = lasted_us < GLITCH_MAX_US && now.monotonic_us >= self.synced_by_us;
        self.may_be_downtime |= jump_us > CORRECTION_MAX_US && !may_be_glitch;

        let is_downtime = self.is_lower_bound && (0..=DOWNTIME_MAX_US).contains(&jump_us);
        let is_correction = lasted_us >= SETTLE_US && jump_us.saturating_abs() <= CORRECTION_MAX_US;
        if is_correction && jump_us < 0 && !self.is_time_unknown() {
            // Stepping back would put node time behind the data, which stops all decisions.
            self.offset_us -= SLEW_STEP_US;
            self.jump_us += SLEW_STEP_US;
        } else if jump_us == 0 || is_downtime || is_correction {
            *self = ClockGuard { synced_by_us: self.synced_by_us, ..ClockGuard::trusting(now) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400;
    const START: i64 = 20_000 * DAY;

    /// Takes seconds since boot, and system seconds since `START`.
    fn at(monotonic: i64, system: i64) -> Reading {
        Reading { monotonic_us: monotonic * SECOND_US, system_us: (START + system) * SECOND_US }
    }

    /// Returns node time and jump in seconds.
    fn observe(guard: &mut ClockGuard, now: Reading) -> (i64, i64) {
        guard.observe(now);
        (now.node_us(guard.offset_us) / SECOND_US - START, guard.jump_us / SECOND_US)
    }

    #[test]
    fn large_jumps_are_ignored_and_small_ones_accepted_after_delay() {
        for jump in [100 * DAY, -100 * DAY, 3600, 30] {
            let mut guard = ClockGuard::trusting(at(0, 0));
            assert_eq!(observe(&mut guard, at(100, 100 + jump)), (100, jump));
            assert_eq!(observe(&mut guard, at(110, 110)), (110, 0));
            assert_eq!(observe(&mut guard, at(200, 200 + jump)), (200, jump));
            assert_eq!(observe(&mut guard, at(259, 259 + jump)), (259, jump));

            let expected = if jump == 30 { (260 + jump, 0) } else { (260, jump) };
            assert_eq!(observe(&mut guard, at(260, 260 + jump)), expected);
            assert_eq!(guard.is_time_unknown(), jump >= 3600);
        }
    }

    #[test]
    fn lasting_jump_forward_makes_the_time_unknown_until_it_is_reverted() {
        let mut guard = ClockGuard::trusting(at(0, 0));
        for (monotonic, jump, is_unknown) in
            [(100, DAY, false), (109, DAY, false), (110, DAY, true), (111, 2 * DAY, true), (112, 0, false)]
        {
            assert_eq!(observe(&mut guard, at(monotonic, monotonic + jump)), (monotonic, jump));
            assert_eq!(guard.is_time_unknown(), is_unknown, "after {monotonic} s");
        }
    }

    #[test]
    fn small_backward_jump_slows_node_time_until_the_clocks_agree() {
        let mut guard = ClockGuard::trusting(at(0, 0));
        let mut last_us = guard.observed_us;
        let agrees = |second: &i64| {
            let now = at(*second, second - 30);
            guard.observe(now);

            let node_us = now.node_us(guard.offset_us);
            let elapsed_us = node_us - std::mem::replace(&mut last_us, node_us);
            assert!(elapsed_us >= SECOND_US - SLEW_STEP_US || node_us == now.system_us, "{elapsed_us}");
            assert!(elapsed_us >= -SLEW_STEP_US);
            guard.jump_us == 0
        };

        let second = (1..2_000).find(agrees);
        assert!(second > Some(60), "{second:?}");
    }

    #[test]
    fn clock_that_is_set_soon_after_a_reboot_makes_the_time_unknown_at_once() {
        let previous = Some(ClockGuard::trusting(at(500, 0)));
        for (previous, set_at, is_unknown) in
            [(previous, 40, true), (previous, 900, false), (None, 40, false)]
        {
            let mut guard = ClockGuard::after_boot(previous, 0, at(9, 9));
            assert_eq!(observe(&mut guard, at(20, 20)), (20, 0));
            assert!(!guard.is_time_unknown());

            assert_eq!(observe(&mut guard, at(set_at, set_at + DAY)), (set_at, DAY));
            assert_eq!(guard.is_time_unknown(), is_unknown);

            assert_eq!(observe(&mut guard, at(5000, 5000 + DAY)), (5000, DAY));
            assert!(guard.is_time_unknown());
        }
    }

    #[test]
    fn reboot_with_implausible_clock_resumes_from_last_known_time() {
        let previous = Some(ClockGuard::trusting(at(500, 0)));
        assert_eq!(ClockGuard::after_boot(previous, 0, at(9, 3 * DAY)).jump_us, 0);

        for wrong in [100 * DAY, -100 * DAY] {
            let mut guard = ClockGuard::after_boot(previous, 0, at(9, wrong));
            assert_eq!(observe(&mut guard, at(10, wrong + 1)), (1, wrong));
            assert!(guard.is_time_unknown());
            assert!(ClockGuard::after_boot(Some(guard), 0, at(9, wrong + 60)).is_time_unknown());

            assert_eq!(observe(&mut guard, at(11, DAY)), (DAY, 0));
            assert!(!guard.is_time_unknown());
        }

        assert_eq!(ClockGuard::after_boot(None, 0, at(9, 0)).jump_us, 0);
        assert_eq!(ClockGuard::after_boot(None, at(0, DAY).system_us, at(9, 0)).jump_us, -DAY * SECOND_US);
    }

    #[test]
    fn detected_jump_survives_reboot() {
        let mut previous = ClockGuard::trusting(at(500, 0));
        previous.observe(at(500, DAY));
        for jump in [DAY, 0] {
            let mut guard = ClockGuard::after_boot(Some(previous), 0, at(9, 90 + jump));
            assert_eq!(observe(&mut guard, at(10, 91 + jump)), (91, jump));
            assert_eq!(guard.is_time_unknown(), jump != 0);
        }
    }
}
