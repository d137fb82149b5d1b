//! Backpressure on writes that arrive faster than snapshots move rows to disk.
//!
//! The snapshot thread translates its memory budget into two heap sizes. Writers compare the current heap
//! size with them, so a burst is noticed at once and an idle node does not have to poll.

use super::snapshot_thread::Request;
use crossbeam::channel::Sender;
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tollgate_sys::{allocator, clock};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum delay of one batch. If memory keeps growing, the node rejects writes at its limit.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The heap sizes at which writers wake the snapshot thread and wait for it.
pub struct Backpressure {
    wake_bytes: AtomicU64,
    stall_bytes: AtomicU64,
    /// Whether the snapshot thread was woken since the thresholds were set.
    has_woken: AtomicBool,
    pub(super) snapshot_thread: OnceLock<Sender<Request>>,
    /// The time during which at least one writer waited, and the end of that time.
    stalled_us: AtomicU64,
    stalled_until_us: AtomicU64,
}

impl Default for Backpressure {
    fn default() -> Backpressure {
        Backpressure {
            wake_bytes: u64::MAX.into(),
            stall_bytes: u64::MAX.into(),
            has_woken: false.into(),
            snapshot_thread: OnceLock::new(),
            stalled_us: AtomicU64::new(0),
            stalled_until_us: AtomicU64::new(0),
        }
    }
}

impl Backpressure {
    pub(super) fn set_thresholds(&self, wake_bytes: u64, stall_bytes: u64) {
        self.wake_bytes.store(wake_bytes, Relaxed);
        self.stall_bytes.store(stall_bytes.max(wake_bytes), Relaxed);
        self.has_woken.store(false, Relaxed);
    }

    /// Returns whether memory has grown enough that a flush may be due.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        allocator::live_bytes() >= self.wake_bytes.load(Relaxed)
    }

    /// Returns the longest time for which `admit_write` waits if it is called now.
    pub(crate) fn delay_max(&self) -> Duration {
        if self.is_active() { DELAY_MAX } else { Duration::ZERO }
    }

    /// Wakes the snapshot thread if necessary, and waits while memory is nearly exhausted.
    pub(crate) async fn admit_write(&self) {
        let mut waited = Duration::ZERO;
        while self.is_active() && waited < DELAY_MAX {
            if let Some(thread) = self.snapshot_thread.get()
                && !self.has_woken.swap(true, Relaxed)
            {
                // This fails only at shutdown.
                let _ = thread.send(Request::CheckMemory);
            }
            if allocator::live_bytes() < self.stall_bytes.load(Relaxed) {
                return;
            }

            let from_us = clock::stopwatch_us();
            tokio::time::sleep(POLL_INTERVAL).await;
            let until_us = clock::stopwatch_us();
            // Count the time in which several writers wait only once.
            let counted_us = self.stalled_until_us.fetch_max(until_us, Relaxed).max(from_us);
            self.stalled_us.fetch_add(until_us.saturating_sub(counted_us), Relaxed);
            waited += Duration::from_micros(until_us - from_us);
        }
    }

    pub(super) fn stalled_ms(&self) -> u64 {
        self.stalled_us.load(Relaxed) / 1000
    }
}
