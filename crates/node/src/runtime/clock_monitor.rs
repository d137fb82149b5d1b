//! Runs the node's [`ClockGuard`], reports its state to the cluster and to operators, and stops writes during
//! a [`TimeFault`]. The guard is saved in the data directory, so that a clock jump is still detected after a
//! restart.

use super::{directory, replication::Replication};
use crate::calls::router::CallRouter;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_cluster::consensus::{Consensus, TimeFault};
use tollgate_sys::{clock, clock_guard::ClockGuard, process};

const FILE: &str = "clock.json";
/// The file is rewritten at this interval, and when the offset has drifted by [`SAVE_DRIFT_US`].
const SAVE_EVERY_US: u64 = 600_000_000;
const SAVE_DRIFT_US: u64 = 100_000;

#[derive(Serialize, Deserialize)]
struct Saved {
    boot_id: Option<String>,
    guard: ClockGuard,
}

/// The state of the node's clock. Both numbers are 0 when it is healthy.
#[derive(Clone, Copy, Debug, Default, Serialize, utoipa::ToSchema)]
pub struct ClockStatus {
    /// System time minus node time.
    pub jump_seconds: i64,
    /// The time of the latest transaction minus node time.
    pub transactions_ahead_seconds: i64,
    /// The reason that the node rejects writes while it is the leader, if any.
    pub fault: Option<TimeFault>,
}

impl ClockStatus {
    /// Describes the problem and its remedy, if there is one.
    pub fn warning(self) -> Option<String> {
        const ACCEPT: &str = "POST /api/v1/admin/accept-clock";

        let remedy = format!("correct the clock or, if it is right, accept it with {ACCEPT}");
        let ClockStatus { jump_seconds: jump, transactions_ahead_seconds: ahead, fault } = self;
        Some(match fault {
            None if jump == 0 => return None,
            None => format!(
                "the system clock jumped by {jump:+} s, and the node ignores the jump and has suspended \
                 expiry; {remedy}"
            ),
            Some(TimeFault::Unknown) => format!(
                "the system clock differs by {jump:+} s from the last time that the node knew before its \
                 downtime, a pause or a change of the clock, so it makes no decisions; {remedy}"
            ),
            Some(TimeFault::BehindData) => format!(
                "the latest transaction is {ahead} s ahead of the node's clock, so it makes no decisions; \
                 correct the clock and accept it with {ACCEPT}, wait for it to catch up, or restore a backup \
                 from before it was wrong"
            ),
            Some(TimeFault::Disputed) => format!(
                "the node's clock differs from that of every other running member, so it makes no decisions; \
                 start the missing members, or correct the wrong clock and accept it with {ACCEPT}"
            ),
        })
    }
}

/// The owner of the process's clock guard.
pub struct ClockMonitor {
    data_dir: PathBuf,
    guard: Mutex<ClockGuard>,
    status: Mutex<ClockStatus>,
    /// The guard as of the last attempt to write the file. Locked during the write.
    saved: Mutex<ClockGuard>,
}

fn seconds(us: i64) -> i64 {
    (us as f64 / 1e6).round() as i64
}

impl ClockMonitor {
    /// Starts guarding [`clock::wall_us`]. `data_us` is the time of the latest recovered transaction.
    pub fn start(data_dir: &Path, consensus: &mut Consensus, data_us: i64) -> Arc<ClockMonitor> {
        let saved = std::fs::read(data_dir.join(FILE)).ok().and_then(|bytes| {
            let saved = serde_json::from_slice::<Saved>(&bytes);
            saved.inspect_err(|error| tracing::warn!("{FILE} is corrupt and is ignored: {error}")).ok()
        });
        // The saved offset refers to a monotonic clock, which restarts when the machine boots.
        let guard = match saved {
            Some(Saved { boot_id, guard }) if boot_id.is_some() && boot_id == process::boot_id() => guard,
            saved => ClockGuard::after_boot(saved.map(|saved| saved.guard), data_us, clock::exact_reading()),
        };

        let monitor = ClockMonitor {
            data_dir: data_dir.to_path_buf(),
            guard: guard.into(),
            status: Mutex::default(),
            saved: guard.into(),
        };
        consensus.set_time_state(monitor.observe().is_time_unknown(), data_us);
        monitor.save();
        Arc::new(monitor)
    }

    pub fn status(&self) -> ClockStatus {
        *self.status.lock()
    }

    /// Runs the periodic check, inside a Tokio runtime. `data_us` is the time of the latest transaction.
    pub fn check(self: &Arc<Self>, replication: &Replication, router: &CallRouter, data_us: i64) {
        let offset_us = self.observe().offset_us;
        let now = clock::exact_reading();
        let jump_us = now.system_us.saturating_sub(now.node_us(offset_us));
        if jump_us != 0 && replication.read(|consensus| consensus.confirms_clock_jump(jump_us)) {
            *self.guard.lock() = ClockGuard::trusting(now);
        }

        let guard = self.publish(replication, router, data_us);

        // If a write is in progress, skip this check rather than wait for the disk.
        let is_outdated = self.saved.try_lock().is_some_and(|saved| {
            saved.jump_us.abs_diff(guard.jump_us) > SAVE_DRIFT_US
                || saved.offset_us.abs_diff(guard.offset_us) > SAVE_DRIFT_US
                || saved.observed_us.abs_diff(guard.observed_us) > SAVE_EVERY_US
        });
        if is_outdated {
            let monitor = self.clone();
            tokio::task::spawn_blocking(move || monitor.save());
        }
    }

    /// Sets the node time to the system time, and returns the step in seconds. Blocks on disk I/O.
    pub fn accept(&self, replication: &Replication, router: &CallRouter, data_us: i64) -> i64 {
        let step_seconds = seconds(self.observe().jump_us);
        tracing::warn!(step_seconds, "an operator accepted the system clock");
        *self.guard.lock() = ClockGuard::trusting(clock::exact_reading());
        self.publish(replication, router, data_us);
        self.save();
        step_seconds
    }

    fn observe(&self) -> ClockGuard {
        let mut guard = self.guard.lock();
        guard.observe(clock::exact_reading());
        clock::set_guard_offset(guard.offset_us);
        *guard
    }

    /// Observes the clock, and passes the result to the consensus, the router and the status.
    fn publish(&self, replication: &Replication, router: &CallRouter, data_us: i64) -> ClockGuard {
        // The lock keeps a slow thread from overwriting a later result.
        let mut status = self.status.lock();
        let guard = self.observe();
        let fault = replication.change(|consensus| {
            consensus.set_time_state(guard.is_time_unknown(), data_us);
            consensus.set_clock_jumped(guard.jump_us != 0);
            consensus.time_fault()
        });

        let ahead_us = if fault == Some(TimeFault::BehindData) { data_us - guard.observed_us } else { 0 };
        let before = *status;
        *status = ClockStatus {
            jump_seconds: seconds(guard.jump_us),
            transactions_ahead_seconds: seconds(ahead_us),
            fault,
        };
        router.set_time_fault(fault.and_then(|_| status.warning()));

        // A jump that is being corrected shrinks by a second at a time, which is not worth a line.
        if before.fault != fault
            || before.jump_seconds.signum() != status.jump_seconds.signum()
            || before.jump_seconds.abs_diff(status.jump_seconds) > 1
        {
            match status.warning() {
                Some(warning) => tracing::error!("{warning}"),
                None => tracing::info!("node time agrees with the system clock again, and expiry is running"),
            }
        }

        guard
    }

    fn save(&self) {
        let mut saved = self.saved.lock();
        *saved = *self.guard.lock();
        let text = serde_json::json!(Saved { boot_id: process::boot_id(), guard: *saved }).to_string();
        if let Err(error) = directory::write(&self.data_dir, &self.data_dir.join(FILE), &text) {
            tracing::warn!("cannot write {FILE}, so a restart may miss a clock jump: {error:#}");
        }
    }
}
