//! Fault rates for one simulation run. They are derived from the seed, so that runs range from mild to
//! severe.

use rand::{RngExt, rngs::SmallRng};

/// Fault parameters. Probabilities are in thousandths, and times in microseconds.
pub(super) struct Faults {
    pub(super) loss: u32,
    pub(super) duplication: u32,
    pub(super) delay_us: i64,
    /// Factor by which the delay of an occasional slow message is multiplied.
    pub(super) delay_tail: i64,
    pub(super) crash_every_us: i64,
    pub(super) net_split_every_us: i64,
    pub(super) clock_jump_every_us: i64,
    pub(super) snapshot_every_us: i64,
    /// Interval between incidents: process pauses, disk stalls, leadership transfers, member removals and
    /// disk losses.
    pub(super) incident_every_us: i64,
    /// Probability that the executor runs a step without receiving pending log events.
    pub(super) executor_lag: u32,
    pub(super) disk_us: i64,
    /// Probability that a log write hits an I/O error or a power failure.
    pub(super) disk_failure: u32,
    /// Probability that a snapshot is corrupted before a restart.
    pub(super) snapshot_corruption: u32,
}

impl Faults {
    pub(super) fn swarm(rng: &mut SmallRng) -> Faults {
        Faults {
            loss: pick(rng, [0, 20, 100]),
            duplication: pick(rng, [0, 20, 100]),
            delay_us: pick(rng, [200, 1_000, 10_000]),
            delay_tail: pick(rng, [1, 10, 60]),
            crash_every_us: pick(rng, [1_500_000, 4_000_000, 12_000_000]),
            net_split_every_us: pick(rng, [2_000_000, 6_000_000, 60_000_000]),
            clock_jump_every_us: pick(rng, [1_000_000, 10_000_000, 60_000_000]),
            snapshot_every_us: pick(rng, [100_000, 700_000, 5_000_000]),
            incident_every_us: pick(rng, [700_000, 2_000_000, 5_000_000]),
            executor_lag: pick(rng, [0, 100, 600]),
            disk_us: pick(rng, [100, 1_000, 20_000]),
            disk_failure: pick(rng, [0, 1, 5]),
            snapshot_corruption: pick(rng, [0, 100, 500]),
        }
    }
}

fn pick<T: Copy>(rng: &mut SmallRng, choices: [T; 3]) -> T {
    choices[rng.random_range(0..3)]
}

pub(super) fn chance(rng: &mut SmallRng, thousandths: u32) -> bool {
    rng.random_range(0..1000) < thousandths
}
